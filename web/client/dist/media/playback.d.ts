/** Something that plays in a video element. */
export interface Playback {
    /** False: sound alone, so no picture is waited for. */
    readonly hasPictures: boolean;
    /** The origin's wall clock at a media time, in ms; null if unknown. */
    originTime(mediaS: number): number | null;
    /** Called once a second. */
    check(): void;
    /** Releases the video element, which keeps its last picture. */
    close(): void;
}
/** A stream of tracks; `ended` is called when it is not shown any more. */
export declare class StreamPlayback implements Playback {
    private readonly video;
    private readonly stream;
    private readonly ended;
    private readonly timer;
    constructor(video: HTMLVideoElement, stream: MediaStream, ended: () => void);
    get hasPictures(): boolean;
    originTime(): null;
    check(): void;
    close(): void;
}
/** Whether the browser plays HLS without help, as iPhones do. */
export declare const playsHls: () => boolean;
export declare class HlsPlayback implements Playback {
    private readonly video;
    private readonly url;
    readonly hasPictures = true;
    private readonly listening;
    constructor(video: HTMLVideoElement, url: string, failed: (why: string) => void);
    /** `getStartDate` is in Safari only (WHATWG HTML removed it): the wall clock of the playlist's dates. */
    originTime(mediaS: number): number | null;
    check(): void;
    close(): void;
}
