// Lengthens WebRTC's jitter buffer on a link that loses packets, so that retransmissions come in time. Browsers allow for
// one round trip at most. Pure: time is an argument, in ms.

/** The longest buffer of a user who only listens, and of one who also speaks. */
export const LISTENING_MS = 1_000;
export const SPEAKING_MS = 300;
/** What a freeze or a gap in the audio adds. */
const INCREASE_MS = 400;
/** Video stands still for as long as its buffer grows, so that happens in steps. */
const STEP_MS = 80;
/** Shorter gaps in the audio are concealed well. */
const GAP_MS = 60;
/** A freeze counts for this long after a loss. Others are the publisher's, or a busy device's. */
const BLAME_MS = 1_500;
/** After this time without loss the buffer shrinks, by this share of the time that passes. */
export const CALM_MS = 15_000;
const DECREASE = 0.05;
const SAMPLES_PER_MS = 48;

export class JitterBuffer {
  private target = 0;
  private wanted = 0;
  private lostAt = -Infinity;
  private last: { now: number; requests: number; freezes: number; concealed: number } | null = null;

  /** Takes a connection's statistics several times a second. Returns the least length of the buffer. */
  update(now: number, stats: Pick<RTCStatsReport, "values">, isSpeaking: boolean): number {
    const total = { now, requests: 0, freezes: 0, concealed: 0 };
    for (const report of stats.values()) {
      if (report.type !== "inbound-rtp") continue;
      total.requests += report.nackCount ?? 0;
      total.freezes += report.freezeCount ?? 0;
      total.concealed += (report.concealedSamples ?? 0) - (report.silentConcealedSamples ?? 0);
    }
    const last = this.last ?? total;
    this.last = total;
    if (total.requests > last.requests) this.lostAt = now;
    const isDamaged = total.freezes > last.freezes || total.concealed - last.concealed >= GAP_MS * SAMPLES_PER_MS;
    if (isDamaged && now - this.lostAt < BLAME_MS) this.wanted = this.target + INCREASE_MS;
    if (now - this.lostAt > CALM_MS) this.wanted -= DECREASE * (now - last.now);
    this.wanted = Math.max(0, Math.min(this.wanted, isSpeaking ? SPEAKING_MS : LISTENING_MS));
    this.target = Math.round(Math.min(this.wanted, this.target + STEP_MS));
    return this.target;
  }
}
