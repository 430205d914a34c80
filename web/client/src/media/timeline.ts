// A MediaSource in a video element, kept near the live edge.

import { listen } from "../abort.js";
import type { MediaInfo, Stamp } from "./feed.js";
import { LiveLag, TARGET } from "./live-lag.js";
import { join } from "./mp4.js";
import { handoverOf, type Playback } from "./playback.js";
import { StallDetector } from "./recovery.js";

/** Added to the lag on a narrow link, where bandwidth probes and packet loss delay media. In seconds. */
const NARROW_MARGIN = 1.3;
/** A rendition continues the one that it replaces if that is at most this far away, in seconds. */
const MAX_HANDOVER_DISTANCE = 4;
/** How much played media is kept, in seconds: the decoder may still need it. */
const KEEP_BEHIND = 10;
/** Most media that waits for the browser, in bytes. More makes the timeline fail. */
const MAX_QUEUED = 64 << 20;

/** iPhones have a source that also tells when it wants media; what comes at other times it takes too. */
export const LiveSource: typeof MediaSource | undefined = globalThis.MediaSource ?? (globalThis as { ManagedMediaSource?: typeof MediaSource }).ManagedMediaSource;

/** Whether the browser plays a codec in live MP4. */
export const playsInMp4 = (codec: string) => LiveSource?.isTypeSupported(`video/mp4; codecs="${codec}"`) ?? false;

export class Timeline implements Playback {
  readonly handover: number | undefined;
  private readonly source = new LiveSource!();
  private readonly url = URL.createObjectURL(this.source);
  private readonly listening = new AbortController();
  private readonly stall = new StallDetector();
  private readonly lag: LiveLag;
  private buffer: SourceBuffer | null = null;
  private queue: Uint8Array[];
  private queued = 0;
  private stamps: Stamp[] = [];
  private hasNewMedia = false;
  private hasEnded = false;
  /** The decode time of the newest fragment. */
  private newestS: number | null = null;

  /**
   * `failed` is called at most once. The timeline ignores media after it.
   * `replaced`: another rendition, which plays from its buffer until this one continues it.
   */
  constructor(
    private readonly video: HTMLVideoElement, readonly media: MediaInfo, private readonly failed: (why: string) => void,
    private readonly isNarrow = false, private replaced?: Timeline,
  ) {
    this.queue = [...media.init];
    if (replaced && !replaced.hasEnded) this.handover = handoverOf(replaced.video);
    this.lag = replaced?.lag ?? new LiveLag(performance.now() / 1_000);
    // One switch is often followed by another, which needs the buffer.
    if (replaced) this.lag.stalled(performance.now() / 1_000);
    const { signal } = this.listening;
    listen(this.source, "sourceopen", () => this.attempt(() => {
      this.buffer = this.source.addSourceBuffer(`video/mp4; codecs="${media.codecs.join(",")}"`);
      listen(this.buffer, "updateend", () => this.pump(), { signal });
      listen(this.buffer, "error", () => this.fail("the browser rejected a media segment"), { signal });
      this.pump();
    }), { once: true, signal });
    listen(video, "error", () => this.fail(video.error?.message || "media decoding failed"), { signal });
    listen(video, "waiting", () => { if (!video.seeking) this.lag.stalled(performance.now() / 1_000); }, { signal });
    video.src = this.url;
  }

  get hasPictures(): boolean { return this.media.codecs.some((codec) => !/^(mp4a|opus)/.test(codec)); }

  append(data: Uint8Array, mediaS: number | null): void {
    if (this.hasEnded) return;
    this.newestS = mediaS ?? this.newestS;
    this.queue.push(data);
    this.queued += data.length;
    if (this.queued > MAX_QUEUED) return this.fail("the media buffer is full");
    this.pump();
  }

  stamp(stamp: Stamp): void {
    this.stamps.push(stamp);
    if (this.stamps.length > 32) this.stamps.shift();
  }

  /** The origin's wall clock at a media time, in ms. */
  originTime(mediaS: number): number | null {
    let best: Stamp | null = null;
    for (const stamp of this.stamps) if (stamp.mediaS <= mediaS + 0.001) best = stamp;
    best ??= this.stamps[0] ?? null;
    return best && best.wallMs + (mediaS - best.mediaS) * 1000;
  }

  /** Called once a second. Fails if playback is stuck. */
  check(): void {
    if (this.hasEnded) return;
    this.attempt(() => this.keepNearLive());
    const hasNewMedia = this.hasNewMedia && !this.video.paused;
    this.hasNewMedia = false;
    if (this.stall.check(this.video.currentTime, hasNewMedia)) this.fail("playback stalled");
  }

  /** Releases the video element, which keeps its last picture. */
  close(): void {
    this.end();
    if (this.video.src === this.url) this.video.removeAttribute("src");
    URL.revokeObjectURL(this.url);
  }

  private end(): void {
    this.hasEnded = true;
    this.listening.abort();
    this.queue = [];
    this.replaced = undefined;
  }

  /** Where to continue the replaced rendition, as a media time; null if there is none to continue. */
  private get startPosition(): number | null {
    const { replaced, handover, newestS, stamps: [first] } = this;
    if (!replaced || handover === undefined) return null;
    const wallMs = replaced.originTime(handover);
    // Audio only has no stamps. Renditions share their media times unless the publisher has restarted.
    const position = first && wallMs !== null ? first.mediaS + (wallMs - first.wallMs) / 1_000 : handover;
    return Math.abs(position - (newestS ?? position)) > MAX_HANDOVER_DISTANCE ? null : position;
  }

  private fail(why: string): void {
    if (this.hasEnded) return;
    this.end();
    this.failed(why);
  }

  /** Some browser errors are exceptions: a full buffer, an element in error. */
  private attempt(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.fail((error as Error).message);
    }
  }

  private pump(): void {
    this.attempt(() => {
      const buffer = this.buffer;
      if (!buffer || buffer.updating || this.source.readyState !== "open") return;
      this.keepNearLive();
      const behind = this.video.currentTime - KEEP_BEHIND;
      if (buffer.buffered.length > 0 && buffer.buffered.start(0) < behind - KEEP_BEHIND) {
        buffer.remove(0, behind);
        return;
      }
      if (this.queue.length === 0) return;
      // Frames before the start position would be shown again.
      if ((this.newestS ?? -Infinity) < (this.startPosition ?? -Infinity) + TARGET) return;
      // One append for everything that waits: fewer events at high frame rates.
      const data = join(this.queue);
      this.queue = [];
      this.queued = 0;
      this.hasNewMedia = true;
      buffer.appendBuffer(data as Uint8Array<ArrayBuffer>);
    });
  }

  private keepNearLive(): void {
    const { buffered } = this.video;
    if (buffered.length === 0) return;
    const last = buffered.length - 1;
    const { startPosition } = this;
    if (startPosition !== null) this.video.currentTime = Math.max(buffered.start(last), startPosition);
    this.replaced = undefined;
    const end = buffered.end(last) - (this.isNarrow ? NARROW_MARGIN : 0);
    const lag = end - this.video.currentTime;
    if (this.video.currentTime < buffered.start(last) || lag > this.lag.maxLag) {
      this.video.currentTime = Math.max(buffered.start(last), end - TARGET);
    }
    const rate = this.lag.rate(performance.now() / 1_000, end - this.video.currentTime);
    if (this.video.playbackRate !== rate) this.video.playbackRate = rate;
  }
}
