// Feeds a video element with the segments of a playlist around a position.
//
// Each segment is placed where the playlist says, whatever its own timestamps. The element's time therefore equals the
// manifest's position, also after hours and many discontinuities.

import { children, codecs, decodeTime, startsWithKeyFrame, timescales } from "../media/mp4.js";
import { LiveSource } from "../media/timeline.js";
import { Damaged, type Files } from "./files.js";
import { lastAt, type RecordedStream } from "./manifest.js";
import { parsePlaylist, type Playlist, type Segment } from "./playlist.js";

/** How much is loaded ahead and kept behind, in seconds. */
const AHEAD = 12;
const BEHIND = 10;
/** Browsers stall this close to the end of their media, in seconds. */
const MARGIN = 0.1;
/** A hole up to this long is skipped, in seconds. */
const MAX_SKIP = 0.25;
/** Smaller differences between the playlist and the timestamps are rounding, in seconds. */
const TOLERANCE = 0.03;
/** A very long group of frames has several segments. After a seek, at most this many are searched for its key frame. */
const MAX_SEARCHED = 4;
const RETRY_MS = 1_000;

export interface SegmentEvents {
  /** Something was loaded, or failed to load. */
  changed(error?: unknown): void;
  /** Reloads the manifest, which no longer agrees with the files. It may close this source. */
  refresh(): Promise<void>;
  /** A segment that is needed now is damaged. */
  damaged(): void;
}

export class Segments {
  /** The codecs that the browser cannot play at the position last requested; "" if it can. */
  unsupported = "";
  private readonly source = new (sourceClass())();
  private readonly url = URL.createObjectURL(this.source);
  private readonly isOpen = new Promise((resolve) => this.source.addEventListener("sourceopen", resolve, { once: true }));
  private buffer: SourceBuffer | null = null;
  private playlist: Playlist | null = null;
  private init: { uri: string; type: string; track: number; scale: number } | null = null;
  private readonly unplayable = new Map<string, string>();
  /** The segments from `first` to before `next` are appended, or skipped. */
  private first = 0;
  private next = 0;
  /** The segment that was sought. `first` is before it if it has no key frame. */
  private sought = 0;
  /** The appended segments after `first` that begin with a key frame. */
  private keyFrames: number[] = [];
  /** The segment whose request failed. It is requested again when playback reaches it. */
  private suspect = -1;
  private work: AbortController | null = null;
  private retryAt = 0;

  /** `broken`: the URIs of segments that are skipped, to which it adds. */
  constructor(private readonly video: HTMLVideoElement, private readonly files: Files, private readonly broken: Set<string>, private readonly events: SegmentEvents) {
    // A ManagedMediaSource opens only without AirPlay.
    video.disableRemotePlayback = true;
    video.src = this.url;
  }

  /** Loads what a position needs. Returns the time from which the element can play it, in seconds. */
  at(stream: RecordedStream, position: number): number | "loading" | "absent" | "damaged" {
    const { playlist } = this;
    const index = this.indexAt(position);
    if (this.isElsewhere(index)) this.work?.abort();
    if (!this.work && performance.now() >= this.retryAt) this.start(stream, position, index);
    if (!playlist || index < this.first) return "loading";
    const segment = playlist.segments[index];
    this.unsupported = this.unplayable.get(segment?.init ?? "") ?? "";
    const { buffered } = this.video;
    for (let i = 0; i < buffered.length; i++) {
      if (buffered.start(i) <= position + MAX_SKIP && buffered.end(i) > position + MARGIN) return Math.max(position, buffered.start(i));
    }
    if (segment && this.broken.has(segment.uri)) return "damaged";
    const isLoaded = this.next > this.indexAt(position + MAX_SKIP) && (position + MAX_SKIP < playlist.duration || !isBehind(playlist, stream));
    return isLoaded || !segment ? "absent" : "loading";
  }

  close(): void {
    this.retryAt = Infinity;
    this.work?.abort();
    URL.revokeObjectURL(this.url);
  }

  private indexAt(position: number): number { return Math.max(0, lastAt(this.playlist?.segments ?? [], position, ({ start }) => start)); }

  private isElsewhere(index: number): boolean { return index < this.first || index > Math.max(this.next, this.sought); }

  private start(stream: RecordedStream, position: number, index: number): void {
    const step = this.nextStep(stream, position, index);
    if (!step) return;
    const work = new AbortController();
    this.work = work;
    step(work.signal).catch((error: unknown) => {
      if (!work.signal.aborted) this.retryAt = performance.now() + RETRY_MS;
      return error;
    }).then((error) => {
      this.work = null;
      this.events.changed(error);
    });
  }

  private nextStep(stream: RecordedStream, position: number, index: number): ((signal: AbortSignal) => Promise<void>) | null {
    const { playlist } = this;
    if (!playlist) return (signal) => this.loadPlaylist(stream, signal);
    if (this.isElsewhere(index)) {
      [this.first, this.next, this.sought, this.suspect, this.keyFrames] = [index, index, index, -1, []];
      return () => this.remove(Infinity);
    }
    const [oldest = Infinity, ...others] = this.keyFrames;
    const kept = playlist.segments[oldest];
    if (kept && oldest <= this.indexAt(position - BEHIND)) {
      [this.first, this.keyFrames] = [oldest, others];
      // Removal extends to the next key frame, which must not be the one after it.
      return () => this.remove(kept.start - MARGIN);
    }
    const segment = playlist.segments[this.next];
    if (!segment) return isBehind(playlist, stream) ? (signal) => this.loadPlaylist(stream, signal) : null;
    if (segment.start > position + (this.next === this.suspect ? MAX_SKIP : AHEAD)) return null;
    return (signal) => this.loadNext(stream, segment, signal);
  }

  private async loadPlaylist(stream: RecordedStream, signal: AbortSignal): Promise<void> {
    const text = await this.files.text(stream.playlist, signal).catch((error) => {
      if (!(error instanceof Damaged)) throw error;
      this.events.damaged();
      return "#EXT-X-ENDLIST";
    });
    const playlist = parsePlaylist(text);
    this.playlist = playlist;
    if (playlist.isComplete && Math.abs(playlist.duration - stream.duration_ms / 1_000) > MAX_SKIP) await this.events.refresh();
    if (isBehind(playlist, stream)) this.retryAt = performance.now() + RETRY_MS;
  }

  private async loadNext(stream: RecordedStream, segment: Segment, signal: AbortSignal): Promise<void> {
    const isSuspect = this.next === this.suspect;
    if (isSuspect) {
      this.events.damaged();
      await this.events.refresh();
    }
    try {
      if (!this.broken.has(segment.uri) && !this.unplayable.has(segment.init) && !await this.append(stream, segment, signal)) {
        this.next = --this.first;
        return;
      }
    } catch (error) {
      if (!(error instanceof Damaged)) throw error;
      if (!isSuspect && this.video.error === null) {
        this.suspect = this.next;
        return;
      }
      this.broken.add(segment.uri);
    }
    this.next += 1;
    // Otherwise the decoder holds back the last frames. A later append opens the source again.
    if (this.next === this.playlist?.segments.length && this.buffer && this.source.readyState === "open") this.source.endOfStream();
  }

  /** False: the segment before it has to be appended first. */
  private async append({ playlist }: RecordedStream, segment: Segment, signal: AbortSignal): Promise<boolean> {
    const get = (uri: string) => this.files.get(/^(\/|\w+:)/.test(uri) ? uri : playlist.replace(/[^/]*$/, "") + uri, signal);
    const [header, media] = await Promise.all([segment.init === this.init?.uri ? null : get(segment.init), get(segment.uri), this.isOpen]);
    if (header) {
      const init = describe(header);
      if (!sourceClass().isTypeSupported(init.type)) {
        this.unplayable.set(segment.init, init.codecs);
        return true;
      }
      if (this.buffer && init.type !== this.init?.type) this.buffer.changeType(init.type);
      this.buffer ??= this.source.addSourceBuffer(init.type);
      this.init = { ...init, uri: segment.init };
      await this.change((buffer) => buffer.appendBuffer(header));
    }
    if (!this.init) throw new Damaged("invalid_media", "a media segment has no init segment");
    const { time, isKeyFrame } = beginningOf(media, this.init.track);
    const previous = this.playlist?.segments[this.first - 1];
    if (!isKeyFrame && this.next === this.first && this.first > Math.max(0, this.sought - MAX_SEARCHED) && previous && !this.broken.has(previous.uri)) return false;
    const offset = segment.start - time / this.init.scale;
    await this.change((buffer) => {
      if (header || Math.abs(offset - buffer.timestampOffset) > TOLERANCE) buffer.timestampOffset = offset;
      buffer.appendBuffer(media);
    }).catch((error) => {
      if (error instanceof Damaged) this.broken.add(segment.uri);
      throw error;
    });
    if (isKeyFrame && this.next > this.first) this.keyFrames.push(this.next);
    return true;
  }

  private async remove(end: number): Promise<void> { if (this.buffer?.buffered.length && end > 0) await this.change((buffer) => buffer.remove(0, end)); }

  private change(run: (buffer: SourceBuffer) => void): Promise<void> {
    const { buffer } = this;
    if (!buffer) return Promise.reject(new Error("the media source has no buffer yet"));
    return new Promise((resolve, reject) => {
      buffer.onupdateend = () => resolve();
      buffer.onerror = () => reject(new Damaged("invalid_media", "the browser rejected a media segment"));
      run(buffer);
    });
  }
}

function sourceClass(): NonNullable<typeof LiveSource> {
  if (!LiveSource) throw new Error("this browser has no Media Source Extensions");
  return LiveSource;
}

/** Whether the edge has segments that the playlist does not list yet. */
const isBehind = ({ duration, isComplete }: Playlist, { duration_ms }: RecordedStream) => !isComplete && duration < duration_ms / 1_000 - MAX_SKIP;

/** A media segment's first sample of a track, with its decode time in the track's units. */
function beginningOf(media: Uint8Array, track: number): { time: number; isKeyFrame: boolean } {
  try {
    const boxes = [...children(media, 0)];
    // The browser's parser would wait for the rest.
    if (boxes.reduce((sum, { data }) => sum + data.length, 0) !== media.length) throw new Error("it is truncated");
    const moof = boxes.find(({ type, data }) => type === "moof" && decodeTime(data)?.track === track)?.data;
    const time = moof && decodeTime(moof);
    if (!moof || !time) throw new Error("it lacks the track");
    return { time: time.media, isKeyFrame: startsWithKeyFrame(moof) };
  } catch {
    throw new Damaged("invalid_media", "invalid media segment");
  }
}

/** An init segment's MIME type, and the track whose timestamps the playlist follows: the video. */
function describe(init: Uint8Array): { type: string; codecs: string; track: number; scale: number } {
  try {
    const moov = [...children(init, 0)].find(({ type }) => type === "moov")?.data;
    if (!moov) throw new Error("it has no moov box");
    const names = codecs(moov);
    const main = [...timescales(moov)][Math.max(0, names.findIndex((name) => !/^(mp4a|opus)/.test(name)))];
    if (!main) throw new Error("it has no track");
    const [track, scale] = main;
    return { type: `video/mp4; codecs="${names.join()}"`, codecs: names.join(", "), track, scale };
  } catch {
    throw new Damaged("invalid_media", "invalid init segment");
  }
}
