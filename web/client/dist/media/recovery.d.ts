/** Detects stuck playback. It counts checks instead of time, because a machine that was suspended made none. */
export declare class StallDetector {
    private last;
    private unchanged;
    /** `time`: the playback time; `hasNewMedia`: whether media was appended since the last check. Returns whether playback is stuck. */
    check(time: number, hasNewMedia: boolean): boolean;
}
/** The pause after the second failure in a row; doubled with each further one, up to the longest. */
export declare const PAUSE_MS = 500;
export declare const MAX_PAUSE_MS = 10000;
/** A failure this long after the last pause counts as the first one. */
export declare const GOOD_MS = 15000;
/** Limits how often playback is restarted. */
export declare class Backoff {
    private pause;
    private until;
    /** Playback failed: returns the pause before the next attempt. */
    failed(now: number): number;
}
