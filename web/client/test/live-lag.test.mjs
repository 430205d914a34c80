import assert from "node:assert/strict";
import { test } from "node:test";

import { LiveLag, TARGET, TOLERANCE } from "../dist/media/live-lag.js";

/** Plays for two minutes. No media arrives while `isLate(now)`. Each change of speed stops playback for `gap`. */
function play(startLag, isLate, { tolerance, gap = 0 } = {}) {
  const control = new LiveLag(0, tolerance);
  const seen = { stalls: 0, changes: 0, lag: 0 };
  let [position, newest, rate, isStalled] = [-startLag, 0, 1, false];
  for (let now = 0; now < 120; now += 0.02) {
    if (!isLate(now)) newest = now;
    seen.lag = newest - position;
    if (seen.lag <= 0 && !isStalled) {
      seen.stalls++;
      control.stalled(now);
    }
    isStalled = seen.lag <= 0;
    const next = control.rate(now, seen.lag);
    seen.changes += next !== rate;
    if (next !== rate) position -= gap;
    rate = next;
    if (!isStalled) position += 0.02 * rate;
  }
  return seen;
}

test("a late start is caught up in one go, although media comes in bursts", () => {
  const { stalls, changes, lag } = play(1.2, (now) => now % 0.2 > 0.1);
  assert.deepEqual([stalls, changes], [0, 2]);
  assert.ok(lag < 2 * TARGET, `${lag}`);
});

test("where a change of speed interrupts the audio, only a large lag is caught up, and only once", () => {
  const changes = (lag) => play(lag, () => false, { tolerance: TOLERANCE.webKit, gap: 0.15 }).changes;
  assert.deepEqual([changes(1.1), changes(1.3)], [0, 2]);
});

test("the buffer of a stall stays while it is needed, and is given up afterwards", () => {
  const { stalls, changes, lag } = play(TARGET, (now) => now < 60 && now % 4 > (now < 5 ? 3.2 : 3.3));
  assert.deepEqual([stalls, changes], [1, 2]);
  assert.ok(lag <= TARGET, `${lag}`);
});
