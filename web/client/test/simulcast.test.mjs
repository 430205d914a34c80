// The simulcast layers of a source.

import assert from "node:assert/strict";
import { test } from "node:test";
import { layersOf } from "../dist/media/simulcast.js";

/** The widths of three encodings; 0: inactive. */
const widths = (width, height, content = "camera", count = 3) => layersOf({ width, height }, content, count).map((it) => (it.active ? width / it.scaleResolutionDownBy : 0));

test("a camera has as many layers as browsers encode at its size, and the largest is its own", () => {
  assert.deepEqual(widths(1280, 720), [320, 640, 1280]);
  assert.deepEqual(widths(540, 960), [135, 270, 540]);
  assert.deepEqual(widths(958, 540), [479, 958, 0]);
  assert.deepEqual(widths(640, 480), [320, 640, 0]);
  assert.deepEqual(widths(480, 270), [240, 480, 0]);
  assert.deepEqual(widths(478, 270), [478, 0, 0]);
  assert.deepEqual(widths(1280, 720, "camera", 1), [1280], "an answer without simulcast");
});

test("a screen is scaled down only as far as text stays readable", () => {
  assert.deepEqual([widths(800, 600, "screen"), widths(1920, 1080, "screen")], [[800, 0, 0], [960, 1920, 0]]);
});

test("a layer's bitrate follows its size, not its position", () => {
  const bitrates = (width, height) => layersOf({ width, height }, "camera", 3).map(({ maxBitrate }) => maxBitrate);
  assert.deepEqual(bitrates(640, 360).slice(0, 2), bitrates(1280, 720).slice(0, 2));
  assert.equal(bitrates(1280, 720)[2], 1_800_000);
});
