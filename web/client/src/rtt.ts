// Estimates the round-trip time (RTT) to the edges, and scales time limits with it. Pure: durations are arguments, in ms.

import { timeoutSignal } from "./abort.js";

/** The highest estimate. Longer waits come from a failure or a suspended device, not from distance. */
export const MAX_RTT_MS = 2_000;
/** The weights of a sample. The estimate rises faster than it falls, because a limit that is too short does more harm. */
const RISE = 1 / 2;
const FALL = 1 / 4;
/** The estimate after a timeout is at least this. */
const MIN_BACKOFF_MS = 100;

export class Rtt {
  private estimate = 0;
  private isMeasured = false;

  /** The estimate; 0 before the first sample. */
  get ms(): number { return Math.round(this.estimate); }

  /** The time limit for something that takes up to `baseMs` next to the edge, and needs `roundTrips`. */
  limit(baseMs: number, roundTrips: number): number { return baseMs + roundTrips * this.ms; }

  /**
   * An exchange took `elapsedMs`, and between one and `maxRoundTrips` round trips: browsers do not reveal whether a request
   * needed a new connection or a preflight. It changes only an estimate that it contradicts.
   */
  sample(elapsedMs: number, maxRoundTrips = 1): void {
    const rtt = Math.min(Math.max(this.estimate, elapsedMs / maxRoundTrips), elapsedMs, MAX_RTT_MS);
    this.estimate += (rtt - this.estimate) * (!this.isMeasured ? 1 : rtt > this.estimate ? RISE : FALL);
    this.isMeasured = true;
  }

  /** No connection opened in time. Doubles the estimate until the next sample (RFC 6298 §5.5), which it may be preventing. */
  backOff(): void {
    this.estimate = Math.min(Math.max(2 * this.estimate, MIN_BACKOFF_MS), MAX_RTT_MS);
    this.isMeasured = false;
  }
}

/** The most round trips of an HTTP request: TCP, TLS, a CORS preflight, and the request itself. */
export const REQUEST_ROUND_TRIPS = 4;

/** The estimate that all connections share, as they share the last mile. */
export const rtt = new Rtt();

/** Aborts an HTTP request that would take up to `baseMs` next to the edge. */
export const requestTimeout = (baseMs: number) => timeoutSignal(rtt.limit(baseMs, REQUEST_ROUND_TRIPS));
