// Loads hls.js, which is larger than the page, when the first picture needs it.

import { after } from "../../client/src/timers";

/** Its path at an edge and its hash, from the build. */
declare const HLS_SCRIPT: { path: string; integrity: string };

/** After this long the next edge is asked, too. */
const PATIENCE_MS = 3_000;

let loading: Promise<unknown> | null = null;

/** The class `Hls`, from the first of these edges that has it. */
export function loadHlsJs(edges: readonly string[]): Promise<unknown> {
  return loading ??= fromAny(edges).catch(() => {
    loading = null;
    throw new Error("failed to load hls.js");
  });
}

async function fromAny(edges: readonly string[]): Promise<unknown> {
  const attempts = [];
  // Two at a time at most: more would only share a slow link.
  for (const edge of edges) {
    const attempt = from(edge);
    attempts.push(attempt);
    const patience = attempts.length === 1 ? [new Promise<void>((resolve) => after(PATIENCE_MS, resolve))] : [];
    if (await Promise.race([Promise.any(attempts), attempt, ...patience]).catch(() => null)) break;
  }
  return Promise.any(attempts);
}

function from(edge: string): Promise<unknown> {
  const script = document.createElement("script");
  script.src = `${edge.replace(/\/$/, "")}${HLS_SCRIPT.path}`;
  // At the controller this page holds the operator's token: no edge may choose what runs in it.
  script.integrity = HLS_SCRIPT.integrity;
  script.crossOrigin = "anonymous";
  return new Promise((resolve, reject) => {
    script.onload = () => resolve((window as { Hls?: unknown }).Hls);
    script.onerror = reject;
    document.head.append(script);
  }).finally(() => script.remove());
}
