/** The origin's wall clock (ms) at a media time (s). */
export interface Stamp {
    wallMs: number;
    mediaS: number;
}
/** An init segment and what it says of the media; `codecs` as in a MIME type. */
export interface MediaInfo {
    init: Uint8Array[];
    codecs: string[];
    scales: Map<number, number>;
}
export interface FeedEvents {
    /** Media arrived; `originMs`: the origin's wall clock of it, or null if unknown. */
    media(originMs: number | null): void;
    ended(why: string): void;
}
/** Receives the media of a feed. */
export interface Sink {
    begin(media: MediaInfo): void;
    stamp(stamp: Stamp): void;
    append(data: Uint8Array): void;
}
export declare class Feed {
    private readonly events;
    private readonly stop;
    private buffered;
    private bufferedBytes;
    private sink;
    private scales;
    private last;
    private closed;
    constructor(url: Promise<string>, events: FeedEvents);
    /** Passes buffered and all later media to a sink. */
    pipeTo(sink: Sink): void;
    close(): void;
    private read;
    private put;
    private pass;
    private origin;
}
