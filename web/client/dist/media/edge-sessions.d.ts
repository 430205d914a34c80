import { type Failure, type SessionsPhase } from "./sessions.js";
import { Peer } from "./peer.js";
/** A token, or what asks for one. */
export type Token = string | (() => string | Promise<string>);
export interface EdgeSessionsOptions {
    protocol: "whip" | "whep";
    room: string;
    stream: string;
    token?: Token | undefined;
    /** Adds what is sent or received. */
    prepare(connection: RTCPeerConnection): void;
    /** This session is used from now on; `why` as in `Output`. */
    use(peer: Peer, why: string): void;
    /** Ends a session that was in use. A viewer keeps it until the next picture is there. */
    retire(peer: Peer): void;
    tell(phase: SessionsPhase, edge: string | null, error: Failure | null): void;
}
export declare class EdgeSessions {
    private readonly options;
    private readonly core;
    private readonly peers;
    private current;
    private readonly used;
    private timer;
    private readonly leaving;
    private readonly listening;
    private isRunning;
    /** Nothing happens before `use`. */
    constructor(options: EdgeSessionsOptions);
    /** The session in use. */
    get peer(): Peer | null;
    /** The edges there are now, best first. */
    use(urls: readonly string[]): void;
    close(): void;
    private handle;
    private open;
    private take;
    private end;
    private checkLeaving;
}
