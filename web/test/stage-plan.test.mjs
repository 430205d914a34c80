import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { codecLimits, LEAVING_MS, Leavers, MAX_TILES, programmesOf, tilesOf, tileWidth } = await load("classroom/stage-plan.ts");

const on = (...members) => members.map((member) => ({ member, stage: { audio: true, video: true, name: member.toUpperCase() } }));
const plan = (more) => tilesOf({ streams: [], notForWebrtc: [], onlyForWebrtc: [], group: 0, stage: [], programme: null, me: ["me"], isPublishing: false, audience: "mp4", isMultiplexed: false, isHere: () => true, nameOf: (it) => it, ...more });
const streams = (tiles) => tiles.map(({ stream }) => stream);

test("one programme at a time, then who is on stage, in the order they came", () => {
  const all = ["anna", "ben", "lesson", "lesson-zh"];
  assert.deepEqual(streams(plan({ streams: all, stage: on("ben", "anna") })), ["lesson", "ben", "anna"]);
  assert.deepEqual(streams(plan({ streams: all, stage: on("ben", "anna"), programme: "lesson-zh" })), ["lesson-zh", "ben", "anna"]);
  assert.deepEqual(streams(plan({ streams: all, programme: "gone" })), ["anna"]);
  assert.deepEqual(programmesOf(all, on("anna")), ["ben", "lesson", "lesson-zh"]);
});

test("the stream of a member who has just left the stage is no programme", () => {
  const [leavers, all] = [new Leavers(), ["anna", "anna-screen", "lesson"]];
  assert.deepEqual(leavers.without(0, all, on("anna")), all);
  assert.deepEqual(leavers.without(LEAVING_MS - 1, all, []), ["lesson"]);
  assert.deepEqual(leavers.without(LEAVING_MS, all, []), all, "one that goes on is");
});

test("a shared screen comes first, under its member's name", () => {
  const [screen, camera] = plan({ streams: ["anna", "anna-screen"], stage: on("anna") });
  assert.deepEqual([screen.stream, screen.name, screen.isScreen, camera.stream], ["anna-screen", "ANNA", true, "anna"]);
  assert.deepEqual(streams(plan({ streams: ["anna-screen"] })), ["anna-screen"], "a programme, if she is not on stage");
});

test("a breakout room and the main room do not get each other's streams", () => {
  const all = ["anna~g1", "anna~g1-screen", "ben~g2", "lesson", "li"];
  assert.deepEqual(streams(plan({ streams: all, group: 1, stage: on("anna") })), ["anna~g1-screen", "anna~g1"]);
  assert.deepEqual(streams(plan({ streams: all, stage: on("li") })), ["lesson", "li"]);
});

test("who is called and does not send yet has a place", () => {
  assert.deepEqual(plan({ stage: on("anna", "me") }).map(({ stream, isLive, isMine }) => [stream, isLive, isMine]), [["anna", false, false], ["me", false, true]]);
  assert.deepEqual(streams(plan({ streams: ["ben"], stage: on("anna", "ben"), isHere: () => false })), ["ben"], "not one who has left");
});

test("the audience gets live MP4 as far as connections reach; who speaks hears all over WebRTC", () => {
  const members = Array.from({ length: 20 }, (_, i) => `m${i}`);
  const tiles = plan({ streams: members, stage: on(...members) });
  assert.equal(tiles.length, MAX_TILES);
  assert.deepEqual(tiles.map(({ transports }) => transports[0]).filter((it) => it === "mp4").length, 4);
  assert.deepEqual(new Set(plan({ streams: members, stage: on(...members), isPublishing: true }).map(({ transports }) => transports[0])), new Set(["webrtc"]));
});

test("a large class gets the whole stage by HLS as far as connections reach; who is called changes at once", () => {
  const members = ["a", "b", "c", "d", "e"];
  const best = (more) => plan({ streams: members, stage: on(...members), audience: "hls", ...more }).map(({ transports }) => transports[0]).join(" ");
  assert.equal(best({ isMultiplexed: true }), "hls hls hls hls hls");
  assert.equal(best({}), "hls hls hls hls webrtc");
  assert.equal(best({ stage: on("a", "me"), streams: ["a"] }), "webrtc webrtc");
});

test("a speaker watches a stream with B-frames over MP4, and knows it; the audience loses nothing", () => {
  const lesson = (isPublishing) => plan({ streams: ["lesson"], notForWebrtc: ["lesson"], isPublishing }).map(({ transports, isDelayed }) => [transports[0], isDelayed]);
  assert.deepEqual([lesson(true), lesson(false)], [[["mp4", true]], [["mp4", false]]]);
});

test("tiles are as large as they fit", () => {
  assert.equal(tileWidth(1, 1600, 900, 0), 1600);
  assert.equal(tileWidth(2, 1600, 450, 0), 800);
  assert.equal(tileWidth(4, 1600, 900, 0), 800);
  assert.equal(tileWidth(6, 1200, 450, 0), 400);
  assert.equal(tileWidth(6, 360, 400, 0), 180);
  assert.equal(tileWidth(12, 1600, 675, 0), 400);
  assert.equal(tileWidth(2, 1606, 450, 6), 800);
});

test("a screen and a programme displace none of twelve speakers", () => {
  const members = Array.from({ length: MAX_TILES }, (_, i) => `m${i}`);
  const all = ["m0-screen", "lesson", ...members];
  assert.deepEqual(streams(plan({ streams: all, stage: on(...members) })), all);
});

test("VP8 that is not transcoded is watched over WebRTC, unless the link chooses", () => {
  const stream = (stream, codec, more) => ({ stream, tracks: [{ kind: "video", codec }, { kind: "audio", codec: "opus" }], ...more });
  const published = [stream("anna", "vp08.00.10.08"), stream("ben", "vp08.00.10.08", { renditions: [{ name: "h264" }] }), stream("cai", "avc1.42e01f"), stream("dan", "hvc1")];
  const best = (audience, via) => plan({ streams: streams(published), stage: on(...streams(published)), audience, ...codecLimits(published, via) }).map(({ transports }) => transports[0]);
  for (const audience of ["mp4", "hls"]) {
    assert.deepEqual(best(audience, null), ["webrtc", audience, audience, audience]);
    assert.deepEqual(best(audience, audience), Array(4).fill(audience));
  }
  assert.deepEqual(best("webrtc", null), ["webrtc", "webrtc", "webrtc", "mp4"]);
});
