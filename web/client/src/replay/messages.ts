// The room's state at a moment of a recording, from its pages of messages (docs/developer/recording.md). Pure.
//
// Contract: pass the page that covers a time to `advance`, with times that never decrease except after `seek`.

import type { Entry, Ev, HistoryEntry } from "../wire.js";

export type Line =
  | { t: "state"; at: number; state: Record<string, Entry>; history?: HistoryEntry[] }
  | ({ t: "ev" } & Ev);

export type MessageEvent =
  /** A message, at the time at which it was published. */
  | ({ type: "ev" } & Ev)
  /** `state` was replaced. `history`: the newest `log` messages before it. `isSeek`: discard what was derived from earlier events. */
  | { type: "state"; history: HistoryEntry[]; isSeek: boolean };

/** After a seek, the messages of this long before it are delivered as events, so that a stroke in progress appears. */
const LEAD_IN_MS = 3_000;
/** Most `log` messages in a `state` event; the oldest are dropped. */
const MAX_HISTORY = 500;

/** Lines of an unknown type are ignored, and so are damaged ones. */
export function parsePage(text: string): Line[] {
  return text.split("\n").flatMap((json) => {
    try {
      const line = JSON.parse(json);
      const isKnown = line.t === "ev" ? typeof line.from === "string" : line.t === "state" && typeof line.state === "object" && line.state !== null;
      return isKnown && typeof line.at === "number" ? [line as Line] : [];
    } catch {
      return [];
    }
  });
}

export class MessageCursor {
  state = new Map<string, Entry>();
  /** The page in use, the next line in it, and the time reached; null after a seek. */
  private place: { page: number; lines: readonly Line[]; next: number; time: number } | null = null;

  seek(): void { this.place = null; }

  /** `state` agrees with each event while that is yielded. `lines` may be a newer copy of a page that grows. */
  *advance(page: number, lines: readonly Line[], time: number): Generator<MessageEvent> {
    const before = this.place;
    const place = { page, lines, next: 0, time };
    this.place = place;
    if (before === null) {
      let history: HistoryEntry[] = [];
      this.state = new Map();
      for (const line of lines) {
        if (line.at > time - LEAD_IN_MS && (place.next > 0 || line.t !== "state")) break;
        place.next += 1;
        this.apply(line);
        if (line.t === "state") history = [...line.history ?? history];
        else if (line.class === "log") history.push({ seq: line.seq ?? 0, from: line.from, at: line.at, topic: line.topic, body: line.body });
      }
      yield { type: "state", history: history.slice(-MAX_HISTORY), isSeek: true };
    } else if (before.lines === lines) {
      place.next = before.next;
    } else if (before.page === page) {
      place.next = lines.filter(({ at }) => at <= before.time).length;
    } else {
      yield* this.play(before, Infinity, place);
    }
    yield* this.play(place, time, place);
  }

  /** Stops if a listener seeks. */
  private *play(from: { lines: readonly Line[]; next: number }, time: number, place: object): Generator<MessageEvent> {
    for (; this.place === place; from.next++) {
      const line = from.lines[from.next];
      if (!line || line.at > time) return;
      this.apply(line);
      if (line.t === "state") yield { type: "state", history: line.history ?? [], isSeek: false };
      else yield (({ t: _, ...ev }) => ({ type: "ev" as const, ...ev }))(line);
    }
  }

  private apply(line: Line): void {
    if (line.t === "state") {
      this.state = new Map(Object.entries(line.state));
      return;
    }
    const { seq = 0, key, from, at, topic, body = null } = line;
    if (line.class !== "state" || key === undefined) return;
    if (body === null) this.state.delete(key);
    else this.state.set(key, { revision: seq, from, at, topic, body });
  }
}
