// Rates a connection from one sample a second. Pure. It counts samples, because a suspended device takes none.

export type Quality = "good" | "poor" | "lost";

/** `isAlive`: something arrived. `isImpaired`: it was late or incomplete. */
export interface Sample { isAlive: boolean; isImpaired: boolean }

export const SAMPLE_MS = 1_000;
/** The connection is lost after so many samples in a row in which nothing arrived. */
const LOST_AFTER = 3;
/** It becomes poor with `POOR_AFTER` impaired samples among the last `WINDOW`, and good again with none. */
const WINDOW = 10;
const POOR_AFTER = 3;
/** Above these a conversation suffers. */
export const POOR_RTT_MS = 600;
const POOR_LOSS = 0.08;

export class QualityMeter {
  private impaired: boolean[] = [];
  private silent = 0;
  private isPoor = false;

  constructor(private readonly lostAfter = LOST_AFTER) {}

  get quality(): Quality { return this.silent >= this.lostAfter ? "lost" : this.isPoor ? "poor" : "good"; }

  add({ isAlive, isImpaired }: Sample): void {
    this.silent = isAlive ? 0 : this.silent + 1;
    this.impaired = [...this.impaired.slice(1 - WINDOW), isAlive && isImpaired];
    this.isPoor = this.impaired.filter(Boolean).length >= (this.isPoor ? 1 : POOR_AFTER);
  }
}

/** Makes samples of a WebRTC connection's statistics, for sending and receiving. */
export class RtcSampler {
  private last = { bytes: 0, received: 0, lost: 0 };

  sample(stats: Pick<RTCStatsReport, "values"> | null | undefined): Sample {
    const total = { bytes: 0, received: 0, lost: 0 };
    let [rttMs, loss] = [0, 0];
    for (const report of stats?.values() ?? []) {
      if (report.type === "inbound-rtp") {
        total.received += report.packetsReceived ?? 0;
        total.lost += report.packetsLost ?? 0;
      } else if (report.type === "remote-inbound-rtp") loss = Math.max(loss, report.fractionLost ?? 0);
      else if (report.type === "candidate-pair" && report.nominated) {
        total.bytes += report.bytesReceived ?? 0;
        rttMs = 1_000 * (report.currentRoundTripTime ?? 0);
      }
    }
    const [received, lost] = [total.received - this.last.received, total.lost - this.last.lost];
    if (received > 0 && lost > 0) loss = Math.max(loss, lost / (lost + received));
    const isAlive = total.bytes > 0 && total.bytes !== this.last.bytes;
    this.last = total;
    return { isAlive, isImpaired: loss > POOR_LOSS || rttMs > POOR_RTT_MS };
  }
}
