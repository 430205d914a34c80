// What a room's control means for a client that it refuses. Pure.

const FINAL = ["room_ended", "removed", "banned", "muted", "stream_stopped"] as const;
const FULL = ["room_full", "quota_exceeded"] as const;

/** The shortest pause after a refusal for lack of capacity. Up to half as much is added at random. */
export const FULL_PAUSE_MS = 10_000;

/** The longest pause before a room's start, which may be brought forward. */
export const EARLY_PAUSE_MS = 30_000;
/** Waiting clients enter within this time. */
export const START_SPREAD_MS = 2_000;

/** A moderator's decision. All edges enforce it, and the client does not try again, not even with a new token. */
export const isFinal = (code: string | undefined): code is typeof FINAL[number] => FINAL.some((it) => it === code);

/** The room or its tenant is at a limit, which all edges share. It may have capacity again later. */
export const isFull = (code: string | undefined): code is typeof FULL[number] => FULL.some((it) => it === code);

/** The room's start time is still to come. The client waits, and enters at the start. */
export const isEarly = (code: string | undefined): code is "not_started" => code === "not_started";

/** Whether all edges refuse the client now, but may admit it later. */
export const isTemporary = (code: string | undefined) => isFull(code) || isEarly(code);

interface Refusal { code?: string | undefined; message: string }

/** The message is all that every transport passes on. */
const startOf = ({ code, message }: Refusal) => (isEarly(code) ? /starts at (\S+Z), in (\d+) s/.exec(message) : null);

/** The room's start time in a `not_started` error, Unix ms; null for other errors. */
export function startTime(error: Refusal): number | null {
  const start = startOf(error);
  return start && Date.parse(start[1] ?? "");
}

/** The pause after a temporary refusal. It follows the edge's clock, not the user's. `chance` is random in 0..1. */
export function refusalPause(refusal: Refusal, chance: number): number {
  const start = startOf(refusal);
  // Without a start, it waits for the previous class to end.
  if (!start) return isEarly(refusal.code) ? START_SPREAD_MS * (1 + chance) : FULL_PAUSE_MS * (1 + chance / 2);
  return Math.min(Number(start[2]) * 1_000, EARLY_PAUSE_MS) + chance * START_SPREAD_MS;
}
