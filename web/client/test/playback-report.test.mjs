import assert from "node:assert/strict";
import { test } from "node:test";

import { PlaybackCounts, ViewFacts } from "../dist/media/playback-report.js";

function play(counts, from, to, every = 40) { for (let now = from; now <= to; now += every) counts.frame(now, 0); }

test("smooth playback and an unchanged screen are reported once a minute", () => {
  const counts = new PlaybackCounts(0);
  play(counts, 0, 10_000);
  assert.equal(counts.due(10_000), null);
  play(counts, 11_250, 60_000, 1_250);
  assert.deepEqual(counts.due(60_000), { span_ms: 60_000, stalls: 0, stalled_ms: 0, frames: 291, dropped_frames: 0, moves: 0 });
});

test("a freeze is reported while it lasts, and again if no edge accepted the report", () => {
  const counts = new PlaybackCounts(0);
  play(counts, 0, 10_000);
  assert.equal(counts.due(10_000), null);
  play(counts, 10_040, 16_000);
  assert.equal(counts.due(20_000).stalled_ms, 4_000);
  play(counts, 25_000, 30_000);
  const report = counts.due(30_000);
  assert.deepEqual([report.span_ms, report.stalls, report.stalled_ms], [20_000, 1, 9_000]);
  counts.sent(30_000, report);
  assert.equal(counts.due(30_100), null);
});

test("a hidden page does not freeze", () => {
  const counts = new PlaybackCounts(0);
  play(counts, 0, 1_000);
  counts.pause(1_010);
  play(counts, 20_000, 21_000);
  assert.equal(counts.due(21_000), null);
});

test("a view's start and first stall are each reported until an edge has them, under its first transport", () => {
  const view = new ViewFacts(100);
  view.started(900, "webrtc");
  view.started(3_000, "mp4");
  for (const expected of [{ start_ms: 800 }, { first_stall: true }]) {
    view.due(10_000, "mp4");
    const report = view.due(20_000, "mp4");
    assert.deepEqual(report, { transport: "webrtc", ...expected });
    view.sent(report);
    assert.equal(view.due(30_000, "mp4"), undefined);
    view.stalled();
  }
  assert.equal(view.due(40_000, "mp4"), undefined);
});

test("a view that shows nothing is a slow start and a stall, unless it is closed at once", () => {
  const view = new ViewFacts(0);
  assert.equal(view.due(1_000, "hls"), undefined);
  assert.deepEqual(view.due(10_000, "hls"), { transport: "hls", start_ms: 10_000, first_stall: true });
});

test("a start after 5 s is a stall", () => {
  for (const [ms, isStall] of [[4_999, undefined], [5_000, true]]) {
    const view = new ViewFacts(0);
    view.started(ms, "hls");
    view.ended(9_000);
    assert.equal(view.due(9_000, "hls").first_stall, isStall);
  }
});
