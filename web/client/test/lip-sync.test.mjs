import assert from "node:assert/strict";
import { test } from "node:test";

import { MAX_LAG_MS } from "../dist/media/jitter-buffer.js";
import { LipSync } from "../dist/media/lip-sync.js";
import { withoutSync } from "../dist/media/playout.js";

/** Plays a stream for 20 s, whose video arrives `skew(now)` ms after its audio. Returns the audio's longest buffer, and the last lag of the video. */
function play(skew, { reserve = { audio: 0, video: 0 }, isSpeaking = false, audioJitter = 40, began = 0 } = {}) {
  const [lipSync, delays] = [new LipSync(), { audio: 0, video: 0 }];
  let [targets, longest, lag] = [{ audio: 0, video: 0 }, 0, 0];
  for (let count = 1; count <= 100; count++) {
    const now = began + 200 * count;
    const buffers = { audio: Math.max(audioJitter, targets.audio), video: Math.max(20, targets.video) };
    const track = (kind, late, ticks) => {
      delays[kind] += buffers[kind] / 1_000;
      return { timestamp: now, rtpTimestamp: (now - late - buffers[kind]) * ticks >>> 0, jitterBufferDelay: delays[kind], jitterBufferEmittedCount: count };
    };
    targets = lipSync.update(now, { audio: track("audio", 0, 48), video: track("video", skew(now), 90) }, reserve, isSpeaking);
    [longest, lag] = [Math.max(longest, buffers.audio), skew(now) + buffers.video - buffers.audio];
  }
  return { longest, lag };
}

test("audio waits neither for video that is repaired, nor for its reserve", () => {
  const { longest, lag } = play((now) => (now % 3_000 === 400 ? 600 : 20), { reserve: { audio: 0, video: MAX_LAG_MS } });
  assert.equal(longest, 40);
  assert.ok(Math.abs(lag - MAX_LAG_MS) < 30, `${lag}`);
});

test("video waits for audio that is early in a long buffer, or late", () => {
  for (const [skew, options] of [[0, { audioJitter: 400 }], [0, { reserve: { audio: 600, video: 0 } }], [-300, {}]]) {
    const { lag } = play(() => skew, options);
    assert.ok(Math.abs(lag) < 30, `${lag}`);
  }
});

test("audio waits for video that is always late, less for a speaker, and also after the video's timestamps have wrapped", () => {
  for (const began of [5_000, 2 ** 32 / 90 + 5_000]) {
    const [listener, speaker] = [false, true].map((isSpeaking) => play(() => 700, { isSpeaking, began }).lag);
    assert.ok(listener < 130 && speaker > listener && speaker < 300, `${listener}, ${speaker}`);
  }
});

test("the browser gets audio and video as separate media streams", () => {
  const section = (kind, stream) => `m=${kind} 9 UDP/TLS/RTP/SAVPF 96\r\na=msid:${stream} ${kind}\r\na=ssrc:1 msid:${stream} ${kind}\r\n`;
  assert.equal(withoutSync(section("audio", "s") + section("video", "s")), section("audio", "s") + section("video", "s-video"));
});
