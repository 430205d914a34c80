// `longspan room why` as a timeline: a lane for each part of the path, from the publisher to the viewer.

import { byId, type Child, h, update } from "../shared/dom";
import type { Api, Cause, Diagnosis, Lane, LaneSpan } from "./api";
import { during, gridLines, missingRecords, timeAxis } from "./axis";
import type { Level } from "./health";
import { clock, minutes, named, t } from "./text";
import { choose, mark, table, time } from "./view";

/** Most viewers listed; those with the longest interruptions come first. */
const MAX_MEMBERS = 50;
const WINDOWS_MIN = [2, 10, 60, 180];
/** In the order in which overlapping spans are painted. */
const LEVELS: Record<LaneSpan["level"], Level> = { ok: "ok", degraded: "warn", failed: "bad" };

export class DiagnosisPanel {
  private readonly room = byId<HTMLInputElement>("why-room");
  private readonly member = byId<HTMLInputElement>("why-member");
  private readonly at = byId<HTMLInputElement>("why-at");
  private readonly window = byId<HTMLSelectElement>("why-window");
  private readonly result = byId("why-result");
  /** A string is the reason for a failure. */
  private answer: Diagnosis | string | null = null;
  private request: Promise<unknown> | null = null;

  constructor(private readonly api: () => Api | null) {
    this.window.append(...WINDOWS_MIN.map((it) => new Option("", String(it * 60_000), false, it === 10)));
    byId("why").addEventListener("submit", (event) => {
      event.preventDefault();
      void this.ask();
    });
    this.result.addEventListener("click", ({ target }) => {
      const { member, about } = (target as Element).closest<HTMLElement>("[data-member], [data-about]")?.dataset ?? {};
      // Touch screens show no tooltips.
      if (about !== undefined) byId("why-about").textContent = about;
      if (member === undefined) return;
      this.member.value = member;
      void this.ask();
    });
  }

  /** Diagnoses the last minutes of a room: `ROOM` or `TENANT/ROOM`. */
  open(room: string): void {
    [this.room.value, this.member.value, this.at.value] = [room, "", ""];
    this.room.focus();
    void this.ask();
  }

  /** Forgets what the previous token was shown. */
  clear(): void {
    this.answer = this.request = null;
    this.draw();
  }

  draw(): void {
    const { answer } = this;
    WINDOWS_MIN.forEach((length, i) => { this.window.options[i]?.replaceChildren(minutes(length)); });
    update(this.result, this.request ? [h("p", { class: "dim" }, t("loading"))] : answer === null ? [h("p", { class: "dim" }, t("whyHint"))]
      : typeof answer === "string" ? [h("p", { role: "alert" }, mark("bad", t("refused", answer)))] : report(answer));
  }

  private async ask(): Promise<void> {
    const [room = "", tenant = "default"] = this.room.value.trim().split("/").reverse();
    const [member, at] = [this.member.value.trim(), this.at.value && String(new Date(this.at.value).getTime())];
    const request = this.api()?.why(room, { tenant, window_ms: this.window.value, ...(member && { member }), ...(at && { at_ms: at }) });
    if (!request) return;
    this.request = request;
    this.draw();
    const answer = await request.catch((error: Error) => error.message);
    if (request !== this.request) return;
    [this.answer, this.request] = [answer, null];
    this.draw();
  }
}

const causeMark = (cause: Cause, culprit: string | null) => mark(cause === "none" ? "ok" : cause === "unknown" || cause === "no_records" ? "warn" : "bad",
  named(`cause.${cause}`, cause) + (culprit ? `: ${culprit}` : ""));
const seconds = (ms: number) => (ms < 120_000 ? t("seconds", Number((ms / 1_000).toFixed(1))) : t("minutes", Math.round(ms / 60_000)));

function report(diagnosis: Diagnosis): Child[] {
  const { cause, culprit, summary, missing, timeline, evidence, members, viewers, member } = diagnosis;
  const now = Date.now();
  const listed = members.slice(0, MAX_MEMBERS);
  return [
    h("h3", { role: "status" }, causeMark(cause, culprit), " ", h("small", {}, `${clock(diagnosis.from_ms, now)} – ${clock(diagnosis.to_ms, now)}`)),
    h("p", { id: "why-summary", lang: "en" }, summary),
    ...missingRecords(missing),
    timeline.length > 0 && h("div", { class: "chart" }, ...timeline.flatMap((it) => lane(diagnosis, it, now)), timeAxis(diagnosis)),
    timeline.length > 0 && h("p", { class: "legend" }, ...Object.entries(LEVELS).map(([name, level]) => h("span", {}, h("i", { class: `span ${level}` }), t(`level.${name as LaneSpan["level"]}`))),
      h("span", {}, h("i", { class: "span" }), t("level.none"))),
    h("p", { id: "why-about", class: "dim", role: "status" }),
    evidence.length > 0 && h("h3", {}, t("evidence")),
    evidence.length > 0 && table(["when", "node", "what"], evidence.map((it) => [time(it.from_ms, now), choose(`node/${it.node}`, it.node), it.text]), "compact"),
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
    const about = `${name}, ${clock(from_ms, now)} – ${clock(to_ms, now)}: ${text}`;
    return h("button", { type: "button", class: `span ${level}`, style: during(diagnosis, from_ms, to_ms), title: about, "data-about": about, tabindex: level === "ok" && -1 });
  }));
  return [h("div", { class: "label" }, h("small", {}, named(`lane.${kind}`, kind)), name), h("div", { class: "lane", "data-kind": kind }, ...gridLines(diagnosis), ...bars)];
}
