// The driver of `Sessions`: WebRTC sessions at edges, and timers. It decides nothing.

import { rtt } from "../rtt.js";
import { Alarm, type Cancel, every } from "../timers.js";
import { takesUsers } from "./edge-list.js";
import { Sessions, type Failure, type Input, type SessionsPhase } from "./sessions.js";
import { Peer } from "./peer.js";
import { endpoint } from "./signalling.js";

/** A token, or what asks for one. */
export type Token = string | (() => string | Promise<string>);

export interface EdgeSessionsOptions {
  protocol: "whip" | "whep";
  room: string;
  stream: string;
  token?: Token | undefined;
  /** The query of the next offer's URL, with its question mark. */
  query?(): string;
  /** Adds what is sent or received. */
  prepare(connection: RTCPeerConnection): void;
  /** This session is used from now on; `why` as in `Output`. */
  use(peer: Peer, why: string): void;
  /** Ends a session that was in use. A viewer keeps it until the next picture is there. */
  retire(peer: Peer): void;
  tell(phase: SessionsPhase, edge: string | null, error: Failure | null): void;
}

/** How often the edge in use is asked whether it still takes users. */
const LEAVING_MS = 5_000;

export class EdgeSessions {
  private readonly core: Sessions;
  private readonly peers = new Map<number, Peer>();
  private current: Peer | null = null;
  private readonly used = new WeakSet<Peer>();
  private readonly alarm = new Alarm(() => this.handle({ on: "timer" }));
  private readonly stopChecks: Cancel = every(LEAVING_MS, () => void this.checkLeaving());
  private readonly listening = new AbortController();
  private isRunning = false;

  /** Nothing happens before `use`. */
  constructor(private readonly options: EdgeSessionsOptions) {
    this.core = new Sessions({ worksWhen: options.protocol === "whip" ? "connected" : "flowing", canRenewToken: typeof options.token === "function" }, Math.random, rtt);
    const { signal } = this.listening;
    const changed = () => this.handle({ on: "network" });
    addEventListener("online", changed, { signal });
    (navigator as { connection?: EventTarget }).connection?.addEventListener("change", changed, { signal });
    // The edge ends the sessions of a page that is left at once.
    addEventListener("pagehide", ({ persisted }) => { if (!persisted) this.close(); }, { signal });
  }

  /** The session in use. */
  get peer(): Peer | null { return this.current; }

  /** The edges there are now, best first. */
  use(urls: readonly string[]): void { this.handle({ on: "edges", urls }); }

  /** Replaces the session in use with a new one, make before break. */
  renew(): void { this.handle({ on: "renew" }); }

  close(): void {
    this.handle({ on: "close" });
    this.listening.abort();
    this.stopChecks();
  }

  private handle(input: Input): void {
    this.core.handle(performance.now(), input);
    if (this.isRunning) return;
    this.isRunning = true;
    for (let output = this.core.poll(); output !== null; output = this.core.poll()) {
      switch (output.do) {
        case "open": void this.open(output.session, output.edge); break;
        case "restart": void this.peers.get(output.session)?.restart(); break;
        case "use": this.take(output.session, output.why); break;
        case "close": this.end(output.session); break;
        case "tell": this.options.tell(output.phase, this.peer?.edge ?? null, output.error);
      }
    }
    this.isRunning = false;
    this.alarm.set(this.core.due());
  }

  private async open(session: number, edge: string): Promise<void> {
    const { protocol, room, stream, token, query, prepare } = this.options;
    const report = (input: Input) => queueMicrotask(() => this.handle(input));
    const failed = (code: string, message: string) => report({ on: "ended", session, failure: { status: 0, code, message } });
    let peer: Peer;
    try {
      peer = new Peer({
        answered: () => report({ on: "answered", session }),
        reached: () => report({ on: "reached", session }),
        connected: () => report({ on: "connected", session }),
        flowing: () => report({ on: "flowing", session }),
        silent: () => report({ on: "silent", session }),
        restarted: (done) => report({ on: "restarted", session, done }),
        ended: (failure) => report({ on: "ended", session, failure }),
      }, protocol === "whip" ? "candidate-pair" : "inbound-rtp", prepare);
    } catch (error) {
      return failed("unsupported", `WebRTC setup failed in this browser: ${(error as Error).message}`);
    }
    this.peers.set(session, peer);
    try {
      const current = typeof token === "function" ? await token() : token;
      await peer.open(endpoint(edge, protocol, room, stream) + (query?.() ?? ""), current);
    } catch (error) {
      failed("token_missing", `failed to get a token: ${(error as Error).message}`);
    }
  }

  private take(session: number, why: string): void {
    this.current = this.peers.get(session)!;
    this.used.add(this.current);
    this.options.use(this.current, why);
    void this.checkLeaving();
  }

  private end(session: number): void {
    const peer = this.peers.get(session);
    this.peers.delete(session);
    if (!peer) return;
    if (this.used.has(peer)) this.options.retire(peer);
    else peer.close();
  }

  private async checkLeaving(): Promise<void> {
    const peer = this.current;
    if (!peer?.edge || await takesUsers(peer.edge)) return;
    const session = [...this.peers].find(([, it]) => it === peer)?.[0];
    if (session !== undefined) this.handle({ on: "leaving", session });
  }
}
