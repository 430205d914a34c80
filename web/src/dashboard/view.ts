// What the page shows, and the small pieces that several parts of it draw.

import { h, type Child } from "../shared/dom";
import type { Event, Link, ListedOverride, Override, Problem, Room, Spending, Trace } from "./api";
import { seesBackbone } from "./access";
import { linkState, type KnownLink, type KnownNode, type Level, type Pair } from "./health";
import { clock, ms, t, type Key } from "./text";
import { effect } from "./words";

/** What is chosen, as in `data-select`: `node/ID`, `link/A/B`, `regions/A/B`, `room/TENANT/ROOM`. */
export type Selection = string;

export interface View {
  now: number;
  nodes: KnownNode[];
  links: Link[];
  pairs: Pair[];
  rooms: Room[];
  problems: Problem[];
  overrides: ListedOverride[];
  events: Event[];
  /** Null until it is known. */
  spending: Spending | null;
  selection: Selection | null;
  /** Of the room that is chosen. */
  trace: Trace | null;
  /** What would be lost with the edge that is chosen, if it is drained. Null until that is known. */
  onlyCopies: string[] | null;
}

/** A button that chooses something. */
export const choose = (selection: Selection, ...label: Child[]) => (
  seesBackbone() ? h("button", { type: "button", class: "choose", "data-select": selection }, ...label) : h("span", {}, ...label));

/** A time that is not broken into two lines. */
export const time = (at: number, now: number) => h("time", {}, clock(at, now));

export const mark = (level: Level, text: string) => h("span", { class: `state ${level}` }, text);

export const nodeMark = ({ level, state }: KnownNode) => mark(level, t(`state.${state}`));

/** Its own state, and what an operator has set. */
export function linkMark(link: KnownLink) {
  const set = link.overrides.flatMap(({ kind }) => (kind === "cordon" ? [t("link.cordoned")] : kind.startsWith("cost") ? [t("link.costly")] : []));
  return mark(link.level, [t(`link.${linkState(link)}`), ...new Set(set)].join(", "));
}

export const roomName = (tenant: string, room: string) => (tenant === "default" ? room : `${tenant}/${room}`);

export const linkName = (a: string, b: string) => t("between", a, b);

/** What was measured last says nothing of a link that is down. */
export const roundTrip = ({ up, rtt_ms }: Link) => ms(up ? rtt_ms : null);

/** "Drain by ann, until 12:00: new kernel" */
export function overrideText(set: Override, now: number): string {
  const until = set.until_ms === null ? t("forever") : t("until", clock(set.until_ms, now));
  return t("askedBy", effect(set), set.owner, until, set.reason);
}

export function table(columns: (Key | "")[], rows: Child[][], kind?: string): HTMLElement {
  if (rows.length === 0) return h("p", { class: "dim" }, t("none"));
  const names = columns.map((key) => key && t(key));
  return h("table", { class: kind }, h("thead", {}, h("tr", {}, ...names.map((name) => h("th", { scope: "col" }, name)))),
    // Narrow screens show a row as a block, and each value with its column's name.
    h("tbody", {}, ...rows.map((cells) => h("tr", {}, ...cells.map((cell, i) => h("td", { "data-name": names[i] }, cell))))));
}

/** Terms and values; those without a value are left out. */
export function figures(pairs: [term: string, value: Child | number][]): HTMLElement {
  const shown = pairs.filter(([, value]) => value !== null && value !== false && value !== "");
  return h("dl", {}, ...shown.map(([term, value]) => h("div", {}, h("dt", {}, term), h("dd", {}, typeof value === "number" ? String(value) : value))));
}
