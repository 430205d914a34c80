// What a tab keeps across a reload.

import { userToken } from "./api";
import { identityIn } from "./role";

/** A tab that is restored later may find another lesson in the room. */
const MAX_AGE_MS = 600_000;

/** Stores the result of `current` when the page is left. Returns what the page before this one stored. */
export function acrossReload<T>(name: string, current: () => T): T | undefined {
  const key = `longspan-${name} ${location.pathname} ${identityIn(userToken ?? "")}`;
  addEventListener("pagehide", () => {
    try { sessionStorage.setItem(key, JSON.stringify({ at: Date.now(), value: current() })); } catch { /* forbidden or full */ }
  });
  try {
    const { at, value } = JSON.parse(sessionStorage.getItem(key) ?? "{}") as { at: number; value: T };
    sessionStorage.removeItem(key);
    return Date.now() - at < MAX_AGE_MS ? value : undefined;
  } catch {
    return undefined;
  }
}
