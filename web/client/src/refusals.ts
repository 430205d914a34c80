// What a room's control means for a client that it refuses. Pure.

const FINAL = ["room_ended", "removed", "banned", "muted", "stream_stopped"] as const;
const FULL = ["room_full", "quota_exceeded"] as const;

/** The shortest pause after a refusal for lack of capacity. Up to half as much is added at random. */
export const FULL_PAUSE_MS = 10_000;

/** A moderator's decision. All edges enforce it, and the client does not try again, not even with a new token. */
export const isFinal = (code: string | undefined): code is typeof FINAL[number] => FINAL.some((it) => it === code);

/** The room or its tenant is at a limit, which all edges share. It may have capacity again later. */
export const isFull = (code: string | undefined): code is typeof FULL[number] => FULL.some((it) => it === code);

/** `chance` is random in 0..1. */
export const fullPause = (chance: number) => FULL_PAUSE_MS * (1 + chance / 2);
