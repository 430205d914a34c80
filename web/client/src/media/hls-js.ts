// Low-latency HLS in a video element, played by hls.js.

import type Hls from "hls.js";
import type { Fragment, LevelDetails, Part } from "hls.js";
import { listen } from "../abort.js";
import type { HlsEdges } from "./hls-edges.js";
import { FOLDER, loaderOf } from "./hls-loader.js";
import { LiveLag, TARGET } from "./live-lag.js";
import { type CreateP2pPlayer, loadP2p, type P2pOptions } from "./p2p.js";
import { handoverOf, type Playback } from "./playback.js";
import { StallDetector } from "./recovery.js";
import { AUDIO_ONLY, type Rendition } from "./rendition-choice.js";

/** It does not catch up with less buffer than this, in seconds: the next part may be late. */
const MIN_BUFFER = 0.5;
/** How much further behind than the playlist recommends it may be before it skips ahead, in seconds: usually, and after a handover. */
const MAX_LAG = { usual: 2.5, continued: 5 };
/** How much further behind it stays after each stall, in seconds. */
const STALL_MARGIN = 0.2;
/**
 * A lower resolution loads whole segments if they are at most this long, in seconds. Parts are loaded one after another, and
 * on a link with packet loss or a full queue each takes longer than it lasts.
 */
const MAX_WHOLE_SEGMENT = 3;
/** The start position has to be inside the playlist, by this many seconds. */
const MIN_START_LAG = 0.05;
/** How much played media is kept, in seconds. By itself hls.js keeps the whole lesson. */
const KEEP_BEHIND = 10;

const bufferedEnd = ({ buffered }: HTMLVideoElement) => (buffered.length > 0 ? buffered.end(buffered.length - 1) : 0);

export class HlsJsPlayback implements Playback {
  readonly handover: number | undefined;
  /** The origin's wall clock at the handover, in ms. */
  private readonly startDate: number | null = null;
  private readonly listening = new AbortController();
  private readonly stall = new StallDetector();
  private hls: Hls | null = null;
  private hasNewMedia = false;

  /**
   * `load` gives the class `Hls`. `failed` is called at most once, and `requested` with the duration of each segment or part, in ms.
   * `replaced`: another rendition, which plays from its buffer until this one continues it.
   */
  constructor(
    private readonly video: HTMLVideoElement, load: () => Promise<unknown>, edges: HlsEdges, private readonly failed: (why: string) => void,
    private readonly p2p: P2pOptions, private readonly rendition: Rendition, private readonly requested: (ms: number) => void,
    replaced?: HlsJsPlayback,
  ) {
    this.handover = replaced && handoverOf(replaced.video);
    if (replaced && this.handover !== undefined) this.startDate = replaced.originTime(this.handover);
    const { signal } = this.listening;
    listen(video, "error", () => this.fail(video.error?.message || "media decoding failed"), { signal });
    listen(video, "ended", () => this.fail("the stream ended"), { signal });
    // Peers share only the main rendition.
    Promise.all([Promise.resolve().then(load), rendition.track === null ? loadP2p(p2p) : null])
      .then(([library, withPeers]) => { if (!signal.aborted) this.start(library as typeof Hls, edges, withPeers); })
      .catch((error: Error) => this.fail(error.message));
  }

  get hasPictures(): boolean { return this.rendition !== AUDIO_ONLY; }

  originTime(mediaS: number): number | null {
    const playing = this.hls?.playingDate;
    return playing ? playing.getTime() + (mediaS - this.video.currentTime) * 1_000 : null;
  }

  check(): void {
    const { hls, video, hasNewMedia } = this;
    this.hasNewMedia = false;
    if (!hls || video.paused) return;
    if (this.stall.check(video.currentTime, hasNewMedia)) return this.fail("playback stalled");
    const live = hls.liveSyncPosition;
    const maxLag = this.startDate === null ? MAX_LAG.usual : MAX_LAG.continued;
    if (live !== null && video.played.length > 0 && live - video.currentTime > maxLag) video.currentTime = live;
  }

  /** Frees the link. What is buffered plays on until `close`. */
  stopLoading(): void {
    this.listening.abort();
    this.hls?.stopLoad();
  }

  close(): void {
    this.listening.abort();
    this.hls?.destroy();
    this.hls = null;
  }

  private start(Library: typeof Hls, edges: HlsEdges, withPeers: CreateP2pPlayer | null): void {
    const config = {
      loader: loaderOf(edges),
      // Fragmented MP4 goes to the browser as it is: a worker would have nothing to do.
      enableWorker: false,
      autoStartLoad: this.startDate === null,
      liveSyncOnStallIncrease: STALL_MARGIN,
      backBufferLength: KEEP_BEHIND,
    };
    const hls = this.hls = withPeers?.(Library, config, { get: (file, signal) => edges.get(file, signal), tracker: this.p2p.tracker }) ?? new Library(config);
    hls.on(Library.Events.BUFFER_APPENDED, () => { this.hasNewMedia = true; });
    hls.on(Library.Events.MANIFEST_LOADED, (_, { levels: [level] }) => {
      if (level?.details) this.configure(hls, level.details);
      if (!config.autoStartLoad) hls.startLoad(hls.config.startPosition);
    });
    // Of several parts in a row, only the first has a FRAG_LOADING event.
    let counted: object | undefined;
    const count = (_: unknown, { frag, part }: { frag: Fragment; part?: Part | null }) => {
      const media = part ?? frag;
      if (media !== counted) this.requested(1_000 * media.duration);
      counted = media;
    };
    hls.on(Library.Events.FRAG_LOADING, count);
    hls.on(Library.Events.FRAG_LOADED, count);
    hls.on(Library.Events.ERROR, (_, { fatal, response, details }) => {
      // Its own messages hold URLs, and so tokens.
      if (fatal) this.fail(response?.code ? `HTTP ${response.code}` : details);
    });
    // A player with peers sets its own speed.
    if (hls.config.lowLatencyMode) listen(this.video, "playing", () => this.keepNearLive(hls), { once: true, signal: this.listening.signal });
    hls.loadSource(`${FOLDER}${this.rendition.track === null ? "" : `${this.rendition.track}/`}index.m3u8`);
    hls.attachMedia(this.video);
  }

  /** Catches up with the position that the playlist recommends. The control of hls.js would change the speed many times a second. */
  private keepNearLive(hls: Hls): void {
    const { video, listening: { signal } } = this;
    const now = () => performance.now() / 1_000;
    const lag = new LiveLag(now());
    listen(video, "waiting", () => { if (!video.seeking) lag.stalled(now()); }, { signal });
    listen(video, "timeupdate", () => {
      const wanted = Math.min(hls.liveSyncPosition ?? 0, bufferedEnd(video) - MIN_BUFFER);
      const rate = lag.rate(now(), TARGET + wanted - video.currentTime);
      if (video.playbackRate !== rate) video.playbackRate = rate;
    }, { signal });
  }

  /** Sets what is loaded, once the first playlist is known. A player with peers has its own position. */
  private configure({ config }: Hls, { fragments, targetduration, edge }: LevelDetails): void {
    if (!config.lowLatencyMode) return;
    if (this.rendition.track !== null && this.hasPictures && targetduration <= MAX_WHOLE_SEGMENT) config.lowLatencyMode = false;
    const [last] = fragments.slice(-1);
    if (this.startDate === null || !last?.programDateTime) return;
    config.startPosition = Math.min(last.start + (this.startDate - last.programDateTime) / 1_000, edge - MIN_START_LAG);
  }

  /** The element keeps its last picture until `close`. */
  private fail(why: string): void {
    if (this.listening.signal.aborted) return;
    this.stopLoading();
    this.failed(why);
  }
}
