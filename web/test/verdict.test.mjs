import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { verdict } = await load("check/verdict.ts");
const GOOD = { camera: "works", microphone: "works", speaker: "works", websocket: "works", udp: "works", tcp: "works", turn: "works", streaming: "works", down: 5_000, up: 5_000 };

test("the check says what will work in class", () => {
  for (const [results, expected] of [
    [{ udp: "blocked", tcp: "blocked" }, "watchLive speak show chat"],
    [{ udp: "blocked", tcp: "blocked", turn: "notOffered", websocket: "blocked" }, "watchDelayed speakBlocked chatNot"],
    [{ udp: "blocked", tcp: "blocked", turn: "blocked", down: "blocked" }, "watchNot speakBlocked chat"],
    [{ down: 500, up: 150 }, "watchLive watchReduced speak showSlow chat"],
    [{ down: 150, up: 50 }, "watchAudio speakSlow chat"],
    [{ microphone: "silent", camera: "denied", speaker: "silent" }, "watchLive hearNot speakNoDevice showNoDevice chat"],
    [{ microphone: "speakNow" }, "watchLive show chat"],
    [{ up: "testing" }, ""],
    [{ udp: "refused" }, ""],
  ]) assert.equal(verdict({ ...GOOD, ...results }).map(([key]) => key).join(" "), expected, JSON.stringify(results));
});
