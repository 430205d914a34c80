import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { audienceTransport, LARGE_CLASS, seemsSlow, SMALL_CLASS } = await load("classroom/audience.ts");

const choose = (seat, before = "mp4") => audienceTransport({ via: null, members: 1, isTeacher: false, ...seat }, before);

test("a class changes to HLS when it is large, and back only when it is small", () => {
  let transport = "mp4";
  const sizes = [LARGE_CLASS - 1, LARGE_CLASS, 0, SMALL_CLASS, SMALL_CLASS - 1];
  assert.deepEqual(sizes.map((members) => transport = choose({ members }, transport)), ["mp4", "hls", "hls", "hls", "mp4"]);
  assert.equal(choose({ members: LARGE_CLASS, isTeacher: true }, "hls"), "mp4");
});

test("a student who is sent to a CDN watches by HLS in a class of any size", () => {
  assert.equal(choose({ cdn: true }), "hls");
  assert.equal(choose({ cdn: true, isTeacher: true }), "mp4");
});

test("a link chooses for a class of any size", () => {
  assert.equal(choose({ via: "hls" }), "hls");
  assert.equal(choose({ via: "mp4", members: LARGE_CLASS }), "mp4");
  assert.equal(choose({ via: "webrtc" }), "webrtc");
  assert.equal(choose({ via: "pigeon" }), "mp4");
});

test("students in a room with P2P delivery watch by HLS, however few they are", () => {
  assert.equal(choose({ hasP2p: true }), "hls");
  assert.equal(choose({ hasP2p: true, isTeacher: true }), "mp4");
});

test("a class that is not large watches over WebRTC if its edge prefers that", () => {
  let transport = "mp4";
  const sizes = [0, LARGE_CLASS - 1, LARGE_CLASS, 0, SMALL_CLASS - 1];
  assert.deepEqual(sizes.map((members) => transport = choose({ members, prefersWebrtc: true }, transport)), ["webrtc", "webrtc", "hls", "hls", "webrtc"]);
  assert.equal(choose({ prefersWebrtc: true, via: "mp4" }), "mp4");
});

test("a link seems slow only if the page's download was", () => {
  const page = (encodedBodySize, ms) => ({ encodedBodySize, responseStart: 700, responseEnd: 700 + ms });
  assert.deepEqual([page(110_000, 900), page(110_000, 180), page(0, 5), undefined].map(seemsSlow), [true, false, false, false]);
});
