import type { Token } from "./edge-sessions.js";
/** After this long without a byte the next edge is asked, too. A part comes every 334 ms, and players hold four. */
export declare const SILENCE_MS = 700;
/** The same for playlists that wait for whole segments: a stream's first one waits for three. */
export declare const SEGMENTS_SILENCE_MS = 7000;
/** How much later than another edge the one in use may answer. After a publisher's pause all answer, those near it first. */
export declare const GRACE_MS = 300;
/** Most edges that are asked for one file at the same time. */
export declare const MAX_PARALLEL = 3;
export interface Answer {
    /** Where it came from, after redirects. */
    edge: string;
    /** 0: none came. */
    status: number;
    body: ArrayBuffer;
    /** For how many seconds a cache has held it. */
    age: number;
}
export declare class HlsEdges {
    private readonly folder;
    private readonly token;
    private readonly moved;
    /** In the order in which they are asked. */
    private edges;
    private preferred;
    private currentToken;
    /** `folder`: `hls/ROOM/STREAM`. `moved` is called with each edge that is asked first from then on. */
    constructor(folder: string, token: Token | undefined, moved: (edge: string, why: string) => void);
    /** The edges there are now, best first. The one in use stays unless another one has become the best. */
    use(urls: readonly string[]): void;
    /** `file`: its name and query. Rejects only if the application gives no token. */
    get(file: string, signal: AbortSignal): Promise<Answer>;
    private withToken;
    /** Asks the edge in use, and another one whenever one fails or all are silent. */
    private race;
    private move;
    private download;
    /** The edge that a drained one has named. */
    private redirectedTo;
}
/** An edge's URL as requests begin with it. Callers may give that of its WebSocket. */
export declare const httpOf: (edge: string) => string;
