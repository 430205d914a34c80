// The connection indicator: this member's own in the header, and a speaker's in its tile.

import { POOR_RTT_MS, type Quality, QualityMeter, RtcSampler, SAMPLE_MS } from "../../client/src/media/quality";
import { every } from "../../client/src/timers";
import { byId, h, update } from "../shared/dom";
import { icon } from "./icons";
import { t } from "./text";

/** Seconds without a response or media until the connection counts as lost. A slow link delays responses by several. */
const LOST_AFTER = 8;

/** Bars, and words unless the connection is good. */
export const indicator = (quality: Quality) => (
  h("span", { class: `quality ${quality} ${quality === "lost" ? "is-off" : ""}`, role: "img", "aria-label": t(`quality.${quality}`), title: t(`quality.${quality}`) },
    icon(quality === "poor" ? "weakSignal" : "signal"), quality !== "good" && h("span", {}, t(`quality.${quality}`))));

export interface Sources {
  /** Of each stream that is watched. */
  watched(): Quality[];
  /** Of what this member sends; null if it sends nothing. */
  sent(): Promise<RTCStatsReport | null> | null;
  /** Whether the page is connected to a live room at all. */
  isActive(): boolean;
}

export class OwnConnection {
  quality: Quality = "good";
  private readonly requests = new QualityMeter(LOST_AFTER);
  private sending: { meter: QualityMeter; sampler: RtcSampler } | null = null;
  /** Of the last request since the last sample. */
  private rttMs: number | null = null;

  constructor(private readonly sources: Sources) { every(SAMPLE_MS, () => void this.sample()); }

  /** An edge has responded to a request. */
  responded(rttMs: number): void { this.rttMs = rttMs; }

  draw(): void { update(byId("quality"), this.sources.isActive() ? [indicator(this.quality)] : []); }

  private async sample(): Promise<void> {
    const watched = this.sources.watched();
    // Hidden pages make few requests. A single lost stream may be its publisher's fault.
    const isAlive = this.rttMs !== null || document.hidden || watched.some((quality) => quality !== "lost");
    this.requests.add({ isAlive, isImpaired: (this.rttMs ?? 0) > POOR_RTT_MS });
    this.rttMs = null;
    const stats = this.sources.sent();
    this.sending = stats && (this.sending ?? { meter: new QualityMeter(LOST_AFTER), sampler: new RtcSampler() });
    const { sending } = this;
    sending?.meter.add(sending.sampler.sample(await stats));
    const own = [this.requests.quality, sending?.meter.quality];
    this.quality = own.includes("lost") ? "lost" : [...own, ...watched].includes("poor") ? "poor" : "good";
    this.draw();
  }
}
