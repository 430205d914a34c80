// One recorded stream in a video element, which follows the replay's clock.

import { playsHls } from "../media/playback.js";
import { LiveSource } from "../media/timeline.js";
import type { Files } from "./files.js";
import { continues, playable, type RecordedStream } from "./manifest.js";
import { type SegmentEvents, Segments } from "./segments.js";

/** An element that is further from its position than this seeks, in seconds. A seam between spans is shorter. */
const MAX_DRIFT = 0.6;
/** From this drift on it plays faster or slower by `NUDGE`, until it has caught up. */
const MIN_DRIFT = 0.04;
const NUDGE = 0.1;
/** Native HLS is stopped this long before its end, in seconds. */
const END = 0.2;
/** An element that has its media and does not play for this long has failed. One that fails twice in a place skips `SKIP` seconds. */
const STALL_MS = 8_000;
const SKIP = 2;
/** An element at the beginning has this long to decode a frame. WebKitGTK can hang in a seek before that. */
const START_MS = 1_500;

/** `loading`: the clock has to wait. `absent`, `damaged`: there is nothing to wait for. */
export type Readiness = "ready" | "loading" | "absent" | "damaged";

export interface TrackEvents extends SegmentEvents {
  /** The browser's autoplay policy has refused to play. */
  blocked(wasMuted: boolean): void;
}

export class Track {
  readonly video = Object.assign(document.createElement("video"), { muted: true, playsInline: true, preload: "auto" });
  /** Null: the browser plays the playlist itself. */
  private segments: Segments | null = null;
  private readonly broken = new Set<string>();
  private isOpen = false;
  private mustSeek = true;
  private stalledSince: number | null = null;
  private lastTime = 0;
  private failedAt = -Infinity;
  private skipped = { from: 0, to: 0 };
  private nudge = 0;
  private source: ReturnType<typeof playable>;

  constructor(private recorded: RecordedStream, private readonly files: Files, private readonly events: TrackEvents) {
    this.source = this.sourceOf(recorded);
    for (const type of ["loadedmetadata", "seeked", "canplay", "error"]) this.video.addEventListener(type, () => events.changed());
  }

  get stream(): RecordedStream { return this.recorded; }
  /** From a newer manifest. */
  set stream(stream: RecordedStream) {
    const source = this.sourceOf(stream);
    if (!continues(this.recorded, stream) || source.playlist !== this.source.playlist) this.release();
    [this.recorded, this.source] = [stream, source];
  }

  /** What the browser cannot play; "" if it can. */
  get unsupported(): string { return LiveSource || playsHls() ? this.segments?.unsupported || this.source.lacks : "HLS"; }

  /** The clock has jumped. */
  seek(): void { this.mustSeek = true; }

  /** Brings the element to a position, in seconds. */
  align(position: number): Readiness {
    const { video } = this;
    if (!LiveSource && !playsHls()) return "absent";
    if (video.error || (this.stalledSince !== null && performance.now() - this.stalledSince > STALL_MS)) this.recover(position);
    if (position >= this.skipped.from && position < this.skipped.to) return this.without("damaged");
    if (!this.isOpen) this.open();
    const target = this.segments?.at({ ...this.recorded, playlist: this.source.playlist }, position) ?? position;
    if (typeof target !== "number") return this.without(target);
    if (!this.segments && position > this.recorded.duration_ms / 1_000 - END) return this.without("absent");
    const isInHole = target > position && video.currentTime < target - 0.001;
    const isStarting = this.segments && video.readyState === video.HAVE_METADATA && video.currentTime === 0 && target < MAX_DRIFT
      && performance.now() - (this.stalledSince ?? Infinity) < START_MS;
    if (video.readyState > video.HAVE_NOTHING && !isStarting && (this.mustSeek || isInHole || video.ended || Math.abs(video.currentTime - target) > MAX_DRIFT)) {
      video.currentTime = target;
      this.mustSeek = false;
    }
    // Phones load no media for a paused element that plays HLS itself.
    const isReady = !video.seeking && video.readyState >= (this.segments ? video.HAVE_FUTURE_DATA : video.HAVE_METADATA);
    const isStuck = !isReady || (!video.paused && video.currentTime === this.lastTime);
    this.lastTime = video.currentTime;
    this.stalledSince = isStuck && this.segments ? this.stalledSince ?? performance.now() : null;
    return isReady ? "ready" : "loading";
  }

  /** `lag`: how far the element is behind the clock, in seconds. */
  play(rate: number, lag: number): void {
    const { video } = this;
    if (Math.abs(lag) > MIN_DRIFT) this.nudge = Math.sign(lag);
    else if (Math.sign(lag) !== this.nudge) this.nudge = 0;
    const wanted = rate * (1 + this.nudge * NUDGE);
    if (video.playbackRate !== wanted) video.playbackRate = wanted;
    const { muted } = video;
    if (video.paused) video.play().catch(({ name }: Error) => { if (name === "NotAllowedError") this.events.blocked(muted); });
  }

  close(): void {
    this.release();
    this.video.remove();
  }

  private sourceOf(stream: RecordedStream): ReturnType<typeof playable> {
    return playable(stream, (type) => (LiveSource ? LiveSource.isTypeSupported(type) : this.video.canPlayType(type) !== ""));
  }

  private open(): void {
    this.isOpen = true;
    if (LiveSource) this.segments = new Segments(this.video, this.files, this.broken, this.events);
    else this.video.src = new URL(this.source.playlist, this.files.url).href;
  }

  private release(): void {
    this.segments?.close();
    this.segments = null;
    this.isOpen = false;
    this.without("absent");
    this.video.removeAttribute("src");
    this.video.load();
  }

  private without(readiness: Readiness): Readiness {
    this.mustSeek ||= readiness !== "loading";
    this.stalledSince = null;
    return readiness;
  }

  /** The element does not say why it failed: the link may have expired, or a segment is damaged. */
  private recover(position: number): void {
    if (Math.abs(position - this.failedAt) < 2 * SKIP) this.skipped = { from: position, to: position + SKIP };
    this.failedAt = position;
    this.release();
    void this.events.refresh();
  }
}
