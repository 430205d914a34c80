import assert from "node:assert/strict";
import { test } from "node:test";

import { CALM_MS, JitterBuffer, LISTENING_MS, MAX_LAG_MS } from "../dist/media/jitter-buffer.js";

/** Returns a function that lets counters grow in each sample for some time, and returns the last reserve. */
function connection() {
  const [buffer, report] = [new JitterBuffer(), { type: "inbound-rtp" }];
  let now = 0;
  return (ms, growth, isSpeaking = false) => Array.from({ length: ms / 200 }, () => {
    for (const [name, count] of Object.entries(growth)) report[name] = (report[name] ?? 0) + count;
    return buffer.update(now += 200, [report], isSpeaking);
  }).at(-1);
}

test("repaired loss, a publisher's pauses and silence add no delay", () => {
  for (const growth of [{ nackCount: 1 }, { freezeCount: 1, concealedSamples: 9_600 }, { nackCount: 1, concealedSamples: 9_600, silentConcealedSamples: 9_600 }]) {
    assert.deepEqual(connection()(10_000, growth), { audio: 0, video: 0 });
  }
});

test("freezes and short gaps from loss delay only a speaker's video, until the loss has ended", () => {
  const run = connection();
  assert.deepEqual(run(10_000, { nackCount: 1, freezeCount: 1, concealedSamples: 2_880 }, true), { audio: 0, video: MAX_LAG_MS });
  assert.equal(run(60_000, { nackCount: 1 }).video, MAX_LAG_MS);
  assert.equal(run(2 * CALM_MS, {}).video, 0);
});

test("a listener's audio waits too once her video freezes again", () => {
  const [run, freeze] = [connection(), { nackCount: 1, freezeCount: 1 }];
  run(200, {});
  assert.deepEqual(run(200, freeze), { audio: 0, video: MAX_LAG_MS });
  assert.deepEqual(run(400, freeze), { audio: LISTENING_MS, video: MAX_LAG_MS });
});

test("fades delay a listener's audio, until they have ended or she speaks", () => {
  const [run, fade] = [connection(), { nackCount: 1, concealedSamples: 9_600 }];
  assert.equal(run(2_000, fade).audio, LISTENING_MS);
  assert.equal(run(2 * CALM_MS, { nackCount: 1 }).audio, 0);
  run(2_000, fade);
  assert.equal(run(200, fade, true).audio, 0);
});
