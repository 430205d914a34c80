import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENCE_MS as PATIENCE, RETRY_MS, TransportChoice } from "../dist/media/transport-choice.js";

const PATIENCE_MS = PATIENCE.webrtc;
const ALL = ["webrtc", "mp4", "hls"];

test("the first transport runs alone while it works", () => {
  const choice = new TransportChoice();
  choice.want(0, ALL);
  assert.deepEqual([choice.running, choice.due()], [["webrtc"], PATIENCE_MS]);
  choice.show(500, "webrtc");
  choice.decide(PATIENCE_MS);
  assert.deepEqual([choice.running, choice.due()], [["webrtc"], Infinity]);
});

test("the next one runs beside one that shows nothing, until the better one does", () => {
  const choice = new TransportChoice();
  choice.want(0, ALL);
  choice.decide(PATIENCE_MS - 1);
  assert.deepEqual(choice.running, ["webrtc"]);
  choice.decide(PATIENCE_MS);
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
  choice.show(PATIENCE_MS + 200, "mp4");
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
  choice.show(PATIENCE_MS + 900, "webrtc");
  assert.deepEqual(choice.running, ["webrtc"]);
});

test("one that gave up is tried again later, or on another network; one that cannot play is not", () => {
  const choice = new TransportChoice();
  choice.want(0, ALL);
  choice.fail(100, "webrtc", false);
  assert.deepEqual(choice.running, ["mp4"]);
  choice.show(200, "mp4");
  assert.equal(choice.due(), 100 + RETRY_MS);
  choice.decide(100 + RETRY_MS);
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
  choice.fail(70_000, "webrtc", false);
  choice.forgive(70_001);
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
  choice.fail(71_000, "webrtc", true);
  choice.forgive(71_001);
  assert.deepEqual([choice.running, choice.due()], [["mp4"], Infinity]);
});

test("called on stage: the present picture stays until the better one is there", () => {
  const choice = new TransportChoice();
  choice.want(0, ["mp4", "hls"]);
  choice.show(100, "mp4");
  choice.want(5_000, ["webrtc", "mp4", "hls"]);
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
  choice.show(5_400, "webrtc");
  assert.deepEqual(choice.running, ["webrtc"]);
  // And back to the audience.
  choice.want(9_000, ["mp4", "hls"]);
  assert.deepEqual([choice.running, choice.showing], [["mp4", "webrtc"], "webrtc"]);
  choice.show(9_500, "mp4");
  assert.deepEqual(choice.running, ["mp4"]);
});

test("one that shows nothing any more goes on, with the next one beside it", () => {
  const choice = new TransportChoice();
  choice.want(0, ALL.slice(1));
  choice.show(100, "mp4");
  choice.hide(10_000, "mp4");
  assert.deepEqual(choice.running, ["mp4", "hls"]);
  choice.show(12_000, "mp4");
  assert.deepEqual(choice.running, ["mp4"]);
});

test("no second transport starts at once beside one that lacks bandwidth", () => {
  const choice = new TransportChoice();
  choice.want(0, ["webrtc", "mp4"]);
  choice.restart(2_000, "webrtc", true);
  choice.decide(2_000 + 2 * PATIENCE.webrtc - 1);
  assert.deepEqual(choice.running, ["webrtc"]);
  choice.decide(choice.due());
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
});

test("the next one starts at once beside one that seems blocked, and yields the link unless it plays", () => {
  for (const plays of [false, true]) {
    const choice = new TransportChoice();
    choice.want(0, ALL);
    choice.blocked(500, "webrtc", true);
    assert.deepEqual(choice.running, ["webrtc", "mp4"]);
    if (plays) choice.show(700, "mp4");
    choice.blocked(800, "webrtc", false);
    assert.deepEqual([choice.running, choice.due()], [plays ? ["webrtc", "mp4"] : ["webrtc"], 800 + PATIENCE_MS]);
  }
});

test("the next one starts beside one that is blocked in mid-play, until that plays again", () => {
  const choice = new TransportChoice();
  choice.want(0, ALL);
  choice.show(500, "webrtc");
  choice.blocked(9_000, "webrtc", true);
  assert.deepEqual(choice.running, ["webrtc", "mp4"]);
  choice.show(9_100, "mp4");
  choice.show(12_000, "webrtc");
  assert.deepEqual(choice.running, ["webrtc"]);
});
