// Loads the pages of messages around the time that is played. It holds two at most.

import { Damaged, type Files } from "./files.js";
import type { Manifest } from "./manifest.js";
import { type Line, parsePage } from "./messages.js";

/** How long before it is needed a page is loaded. */
const AHEAD_MS = 10_000;
const RETRY_MS = 1_000;

interface Page {
  lines: Line[];
  /** The time up to which `lines` is complete. */
  until: number;
  isDamaged: boolean;
  /** No request is made before this time of `performance.now()`. */
  idleAt: number;
  requests: AbortController;
}

export class Pages {
  private readonly pages = new Map<number, Page>();

  /** `loaded` is called after each request, with its error. */
  constructor(private readonly files: Files, private readonly loaded: (error?: unknown) => void) {}

  /** The page that covers a time; null while it loads. A damaged page has no lines. */
  at(manifest: Manifest, time: number): { number: number; lines: Line[]; isDamaged: boolean } | null {
    const { started_ms, ended_ms, messages: { page_ms, pages } } = manifest;
    if (pages === 0) return { number: -1, lines: [], isDamaged: false };
    const numberAt = (it: number) => Math.min(pages - 1, Math.floor((it - started_ms) / page_ms));
    const ahead = Math.min(time + AHEAD_MS, ended_ms);
    const number = numberAt(time);
    for (const [it, { requests }] of this.pages) {
      if (it === number || it === number + 1) continue;
      requests.abort();
      this.pages.delete(it);
    }
    for (const it of new Set([number, numberAt(ahead)])) this.load(it, ahead, manifest.has_ended || it < pages - 1 ? Infinity : ended_ms);
    const page = this.pages.get(number);
    return page && time <= page.until ? { number, ...page } : null;
  }

  close(): void { for (const { requests } of this.pages.values()) requests.abort(); }

  /** `stored`: up to when a copy that is requested now is complete. */
  private load(number: number, needed: number, stored: number): void {
    const page = this.pages.get(number) ?? { lines: [], until: -Infinity, isDamaged: false, idleAt: 0, requests: new AbortController() };
    this.pages.set(number, page);
    if (page.until >= needed || performance.now() < page.idleAt) return;
    page.idleAt = Infinity;
    this.files.text(`messages/${number}.jsonl`, page.requests.signal).then((text) => {
      Object.assign(page, { lines: parsePage(text), until: stored, isDamaged: false, idleAt: 0 });
      this.loaded();
    }, (error) => {
      if (error instanceof Damaged) Object.assign(page, { until: stored, isDamaged: true });
      page.idleAt = performance.now() + RETRY_MS;
      this.loaded(error);
    });
  }
}
