import type { Token } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import { LongspanError } from "../error.js";
import { type Problem } from "./screen.js";
import { type Transport } from "./transport-choice.js";
export type { Problem } from "./screen.js";
export type { Transport } from "./transport-choice.js";
export interface WatchOptions {
    /** The edges (`https://edge-1.example`), best first. When one is lost the next is used. */
    urls: string[];
    room: string;
    stream: string;
    /** The viewer's JWT, or a function that returns one, called before each connection. */
    token?: Token;
    /** The element that the picture fills. */
    into: HTMLElement;
    /** The transports that may be used, best first; all without it. */
    transports?: Transport[];
    /** Gives hls.js's class `Hls`, when HLS is about to be played. Without it only browsers that know HLS themselves play it. */
    hlsJs?: () => Promise<unknown>;
    /** Receives all events, in order. */
    onEvent?: (event: WatchEvent) => void;
}
export type WatchEvent = 
/** `error` says why a better transport is not used, or none. */
{
    type: "status";
    phase: "connecting" | "playing";
    transport: Transport | null;
    url: string | null;
    error: LongspanError | null;
}
/** The stream comes from another edge now; `why` is empty for the first one, and if the caller chose it. */
 | {
    type: "moved";
    url: string;
    from: string | null;
    why: string;
}
/** The age of the picture since it was made, null if unknown, and how much of it is buffered here. Four times a second. */
 | {
    type: "delay";
    endToEndMs: number | null;
    bufferMs: number;
}
/** Why nothing new is shown; null when it is again. */
 | {
    type: "problem";
    problem: Problem | null;
}
/** The browser allows no sound before the user touches the page. */
 | {
    type: "silenced";
};
/** Shows a stream. It goes on at another edge, and over another transport, by itself until it is closed. */
export declare function watch(options: WatchOptions): Viewer;
export declare class Viewer extends Emitter<WatchEvent> {
    private readonly options;
    phase: "connecting" | "playing";
    /** That whose pictures are seen, and the URL of its edge. */
    transport: Transport | null;
    url: string | null;
    private urls;
    private readonly choice;
    private readonly runs;
    private readonly edges;
    private readonly listening;
    private timer;
    private error;
    private isMuted;
    /** The layers above each other: the newest one shown is on top. */
    private layers;
    /** Use `watch`. */
    constructor(options: WatchOptions);
    /** It begins muted, since browsers play nothing else by themselves. Unmute it when the user touches something. */
    get muted(): boolean;
    set muted(muted: boolean);
    /** Changes the transports that may be used. The present one stays until a better one has a picture. */
    prefer(transports: Transport[]): void;
    /** The edges there are now, best first. */
    use(urls: string[]): void;
    close(): void;
    private supports;
    private decide;
    private start;
    private end;
    private shown;
    /** A transport shows nothing any more: it goes on trying (`hide`), is tried again later, or never. */
    private lose;
    private status;
    private moved;
    private webrtc;
    private mp4;
    private hls;
    private nativeHls;
    private address;
}
