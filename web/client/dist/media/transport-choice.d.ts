/** `webrtc`: least delay. `mp4`: live MP4 through Media Source Extensions. `hls`: low-latency HLS, by hls.js or the browser itself. */
export type Transport = "webrtc" | "mp4" | "hls";
/** How long a transport may take to show something before the next one runs beside it. What takes the same way through
 * the network as the next one is given longer, since two of them are slower than one. */
export declare const PATIENCE_MS: Record<Transport, number>;
/** When a transport that gave up is tried again. */
export declare const RETRY_MS = 60000;
export declare class TransportChoice {
    private wanted;
    private readonly since;
    private readonly failed;
    private shown;
    private decided;
    /** The transports that run now, the wanted one first. */
    get running(): Transport[];
    /** That whose pictures are seen. */
    get showing(): Transport | null;
    /** The transports that may be used, best first. That in use stays until a better one shows something. */
    want(now: number, transports: readonly Transport[]): void;
    show(now: number, transport: Transport): void;
    /** It cannot play the stream, or nothing gets through. `forGood`: asking again is useless. */
    fail(now: number, transport: Transport, forGood: boolean): void;
    /** It shows nothing now, but goes on trying. */
    hide(now: number, transport: Transport): void;
    /** Another network: what was blocked may work. */
    forgive(now: number): void;
    decide(now: number): void;
    due(): number;
}
