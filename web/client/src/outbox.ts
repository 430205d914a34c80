// Published messages without an answer. Pure.
//
// Contract: a message gets its number `n` when it is first sent, and keeps it. Unanswered messages
// are sent again on the next connection, in order; the room repeats its first answer to those it
// has already. The room waits for each number, so one that will never be used (an edge that is gone
// refused its message) is filled with a message that every room refuses.

import { LongspanError } from "./error.js";
import { isTooDeep, MAX_DEPTH, MAX_MESSAGE, type FromEdge, type Limits, type Message } from "./wire.js";

/** Maximum number of unacknowledged messages. Beyond it, `publish` rejects with `queue_full`. */
export const MAX_QUEUED = 1_000;
/** Maximum total size of unacknowledged messages, in bytes of JSON. Beyond it, `publish` rejects with `queue_full`. */
export const MAX_QUEUED_BYTES = 4 << 20;
/** The pause before temporarily refused messages are sent again, and the longest; doubled each time. */
const RETRY_MS = 500;
const MAX_RETRY_MS = 5_000;
/** Most unused numbers that are filled; with more of them a new session is started. */
const MAX_UNUSED = 1_000;
/** A revision that no key can have (2^53 - 1), for messages that fill unused numbers. */
const IMPOSSIBLE_REVISION = Number.MAX_SAFE_INTEGER;

/** Errors that are temporary. All others are final. */
const TEMPORARY = new Set(["unavailable", "busy", "rate_limited", "room_rate_limited", "too_many_unanswered"]);

/** The outcome of a message. */
export type Settled = { id: number } & ({ seq: number | undefined } | { error: LongspanError });

/** What to do after an error. */
export type Verdict =
  | "goes on"
  /** It does not belong to a pending message. */
  | "not ours"
  /** The room waits for a number, and only the next welcome says for which. */
  | "reconnect"
  /** The session has expired. */
  | "renew";

interface Item {
  id: number;
  message: Message;
  bytes: number;
  /** The message's number; 0 before it is sent. */
  n: number;
  /** Sent on this connection, without an answer yet. */
  isInFlight: boolean;
  /** The last temporary error. */
  temporaryError: LongspanError | null;
  /** Refused once with `n_jumped`; the second time a new session is started. */
  hasJumped: boolean;
}

export class Outbox {
  private items: Item[] = [];
  private bytes = 0;
  /** The highest number used. */
  private n = 0;
  /** The highest number known to be committed. */
  private committed = 0;
  /** Unused numbers that the room may wait for, in rising order. */
  private unusedNumbers: number[] = [];
  /** Unused numbers that were filled on this connection, without an answer yet. */
  private readonly fillers = new Set<number>();
  private limits: Limits | null = null;
  private tokens = 0;
  private refilledAt = 0;
  private retryAt = 0;
  private retries = 0;

  get length(): number { return this.items.length; }
  /** Whether no number was used yet. */
  get isFresh(): boolean { return this.n === 0; }

  /** Queues a message, or returns why not. */
  push(id: number, message: Message): LongspanError | null {
    const { topic, class: kind, key, if: revision, body } = message;
    let json: string;
    try {
      json = JSON.stringify({ topic, class: kind, key, if: revision, body: body ?? null });
    } catch (error) {
      return new LongspanError("invalid_body", `body is not JSON-serializable: ${(error as Error).message}`);
    }
    // A copy: the caller may change the message before it is sent.
    const copy = JSON.parse(json) as Message;
    if (isTooDeep(copy.body)) return new LongspanError("invalid_body", `body is nested more than ${MAX_DEPTH} levels deep`, MAX_DEPTH);
    // With the fields `t` and `n`.
    const bytes = new TextEncoder().encode(json).length + 40;
    // Sent, it would close the connection at each edge.
    if (bytes > MAX_MESSAGE) return new LongspanError("too_long", `the message is ${bytes} bytes; the limit is ${MAX_MESSAGE}`, MAX_MESSAGE);
    if (this.items.length >= MAX_QUEUED) return new LongspanError("queue_full", `the send queue is full (limit: ${MAX_QUEUED} messages)`, MAX_QUEUED);
    if (this.bytes + bytes > MAX_QUEUED_BYTES) {
      return new LongspanError("queue_full", `the send queue is full (limit: ${MAX_QUEUED_BYTES} bytes)`, MAX_QUEUED_BYTES);
    }
    this.bytes += bytes;
    this.items.push({ id, message: copy, bytes, n: 0, isInFlight: false, temporaryError: null, hasJumped: false });
    return null;
  }

  /**
   * A connection was welcomed, and the room holds the session's numbers up to `held`. Returns false
   * if too many numbers are unaccounted for.
   */
  begin(now: number, held: number, limits: Limits): boolean {
    const known = Math.max(held, this.committed);
    this.n = Math.max(this.n, known);
    if (this.n - known > MAX_UNUSED + this.items.length) return false;
    const used = new Set(this.items.map(({ n }) => n));
    this.unusedNumbers = [];
    for (let n = known + 1; n <= this.n; n++) if (!used.has(n)) this.unusedNumbers.push(n);
    this.fillers.clear();
    for (const item of this.items) item.isInFlight = false;
    [this.limits, this.tokens, this.refilledAt, this.retryAt, this.retries] = [limits, burst(limits), now, 0, 0];
    return true;
  }

  /** The connection has ended. */
  end(): void { this.limits = null; }

  /** The next message to send now, or null. */
  next(now: number): string | null {
    if (this.limits === null || now < this.retryAt) return null;
    const item = this.items.find(({ isInFlight }) => !isInFlight);
    if (!item || this.inFlight() >= window(this.limits) || !this.takeToken(now)) return null;
    const n = item.n || this.n + 1;
    const unused = this.unusedNumbers[0] ?? Infinity;
    if (unused < n) {
      this.fillers.add(unused);
      this.unusedNumbers.shift();
      return JSON.stringify({ t: "pub", n: unused, topic: item.message.topic, class: "state", key: "-", if: IMPOSSIBLE_REVISION, body: null });
    }
    item.n = n;
    item.isInFlight = true;
    this.n = Math.max(this.n, n);
    return JSON.stringify({ t: "pub", n, ...item.message });
  }

  /** When to call `next` again if no answer arrives before. */
  due(): number {
    if (this.limits === null || !this.items.some(({ isInFlight }) => !isInFlight) || this.inFlight() >= window(this.limits)) return Infinity;
    const wait = Math.ceil(Math.max(0, 1 - this.tokens) * 1_000 / ratePerSecond(this.limits)) + 1;
    return Math.max(this.retryAt, this.refilledAt + wait);
  }

  /** Another message was sent that counts towards the edge's rate limit. */
  countSent(): void { this.tokens -= 1; }

  ack(n: number, seq: number | undefined): Settled | null {
    this.fillers.delete(n);
    if (seq !== undefined) this.committed = Math.max(this.committed, n);
    this.retries = 0;
    const item = this.items.find((item) => item.n === n);
    return item ? this.settle(item, { seq }) : null;
  }

  refused(now: number, n: number, error: Extract<FromEdge, { t: "err" }>): { settled: Settled | null; verdict: Verdict } {
    if (error.error === "session_expired") return { settled: null, verdict: "renew" };
    const item = this.items.find((item) => item.n === n);
    if (!item) {
      if (!this.fillers.delete(n)) return { settled: null, verdict: "not ours" };
      if (TEMPORARY.has(error.error)) this.unusedNumbers = [...this.unusedNumbers, n].sort((a, b) => a - b);
      return { settled: null, verdict: "goes on" };
    }
    const failure = new LongspanError(error.error, error.message, error.limit, error.error === "n_reused");
    item.isInFlight = false;
    if (TEMPORARY.has(error.error)) {
      item.temporaryError = failure;
      if (now >= this.retryAt) {
        this.retryAt = now + Math.min(RETRY_MS * 2 ** this.retries, MAX_RETRY_MS);
        this.retries += 1;
      }
      return { settled: null, verdict: "goes on" };
    }
    if (error.error === "n_jumped") {
      const verdict = item.hasJumped ? "renew" : "reconnect";
      item.hasJumped = true;
      return { settled: null, verdict };
    }
    // An edge refused this message temporarily, and then gave up its number for later ones that
    // were already sent. So it is not committed: the room remembers the last 256 numbers, more than
    // can be in flight.
    const why = "an edge rejected the message and accepted later ones; publish it again";
    const final = error.error === "n_went_back" ? item.temporaryError ?? new LongspanError("passed_over", why) : failure;
    return { settled: this.settle(item, { error: final }), verdict: "goes on" };
  }

  /** The session has ended and numbers start anew. Whether messages that were sent are committed is unknown. */
  renew(code: string, why: string): Settled[] {
    const sent = this.items.filter(({ n }) => n > 0);
    this.n = this.committed = 0;
    this.end();
    const message = `${why}; the message may or may not have been committed`;
    return sent.map((item) => this.settle(item, { error: new LongspanError(code, message, undefined, true) }));
  }

  /** Fails all messages. */
  close(error: (isSent: boolean) => LongspanError): Settled[] {
    this.end();
    return [...this.items].map((item) => this.settle(item, { error: error(item.n > 0) }));
  }

  private settle(item: Item, how: { seq: number | undefined } | { error: LongspanError }): Settled {
    this.items.splice(this.items.indexOf(item), 1);
    this.bytes -= item.bytes;
    return { id: item.id, ...how };
  }

  private inFlight(): number {
    return this.fillers.size + this.items.reduce((sum, { isInFlight }) => sum + Number(isInFlight), 0);
  }

  /** Takes a token from the bucket, if there is one. */
  private takeToken(now: number): boolean {
    if (this.limits === null) return false;
    const tokens = this.tokens + Math.max(0, now - this.refilledAt) * ratePerSecond(this.limits) / 1_000;
    this.tokens = Math.min(tokens, burst(this.limits));
    this.refilledAt = now;
    if (this.tokens < 1) return false;
    this.tokens -= 1;
    return true;
  }
}

// Below the edge's limits, because a slow network delivers delayed messages all at once.
const ratePerSecond = ({ rate }: Limits) => Math.max(rate * 0.9, 0.1);
const burst = ({ burst }: Limits) => Math.max(burst / 2, 1);
const window = ({ unanswered, burst }: Limits) => Math.max(1, Math.floor(Math.min(unanswered, burst) / 2));
