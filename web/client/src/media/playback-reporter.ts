// Sends a viewer's reports to its edge: periodically, and when the page is hidden or left.

import { listen, timeoutSignal } from "../abort.js";
import { after, every } from "../timers.js";
import type { Token } from "./edge-sessions.js";
import { httpOf } from "./hls-edges.js";
import { FAST_START_MS, PlaybackCounts, ViewFacts } from "./playback-report.js";

/** How often playback is reported while something is wrong. */
const REPORT_MS = 10_000;

/** The edge that gets reports, if any; the transport that plays; and the one that is tried first. */
interface ViewerState { edge: string | undefined; transport: string | null; wanted: string | undefined }

export class PlaybackReporter {
  readonly counts = new PlaybackCounts(performance.now());
  readonly view = new ViewFacts(performance.now());
  /** Kept because a page that is being left cannot wait for a token. */
  private token: Promise<string | undefined> | undefined;
  private isSendingCounts = false;
  private rtt: number | undefined;

  /** Reports until `signal` aborts. */
  constructor(private readonly options: { room: string; stream: string; token?: Token }, private readonly state: () => ViewerState, signal: AbortSignal) {
    const timers = [after(FAST_START_MS, () => void this.renewToken()), every(REPORT_MS, () => void this.tick())];
    listen(document, "visibilitychange", () => {
      this.counts.pause(performance.now());
      // Phones discard a hidden page without another event.
      if (document.hidden) void this.send();
    }, { signal });
    listen(globalThis, "pagehide", () => this.end(), { signal });
    signal.addEventListener("abort", () => {
      for (const cancel of timers) cancel();
      this.end();
    });
  }

  private async tick(): Promise<void> {
    if (!this.due(performance.now())) return;
    await this.renewToken();
    await this.send();
  }

  private end(): void {
    this.view.ended(performance.now());
    void this.send();
  }

  private async requestToken(): Promise<string | undefined> {
    const { token } = this.options;
    return typeof token === "function" ? token() : token;
  }

  /** The previous token stays in use until the next one is there. */
  private renewToken(): Promise<void> {
    const next = this.requestToken();
    return next.then(() => { this.token = next; }, () => {});
  }

  private due(now: number) {
    const { edge, transport, wanted } = this.state();
    if (this.counts.due(now)?.stalls) this.view.stalled();
    const view = this.view.due(now, wanted);
    const counts = this.isSendingCounts ? null : this.counts.due(now, view !== undefined);
    return (counts || view) && edge !== undefined ? { edge, transport, counts, view } : null;
  }

  /** What is in flight is not sent again unless it fails: leaving a page fires several events. */
  private async send(): Promise<void> {
    const now = performance.now();
    const due = this.due(now);
    if (!due) return;
    const { edge, transport, counts, view } = due;
    this.view.sent(view);
    if (counts) this.isSendingCounts = true;
    const isDone = await this.post(edge, { ...counts, transport: transport ?? "", rtt_ms: this.rtt, view }).catch(() => false);
    if (counts) this.isSendingCounts = false;
    if (!isDone) this.view.failed(view);
    else if (counts) this.counts.sent(now, counts);
  }

  /** Returns false if the report should be repeated. */
  private async post(edge: string, report: object): Promise<boolean> {
    const token = await (this.token ?? this.requestToken());
    const path = [this.options.room, this.options.stream].map(encodeURIComponent).join("/");
    const url = `${httpOf(edge)}/playback/${path}${token ? `?${new URLSearchParams({ token })}` : ""}`;
    const began = performance.now();
    // As plain text it needs no preflight request.
    const { status } = await fetch(url, { method: "POST", body: JSON.stringify(report), keepalive: true, signal: timeoutSignal(REPORT_MS / 2) });
    this.rtt = Math.round(performance.now() - began);
    return status !== 401 && status !== 429 && status < 500;
  }
}
