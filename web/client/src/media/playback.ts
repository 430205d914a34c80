// What a video element plays, as the screen sees it; and the two that the browser plays by itself: a WebRTC session, and HLS.

import { listen } from "../abort.js";
import { type Cancel, every } from "../timers.js";

/** Something that plays in a video element. */
export interface Playback {
  /** False: sound alone, so no picture is waited for. */
  readonly hasPictures: boolean;
  /** If it continues the playback in front: the media time of that one at which it takes over. */
  readonly handover?: number;
  /** The origin's wall clock at a media time, in ms; null if unknown. */
  originTime(mediaS: number): number | null;
  /** Called once a second. */
  check(): void;
  /** Releases the video element, which keeps its last picture. */
  close(): void;
}

/** A browser stalls about this long before the end of its buffer, in seconds. */
const UNPLAYED_S = 0.1;
/** The longest time for which a replaced rendition plays on, in seconds. */
const MAX_HANDOVER_S = 3;

/** The media time at which another rendition continues this element: as late as possible, so that it has time to load. */
export function handoverOf({ buffered, currentTime, paused }: HTMLVideoElement): number | undefined {
  if (paused || buffered.length === 0) return undefined;
  return Math.max(currentTime, Math.min(buffered.end(buffered.length - 1) - UNPLAYED_S, currentTime + MAX_HANDOVER_S));
}

export const isPlaying = (video: HTMLVideoElement) => !video.paused && video.readyState >= HTMLMediaElement.HAVE_FUTURE_DATA;

/** Receives how fast the media of MP4 or HLS arrives. */
export interface Throughput {
  /** These bytes took `ms` to arrive. */
  waited(ms: number, bytes: number): void;
  /** Media of this duration begins to arrive. */
  delivered(ms: number): void;
}

/** How long a stream may have no picture before its sound is played alone: elements wait for a picture otherwise. */
const VIDEO_CHECK_MS = 1_500;
/** A track that receives packets gets this many times as long, unless they are known to be only padding. */
const PATIENT_CHECKS = 3;

/** Whether a frame may be on its way. Padding unmutes a track, but does not count in `bytesReceived`. */
export function expectsFrame(track: MediaStreamTrack, stats: RTCStatsReport | null | undefined): boolean {
  const inbound = [...stats?.values() ?? []].find(({ type, trackIdentifier }) => type === "inbound-rtp" && trackIdentifier === track.id);
  return !track.muted && inbound?.bytesReceived !== 0;
}

/** A stream of tracks; `ended` is called when it is not shown any more. */
export class StreamPlayback implements Playback {
  private readonly stopChecks: Cancel;
  /** Waits for the first frame of a video track that was set aside. */
  private probe: HTMLVideoElement | null = null;

  constructor(private readonly video: HTMLVideoElement, private readonly stream: MediaStream, private readonly ended: () => void, stats?: () => RTCStatsReport | null) {
    video.srcObject = stream;
    let checks = 0;
    this.stopChecks = every(VIDEO_CHECK_MS, () => {
      const [videoTrack] = stream.getVideoTracks();
      if (!videoTrack || video.readyState > 0 || stream.getAudioTracks().length === 0) return this.stopChecks();
      if (expectsFrame(videoTrack, stats?.()) && ++checks < PATIENT_CHECKS) return;
      stream.removeTrack(videoTrack);
      this.probe = Object.assign(document.createElement("video"), { muted: true, srcObject: new MediaStream([videoTrack]) });
      this.probe.onloadedmetadata = () => {
        stream.addTrack(videoTrack);
        this.closeProbe();
      };
      // Loads it anew.
      video.srcObject = stream;
    });
  }
  get hasPictures(): boolean { return this.stream.getVideoTracks().length > 0; }
  originTime(): null { return null; }
  check(): void {}
  close(): void {
    this.stopChecks();
    this.closeProbe();
    if (this.video.srcObject === this.stream) this.video.srcObject = null;
    this.ended();
  }
  private closeProbe(): void {
    if (this.probe) this.probe.srcObject = null;
    this.probe = null;
  }
}

/** Whether the browser plays HLS without help, as iPhones do. */
export const playsHls = () => document.createElement("video").canPlayType("application/vnd.apple.mpegurl") !== "";

/** How far behind the newest media HLS may fall before it skips ahead, in seconds: after a phone's sleep. */
const MAX_LAG = 15;

export class HlsPlayback implements Playback {
  private readonly listening = new AbortController();

  constructor(private readonly video: HTMLVideoElement, private readonly url: string, failed: (why: string) => void, private readonly isAudioOnly = false) {
    const { signal } = this.listening;
    listen(video, "error", () => failed(video.error?.message || "failed to play the HLS playlist"), { signal });
    listen(video, "ended", () => failed("the stream ended"), { signal });
    video.src = url;
  }

  /** The browser itself may have chosen the audio-only variant. */
  get hasPictures(): boolean { return !this.isAudioOnly && (this.video.readyState === 0 || this.video.videoWidth > 0); }

  /** `getStartDate` is in Safari only (WHATWG HTML removed it): the wall clock of the playlist's dates. */
  originTime(mediaS: number): number | null {
    const start = (this.video as { getStartDate?: () => Date }).getStartDate?.().getTime();
    return start ? start + mediaS * 1_000 : null;
  }

  check(): void {
    const { seekable, currentTime } = this.video;
    const live = seekable.length > 0 ? seekable.end(seekable.length - 1) : NaN;
    if (live - currentTime > MAX_LAG) this.video.currentTime = live;
  }

  close(): void {
    this.listening.abort();
    if (this.video.src === this.url) this.video.removeAttribute("src");
  }
}
