// Decides which edge the player uses. Pure: time is an argument, in ms.
//
// Contract: report events (`setEdges`, `received`, `lost`, `probed`), then perform the actions from
// `poll` until it returns null, and poll again at `due()`.
//
// Make before break: another edge is connected in parallel with the one in use, which is dropped
// when the other has delivered newer media. The first to deliver wins, even the old one if it
// recovers.

import { REQUEST_ROUND_TRIPS, Rtt } from "../rtt.js";

/**
 * After this long without media another edge is tried. Fragments arrive about every 20 ms.
 * Rerouting inside the backbone takes 100 to 300 ms and should not make viewers switch edges.
 */
export const SILENCE_MS = 450;
/** The pause before the next edge is tried in parallel with one that has not delivered (compare RFC 8305 §5). */
export const STAGGER_MS = 500;
/** An attempt that has not delivered by then is dropped. An edge that has to subscribe first needs two round trips of the path. */
export const ATTEMPT_MS = 3_000;
/** Extends these limits on a narrow link, where a second connection would slow down the first. */
export const NARROW_SLACK_MS = 1_500;
/** Most parallel attempts, not counting the edge in use. */
export const MAX_ATTEMPTS = 2;
/** The least time between two attempts at the same edge. */
export const RETRY_MS = 1_000;
/** A connection without media for this long is replaced: the connection itself may be broken. */
export const STALE_MS = 6_000;
/**
 * A failed edge is tried last for this long; doubled with each further failure, up to
 * MAX_PENALTY_MS; forgotten after GOOD_MS of delivering.
 */
export const PENALTY_MS = 5_000;
export const MAX_PENALTY_MS = 300_000;
export const GOOD_MS = 60_000;
/**
 * How often the preferred edge is probed while another one is used. The player returns to it once
 * it has been healthy for RETURN_MS and for as long as its penalty.
 */
export const PROBE_MS = 2_000;
export const RETURN_MS = 10_000;

export type Action =
  | { do: "connect"; edge: string }
  /** Close the connection to an edge. */
  | { do: "drop"; edge: string }
  /** Show this edge's media from now on, and close all other connections. */
  | { do: "use"; edge: string; from: string | null; why: string }
  /** Check whether an edge is healthy; report it with `probed`. */
  | { do: "probe"; edge: string };

interface Attempt { since: number; why: string }
interface Failure { penalty: number; until: number; deliveringSince: number | null }

const RECOVERED = "recovered";
const CHOSEN = "selected";

export class Failover {
  /** Added to the time limits. Poll after changing it. */
  slackMs = 0;
  private edges: string[] = [];
  private preferred: string | null = null;
  private active: string | null = null;
  /** Why the connection to the edge in use ended; null while it is open. */
  private lostReason: string | null = null;
  private lastReceived = 0;
  private polled = 0;
  private attempts = new Map<string, Attempt>();
  private tried = new Map<string, number>();
  private failures = new Map<string, Failure>();
  private probeAt = 0;
  private healthySince: number | null = null;
  private actions: Action[] = [];

  constructor(private readonly rtt = new Rtt()) {}

  /** TCP delivers nothing while it repairs a loss. */
  private get silenceMs(): number { return this.rtt.limit(SILENCE_MS + this.slackMs, 2); }
  private get staggerMs(): number { return this.rtt.limit(STAGGER_MS + this.slackMs, REQUEST_ROUND_TRIPS); }
  /** After the request, a key frame must pass through TCP's slow start. */
  private get attemptMs(): number { return this.rtt.limit(ATTEMPT_MS + this.slackMs, 2 * REQUEST_ROUND_TRIPS); }

  /** The edge in use. */
  get edge(): string | null { return this.active; }

  /** Sets the available edges: the preferred one, and the others, best first. */
  setEdges(now: number, preferred: string, others: string[]): void {
    this.edges = [preferred, ...others.filter((edge) => edge !== preferred)];
    for (const edge of [...this.attempts.keys()]) if (!this.edges.includes(edge)) this.drop(edge);
    if (preferred === this.preferred) return;
    this.preferred = preferred;
    this.resetProbes(now);
    for (const edge of [...this.attempts.keys()]) this.drop(edge);
    if (this.active === preferred && this.lostReason === null) return;
    // The user chose this edge: earlier failures do not count.
    this.failures.delete(preferred);
    this.attempt(now, preferred, CHOSEN);
  }

  /** Starts anew, for another stream or none. Failures of edges are remembered. */
  reset(): void {
    this.edges = [];
    this.preferred = this.active = this.lostReason = null;
    this.attempts.clear();
    this.tried.clear();
    this.actions = [];
  }

  /** Media arrived from an edge; `newer`: later than that of the edge in use. */
  received(now: number, edge: string, newer: boolean): void {
    if (edge === this.active && this.lostReason === null) {
      this.lastReceived = now;
      const failure = this.failures.get(edge);
      if (failure && now - (failure.deliveringSince ??= now) >= GOOD_MS) this.failures.delete(edge);
      return;
    }
    const attempt = this.attempts.get(edge);
    if (!attempt || !newer) return;
    const from = this.active;
    const wasNeeded = attempt.why !== RECOVERED && attempt.why !== CHOSEN;
    if (wasNeeded && from !== null && from !== edge && this.lostReason === null) this.fail(now, from);
    this.attempts.clear();
    this.active = edge;
    this.lostReason = null;
    this.lastReceived = now;
    this.resetProbes(now);
    this.actions = [{ do: "use", edge, from, why: from === null ? "" : attempt.why }];
  }

  /** A connection was refused or lost. */
  lost(now: number, edge: string, why: string): void {
    if (this.attempts.delete(edge)) this.fail(now, edge);
    else if (edge === this.active && this.lostReason === null) {
      this.fail(now, edge);
      this.lostReason = why;
    }
  }

  /** The result of a probe. */
  probed(now: number, edge: string, is: boolean): void {
    if (edge !== this.preferred || edge === this.active) return;
    this.healthySince = is ? this.healthySince ?? now : null;
  }

  poll(now: number): Action | null {
    this.dropAttempts(now);
    if (this.isSilent(now)) this.tryNext(now);
    else this.returnToPreferred(now);
    return this.actions.shift() ?? null;
  }

  /** When to poll again at the latest. */
  due(): number {
    const times = [...this.attempts.values()].flatMap(({ since }) => [since + this.staggerMs, since + this.attemptMs]);
    if (this.active !== null && this.lostReason === null) times.push(this.lastReceived + this.silenceMs, this.lastReceived + this.rtt.limit(STALE_MS, 2));
    else times.push(...this.edges.map((edge) => (this.tried.get(edge) ?? 0) + RETRY_MS));
    if (this.active !== this.preferred) times.push(this.probeAt);
    return Math.min(...times.filter((time) => time > this.polled), Infinity);
  }

  /** Drops attempts that took too long or are no longer needed, and a connection without media. */
  private dropAttempts(now: number): void {
    this.polled = now;
    const isSilent = this.isSilent(now);
    for (const [edge, { since, why }] of [...this.attempts]) {
      const voluntary = why === RECOVERED || why === CHOSEN;
      if (!isSilent && !voluntary) this.drop(edge);
      else if (now - since >= this.attemptMs) {
        this.drop(edge);
        // If no edge delivers, it is not this edge's failure.
        if (this.active === null || !isSilent) this.fail(now, edge);
      }
    }
    if (this.active !== null && this.lostReason === null && now - this.lastReceived >= this.rtt.limit(STALE_MS, 2)) {
      this.lostReason = `no data for ${Math.round(now - this.lastReceived)} ms`;
      this.actions.push({ do: "drop", edge: this.active });
    }
  }

  /** No media arrives: tries the best edge that is not being tried, recently failed ones last. */
  private tryNext(now: number): void {
    const newest = Math.max(-Infinity, ...[...this.attempts.values()].map(({ since }) => since));
    if (this.attempts.size >= MAX_ATTEMPTS || now - newest < this.staggerMs) return;
    const tried = (edge: string) => this.tried.get(edge) ?? -Infinity;
    const until = (edge: string) => {
      const failure = this.failures.get(edge);
      return failure && failure.until > now ? failure.until : 0;
    };
    const [best] = this.edges
      .filter((edge) => !this.attempts.has(edge) && now - tried(edge) >= RETRY_MS)
      .filter((edge) => edge !== this.active || this.lostReason !== null)
      .sort((a, b) => until(a) - until(b) || Math.sign(tried(a) - tried(b)) || 0);
    if (best !== undefined) this.attempt(now, best, this.lostReason ?? `no data for ${Math.round(now - this.lastReceived)} ms`);
  }

  /** Returns to the preferred edge once it has been healthy for long enough. */
  private returnToPreferred(now: number): void {
    const preferred = this.preferred;
    if (preferred === null || this.active === preferred) return;
    if (now >= this.probeAt) {
      this.probeAt = now + PROBE_MS;
      this.actions.push({ do: "probe", edge: preferred });
    }
    const required = Math.max(RETURN_MS, this.failures.get(preferred)?.penalty ?? 0);
    if (this.healthySince === null || now - this.healthySince < required || this.attempts.size) return;
    this.healthySince = null;
    this.attempt(now, preferred, RECOVERED);
  }

  private resetProbes(now: number): void {
    this.healthySince = null;
    this.probeAt = now + PROBE_MS;
  }

  private isSilent(now: number): boolean {
    return this.preferred !== null && (this.active === null || this.lostReason !== null || now - this.lastReceived >= this.silenceMs);
  }

  private attempt(now: number, edge: string, why: string): void {
    this.attempts.set(edge, { since: now, why });
    this.tried.set(edge, now);
    this.actions.push({ do: "connect", edge });
  }

  private drop(edge: string): void {
    if (this.attempts.delete(edge)) this.actions.push({ do: "drop", edge });
  }

  private fail(now: number, edge: string): void {
    const known = this.failures.get(edge);
    const penalty = Math.min(known ? known.penalty * 2 : PENALTY_MS, MAX_PENALTY_MS);
    this.failures.set(edge, { penalty, until: now + penalty, deliveringSince: null });
  }
}
