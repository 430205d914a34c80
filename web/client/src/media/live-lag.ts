// How far behind the newest media MP4 and hls.js play: as little as the network's jitter allows. Pure: time is an argument. All in seconds.
//
// A stall leaves as much buffer as would have avoided it. Playback gives up only buffer that has not been needed for a while.

/** The lag at which playback starts, and the buffer that it tries to keep when media is latest. */
export const TARGET = 0.2;
/** A smaller surplus is not worth two changes of speed. In WebKit each one stops the audio for 0.1 s, which is a new surplus. */
export const TOLERANCE = { usual: 0.1, webKit: 1 };
const IS_WEBKIT = globalThis.navigator?.vendor?.startsWith("Apple");
const FAST = 1.08;
/** How long the buffer is observed before playback speeds up: at first, usually, and after a stall. */
const WINDOW = { first: 1, usual: 5, stalled: 30 };
/** Above this lag playback skips ahead. That loses speech, so it allows more after a stall. */
const MAX_LAG = { usual: 1.5, stalled: 4 };
/** Stalls within this time are part of the start. */
const STARTING = 3;

export class LiveLag {
  maxLag = MAX_LAG.usual;
  private least = Infinity;
  private observedUntil: number;
  private isFast = false;

  constructor(private readonly began: number, private readonly tolerance = IS_WEBKIT ? TOLERANCE.webKit : TOLERANCE.usual) {
    this.observedUntil = began + WINDOW.first;
  }

  stalled(now: number): void {
    if (now < this.began + STARTING) return;
    [this.maxLag, this.isFast] = [MAX_LAG.stalled, false];
    this.observedUntil = now + WINDOW.stalled;
  }

  /** Takes the present lag, and returns the playback rate. */
  rate(now: number, lag: number): number {
    this.least = Math.min(this.least, lag);
    if (now >= this.observedUntil) {
      this.isFast ||= this.least > TARGET + this.tolerance;
      [this.least, this.observedUntil] = [Infinity, now + WINDOW.usual];
    }
    if (this.isFast && lag <= TARGET) [this.maxLag, this.isFast] = [MAX_LAG.usual, false];
    return this.isFast ? FAST : 1;
  }
}
