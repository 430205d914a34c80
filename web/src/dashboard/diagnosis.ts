// `longspan room why` as a timeline: a lane for each part of the path, from the publisher to the viewer.

import { byId, type Child, h, update } from "../shared/dom";
import { access } from "./access";
import { href, type Address, type Parameters } from "./address";
import type { Api, Cause, Diagnosis, Lane, LaneSpan } from "./api";
import { during, gridLines, missingRecords, timeAxis } from "./axis";
import { pairKey, type Level } from "./health";
import { said, withDates } from "./sentences";
import { clock, dateTime, minutes, named, t } from "./text";
import { choose, mark, table, time } from "./view";

/** Most viewers listed; those with the longest interruptions come first. */
const MAX_MEMBERS = 50;
const WINDOWS_MIN = [2, 10, 60, 180];
/** In the order in which overlapping spans are painted. */
const LEVELS: Record<LaneSpan["level"], Level> = { ok: "ok", degraded: "warn", failed: "bad" };

/** The shortest window that covers a duration, or else the longest, in ms. */
export const windowOf = (ms: number): number => (WINDOWS_MIN.find((it) => it * 60_000 >= ms) ?? Math.max(...WINDOWS_MIN)) * 60_000;

export class DiagnosisPanel {
  private readonly room = byId<HTMLInputElement>("why-room");
  private readonly member = byId<HTMLInputElement>("why-member");
  private readonly at = byId<HTMLInputElement>("why-at");
  private readonly window = byId<HTMLSelectElement>("why-window");
  private readonly result = byId("why-result");
  /** A string is the reason for a failure. */
  private answer: Diagnosis | string | null = null;
  private request: Promise<unknown> | null = null;

  private shown: { api: Api; parameters: Parameters } | null = null;

  constructor() {
    this.window.append(...WINDOWS_MIN.map((it) => new Option("", String(it * 60_000))));
    const open = (member: string): void => {
      const at = this.at.value && String(new Date(this.at.value).getTime());
      const next = href("why", { room: this.room.value.trim(), member, at, window: this.window.value });
      if (next === location.hash) void this.ask();
      else location.hash = next;
    };
    byId("why").addEventListener("submit", (event) => {
      event.preventDefault();
      open(this.member.value.trim());
    });
    this.result.addEventListener("click", ({ target }) => {
      const { member, about } = (target as Element).closest<HTMLElement>("[data-member], [data-about]")?.dataset ?? {};
      // Touch screens show no tooltips.
      if (about !== undefined) byId("why-about").textContent = about;
      if (member !== undefined) open(member);
    });
  }

  /** Diagnoses the room of an address, `ROOM` or `TENANT/ROOM`, if that is of this page. */
  show(api: Api | null, { page, parameters: { room = "", member = "", at = "", window = "600000" } }: Address): void {
    const [before, parameters] = [this.shown?.parameters, { room, member, at, window }];
    this.shown = api && page === "why" ? { api, parameters } : null;
    byId("diagnosis").hidden = !this.shown;
    if (this.shown && before && href(page, before) === href(page, parameters)) return;
    [this.room.value, this.member.value, this.window.value] = [room, member, window];
    this.at.value = Number.isNaN(new Date(Number(at || NaN)).getTime()) ? "" : dateTime(Number(at)).replace(" ", "T");
    void this.ask();
  }

  draw(): void {
    const { answer } = this;
    WINDOWS_MIN.forEach((length, i) => { this.window.options[i]?.replaceChildren(minutes(length)); });
    update(this.result, this.request ? [h("p", { class: "dim" }, t("loading"))] : answer === null ? [h("p", { class: "dim" }, t("whyHint"))]
      : typeof answer === "string" ? [h("p", { role: "alert" }, mark("bad", t("refused", said(answer))))] : report(answer));
  }

  private async ask(): Promise<void> {
    const { room: name = "", member, at, window = "" } = this.shown?.parameters ?? {};
    const [room = "", tenant = access.identity.tenant ?? "default"] = name.split("/").reverse();
    const request = room ? this.shown?.api.why(room, { tenant, window_ms: window, ...(member && { member }), ...(at && { at_ms: at }) }) : null;
    [this.answer, this.request] = [null, request ?? null];
    this.draw();
    if (!request) return;
    const answer = await request.catch((error: Error) => error.message);
    if (request !== this.request) return;
    [this.answer, this.request] = [answer, null];
    this.draw();
  }
}

/** A link or a node that is at fault leads to what can be done with it. */
export function causeMark(cause: Cause, culprit: string | null): HTMLElement {
  const text = mark(cause === "none" ? "ok" : cause === "unknown" || cause === "no_records" ? "warn" : "bad",
    named(`cause.${cause}`, cause) + (culprit ? `: ${culprit}` : ""));
  const [from, to] = culprit?.split(" → ") ?? [];
  if (!from || cause === "publisher" || cause === "viewer") return text;
  return choose(to ? `link/${pairKey(from, to)}` : `node/${from}`, text);
}
const seconds = (ms: number) => (ms < 120_000 ? t("seconds", Number((ms / 1_000).toFixed(1))) : t("minutes", Math.round(ms / 60_000)));

function report(diagnosis: Diagnosis): Child[] {
  const { cause, culprit, summary, missing, timeline, evidence, members, viewers, member } = diagnosis;
  const now = Date.now();
  const listed = members.slice(0, MAX_MEMBERS);
  return [
    h("h3", { role: "status" }, causeMark(cause, culprit), " ", h("small", {}, `${clock(diagnosis.from_ms, now)} – ${clock(diagnosis.to_ms, now)}`)),
    h("p", { id: "why-summary" }, said(withDates(summary, diagnosis.to_ms), now)),
    ...missingRecords(missing),
    timeline.length > 0 && h("div", { class: "chart" }, ...timeline.flatMap((it) => lane(diagnosis, it, now)), timeAxis(diagnosis)),
    timeline.length > 0 && h("p", { class: "legend" }, ...Object.entries(LEVELS).map(([name, level]) => h("span", {}, h("i", { class: `span ${level}` }), t(`level.${name as LaneSpan["level"]}`))),
      h("span", {}, h("i", { class: "span" }), t("level.none"))),
    h("p", { id: "why-about", class: "dim", role: "status" }),
    evidence.length > 0 && h("h3", {}, t("evidence")),
    evidence.length > 0 && table(["when", "node", "what"], evidence.map((it) => [time(it.from_ms, now), choose(`node/${it.node}`, it.node), said(it.text)]), "compact"),
    member === null && listed.length > 0 && h("h3", {}, `${t("viewers")} (${viewers})`),
    member === null && listed.length > 0 && table(["member", "edges", "transport", "watched", "interrupted", "cause"], listed.map((it) => [
      it.member ? h("button", { type: "button", class: "choose", "data-member": it.member }, it.member) : t("anonymous"),
      it.edges.join(", "), it.protocols.join(", "), seconds(it.watched_ms), seconds(it.interrupted_ms), causeMark(it.cause, it.culprit),
    ]), "compact"),
    member === null && members.length > listed.length && h("p", { class: "dim" }, t("problem.more", viewers - listed.length)),
  ];
}

function lane(diagnosis: Diagnosis, { kind, name, spans }: Lane, now: number): HTMLElement[] {
  const bars = Object.entries(LEVELS).flatMap(([wanted, level]) => spans.filter((it) => it.level === wanted).map(({ from_ms, to_ms, text }) => {
    const about = `${name}, ${clock(from_ms, now)} – ${clock(to_ms, now)}: ${said(text)}`;
    return h("button", { type: "button", class: `span ${level}`, style: during(diagnosis, from_ms, to_ms), title: about, "data-about": about, tabindex: level === "ok" && -1 });
  }));
  return [h("div", { class: "label" }, h("small", {}, named(`lane.${kind}`, kind)), said(name)), h("div", { class: "lane", "data-kind": kind }, ...gridLines(diagnosis), ...bars)];
}
