// What `AbortSignal` lacks in iOS 15 and Chromium 86.

/** `AbortSignal.timeout`. Browsers without it report an `AbortError` instead of a `TimeoutError`. */
export function timeoutSignal(ms: number): AbortSignal {
  if (AbortSignal.timeout) return AbortSignal.timeout(ms);
  const controller = new AbortController();
  setTimeout(() => controller.abort(), ms);
  return controller.signal;
}

export function throwIfAborted(signal: AbortSignal): void {
  if (signal.aborted) throw signal.reason ?? new DOMException("the operation was aborted", "AbortError");
}

/** `addEventListener`, whose option `signal` Chromium ignores before version 90. */
export function listen<E extends Event>(
  target: EventTarget | undefined, type: string, listener: (event: E) => void, { signal, once }: { signal: AbortSignal; once?: boolean },
): void {
  if (!target || signal.aborted) return;
  target.addEventListener(type, listener as EventListener, { once });
  signal.addEventListener("abort", () => target.removeEventListener(type, listener as EventListener), { once: true });
}
