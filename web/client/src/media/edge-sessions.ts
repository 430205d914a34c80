// The driver of `Sessions`: WebRTC sessions at edges, and timers. It decides nothing.

import { listen } from "../abort.js";
import { rtt } from "../rtt.js";
import { Alarm, type Cancel, every } from "../timers.js";
import type { TakeEarlySession } from "./early-offer.js";
import { takesUsers } from "./edge-list.js";
import { Sessions, type Failure, type Input, type SessionsPhase } from "./sessions.js";
import { type Declaration, Peer } from "./peer.js";
import { endpoint } from "./signalling.js";

/** A token, or what asks for one. */
export type Token = string | (() => string | Promise<string>);

/** The part of a connection that belongs to one stream. */
export type Sections = Pick<RTCPeerConnection, "getTransceivers" | "signalingState" | "remoteDescription"> & {
  addTransceiver(kind: string, init?: RTCRtpTransceiverInit): RTCRtpTransceiver;
};

/** A stream at an edge. */
export type Link = Pick<Peer, "received" | "edge" | "stats" | "close">;

interface Events<T> {
  /** This is used from now on; `why` as in `Output`. */
  use(link: T, why: string): void;
  /** It is no longer in use, and must be closed. A viewer keeps it until the next frame is there. */
  retire(link: T): void;
  tell(phase: SessionsPhase, edge: string | null, error: Failure | null): void;
  /** The network seems to block WebRTC, or has turned out not to. */
  blocked?(seemsBlocked: boolean): void;
}

/** A stream that is watched or published. */
export interface StreamOptions extends Events<Link> {
  protocol: "whip" | "whep";
  room: string;
  stream: string;
  token?: Token | undefined;
  /** Whether it is a shared screen, the height at which it is displayed, and whether its publisher has turned the video off. */
  view(): { screen: boolean; height?: number | undefined; video_off?: boolean };
  /** Adds what is sent or received. */
  prepare(sections: Sections): void;
  /** The edge has paused the video for lack of bandwidth, or resumed it. */
  paused?(isPaused: boolean): void;
  /** The edge has left out a frame, because the screen has not changed. Returns whether its image is there. */
  still?(): boolean;
}

/** Brings a stream to or from an edge: a session of its own, or a shared one. */
export interface Carrier {
  use(urls: readonly string[]): void;
  renew(): void;
  /** The stream's view has changed, or its user has begun to speak. */
  changed?(isSpeaking: boolean): void;
  close(): void;
}

export interface EdgeSessionsOptions extends Events<Peer> {
  token?: Token | undefined;
  /** The URL for the next offer. */
  url(edge: string): string;
  isPublishing(): boolean;
  /** Adds what a new session sends or receives. */
  declare(peer: Peer): Declaration;
  early?: TakeEarlySession | undefined;
}

/** How often the edge in use is asked whether it still takes users. */
const LEAVING_MS = 5_000;

export class EdgeSessions implements Carrier {
  /** As last reported to `blocked`. */
  seemsBlocked = false;
  private readonly core: Sessions;
  private readonly peers = new Map<number, Peer>();
  private current: Peer | null = null;
  private readonly used = new WeakSet<Peer>();
  private readonly alarm = new Alarm(() => this.handle({ on: "timer" }));
  private readonly stopChecks: Cancel = every(LEAVING_MS, () => void this.checkLeaving());
  private readonly listening = new AbortController();
  private isRunning = false;

  /** WHIP or WHEP sessions for one stream. */
  static of(options: StreamOptions): EdgeSessions {
    const { protocol, room, stream, view } = options;
    const paused = new WeakSet<Peer>();
    const sessions: EdgeSessions = new EdgeSessions({
      ...options,
      url: (edge) => endpoint(edge, protocol, room, stream) + (protocol === "whip" && view().screen ? "?content=screen" : ""),
      isPublishing: () => protocol === "whip",
      use: (peer, why) => {
        options.use(peer, why);
        options.paused?.(paused.has(peer));
      },
      declare: (peer) => {
        options.prepare(peer.connection);
        if (protocol === "whip") return {};
        return {
          hasImage: () => options.still?.(),
          notice: ({ state }) => {
            if (state === "paused") paused.add(peer);
            else paused.delete(peer);
            if (peer === sessions.current) options.paused?.(paused.has(peer));
          },
        };
      },
    });
    return sessions;
  }

  /** Nothing happens before `use`. */
  constructor(private readonly options: EdgeSessionsOptions) {
    this.core = new Sessions({
      get worksWhen() { return options.isPublishing() ? "connected" : "flowing"; },
      canRenewToken: typeof options.token === "function",
    }, Math.random, rtt);
    const { signal } = this.listening;
    const changed = () => this.handle({ on: "network" });
    listen(globalThis, "online", changed, { signal });
    listen((navigator as { connection?: EventTarget }).connection, "change", changed, { signal });
    // The edge ends the sessions of a page that is left at once.
    listen(globalThis, "pagehide", ({ persisted }: PageTransitionEvent) => { if (!persisted) this.close(); }, { signal });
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
    if (this.seemsBlocked !== this.core.seemsBlocked) {
      this.seemsBlocked = this.core.seemsBlocked;
      this.options.blocked?.(this.seemsBlocked);
    }
  }

  private async open(session: number, edge: string): Promise<void> {
    const { token, url, isPublishing, declare, early } = this.options;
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
      }, isPublishing, declare, early?.(url(edge)));
    } catch (error) {
      return failed("unsupported", `WebRTC setup failed in this browser: ${(error as Error).message}`);
    }
    this.peers.set(session, peer);
    try {
      const current = typeof token === "function" ? await token() : token;
      await peer.open(url(edge), current);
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
