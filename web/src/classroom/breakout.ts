// Breakout rooms are groups within the main room, because a token is valid for one room only. Pure.

import { breakoutOf, seatOf, streamWith } from "../../client/src/classroom";
import type { Client } from "../../client/src/index";

export interface Group {
  room: string;
  /** Null: each reader calls it by its number. */
  title: string | null;
  /** Its position in `breakout/open`, from 1. */
  number: number;
  /** The sequence number at which the breakout began. Earlier groups may have had the same name. */
  since: number;
}

export function groupsOf(state: Client["state"]): Group[] {
  const since = state.get("breakout/open")?.revision ?? 0;
  const { rooms = [], inside = false } = breakoutOf(state) ?? {};
  return rooms.map(({ room, title }, i) => ({ room, title: inside && title === undefined ? null : String(title ?? room), number: i + 1, since }));
}

/** The groups that a member may enter: its own, or any if it is a teacher or was assigned to none. */
export function groupsFor(state: Client["state"], names: readonly string[], isTeacher: boolean): Group[] {
  const seat = isTeacher ? undefined : seatFor(state, names);
  return groupsOf(state).filter(({ room }) => !seat || room === seat.room);
}

/** The group that a member was assigned to under one of its names. */
export function seatFor(state: Client["state"], names: readonly string[]): Group | undefined {
  const rooms = names.map((name) => seatOf(state, name)?.room);
  return groupsOf(state).find(({ room }) => rooms.includes(room));
}

/** A member's stream in a group; 0: in the main room. `~g` is no escape, so no member has such a name. */
export const streamIn = (member: string, group: number, suffix = "") => streamWith(member, (group > 0 ? `~g${group}` : "") + suffix);
export const screenIn = (member: string, group: number) => streamIn(member, group, "-screen");
export const isOfGroup = (stream: string) => /~g\d+(-screen)?$/.test(stream);
