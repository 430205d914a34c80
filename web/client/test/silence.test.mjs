import assert from "node:assert/strict";
import { test } from "node:test";
import { CHECK_MS, DTX_MS, MAX_STILL_MS, Silence, SILENCE_MS } from "../dist/media/silence.js";
import { Rtt } from "../dist/rtt.js";

const END_MS = 60_000;

/** When a session falls silent whose media ends at `END_MS`. */
function silences(frameMs, audioUntilMs = 0) {
  const [silence, times] = [new Silence(new Rtt()), []];
  for (let now = 0, before; now < 2 * END_MS; now += CHECK_MS) {
    const state = silence.check({ continuous: Math.min(now, audioUntilMs), video: 1 + Math.floor(Math.min(now, END_MS) / frameMs) });
    if (state === "silent" && before !== state) times.push(now);
    before = state;
  }
  return times;
}

test("a still screen without audio is silent only in its first pause, and when it ends", () => {
  assert.deepEqual(silences(1_000), [SILENCE_MS, END_MS + 2_200]);
  assert.deepEqual(silences(10_000), [SILENCE_MS, END_MS + SILENCE_MS + MAX_STILL_MS]);
  assert.deepEqual(silences(1_000, 5_000), [5_600, 6_600, END_MS + 2_200], "and when its audio ends");
});

test("the end of audio or of moving video is noticed at once", () => {
  assert.deepEqual(silences(1_000, END_MS), [END_MS + SILENCE_MS]);
  assert.deepEqual(silences(40), [END_MS + SILENCE_MS]);
});

test("a silent microphone may lose two packets", () => {
  const silence = new Silence(new Rtt());
  const check = (continuous) => silence.check({ continuous, video: 0 });
  [900, 1_800, 1_800, 1_803].forEach(check);
  for (let ms = CHECK_MS; ms < SILENCE_MS + DTX_MS; ms += CHECK_MS) assert.equal(check(1_803), null);
  assert.equal(check(1_803), "silent");
});
