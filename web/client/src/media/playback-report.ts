// What only the player knows, for `longspan room why` and the metrics: its start, freezes, dropped frames, and moves to another edge.
// Pure: the time is an argument.

/** A longer time between two frames is a freeze. An unchanged screen has a frame about once a second. */
const FREEZE_MS = 1_500;
/** How often a report is due while nothing is wrong. */
const QUIET_MS = 60_000;

/** The body of `POST /playback/ROOM/STREAM`. */
export interface Report { span_ms: number; stalls: number; stalled_ms: number; frames: number; dropped_frames: number; moves: number }

export class PlaybackCounts {
  private counts = none();
  /** When the last frame was shown; null while none is expected. */
  private lastFrame: number | null = null;
  /** Up to when the current freeze has been counted. */
  private countedUntil: number | null = null;
  /** The last time at which there was nothing to report. */
  private fineUntil: number;

  constructor(private since: number) { this.fineUntil = since; }

  /** A frame is shown, and `dropped` were not. */
  frame(now: number, dropped: number): void {
    this.pause(now);
    this.lastFrame = now;
    this.counts.frames++;
    this.counts.dropped_frames += dropped;
  }

  /** No frame is expected until the next one, as on a hidden page. */
  pause(now: number): void {
    this.count(now);
    this.lastFrame = this.countedUntil = null;
  }

  /** Playback has moved to another edge. */
  moved(): void { this.counts.moves++; }

  /** The report that is due or wanted, if any. Its counts stay until it is `sent`. */
  due(now: number, isWanted = false): Report | null {
    this.count(now);
    const isWrong = this.counts.stalled_ms > 0 || this.counts.moves > 0;
    if (!isWrong) this.fineUntil = this.lastFrame ?? now;
    if (!isWrong && !isWanted && (now - this.since < QUIET_MS || this.counts.frames === 0)) return null;
    // The span tells when the freeze was.
    return { ...this.counts, span_ms: Math.round(now - (isWrong ? this.fineUntil : this.since)) };
  }

  /** An edge has accepted the report that was due at `at`. */
  sent(at: number, report: Report): void {
    for (const key of Object.keys(this.counts) as (keyof typeof this.counts)[]) this.counts[key] -= report[key];
    this.since = this.fineUntil = at;
  }

  private count(now: number): void {
    if (this.lastFrame === null || now - this.lastFrame <= FREEZE_MS) return;
    if (this.countedUntil === null) this.counts.stalls++;
    this.counts.stalled_ms += Math.round(now - (this.countedUntil ?? this.lastFrame));
    this.countedUntil = now;
  }
}

/** What is reported once for each view, under the transport with which it began. */
export interface ViewReport { transport: string; start_ms?: number; first_stall?: true }

/** Edges count a later start as slow. A view that ends sooner without playing is not reported. */
export const FAST_START_MS = 1_000;
/** Waiting this long for the start is a stall. */
const NO_START_MS = 5_000;

export class ViewFacts {
  private start: { transport: string; start_ms: number } | null = null;
  private hasStalled = false;
  private hasPlayed = false;
  private readonly reported = new Set<string>();

  constructor(private readonly opened: number) {}

  /** Audio or video plays. */
  started(now: number, transport: string): void {
    this.waited(now, transport);
    this.hasPlayed = true;
  }

  stalled(): void { this.hasStalled = true; }

  /** Giving up before the start is a stall. */
  ended(now: number): void { if (!this.hasPlayed && this.isSlow(now)) this.stalled(); }

  /** What no edge has been `sent` yet. `wanted`: the transport that is being tried. */
  due(now: number, wanted: string | undefined): ViewReport | undefined {
    if (wanted && this.isSlow(now)) this.waited(now, wanted);
    const [isNew, isStallNew] = [!this.reported.has("start_ms"), this.hasStalled && !this.reported.has("first_stall")];
    if (!this.start || (!isNew && !isStallNew)) return undefined;
    return { transport: this.start.transport, ...(isNew && this.start), ...(isStallNew && { first_stall: true }) };
  }

  sent(report: ViewReport | undefined): void { for (const fact in report) this.reported.add(fact); }
  /** A report that was `sent` is due again. */
  failed(report: ViewReport | undefined): void { for (const fact in report) this.reported.delete(fact); }

  private isSlow(now: number): boolean { return Math.round(now - this.opened) > FAST_START_MS; }

  private waited(now: number, transport: string): void {
    this.start ??= { transport, start_ms: Math.round(now - this.opened) };
    if (!this.hasPlayed && now - this.opened >= NO_START_MS) this.stalled();
  }
}

const none = () => ({ stalls: 0, stalled_ms: 0, frames: 0, dropped_frames: 0, moves: 0 });
