import assert from "node:assert/strict";
import { test } from "node:test";

import { expectsFrame } from "../dist/media/playback.js";

test("audio does not wait for a video track that receives only padding", () => {
  const inbound = (trackIdentifier, bytesReceived) => [trackIdentifier, { type: "inbound-rtp", trackIdentifier, packetsReceived: 35, bytesReceived }];
  const stats = new Map([inbound("video", 9_000), inbound("padding", 0)]);
  assert.deepEqual(["video", "padding", "unknown"].map((id) => expectsFrame({ id, muted: false }, stats)), [true, false, true]);
  assert.equal(expectsFrame({ id: "video", muted: true }, null), false);
});
