// The reference schema of a classroom (docs/developer/classroom.md): topics, keys and bodies of its messages,
// and how to read them from the state. Pure.

import { unpackStroke } from "./ink.js";
import { type Entry, type Message, TOTALS } from "./wire.js";

export { packStroke, unpackStroke } from "./ink.js";

type State = ReadonlyMap<string, Entry>;
type Typed<T> = Message & { body: T | null };

/** The page shown. If `deck` is the ID of a deck of slides, that page of it is behind the strokes. `hidden`: the board is put away. `board/page` */
export interface Page { page: number; pages?: number; deck?: string; title?: string; hidden?: boolean }
/** A finished stroke; x and y of its points alternate, in 0..10,000 of the board's width. `board/stroke/SHEET/ID` */
export interface Stroke {
  points: number[];
  color: string;
  width: number;
  /** A line of text instead: the middle of its left edge is at the first point, and `width` is the font's size. */
  text?: string;
  /** The length of the text as its author saw it. */
  length?: number;
}
/** Lines from `packStroke`, which are drawn as if their revision were `order`. `board/ink/SHEET/ID` */
export interface Bundle { order: number; strokes: string[] }
/** A stroke, its key and that key's last writer; `index`: its place in a bundle. */
export interface Mark { key: string; index?: number; from: string; stroke: Stroke }
export interface Rect { x: number; y: number; width: number; height: number }
/** The part of a sheet that the teacher has zoomed to. `board/view` */
export interface View extends Rect { sheet: string }
/** What was said from `start` to `end` (Unix ms). Final as state, interim as an ephemeral message. `caption/LANGUAGE` */
export interface Caption { text: string; speaker?: string; start?: number; end?: number }
/** A raised hand; the entry's `at` is when it was raised. `hand/MEMBER` */
export interface Hand { name?: string; note?: string }
/** A member on stage, who may send audio and video or not. `order`: the key's first revision, if it was rewritten. `withAll`: muted by "Mute all". `stage/MEMBER` */
export interface Stage { audio: boolean; video: boolean; name?: string; order?: number; withAll?: boolean }
/** Mutes everyone except the listed members and those on stage with audio. `room/mute` */
export interface Mute { all: boolean; except?: string[] }
/** Whether chat is enabled for students. `room/chat`; for one member, `room/chat/MEMBER` */
export interface ChatRule { open: boolean }
/** A chat message; with `group`, for the members of that breakout room. */
export interface Chat { text: string; name?: string; group?: string }
/** The current poll. `counts`: its result, once it has ended. `poll/open` */
export interface Poll { id: string; question: string; options: string[]; open: boolean; counts?: number[] }
/** A member's vote; replaced by its vote in the next poll. `vote/MEMBER` */
export interface Vote { poll: string; option: number }
/** A camera or microphone: `on`, switched `off`, or why it cannot be used. */
export type DeviceState = typeof DEVICE_STATES[number];
/** What a member reports about itself. `longspan.status/MEMBER` */
export interface Status {
  name?: string;
  /** In a room without tokens: the name of its current connection, if that is not `MEMBER` any more. */
  alias?: string;
  /** The breakout room that it is in. */
  group?: string;
  camera?: DeviceState;
  microphone?: DeviceState;
  speaking?: boolean;
  /** The generation of its stream that `camera`, `microphone` and `speaking` describe. */
  generation?: string;
  /** The code of the error that keeps it from watching over WebRTC. */
  fallback?: string;
  /** `poor` or `lost`, while it sends audio or video over such a connection. */
  connection?: string;
  /** Rises when one of its devices begins to publish its stream. A device with a lower one stops. */
  turn?: number;
  /** The same for its screen. */
  screenTurn?: number;
}
/** The open breakout rooms; `inside`: they are groups within this room. `breakout/open` */
export interface Breakout { rooms: { room: string; title?: string }[]; until?: number; inside?: boolean }
/** The breakout room of a member. `breakout/to/MEMBER` */
export interface Seat { room: string }

/** Maximum points per stroke, which keeps its body below 16 KB. */
export const MAX_POINTS = 1_000;
/** Maximum options per poll. */
export const MAX_OPTIONS = 10;

const DEVICE_STATES = ["on", "off", "busy", "missing", "denied", "unsupported", "failed"] as const;

const state = <T>(topic: string, key: string, body: T | null): Typed<T> => ({ topic, class: "state", key, body });

export const say = (text: string, name?: string, group?: string): Typed<Chat> => (
  { topic: "chat", class: "log", body: { text, ...(name && { name }), ...(group && { group }) } });
export const chatRule = (open: boolean) => state<ChatRule>("room", "room/chat", { open });
export const muteChat = (member: string, isMuted: boolean) => state<ChatRule>("room", `room/chat/${member}`, isMuted ? { open: false } : null);
export const mute = (body: Mute | null) => state("room", "room/mute", body);

export const turnTo = (body: Page) => state("board", "board/page", body);
/** `page`: the number of a blank page, or a `sheetOf`. */
export const stroke = (page: number | string, id: string, body: Stroke | null) => state("board", `board/stroke/${page}/${id}`, body);
export const bundle = (sheet: string, id: string, body: Bundle | null) => state("board", `board/ink/${sheet}/${id}`, body);
/** Erases all strokes of a sheet at once. Members receive a deletion of each key, and then this message. */
export const clearSheet = (sheet: string) => state<never>("board", `board/clear/${sheet}`, null);
/** @deprecated It erases nothing, and the classroom page ignores it. Use `clearSheet`. */
export const clearing = (sheet: string, revision: number): Message => ({ topic: "board", class: "ephemeral", key: "board/clear", body: { sheet, revision } });
/** A null body shows the whole page. */
export const showView = (body: View | null) => state("board", "board/view", body);
/** Lets a member draw, or takes the pen back. */
export const givePen = (member: string, isGiven: boolean) => state("room", `room/pen/${member}`, isGiven ? {} : null);
export const hasPen = (from: State, member: string) => from.has(`room/pen/${member}`);
/** A stroke in progress, delivered only to connected members. */
export const drawing = (member: string, body: Stroke & { page: number; deck?: string }): Typed<Stroke & { page: number }> => (
  { topic: "board", class: "ephemeral", key: `board/pen/${member}`, body });

const DECK = /^deck-[0-9a-f]{20}$/;
/** `DECK/PAGE`, the end of the URL of a page's slide; null if the page is blank. */
export const slideOf = ({ page, deck }: Page) => (typeof deck === "string" && DECK.test(deck) ? `${deck}/${page}` : null);
/** What the keys of a page's strokes call it. */
export const sheetOf = (page: Page) => slideOf(page)?.replace("/", ".") ?? String(page.page);

export const caption = (language: string, body: Caption | null) => state("caption", `caption/${language}`, body);
/** A caption that may still change, delivered only to connected members. */
export const interimCaption = (language: string, body: Caption): Typed<Caption> => ({ topic: "caption", class: "ephemeral", key: `caption/${language}`, body });
/** Has the edge write the `name` in the member's token into the state. It needs no grant. */
export const introduce = (member: string) => state("longspan.name", `longspan.name/${member}`, {});

export const raiseHand = (member: string, body: Hand = {}) => state("hand", `hand/${member}`, body);
/** Published by the member or by a teacher. */
export const lowerHand = (member: string) => state<Hand>("hand", `hand/${member}`, null);
/** A null body removes the member from the stage, which it may also do itself. */
export const stage = (member: string, body: Stage | null) => state("stage", `stage/${member}`, body);
/** Mutes or unmutes a member, who keeps its place; null if it is not on stage. Fails with `conflict` if the key changed meanwhile. */
export function allowAudio(from: State, member: string, audio: boolean, withAll = false): Typed<Stage> | null {
  const entry = from.get(`stage/${member}`);
  if (!entry) return null;
  const { withAll: _earlier, ...body } = { ...entry.body as Stage };
  return { ...stage(member, { ...body, audio, order: orderOf(entry), ...(withAll && { withAll }) }), if: entry.revision };
}

/**
 * The name of the stream that a member publishes on stage. Characters that are invalid in a stream name are escaped
 * as `~` and two hexadecimal digits per UTF-8 byte. A name that would be too long ends in `~h` and a hash.
 */
export const streamOf = (member: string) => streamWith(member, "");
/** The same with a suffix, such as `-screen`. */
export function streamWith(member: string, suffix: string): string {
  const name = escaped(member);
  if (name.length + suffix.length <= 128) return name + suffix;
  // FNV-1a.
  const step = (hash: bigint, byte: number) => BigInt.asUintN(64, (hash ^ BigInt(byte)) * BigInt("0x100000001b3"));
  const hash = new TextEncoder().encode(member).reduce(step, BigInt("0xcbf29ce484222325"));
  return `${name.slice(0, 90)}~h${hash.toString(16).padStart(16, "0")}${suffix}`;
}
const escaped = (member: string) => Array.from(new TextEncoder().encode(member), (byte, i) => {
  const character = String.fromCharCode(byte);
  // Names that begin with @ are reserved.
  return /[\w.-]/.test(character) || (character === "@" && i > 0) ? character : `~${byte.toString(16).padStart(2, "0")}`;
}).join("");
/** The stream of the screen that a member shares. */
export const screenOf = (member: string) => streamWith(member, "-screen");

export const ask = (body: Poll | null) => state("poll", "poll/open", body);
/** Ends a poll, and makes its present counts the result. */
export const endPoll = (from: State, poll: Poll) => ask({ ...poll, open: false, counts: countOf(from, poll) });
export const vote = (member: string, body: Vote) => state("vote", `vote/${member}`, body);
/** A grant for the member's vote covers it. */
export const setStatus = (member: string, status: Status) => state("longspan.status", `longspan.status/${member}`, status);
/** @deprecated It writes the vote again with each status. Use `setStatus` and `vote`. */
export const report = (member: string, status: Status, vote: Vote | null) => state<Partial<Vote> & { status: Status }>("vote", `vote/${member}`, { ...vote, status });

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
export const isChatMuted = (from: State, member: string) => read<ChatRule>(from, `room/chat/${member}`, ({ open }) => open === false) !== null;
/** Unless mute all exempts the member: on stage its own `audio` decides, and off stage mute all. */
export const isMuted = (from: State, member: string) => {
  const audio = read<Stage>(from, `stage/${member}`, ({ audio }) => typeof audio === "boolean")?.audio;
  const rule = muteOf(from);
  if (rule?.all && rule.except?.includes(member)) return false;
  return audio === undefined ? rule?.all === true : !audio;
};

export const isStroke = (body: any): body is Stroke => (
  typeof body === "object" && body !== null && typeof body.color === "string" && isNumber(body.width) && Array.isArray(body.points)
  && body.points.length % 2 === 0 && body.points.length <= 2 * MAX_POINTS && body.points.every(isNumber));

/** The strokes of a page that have a key of their own, oldest first. `marksOf` also has those in bundles. */
export function strokesOf(from: State, page: number | string): { id: string; stroke: Stroke }[] {
  return under(from, `board/stroke/${page}/`).filter(({ entry }) => isStroke(entry.body)).map(({ rest, entry }) => ({ id: rest, stroke: entry.body as Stroke }));
}

/** The strokes of each entry that has been read. */
const unpacked = new WeakMap<Entry, Mark[]>();

/** All strokes of a sheet, in the order in which they are painted. */
export function marksOf(from: State, sheet: number | string): Mark[] {
  const found: { order: number; entry: Entry; marks: Mark[] }[] = [];
  for (const [key, entry] of from) {
    const isSingle = key.startsWith(`board/stroke/${sheet}/`);
    const strokes: unknown = isSingle ? [entry.body] : key.startsWith(`board/ink/${sheet}/`) && (entry.body as Partial<Bundle> | null)?.strokes;
    if (!Array.isArray(strokes)) continue;
    const marks = unpacked.get(entry) ?? strokes.flatMap((body: unknown, index) => {
      const stroke = isSingle ? body : unpackStroke(body);
      return isStroke(stroke) ? { key, from: entry.from, stroke, ...(!isSingle && { index }) } : [];
    });
    unpacked.set(entry, marks);
    found.push({ order: isSingle ? entry.revision : orderOf(entry), entry, marks });
  }
  return found.sort((a, b) => a.order - b.order || a.entry.revision - b.entry.revision).flatMap(({ marks }) => marks);
}

/** The messages that erase these strokes. One for a bundle fails with `conflict` if that has changed meanwhile. */
export function eraseMarks(from: State, marks: readonly Mark[]): Message[] {
  const erased = new Map<string, Set<number | undefined>>();
  for (const { key, index } of marks) erased.set(key, (erased.get(key) ?? new Set<number | undefined>()).add(index));
  return Array.from(erased, ([key, places]) => {
    const entry = from.get(key);
    if (!entry || places.has(undefined)) return state("board", key, null);
    const strokes = (entry.body as Bundle).strokes.filter((_, index) => !places.has(index));
    return { ...state("board", key, strokes.length > 0 ? { order: orderOf(entry), strokes } : null), if: entry.revision };
  });
}

/** Null: the whole page is shown. */
export const viewOf = (from: State, sheet: string) => read<View>(from, "board/view", (view) => (
  view.sheet === sheet && [view.x, view.y, view.width, view.height].every(isNumber) && Math.min(view.width, view.height) >= 100));

/** The name in a member's token, once it has `introduce`d itself; or one that the backend has set. */
export const nameOf = (from: State, member: string) => introduced(from, member, "name");

/** The same for the role of a teacher or an assistant. Null for everybody else. */
export function roleOf(from: State, member: string): "teacher" | "assistant" | null {
  const role = introduced(from, member, "role");
  return role === "teacher" || role === "assistant" ? role : null;
}

function introduced(from: State, member: string, field: string): string | null {
  const key = `longspan.name/${member}`;
  const isTrusted = [member, ""].includes(from.get(key)?.from ?? "");
  return read<Record<string, string>>(from, key, (body) => isTrusted && typeof body[field] === "string")?.[field] ?? null;
}

/** Whether it has the form of a language tag (BCP 47). */
export const isLanguage = (tag: string) => tag.length <= 35 && /^[a-z\d]{1,8}(-[a-z\d]{1,8})*$/i.test(tag);
export const isCaption = (body: unknown): body is Caption => typeof (body as Partial<Caption> | null)?.text === "string";
/** The languages that have captions, sorted. */
export const captionLanguages = (from: State) => under(from, "caption/").map(({ rest }) => rest).filter(isLanguage).sort();

/** Raised hands, oldest first. */
export function handsOf(from: State): { member: string; since: number; hand: Hand }[] {
  return under(from, "hand/").map(({ rest, entry }) => ({ member: rest, since: entry.at, hand: (entry.body ?? {}) as Hand }));
}

const isStage = (body: any) => typeof body === "object" && body !== null && (body.name === undefined || typeof body.name === "string");
const orderOf = ({ body, revision }: Entry) => {
  const order = (body as Partial<Stage> | null)?.order;
  return isNumber(order) ? order : revision;
};
/** The members on stage, in the order they joined it. */
export function stageOf(from: State): { member: string; stage: Stage }[] {
  return under(from, "stage/").filter(({ entry }) => isStage(entry.body)).sort((a, b) => orderOf(a.entry) - orderOf(b.entry))
    .map(({ rest, entry }) => ({ member: rest, stage: entry.body as Stage }));
}

/** Identifies a member's invitation to the stage, also across muting; null if it has none. */
export function invitationOf(from: State, member: string): number | null {
  const entry = from.get(`stage/${member}`);
  return entry ? orderOf(entry) : null;
}

/** The valid fields of a member's status. */
export function statusOf(from: State, member: string): Status {
  // `report` and recordings of release 0.9 have it in the key of the vote.
  const status = read<object>(from, `longspan.status/${member}`, () => true)
    ?? read<{ status: object }>(from, `vote/${member}`, (body) => typeof body.status === "object" && body.status !== null)?.status ?? {};
  return Object.fromEntries(Object.entries(status).filter(([field, value]) => {
    if (field === "camera" || field === "microphone") return DEVICE_STATES.includes(value);
    return typeof value === (field === "speaking" ? "boolean" : field === "turn" || field === "screenTurn" ? "number" : "string");
  }));
}

export function voteOf(from: State, member: string): Vote | null {
  const body = read<Vote>(from, `vote/${member}`, ({ poll, option }) => typeof poll === "string" && isNumber(option));
  return body && { poll: body.poll, option: body.option };
}

export const pollOf = (from: State) => read<Poll>(from, "poll/open", ({ id, question, options }) => (
  typeof id === "string" && typeof question === "string" && Array.isArray(options)
  && options.length <= MAX_OPTIONS && options.every((option: unknown) => typeof option === "string")));

/** Votes for each option of a poll. A student has them once she has voted, or the poll has ended. */
export function countOf(from: State, { id, options, open, counts: result }: Poll): number[] {
  const totals = read<{ counts: unknown }>(from, TOTALS, ({ poll }) => poll === id)?.counts;
  for (const known of [!open && result, totals]) if (Array.isArray(known) && known.length === options.length && known.every(isNumber)) return [...known];
  const counts = options.map(() => 0);
  for (const { entry } of under(from, "vote/")) {
    const { poll, option } = (entry.body ?? {}) as Partial<Vote>;
    if (poll === id && isNumber(option) && counts[option] !== undefined) counts[option] += 1;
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
