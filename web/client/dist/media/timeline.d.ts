import type { MediaInfo, Stamp } from "./feed.js";
import type { Playback } from "./playback.js";
/** iPhones have a source that also tells when it wants media; what comes at other times it takes too. */
export declare const LiveSource: typeof MediaSource | undefined;
export declare class Timeline implements Playback {
    private readonly video;
    readonly media: MediaInfo;
    private readonly failed;
    private readonly source;
    private readonly url;
    private readonly listening;
    private readonly stall;
    private buffer;
    private queue;
    private queued;
    private stamps;
    private hasNewMedia;
    private hasEnded;
    /** `failed` is called at most once. The timeline ignores media after it. */
    constructor(video: HTMLVideoElement, media: MediaInfo, failed: (why: string) => void);
    get hasPictures(): boolean;
    append(data: Uint8Array): void;
    stamp(stamp: Stamp): void;
    /** The origin's wall clock at a media time, in ms. */
    originTime(mediaS: number): number | null;
    /** Called once a second. Fails if playback is stuck. */
    check(): void;
    /** Releases the video element, which keeps its last picture. */
    close(): void;
    private end;
    private fail;
    /** Some browser errors are exceptions: a full buffer, an element in error. */
    private attempt;
    private pump;
    private keepNearLive;
}
