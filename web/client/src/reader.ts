// What was received of the room: the position in its log, and the state there. Pure.
//
// Contract: call `begin` for each connection, then pass on its messages in order. Ordered messages
// are delivered exactly once and without gaps, except messages of class `state` whose key a later
// one writes: edges leave them out for a member that lags. Lost messages are reported as a `gap`,
// followed by the new state.

import { type Entry, type Ev, type FromEdge, type Resume, TOTALS } from "./wire.js";

/** Most messages held back while a state arrives in parts. An edge never sends more. */
const MAX_HELD = 4_096;

/** The events of the reader. */
export type ReaderEvent =
  /** A message was published in the room. */
  | ({ type: "ev" } & Ev)
  /** The state was replaced by a snapshot, on joining or after a gap. Read `client.state`. */
  | { type: "state"; seq: number; log: string }
  /** Messages `from` to `to` (inclusive) are no longer available; a `state` event follows. If `log` changed, `to` refers to the new log. */
  | { type: "gap"; from: number; to: number; log: string };

/** The edge broke the protocol; the connection is closed. */
export class ProtocolError extends Error {}

type Received<T extends FromEdge["t"]> = Extract<FromEdge, { t: T }>;

export class Reader {
  /** The newest message received. */
  seq = 0;
  /** The log that `seq` is from; null before the first state. */
  log: string | null = null;
  state: ReadonlyMap<string, Entry> = new Map();
  /** Counts changes of the log, after which `seq` starts anew. */
  logs = 0;
  private gap: Received<"gap"> | null = null;
  private loading: Map<string, Entry> | null = null;
  private pending: Ev[] = [];
  /** How many of the next messages the edge left out. */
  private skipped = 0;

  /** `isEager`: messages that arrive during the first state are delivered at once, and change `partial`. */
  constructor(private readonly isEager = false) {}

  /** Where to resume; undefined: start with the current state. */
  resume(): Resume | undefined {
    return this.log === null ? undefined : { seq: this.seq, log: this.log };
  }

  /** Whether the state is complete. */
  get isWhole(): boolean { return this.log !== null && this.loading === null && this.gap === null; }

  /** What has arrived of the first state, until that is complete. */
  get partial(): ReadonlyMap<string, Entry> | null { return this.log === null ? this.loading : null; }

  /** Messages are from a new connection from now on. */
  begin(welcome: Received<"welcome">): ReaderEvent[] {
    this.gap = this.loading = null;
    this.pending = [];
    this.skipped = 0;
    if (welcome.state !== undefined) return this.piece({ ...welcome, t: "state", state: welcome.state });
    if (this.log === null) throw new ProtocolError("welcome message has no state");
    return [];
  }

  missed(gap: Received<"gap">): ReaderEvent[] {
    // `seq` changes only with the complete state, so that a resume before that reports the gap
    // again.
    this.gap = gap;
    return [];
  }

  /** Takes a part of the state. */
  piece({ log, seq, state, more }: Received<"state">): ReaderEvent[] {
    const entries = this.loading ??= new Map();
    for (const [key, entry] of Object.entries(state)) entries.set(key, entry);
    if (more) return [];
    const { gap, pending } = this;
    this.gap = this.loading = null;
    this.pending = [];
    // During a move two connections overlap: the other one has brought newer messages already.
    if (log === this.log && seq < this.seq) return pending.flatMap((ev) => this.ordered(ev));
    if (this.log !== null && log !== this.log) this.logs += 1;
    const events: ReaderEvent[] = [];
    const areDelivered = this.isEager && this.log === null;
    if (gap && !(log === this.log && gap.to <= this.seq)) {
      events.push({ type: "gap", from: log === this.log ? Math.max(gap.from, this.seq + 1) : gap.from, to: gap.to, log });
    }
    [this.log, this.seq, this.state] = [log, seq, entries];
    events.push({ type: "state", seq, log });
    const later = pending.flatMap((ev) => this.ordered(ev));
    return areDelivered ? events : events.concat(later);
  }

  /** The edge left out `count` of the next messages. */
  skip(count: number): void {
    this.skipped = this.isWhole ? count : this.skipped + count;
  }

  take(ev: Ev): ReaderEvent[] {
    if (this.isWhole) return this.ordered(ev);
    if (this.pending.length >= MAX_HELD) throw new ProtocolError(`received ${MAX_HELD} messages before the state snapshot was complete`);
    this.pending.push(ev);
    if (!this.isEager || this.partial === null) return [];
    if (ev.class === "state" && ev.key !== undefined && ev.seq !== undefined) this.write(ev.key, ev, ev.seq, this.partial);
    return [{ type: "ev", ...ev }];
  }

  private ordered(ev: Ev): ReaderEvent[] {
    // The totals have no place in the log, but are read like a key.
    if (ev.key === TOTALS && ev.from === "") this.write(TOTALS, ev, this.seq);
    if (ev.seq === undefined) return [{ type: "ev", ...ev }];
    if (ev.seq <= this.seq) return [];
    this.skipped -= ev.seq - this.seq - 1;
    if (this.skipped < 0) throw new ProtocolError(`sequence gap: received message ${ev.seq} after ${this.seq}`);
    this.seq = ev.seq;
    if (ev.class === "state" && ev.key !== undefined) this.write(ev.key, ev, ev.seq);
    return [{ type: "ev", ...ev }];
  }

  private write(key: string, { from, at, topic, body }: Ev, revision: number, into = this.state): void {
    const state = into as Map<string, Entry>;
    if (body === null) state.delete(key);
    else state.set(key, { revision, from, at, topic, body });
  }
}
