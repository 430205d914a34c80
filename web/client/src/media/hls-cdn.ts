// Fetches a stream's HLS files from the room's CDN if the edge offers one, and from the edges while that fails. Both have
// the same files under the same names, so the player notices neither a new signed path nor a fallback.

import { timeoutSignal } from "../abort.js";
import { rtt } from "../rtt.js";
import { after, type Cancel } from "../timers.js";
import { type Answer, HlsEdges, read, SEGMENTS_SILENCE_MS, waitsForSegments } from "./hls-edges.js";

/** After this long without a byte an edge is asked, too. A part comes every 334 ms, and nginx holds it for up to 500. */
export const CDN_SILENCE_MS = 1_200;
/** How much later than the edge the CDN may answer. After a publisher's pause both answer, the edge first. */
export const CDN_GRACE_MS = 1_000;
/** How long a CDN that has failed is left alone. Up to as much is added at random, so that viewers return gradually. */
export const CDN_PAUSE_MS = 30_000;
/** The pause after a renewal that no edge has answered. */
export const RETRY_MS = 2_000;
/** How much further behind viewers of a CDN play, in seconds: it covers `CDN_SILENCE_MS` and the edge's response. */
const HOLD_BACK = 1.5;

/** In `cdn.json`. */
interface Lease { url: string; next_url: string; next_in_ms: number; renew_in_ms: number; expires_in_ms: number }

export class HlsCdn extends HlsEdges {
  /** Called when the files begin to come from the CDN, and when they come from an edge again. */
  onChange: (isInUse: boolean) => void = () => {};
  /** `at`: when it came. */
  private lease: (Lease & { at: number }) | null = null;
  private renewAt = 0;
  /** The first exchange, which all requests wait for. */
  private first: Promise<void> | null = null;
  private pausedUntil = 0;
  private isInUse = false;

  override use(urls: readonly string[]): void {
    super.use(urls);
    // While hls.js is being loaded.
    if (urls.length > 0) this.first ??= this.renew();
  }

  override async get(file: string, signal: AbortSignal): Promise<Answer> {
    await this.first;
    if (performance.now() >= this.renewAt) void this.renew();
    const directory = this.directory(performance.now());
    const answer = await (directory === null ? this.fromEdge(file, signal) : this.fromCdn(directory, file, signal));
    return answer.status === 200 && file.includes(".m3u8") ? { ...answer, body: this.normalized(answer.body) } : answer;
  }

  private async renew(): Promise<void> {
    this.renewAt = Infinity;
    const answer = await super.get("cdn.json", timeoutSignal(SEGMENTS_SILENCE_MS)).catch(() => null);
    const at = performance.now();
    if (!answer || answer.status === 0 || answer.status === 429 || answer.status >= 500) {
      this.renewAt = at + RETRY_MS;
      return;
    }
    // An edge that refuses the viewer says why at the next request.
    const lease = answer.status === 200 ? leaseIn(answer.body) : null;
    this.lease = lease && { ...lease, at };
    if (lease) this.renewAt = at + lease.renew_in_ms;
  }

  private directory(now: number): string | null {
    const { lease } = this;
    if (!lease || now < this.pausedUntil || now >= lease.at + lease.expires_in_ms) return null;
    return now < lease.at + lease.next_in_ms ? lease.url : lease.next_url;
  }

  private async fromEdge(file: string, signal: AbortSignal): Promise<Answer> {
    // The edge would redirect segments to the CDN.
    const answer = await super.get(file.includes(".m4s") ? `${file}?cdn=0` : file, signal);
    if (answer.status === 200 && this.directory(performance.now()) === null) this.report(false);
    return answer;
  }

  /** Asks the CDN, and the edges too if that fails or is silent. It is left only if an edge does better. */
  private async fromCdn(directory: string, file: string, signal: AbortSignal): Promise<Answer> {
    const [atCdn, atEdge] = [new AbortController(), new AbortController()];
    const abort = () => { for (const it of [atCdn, atEdge]) it.abort(); };
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort);
    const patience = waitsForSegments(file) && file.includes("_HLS_msn=") ? SEGMENTS_SILENCE_MS : CDN_SILENCE_MS;
    const { answer, late } = download(directory + file, rtt.limit(patience, 2), atCdn.signal, this.timer(file));
    const hedge = async () => {
      const other = this.fromEdge(file, atEdge.signal);
      const first = await Promise.race([answer, other]);
      if (first?.status === 200) return first;
      // A refusal counts at once. The CDN may still deliver what no edge can.
      return first && first.status >= 400 && first.status < 500 ? first : await answer ?? other;
    };
    const result = await Promise.race([answer, late]) ?? await hedge();
    signal.removeEventListener("abort", abort);
    atEdge.abort();
    if (result.edge === "" && result.status === 200) this.report(this.directory(performance.now()) !== null);
    else if (result.status === 200) this.pause(answer, atCdn);
    else atCdn.abort();
    return result;
  }

  /** Leaves the CDN, unless its answer still comes in time. */
  private pause(answer: Promise<Answer | null>, request: AbortController): void {
    const until = performance.now() + CDN_PAUSE_MS * (1 + Math.random());
    this.pausedUntil = until;
    const cancel = after(CDN_GRACE_MS, () => request.abort());
    void answer.then((it) => {
      cancel();
      if (it && this.pausedUntil === until) this.pausedUntil = 0;
    });
  }

  private report(isInUse: boolean): void {
    if (isInUse === this.isInUse) return;
    this.isInUse = isInUse;
    this.onChange(isInUse);
  }

  /** A playlist is the same from an edge and from the CDN, and so no token gets to the CDN. */
  private normalized(playlist: ArrayBuffer): ArrayBuffer {
    const text = new TextDecoder().decode(playlist).replace(/\?token=[^"\n]*/g, "")
      .replace(/(PART-HOLD-BACK=)([\d.]+)/, (all, name, seconds) => this.lease ? `${name}${(Number(seconds) + HOLD_BACK).toFixed(3)}` : all);
    return new TextEncoder().encode(text).slice().buffer;
  }
}

function leaseIn(body: ArrayBuffer): Lease | null {
  try {
    return (JSON.parse(new TextDecoder().decode(body)) as { cdn?: Lease | null }).cdn ?? null;
  } catch {
    return null;
  }
}

/** `answer` has no edge, and is null unless the CDN delivers. `late` resolves when that is silent for `patience`. */
function download(url: string, patience: number, signal: AbortSignal, timer: (bytes: number) => void): { answer: Promise<Answer | null>; late: Promise<null> } {
  let cancel: Cancel | undefined;
  let wait = () => {};
  const late = new Promise<null>((resolve) => {
    wait = () => {
      cancel?.();
      cancel = after(patience, () => resolve(null));
    };
  });
  wait();
  const answer = fetch(url, { signal })
    .then(async (response) => ({ edge: "", ...await read(response, wait, timer) }))
    .then((it) => (it.status === 200 ? it : null), () => null)
    .finally(() => cancel?.());
  return { answer, late };
}
