import assert from "node:assert/strict";
import { test } from "node:test";
import { compare, KHZ } from "../../tests/last-mile/speech.mjs";

let seed = 1;
function random() {
  seed = seed * 48_271 % 2_147_483_647;
  return seed / 2_147_483_647;
}

/** Noise of a random volume, in pieces of 40 ms. */
const pieces = Array.from({ length: 300 }, () => {
  const volume = random();
  return Array.from({ length: 40 * KHZ }, () => volume * (random() - 0.5));
});

/** Compares 8 s, of which the fourth and fifth second were changed. */
function heard(change) {
  const recorded = [Array(200 * KHZ).fill(0), ...pieces.map((piece, i) => (i >= 75 && i < 125 ? change(piece) : piece))];
  return compare(Float32Array.from(pieces.flat()), Float32Array.from(recorded.flat()), 0, 8_000).heard;
}

test("speech is heard while a buffer grows, but not if it is muted or skipped", () => {
  assert.equal(heard((piece) => [...piece, ...piece.slice(-15 * KHZ)]), 1);
  assert.ok(heard((piece) => piece.map(() => 0)) < 0.8);
  assert.ok(heard(() => []) < 0.8);
});
