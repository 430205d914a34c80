// The room's state as the page shows it: with this member's unconfirmed changes, and with the strokes kept apart by sheet, so that
// nothing else gets slower as the board fills. Pure.

import type { Entry } from "../../client/src/index";

export type State = ReadonlyMap<string, Entry>;

const EMPTY: State = new Map();
const BLANK = { entries: EMPTY };

/** The sheet, if it is the key of a stroke or a bundle. */
export const sheetIn = (key = ""): string | undefined => /^board\/(?:stroke|ink)\/([^/]*)\//.exec(key)?.[1];

export class ShownState {
  /** All but the strokes. */
  readonly general = new Map<string, Entry>();
  /** The keys that hold a single stroke. */
  readonly singles = new Set<string>();
  private readonly sheets = new Map<string, { entries: Map<string, Entry> }>();
  /** Null: the key is deleted. */
  private readonly assumed = new Map<string, Entry | null>();
  private source = EMPTY;
  private loaded = 0;

  /** The result is another object after each change. */
  sheet(name: string): { entries: State } { return this.sheets.get(name) ?? BLANK; }

  /** The number of the last blank page that has strokes, or 1. */
  get lastWritten(): number { return Math.max(1, ...Array.from(this.sheets, ([name, { entries }]) => (entries.size > 0 && /^\d{1,3}$/.test(name) ? Number(name) : 1))); }

  /** Shows a whole state. */
  load(source: State): void {
    this.source = EMPTY;
    this.loadMore(source);
  }

  /** Shows a state that is still arriving, and so only grows. */
  loadMore(source: State): void {
    if (source !== this.source) {
      for (const keys of [this.general, this.singles, this.sheets]) keys.clear();
      [this.source, this.loaded] = [source, 0];
    }
    for (const key of [...source.keys(), ...this.assumed.keys()].slice(this.loaded)) this.refresh(key);
    this.loaded = source.size;
  }

  /** Shows this instead of the room's entry; undefined: the room's again. */
  assume(key: string, entry: Entry | null | undefined): void {
    if (entry === undefined) this.assumed.delete(key);
    else this.assumed.set(key, entry);
    this.refresh(key);
  }

  /** The key has changed in the room. */
  refresh(key: string): void {
    const entry = (this.assumed.has(key) ? this.assumed : this.source).get(key);
    const name = sheetIn(key);
    const entries = name === undefined ? this.general : this.sheets.get(name)?.entries ?? new Map<string, Entry>();
    if (entry) entries.set(key, entry);
    else entries.delete(key);
    if (name !== undefined) this.sheets.set(name, { entries });
    if (key.startsWith("board/stroke/")) this.singles[entry ? "add" : "delete"](key);
  }
}
