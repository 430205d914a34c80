// Decides at which edge a stream is published or watched over WebRTC, and when. Pure: time and randomness are
// arguments, in ms and 0..1.
//
// Contract: `handle` an input, then perform the outputs from `poll` until it returns null, and handle `timer` at `due()`.
//
// Make before break: while the session in use is silent, or its edge is about to stop, another one is opened beside it,
// and the old one is closed when the new one works. A silent session gets new ICE credentials first: a phone that went
// from Wi-Fi to mobile data goes on in the same session.
//
// An offer takes the stream when it is answered, unless the publisher's edge confirms in time that the stream is live. So a
// publisher never closes a session in favour of one that was answered before it.
//
// `Rtt` extends each time limit below by the round trips that it covers.

import { EdgeSelector, MAX_PAUSE_MS } from "../edge-selector.js";
import { isEarly, isFinal, isTemporary, refusalPause } from "../refusals.js";
import { REQUEST_ROUND_TRIPS, Rtt } from "../rtt.js";
import type { Refusal } from "./signalling.js";

/** An attempt that is not connected by then is given up. ICE tries UDP first, then TCP. */
export const CONNECT_MS = 6_000;
/**
 * After an answer, ICE gets this long before WebRTC seems blocked, and twice the time that the offer and its answer took: ICE-TCP
 * needs two round trips, and a device that creates an offer slowly also applies the answer slowly.
 */
export const REACH_MS = 300;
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
/** From an edge's answer to a connection: ICE, its nomination, and two for DTLS. */
const HANDSHAKE_ROUND_TRIPS = 4;
const SETUP_ROUND_TRIPS = REQUEST_ROUND_TRIPS + HANDSHAKE_ROUND_TRIPS;
/** A timer that is this late shows that the device was suspended. */
const SUSPENDED_MS = 2_000;
/** Most sessions at once, that in use included. */
const MAX_SESSIONS = 3;

export type SessionsPhase = "connecting" | "open" | "reconnecting" | "closed";
/** An error that ends the sessions, or why there is none yet. */
export type Failure = Refusal;

export type Input =
  | { on: "edges"; urls: readonly string[] }
  /** The edge has accepted the offer. */
  | { on: "answered"; session: number }
  /** ICE has found a path to the edge. */
  | { on: "reached"; session: number }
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
  /** The position of its answer among all answers; Infinity until it has one. */
  answer: number;
  /** Whether the network has changed, or the device was suspended, since it was opened. */
  isDisturbed: boolean;
}

export class Sessions {
  phase: SessionsPhase = "connecting";
  private readonly selector = new EdgeSelector();
  private readonly sessions = new Map<number, Session>();
  private current: number | null = null;
  /** Since when it is in use. */
  private currentSince = 0;
  private last = 0;
  private answers = 0;
  /** Whether WebRTC packets have reached an edge from the present network. */
  private hasReached = false;
  private reachBy = Infinity;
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
  /** `due()` as of the last decision. */
  private wakeAt = Infinity;

  /**
   * `worksWhen`: what a publisher sends arrives once the session is connected; a viewer needs packets.
   * `canRenewToken`: a refused token may be followed by a better one.
   */
  constructor(private readonly options: { worksWhen: "connected" | "flowing"; canRenewToken: boolean }, private readonly random: () => number, private readonly rtt = new Rtt()) {}

  handle(now: number, input: Input): void {
    if (this.phase === "closed") return;
    const session = "session" in input ? this.sessions.get(input.session) : undefined;
    if ("session" in input && !session) return;
    if (now - this.wakeAt >= SUSPENDED_MS) this.disturb();
    switch (input.on) {
      case "edges": this.setEdges(input.urls); break;
      case "answered": this.answered(now, session!); break;
      case "reached": this.reached(now, session!); break;
      case "connected": if (session!.state === "opening") this.enter(session!, "connected", now); break;
      case "flowing": if (session!.state !== "flowing") this.enter(session!, "flowing", now); break;
      case "silent": if (session!.state === "flowing") this.interrupt(now, input.session, session!, this.rtt.limit(RESTART_MS[this.options.worksWhen], REQUEST_ROUND_TRIPS)); break;
      case "restarted": Object.assign(session!, { restart: input.done ? "done" : "failed", since: now }); break;
      case "leaving": if (input.session === this.current) this.leave(session!.edge); break;
      case "ended": this.ended(now, input.session, session!, input.failure); break;
      case "network": this.network(now); break;
      case "renew": this.renew(); break;
      case "close": this.close(null); break;
      case "timer":
    }
    this.decide(now);
    this.wakeAt = this.due();
  }

  poll(): Output | null { return this.outputs.shift() ?? null; }

  /** An edge has answered over HTTP, but ICE has not reached any in time. The attempts continue. */
  get seemsBlocked(): boolean { return this.decided >= this.reachBy; }

  /** When to handle `timer` at the latest. */
  due(): number {
    if (this.phase === "closed") return Infinity;
    const good = this.current === null ? Infinity : this.currentSince + GOOD_MS;
    const times = [...this.sessions.values()].map(({ state, since, restart, patience }) => {
      if (state === "opening") return since + this.connectMs;
      if (state === "connected") return since + this.settleMs;
      if (state === "silent") return since + (restart === "asked" ? patience : this.recoverMs);
      return Infinity;
    });
    return Math.min(...[...times, good, this.reachBy].filter((time) => time > this.decided), this.nextAttempt > this.decided ? this.nextAttempt : Infinity);
  }

  private get connectMs(): number { return this.rtt.limit(CONNECT_MS, SETUP_ROUND_TRIPS); }
  private get settleMs(): number { return this.rtt.limit(SETTLE_MS, 1); }
  private get recoverMs(): number { return this.rtt.limit(RECOVER_MS, 2); }

  /** The edge is alive, so the next one waits until this one has had time to connect. */
  private answered(now: number, session: Session): void {
    session.answer = ++this.answers;
    const reachBy = now + REACH_MS + 2 * (now - session.since);
    if (this.phase === "connecting" && !this.hasReached) this.reachBy = Math.min(this.reachBy, reachBy);
    // A link that fades passes no answer either. When it returns, the silent session gets time to recover.
    if (this.phase === "reconnecting") this.reachBy = Math.min(this.reachBy, reachBy + this.recoverMs);
    this.nextAttempt = Math.max(this.nextAttempt, now + this.rtt.limit(STAGGER_MS, HANDSHAKE_ROUND_TRIPS));
  }

  /** DTLS gets a time limit of its own: with packet loss it takes seconds. */
  private reached(now: number, session: Session): void {
    this.hasReached = true;
    this.reachBy = Infinity;
    if (session.state === "opening") session.since = now;
  }

  private disturb(): void { for (const session of this.sessions.values()) session.isDisturbed = true; }

  /** Why an attempt has not connected. The network blocks WebRTC only if HTTP passed while no WebRTC packet ever did. */
  private diagnose({ edge, answer, isDisturbed }: Session): Failure {
    if (answer === Infinity) return { status: 0, code: "no_answer", message: `no response from ${edge}` };
    const message = `could not establish a media connection to ${edge}`;
    if (this.hasReached || isDisturbed) return { status: 0, code: "connection_lost", message };
    return { status: 0, code: "blocked", message: `${message}: UDP and TCP are blocked` };
  }

  /** Whether a publisher's session may have taken the stream from the one in use. */
  private supersedes(session: Session): boolean {
    const current = this.current === null ? undefined : this.sessions.get(this.current);
    return this.options.worksWhen === "connected" && current !== undefined && session.answer > current.answer;
  }

  /** Closes the sessions that the one in use makes unnecessary. */
  private dropOthers(): void {
    for (const [id, session] of [...this.sessions]) if (id !== this.current && !this.supersedes(session)) this.drop(id);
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
    this.hasReached = false;
    this.disturb();
    this.nextAttempt = -Infinity;
    for (const [id, session] of this.sessions) {
      if (session.state !== "opening" && session.restart !== "asked") this.interrupt(now, id, session, this.rtt.limit(NETWORK_MS, REQUEST_ROUND_TRIPS));
    }
  }

  private ended(now: number, id: number, session: Session, failure: Failure): void {
    this.sessions.delete(id);
    this.outputs.push({ do: "close", session: id });
    const { status } = failure;
    const isDenied = (status === 401 || status === 403) && !isEarly(failure.code);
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
    } else this.failed(now, session.edge, session.state === "opening" && failure.code === "connection_lost" ? this.diagnose(session) : failure);
  }

  /** An attempt at an edge failed: when the next one is tried depends on how many did. */
  private failed(now: number, edge: string, failure: Failure): void {
    this.selector.select(edge);
    const pause = this.selector.failed(this.random());
    this.failures += 1;
    const isRoundOver = this.failures >= this.selector.all.length;
    this.nextAttempt = now + Math.max(pause, isRoundOver ? Math.min(failure.retryMs ?? 0, MAX_PAUSE_MS) : 0);
    if (isTemporary(failure.code)) this.nextAttempt = now + refusalPause(failure, this.random());
    this.error = failure;
    if ((isRoundOver || isTemporary(failure.code)) && this.current === null) this.tell(this.phase);
  }

  private decide(now: number): void {
    if (this.phase === "closed") return;
    this.decided = now;
    for (const [id, session] of [...this.sessions]) {
      if (session.state === "opening" && now - session.since >= this.connectMs) this.ended(now, id, session, this.diagnose(session));
    }
    const isNew = this.choose(now);
    if (this.current !== null && now - this.currentSince >= GOOD_MS) {
      this.failures = 0;
      this.selector.succeeded();
    }
    const current = this.current === null ? undefined : this.sessions.get(this.current);
    const needed = current === undefined || this.isMoving || this.isLost(now, current);
    if (!needed) {
      this.dropOthers();
      // An attempt that was kept may have failed since.
      this.selector.select(current.edge);
    } else if (now >= this.nextAttempt && this.sessions.size < MAX_SESSIONS) this.open(now, current);
    const phase = current?.state === "flowing" || current?.state === "connected" ? "open" : this.phase === "connecting" ? "connecting" : "reconnecting";
    if (phase === "open") this.reachBy = Infinity;
    if (isNew || phase !== this.phase) this.tell(phase);
  }

  /** Uses the newest session that works better than the present one, if there is one. */
  private choose(now: number): boolean {
    const current = this.current === null ? undefined : this.sessions.get(this.current);
    const works = (session: Session) => session.state === "flowing" || (session.state === "connected" && (
      this.options.worksWhen === "connected" || current === undefined || (current.state !== "flowing" && now - session.since >= this.settleMs)));
    if (current?.state === "silent" && current.restart === "done" && [...this.sessions.values()].some((it) => it !== current && it.state === "connected" && now - it.since >= this.settleMs)) {
      // The edge answers, and no other one has more: nothing is wrong with this session.
      this.enter(current, "connected", now);
      return false;
    }
    const better = [...this.sessions].reverse().find(([id, session]) => id !== this.current && works(session));
    if (!better || (current?.state === "flowing" && !this.isMoving && !this.supersedes(better[1]))) return false;
    const [id, { edge }] = better;
    this.current = id;
    this.currentSince = now;
    this.isMoving = this.isOutdated = false;
    this.error = null;
    this.nextAttempt = -Infinity;
    this.selector.select(edge);
    this.outputs.push({ do: "use", session: id, why: this.why });
    this.dropOthers();
    return true;
  }

  /** Whether a session needs another one beside it. */
  private isLost(now: number, { state, since, restart, patience }: Session): boolean {
    if (state !== "silent") return false;
    return restart === "failed" || now - since >= (restart === "asked" ? patience : this.recoverMs);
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
    this.sessions.set(id, { edge, state: "opening", since: now, restart: "none", patience: 0, answer: Infinity, isDisturbed: false });
    this.nextAttempt = now + this.rtt.limit(STAGGER_MS, REQUEST_ROUND_TRIPS);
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
