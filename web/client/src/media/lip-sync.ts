// Keeps one stream's video beside its audio. A browser would do that by delaying the audio whenever video is repaired, which
// makes a conversation lag. Here audio waits only for video that is always late, as after a transcoder.
// Pure: time is an argument, in ms.

import type { Reserve } from "./jitter-buffer.js";

/** How much later video may always arrive before a listener's audio waits for it. ITU-R BT.1359: viewers accept 90 ms. */
const LISTENING_LAG_MS = 80;
/** The same while she speaks. */
const SPEAKING_LAG_MS = 200;
/** For how long video must have been late for that. */
export const STEADY_MS = 4_000;
/** Video stands still for as long as its buffer grows, so that happens in steps. Smaller changes are not worth making. */
const STEP_MS = 80;
const LEAST_CHANGE_MS = 30;
/** A larger difference is no measurement: the tracks belong to different streams, or a timestamp has wrapped. */
const MAX_SKEW_MS = 5_000;
const TICKS_PER_MS = { audio: 48, video: 90 };

/** A track's frame that was played last, and its jitter buffer's statistics. The edge's tracks share the time 0. */
export interface Played { timestamp: number; rtpTimestamp: number; jitterBufferDelay: number; jitterBufferEmittedCount: number }
type Tracks = Record<keyof Reserve, Played | undefined>;

/** The mean time that frames have spent in the buffer between two readings; NaN if none has left it. */
const buffered = (now?: Played, before?: Played): number =>
  now && before ? 1_000 * (now.jitterBufferDelay - before.jitterBufferDelay) / (now.jitterBufferEmittedCount - before.jitterBufferEmittedCount) : NaN;

export class LipSync {
  private last: Tracks = { audio: undefined, video: undefined };
  /** By how much video has arrived after its audio, in the last `STEADY_MS` and once before. */
  private readonly skews: { at: number; ms: number }[] = [];
  private audioBuffer = 0;
  private readonly targets: Reserve = { audio: 0, video: 0 };

  /** Takes the tracks' state several times a second. Returns the least lengths of their buffers. */
  update(now: number, tracks: Tracks, reserve: Reserve, isSpeaking: boolean): Reserve {
    this.measure(now, tracks);
    const skews = this.skews.map(({ ms }) => ms).sort((a, b) => a - b);
    const [least = 0, usual = 0] = [skews[0], skews[skews.length >> 1]];
    const isSteady = now - (this.skews[0]?.at ?? now) >= STEADY_MS;
    this.approach("audio", Math.max(reserve.audio, isSteady ? least - (isSpeaking ? SPEAKING_LAG_MS : LISTENING_LAG_MS) : 0));
    this.approach("video", Math.max(this.targets.audio, this.audioBuffer) - usual + reserve.video);
    return { ...this.targets };
  }

  private measure(now: number, tracks: Tracks): void {
    const { audio, video } = tracks;
    const [audioBuffer, videoBuffer] = [buffered(audio, this.last.audio), buffered(video, this.last.video)];
    this.last = tracks;
    if (audioBuffer >= 0) this.audioBuffer = audioBuffer;
    if (!audio || !video) return;
    const mediaMs = ((video.rtpTimestamp - audio.rtpTimestamp * TICKS_PER_MS.video / TICKS_PER_MS.audio) | 0) / TICKS_PER_MS.video;
    const ms = video.timestamp - videoBuffer - (audio.timestamp - audioBuffer) - mediaMs;
    if (Math.abs(ms) < MAX_SKEW_MS) this.skews.push({ at: now, ms });
    while (now - (this.skews[1]?.at ?? now) >= STEADY_MS) this.skews.shift();
  }

  private approach(kind: keyof Reserve, wanted: number): void {
    const [present, next] = [this.targets[kind], wanted < LEAST_CHANGE_MS ? 0 : Math.min(wanted, MAX_SKEW_MS / 2)];
    if (Math.abs(next - present) >= LEAST_CHANGE_MS) this.targets[kind] = Math.round(Math.min(next, present + STEP_MS));
  }
}
