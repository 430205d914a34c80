/** A session at an edge, as its answer describes it. */
export interface Session {
    /** The session's own URL, for changes and its end. */
    url: string;
    /** Names the present ICE credentials (RFC 9725 §4.3.2); null if the edge told none. */
    etag: string | null;
    /** The answer (SDP). */
    sdp: string;
}
/** Why an edge did not take a session. */
export interface Refusal {
    /** The HTTP status; 0: no answer. */
    status: number;
    /** For programs: the edge's slug, or one of this client. */
    code: string;
    message: string;
    /** When the edge wants to be asked again, in ms. */
    retryMs?: number;
}
export type Fetch = (url: string, init: RequestInit) => Promise<Response>;
/** The URL of a stream's sessions at an edge. */
export declare const endpoint: (edge: string, protocol: "whip" | "whep", room: string, stream: string) => string;
export declare function offer(fetch: Fetch, url: string, sdp: string, token: string | undefined, signal: AbortSignal): Promise<Session | Refusal>;
/** Replaces the ICE credentials of a session (RFC 9725 §4.3.3). Returns the answer's fragment, and the new tag. */
export declare function restart(fetch: Fetch, session: Session, sdp: string, token: string | undefined, signal: AbortSignal): Promise<{
    fragment: string;
    etag: string | null;
} | Refusal>;
/** Ends a session; also while the page is being closed. */
export declare function end(fetch: Fetch, session: Session, token: string | undefined): void;
/** The ICE part of a description (RFC 8840 §9): its credentials, under the first media section. */
export declare function fragmentOf(sdp: string): string;
/** A description with the ICE credentials and candidates of a fragment. */
export declare function withFragment(sdp: string, fragment: string): string;
