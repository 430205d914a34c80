import { type Refusal } from "./signalling.js";
export interface PeerEvents {
    connected(): void;
    flowing(): void;
    silent(): void;
    restarted(done: boolean): void;
    ended(failure: Refusal): void;
}
export declare class Peer {
    private readonly events;
    private readonly counted;
    /** What the edge sends. */
    readonly received: MediaStream;
    readonly connection: RTCPeerConnection;
    private readonly stop;
    private session;
    private token;
    private bytes;
    /** How often in a row nothing came. Counted, because a suspended device makes no checks. */
    private silentChecks;
    private isFlowing;
    private readonly checks;
    /**
     * `counted`: whose received bytes say that it works. A viewer counts media; a publisher everything, for the edge
     * reports several times a second on what it gets. `prepare` adds what is sent or received.
     */
    constructor(events: PeerEvents, counted: "inbound-rtp" | "candidate-pair", prepare: (connection: RTCPeerConnection) => void);
    /** Offers the session to an edge. Candidates need not be sent: the edge has a public address, and learns ours from the checks. */
    open(url: string, token: string | undefined): Promise<void>;
    /** Goes on in the same session over another network path. */
    restart(): Promise<void>;
    /** The origin of the edge that has the session, which may be another one than was asked. */
    get edge(): string | null;
    close(): void;
    private end;
    private wasSilent;
    private check;
}
