import { type Token } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import { LongspanError } from "../error.js";
import type { SessionsPhase } from "./sessions.js";
export interface PublishOptions {
    /** The edges (`https://edge-1.example`), best first. When one is lost the next is used. */
    urls: string[];
    room: string;
    stream: string;
    /** The publisher's JWT, or a function that returns one, called before each connection. */
    token?: Token;
    /** What is sent, or what to ask the browser for; camera and microphone without it. */
    media?: MediaStream | MediaStreamConstraints;
    /** Receives all events, in order. */
    onEvent?: (event: PublishEvent) => void;
}
export type PublishPhase = SessionsPhase;
export type PublishEvent = {
    type: "status";
    phase: PublishPhase;
    url: string | null;
    error: LongspanError | null;
}
/** What is sent has changed; show it as a preview. */
 | {
    type: "media";
    media: MediaStream;
}
/** A device was unplugged, or the user ended the sharing of a screen. */
 | {
    type: "ended";
    kind: "audio" | "video";
};
/** What a camera is asked for. Echo, noise and level are the browser's work. */
export declare const CAMERA: MediaTrackConstraints;
/** Publishes a stream. It goes on at another edge by itself until it is closed. */
export declare function publish(options: PublishOptions): Publisher;
/** Asks the browser for devices. Rejects with a `LongspanError` that says what the user can do. */
export declare function openMedia(constraints: MediaStreamConstraints): Promise<MediaStream>;
export declare class Publisher extends Emitter<PublishEvent> {
    private readonly options;
    phase: PublishPhase;
    /** The URL of the edge in use. */
    url: string | null;
    /** What is sent; null until the browser gave it. */
    media: MediaStream | null;
    private readonly tracks;
    private readonly senders;
    /** Tracks that were asked for here, and end here. */
    private readonly own;
    private sessions;
    /** Use `publish`. */
    constructor(options: PublishOptions);
    /** Sends something else from now on, without an interruption. A kind that it does not have is not sent any more. */
    replace(media: MediaStream | MediaStreamConstraints): Promise<void>;
    /** The edges there are now, best first. */
    use(urls: string[]): void;
    /** Ends the stream, and the devices that were opened here. */
    close(): void;
    private start;
    private end;
    /** Both kinds are offered, though one may be sent only later: WHIP has no second offer. */
    private prepare;
    private send;
}
