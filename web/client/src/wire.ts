// The protocol between a member and an edge, in JSON (subprotocol `longspan.v1+json`). Pure.

export const PROTOCOL = "longspan.v1+json";

/** The topic and key of the totals of a poll, which edges send to students in place of others' votes. */
export const TOTALS = "longspan.totals";

/** The largest message that an edge accepts, in bytes of JSON. */
export const MAX_MESSAGE = 100 << 10;
/** The maximum nesting depth of a body. */
export const MAX_DEPTH = 100;

/** `log`: ordered and retained. `state`: ordered; the latest message per key is retained. `ephemeral`: neither ordered nor retained. */
export type Class = "log" | "state" | "ephemeral";

/** A message to publish. */
export interface Message {
  topic: string;
  class: Class;
  /** Required for `state`; an optional label for `ephemeral`. */
  key?: string;
  /** For `state`: publish only if the key has this revision; 0: only if the key does not exist. */
  if?: number;
  /** Any JSON value. `null` deletes a key. */
  body?: unknown;
}

/** A message received from the room. */
export interface Ev {
  /** Its sequence number in the room's log; absent for `ephemeral` messages. */
  seq?: number;
  from: string;
  /** The room's clock, ms since the Unix epoch; never decreases. */
  at: number;
  class: Class;
  topic: string;
  key?: string;
  body: unknown;
}

/** A `log` message from before the member joined. */
export type HistoryEntry = Required<Pick<Ev, "seq" | "from" | "at" | "topic" | "body">>;

/** The latest message for a key. */
export interface Entry {
  /** The `seq` of the message that wrote it, for `if`. */
  revision: number;
  from: string;
  at: number;
  topic: string;
  body: unknown;
}

/** The limits that the edge applies to a member. */
export interface Limits {
  /** Bytes of a body, measured as CBOR. */
  body: number;
  /** Sustained rate, in messages per second. */
  rate: number;
  /** Burst size, in messages. */
  burst: number;
  /** Maximum number of unacknowledged messages. */
  unanswered: number;
}

export interface Resume { seq: number; log: string }

export type ToEdge =
  | { t: "hello"; session: string; resume?: Resume }
  | ({ t: "pub"; n: number } & Message)
  | { t: "ping" };

type State = Record<string, Entry>;
export type FromEdge =
  | { t: "welcome"; member: string; log: string; seq: number; n: number; state?: State; more: boolean; history?: HistoryEntry[]; limits: Limits }
  | { t: "state"; log: string; seq: number; state: State; more: boolean }
  | { t: "ack"; n: number; seq?: number }
  /** `skipped`: how many messages among them and before the first were left out. */
  | { t: "evs"; evs: Ev[]; skipped: number }
  | { t: "gap"; from: number; to: number; log: string }
  | { t: "err"; n?: number; error: string; message: string; limit?: number }
  | { t: "goaway"; deadline_ms: number; alternatives: string[] }
  | { t: "pong" }
  /** A message type of a newer edge, to be ignored. */
  | { t: "unknown" };

/** Parses a message of an edge; a single event becomes a batch of one. Null: it is not valid. */
export function parse(text: string): FromEdge | null {
  let message: any;
  try {
    message = JSON.parse(text);
  } catch {
    return null;
  }
  if (typeof message !== "object" || message === null) return null;
  switch (message.t) {
    case "welcome":
      if (!isText(message.member, message.log) || !isCount(message.seq, message.n) || !isLimits(message.limits)) return null;
      if (message.history !== undefined && !isHistory(message.history)) return null;
      return message.state === undefined || isState(message.state) ? { ...message, more: message.more === true } : null;
    case "state": return isText(message.log) && isCount(message.seq) && isState(message.state) ? { ...message, more: message.more === true } : null;
    case "ack": return isCount(message.n) && (message.seq === undefined || isCount(message.seq)) ? message : null;
    case "ev": return isEv(message) ? { t: "evs", evs: [ev(message)], skipped: 0 } : null;
    case "evs": {
      const { evs, skipped = 0 } = message;
      return Array.isArray(evs) && evs.every(isEv) && isCount(skipped) ? { t: "evs", evs: evs.map(ev), skipped } : null;
    }
    case "gap": return isCount(message.from, message.to) && isText(message.log) ? message : null;
    case "err": return isText(message.error, message.message) && (message.n === undefined || isCount(message.n)) ? message : null;
    case "goaway": {
      const alternatives = Array.isArray(message.alternatives) ? message.alternatives.filter((it: unknown) => isText(it)) : [];
      return { t: "goaway", deadline_ms: Number(message.deadline_ms) || 0, alternatives };
    }
    case "pong": return message;
    default: return isText(message.t) ? { t: "unknown" } : null;
  }
}

const isText = (...values: unknown[]) => values.every((value) => typeof value === "string");
const isCount = (...values: unknown[]) => values.every((value) => Number.isSafeInteger(value) && (value as number) >= 0);
const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;
const isLimits = (it: unknown) => isObject(it) && isCount(it.body, it.rate, it.burst, it.unanswered);
const isEv = (it: unknown) => isObject(it) && isText(it.from, it.topic, it.class) && (it.class === "ephemeral" || isCount(it.seq));
const isHistory = (it: unknown) => Array.isArray(it) && it.every((entry) => isObject(entry) && isText(entry.from, entry.topic) && isCount(entry.seq, entry.at));
const isState = (it: unknown) => isObject(it) && Object.values(it).every((entry) => isObject(entry) && isCount(entry.revision));
const ev = ({ seq, from, at, class: kind, topic, key, body }: Ev): Ev => (
  { ...(kind !== "ephemeral" && { seq }), from, at, class: kind, topic, ...(key != null && { key }), body });

/** Whether a body is nested deeper than an edge reads. */
export function isTooDeep(body: unknown, depth = MAX_DEPTH): boolean {
  if (typeof body !== "object" || body === null) return false;
  return depth <= 1 || Object.values(body).some((inner) => isTooDeep(inner, depth - 1));
}
