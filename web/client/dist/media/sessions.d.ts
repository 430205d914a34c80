import type { Refusal } from "./signalling.js";
/** An attempt that is not connected by then is given up. ICE tries UDP first, then TCP. */
export declare const CONNECT_MS = 6000;
/** The pause before the next edge is tried beside one that is not connected yet (compare RFC 8305 §5). */
export declare const STAGGER_MS = 1500;
/**
 * How long an edge may take to answer an ICE restart, and the session to work again after it, before another one is opened
 * beside it. A publisher waits longer, since its new session is a new generation for all viewers.
 */
export declare const RESTART_MS: {
    flowing: number;
    connected: number;
};
/** The same on another network, where the edge has to be connected anew first. */
export declare const NETWORK_MS = 2000;
export declare const RECOVER_MS = 1000;
/** If a second session is connected for this long and silent too, it is the publisher who pauses. */
export declare const SETTLE_MS = 1500;
/** A session in use that ends earlier is a failed attempt: the next one waits as after any other. */
export declare const GOOD_MS = 5000;
export type SessionsPhase = "connecting" | "open" | "reconnecting" | "closed";
/** An error that ends the sessions, or why there is none yet. */
export type Failure = Refusal;
export type Input = {
    on: "edges";
    urls: readonly string[];
}
/** ICE and DTLS are done; at this edge, which may be another one than was asked. */
 | {
    on: "connected";
    session: number;
}
/** Packets arrive: the first ones, or again. */
 | {
    on: "flowing";
    session: number;
}
/** Packets have stopped. */
 | {
    on: "silent";
    session: number;
} | {
    on: "restarted";
    session: number;
    done: boolean;
}
/** Its edge takes nobody new: it is about to stop. */
 | {
    on: "leaving";
    session: number;
} | {
    on: "ended";
    session: number;
    failure: Failure;
}
/** The device has another network, or woke up. */
 | {
    on: "network";
} | {
    on: "timer";
} | {
    on: "close";
};
export type Output = {
    do: "open";
    session: number;
    edge: string;
}
/** Give it new ICE credentials. */
 | {
    do: "restart";
    session: number;
}
/** `why`: what was wrong with the one before; empty if nothing was. */
 | {
    do: "use";
    session: number;
    why: string;
} | {
    do: "close";
    session: number;
} | {
    do: "tell";
    phase: SessionsPhase;
    error: Failure | null;
};
export declare class Sessions {
    private readonly options;
    private readonly random;
    phase: SessionsPhase;
    private readonly selector;
    private readonly sessions;
    private current;
    /** Since when it is in use. */
    private currentSince;
    private last;
    /** The session in use is to be replaced, though it may work. */
    private isMoving;
    private why;
    private nextAttempt;
    private failures;
    private error;
    private outputs;
    private decided;
    /**
     * `worksWhen`: what a publisher sends arrives once the session is connected; a viewer needs packets.
     * `canRenewToken`: a refused token may be followed by a better one.
     */
    constructor(options: {
        worksWhen: "connected" | "flowing";
        canRenewToken: boolean;
    }, random: () => number);
    handle(now: number, input: Input): void;
    poll(): Output | null;
    /** When to handle `timer` at the latest. */
    due(): number;
    private setEdges;
    /** The next session is opened at another edge than this one, if there is one. */
    private leave;
    private interrupt;
    private network;
    private ended;
    /** An attempt at an edge failed: when the next one is tried depends on how many did. */
    private failed;
    private decide;
    /** Uses the newest session that works better than the present one, if there is one. */
    private choose;
    /** Whether a session needs another one beside it. */
    private isLost;
    private open;
    private enter;
    private drop;
    private close;
    private tell;
}
