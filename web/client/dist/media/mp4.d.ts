export interface Box {
    type: string;
    data: Uint8Array;
}
/** Splits a byte stream into top-level boxes, whatever its chunks. */
export declare class BoxReader {
    private chunks;
    private length;
    /** Bytes needed for the next whole box or its header, so that a large box is joined once and not at each chunk. */
    private needed;
    push(chunk: Uint8Array): Box[];
}
/** Joins arrays. */
export declare function join(parts: Uint8Array[]): Uint8Array;
/** The boxes inside `data` from `start`. */
export declare function children(data: Uint8Array, start?: number): Generator<Box>;
/** Track id → units a second, from a `moov`. */
export declare function timescales(moov: Uint8Array): Map<number, number>;
/**
 * The codecs of a `moov`'s tracks, as in a MIME type (RFC 6381 §3.3): `avc1.64001f`, `mp4a.40.2`.
 * Of others only the sample entry's name is given.
 */
export declare function codecs(moov: Uint8Array): string[];
/** The decode time of a `moof`'s first track, in track units (§8.8.12); null if it has none. */
export declare function decodeTime(moof: Uint8Array): {
    track: number;
    media: number;
} | null;
/** A `prft` box (§8.16.5): the origin's wall clock in ms of one media time in track units. */
export declare function producerTime(prft: Uint8Array): {
    track: number;
    wallMs: number;
    media: number;
};
