import type { Playback } from "./playback.js";
/**
 * Why nothing new is shown. `waiting`: nothing has come yet. `tap`: the browser plays nothing before the user touches the
 * page. `unsupported`: it cannot play `detail`. `restarting`: it stopped playing. `stalled`: no new picture comes. `refused`: no edge sends it.
 */
export interface Problem {
    code: "waiting" | "tap" | "unsupported" | "restarting" | "stalled" | "refused";
    detail: string;
}
export interface ScreenEvents {
    /** The first picture of something new is there, or its first sound. */
    shown(): void;
    /** A picture is shown; called at most four times a second. Its age since it was made, null if unknown, and how much media is buffered, in ms. */
    delay(endToEndMs: number | null, bufferMs: number): void;
    /** Null when something new is shown again. */
    problem(problem: Problem | null): void;
    /** The browser muted playback. */
    silenced(): void;
}
/** Prepares playback in an element; `failed` restarts it. */
export type Start = (video: HTMLVideoElement, failed: (why: string) => void) => Playback;
export declare class Screen {
    private readonly layer;
    private readonly events;
    private front;
    private back;
    private current;
    private next;
    /** The newest playback; null if it cannot be played. */
    private target;
    private readonly backoff;
    private restart;
    private readonly checks;
    private readonly listening;
    private isMuted;
    private lastReport;
    /** Checks in a row without a new picture. */
    private still;
    /** Fills `layer` with its elements. */
    constructor(layer: HTMLElement, events: ScreenEvents);
    /** Prepares something new, and shows it with its first picture. */
    show(start: Start): void;
    /** What was to be shown cannot be played. */
    refuse(detail: string): void;
    /** Ends playback and removes the elements. */
    close(): void;
    /** Applies to the element in front. */
    get muted(): boolean;
    set muted(muted: boolean);
    private swap;
    private raise;
    /** Where no picture will be rendered, the first sound counts. */
    private played;
    private checkStill;
    private check;
    private play;
    private watchFrames;
    private report;
}
