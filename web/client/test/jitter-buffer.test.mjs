import assert from "node:assert/strict";
import { test } from "node:test";

import { CALM_MS, JitterBuffer, LISTENING_MS, SPEAKING_MS } from "../dist/media/jitter-buffer.js";

/** Returns a function that lets counters grow in each sample for some time, and returns the targets. */
function connection() {
  const [buffer, report] = [new JitterBuffer(), { type: "inbound-rtp" }];
  let now = 0;
  return (ms, growth, isSpeaking = false) => Array.from({ length: ms / 200 }, () => {
    for (const [name, count] of Object.entries(growth)) report[name] = (report[name] ?? 0) + count;
    return buffer.update(now += 200, [report], isSpeaking);
  });
}

test("repaired loss, a publisher's pauses and silence add no delay", () => {
  for (const growth of [{ nackCount: 1 }, { freezeCount: 1, concealedSamples: 9_600 }, { nackCount: 1, concealedSamples: 9_600, silentConcealedSamples: 9_600 }]) {
    assert.equal(Math.max(...connection()(10_000, growth)), 0);
  }
});

test("damage from loss adds delay in small steps, less for a speaker, until the loss has ended", () => {
  for (const damage of [{ freezeCount: 1 }, { concealedSamples: 4_800 }]) {
    const run = connection();
    const targets = run(10_000, { nackCount: 1, ...damage });
    assert.ok(targets.every((ms, at) => ms - (targets[at - 1] ?? 0) <= 100));
    assert.equal(run(60_000, { nackCount: 1 }).at(-1), LISTENING_MS);
    assert.equal(run(200, {}, true).at(-1), SPEAKING_MS);
    assert.equal(run(2 * CALM_MS, {}).at(-1), 0);
  }
});
