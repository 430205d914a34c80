// The last 24 hours of the link that is chosen, or a shorter time: both directions, with outages, reroutes and operators' changes.

import { type Child, h, svg, update } from "../shared/dom";
import type { Api, Link, LinkHistory, LinkMark, LinkPoint } from "./api";
import { during, gridLines, missingRecords, timeAxis } from "./axis";
import { byNet, type Level, type Pair } from "./health";
import { stepLine, topOf, xOf } from "./scales";
import { said } from "./sentences";
import { clock, type Key, minutes, ms, percent, t } from "./text";
import { linkName, mark, time } from "./view";
import { withNet } from "./words";

/** Each request has a node read a day of its records. */
const REFRESH_MS = 60_000;
/** Most events listed below a chart, the newest first. */
const MAX_LISTED = 50;
const WINDOWS_MIN = [1_440, 180, 10] as const;

const FIGURES: { name: Key; least: number; of(point: LinkPoint): number | null; text(value: number | null): string }[] = [
  { name: "rtt", least: 1, of: ({ rtt_ms }) => rtt_ms, text: ms },
  { name: "packetLoss", least: 0.01, of: ({ loss }) => loss, text: percent },
  { name: "rate", least: 1, of: ({ mbps }) => mbps, text: (value) => `${value?.toFixed(value < 10 ? 1 : 0)} Mbit/s` },
];
const LEVELS: Record<LinkMark["kind"], Level> = { down: "bad", up: "ok", reroute: "warn", change: "asked" };

type Direction = LinkHistory & { link: Link };

export class LinkChart {
  private shown = "";
  private loadedAt = 0;
  private window: number = WINDOWS_MIN[0];
  /** By net; a string is the reason for a failure. */
  private nets: Direction[][] | string | null = null;

  /** `changed`: the user has chosen another time, and `show` is due. */
  constructor(private readonly section: HTMLElement, changed: () => void) {
    section.addEventListener("click", ({ target }) => {
      this.window = Number((target as HTMLElement).dataset.window ?? this.window);
      changed();
    });
  }

  /** Loads the history if the link is another one, or has new overrides, or the history is old. */
  show(api: Api, pair: Pair | undefined): void {
    this.section.hidden = !pair;
    const shown = pair ? JSON.stringify([pair.a, pair.b, this.window, pair.links.map(({ up, overrides }) => [up, overrides.map(({ since_ms }) => since_ms)])]) : "";
    if (shown === this.shown && Date.now() - this.loadedAt < REFRESH_MS) return;
    if (shown !== this.shown) this.nets = null;
    [this.shown, this.loadedAt] = [shown, Date.now()];
    this.draw();
    if (!pair) return;
    const load = (links: Link[]) => Promise.all(links.map(async (link) => ({ ...await api.linkHistory(link, this.window * 60_000), link })));
    void Promise.all(byNet(pair).map(({ links }) => load(links))).catch((error: Error) => error.message).then((nets) => {
      if (shown !== this.shown) return;
      this.nets = nets;
      this.draw();
    });
  }

  draw(): void {
    const nets = this.nets;
    const windows = WINDOWS_MIN.map((it) => h("button", { type: "button", "data-window": it, "aria-pressed": String(it === this.window) }, minutes(it)));
    const body = nets === null ? [h("p", { class: "dim" }, t("loading"))] : typeof nets === "string" ? [h("p", {}, mark("warn", t("noHistory", nets)))] : nets.flatMap(chart);
    update(this.section, [h("div", { class: "windows", role: "group", "aria-label": t("duration") }, ...windows), ...body]);
  }
}

function chart(directions: Direction[]): Child[] {
  const [period] = directions;
  if (!period) return [];
  const { link, to_ms: now } = period;
  // A change of a node, or of both directions, is in both histories.
  const marks = [...new Map(directions.flatMap((it) => it.marks).map((it) => [`${it.at_ms} ${it.text}`, it])).values()].sort((a, b) => b.at_ms - a.at_ms);
  const at = ({ at_ms }: LinkMark) => `left:${xOf(period, at_ms)}%`;
  const plots = FIGURES.flatMap(({ name, least, of, text }) => {
    const top = topOf(directions.flatMap(({ points }) => points.map(of)), least);
    const lines = directions.map(({ points, step_ms }, i) => (
      svg("path", { class: `direction-${i}`, d: stepLine(period, step_ms, points.map((it) => ({ at: it.at_ms, value: of(it) })), top) })));
    const outages = directions.flatMap(({ points, step_ms }) => points.filter(({ down_ms }) => down_ms > 0).map(({ at_ms }) => (
      h("i", { class: "outage", style: during(period, at_ms, at_ms + step_ms) }))));
    return [
      h("div", { class: "label" }, t(name), h("small", {}, `0–${text(top)}`)),
      h("div", { class: "plot" }, ...gridLines(period), ...outages, ...marks.map((it) => h("i", { class: `event ${LEVELS[it.kind] ?? "ok"}`, style: at(it) })),
        svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": `${t(name)}, 0–${text(top)}` }, ...lines), ...readings(directions, of, text)),
    ];
  });
  return [
    h("h2", {}, t("historyOf", withNet(linkName(link.from, link.to), link.net))),
    h("p", { class: "legend" }, ...directions.map(({ link: { from, to } }, i) => h("span", { class: `key direction-${i}` }, `${from} → ${to}`)),
      ...Object.entries(LEVELS).map(([kind, level]) => mark(level, t(`mark.${kind as LinkMark["kind"]}`)))),
    ...directions.flatMap(({ missing }) => missingRecords(missing)),
    directions.every(({ points }) => points.length === 0) && h("p", { class: "dim" }, t("cause.no_records")),
    h("div", { class: "chart" },
      h("div", { class: "marks" }, ...marks.map((it) => h("span", { class: `state ${LEVELS[it.kind] ?? "ok"}`, style: at(it), title: `${clock(it.at_ms, now)} ${said(it.text)}` }))),
      ...plots, timeAxis(period)),
    marks.length > 0 && h("ul", { class: "paths", tabindex: 0 }, ...marks.slice(0, MAX_LISTED).map((it) => h("li", {}, time(it.at_ms, now), " ", mark(LEVELS[it.kind] ?? "ok", said(it.text)))),
      marks.length > MAX_LISTED && h("li", { class: "dim" }, t("problem.more", marks.length - MAX_LISTED))),
  ];
}

/** A strip for each step, whose tooltip has the values. */
function readings(directions: Direction[], of: (point: LinkPoint) => number | null, text: (value: number | null) => string): HTMLElement[] {
  const [period] = directions;
  if (!period) return [];
  const lines = new Map<number, string>();
  for (const { points, link } of directions) {
    for (const point of points) lines.set(point.at_ms, `${lines.get(point.at_ms) ?? clock(point.at_ms, period.to_ms)}\n${link.from} → ${link.to}: ${text(of(point))}`);
  }
  return [...lines].map(([at, title]) => h("i", { class: "reading", style: during(period, at, at + period.step_ms), title }));
}
