import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { stepLine, ticksOf, topOf, xOf } = await load("dashboard/scales.ts");
const HOUR = 3_600_000;

test("times outside a period are at its ends", () => {
  assert.deepEqual([0, 150, 999].map((at) => xOf({ from_ms: 100, to_ms: 300 }, at)), [0, 25, 100]);
});

test("ticks are round in local time", () => {
  const { step, times } = ticksOf({ from_ms: HOUR, to_ms: 25 * HOUR }, 5.5 * HOUR);
  assert.equal(step, 4 * HOUR);
  assert.deepEqual(times.map((at) => at / HOUR + 5.5), [8, 12, 16, 20, 24, 28]);
});

test("an axis ends at a round number", () => {
  assert.deepEqual([topOf([], 0.01), topOf([0.21], 0.01), topOf([null, 88], 1), topOf([100], 1), topOf([101], 1)], [0.01, 0.3, 100, 100, 200]);
});

test("a line is interrupted where a value or a step is missing", () => {
  const points = [[0, 10], [10, 5], [20, null], [30, 0], [60, 10]].map(([at, value]) => ({ at, value }));
  assert.equal(stepLine({ from_ms: 0, to_ms: 100 }, 10, points, 10), "M0 0.0H10V50.0H20M30 100.0H40M60 0.0H70");
});
