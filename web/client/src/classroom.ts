// The reference schema of a classroom (docs/classroom.md): topics, keys and bodies of its messages,
// and how to read them from the state. Pure; the backbone knows nothing of it.

import type { Entry, Message } from "./wire.js";

type State = ReadonlyMap<string, Entry>;
type Typed<T> = Message & { body: T | null };

/** The page shown. `board/page` */
export interface Page { page: number; pages?: number; deck?: string; title?: string }
/** A finished stroke; x and y of its points alternate, in 0..10,000 of the board's width. `board/stroke/PAGE/ID` */
export interface Stroke { points: number[]; color: string; width: number }
/** A raised hand; the entry's `at` is when it was raised. `hand/MEMBER` */
export interface Hand { name?: string; note?: string }
/** A member on stage, with or without audio and video. `stage/MEMBER` */
export interface Stage { audio: boolean; video: boolean; name?: string }
/** Mutes everyone except the listed members and those on stage with audio. `room/mute` */
export interface Mute { all: boolean; except?: string[] }
/** Whether chat is enabled for students. `room/chat` */
export interface ChatRule { open: boolean }
/** A chat message. */
export interface Chat { text: string; name?: string }
/** The open poll. `poll/open` */
export interface Poll { id: string; question: string; options: string[]; open: boolean }
/** A member's vote; replaced by its vote in the next poll. `vote/MEMBER` */
export interface Vote { poll: string; option: number }
/** The open breakout rooms. `breakout/open` */
export interface Breakout { rooms: { room: string; title?: string }[]; until?: number }
/** The breakout room of a member. `breakout/to/MEMBER` */
export interface Seat { room: string }

/** Maximum points per stroke, which keeps its body below 16 KB. */
export const MAX_POINTS = 1_000;
/** Maximum options per poll. */
export const MAX_OPTIONS = 10;

const state = <T>(topic: string, key: string, body: T | null): Typed<T> => ({ topic, class: "state", key, body });

export const say = (text: string, name?: string): Typed<Chat> => ({ topic: "chat", class: "log", body: { text, ...(name && { name }) } });
export const chatRule = (open: boolean) => state<ChatRule>("room", "room/chat", { open });
export const mute = (body: Mute | null) => state("room", "room/mute", body);

export const turnTo = (body: Page) => state("board", "board/page", body);
export const stroke = (page: number, id: string, body: Stroke | null) => state("board", `board/stroke/${page}/${id}`, body);
/** A stroke in progress, delivered only to connected members. */
export const drawing = (member: string, body: Stroke & { page: number }): Typed<Stroke & { page: number }> => (
  { topic: "board", class: "ephemeral", key: `board/pen/${member}`, body });

export const raiseHand = (member: string, body: Hand = {}) => state("hand", `hand/${member}`, body);
/** Published by the member or by a teacher. */
export const lowerHand = (member: string) => state<Hand>("hand", `hand/${member}`, null);
/** A null body removes the member from the stage. */
export const stage = (member: string, body: Stage | null) => state("stage", `stage/${member}`, body);

/**
 * The name of the stream that a member publishes on stage. Characters that are invalid in a stream name are escaped
 * as `~` and two hexadecimal digits per UTF-8 byte.
 */
export const streamOf = (member: string) => Array.from(new TextEncoder().encode(member), (byte, i) => {
  const character = String.fromCharCode(byte);
  // Names that begin with @ are reserved.
  return /[\w.-]/.test(character) || (character === "@" && i > 0) ? character : `~${byte.toString(16).padStart(2, "0")}`;
}).join("");
/** The stream of the screen that a member shares. */
export const screenOf = (member: string) => `${streamOf(member)}-screen`;

export const ask = (body: Poll | null) => state("poll", "poll/open", body);
export const vote = (member: string, body: Vote) => state("vote", `vote/${member}`, body);

export const divide = (body: Breakout | null) => state("breakout", "breakout/open", body);
export const seat = (member: string, body: Seat | null) => state("breakout", `breakout/to/${member}`, body);

/** The body of a key, if it is valid: members may write anything. */
const read = <T>(from: State, key: string, fits: (body: any) => boolean): T | null => {
  const body = from.get(key)?.body;
  return typeof body === "object" && body !== null && fits(body) ? body as T : null;
};
const isNumber = (value: unknown): value is number => typeof value === "number" && Number.isFinite(value);

export const pageOf = (from: State) => read<Page>(from, "board/page", ({ page }) => Number.isSafeInteger(page) && page >= 1);
export const muteOf = (from: State) => read<Mute>(from, "room/mute", ({ all, except }) => typeof all === "boolean" && (except === undefined || Array.isArray(except)));
export const isChatOpen = (from: State) => read<ChatRule>(from, "room/chat", ({ open }) => typeof open === "boolean")?.open ?? true;
export const isMuted = (from: State, member: string) => {
  const rule = muteOf(from);
  if (rule === null || !rule.all || (rule.except ?? []).includes(member)) return false;
  return read<Stage>(from, `stage/${member}`, ({ audio }) => audio === true) === null;
};

export const isStroke = (body: any): body is Stroke => (
  typeof body === "object" && body !== null && typeof body.color === "string" && isNumber(body.width) && Array.isArray(body.points)
  && body.points.length % 2 === 0 && body.points.length <= 2 * MAX_POINTS && body.points.every(isNumber));

/** The strokes of a page, oldest first. */
export function strokesOf(from: State, page: number): { id: string; stroke: Stroke }[] {
  return under(from, `board/stroke/${page}/`).filter(({ entry }) => isStroke(entry.body)).map(({ rest, entry }) => ({ id: rest, stroke: entry.body as Stroke }));
}

/** Raised hands, oldest first. */
export function handsOf(from: State): { member: string; since: number; hand: Hand }[] {
  return under(from, "hand/").map(({ rest, entry }) => ({ member: rest, since: entry.at, hand: (entry.body ?? {}) as Hand }));
}

const isStage = (body: any) => typeof body === "object" && body !== null && (body.name === undefined || typeof body.name === "string");
/** The members on stage, in the order they joined it. */
export function stageOf(from: State): { member: string; stage: Stage }[] {
  return under(from, "stage/").filter(({ entry }) => isStage(entry.body)).map(({ rest, entry }) => ({ member: rest, stage: entry.body as Stage }));
}

export const pollOf = (from: State) => read<Poll>(from, "poll/open", ({ id, question, options }) => (
  typeof id === "string" && typeof question === "string" && Array.isArray(options)
  && options.length <= MAX_OPTIONS && options.every((option: unknown) => typeof option === "string")));

/** Votes for each option of a poll. */
export function countOf(from: State, { id, options }: Poll): number[] {
  const counts = options.map(() => 0);
  for (const { entry } of under(from, "vote/")) {
    const { poll, option } = (entry.body ?? {}) as Partial<Vote>;
    if (poll === id && option !== undefined && counts[option] !== undefined) counts[option] += 1;
  }
  return counts;
}

const isRoom = (it: any) => typeof it === "object" && it !== null && typeof it.room === "string";
export const breakoutOf = (from: State) => read<Breakout>(from, "breakout/open", ({ rooms }) => Array.isArray(rooms) && rooms.every(isRoom));
export const seatOf = (from: State, member: string) => read<Seat>(from, `breakout/to/${member}`, isRoom);
export function seatsOf(from: State): { member: string; seat: Seat }[] {
  return under(from, "breakout/to/").filter(({ entry }) => isRoom(entry.body)).map(({ rest, entry }) => ({ member: rest, seat: entry.body as Seat }));
}

/** Entries whose key starts with `prefix`, oldest first. */
function under(from: State, prefix: string): { rest: string; entry: Entry }[] {
  const found: { rest: string; entry: Entry }[] = [];
  for (const [key, entry] of from) if (key.startsWith(prefix)) found.push({ rest: key.slice(prefix.length), entry });
  return found.sort((a, b) => a.entry.revision - b.entry.revision);
}
