import { type Phase, type RoomEvent } from "./core.js";
import { type Presence } from "./presence.js";
import { type Entry, type Message } from "./wire.js";
export type { Phase, RoomEvent } from "./core.js";
export { LongspanError } from "./error.js";
export { MAX_QUEUED, MAX_QUEUED_BYTES } from "./outbox.js";
export type { Presence } from "./presence.js";
export { CAMERA, openMedia, publish, Publisher, type PublishEvent, type PublishOptions, type PublishPhase } from "./media/publish.js";
export { watch, Viewer, type Problem, type Transport, type WatchEvent, type WatchOptions } from "./media/watch.js";
export { MAX_DEPTH, MAX_MESSAGE, type Class, type Entry, type Ev, type Message } from "./wire.js";
/** The part of the WebSocket API that is used; browsers, Node (22 and later) and the package `ws` have it. */
export interface Socket {
    onopen: ((event: any) => void) | null;
    onmessage: ((event: any) => void) | null;
    onclose: ((event: any) => void) | null;
    onerror: ((event: any) => void) | null;
    send(text: string): void;
    close(): void;
}
export type SocketClass = new (url: string, protocols: string[]) => Socket;
export interface Options {
    /** The edges (`https://edge-1.example`), best first. When one is lost the next is used. */
    urls: string[];
    room: string;
    /** The member's JWT, or a function that returns one, called before each connection. */
    token?: string | (() => string | Promise<string>);
    /** 128 random bits as 32 hexadecimal digits, never used before; chosen by the client if absent. */
    session?: string;
    /** Receives all events, in order. */
    onEvent?: (event: RoomEvent) => void;
    /** The WebSocket class where there is no global one (Node 20), for instance that of the package `ws`. */
    WebSocket?: SocketClass;
}
type Listener<T extends RoomEvent["type"]> = (event: Extract<RoomEvent, {
    type: T;
}>) => void;
/** Joins a room. The client reconnects by itself until it is closed. */
export declare function connect(options: Options): Client;
export declare class Client {
    private readonly options;
    private readonly core;
    private readonly sockets;
    private readonly promises;
    private readonly listeners;
    private readonly Socket;
    private timer;
    private published;
    private isRunning;
    /** Use `connect`. */
    constructor(options: Options);
    /** The room's current keyed state. */
    get state(): ReadonlyMap<string, Entry>;
    /** Who is in the room. */
    get presence(): Presence;
    /** The newest message received. */
    get seq(): number;
    get phase(): Phase;
    /** The member's name, as the edge reports it; null before the first welcome. */
    get member(): string | null;
    /** The URL of the active edge. */
    get url(): string | null;
    get session(): string;
    /** The number of published messages without an answer. */
    get pending(): number;
    /**
     * Publishes a message. Resolves when it is committed, however many connections that takes, with
     * its position `seq` in the room's log (none if it is `ephemeral`). Rejects with a
     * `LongspanError`.
     */
    publish(message: Message): Promise<{
        seq?: number;
    }>;
    /** Adds a listener for one type of event. Call the returned function to remove it. */
    on<T extends RoomEvent["type"]>(type: T, listener: Listener<T>): () => void;
    /** Sets the available edges, best first. If the first one is new the client moves to it, and uses the current one until then. */
    use(urls: string[]): void;
    /** Leaves the room. Messages without an answer are rejected. */
    close(): void;
    private readonly wake;
    private handle;
    private open;
    /** Closes a connection without waiting for the other side, which may be gone. */
    private disconnect;
    private emit;
}
