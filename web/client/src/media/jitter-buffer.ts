// Lengthens WebRTC's jitter buffers on a link that loses packets, so that retransmissions come in time. Browsers allow for
// one round trip at most. Audio has its redundancy, so its buffer grows only for a listener: if her link fades, or
// her video freezes although it lags as much as it may.
// Pure: time is an argument, in ms.

/** The longest audio buffer of a listener. A browser catches up on this much within 3 s when she goes on stage. */
export const LISTENING_MS = 600;
/** By how much video may lag behind the audio to avoid freezes. */
export const MAX_LAG_MS = 230;
/** What a freeze or a fade adds. */
const INCREASE_MS = 400;
/** Shorter gaps in the audio are packet loss, and are concealed well. */
const FADE_MS = 120;
/** Damage counts for this long after a loss. Other damage is the publisher's, or a busy device's. */
const BLAME_MS = 1_500;
/** After this time without a cause a buffer shrinks, by this share of the time that passes. */
export const CALM_MS = 15_000;
const DECREASE = 0.05;
const SAMPLES_PER_MS = 48;

/** The least length of the audio's buffer, and by how much the video's exceeds it. */
export interface Reserve { audio: number; video: number }

export class JitterBuffer {
  private readonly reserve: Reserve = { audio: 0, video: 0 };
  private lostAt = -Infinity;
  private fadedAt = -Infinity;
  private last: { now: number; requests: number; freezes: number; concealed: number } | null = null;

  /** Takes a connection's statistics several times a second. */
  update(now: number, stats: Pick<RTCStatsReport, "values">, isSpeaking: boolean): Reserve {
    const total = { now, requests: 0, freezes: 0, concealed: 0 };
    for (const report of stats.values()) {
      if (report.type !== "inbound-rtp") continue;
      total.requests += report.nackCount ?? 0;
      total.freezes += report.freezeCount ?? 0;
      total.concealed += (report.concealedSamples ?? 0) - (report.silentConcealedSamples ?? 0);
    }
    const [last, reserve] = [this.last ?? total, this.reserve];
    this.last = total;
    if (total.requests > last.requests) this.lostAt = now;
    const isLossy = now - this.lostAt < BLAME_MS;
    const [isFrozen, hasFaded] = [total.freezes > last.freezes, total.concealed - last.concealed >= FADE_MS * SAMPLES_PER_MS];
    if (isLossy && (hasFaded || (isFrozen && reserve.video >= MAX_LAG_MS))) [reserve.audio, this.fadedAt] = [reserve.audio + INCREASE_MS, now];
    if (isLossy && isFrozen) reserve.video += INCREASE_MS;
    const decrease = (causedAt: number): number => (now - causedAt > CALM_MS ? DECREASE * (now - last.now) : 0);
    reserve.audio = Math.max(0, Math.min(reserve.audio - decrease(this.fadedAt), isSpeaking ? 0 : LISTENING_MS));
    reserve.video = Math.max(0, Math.min(reserve.video - decrease(this.lostAt), MAX_LAG_MS));
    return { ...reserve };
  }
}
