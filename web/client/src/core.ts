// The protocol state of a member of a room: which connection is used, and what is sent on it. Pure.
//
// Contract: call `handle(now, input)` for each event, then `poll()` until it returns null, and
// `handle` a `timer` at `due()`. Times are ms of a monotonic clock; random values come from
// `Chance`. There are at most two connections at once: the active one, and one that is about to
// replace it.

import { LongspanError } from "./error.js";
import { Outbox, type Settled } from "./outbox.js";
import { PRESENCE, presenceOf, type Presence } from "./presence.js";
import { ProtocolError, Reader, type ReaderEvent } from "./reader.js";
import { isFinal, isTemporary, refusalPause } from "./refusals.js";
import { EdgeSelector } from "./edge-selector.js";
import { REQUEST_ROUND_TRIPS, Rtt } from "./rtt.js";
import { parse, type FromEdge, type HistoryEntry, type Message, type ToEdge } from "./wire.js";

/**
 * Timeouts for opening a connection and for the `welcome` that follows. An edge that cannot admit a
 * member reports the reason after 3 s. `Rtt` extends these and the timeouts for a pong.
 */
export const OPEN_MS = 3_000;
export const WELCOME_MS = 5_000;
/** How long a welcome is awaited once a second edge, or the same again, has said that the room's log is unavailable. */
export const UNAVAILABLE_MS = 15_000;
/** Idle time before a connection is pinged. `WAIT_MS` applies while a message is unacknowledged. */
export const PING_MS = 2_000;
export const WAIT_MS = 1_000;
/** After `SUSPECT_MS` without a pong, a second connection is opened in parallel; after `ANSWER_MS` the first one is closed. */
export const SUSPECT_MS = 700;
export const ANSWER_MS = 2_000;
/** A connection that lasted less than this counts as failed, so that repeated failures trigger backoff. */
export const STABLE_MS = 5_000;
/** Most alternatives taken from one `goaway`; the others are ignored. */
const MAX_ALTERNATIVES = 16;

export type Input =
  | { on: "start" }
  | { on: "opened"; link: number }
  | { on: "text"; link: number; text: string }
  /** `denied`: the edge's error, if it rejected the member. */
  | { on: "closed"; link: number; reason: string; denied?: { error: string; message: string } }
  | { on: "publish"; id: number; message: Message }
  /** The available edges, in order of preference. The client switches if the first one changed. */
  | { on: "urls"; urls: string[] }
  /** The network is back, or the page is visible again: do not wait for timers. */
  | { on: "wake" }
  | { on: "timer" }
  | { on: "close" };

export type Output =
  | { do: "open"; link: number; url: string }
  | { do: "send"; link: number; text: string }
  | { do: "close"; link: number }
  | { do: "tell"; event: RoomEvent }
  | { do: "settle"; settled: Settled };

export type Phase = "connecting" | "open" | "reconnecting" | "closed";
export type RoomEvent =
  | ReaderEvent
  | { type: "status"; phase: Phase; url: string | null; member: string | null; error: LongspanError | null }
  /** The newest `log` messages from before the member joined, oldest first. Only with the option `history`. */
  | { type: "history"; messages: HistoryEntry[] }
  /** The active edge is draining. The client switches to another edge automatically. */
  | { type: "goaway"; deadlineMs: number; alternatives: string[] }
  /** The room's members changed. Emitted after the `ev` or `state` event that carries the change. */
  | { type: "presence"; presence: Presence }
  /** The room's message log cannot be reached, or can again. Media does not depend on it. */
  | { type: "availability"; isAvailable: boolean }
  /** An error unrelated to any one message, such as an unavailable room or an expired session. */
  | { type: "error"; error: LongspanError };

/** The source of randomness: a number in 0..1, and 128 bits as 32 hexadecimal digits. */
export interface Chance { unit(): number; session(): string }

interface Link {
  id: number;
  /** The edge's URL. */
  url: string;
  isOpened: boolean;
  isGreeted: boolean;
  /** When it was requested; after the welcome, when it was welcomed. */
  since: number;
  /** When to ping it, or to give it up if it stays silent. */
  deadline: number;
  lastReceived: number;
  /** When it was pinged; null if it has answered since. */
  pingedAt: number | null;
  /** The edge has sent `goaway`. */
  isLeaving: boolean;
  /** The last error that did not belong to a message. */
  error: LongspanError | null;
}

export interface Config {
  urls: string[];
  session?: string;
  /** Whether a new token can be fetched: if so, `token_expired` does not close the client. */
  canRenewToken?: boolean;
  /** Whether messages are delivered before the first state is complete. */
  isEager?: boolean;
}

type Received<T extends FromEdge["t"]> = Extract<FromEdge, { t: T }>;

export class Core {
  readonly reader: Reader;
  session: string;
  member: string | null = null;
  phase: Phase = "connecting";
  isAvailable = true;
  private readonly outbox = new Outbox();
  private readonly edges = new EdgeSelector();
  private readonly outputs: Output[] = [];
  /** The last list of available edges, to notice changes. */
  private lastOffer = "";
  private lastLink = 0;
  /** The value of `reader.logs` for which the session is valid. */
  private logs = 0;
  private active: Link | null = null;
  private candidate: Link | null = null;
  /** Why the active connection is to be replaced while it is still used: there is a better edge, or it does not answer. */
  private replacing: "better" | "suspect" | null = null;
  private retryAt = 0;
  /** How many edges in a row refused the member. */
  private refusals = 0;
  private now = 0;

  constructor(private readonly config: Config, private readonly chance: Chance, private readonly rtt = new Rtt()) {
    this.reader = new Reader(config.isEager);
    this.session = config.session ?? chance.session();
    const urls = config.urls.map(normalize);
    this.lastOffer = urls.join("\n");
    this.edges.setEdges(urls);
  }

  /** The number of unacknowledged messages. */
  get pending(): number { return this.outbox.length; }
  /** The active edge's URL. */
  get url(): string | null { return this.active?.url ?? null; }

  handle(now: number, input: Input): void {
    this.now = Math.max(now, this.now);
    if (this.phase === "closed") {
      if (input.on === "publish") this.refuse(input.id, closed());
      return;
    }
    switch (input.on) {
      case "start": break;
      case "opened": this.opened(this.link(input.link)); break;
      case "text": this.receive(this.link(input.link), input.text); break;
      case "closed": {
        const link = this.link(input.link);
        if (link && input.denied) this.denied(link, input.denied);
        else if (link) this.lost(link, link.error ?? new LongspanError("connection_lost", input.reason || "the connection was lost"));
        break;
      }
      case "publish": this.publish(input.id, input.message); break;
      case "urls": this.offer(input.urls.map(normalize)); break;
      case "wake": this.wake(); break;
      case "timer": this.expire(); break;
      case "close": this.end(null); return;
    }
    this.openNext();
    this.flush();
  }

  poll(): Output | null { return this.outputs.shift() ?? null; }

  /** When to handle a `timer`. */
  due(): number {
    if (this.phase === "closed") return Infinity;
    const deadlines = [this.active, this.candidate].map((link) => link?.deadline ?? Infinity);
    const nextAttempt = this.candidate || (this.active && this.replacing === null) ? Infinity : this.retryAt;
    return Math.min(...deadlines, nextAttempt, this.isOpen ? this.outbox.due() : Infinity);
  }

  private get isOpen(): boolean { return this.active !== null && this.reader.log !== null; }

  private link(id: number): Link | null { return [this.active, this.candidate].find((link) => link?.id === id) ?? null; }

  /** Opens the next connection if one is needed and none is being opened. */
  private openNext(): void {
    if (this.phase === "closed" || this.candidate || (this.active && this.replacing === null) || this.now < this.retryAt) return;
    let url = this.edges.current();
    if (this.active && url === this.active.url) {
      if (!this.active.isLeaving || this.edges.all.length < 2) {
        // There is no other edge.
        this.replacing = null;
        return;
      }
      const pause = this.edges.failed(this.chance.unit());
      if (pause > 0) {
        this.retryAt = this.now + pause;
        return;
      }
      url = this.edges.current();
    }
    if (url === null) {
      this.retryAt = Infinity;
      return;
    }
    this.candidate = {
      id: ++this.lastLink, url, isOpened: false, isGreeted: false, since: this.now, deadline: this.now + this.rtt.limit(OPEN_MS, REQUEST_ROUND_TRIPS),
      lastReceived: this.now, pingedAt: null, isLeaving: false, error: null,
    };
    this.outputs.push({ do: "open", link: this.candidate.id, url });
  }

  private offer(urls: string[]): void {
    const first = urls[0];
    if (first === undefined || urls.join("\n") === this.lastOffer) return;
    const before = this.lastOffer.split("\n")[0];
    this.lastOffer = urls.join("\n");
    const at = (this.candidate ?? this.active)?.url;
    this.edges.setEdges(urls);
    // The list changed only behind its first edge: stay.
    if (first === before && at !== undefined && urls.includes(at)) return this.edges.select(at);
    this.edges.select(first);
    this.edges.succeeded();
    if (this.candidate && this.candidate.url !== first) {
      this.outputs.push({ do: "close", link: this.candidate.id });
      this.candidate = null;
    }
    this.replacing = this.active !== null && this.active.url !== first ? "better" : null;
    this.retryAt = 0;
  }

  private wake(): void {
    this.retryAt = 0;
    if (this.active && this.active.pingedAt === null) this.active.deadline = this.now;
    this.expire();
  }

  private opened(link: Link | null): void {
    if (!link) return;
    this.rtt.sample(this.now - link.since, REQUEST_ROUND_TRIPS);
    link.isOpened = true;
    link.deadline = this.now + this.rtt.limit(WELCOME_MS, 2);
    const resume = this.reader.resume();
    this.send(link, { t: "hello", session: this.session, ...(resume && { resume }) });
  }

  private receive(link: Link | null, text: string): void {
    if (!link) return;
    const message = parse(text);
    if (message?.t === "pong" && link.pingedAt !== null) this.rtt.sample(this.now - link.pingedAt);
    if (link.isGreeted) {
      Object.assign(link, { lastReceived: this.now, pingedAt: null, deadline: this.now + PING_MS });
      this.confirm(link);
    }
    try {
      if (message === null) throw new ProtocolError("malformed message");
      this.handleMessage(link, message);
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error;
      this.lost(link, new LongspanError("protocol", `protocol error from the edge: ${error.message}`));
    }
  }

  private handleMessage(link: Link, message: FromEdge): void {
    if (message.t === "welcome") return this.welcomed(link, message);
    if (message.t === "err" && (message.n === undefined || link !== this.active)) return this.connectionError(link, message);
    if (link !== this.active) {
      // An edge that is about to stop is not moved to.
      if (message.t === "goaway") this.lost(link, new LongspanError("going_away", "the edge is shutting down"));
      return;
    }
    switch (message.t) {
      // One by one, so that events before an invalid one are delivered.
      case "evs":
        this.reader.skip(message.skipped);
        for (const ev of message.evs) this.emit(this.reader.take(ev));
        break;
      case "state": this.loaded(this.reader.piece(message)); break;
      case "gap": this.emit(this.reader.missed(message)); break;
      case "ack":
        this.settle(this.outbox.ack(message.n, message.seq));
        this.setAvailable(true);
        break;
      case "err": this.refused(link, message); break;
      case "goaway": this.goAway(link, message); break;
    }
  }

  private welcomed(link: Link, welcome: Received<"welcome">): void {
    if (link.isGreeted) throw new ProtocolError("duplicate welcome message");
    const before = this.active;
    if (link !== this.candidate) throw new ProtocolError("unexpected welcome message");
    Object.assign(link, { isGreeted: true, since: this.now, lastReceived: this.now, deadline: this.now + PING_MS, error: null });
    // The previous connection was used until here, so that moving causes no interruption.
    [this.active, this.candidate, this.replacing, this.refusals] = [link, null, null, 0];
    if (before) this.outputs.push({ do: "close", link: before.id });
    this.member = welcome.member;
    this.setAvailable(true);
    if (!this.outbox.begin(this.now, welcome.n, welcome.limits)) {
      return this.renew(link, new LongspanError("session_expired", `the session expired: the room has its messages only up to number ${welcome.n}`));
    }
    const events = this.reader.begin(welcome);
    if (welcome.history) this.outputs.push({ do: "tell", event: { type: "history", messages: welcome.history } });
    if (this.reader.log !== null) this.status("open", null);
    this.loaded(events);
  }

  private loaded(events: ReaderEvent[]): void {
    this.emit(events);
    if (this.reader.logs !== this.logs) {
      // The session was known only to the log that was lost.
      this.logs = this.reader.logs;
      if (this.active && !this.outbox.isFresh) {
        return this.renew(this.active, new LongspanError("log_lost", "the room's message log was lost and has been reset"));
      }
    }
    if (this.isOpen && this.phase !== "open") this.status("open", null);
  }

  private goAway(link: Link, { deadline_ms, alternatives }: Received<"goaway">): void {
    const valid = alternatives.filter((url) => /^(https?|wss?):\/\//.test(url)).slice(0, MAX_ALTERNATIVES).map(normalize);
    const others = [...valid, ...this.edges.all].filter((url) => url !== link.url);
    this.outputs.push({ do: "tell", event: { type: "goaway", deadlineMs: deadline_ms, alternatives } });
    link.isLeaving = true;
    this.edges.setEdges([...new Set([...others, link.url])]);
    this.edges.select(others[0] ?? link.url);
    this.edges.succeeded();
    this.replacing = "better";
    this.retryAt = 0;
  }

  private connectionError(link: Link, { error, message, limit }: Received<"err">): void {
    link.error = new LongspanError(error, message, limit);
    if (error === "session_expired") return this.renew(link, link.error);
    if (error === "unavailable" && !this.active) {
      // The edge itself works. A pause between connections would count as a leave.
      if (!this.isAvailable) link.deadline = this.now + UNAVAILABLE_MS;
      this.edges.succeeded();
      this.setAvailable(false);
    }
    this.outputs.push({ do: "tell", event: { type: "error", error: link.error } });
    if (isFinal(error) || (error === "token_expired" && !this.config.canRenewToken)) this.end(link.error);
  }

  private refused(link: Link, message: Received<"err"> & { n?: number }): void {
    const { settled, verdict } = this.outbox.refused(this.now, message.n!, message);
    const error = new LongspanError(message.error, message.message, message.limit);
    this.settle(settled);
    if (verdict === "reconnect") this.lost(link, error);
    else if (verdict === "renew") this.renew(link, error);
    else if (settled === null && verdict === "goes on" && message.error === "unavailable") {
      this.outputs.push({ do: "tell", event: { type: "error", error } });
      this.setAvailable(false);
    }
    // Only a message that is sent again can show that the log is back.
    if (this.pending === 0) this.setAvailable(true);
  }

  private setAvailable(isAvailable: boolean): void {
    if (isAvailable !== this.isAvailable) this.outputs.push({ do: "tell", event: { type: "availability", isAvailable } });
    this.isAvailable = isAvailable;
  }

  /** Starts a new session on a new connection. What was received of the room is kept. */
  private renew(link: Link, error: LongspanError): void {
    for (const settled of this.outbox.renew(error.code, error.message)) this.settle(settled);
    this.session = this.chance.session();
    this.outputs.push({ do: "tell", event: { type: "error", error } });
    for (const other of [this.active, this.candidate]) if (other) this.outputs.push({ do: "close", link: other.id });
    this.active = this.candidate = null;
    this.edges.select(link.url);
    this.tryNext();
    this.status("reconnecting", error);
  }

  private publish(id: number, message: Message): void {
    if (message.class === "ephemeral" && !this.isOpen) {
      return this.refuse(id, new LongspanError("not_connected", "not connected to an edge; ephemeral messages are not queued"));
    }
    const error = this.outbox.push(id, message);
    if (error) this.refuse(id, error);
  }

  private flush(): void {
    for (;;) {
      const link = this.active;
      const text = link && this.reader.log !== null ? this.outbox.next(this.now) : null;
      if (!link || text === null) return;
      this.outputs.push({ do: "send", link: link.id, text });
      if (link.pingedAt === null) link.deadline = Math.min(link.deadline, this.now + WAIT_MS);
    }
  }

  private expire(): void {
    for (const link of [this.active, this.candidate]) {
      if (!link || this.now < link.deadline) continue;
      // TCP needs a second round trip to repair a lost ping or pong, and more to repair both.
      const answerBy = (link.pingedAt ?? this.now) + this.rtt.limit(ANSWER_MS, 4);
      if (link === this.active && link.pingedAt === null) {
        link.pingedAt = this.now;
        link.deadline = this.now + this.rtt.limit(SUSPECT_MS, 2);
        this.send(link, { t: "ping" });
        this.outbox.countSent();
      } else if (link === this.active && this.now < answerBy) {
        link.deadline = answerBy;
        this.suspect(link);
      } else {
        if (!link.isOpened && !this.active) this.rtt.backOff();
        // An edge does not answer a member that resumes before it has asked the log.
        if (link.isOpened && !this.active) this.setAvailable(false);
        const silent = Math.round(this.now - link.lastReceived);
        this.lost(link, link.error ?? new LongspanError("silent", `no response from the edge for ${silent} ms`));
      }
    }
  }

  /** The edge refused the member. One edge may be wrong about a token, but not all of them. */
  private denied(link: Link, { error, message }: { error: string; message: string }): void {
    const why = new LongspanError(error, message);
    if (isFinal(error)) return this.end(why);
    if (isTemporary(error)) {
      this.lost(link, why);
      this.retryAt = this.now + refusalPause(why, this.chance.unit());
      return;
    }
    this.refusals += 1;
    if (this.refusals >= this.edges.all.length && !this.active && !this.config.canRenewToken) this.end(why);
    else this.lost(link, why);
  }

  /** The active connection does not answer: opens the next one in parallel. Whichever answers first is used. */
  private suspect(link: Link): void {
    if (this.replacing !== null || this.candidate || this.edges.all.length < 2) return;
    this.replacing = "suspect";
    this.edges.selectAfter(link.url);
    this.retryAt = this.now;
  }

  /** The active connection has answered after all. */
  private confirm(link: Link): void {
    if (this.replacing !== "suspect" || link !== this.active) return;
    this.replacing = null;
    this.edges.select(link.url);
    if (this.candidate) this.outputs.push({ do: "close", link: this.candidate.id });
    this.candidate = null;
  }

  private lost(link: Link, error: LongspanError): void {
    this.outputs.push({ do: "close", link: link.id });
    if (link === this.candidate) {
      this.candidate = null;
      this.tryNext();
      if (!this.active) this.status(this.phase, error);
      return;
    }
    this.active = null;
    this.outbox.end();
    if (this.now - link.since >= STABLE_MS) this.edges.succeeded();
    if (!this.candidate) {
      this.edges.select(link.url);
      this.tryNext();
    }
    this.status("reconnecting", error);
  }

  /** Tries the next edge, after a pause if all have failed. */
  private tryNext(): void { this.retryAt = this.now + this.edges.failed(this.chance.unit()); }

  private end(error: LongspanError | null): void {
    for (const link of [this.active, this.candidate]) if (link) this.outputs.push({ do: "close", link: link.id });
    this.active = this.candidate = null;
    const { code, message } = error ?? closed();
    for (const settled of this.outbox.close((isSent) => new LongspanError(code, message, undefined, isSent))) this.settle(settled);
    this.status("closed", error);
  }

  private status(phase: Phase, error: LongspanError | null): void {
    this.phase = phase;
    this.outputs.push({ do: "tell", event: { type: "status", phase, url: this.url, member: this.active && this.member, error } });
  }

  private send(link: Link, message: ToEdge): void { this.outputs.push({ do: "send", link: link.id, text: JSON.stringify(message) }); }
  private emit(events: ReaderEvent[]): void {
    for (const event of events) this.outputs.push({ do: "tell", event });
    if (this.reader.log === null || !events.some((it) => it.type === "state" || (it.type === "ev" && it.topic === PRESENCE))) return;
    this.outputs.push({ do: "tell", event: { type: "presence", presence: presenceOf(this.reader.state) } });
  }
  private settle(settled: Settled | null): void { if (settled) this.outputs.push({ do: "settle", settled }); }
  private refuse(id: number, error: LongspanError): void { this.settle({ id, error }); }
}

/** URLs that differ only in trailing slashes are the same edge. */
const normalize = (url: string) => url.replace(/\/+$/, "");
const closed = () => new LongspanError("closed", "the client was closed");
