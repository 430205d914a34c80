// When to restart playback after the browser failed. Pure: times are arguments, in ms.

/** Playback is stuck if its time has not changed in this many checks in a row although media arrived. It is checked once a second. */
const MAX_UNCHANGED = 4;

/** Detects stuck playback. It counts checks instead of time, because a machine that was suspended made none. */
export class StallDetector {
  private last = NaN;
  private unchanged = 0;

  /** `time`: the playback time; `hasNewMedia`: whether media was appended since the last check. Returns whether playback is stuck. */
  check(time: number, hasNewMedia: boolean): boolean {
    this.unchanged = hasNewMedia && time === this.last ? this.unchanged + 1 : 0;
    this.last = time;
    return this.unchanged >= MAX_UNCHANGED;
  }
}

/** The pause after the second failure in a row; doubled with each further one, up to the longest. */
export const PAUSE_MS = 500;
export const MAX_PAUSE_MS = 10_000;
/** A failure this long after the last pause counts as the first one. */
export const GOOD_MS = 15_000;

/** Limits how often playback is restarted. */
export class Backoff {
  private pause = 0;
  private until = -Infinity;

  /** Playback failed: returns the pause before the next attempt. */
  failed(now: number): number {
    if (now - this.until >= GOOD_MS) this.pause = 0;
    const pause = this.pause;
    this.until = now + pause;
    this.pause = Math.min(Math.max(PAUSE_MS, pause * 2), MAX_PAUSE_MS);
    return pause;
  }
}
