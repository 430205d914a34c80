// `watch`: a stream in an element of a page, over WebRTC, live MP4 or HLS.

import { listen } from "../abort.js";
import { rtt } from "../rtt.js";
import { Adaptation } from "./adaptation.js";
import { type Carrier, EdgeSessions, type Link, type StreamOptions, type Token } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import { LongspanError } from "../error.js";
import { isFinal, isTemporary, refusalPause } from "../refusals.js";
import { Alarm, every } from "../timers.js";
import { NARROW_SLACK_MS } from "./failover.js";
import { HlsCdn } from "./hls-cdn.js";
import { httpOf } from "./hls-edges.js";
import { HlsJsPlayback } from "./hls-js.js";
import { HlsPlayback, playsHls, StreamPlayback, type Throughput } from "./playback.js";
import { PlaybackReporter } from "./playback-reporter.js";
import { Player } from "./player.js";
import { type Quality, QualityMeter, RtcSampler, SAMPLE_MS } from "./quality.js";
import { AUDIO_ONLY, MAIN } from "./rendition-choice.js";
import { Screen, type Problem } from "./screen.js";
import type { SharedSession } from "./shared-session.js";
import { refusal } from "./signalling.js";
import { LiveSource, playsInMp4 } from "./timeline.js";
import { TransportChoice, type Transport } from "./transport-choice.js";
import { BLOCKED_RETRY_MS, VideoBlock } from "./video-block.js";

export type { Quality } from "./quality.js";
export type { Problem } from "./screen.js";
export type { Transport } from "./transport-choice.js";

/** Why only audio is played: video does not fit the connection, or `audioOnly` is set. */
export type VideoPause = "bandwidth" | "user";

export interface WatchOptions {
  /** Edge URLs (`https://edge-1.example`) in order of preference. The client fails over to the next one. */
  urls: string[];
  room: string;
  stream: string;
  /** The viewer's JWT, or a function that returns one, called before each connection. */
  token?: Token;
  /** The container element that the video fills. */
  into: HTMLElement;
  /** The allowed transports, in order of preference. Default: all. */
  transports?: Transport[];
  /** The WebRTC session to watch in. Default: one of its own. */
  session?: SharedSession;
  /** What the video shows. A shared session gives bandwidth to a `screen` first. Default: `camera`. */
  content?: "camera" | "screen";
  /** Receives no video, to save data. Default: false. */
  audioOnly?: boolean;
  /** The connection seems slow, so MP4 and hls.js begin with a camera's lowest simulcast layer, as WebRTC always does. Default: false. */
  startSmall?: boolean;
  /** Loads the `Hls` class of hls.js on demand. Without it, HLS plays only in browsers with native support. */
  hlsJs?: () => Promise<unknown>;
  /**
   * Loads an edge's `/scripts/p2p.js` on demand and returns its global `LongspanP2p`; or returns null if the room has no
   * P2P delivery. Called whenever playback with hls.js starts.
   */
  p2p?: () => Promise<unknown> | null;
  /** Receives all events, in order. */
  onEvent?: (event: WatchEvent) => void;
}

export type WatchEvent =
  /** `error` is the reason for a fallback to another transport, or for having none. */
  | { type: "status"; phase: "connecting" | "playing"; transport: Transport | null; url: string | null; error: LongspanError | null }
  /** Playback switched to another edge. `why` is a human-readable reason; it may be empty, as for the first edge. */
  | { type: "moved"; url: string; from: string | null; why: string }
  /** HLS begins to come from the room's CDN, or comes from an edge again. */
  | { type: "cdn"; inUse: boolean }
  /** End-to-end latency (null if unknown) and playback buffer length. Emitted up to four times per second. */
  | { type: "delay"; endToEndMs: number | null; bufferMs: number }
  /** Why playback is interrupted; null when it resumes. */
  | { type: "problem"; problem: Problem | null }
  /** Video is paused while audio continues; null when it resumes. */
  | { type: "video"; paused: VideoPause | null }
  /** How well the stream arrives has changed. */
  | { type: "quality"; quality: Quality }
  /** The browser's autoplay policy muted playback. Unmuting requires a user gesture. */
  | { type: "silenced" };

/** Plays a stream, failing over between edges and transports automatically until it is closed. */
export function watch(options: WatchOptions): Viewer { return new Viewer(options); }

/** The error of an edge that would have to convert the stream's audio for a transport, and is at its limit. */
const TRANSCODE_LIMIT = "too_many_transcodes";

const UNDECODABLE = "the video arrives but does not decode; its encoder must send complete key frames, without intra refresh";

/** After a switch of renditions, how long the old one may still fill a slow link. */
const SWITCH_MS = 10_000;

/** Displayed heights are rounded to this step, and video may be enlarged a little: most changes need no request. */
const HEIGHT_STEP = 90;
const MIN_SCALE = 0.85;

/** What brings the stream here. */
interface Source { use(urls: readonly string[]): void; close(): void; changed?(isSpeaking: boolean): void; sample?(): void; stats?(): RTCStatsReport | null | undefined }
interface Run { source: Source; screen: Screen; layer: HTMLElement }

export class Viewer extends Emitter<WatchEvent> {
  phase: "connecting" | "playing" = "connecting";
  /** The transport being displayed, and the URL of its edge. */
  transport: Transport | null = null;
  url: string | null = null;
  /** Why only audio is played; null if video is, or the stream has none. */
  videoPaused: VideoPause | null = null;
  quality: Quality = "good";
  private urls: string[];
  private isAudioOnly = false;
  /** The transports whose video is paused for lack of bandwidth. */
  private readonly starved = new Set<Transport>();
  private readonly adaptation: Adaptation;
  private switchedAt = -Infinity;
  private readonly meter = new QualityMeter();
  private readonly rtcSampler = new RtcSampler();
  private readonly stopSamples = every(SAMPLE_MS, () => this.sample());
  /** Whether MP4 or HLS has delivered bytes since the last sample, and the playback time then. */
  private hasBytes = false;
  private sampledTime: number | null = null;
  private readonly choice = new TransportChoice(rtt);
  private readonly runs = new Map<Transport, Run>();
  private readonly edges = new Map<Transport, string>();
  private readonly listening = new AbortController();
  private readonly alarm = new Alarm(() => this.decide());
  /** Why a transport failed, until it plays again; the newest last. */
  private readonly errors = new Map<Transport, LongspanError>();
  /** Why the room refuses this viewer, and until when no transport runs. Null once something plays. */
  private refusal: { error: LongspanError; until: number } | null = null;
  private isMuted = true;
  /** The layers above each other: the newest one shown is on top. */
  private layers = 0;
  private readonly reporter: PlaybackReporter;
  private isSpeaking = false;
  /** The browser decodes the stream's video in no transport. */
  private lacksCodec = false;
  private readonly resizes = new ResizeObserver(() => this.runs.get("webrtc")?.source.changed?.(false));

  /** Use `watch`. */
  constructor(private readonly options: WatchOptions) {
    super(options.onEvent);
    this.urls = [...options.urls];
    if (getComputedStyle(options.into).position === "static") options.into.style.position = "relative";
    this.resizes.observe(options.into);
    listen(globalThis, "online", () => this.decide(() => this.choice.forgive(performance.now())), { signal: this.listening.signal });
    this.reporter = new PlaybackReporter(options, () => (
      { edge: this.refusal ? undefined : this.url ?? this.urls[0], transport: this.transport, wanted: this.choice.running[0] }), this.listening.signal);
    const [room, stream] = [options.room, options.stream].map(encodeURIComponent);
    const edge = () => this.url ?? this.urls[0] ?? "";
    this.adaptation = new Adaptation({
      stream: options.stream,
      startsSmall: options.startSmall === true && options.content !== "screen",
      probeUrl: (bytes) => this.address(edge(), `playback/${room}/${stream}`, { bytes: String(bytes) }),
      roomUrl: () => this.address(edge(), `rooms/${room}`),
      renditionUrl: (track) => this.runs.has("hls")
        ? this.address(edge(), `hls/${room}/${stream}/${track}/index.m3u8`)
        : this.address(edge(), `live/${room}/${stream}.mp4`, { ...mp4Audio(), track }),
      isActive: () => this.runs.has("mp4") || this.runs.has("hls"),
      changed: () => this.restart(["mp4", "hls"]),
    });
    this.isAudioOnly = options.audioOnly ?? false;
    // The caller gets the viewer before the first event.
    queueMicrotask(() => {
      this.adaptation.audioOnly = this.isAudioOnly;
      this.prefer(options.transports ?? ["webrtc", "mp4", "hls"]);
    });
  }

  /** Receives no video, to save data. */
  get audioOnly(): boolean { return this.isAudioOnly; }
  set audioOnly(isAudioOnly: boolean) {
    if (isAudioOnly === this.isAudioOnly) return;
    this.adaptation.audioOnly = this.isAudioOnly = isAudioOnly;
    this.restart(["webrtc"]);
  }

  /** Whether the stream's user is speaking. A shared session prefers the video of the one who began last. */
  get speaking(): boolean { return this.isSpeaking; }
  set speaking(isSpeaking: boolean) {
    if (isSpeaking && !this.isSpeaking) this.runs.get("webrtc")?.source.changed?.(true);
    this.isSpeaking = isSpeaking;
  }

  /** Playback starts muted, as browser autoplay policies require. Unmute it in response to a user gesture. */
  get muted(): boolean { return this.isMuted; }
  set muted(muted: boolean) {
    this.isMuted = muted;
    for (const [transport, { screen }] of this.runs) screen.muted = muted || transport !== this.transport;
  }

  /** Sets the allowed transports. The current one keeps playing until a preferred one delivers its first frame. */
  prefer(transports: Transport[]): void {
    const supported = transports.filter((transport) => this.supports(transport));
    this.decide(() => this.choice.want(performance.now(), supported));
    if (supported.length === 0) this.emit({ type: "problem", problem: { code: "unsupported", detail: transports.join(", ") } });
  }

  /** Updates the edge URLs, in order of preference. */
  use(urls: string[]): void {
    this.urls = [...urls];
    for (const { source } of this.runs.values()) source.use(urls);
  }

  close(): void {
    this.stopSamples();
    this.resizes.disconnect();
    this.adaptation.close();
    this.listening.abort();
    this.alarm.set(Infinity);
    for (const transport of [...this.runs.keys()]) this.end(transport);
  }

  private supports(transport: Transport): boolean {
    if (transport === "webrtc") return "RTCPeerConnection" in globalThis;
    const hasMediaSource = LiveSource !== undefined;
    return transport === "mp4" ? hasMediaSource : (hasMediaSource && this.options.hlsJs !== undefined) || playsHls();
  }

  private decide(event?: () => void): void {
    if (this.listening.signal.aborted) return;
    event ? event() : this.choice.decide(performance.now());
    const until = this.refusal?.until ?? -Infinity;
    const isPaused = performance.now() < until;
    const running = isPaused ? [] : this.choice.running;
    for (const transport of [...this.runs.keys()]) if (!running.includes(transport)) this.end(transport);
    for (const transport of running) if (!this.runs.has(transport)) this.start(transport);
    this.alarm.set(isPaused ? until : this.choice.due());
  }

  private start(transport: Transport): void {
    const layer = document.createElement("div");
    layer.style.cssText = "position:absolute;top:0;right:0;bottom:0;left:0";
    // Below the one that is seen.
    this.options.into.append(layer);
    layer.style.zIndex = "0";
    const isSeen = () => this.transport === transport;
    const screen = new Screen(layer, {
      shown: () => this.shown(transport),
      delay: (endToEndMs, bufferMs) => { if (isSeen()) this.emit({ type: "delay", endToEndMs, bufferMs }); },
      problem: (problem) => {
        if (isSeen() || (this.transport === null && transport === this.choice.running[0])) this.report(problem);
        // What the publisher sends next may be playable.
        if (problem?.code === "unsupported") this.lose(transport, new LongspanError("unsupported", `this browser cannot play ${problem.detail}`), "hide");
      },
      frame: (dropped) => {
        if (isSeen()) dropped === null ? this.reporter.counts.pause(performance.now()) : this.reporter.counts.frame(performance.now(), dropped);
      },
      silenced: () => {
        this.isMuted = true;
        this.emit({ type: "silenced" });
      },
    }, this.options.content);
    screen.muted = true;
    const source = this[transport](screen);
    this.runs.set(transport, { source, screen, layer });
    source.use(this.urls);
  }

  /** Requests the stream again, in another rendition. What is buffered plays on meanwhile. */
  private restart(transports: Transport[]): void {
    this.switchedAt = performance.now();
    for (const [transport, run] of this.runs) {
      if (!transports.includes(transport)) continue;
      run.source.close();
      run.source = this[transport](run.screen);
      run.source.use(this.urls);
    }
    this.reportVideo();
  }

  /** Sets whether a transport's video is paused for lack of bandwidth. */
  private starve(transport: Transport, isStarved: boolean): void {
    if (isStarved) this.starved.add(transport);
    else this.starved.delete(transport);
    this.reportVideo();
  }

  private reportVideo(): void {
    const transport = this.transport ?? this.choice.running[0];
    const paused = this.isAudioOnly ? "user" : transport && this.starved.has(transport) ? "bandwidth" : null;
    if (paused === "bandwidth") this.reporter.view.stalled();
    if (paused !== this.videoPaused) this.emit({ type: "video", paused: this.videoPaused = paused });
  }

  /** Passes the measurements of the transport that matters to the adaptation. */
  private throughput(transport: Transport): Throughput {
    const matters = () => transport === (this.transport ?? this.choice.running[0]);
    return {
      waited: (ms, bytes) => {
        this.hasBytes = true;
        if (matters()) this.adaptation.waited(ms, bytes);
      },
      delivered: (ms) => { if (matters()) this.adaptation.delivered(ms); },
    };
  }

  private sample(): void {
    this.runs.get("webrtc")?.source.sample?.();
    // Nothing has played yet.
    if (this.layers === 0) return;
    const run = this.transport === null ? undefined : this.runs.get(this.transport);
    const [time, before] = [run?.screen.time ?? null, this.sampledTime];
    const advances = time !== null && time !== before;
    const isStalled = time !== null && before !== null && Math.abs(time - before) < SAMPLE_MS / 2_000;
    const isSwitching = performance.now() - this.switchedAt < SWITCH_MS;
    const { isAlive, isImpaired } = run?.source.stats
      ? this.rtcSampler.sample(run.source.stats())
      : { isAlive: this.hasBytes || advances || (run !== undefined && time === null), isImpaired: isStalled };
    [this.hasBytes, this.sampledTime] = [false, time];
    this.meter.add({ isAlive: isAlive || isSwitching, isImpaired });
    const isReduced = !this.isAudioOnly && (this.videoPaused !== null || (this.transport !== "webrtc" && this.adaptation.rendition !== MAIN));
    const quality = this.meter.quality === "good" && isReduced ? "poor" : this.meter.quality;
    if (quality !== this.quality && !this.listening.signal.aborted) this.emit({ type: "quality", quality: this.quality = quality });
  }

  private end(transport: Transport): void {
    this.starved.delete(transport);
    const run = this.runs.get(transport);
    this.runs.delete(transport);
    run?.source.close();
    run?.screen.close();
    run?.layer.remove();
  }

  private shown(transport: Transport): void {
    const isNew = this.transport !== transport;
    this.reporter.view.started(performance.now(), transport);
    this.transport = transport;
    this.phase = "playing";
    this.errors.delete(transport);
    this.refusal = null;
    const run = this.runs.get(transport);
    if (run) run.layer.style.zIndex = String(++this.layers);
    // Ends the one that was seen before.
    this.decide(() => this.choice.show(performance.now(), transport));
    this.muted = this.isMuted;
    this.reportVideo();
    if (isNew) this.moved(transport, this.edges.get(transport) ?? this.urls[0]!, "");
    if (isNew) this.status();
    // Another transport may have reported a problem.
    if (isNew) this.report(transport === "webrtc" && this.lacksCodec ? { code: "unsupported", detail: "H.264" } : null);
  }

  /** A transport shows nothing any more: it goes on trying (`hide`), is tried again later, or never. */
  private lose(transport: Transport, error: LongspanError, then: "hide" | "later" | "never", retryMs?: number): void {
    this.errors.delete(transport);
    this.errors.set(transport, error);
    if (this.transport === transport) [this.transport, this.phase] = [null, "connecting"];
    // It may be the one that is calling this.
    queueMicrotask(() => {
      if (this.listening.signal.aborted) return;
      const now = performance.now();
      this.decide(() => then === "hide" ? this.choice.hide(now, transport) : this.choice.fail(now, transport, then === "never", retryMs));
      this.status();
      if (this.runs.size === 0) this.report(refused(error));
      else if (this.transport === null && error.code === TRANSCODE_LIMIT) this.report(refused(error));
      else if (this.transport === null && this.runs.size === 1 && this.runs.has(transport) && error.code !== "unsupported") this.report({ code: "waiting", detail: error.message });
    });
  }

  /** The room's control refuses the viewer, which no other edge or transport would change. */
  private refuse(error: LongspanError): void {
    // The transport that is calling this ends.
    queueMicrotask(() => {
      if (this.listening.signal.aborted || this.refusal?.until === Infinity) return;
      const [now, shown] = [performance.now(), this.transport];
      this.refusal = { error, until: isFinal(error.code) ? Infinity : now + refusalPause(error, Math.random()) };
      [this.transport, this.phase] = [null, "connecting"];
      this.decide(() => { if (shown) this.choice.hide(now, shown); });
      this.status();
      this.report(refused(error));
    });
  }

  /** Starts the next transport at once if this one needs a conversion that the edge refuses. Other errors are retried. */
  private failed(transport: Transport, { code, message }: { code: string; message: string }): void {
    if (isFinal(code) || (isTemporary(code) && !this.isReplaced(transport))) return this.refuse(new LongspanError(code, message));
    if (code !== TRANSCODE_LIMIT || !this.runs.has(transport)) return;
    this.lose(transport, new LongspanError(code, message), this.isReplaced(transport) ? "later" : "hide");
  }

  private isReplaced(transport: Transport): boolean { return this.transport !== null && this.transport !== transport; }

  /** While nothing plays, a refusal or the transcoding limit is the cause of what the retries report. */
  private report(problem: Problem | null): void {
    const limit = this.refusal?.error ?? [...this.errors.values()].find(({ code }) => code === TRANSCODE_LIMIT);
    const isRetry = problem?.code === "waiting" || problem?.code === "restarting" || problem?.code === "stalled";
    this.emit({ type: "problem", problem: limit && isRetry && this.transport === null ? refused(limit) : problem });
  }

  private status(): void {
    const { phase, transport, url } = this;
    const error = this.refusal?.error ?? [...this.errors.values()].slice(-1)[0] ?? null;
    this.emit({ type: "status", phase, transport, url, error });
  }

  private moved(transport: Transport, url: string, why: string): void {
    this.edges.set(transport, url);
    if (this.transport !== null && this.transport !== transport) return;
    const from = this.url;
    this.url = url;
    if (from !== null && from !== url && why !== "") this.reporter.counts.moved();
    if (from !== url) this.emit({ type: "moved", url, from, why });
  }

  private webrtc(screen: Screen): Source {
    const { room, stream, token, session, content } = this.options;
    let current: Link | undefined;
    let videoBlock: VideoBlock | undefined;
    // The screen reports only a link's first frame, so one that was blocked in mid-play is shown again from here.
    let isInterrupted = false;
    const blocked = (seemsBlocked: boolean) => {
      isInterrupted ||= seemsBlocked && this.transport === "webrtc";
      queueMicrotask(() => this.decide(() => this.choice.blocked(performance.now(), "webrtc", seemsBlocked)));
    };
    const resume = () => {
      if (isInterrupted) queueMicrotask(() => { if (this.runs.get("webrtc")?.screen === screen) this.shown("webrtc"); });
      isInterrupted = false;
    };
    const sample = () => {
      if (!videoBlock || !current?.stats) return;
      const { isBlocked: wasBlocked, isUndecodable: wasUndecodable } = videoBlock;
      videoBlock.sample(current.stats, this.starved.has("webrtc"));
      const error = () => (videoBlock?.isUndecodable ? new LongspanError("video_undecodable", UNDECODABLE) : new LongspanError("video_blocked", "the network drops WebRTC video packets"));
      // Its audio plays on until another transport shows something.
      if (videoBlock.isUndecodable !== wasUndecodable && !this.isReplaced("webrtc")) this.report(wasUndecodable ? null : refused(error()));
      if (videoBlock.isBlocked && this.isReplaced("webrtc")) this.lose("webrtc", error(), "later", BLOCKED_RETRY_MS);
      else if (videoBlock.isBlocked) blocked(true);
      else if (wasBlocked) resume();
    };
    const options: StreamOptions = {
      protocol: "whep", room, stream, token,
      view: () => ({ screen: content === "screen", height: this.height() }),
      prepare: (sections) => { for (const kind of !this.lacksCodec && !this.isAudioOnly ? ["audio", "video"] : ["audio"]) sections.addTransceiver(kind, { direction: "recvonly" }); },
      use: (link, why) => {
        current = link;
        videoBlock = new VideoBlock(link.received.getVideoTracks()[0]?.id);
        isInterrupted = false;
        screen.show((video) => new StreamPlayback(video, link.received, () => link.close(), () => link.stats));
        if (link.edge) this.moved("webrtc", link.edge, why);
      },
      paused: (isPaused) => {
        this.choice.restart(performance.now(), "webrtc", isPaused);
        this.starve("webrtc", isPaused);
      },
      still: () => screen.unchanged(),
      blocked,
      // The screen closes it when the next picture is there.
      retire: () => {},
      tell: (phase, _, error) => {
        if (phase === "open") resume();
        if (!error) return;
        if (error.code === "unsupported_codec" && !this.lacksCodec && !playsH264()) {
          this.lacksCodec = true;
          return queueMicrotask(() => this.restart(["webrtc"]));
        }
        if (isFinal(error.code) || (isTemporary(error.code) && !this.isReplaced("webrtc"))) return this.refuse(new LongspanError(error.code, error.message));
        this.lose("webrtc", new LongspanError(error.code, error.message), phase === "closed" ? "never" : this.isReplaced("webrtc") ? "later" : "hide");
      },
    };
    const carrier: Carrier = session?.join(options) ?? EdgeSessions.of(options);
    if (this.isSpeaking) carrier.changed?.(true);
    return { use: (urls) => carrier.use(urls), close: () => carrier.close(), changed: (isSpeaking) => carrier.changed?.(isSpeaking), sample, stats: () => current?.stats };
  }

  /** The height that the video needs, in device pixels; undefined for an element without a size. */
  private height(): number | undefined {
    const { clientWidth, clientHeight } = this.options.into;
    return Math.ceil(Math.min(clientHeight, clientWidth) * devicePixelRatio * MIN_SCALE / HEIGHT_STEP) * HEIGHT_STEP || undefined;
  }

  private mp4(screen: Screen): Source {
    const { room, stream } = this.options;
    void this.adaptation.updateLayers();
    const query = mp4Audio();
    const { rendition } = this.adaptation;
    if (rendition === AUDIO_ONLY) query.video = "off";
    else if (rendition.track !== null) query.track = rendition.track;
    this.starve("mp4", rendition === AUDIO_ONLY);
    return new Player(screen, {
      stream: (edge) => this.address(edge, `live/${encodeURIComponent(room)}/${encodeURIComponent(stream)}.mp4`, query),
      health: (edge) => this.address(edge, `rooms/${encodeURIComponent(room)}`),
    }, {
      moved: (edge, _, why) => this.moved("mp4", edge, why),
      waiting: (detail) => { if (!this.isReplaced("mp4")) this.report({ code: "waiting", detail }); },
      failed: (why) => this.failed("mp4", why),
      ...this.throughput("mp4"),
    }, rendition !== MAIN);
  }

  private hls(screen: Screen): Source {
    const { room, stream, token, hlsJs } = this.options;
    const folder = `hls/${encodeURIComponent(room)}/${encodeURIComponent(stream)}`;
    const { rendition } = this.adaptation;
    this.starve("hls", rendition === AUDIO_ONLY);
    if (!hlsJs || !LiveSource) return this.nativeHls(screen, folder);
    void this.adaptation.updateLayers();
    const edges = new HlsCdn(folder, token, (edge, why) => this.moved("hls", edge, why), (why) => this.failed("hls", why));
    edges.onChange = (inUse) => this.emit({ type: "cdn", inUse });
    const tracker = (failures: number) => this.address(this.urls[failures % this.urls.length] ?? "", `p2p/${encodeURIComponent(room)}/${encodeURIComponent(stream)}`);
    const { waited, delivered } = this.throughput("hls");
    edges.onChunk = waited;
    if (rendition !== MAIN) edges.slackMs = NARROW_SLACK_MS;
    let playback: HlsJsPlayback | undefined;
    const replaced = () => screen.playing instanceof HlsJsPlayback && !playback ? screen.playing : undefined;
    screen.show((video, failed) => playback = new HlsJsPlayback(video, hlsJs, edges, failed, { load: this.options.p2p, tracker }, rendition, delivered, replaced()));
    return { use: (urls) => edges.use(urls), close: () => playback?.stopLoading() };
  }

  private nativeHls(screen: Screen, folder: string): Source {
    let first: string | undefined;
    // The browser chooses among the variants itself.
    const isAudioOnly = this.adaptation.rendition === AUDIO_ONLY;
    const playlist = isAudioOnly ? "audio/index.m3u8" : "master.m3u8";
    const use = async (urls: readonly string[]) => {
      // Players follow an edge that stops to another one; which one comes next matters when this one fails.
      if (urls[0] === first) return;
      first = urls[0];
      const playlists = await Promise.all(urls.map((edge) => this.address(edge, `${folder}/${playlist}`)));
      if (this.runs.get("hls")?.screen !== screen || urls[0] !== first) return;
      let tried = 0;
      screen.show((video, failed) => {
        const at = tried++ % urls.length;
        // What has failed may be the room's CDN, to which edges redirect segments.
        const direct = tried > 1 ? `${playlists[at]!.includes("?") ? "&" : "?"}cdn=0` : "";
        this.moved("hls", urls[at]!, at > 0 ? "connection lost" : "");
        return new HlsPlayback(video, playlists[at]! + direct, (why) => {
          failed(why);
          // The element does not report the edge's response.
          void fetch(playlists[at]!).then(refusal).then((it) => this.failed("hls", it), () => {});
        }, isAudioOnly);
      });
    };
    return { use: (urls) => void use(urls), close: () => { first = undefined; } };
  }

  private async address(edge: string, path: string, query: Record<string, string> = {}): Promise<string> {
    const { token } = this.options;
    const current = typeof token === "function" ? await token() : token;
    const search = String(new URLSearchParams({ ...query, ...(current && { token: current }) }));
    return `${httpOf(edge)}/${path}${search && `?${search}`}`;
  }
}

const refused = ({ code, message }: LongspanError): Problem => ({ code: "refused", detail: message, reason: code });

/** With Opus, the edge need not convert a browser's audio to AAC. */
const mp4Audio = (): Record<string, string> => playsInMp4("opus") ? { audio: "opus" } : {};

/** A browser that decodes H.264 in no transport still gets VP8 and the audio over WebRTC. */
const playsH264 = () => playsInMp4("avc1.42e01f") || playsHls() || (RTCRtpReceiver.getCapabilities("video")?.codecs.some(({ mimeType }) => /h264/i.test(mimeType)) ?? false);
