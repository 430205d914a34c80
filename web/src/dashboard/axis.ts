// What the timeline and the link chart share.

import { h } from "../shared/dom";
import type { MissingRecords } from "./api";
import { type Period, ticksOf, xOf } from "./scales";
import { said } from "./sentences";
import { t } from "./text";
import { mark } from "./view";

const ticks = (period: Period) => ticksOf(period, -60_000 * new Date(period.to_ms).getTimezoneOffset());

/** The style of an element that covers a time. */
export const during = (period: Period, from: number, to: number) => `left:${xOf(period, from)}%;width:${xOf(period, to) - xOf(period, from)}%`;

export const gridLines = (period: Period) => ticks(period).times.map((at) => h("i", { class: "grid", style: `left:${xOf(period, at)}%` }));

export function timeAxis(period: Period): HTMLElement {
  const { step, times } = ticks(period);
  const label = (at: number) => new Date(at).toLocaleTimeString("en-GB").slice(0, step < 60_000 ? 8 : 5);
  return h("div", { class: "axis", "aria-hidden": "true" }, ...times.map((at) => h("span", { style: `left:${xOf(period, at)}%` }, label(at))));
}

export const missingRecords = (missing: MissingRecords[]) => missing.map(({ node, reason }) => h("p", {}, mark("warn", t("missingRecords", node, said(reason)))));
