import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { Backoff, StallDetector, GOOD_MS, MAX_PAUSE_MS, PAUSE_MS } = await load("../client/src/media/recovery.ts");

test("playback is stuck if its time stands still although media arrives", () => {
  const stall = new StallDetector();
  const looks = (time, came, times) => Array.from({ length: times }, () => stall.check(time, came));
  assert.deepEqual(looks(1, true, 5), [false, false, false, false, true]);
  assert.deepEqual(looks(2, true, 4), [false, false, false, false]);
  assert.deepEqual(looks(2, false, 10), Array(10).fill(false), "a publisher who pauses");
  assert.deepEqual(looks(2, true, 4), [false, false, false, true]);
});

test("the first failure has no pause, later ones a growing one, until playback was good for long enough", () => {
  const backoff = new Backoff();
  let now = 0;
  const fail = () => {
    const pause = backoff.failed(now);
    now += pause + 10;
    return pause;
  };
  assert.deepEqual([fail(), fail(), fail(), fail()], [0, PAUSE_MS, 2 * PAUSE_MS, 4 * PAUSE_MS]);
  for (let i = 0; i < 20; i++) assert.ok(fail() <= MAX_PAUSE_MS);
  now += GOOD_MS;
  assert.equal(fail(), 0);
});
