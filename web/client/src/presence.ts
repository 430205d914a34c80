// Who is in a room, read from the keyed state that edges write: an entry for each member, or one
// summary of many. Pure.

import type { Entry } from "./wire.js";

/** The topic and the first part of the keys, which only edges may write. */
export const PRESENCE = "presence";

export interface Presence {
  count: number;
  /** Member names. In rooms with more than 500 members, only a sample. */
  members: string[];
  /** Whether `members` is complete. */
  isWhole: boolean;
  /** Joins and leaves per second. Reported only while `members` is a sample. */
  joins: number;
  leaves: number;
}

export function presenceOf(state: ReadonlyMap<string, Entry>): Presence {
  const summary = state.get(PRESENCE)?.body as Partial<Record<string, unknown>> | undefined;
  if (summary) {
    const number = (value: unknown) => (typeof value === "number" ? value : 0);
    const sample = Array.isArray(summary.sample) ? summary.sample.filter((name) => typeof name === "string") : [];
    return { count: number(summary.count), members: sample, isWhole: false, joins: number(summary.joins), leaves: number(summary.leaves) };
  }
  const members: string[] = [];
  for (const [key, { body }] of state) {
    const name = key.startsWith(`${PRESENCE}/`) && (body as { member?: unknown } | null)?.member;
    if (typeof name === "string") members.push(name);
  }
  members.sort();
  return { count: members.length, members, isWhole: true, joins: 0, leaves: 0 };
}
