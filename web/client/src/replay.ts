// `replay`: plays a room's recording, with its streams and its messages on one clock.
//
// The first video that plays is the clock, and the others follow it. Without any, a timer is. The clock waits while
// something that is shown has to be loaded.

import { LongspanError } from "./error.js";
import { Emitter } from "./media/emitter.js";
import { type Presence, presenceOf } from "./presence.js";
import { Damaged, Files, type RecordingsOptions, Refused } from "./replay/files.js";
import { gapsAt, type Manifest, type Outline, positionAt, type RecordedStream, streamsAt } from "./replay/manifest.js";
import { MessageCursor, type MessageEvent } from "./replay/messages.js";
import { Pages } from "./replay/pages.js";
import { Track } from "./replay/track.js";
import { after, Alarm } from "./timers.js";
import type { Entry } from "./wire.js";

/** The clock's step while it runs, which limits how late a message is, and while it does not. */
const TICK_MS = 20;
const IDLE_TICK_MS = 200;
/** The timer's longest step: a device that has slept continues where it was. */
const MAX_STEP_MS = 1_000;
/** How often the manifest of a recording in progress is reloaded. */
const POLL_MS = 2_000;
const RETRY_MS = 1_000;
/** A stream is loaded this long before it starts, so that the clock need not wait for it; at most this many at once. */
const PRELOAD_MS = 3_000;
const MAX_PRELOADED = 2;
/** The version of the recording format that it reads. */
const VERSION = 1;

export interface ReplayOptions extends RecordingsOptions {
  /** Where to start, in ms after the recording's start; if negative, before its end. Default: 0. */
  offset?: number;
  /** Receives all events, in order. */
  onEvent?: (event: ReplayEvent) => void;
}

/** `ended`: it has reached `end`. If the recording is in progress, it continues when more is stored. */
export type ReplayPhase = "loading" | "playing" | "paused" | "buffering" | "ended" | "closed";

export type ReplayEvent =
  | MessageEvent
  | { type: "status"; phase: ReplayPhase; error: LongspanError | null }
  /** `time` or `end` has changed. */
  | { type: "time"; time: number }
  /** `streams`, or the `problem` of a viewer, has changed. */
  | { type: "streams" }
  /** Playback has reached a part that is damaged or was not recorded, and continues after it. Null: not of one stream. */
  | { type: "missing"; stream: string | null }
  /** The browser's autoplay policy has muted a viewer. */
  | { type: "silenced" };

/** A stream that is shown. */
export interface ReplayViewer {
  /** Initially true: browsers allow audio only after a user gesture. */
  muted: boolean;
  readonly problem: { code: "missing" | "unsupported"; detail: string } | null;
  close(): void;
}

/** A file to download; null: the chat. */
export interface Download {
  stream: string | null;
  start: number;
  end: number;
  /** In the publisher's codecs. */
  url: string;
  /** The name of a further audio track of the stream, which the file has without the video. */
  track?: string;
  /** Unless the file is H.264 and AAC: one that is, or why there is none. It responds with 503 `converting` until it is ready. */
  compatible?: { url: string; problem: string | null };
}

/** Opens a recording, the newest by default, and plays it. */
export function replay(options: ReplayOptions): Replay {
  return new Replay(options);
}

export class Replay extends Emitter<ReplayEvent> {
  phase: ReplayPhase = "loading";
  /** The moment that is shown. Like all times, in Unix ms. */
  time = 0;
  /** The streams that were published at `time`. */
  streams: readonly string[] = [];
  paused = false;
  /** The speed; 1 is real time. */
  rate = 1;
  private readonly files: Files;
  private readonly pages: Pages;
  private readonly cursor = new MessageCursor();
  private readonly tracks = new Map<string, Track>();
  private readonly viewers = new Map<string, { problem: ReplayViewer["problem"] }>();
  private readonly alarm = new Alarm(() => this.tick());
  private readonly closing = new AbortController();
  private manifest: Manifest | null = null;
  private refreshing: Promise<void> | null = null;
  /** Whether the clock waits for the manifest that is being loaded. */
  private isStale = false;
  /** While the clock runs: the time of `performance.now()` at the last tick, and the track that it follows. */
  private running: { at: number; lead: Track | undefined } | null = null;
  private missing: (string | null)[] = [];

  /** Use `replay`. */
  constructor(private readonly options: ReplayOptions) {
    super(options.onEvent);
    this.files = new Files({ ...options });
    this.pages = new Pages(this.files, (error) => this.wake(error));
    void this.poll();
  }

  /** The recording's ID, once it is known. */
  get id(): string | undefined { return this.files.options.id; }
  get start(): number { return this.manifest?.started_ms ?? 0; }
  /** It grows until the recording is complete. */
  get end(): number { return this.manifest?.ended_ms ?? 0; }
  /** The recording has ended, and grows no more. It may have gaps. */
  get isComplete(): boolean { return this.manifest?.has_ended ?? false; }
  /** The room's keyed state at `time`. */
  get state(): ReadonlyMap<string, Entry> { return this.cursor.state; }
  get presence(): Presence { return presenceOf(this.state); }

  /** At the end of a complete recording, it starts again. */
  play(): void {
    if (this.isComplete && this.time >= this.end) this.seek(this.start);
    this.paused = false;
    this.wake();
  }

  pause(): void {
    this.paused = true;
    this.wake();
  }

  /** Has no effect while the phase is `loading`. */
  seek(time: number): void {
    if (!this.manifest || this.phase === "closed") return;
    this.time = Math.max(this.start, Math.min(this.end, time));
    this.running = null;
    this.cursor.seek();
    for (const track of this.tracks.values()) track.seek();
    this.emit({ type: "time", time: this.time });
    this.wake();
  }

  /** Shows one of `streams` in a container element. A stream has one viewer at a time. */
  watch(stream: string, into: Element): ReplayViewer {
    const track = this.trackOf(stream);
    if (!track || this.viewers.has(stream)) throw new TypeError(`stream ${JSON.stringify(stream)} is not in the recording, or has a viewer already`);
    const viewer = {
      problem: null,
      get muted() { return track.video.muted; },
      set muted(muted) { track.video.muted = muted; },
      close: () => {
        if (this.viewers.get(stream) !== viewer) return;
        this.viewers.delete(stream);
        this.drop(stream);
      },
    };
    this.viewers.set(stream, viewer);
    into.append(track.video);
    this.wake();
    return viewer;
  }

  /** The chat as text, and an MP4 for each part of each stream and further audio track. The links expire after some hours. */
  async downloads(): Promise<Download[]> {
    await this.refresh();
    const { manifest, files, start, end } = this;
    const urlOf = (path: string) => new URL(path, files.url).href;
    const filesOf = ({ stream, parts, compatible, audio_tracks = {} }: RecordedStream): Download[] => [
      ...parts.map(({ start_ms, end_ms, download }) => ({
        stream, start: start_ms, end: end_ms, url: urlOf(download),
        ...(compatible && { compatible: { url: urlOf(download.replace(/download(\.mp4[^/]*)$/, "compatible$1")), problem: compatible.problem } }),
      })),
      ...Object.entries(audio_tracks).flatMap(([track, recorded]) => filesOf(recorded).map((file) => ({ ...file, stream, track }))),
    ];
    return manifest ? [...manifest.streams.flatMap(filesOf), { stream: null, start, end, url: urlOf("chat.txt") }] : [];
  }

  /** It is empty if the edge cannot read it. */
  async outline(): Promise<Outline> {
    return this.files.text("outline.json", this.closing.signal).then((text) => JSON.parse(text) as Outline, (error: unknown) => {
      if (error instanceof Damaged) return { slides: [], polls: [], languages: [] };
      throw error;
    });
  }

  /** The image of a `slideOf`. */
  async slide(slide: string, signal: AbortSignal): Promise<Blob> { return new Blob([await this.files.get(`slides/${slide}`, signal)]); }

  /** Updates the edge URLs, in order of preference. They are used for the next link. */
  use(urls: string[]): void { this.files.options.urls = [...urls]; }

  close(): void { this.stop(null); }

  private stop(error: LongspanError | null): void {
    if (this.phase === "closed") return;
    this.closing.abort();
    this.alarm.set(Infinity);
    this.pages.close();
    for (const stream of this.tracks.keys()) this.drop(stream);
    this.streams = [];
    this.phase = "closed";
    this.emit({ type: "status", phase: "closed", error });
  }

  private wake(error?: unknown): void {
    if (error instanceof Refused) this.stop(error);
    if (this.phase !== "closed") this.alarm.set(0);
  }

  private async poll(): Promise<void> {
    while (this.phase !== "closed" && !this.isComplete) {
      await this.refresh();
      if (!this.isComplete) await pause(POLL_MS);
    }
  }

  /** Resolves when a new manifest is in use, or the replay is closed. */
  private refresh(): Promise<void> {
    this.refreshing ??= this.loadManifest().finally(() => {
      this.refreshing = null;
      this.isStale = false;
      this.wake();
    });
    return this.refreshing;
  }

  private async loadManifest(): Promise<void> {
    const { signal } = this.closing;
    while (!signal.aborted) {
      try {
        const manifest = JSON.parse(await this.files.text("manifest.json", signal)) as Manifest;
        if (manifest.version !== VERSION) throw new Refused("unsupported", `unknown recording format version ${manifest.version}`);
        return this.adopt(manifest);
      } catch (error) {
        if (error instanceof Refused) return this.stop(error);
        if (error instanceof Damaged) this.files.forgetLink();
        if (signal.aborted) return;
        this.emit({ type: "status", phase: this.phase, error: error instanceof LongspanError ? error : new LongspanError("no_answer", (error as Error).message) });
        await pause(RETRY_MS);
      }
    }
  }

  private adopt(manifest: Manifest): void {
    const isFirst = this.manifest === null;
    this.manifest = manifest;
    for (const track of this.tracks.values()) {
      const before = track.stream;
      track.stream = manifest.streams.find(({ stream }) => stream === before.stream) ?? { ...before, spans: [] };
      if (positionAt(before, this.time) !== positionAt(track.stream, this.time) || track.video.readyState === 0) this.running = null;
    }
    const { offset = 0 } = this.options;
    if (isFirst) this.seek(offset + (offset < 0 ? this.end : this.start));
    else this.emit({ type: "time", time: this.time });
  }

  private tick(): void {
    const { manifest } = this;
    if (!manifest) return;
    const before = this.time;
    this.advance();
    const { time } = this;
    const page = this.pages.at(manifest, time);
    if (page) for (const event of this.cursor.advance(page.number, page.lines, time)) this.emit(event);
    if (time !== before) this.emit({ type: "time", time });
    const streams = page ? streamsAt(manifest, time) : this.streams;
    if (streams.join() !== this.streams.join()) {
      this.streams = streams;
      this.emit({ type: "streams" });
    }
    // A listener has closed it or has sought.
    if (this.phase === "closed" || this.time !== time) return;
    this.preload(manifest);
    const { ready, isLoading } = this.align(manifest, page?.isDamaged ?? false);
    const phase = time >= this.end && page ? "ended" : this.paused ? "paused" : isLoading || !page || this.isStale ? "buffering" : "playing";
    const playing = phase === "playing" ? ready : [];
    // A change of the leader would make the clock jump.
    const lead = playing.find((it) => it === this.running?.lead) ?? playing[0];
    for (const track of this.tracks.values()) {
      if (playing.includes(track)) track.play(this.rate, track === lead ? 0 : this.lagOf(track) / 1_000);
      else if (!track.video.paused) track.video.pause();
    }
    this.running = phase === "playing" ? { at: performance.now(), lead } : null;
    this.alarm.set(performance.now() + (phase === "playing" ? TICK_MS / Math.max(1, this.rate) : IDLE_TICK_MS));
    if (phase === this.phase) return;
    this.phase = phase;
    this.emit({ type: "status", phase, error: null });
  }

  /** The clock never goes back, so that no message is delivered twice. */
  private advance(): void {
    if (!this.running) return;
    const { at, lead } = this.running;
    const step = lead ? -this.lagOf(lead) : Math.min(performance.now() - at, MAX_STEP_MS) * this.rate;
    this.time = Math.min(this.end, this.time + Math.max(0, step));
  }

  /** How far a track is behind the clock, in ms. */
  private lagOf({ stream, video }: Track): number { return (positionAt(stream, this.time) ?? Infinity) - video.currentTime * 1_000; }

  /** Brings the tracks that are shown to the clock's time, and reports what is missing there. */
  private align(manifest: Manifest, lacksMessages: boolean): { ready: Track[]; isLoading: boolean } {
    const missing = gapsAt(manifest, this.time).map(({ stream }) => stream).filter((it) => it === null || this.viewers.has(it));
    if (lacksMessages) missing.push(null);
    const result = { ready: [] as Track[], isLoading: false };
    let hasChanged = false;
    for (const [stream, viewer] of this.viewers) {
      const track = this.tracks.get(stream);
      if (!track) continue;
      const position = positionAt(track.stream, this.time);
      const readiness = position === null ? this.prepare(track) : track.align(position / 1_000);
      if (readiness === "ready") result.ready.push(track);
      if (readiness === "damaged") missing.push(stream);
      result.isLoading ||= readiness === "loading";
      const code = track.unsupported ? "unsupported" : readiness !== "ready" && missing.includes(stream) ? "missing" : undefined;
      hasChanged ||= code !== viewer.problem?.code;
      viewer.problem = code ? { code, detail: track.unsupported } : null;
    }
    for (const stream of new Set(missing)) if (!this.missing.includes(stream)) this.emit({ type: "missing", stream });
    this.missing = missing;
    if (hasChanged) this.emit({ type: "streams" });
    return result;
  }

  /** Keeps the tracks of the streams that are shown, and of those that start soon. */
  private preload(manifest: Manifest): void {
    const wanted = streamsAt(manifest, this.time + PRELOAD_MS).filter((it) => !this.streams.includes(it)).slice(0, MAX_PRELOADED);
    for (const stream of wanted) {
      const track = !this.viewers.has(stream) && this.trackOf(stream);
      if (track) this.prepare(track);
    }
    // The application has a moment to ask for a stream that has just started.
    const earlier = streamsAt(manifest, this.time - PRELOAD_MS);
    const isNew = (stream: string) => this.streams.includes(stream) && !earlier.includes(stream);
    for (const stream of this.tracks.keys()) if (!this.viewers.has(stream) && !wanted.includes(stream) && !isNew(stream)) this.drop(stream);
  }

  /** A track without media now waits at the start of its next span, if that is near. */
  private prepare(track: Track): "absent" {
    const next = track.stream.spans.find(({ start_ms }) => start_ms > this.time);
    if (next && next.start_ms - this.time <= PRELOAD_MS) track.align(next.position_ms / 1_000);
    return "absent";
  }

  private trackOf(name: string): Track | undefined {
    const stream = this.manifest?.streams.find((it) => it.stream === name);
    if (!stream || this.tracks.has(name) || this.phase === "closed") return this.tracks.get(name);
    const track: Track = new Track(stream, this.files, {
      changed: (error) => this.wake(error),
      refresh: () => {
        this.isStale = true;
        return this.refresh();
      },
      damaged: () => { if (this.viewers.has(name)) this.emit({ type: "missing", stream: name }); },
      blocked: (wasMuted) => {
        if (wasMuted) return this.pause();
        track.video.muted = true;
        this.emit({ type: "silenced" });
      },
    });
    this.tracks.set(name, track);
    return track;
  }

  private drop(stream: string): void {
    const track = this.tracks.get(stream);
    if (this.running && this.running.lead === track) this.running.lead = undefined;
    track?.close();
    this.tracks.delete(stream);
  }
}

const pause = (ms: number) => new Promise<void>((resolve) => after(ms, resolve));
