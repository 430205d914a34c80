// Finds a user's edges from the URL of any edge: that names the best three, and the first of them to respond wins.

import { LongspanError } from "./error.js";
import { refusal, type Fetch } from "./media/signalling.js";

export interface FindEdgesOptions {
  /** The URL of any edge, or one that leads to several. */
  url: string;
  room: string;
  token?: string | (() => string | Promise<string>);
  /** The limit for the list, and again for the race, in ms. Default: 5,000. */
  timeoutMs?: number;
  /** Default: the global `fetch`. */
  fetch?: Fetch;
}

const TIMEOUT_MS = 5_000;

/** Returns edge URLs for `connect`, `publish` and `watch`, the fastest first. Rejects with a `LongspanError`. */
export async function findEdges(options: FindEdgesOptions): Promise<string[]> {
  const { fetch = globalThis.fetch, timeoutMs = TIMEOUT_MS } = options;
  const url = options.url.replace(/^ws/, "http").replace(/\/$/, "");
  const token = typeof options.token === "function" ? await options.token() : options.token;
  const listed = await list(fetch, url, options.room, token, AbortSignal.timeout(timeoutMs)).catch((error: Error) => {
    throw error instanceof LongspanError ? error : new LongspanError("no_answer", `no list of edges from ${url} (${error.message})`);
  });
  if (listed.length === 0) return [url];
  return listed.length === 1 ? listed : race(fetch, listed, timeoutMs);
}

async function list(fetch: Fetch, url: string, room: string, token: string | undefined, signal: AbortSignal): Promise<string[]> {
  // In the query, because a header would cost a preflight request.
  const query = token ? `?token=${encodeURIComponent(token)}` : "";
  const response = await fetch(`${url}/go/edges/${encodeURIComponent(room)}${query}`, { signal });
  if (response.ok) return (await response.json() as { http: string }[]).map(({ http }) => http);
  const { code, message } = await refusal(response);
  // An older edge, which does not steer.
  if (code === "unknown_path") return [];
  throw new LongspanError(code, message);
}

/** The winner, then those that are slower, then those that have failed. */
async function race(fetch: Fetch, edges: string[], timeoutMs: number): Promise<string[]> {
  const over = new AbortController();
  const timer = setTimeout(() => over.abort(), timeoutMs);
  const failed = new Set<string>();
  const ping = async (edge: string) => {
    const response = await fetch(`${edge}/go/ping`, { signal: over.signal }).catch(() => null);
    if (response?.ok) return edge;
    failed.add(edge);
    throw new Error(`${edge} does not respond`);
  };
  const winner = await Promise.any(edges.map(ping)).catch(() => null);
  const rank = (edge: string) => (edge === winner ? 0 : failed.has(edge) ? 2 : 1);
  const ranked = [...edges].sort((a, b) => rank(a) - rank(b));
  clearTimeout(timer);
  over.abort();
  return ranked;
}
