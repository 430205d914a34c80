// JSON requests that one script of a page sends ahead for another.

import { timeoutSignal } from "../../client/src/abort";

const TIMEOUT_MS = 10_000;

export type JsonResponse = Pick<Response, "ok" | "status" | "json">;

/** The responses that were not used yet, by URL; null if the request failed. */
const page = globalThis as { longspanPrefetched?: Map<string, Promise<JsonResponse | null>> };

export function prefetch(urls: string[]): void {
  page.longspanPrefetched = new Map(urls.map((url) => [url, download(url).catch(() => null)]));
}

/** The body of a prefetched response, which stays for the other script. */
export const peekPrefetched = async (url: string): Promise<unknown> => (await page.longspanPrefetched?.get(url))?.json();

/** `fetch`, but the first call for a prefetched URL gets that response, unless it failed. */
export async function fetchPrefetched(url: string, init: RequestInit): Promise<JsonResponse> {
  const prefetched = page.longspanPrefetched?.get(url);
  page.longspanPrefetched?.delete(url);
  return await prefetched ?? fetch(url, init);
}

/** Reads the body at once, so that the other script continues without waiting for the browser to render. */
async function download(url: string): Promise<JsonResponse> {
  const response = await fetch(url, { signal: timeoutSignal(TIMEOUT_MS) });
  const body: unknown = await response.json();
  return { ok: response.ok, status: response.status, json: async () => body };
}
