// GET requests that one script of a page sends ahead for another.

import { timeoutSignal } from "../../client/src/abort";

const TIMEOUT_MS = 10_000;

/** The responses that were not used yet, by URL; null if the request failed. */
const page = globalThis as { longspanPrefetched?: Map<string, Promise<Response | null>> };

export function prefetch(urls: string[]): void {
  page.longspanPrefetched = new Map(urls.map((url) => [url, download(url).catch(() => null)]));
}

/** `fetch`, but the first call for a prefetched URL gets that response, unless it failed. */
export async function fetchPrefetched(url: string, init: RequestInit): Promise<Response> {
  const prefetched = page.longspanPrefetched?.get(url);
  page.longspanPrefetched?.delete(url);
  return await prefetched ?? fetch(url, init);
}

/** Reads the body at once, because the time limit may expire before a slow link has delivered the other script. */
async function download(url: string): Promise<Response> {
  const response = await fetch(url, { signal: timeoutSignal(TIMEOUT_MS) });
  return new Response(await response.text(), { status: response.status });
}
