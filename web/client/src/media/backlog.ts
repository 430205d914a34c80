// How far MP4 or HLS has fallen behind because the link is too slow. Pure. Durations are in ms, and bitrates in bit/s.
//
// The longest silence does not count: an outage, a retransmission or a publisher's pause says nothing about the bandwidth.

/** The least media in a sample, and how many are kept: 20 s or more. */
const SAMPLE_MS = 100;
const MAX_SAMPLES = 200;
/** The most that one silence counts: the time of a full TLS record at 130 kbit/s. */
const MAX_WAIT_MS = 1_000;
/** Media counts this much longer than it lasts, so that the worst period leaves out the time in which the link kept up. */
const FORGIVENESS = 1.02;

interface Sample { mediaMs: number; waitedMs: number; longestMs: number; bits: number }

/** A period that ends now. Receiving took `behindMs` longer than the received media lasts. */
export interface Period { waitedMs: number; behindMs: number; throughput: number }

const emptySample = (): Sample => ({ mediaMs: 0, waitedMs: 0, longestMs: 0, bits: 0 });

export class Backlog {
  /** The newest first. */
  private samples: [Sample, ...Sample[]] = [emptySample()];

  /** These bytes took `ms` to arrive. */
  waited(ms: number, bytes: number): void {
    const [sample] = this.samples;
    const counted = Math.min(ms, MAX_WAIT_MS);
    sample.waitedMs += counted;
    sample.longestMs = Math.max(sample.longestMs, counted);
    sample.bits += 8 * bytes;
  }

  /** Media of this duration begins to arrive. */
  delivered(ms: number): void {
    if (this.samples[0].mediaMs >= SAMPLE_MS) this.samples = [emptySample(), ...this.samples.slice(0, MAX_SAMPLES - 1)];
    this.samples[0].mediaMs += ms;
  }

  /** The period in which the connection fell furthest behind, and that of all samples. */
  periods(): { worst: Period; whole: Period } {
    let { mediaMs, waitedMs, longestMs, bits } = emptySample();
    let whole: Period = { waitedMs, behindMs: 0, throughput: Infinity };
    let worst = whole;
    for (const sample of this.samples) {
      mediaMs += sample.mediaMs;
      waitedMs += sample.waitedMs;
      bits += sample.bits;
      longestMs = Math.max(longestMs, sample.longestMs);
      whole = { waitedMs, behindMs: waitedMs - longestMs - FORGIVENESS * mediaMs, throughput: 1_000 * bits / waitedMs };
      if (whole.behindMs > worst.behindMs) worst = whole;
    }
    return { worst, whole };
  }
}
