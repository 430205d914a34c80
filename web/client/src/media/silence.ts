// Decides when a WebRTC session is silent. Pure. It counts checks, because a suspended device makes none.
//
// Audio is continuous, but a still screen has a frame a second or fewer. So video without audio may pause for twice as long
// as it has before. A silent microphone sends a few bytes every 0.4 s (DTX), which may be lost.

import type { Rtt } from "../rtt.js";

/** How often received bytes are read, and after how long without any the session is silent. Backbones reroute within 300 ms. */
export const CHECK_MS = 200;
export const SILENCE_MS = 600;
/** The most that is added for video's pauses. The browser reports a lost connection sooner. */
export const MAX_STILL_MS = 10_000;
/** Audio that resumes with fewer bytes than these is silence, and may pause for that much longer. */
const DTX_BYTES = 100;
export const DTX_MS = 1_000;

/** Bytes received so far. `continuous`: of audio, or of the edge's reports to a publisher. */
export interface Received { continuous: number; video: number }

export class Silence {
  private last: Received = { continuous: 0, video: 0 };
  private silentMs = 0;
  private withoutContinuousMs = Infinity;
  private longestPauseMs = 0;
  private isQuiet = false;

  constructor(private readonly rtt: Rtt) {}

  /** Call it every `CHECK_MS`. Null: nothing has arrived, but not for long. */
  check(received: Received): "flowing" | "silent" | null {
    const isVideoOnly = this.withoutContinuousMs - this.silentMs >= SILENCE_MS;
    // Counts fall after an ICE restart, which begins with new pairs.
    const [hasContinuous, hasVideo] = [received.continuous !== this.last.continuous, received.video !== this.last.video];
    if (isVideoOnly && hasVideo && this.last.video > 0) this.longestPauseMs = Math.max(this.longestPauseMs, this.silentMs);
    if (hasContinuous) this.isQuiet = (this.isQuiet || this.withoutContinuousMs > 0) && Math.abs(received.continuous - this.last.continuous) < DTX_BYTES && !hasVideo;
    this.last = received;
    this.withoutContinuousMs = hasContinuous ? 0 : this.withoutContinuousMs + CHECK_MS;
    this.silentMs = hasContinuous || hasVideo ? 0 : this.silentMs + CHECK_MS;
    if (this.silentMs === 0) return "flowing";
    const stillMs = isVideoOnly ? Math.min(2 * this.longestPauseMs, MAX_STILL_MS) : this.isQuiet ? DTX_MS : 0;
    return this.silentMs >= this.rtt.limit(SILENCE_MS + stillMs, 1) ? "silent" : null;
  }
}
