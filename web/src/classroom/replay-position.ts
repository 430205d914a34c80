// Where a replay page begins: where it was before a reload, or at the `t` of its link.

import type { Replay } from "../../client/src/index";

const KEY = "longspan.replay";

export interface Position { id: string | undefined; offset: number; rate: number }

/** The ms in `90`, `1:30` or `1:01:30`; 0 for anything else. */
export const offsetOf = (text: string | null) => (/^\d+(:\d\d?){0,2}(\.\d+)?$/.test(text ?? "") ? text?.split(":").reduce((sum, part) => sum * 60 + Number(part), 0) ?? 0 : 0) * 1_000;

/** `wanted`: the link's `replay`. */
export function firstPosition(wanted: string): Position {
  const named = { id: wanted === "latest" ? undefined : wanted, offset: offsetOf(new URLSearchParams(location.search).get("t")), rate: 1 };
  try {
    const [navigation] = performance.getEntriesByType("navigation") as PerformanceNavigationTiming[];
    const kept = JSON.parse(sessionStorage.getItem(KEY) ?? "{}") as Position & { href?: string };
    return navigation?.type !== "navigate" && kept.href === location.href ? kept : named;
  } catch {
    return named;
  }
}

/** A paused replay also has its position in the address bar, from where it can be shared. */
export function keepPosition({ id, time, start, rate, paused, phase }: Replay): void {
  if (phase === "loading" || phase === "closed") return;
  try {
    const url = new URL(location.href);
    url.searchParams.set("t", String(Math.floor((time - start) / 1_000)));
    if (paused && url.href !== location.href) history.replaceState(null, "", url);
  } catch { /* Safari limits how often the address changes. */ }
  try {
    sessionStorage.setItem(KEY, JSON.stringify({ href: location.href, id, offset: time - start, rate }));
  } catch { /* Storage is blocked. */ }
}
