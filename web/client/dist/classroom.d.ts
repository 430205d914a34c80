import type { Entry, Message } from "./wire.js";
type State = ReadonlyMap<string, Entry>;
type Typed<T> = Message & {
    body: T | null;
};
/** The page shown. `board/page` */
export interface Page {
    page: number;
    pages?: number;
    deck?: string;
    title?: string;
}
/** A finished stroke; x and y of its points alternate, in 0..10,000 of the board's width. `board/stroke/PAGE/ID` */
export interface Stroke {
    points: number[];
    color: string;
    width: number;
}
/** A raised hand; the entry's `at` says since when. `hand/MEMBER` */
export interface Hand {
    name?: string;
    note?: string;
}
/** A member on stage, with or without audio and video. `stage/MEMBER` */
export interface Stage {
    audio: boolean;
    video: boolean;
    name?: string;
}
/** Mutes everybody but these, and members on stage with audio. `room/mute` */
export interface Mute {
    all: boolean;
    except?: string[];
}
/** Whether students may write. `room/chat` */
export interface ChatRule {
    open: boolean;
}
/** A chat message. */
export interface Chat {
    text: string;
    name?: string;
}
/** The open poll. `poll/open` */
export interface Poll {
    id: string;
    question: string;
    options: string[];
    open: boolean;
}
/** A member's vote; replaced by its vote in the next poll. `vote/MEMBER` */
export interface Vote {
    poll: string;
    option: number;
}
/** The rooms a class is divided into. `breakout/open` */
export interface Breakout {
    rooms: {
        room: string;
        title?: string;
    }[];
    until?: number;
}
/** The breakout room of a member. `breakout/to/MEMBER` */
export interface Seat {
    room: string;
}
/** Most points of a stroke: its body stays below 16 KB. */
export declare const MAX_POINTS = 1000;
/** Most options of a poll. */
export declare const MAX_OPTIONS = 10;
export declare const say: (text: string, name?: string) => Typed<Chat>;
export declare const chatRule: (open: boolean) => Typed<ChatRule>;
export declare const mute: (body: Mute | null) => Typed<Mute>;
export declare const turnTo: (body: Page) => Typed<Page>;
export declare const stroke: (page: number, id: string, body: Stroke | null) => Typed<Stroke>;
/** A stroke while it is drawn: shown to present members only. */
export declare const drawing: (member: string, body: Stroke & {
    page: number;
}) => Typed<Stroke & {
    page: number;
}>;
export declare const raiseHand: (member: string, body?: Hand) => Typed<Hand>;
/** By the member, or by a teacher who has seen the hand. */
export declare const lowerHand: (member: string) => Typed<Hand>;
/** Null: off the stage. */
export declare const stage: (member: string, body: Stage | null) => Typed<Stage>;
/**
 * The stream that a member on stage publishes: its name. What a stream's name may not have is written as `~` and the
 * two hexadecimal digits of each byte (UTF-8).
 */
export declare const streamOf: (member: string) => string;
/** The stream of the screen that a member shares. */
export declare const screenOf: (member: string) => string;
export declare const ask: (body: Poll | null) => Typed<Poll>;
export declare const vote: (member: string, body: Vote) => Typed<Vote>;
export declare const divide: (body: Breakout | null) => Typed<Breakout>;
export declare const seat: (member: string, body: Seat | null) => Typed<Seat>;
export declare const pageOf: (from: State) => Page | null;
export declare const muteOf: (from: State) => Mute | null;
export declare const isChatOpen: (from: State) => boolean;
export declare const isMuted: (from: State, member: string) => boolean;
export declare const isStroke: (body: any) => body is Stroke;
/** The strokes of a page, the oldest first. */
export declare function strokesOf(from: State, page: number): {
    id: string;
    stroke: Stroke;
}[];
/** Raised hands, the oldest first. */
export declare function handsOf(from: State): {
    member: string;
    since: number;
    hand: Hand;
}[];
/** Who is on stage, the first one first. */
export declare function stageOf(from: State): {
    member: string;
    stage: Stage;
}[];
export declare const pollOf: (from: State) => Poll | null;
/** Votes for each option of a poll. */
export declare function countOf(from: State, { id, options }: Poll): number[];
export declare const breakoutOf: (from: State) => Breakout | null;
export declare const seatOf: (from: State, member: string) => Seat | null;
export declare function seatsOf(from: State): {
    member: string;
    seat: Seat;
}[];
export {};
