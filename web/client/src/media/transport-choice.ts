// Decides over which transport a stream is watched. Pure: time is an argument, in ms.
//
// Contract: report events, then make what runs equal to `running` and handle a timer at `due()`.
//
// The first transport of the list is wanted. If it shows nothing for a while, seems blocked or gives up, the next one runs beside it,
// until a better one shows something.

import { Rtt } from "../rtt.js";

/** `webrtc`: lowest latency. `mp4`: live MP4 through Media Source Extensions. `hls`: low-latency HLS, through hls.js or natively. */
export type Transport = "webrtc" | "mp4" | "hls";

/** How long a transport may take to show something before the next one runs beside it. What takes the same way through
 * the network as the next one is given longer, since two of them are slower than one. */
export const PATIENCE_MS: Record<Transport, number> = { webrtc: 3_000, mp4: 10_000, hls: 10_000 };
/** When a transport that gave up is tried again. */
export const RETRY_MS = 60_000;

export class TransportChoice {
  private wanted: readonly Transport[] = [];
  private readonly since = new Map<Transport, number>();
  private readonly failed = new Map<Transport, number>();
  private shown: Transport | null = null;
  private decided = -Infinity;

  constructor(private readonly rtt = new Rtt()) {}

  /** A WebRTC session needs seven round trips, and its first key frame one more. */
  private patience(transport: Transport): number { return this.rtt.limit(PATIENCE_MS[transport], 8); }

  /** The transports that run now, the wanted one first. */
  get running(): Transport[] { return this.wanted.filter((it) => this.since.has(it)); }
  /** That whose pictures are seen. */
  get showing(): Transport | null { return this.shown; }

  /** The transports that may be used, best first. That in use stays until a better one shows something. */
  want(now: number, transports: readonly Transport[]): void {
    if (transports.join() === this.wanted.join()) return;
    // That which is seen stays, as the last resort, even if it is not wanted any more.
    this.wanted = this.shown && !transports.includes(this.shown) ? [...transports, this.shown] : [...transports];
    for (const transport of [...this.since.keys()]) if (transport !== this.shown) this.since.delete(transport);
    this.decide(now);
  }

  show(now: number, transport: Transport): void {
    this.shown = transport;
    this.failed.delete(transport);
    this.decide(now);
  }

  /** It has connected, so its patience starts again. That doubles if it lacks bandwidth, which a second transport would take. */
  restart(now: number, transport: Transport, isStarved: boolean): void {
    const patience = this.patience(transport);
    if (now < (this.since.get(transport) ?? -Infinity) + patience) this.since.set(transport, isStarved ? now + patience : now);
  }

  /** One that seems blocked takes no bandwidth, so the next one starts at once. If it gets through after all, those that show nothing yet stop. */
  blocked(now: number, transport: Transport, seemsBlocked: boolean): void {
    if (!this.since.has(transport)) return;
    if (seemsBlocked) return this.hide(now, transport);
    this.since.set(transport, now);
    const worse = this.wanted.slice(this.wanted.indexOf(transport) + 1);
    for (const other of worse) if (other !== this.shown) this.since.delete(other);
    this.decide(now);
  }

  /** It cannot play the stream, or nothing gets through. `forGood`: asking again is useless. */
  fail(now: number, transport: Transport, forGood: boolean, retryMs = RETRY_MS): void {
    this.since.delete(transport);
    this.failed.set(transport, forGood ? Infinity : now + retryMs);
    if (this.shown === transport) this.shown = null;
    this.decide(now);
  }

  /** It shows nothing now, but goes on trying. */
  hide(now: number, transport: Transport): void {
    if (this.shown === transport) this.shown = null;
    if (this.since.has(transport)) this.since.set(transport, -Infinity);
    this.decide(now);
  }

  /** Another network: what was blocked may work. */
  forgive(now: number): void {
    for (const [transport, until] of this.failed) if (until < Infinity) this.failed.delete(transport);
    this.decide(now);
  }

  decide(now: number): void {
    this.decided = now;
    for (const transport of this.wanted) {
      if (transport === this.shown) break;
      if ((this.failed.get(transport) ?? 0) > now) continue;
      this.failed.delete(transport);
      if (!this.since.has(transport)) this.since.set(transport, now);
      if (now - this.since.get(transport)! < this.patience(transport)) break;
    }
    // What comes after the one that is seen is not needed.
    const last = this.shown === null ? Infinity : this.wanted.indexOf(this.shown);
    for (const transport of [...this.since.keys()]) if (this.wanted.indexOf(transport) > last) this.since.delete(transport);
  }

  due(): number {
    const times = [...[...this.since].filter(([it]) => it !== this.shown).map(([it, since]) => since + this.patience(it)), ...this.failed.values()];
    return Math.min(...times.filter((time) => time > this.decided), Infinity);
  }
}
