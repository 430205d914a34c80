import type { Screen } from "./screen.js";
/** The URLs of a stream and of its health at an edge, with a token. */
export interface Addresses {
    stream(edge: string): Promise<string>;
    health(edge: string): Promise<string>;
}
export interface PlayerEvents {
    /** The stream comes from another edge now. */
    moved(edge: string, from: string | null, why: string): void;
    /** Nothing has come yet. */
    waiting(why: string): void;
}
export declare class Player {
    private readonly addresses;
    private readonly events;
    private readonly core;
    private readonly sink;
    private readonly connections;
    /** The origin's wall clock of the newest media of the edge in use, in ms. */
    private newest;
    private timer;
    /** The connection whose media is shown. */
    private shown;
    constructor(screen: Screen, addresses: Addresses, events: PlayerEvents);
    /** Plays from the first of these edges that works. */
    use(edges: readonly string[]): void;
    close(): void;
    private step;
    private connect;
    private media;
    private take;
    private drop;
    private probe;
}
