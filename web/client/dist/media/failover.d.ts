/**
 * After this long without media another edge is tried. Fragments arrive about every 20 ms.
 * Rerouting inside the backbone takes 100 to 300 ms and should not make viewers switch edges.
 */
export declare const SILENCE_MS = 450;
/** The pause before the next edge is tried in parallel with one that has not delivered (compare RFC 8305 §5). */
export declare const STAGGER_MS = 500;
/** An attempt that has not delivered by then is dropped. An edge that has to subscribe first needs two round trips of the path. */
export declare const ATTEMPT_MS = 3000;
/** Most parallel attempts, not counting the edge in use. */
export declare const MAX_ATTEMPTS = 2;
/** The least time between two attempts at the same edge. */
export declare const RETRY_MS = 1000;
/** A connection without media for this long is replaced: the connection itself may be broken. */
export declare const STALE_MS = 6000;
/**
 * A failed edge is tried last for this long; doubled with each further failure, up to
 * MAX_PENALTY_MS; forgotten after GOOD_MS of delivering.
 */
export declare const PENALTY_MS = 5000;
export declare const MAX_PENALTY_MS = 300000;
export declare const GOOD_MS = 60000;
/**
 * How often the preferred edge is probed while another one is used. The player returns to it once
 * it has been healthy for RETURN_MS and for as long as its penalty.
 */
export declare const PROBE_MS = 2000;
export declare const RETURN_MS = 10000;
export type Action = {
    do: "connect";
    edge: string;
}
/** Close the connection to an edge. */
 | {
    do: "drop";
    edge: string;
}
/** Show this edge's media from now on, and close all other connections. */
 | {
    do: "use";
    edge: string;
    from: string | null;
    why: string;
}
/** Check whether an edge is healthy; report it with `probed`. */
 | {
    do: "probe";
    edge: string;
};
export declare class Failover {
    private edges;
    private preferred;
    private active;
    /** Why the connection to the edge in use ended; null while it is open. */
    private lostReason;
    private lastReceived;
    private polled;
    private attempts;
    private tried;
    private failures;
    private probeAt;
    private healthySince;
    private actions;
    /** The edge in use. */
    get edge(): string | null;
    /** Sets the available edges: the preferred one, and the others, best first. */
    setEdges(now: number, preferred: string, others: string[]): void;
    /** Starts anew, for another stream or none. Failures of edges are remembered. */
    reset(): void;
    /** Media arrived from an edge; `newer`: later than that of the edge in use. */
    received(now: number, edge: string, newer: boolean): void;
    /** A connection was refused or lost. */
    lost(now: number, edge: string, why: string): void;
    /** The result of a probe. */
    probed(now: number, edge: string, is: boolean): void;
    poll(now: number): Action | null;
    /** When to poll again at the latest. */
    due(): number;
    /** Drops attempts that took too long or are no longer needed, and a connection without media. */
    private dropAttempts;
    /** No media arrives: tries the best edge that is not being tried, recently failed ones last. */
    private tryNext;
    /** Returns to the preferred edge once it has been healthy for long enough. */
    private returnToPreferred;
    private resetProbes;
    private isSilent;
    private attempt;
    private drop;
    private fail;
}
