import assert from "node:assert/strict";
import { test } from "node:test";

import { PlaybackCounts } from "../dist/media/playback-report.js";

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
