// Phones leave the screen on while the page is seen.

/** Asks for it now and whenever the page is seen again: browsers take it back when it is hidden. */
export function keepAwake(): void {
  const ask = () => {
    // Refused where the battery is low.
    if (!document.hidden) void navigator.wakeLock?.request("screen").catch(() => {});
  };
  document.addEventListener("visibilitychange", ask);
  ask();
}
