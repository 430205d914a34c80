import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { optionsOf } = await load("classroom/poll-options.ts");

test("each line is one option, whatever it contains", () => {
  assert.deepEqual(optionsOf("1,500\r\n\n Paris, France \n是，对\n"), ["1,500", "Paris, France", "是，对"]);
});

test("a single line is split at its commas, but not within a number", () => {
  assert.deepEqual(optionsOf("1,500, 2,000,000, 3,5,7"), ["1,500", "2,000,000", "3,5,7"]);
  assert.deepEqual([optionsOf("yes,no"), optionsOf("3，4"), optionsOf(" ")], [["yes", "no"], ["3", "4"], []]);
});
