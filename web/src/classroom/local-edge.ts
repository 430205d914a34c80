// The edge in the user's own network, such as a school's: listed only for its users, and used only if it responds.

import { timeoutSignal } from "../../client/src/abort";
import { LOCAL_MS } from "../../client/src/edge-race";
import { fetchPrefetched, type JsonResponse } from "../shared/prefetch";
import type { EdgeInfo } from "./api";

/** Between two searches. A school's edge may start, stop, or be allowed by the browser later. */
const INTERVAL_MS = 60_000;
/** The limit for the list, and for the response of an edge when the page no longer waits for it. */
const TIMEOUT_MS = 3_000;

export class LocalEdge {
  /** The edge, while it responds. */
  found: EdgeInfo | null = null;
  private searched: number | null = null;

  constructor(private readonly fetch = fetchPrefetched) {}

  /** Searches if that is due. Only the first search is waited for, so that no media crosses the uplink meanwhile. */
  async update(listUrl: string, now: number): Promise<void> {
    const isFirst = this.searched === null;
    if (now < (this.searched ?? -Infinity) + INTERVAL_MS) return;
    this.searched = now;
    // Without a list, what was found stays.
    const search = this.search(listUrl, isFirst ? LOCAL_MS : TIMEOUT_MS).catch(() => {});
    if (isFirst) await search;
  }

  private async search(listUrl: string, pingMs: number): Promise<void> {
    const listed = await (await this.get(listUrl, TIMEOUT_MS)).json() as EdgeInfo[];
    const local = listed.filter((edge) => edge.local);
    const pings = local.map((edge) => this.get(`${edge.http}/go/ping`, pingMs).then(() => edge, () => null));
    const reached = (await Promise.all(pings)).filter((edge) => edge !== null);
    // An edge that is full or has no controller is not listed, but keeps its users.
    const kept = this.found && await this.get(`${this.found.http}/go/ping`, pingMs).then(() => this.found, () => null);
    this.found = kept ?? reached[0] ?? null;
  }

  private async get(url: string, timeoutMs: number): Promise<JsonResponse> {
    const response = await this.fetch(url, { signal: timeoutSignal(timeoutMs) });
    if (!response.ok) throw new Error(`${url}: status ${response.status}`);
    return response;
  }
}
