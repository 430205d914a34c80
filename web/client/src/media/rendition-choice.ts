// Decides which rendition is played over MP4 and HLS. Pure: time is an argument, in ms.
//
// Contract: report the stream's layers and what arrives (`waited`, `delivered`), call `review`, and measure the bandwidth
// at `probeAt`.
//
// A switch wastes the video that is on its way, so the resolution is lowered early. It is raised only after several
// probes, because a mobile link that is fast for a moment often fades again. Video is paused late, and resumes after one probe.

import { Rtt } from "../rtt.js";
import { Backlog } from "./backlog.js";

/**
 * `track`: null for the main video. `share`: its bitrate as a part of the main video's. `limit`: the highest bitrate of a
 * rendition that is transcoded on demand, in bit/s.
 */
export interface Rendition { track: string | null; share: number; limit?: number }

export const MAIN: Rendition = { track: null, share: 1 };
export const AUDIO_ONLY: Rendition = { track: "audio", share: 0 };

/** How far a connection may fall behind before the resolution is lowered, and before video is paused. */
const MAX_BACKLOG_MS = { lower: 200, pause: 1_000 };
/** A new connection has this long, and the round trips of TCP's slow start, for its first key frame. */
const START_MS = 700;
const START_ROUND_TRIPS = 4;
/** By this factor the bandwidth must exceed a rendition's bitrate. Paused video resumes with less. */
const HEADROOM = { usual: 1.5, resume: 1.25 };
/** What audio and the container add to every rendition, in bit/s. */
const OVERHEAD = 100_000;
/** The bitrate is an average over about this long. */
const AVERAGE_MS = 20_000;
/** The average begins with these values, because a part of the first key frame may be all that a slow link has delivered. */
const PRIOR = { bits: 150_000, mediaMs: 600 };
/** The pause between probes grows by the shortest one with each that finds no room. */
export const PROBE_MS = 2_000;
const MAX_PROBE_MS = 10_000;
/** After a switch down, the link is busy for about this long with the old video and with catching up. */
export const SETTLE_MS = 2_000;
/** So many probes in a row must have room for a higher resolution. */
const CONFIRMATIONS = 3;
/** A rendition that fails within this time of being chosen was misjudged, which triples the pause before the next probe. */
const PROBATION_MS = 30_000;
export const MAX_HOLD_MS = 120_000;

export class RenditionChoice {
  current = MAIN;
  /** When to measure the bandwidth. */
  probeAt = Infinity;
  /** The connection is halfway to a lower resolution, so a probe would do harm. */
  isStrained = false;
  /** The video renditions, best first. */
  private videos = [MAIN];
  private backlog = new Backlog();
  /** Recently received video, scaled to the main video. */
  private bits = PRIOR.bits;
  private mediaMs = PRIOR.mediaMs;
  /** The results of the latest probes, if they had room for a better rendition. */
  private probes: number[] = [];
  private pause = PROBE_MS;
  private hold = PROBE_MS;
  /** When the current rendition replaced a lower one. */
  private raisedAt = -Infinity;

  constructor(private readonly rtt = new Rtt()) {}

  /** The most bandwidth that the next probe has to find, in bit/s. */
  get needed(): number { return this.required(this.candidates[0] ?? MAIN); }

  /** Sets the stream's lower resolutions. */
  setLayers(layers: readonly Rendition[]): void {
    this.videos = [MAIN, ...layers].sort((a, b) => b.share - a.share);
    if (this.current === AUDIO_ONLY) return;
    const listed = this.videos.find(({ track }) => track === this.current.track);
    if (listed) this.current = listed;
    else this.choose(MAIN);
  }

  /** Begins with the lowest layer that needs no transcoder. One probe is enough to leave it. */
  startSmall(now: number): void {
    const [lowest = MAIN] = this.videos.filter(({ limit }) => !limit).slice(-1);
    if (this.current !== MAIN || lowest === MAIN) return;
    this.choose(lowest);
    this.probes = Array<number>(CONFIRMATIONS - 1).fill(Infinity);
    this.probeAt = now + SETTLE_MS + PROBE_MS;
  }

  /** These bytes took `ms` to arrive. */
  waited(ms: number, bytes: number): void {
    if (this.current === AUDIO_ONLY) return;
    this.backlog.waited(ms, bytes);
    if (!this.current.limit) this.bits += 8 * bytes / this.current.share;
  }

  /** Media of this duration begins to arrive. */
  delivered(ms: number): void {
    if (this.current === AUDIO_ONLY) return;
    this.backlog.delivered(ms);
    // A transcoded rendition says nothing about the bitrate of its source.
    if (this.current.limit) return;
    this.bits -= OVERHEAD * ms / 1_000 / this.current.share;
    this.mediaMs += ms;
    if (this.mediaMs > AVERAGE_MS) [this.bits, this.mediaMs] = [this.bits / 2, this.mediaMs / 2];
  }

  review(now: number): void {
    const lower = this.lower();
    if (!lower) return;
    this.hold = now - this.raisedAt < PROBATION_MS ? Math.min(3 * this.hold, MAX_HOLD_MS) : PROBE_MS;
    this.choose(lower);
    this.probeAt = now + SETTLE_MS + this.hold;
  }

  /** The rendition to switch up to if the next probe finds `bitrate`. */
  better(bitrate: number): Rendition | undefined {
    const isConfirmed = this.current === AUDIO_ONLY || this.probes.length + 1 >= CONFIRMATIONS;
    return isConfirmed ? this.fitting(this.candidates, Math.min(bitrate, ...this.probes)) : undefined;
  }

  /** A probe has found `bitrate`, in bit/s. */
  probed(now: number, bitrate: number): void {
    const best = this.better(bitrate);
    if (best) {
      this.choose(best);
      this.raisedAt = now;
    } else if (this.fitting(this.candidates, bitrate)) {
      this.probes = [...this.probes, bitrate].slice(1 - CONFIRMATIONS);
    } else {
      this.probes = [];
      this.pause = Math.min(this.pause + PROBE_MS, MAX_PROBE_MS);
    }
    this.probeAt = this.current === MAIN ? Infinity : now + (this.probes.length > 0 ? PROBE_MS : this.pause);
  }

  /** Switches without a measurement, and schedules none. */
  choose(rendition: Rendition): void {
    this.current = rendition;
    this.backlog = new Backlog();
    this.isStrained = false;
    this.probes = [];
    this.pause = PROBE_MS;
    this.probeAt = Infinity;
    this.raisedAt = -Infinity;
  }

  /** The rendition to switch down to, if that is due. */
  private lower(): Rendition | undefined {
    const { worst: { behindMs, throughput }, whole } = this.backlog.periods();
    this.isStrained = behindMs > MAX_BACKLOG_MS.lower / 2;
    if (behindMs <= MAX_BACKLOG_MS.lower || whole.waitedMs < this.rtt.limit(START_MS, START_ROUND_TRIPS)) return undefined;
    // A transcoder takes seconds to start, during which audio has to play.
    const layers = this.videos.filter(({ share, limit }) => share < this.current.share && !limit);
    const [lowest] = layers.slice(-1);
    // A fade may be over soon, unlike a link that has been too slow all along.
    const floor = lowest ?? this.current;
    if (floor !== MAIN && whole.behindMs > MAX_BACKLOG_MS.lower && HEADROOM.resume * whole.throughput < this.bitrate(floor)) return AUDIO_ONLY;
    const isFarBehind = behindMs > MAX_BACKLOG_MS.pause;
    if (!lowest) return isFarBehind ? AUDIO_ONLY : undefined;
    // A large key frame delays media also on a link that is fast enough.
    if (!isFarBehind && throughput > this.bitrate(this.current)) return undefined;
    return this.fitting(layers, throughput) ?? lowest;
  }

  /** The renditions that a probe can lead to, best first. */
  private get candidates(): Rendition[] {
    return this.current === AUDIO_ONLY ? this.videos.slice(-1) : this.videos.filter(({ share }) => share > this.current.share);
  }

  private fitting(renditions: Rendition[], bandwidth: number): Rendition | undefined {
    return renditions.find((rendition) => this.required(rendition) <= bandwidth);
  }

  private required(rendition: Rendition): number {
    // A transcoder mostly stays below its limit, which leaves room for the overhead.
    if (rendition.limit) return HEADROOM.usual * rendition.limit;
    return HEADROOM[this.current === AUDIO_ONLY ? "resume" : "usual"] * this.bitrate(rendition);
  }

  private bitrate({ share, limit }: Rendition): number {
    return OVERHEAD + (limit ?? share * 1_000 * Math.max(0, this.bits) / this.mediaMs);
  }
}

interface VideoTrack { name: string; kind: string; codec?: string; width?: number; height?: number; bitrate?: number; layer?: boolean; transcoded?: boolean }

/** The lower resolutions of a stream in `GET /rooms/ROOM` that MP4 and HLS carry. Bitrates grow with about the 0.75th power of the pixels. */
export function layersOf(stream: { tracks: VideoTrack[]; renditions?: VideoTrack[] } | undefined): Rendition[] {
  const pixels = (track: VideoTrack | undefined) => (track?.width ?? 0) * (track?.height ?? 0);
  const main = pixels(stream?.tracks.find(({ kind }) => kind === "video"));
  const layers = stream?.renditions?.filter((track) => track.layer && !track.codec?.startsWith("vp08") && pixels(track) > 0 && pixels(track) < main) ?? [];
  return layers.map((track) => ({ track: track.name, share: (pixels(track) / main) ** 0.75, ...(track.transcoded && { limit: track.bitrate }) }));
}
