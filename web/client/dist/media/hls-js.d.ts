import type { HlsEdges } from "./hls-edges.js";
import type { Playback } from "./playback.js";
export declare class HlsJsPlayback implements Playback {
    private readonly video;
    private readonly failed;
    readonly hasPictures = true;
    private readonly listening;
    private readonly stall;
    private hls;
    private hasNewMedia;
    /** `load` gives the class `Hls`. `failed` is called at most once. */
    constructor(video: HTMLVideoElement, load: () => Promise<unknown>, edges: HlsEdges, failed: (why: string) => void);
    originTime(mediaS: number): number | null;
    check(): void;
    close(): void;
    private start;
    /** The element keeps its last picture until `close`. */
    private fail;
}
