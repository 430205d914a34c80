import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const eraser = await load("classroom/board/eraser.ts");
const erases = (stroke, from, to) => eraser.erases(stroke, from, to, 120);
const [line, dot] = [[0, 1_000, 5_000, 1_000], [300, 300]].map((points) => ({ points, color: "#000", width: 40 }));

test("the eraser touches a stroke between its points, and within its radius only", () => {
  const at = (stroke, ...point) => erases(stroke, point, point);
  assert.deepEqual([at(line, 2_500, 1_140), at(line, 2_500, 1_141), at(line, 5_200, 1_000), at(dot, 350, 350), at(dot, 0, 0)], [true, false, false, true, false]);
});

test("a fast movement erases what it crosses", () => {
  assert.deepEqual([erases(line, [2_000, 0], [2_500, 3_000]), erases(dot, [0, 300], [900, 300]), erases(line, [6_000, 0], [6_000, 3_000])], [true, true, false]);
});
