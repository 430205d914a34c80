// Finds a user's edges from the URL of any edge: that names the best three, and the first of them to respond wins.
// An edge in the user's own network wins if it responds in time.

import { timeoutSignal } from "./abort.js";
import { LongspanError } from "./error.js";
import { refusal, type Fetch } from "./media/signalling.js";
import { REQUEST_ROUND_TRIPS, rtt } from "./rtt.js";

export interface FindEdgesOptions {
  /** The URL of any edge, or one that leads to several. */
  url: string;
  room: string;
  token?: string | (() => string | Promise<string>);
  /** The limit for the list, and again for the race, in ms. Default: 5,000 plus four round trips. */
  timeoutMs?: number;
  /** Default: the global `fetch`. */
  fetch?: Fetch;
}

const TIMEOUT_MS = 5_000;
/** How long other edges wait for a `local` one. A firewall may drop its packets. */
export const LOCAL_MS = 1_000;

interface Listed { http: string; local?: boolean }

/** Returns edge URLs for `connect`, `publish` and `watch`, the fastest first. Rejects with a `LongspanError`. */
export async function findEdges(options: FindEdgesOptions): Promise<string[]> {
  const { fetch = globalThis.fetch } = options;
  const timeoutMs = () => options.timeoutMs ?? rtt.limit(TIMEOUT_MS, REQUEST_ROUND_TRIPS);
  const url = options.url.replace(/^ws/, "http").replace(/\/$/, "");
  const token = typeof options.token === "function" ? await options.token() : options.token;
  const listed = await list(fetch, url, options.room, token, timeoutSignal(timeoutMs())).catch((error: Error) => {
    throw error instanceof LongspanError ? error : new LongspanError("no_answer", `no list of edges from ${url} (${error.message})`);
  });
  const local = listed.filter(({ local }) => local).map(({ http }) => http);
  const edges = [...new Set([...listed.map(({ http }) => http), ...(local.length === listed.length ? [url] : [])])];
  return edges.length === 1 ? edges : race(fetch, edges, local, timeoutMs());
}

async function list(fetch: Fetch, url: string, room: string, token: string | undefined, signal: AbortSignal): Promise<Listed[]> {
  // In the query, because a header would cost a preflight request.
  const query = token ? `?token=${encodeURIComponent(token)}` : "";
  const began = performance.now();
  const response = await fetch(`${url}/go/edges/${encodeURIComponent(room)}${query}`, { signal });
  rtt.sample(performance.now() - began, REQUEST_ROUND_TRIPS);
  if (response.ok) return await response.json() as Listed[];
  const { code, message } = await refusal(response);
  throw new LongspanError(code, message);
}

/** The winner, then those that are slower, then those that have failed. */
async function race(fetch: Fetch, edges: string[], local: string[], timeoutMs: number): Promise<string[]> {
  const over = new AbortController();
  const timer = setTimeout(() => over.abort(), timeoutMs);
  const failed = new Set<string>();
  const ping = async (edge: string) => {
    const response = await fetch(`${edge}/go/ping`, { signal: over.signal }).catch(() => null);
    if (response?.ok) return edge;
    failed.add(edge);
    throw new Error(`${edge} does not respond`);
  };
  const pings = edges.map((edge) => ({ edge, done: ping(edge) }));
  const first = (wanted: string[]) => Promise.any(pings.filter(({ edge }) => wanted.includes(edge)).map(({ done }) => done)).catch(() => null);
  const fastest = first(edges);
  let patience: ReturnType<typeof setTimeout> | undefined;
  const late = new Promise<null>((resolve) => { patience = setTimeout(resolve, rtt.limit(LOCAL_MS, 2), null); });
  const winner = await Promise.race([first(local), late]) ?? await fastest;
  clearTimeout(patience);
  const isLost = (edge: string) => failed.has(edge) || (local.includes(edge) && !local.includes(winner ?? ""));
  const rank = (edge: string) => (edge === winner ? 0 : isLost(edge) ? 2 : 1);
  const ranked = [...edges].sort((a, b) => rank(a) - rank(b));
  clearTimeout(timer);
  over.abort();
  return ranked;
}
