// The form of a request: why, for how long, and what would move, before it is confirmed.

import { h, update, type Child } from "../shared/dom";
import type { ApiError } from "../shared/http";
import type { Api, PathChange, Preview, StreamChange } from "./api";
import type { Choices, Request, Step } from "./requests";
import { said } from "./sentences";
import { t } from "./text";
import { arrows } from "./words";

const MINUTE_S = 60;
const HOUR_S = 60 * MINUTE_S;
/** Added to the cost of a link: more than any detour takes, so that it becomes the last resort. */
const LAST_RESORT_MS = 500;
/** The most changed paths that are listed. */
const MAX_LISTED = 30;
const OWNER = "longspan-owner";

const minutes = (s: number) => (s < HOUR_S ? t("minutes", s / MINUTE_S) : t("hours", s / HOUR_S));

export class RequestDialog {
  private asked = 0;
  /** Of the last preview. They still hold after the change. */
  private warnings: string[] = [];

  constructor(private readonly dialog: HTMLDialogElement, private readonly done: (text: string, warnings: string[]) => void) {}

  open(api: Api, request: Request): void {
    const { verb, target, about, fields, ends } = request;
    const preview = h("div", { class: "preview", "aria-live": "polite" });
    const problem = h("p", { class: "state bad", role: "alert" });
    const select = (name: string, label: string, options: [value: string, text: string][], chosen = "") => h("label", {}, label,
      h("select", { name }, ...options.map(([value, text]) => h("option", { value, selected: value === chosen }, text))));
    const times = (seconds: number[]) => seconds.map((s): [string, string] => [String(s), minutes(s)]);
    const form = h("form", {},
      h("h2", { id: "dialog-title" }, `${verb}: ${target}`), h("p", {}, about),
      fields.includes("add") && h("label", {}, t("add"), h("span", {}, h("input", { name: "add", type: "number", min: 0, max: 10_000, value: LAST_RESORT_MS, required: true }), " ms")),
      fields.includes("direction") && select("from", t("direction"), [["", t("bothDirections")], ...ends!.map((from, i): [string, string] => [from, `${from} → ${ends![1 - i]}`])]),
      h("section", {}, h("h3", {}, t("preview")), preview),
      h("label", {}, t("reason"), h("input", { name: "reason", required: true, maxlength: 170, autocomplete: "off", placeholder: t("reasonHint"), autofocus: true })),
      fields.includes("duration") && select("ttl", t("duration"), [["", t("forever")], ...times([30 * MINUTE_S, 2 * HOUR_S, 8 * HOUR_S, 24 * HOUR_S])]),
      fields.includes("deadline") && select("deadline", t("deadline"), times([5 * MINUTE_S, 10 * MINUTE_S, 30 * MINUTE_S, 2 * HOUR_S]), String(10 * MINUTE_S)),
      !api.isNamed && h("label", {}, t("owner"), h("input", { name: "owner", maxlength: 40, autocomplete: "name", value: localStorage.getItem(OWNER) ?? "" })),
      problem,
      h("div", { class: "actions" },
        h("button", { type: "button", class: "cancel" }, t("cancel")), h("button", { class: "confirm" }, verb)));
    const look = () => void this.preview(api, request.steps(choices(form)), preview);
    form.addEventListener("change", ({ target }) => {
      if (["add", "from"].includes((target as HTMLInputElement).name)) look();
    });
    form.querySelector(".cancel")!.addEventListener("click", () => this.dialog.close());
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      void this.submit(api, request, form, problem);
    });
    this.dialog.replaceChildren(form);
    this.dialog.showModal();
    look();
  }

  private async preview(api: Api, steps: Step[], into: HTMLElement): Promise<void> {
    const asked = ++this.asked;
    into.replaceChildren(t("looking"));
    const answers = await Promise.all(steps.map(({ path, body }) => api.post<Preview>(path, { ...body, dry_run: true })))
      .catch((error: ApiError) => error);
    if (asked !== this.asked) return;
    this.warnings = Array.isArray(answers) ? answers.flatMap(({ warnings = [] }) => warnings) : [];
    update(into, Array.isArray(answers) ? [...moves(answers), ...this.warnings.map(warning), ...objections(answers)] : [t("noPreview", said(answers.message))]);
  }

  private async submit(api: Api, request: Request, form: HTMLFormElement, problem: HTMLElement): Promise<void> {
    const [reason, owner] = ["reason", "owner"].map((name) => String(new FormData(form).get(name) ?? "").trim()) as [string, string];
    if (!api.isNamed) localStorage.setItem(OWNER, owner);
    const confirm = form.querySelector<HTMLButtonElement>(".confirm")!;
    confirm.disabled = true;
    problem.textContent = "";
    let isChanged = false;
    try {
      const warnings = [...this.warnings];
      for (const { path, body } of request.steps(choices(form))) {
        const { changed, impact } = await api.post<{ changed: boolean } & Preview>(path, { ...body, reason, ...(owner && { owner }) });
        if (impact) warnings.push(impact.warning);
        isChanged ||= changed;
      }
      this.dialog.close();
      this.done(isChanged ? t("done", `${request.verb}: ${request.target}`) : t("unchanged"), warnings);
    } catch (error) {
      problem.textContent = t(isChanged ? "half" : "refused", said((error as Error).message));
      // A class may have begun since the preview.
      if ((error as ApiError).status === 409) void this.preview(api, request.steps(choices(form)), form.querySelector<HTMLElement>(".preview")!);
    } finally {
      confirm.disabled = false;
    }
  }
}

const warning = (text: string) => h("p", { class: "state warn" }, said(text));

function choices(form: HTMLFormElement): Choices {
  const data = new FormData(form);
  const number = (name: string) => Number(data.get(name) || 0);
  return {
    from: String(data.get("from") ?? "") || null, add_ms: number("add"), deadline_s: number("deadline") || 10 * MINUTE_S,
    force: data.has("force"), ttl_s: number("ttl") || null,
  };
}

/** What would move, in words, with all changed paths below. */
export function moves(answers: Preview[]): Child[] {
  const all = <T>(of: (answer: Preview) => T[] | undefined) => answers.flatMap((answer) => of(answer) ?? []);
  const edge = answers.find(({ takers }) => takers);
  if (edge) return ofEdge(edge);
  const streams = all(({ streams }) => streams as StreamChange[]);
  const more = answers.reduce((sum, { more_streams = 0 }) => sum + more_streams, 0);
  const lost = streams.filter(({ after }) => after.length === 0);
  const [paths, stay, edges, groups] = [all(({ paths }) => paths), all(({ stay }) => stay), all(({ edges }) => edges), all(({ groups }) => groups)];
  const lines: Child[] = [
    lost.length > 0 && h("li", { class: "state bad" }, t("moves.lost", lost.length)),
    streams.length > lost.length && h("li", {}, t("moves.streams", streams.length - lost.length + more)),
    paths.length > 0 && h("li", {}, t("moves.paths", paths.length)), stay.length > 0 && h("li", {}, t("moves.stay", stay.length)),
    edges.length > 0 && h("li", {}, t("moves.edges", edges.join(", "))), groups.length > 0 && h("li", {}, t("moves.groups", groups.length)),
  ];
  if (!lines.some(Boolean)) return [t("moves.nothing")];
  const rows = [...streams.map(ofStream), ...[...paths, ...stay].map(ofPath)];
  return [
    h("ul", {}, ...lines),
    rows.length > 0 && h("details", {}, h("summary", {}, t("moves.list")),
      h("ul", { class: "paths" }, ...rows.slice(0, MAX_LISTED)), rows.length > MAX_LISTED && t("problem.more", rows.length - MAX_LISTED)),
  ];
}

function ofEdge({ members = 0, viewers = 0, takers = [], streams = [] }: Preview): Child[] {
  return [
    h("ul", {},
      h("li", {}, t("moves.members", members, takers.slice(0, 3).join(", ") || "–")), viewers > 0 && h("li", {}, t("moves.viewers", viewers)),
      streams.length > 0 && h("li", {}, t("moves.publishers", (streams as string[]).join(", ")))),
  ];
}

/** Why the request would be refused, and the box that forces it. */
function objections(answers: Preview[]): Child[] {
  const reasons = new Set(answers.flatMap(({ refused, impact }) => [refused, impact?.warning]).filter((reason) => typeof reason === "string"));
  if (reasons.size === 0) return [];
  return [
    ...[...reasons].map((reason) => h("p", { class: "state bad" }, t("moves.refused", said(reason)))),
    h("label", { class: "check" }, h("input", { type: "checkbox", name: "force" }), t("force")),
  ];
}

const change = (before: string, after: string) => h("li", {}, before, h("br"), `⇒ ${after}`);
const ofStream = ({ room, stream, before, after }: StreamChange) => change(`${room}/${stream}: ${arrows(before)}`, arrows(after));
/** Tables lead from the receiver to the origin; frames go the other way. */
function ofPath({ from, before, after, before_nets, after_nets }: PathChange): HTMLElement {
  const frames = (nodes: string[]) => (nodes.length > 0 ? [...nodes].reverse().concat(from) : []);
  return change(arrows(frames(before), before_nets), arrows(frames(after), after_nets));
}
