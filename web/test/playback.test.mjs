import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { playback, playbackRows } = await load("dashboard/playback.ts");
const edge = (region, transport, views, fast_starts, stalled) => ({ region, status: { views: [{ transport, views, fast_starts, stalled }] } });

test("edges count by their views, and the least smooth part comes first", () => {
  const nodes = [edge("sg", "webrtc", 6, 6, 0), edge("sg", "webrtc", 2, 0, 2), edge("hk", "hls", 1, 0, 3), edge("hk", "mp4", 0, 0, 1),
    { region: "idle", status: { views: [] } }, { region: "down", status: null }];
  assert.deepEqual(playback(nodes, (region, transport) => `${region} ${transport}`), [
    { name: "hk hls", views: 1, smooth: 0, fast: 0 }, { name: "sg webrtc", views: 8, smooth: 0.75, fast: 0.75 }]);
});

test("the table has a row for each region and transport", () => {
  assert.deepEqual(playbackRows([edge("sg", "webrtc", 4, 3, 0), edge("sg", "hls", 5, 1, 2)]), [
    ["sg", "HLS", "5", "60 %", "20 %"], ["sg", "WebRTC", "4", "100 %", "75 %"]]);
});
