// Two video elements on top of each other. Another stream, or the same one from another edge, is
// prepared on the hidden one, and the last picture stays until the first new one is there. Playback
// that failed is restarted in the same way.

import { listen } from "../abort.js";
import { after, type Cancel, every } from "../timers.js";
import { isPlaying, type Playback } from "./playback.js";
import { Backoff } from "./recovery.js";

const CHECK_MS = 1_000;
/** After so many checks without a new frame the user is told. A screen on a slow link gets only its key frames, up to 10 s apart. */
const MAX_STILL = { camera: 3, screen: 11 };

/**
 * Why playback is interrupted. `waiting`: no media has arrived yet. `tap`: autoplay is blocked until a user gesture.
 * `unsupported`: the browser cannot play `detail`. `restarting`: playback failed and is being retried. `stalled`: no new
 * frames are arriving. `refused`: no edge will serve the stream, and `reason` is the error's code.
 */
export interface Problem { code: "waiting" | "tap" | "unsupported" | "restarting" | "stalled" | "refused"; detail: string; reason?: string }

export interface ScreenEvents {
  /** The first picture of something new is there, or its first sound. */
  shown(): void;
  /** A picture is shown; called at most four times a second. Its age since it was made, null if unknown, and how much media is buffered, in ms. */
  delay(endToEndMs: number | null, bufferMs: number): void;
  /** Null when something new is shown again. */
  problem(problem: Problem | null): void;
  /** The browser muted playback. */
  silenced(): void;
  /** A frame is shown, and `dropped` were not. Null: none is expected. */
  frame(dropped: number | null): void;
}

/** Prepares playback in an element; `failed` restarts it. */
export type Start = (video: HTMLVideoElement, failed: (why: string) => void) => Playback;

export class Screen {
  private front: HTMLVideoElement;
  private back: HTMLVideoElement;
  private current: Playback | null = null;
  private next: Playback | null = null;
  /** The newest playback; null if it cannot be played. */
  private target: Playback | null = null;
  private readonly backoff = new Backoff();
  private cancelRestart: Cancel | undefined;
  /** Set while the next playback loads, paused, until its handover. */
  private cancelHold: Cancel | undefined;
  private readonly stopChecks: Cancel;
  private readonly listening = new AbortController();
  private isMuted = true;
  private lastReport = 0;
  /** Checks in a row without a new picture. */
  private still = 0;
  /** The frames that the element in front has dropped. */
  private dropped = 0;

  /** Fills `layer` with its elements. */
  constructor(private readonly layer: HTMLElement, private readonly events: ScreenEvents, private readonly content: keyof typeof MAX_STILL = "camera") {
    [this.front, this.back] = [videoIn(layer), videoIn(layer)];
    this.raise();
    const { signal } = this.listening;
    for (const video of [this.front, this.back]) {
      this.watchFrames(video);
      for (const event of ["playing", "timeupdate"]) listen(video, event, () => this.played(video), { signal });
    }
    this.stopChecks = every(CHECK_MS, () => {
      this.checkStill();
      this.check();
    });
    // Phones pause hidden videos, and some browsers play nothing before a click.
    for (const event of ["visibilitychange", "click"]) listen(document, event, () => this.check(), { signal });
  }

  /** Prepares something new, and shows it with its first picture. */
  show(start: Start): void {
    this.dropNext();
    const playback: Playback = start(this.back, (why) => {
      // Errors of something that is being replaced do not matter.
      if (playback !== this.target) return;
      const pause = this.backoff.failed(performance.now());
      if (pause > 0) this.events.problem({ code: "restarting", detail: why });
      this.cancelRestart = after(pause, () => this.show(start));
    });
    this.next = this.target = playback;
    this.back.autoplay = playback.handover === undefined;
    if (playback.handover === undefined) this.play(this.back);
    else this.holdUntil(playback.handover);
  }

  /** What was to be shown cannot be played. */
  refuse(detail: string): void {
    this.dropNext();
    this.next = this.target = null;
    this.events.problem({ code: "unsupported", detail });
  }

  /** Ends playback and removes the elements. */
  close(): void {
    this.stopChecks();
    this.listening.abort();
    this.dropNext();
    this.current?.close();
    this.next = this.current = this.target = null;
    this.layer.replaceChildren();
  }

  /** The image has not changed, so no frame comes. Returns whether it is shown. */
  unchanged(): boolean {
    this.endStall();
    this.events.frame(null);
    return this.next === null && this.front.videoWidth > 0;
  }

  /** What is in front. */
  get playing(): Playback | null { return this.current; }

  /** The playback time, in seconds; null while playback is paused. */
  get time(): number | null { return this.front.paused ? null : this.front.currentTime; }

  /** Applies to the element in front. */
  get muted(): boolean { return this.isMuted; }
  set muted(muted: boolean) { this.isMuted = this.front.muted = muted; }

  private dropNext(): void {
    this.cancelRestart?.();
    this.cancelHold?.();
    this.cancelHold = undefined;
    this.next?.close();
  }

  /** Starts the next playback when the one in front is at this media time. */
  private holdUntil(handover: number): void {
    const { front, back } = this;
    back.pause();
    this.cancelHold = after(1_000 * (handover - front.currentTime) / front.playbackRate, () => {
      this.cancelHold = undefined;
      this.play(back);
      if (isPlaying(back)) this.swap();
    });
  }

  private swap(): void {
    this.back.muted = this.isMuted;
    this.front.muted = true;
    [this.front, this.back] = [this.back, this.front];
    this.raise();
    this.current?.close();
    this.current = this.next;
    this.next = null;
    this.still = 0;
    this.events.problem(null);
    this.events.shown();
  }

  private raise(): void {
    this.front.classList.add("front");
    this.back.classList.remove("front");
    this.front.style.zIndex = "1";
    this.back.style.zIndex = "0";
  }

  /** Where no picture will be rendered, the first sound counts. */
  private played(video: HTMLVideoElement): void {
    const reportsFrames = "requestVideoFrameCallback" in video;
    if (video !== this.back || !this.next || (this.next.hasPictures && !document.hidden && reportsFrames)) return;
    if (isPlaying(video)) this.swap();
  }

  private endStall(): void {
    if (this.still >= MAX_STILL[this.content]) this.events.problem(null);
    this.still = 0;
  }

  private checkStill(): void {
    // Hidden pages show nothing.
    if (document.hidden || !this.current?.hasPictures || !("requestVideoFrameCallback" in this.front)) {
      this.still = 0;
      this.events.frame(null);
    } else if (++this.still === MAX_STILL[this.content]) this.events.problem({ code: "stalled", detail: "" });
  }

  private check(): void {
    if (document.hidden && this.isMuted) return;
    if (this.current && this.front.paused) this.play(this.front);
    if (this.next && !this.cancelHold && this.back.paused) this.play(this.back);
    this.target?.check();
  }

  private play(video: HTMLVideoElement): void {
    video.play().catch((error: DOMException) => {
      if (error.name !== "NotAllowedError") return;
      if (video.muted) return this.events.problem({ code: "tap", detail: "" });
      // Perhaps only sound needs a click.
      this.muted = true;
      this.events.silenced();
      this.play(video);
    });
  }

  private watchFrames(video: HTMLVideoElement): void {
    const onFrame = (_: number, frame: VideoFrameCallbackMetadata) => {
      if (video === this.back && this.next && !this.cancelHold) this.swap();
      if (video === this.front) {
        this.endStall();
        this.report(video, frame);
        const before = this.dropped;
        this.dropped = video.getVideoPlaybackQuality?.().droppedVideoFrames ?? 0;
        this.events.frame(Math.max(0, this.dropped - before));
      }
      if (!this.listening.signal.aborted) video.requestVideoFrameCallback(onFrame);
    };
    video.requestVideoFrameCallback?.(onFrame);
  }

  private report(video: HTMLVideoElement, frame: VideoFrameCallbackMetadata): void {
    const now = performance.now();
    if (!this.current || now - this.lastReport <= 250) return;
    this.lastReport = now;
    const origin = this.current.originTime(frame.mediaTime);
    const { buffered, currentTime } = video;
    const end = buffered.length > 0 ? buffered.end(buffered.length - 1) : currentTime;
    const at = performance.timeOrigin + frame.expectedDisplayTime;
    this.events.delay(origin === null ? null : at - origin, Math.max(0, end - currentTime) * 1000);
  }
}

function videoIn(layer: HTMLElement): HTMLVideoElement {
  const video = document.createElement("video");
  video.muted = video.autoplay = video.playsInline = true;
  video.disableRemotePlayback = true;
  video.style.cssText = "position:absolute;top:0;left:0;width:100%;height:100%";
  layer.append(video);
  return video;
}
