// Decides at which edge a stream is published or watched over WebRTC, and when. Pure: time and randomness are
// arguments, in ms and 0..1.
//
// Contract: `handle` an input, then perform the outputs from `poll` until it returns null, and handle `timer` at `due()`.
//
// Make before break: while the session in use is silent, or its edge is about to stop, another one is opened beside it,
// and the old one is closed when the new one works. A silent session gets new ICE credentials first: a phone that went
// from Wi-Fi to mobile data goes on in the same session.

import { EdgeSelector, MAX_PAUSE_MS } from "../edge-selector.js";
import { fullPause, isFinal, isFull } from "../refusals.js";
import type { Refusal } from "./signalling.js";

/** An attempt that is not connected by then is given up. ICE tries UDP first, then TCP. */
export const CONNECT_MS = 6_000;
/** The pause before the next edge is tried beside one that is not connected yet (compare RFC 8305 §5). */
export const STAGGER_MS = 1_500;
/**
 * How long an edge may take to answer an ICE restart, and the session to work again after it, before another one is opened
 * beside it. A publisher waits longer, since its new session is a new generation for all viewers.
 */
export const RESTART_MS = { flowing: 250, connected: 700 };
/** The same on another network, where the edge has to be connected anew first. */
export const NETWORK_MS = 2_000;
export const RECOVER_MS = 1_000;
/** If a second session is connected for this long and silent too, it is the publisher who pauses. */
export const SETTLE_MS = 1_500;
/** A session in use that ends earlier is a failed attempt: the next one waits as after any other. */
export const GOOD_MS = 5_000;
/** Most sessions at once, that in use included. */
const MAX_SESSIONS = 3;

export type SessionsPhase = "connecting" | "open" | "reconnecting" | "closed";
/** An error that ends the sessions, or why there is none yet. */
export type Failure = Refusal;

export type Input =
  | { on: "edges"; urls: readonly string[] }
  /** ICE and DTLS are done; at this edge, which may be another one than was asked. */
  | { on: "connected"; session: number }
  /** Packets arrive: the first ones, or again. */
  | { on: "flowing"; session: number }
  /** Packets have stopped. */
  | { on: "silent"; session: number }
  | { on: "restarted"; session: number; done: boolean }
  /** Its edge takes nobody new: it is about to stop. */
  | { on: "leaving"; session: number }
  | { on: "ended"; session: number; failure: Failure }
  /** The device has another network, or woke up. */
  | { on: "network" }
  /** What an offer says has changed: the sessions are to be replaced. */
  | { on: "renew" }
  | { on: "timer" }
  | { on: "close" };

export type Output =
  | { do: "open"; session: number; edge: string }
  /** Give it new ICE credentials. */
  | { do: "restart"; session: number }
  /** `why`: what was wrong with the one before; empty if nothing was. */
  | { do: "use"; session: number; why: string }
  | { do: "close"; session: number }
  | { do: "tell"; phase: SessionsPhase; error: Failure | null };

interface Session {
  edge: string;
  state: "opening" | "connected" | "flowing" | "silent";
  /** Since when it is in this state. */
  since: number;
  restart: "none" | "asked" | "done" | "failed";
  /** How long its edge may take to answer the restart. */
  patience: number;
}

export class Sessions {
  phase: SessionsPhase = "connecting";
  private readonly selector = new EdgeSelector();
  private readonly sessions = new Map<number, Session>();
  private current: number | null = null;
  /** Since when it is in use. */
  private currentSince = 0;
  private last = 0;
  /** The session in use is to be replaced, though it may work. */
  private isMoving = false;
  /** The session in use has to be replaced, at its own edge if no other one is better. */
  private isOutdated = false;
  private why = "";
  private nextAttempt = -Infinity;
  private failures = 0;
  private error: Failure | null = null;
  private outputs: Output[] = [];
  private decided = -Infinity;

  /**
   * `worksWhen`: what a publisher sends arrives once the session is connected; a viewer needs packets.
   * `canRenewToken`: a refused token may be followed by a better one.
   */
  constructor(private readonly options: { worksWhen: "connected" | "flowing"; canRenewToken: boolean }, private readonly random: () => number) {}

  handle(now: number, input: Input): void {
    if (this.phase === "closed") return;
    const session = "session" in input ? this.sessions.get(input.session) : undefined;
    if ("session" in input && !session) return;
    switch (input.on) {
      case "edges": this.setEdges(input.urls); break;
      case "connected": if (session!.state === "opening") this.enter(session!, "connected", now); break;
      case "flowing": if (session!.state !== "flowing") this.enter(session!, "flowing", now); break;
      case "silent": if (session!.state === "flowing") this.interrupt(now, input.session, session!, RESTART_MS[this.options.worksWhen]); break;
      case "restarted": Object.assign(session!, { restart: input.done ? "done" : "failed", since: now }); break;
      case "leaving": if (input.session === this.current) this.leave(session!.edge); break;
      case "ended": this.ended(now, input.session, session!, input.failure); break;
      case "network": this.network(now); break;
      case "renew": this.renew(); break;
      case "close": this.close(null); break;
      case "timer":
    }
    this.decide(now);
  }

  poll(): Output | null { return this.outputs.shift() ?? null; }

  /** When to handle `timer` at the latest. */
  due(): number {
    if (this.phase === "closed") return Infinity;
    const good = this.current === null ? Infinity : this.currentSince + GOOD_MS;
    const times = [...this.sessions.values()].map(({ state, since, restart, patience }) => {
      if (state === "opening") return since + CONNECT_MS;
      if (state === "connected") return since + SETTLE_MS;
      if (state === "silent") return since + (restart === "asked" ? patience : RECOVER_MS);
      return Infinity;
    });
    return Math.min(...[...times, good].filter((time) => time > this.decided), this.nextAttempt > this.decided ? this.nextAttempt : Infinity);
  }

  private setEdges(urls: readonly string[]): void {
    if (!this.selector.setEdges(urls)) return;
    // Another edge is the best one now.
    this.isMoving = this.current !== null;
    this.why = "";
    this.nextAttempt = -Infinity;
  }

  /** The next session is opened at another edge than this one, if there is one. */
  private leave(edge: string): void {
    if (this.isMoving || this.selector.all.length < 2) return;
    this.isMoving = true;
    this.why = "the edge is shutting down";
    this.selector.selectAfter(edge);
    this.nextAttempt = -Infinity;
  }

  private renew(): void {
    for (const id of [...this.sessions.keys()]) if (id !== this.current) this.drop(id);
    this.isMoving = this.isOutdated = this.current !== null;
    this.why = "";
    this.nextAttempt = -Infinity;
  }

  private interrupt(now: number, id: number, session: Session, patience: number): void {
    this.enter(session, "silent", now);
    Object.assign(session, { restart: "asked", patience });
    if (id === this.current) this.why = "no data";
    this.outputs.push({ do: "restart", session: id });
  }

  private network(now: number): void {
    this.nextAttempt = -Infinity;
    for (const [id, session] of this.sessions) {
      if (session.state !== "opening" && session.restart !== "asked") this.interrupt(now, id, session, NETWORK_MS);
    }
  }

  private ended(now: number, id: number, session: Session, failure: Failure): void {
    this.sessions.delete(id);
    this.outputs.push({ do: "close", session: id });
    const { status } = failure;
    const isDenied = status === 401 || status === 403;
    // What one edge cannot take no other can. Somebody else's stream is taken over only by who had it.
    const isHopeless = (isDenied && !this.options.canRenewToken) || status === 406 || status === 415 || (status === 409 && this.phase === "connecting");
    if (isHopeless || isFinal(failure.code)) return this.close(failure);
    if (id === this.current) {
      this.current = null;
      this.error = failure;
      this.why = failure.message;
      if (now - this.currentSince < GOOD_MS) return this.failed(now, session.edge, failure);
      this.selector.selectAfter(session.edge);
      this.nextAttempt = -Infinity;
    } else this.failed(now, session.edge, failure);
  }

  /** An attempt at an edge failed: when the next one is tried depends on how many did. */
  private failed(now: number, edge: string, failure: Failure): void {
    this.selector.select(edge);
    const pause = this.selector.failed(this.random());
    this.failures += 1;
    const isRoundOver = this.failures >= this.selector.all.length;
    this.nextAttempt = now + Math.max(pause, isRoundOver ? Math.min(failure.retryMs ?? 0, MAX_PAUSE_MS) : 0);
    if (isFull(failure.code)) this.nextAttempt = now + fullPause(this.random());
    this.error = failure;
    if ((isRoundOver || isFull(failure.code)) && this.current === null) this.tell(this.phase);
  }

  private decide(now: number): void {
    if (this.phase === "closed") return;
    this.decided = now;
    for (const [id, session] of [...this.sessions]) {
      if (session.state === "opening" && now - session.since >= CONNECT_MS) {
        this.ended(now, id, session, { status: 0, code: "blocked", message: `could not establish a media connection to ${session.edge}: UDP and TCP are blocked` });
      }
    }
    const isNew = this.choose(now);
    if (this.current !== null && now - this.currentSince >= GOOD_MS) {
      this.failures = 0;
      this.selector.succeeded();
    }
    const current = this.current === null ? undefined : this.sessions.get(this.current);
    const needed = current === undefined || this.isMoving || this.isLost(now, current);
    if (!needed) {
      for (const id of [...this.sessions.keys()]) if (id !== this.current) this.drop(id);
    } else if (now >= this.nextAttempt && this.sessions.size < MAX_SESSIONS) this.open(now, current);
    const phase = current?.state === "flowing" || current?.state === "connected" ? "open" : this.phase === "connecting" ? "connecting" : "reconnecting";
    if (isNew || phase !== this.phase) this.tell(phase);
  }

  /** Uses the newest session that works better than the present one, if there is one. */
  private choose(now: number): boolean {
    const current = this.current === null ? undefined : this.sessions.get(this.current);
    const works = (session: Session) => session.state === "flowing" || (session.state === "connected" && (
      this.options.worksWhen === "connected" || current === undefined || (current.state !== "flowing" && now - session.since >= SETTLE_MS)));
    if (current?.state === "silent" && current.restart === "done" && [...this.sessions.values()].some((it) => it !== current && it.state === "connected" && now - it.since >= SETTLE_MS)) {
      // The edge answers, and no other one has more: nothing is wrong with this session.
      this.enter(current, "connected", now);
      return false;
    }
    const better = [...this.sessions].reverse().find(([id, session]) => id !== this.current && works(session));
    if (!better || (current?.state === "flowing" && !this.isMoving)) return false;
    const [id, { edge }] = better;
    this.current = id;
    this.currentSince = now;
    this.isMoving = this.isOutdated = false;
    this.error = null;
    this.nextAttempt = -Infinity;
    this.selector.select(edge);
    this.outputs.push({ do: "use", session: id, why: this.why });
    for (const other of [...this.sessions.keys()]) if (other !== id) this.drop(other);
    return true;
  }

  /** Whether a session needs another one beside it. */
  private isLost(now: number, { state, since, restart, patience }: Session): boolean {
    if (state !== "silent") return false;
    return restart === "failed" || now - since >= (restart === "asked" ? patience : RECOVER_MS);
  }

  private open(now: number, current: Session | undefined): void {
    const isTried = (edge: string | null) => [...this.sessions].some(([id, session]) => id !== this.current && session.edge === edge);
    if (current && !this.isMoving && this.selector.current() === current.edge) this.selector.selectAfter(current.edge);
    for (let i = 0; i < this.selector.all.length && isTried(this.selector.current()); i++) this.selector.selectAfter(this.selector.current()!);
    const edge = this.selector.current();
    if (edge === null || isTried(edge)) return;
    // No other edge took it: it stays where it works.
    if (this.isMoving && !this.isOutdated && edge === current?.edge && !this.isLost(now, current)) {
      this.isMoving = false;
      return;
    }
    const id = ++this.last;
    this.sessions.set(id, { edge, state: "opening", since: now, restart: "none", patience: 0 });
    this.nextAttempt = now + STAGGER_MS;
    this.outputs.push({ do: "open", session: id, edge });
  }

  private enter(session: Session, state: Session["state"], now: number): void {
    Object.assign(session, { state, since: now, restart: "none" });
  }

  private drop(id: number): void {
    this.sessions.delete(id);
    this.outputs.push({ do: "close", session: id });
  }

  private close(error: Failure | null): void {
    for (const id of [...this.sessions.keys()]) this.drop(id);
    this.current = null;
    this.error = error;
    this.tell("closed");
  }

  private tell(phase: SessionsPhase): void {
    this.phase = phase;
    this.outputs.push({ do: "tell", phase, error: phase === "open" ? null : this.error });
  }
}
