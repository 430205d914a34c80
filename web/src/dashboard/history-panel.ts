// The form and the pages of the lists in `history.ts`. Nothing here is polled: a page is loaded when its address is opened.

import { byId, h, update, type Child } from "../shared/dom";
import type { ApiError } from "../shared/http";
import { seesBackbone } from "./access";
import { href, type Address } from "./address";
import type { Api } from "./api";
import { HISTORY, type HistoryName, type Page } from "./history";
import { said } from "./sentences";
import { t } from "./text";
import { mark } from "./view";

/** A replay's link works for this many seconds. */
const REPLAY_S = 4 * 3_600;

export const isHistory = (page: string): page is HistoryName => Object.hasOwn(HISTORY, page);

export function explain({ status, message }: Pick<ApiError, "status" | "message">): string {
  return t(status === 503 ? "historyDown" : "refused", said(message));
}

export class HistoryPanel {
  private readonly form = byId<HTMLFormElement>("query");
  private readonly panel = byId("paged");
  private shown: { api: Api; address: Address & { page: HistoryName } } | null = null;
  private result: Page | ApiError | null = null;
  private request: Promise<unknown> | null = null;

  constructor() {
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      if (!this.shown) return;
      const { page, parameters } = this.shown.address;
      const typed = [...new FormData(this.form)].map(([name, value]) => [name, String(value).trim()]);
      const next = href(page, { ...Object.fromEntries(typed), select: parameters.select });
      if (next === location.hash) void this.load();
      else location.hash = next;
    });
    this.panel.addEventListener("click", ({ target }) => {
      const { page, replay } = (target as Element).closest("button")?.dataset ?? {};
      if (page === "retry") void this.load();
      else if (page === "back") history.back();
      else if (replay) void this.replay(replay, target as HTMLElement);
    });
  }

  /** Loads the page of an address, if it is one of these lists. */
  show(api: Api | null, { page, parameters }: Address): void {
    const before = this.shown?.address;
    this.shown = api && isHistory(page) ? { api, address: { page, parameters } } : null;
    const fields: string[] = isHistory(page) ? HISTORY[page].fields.filter((it) => it !== "tenant" || seesBackbone()) : [];
    [this.panel.hidden, this.form.hidden] = [!this.shown, fields.length === 0];
    // What is chosen on the map is no part of the list.
    if (this.shown && before && href(before.page, { ...before.parameters, select: "" }) === href(page, { ...parameters, select: "" })) return;
    for (const field of this.form.querySelectorAll<HTMLInputElement>("[name]")) {
      field.disabled = !fields.includes(field.name);
      field.closest("label")?.toggleAttribute("hidden", field.disabled);
      field.value = parameters[field.name] ?? (field.name === "by" ? "tenant" : "");
    }
    this.result = null;
    void this.load();
  }

  draw(): void {
    this.panel.setAttribute("aria-busy", String(this.request !== null));
    update(this.panel, this.content());
  }

  private content(): Child[] {
    const button = (page: string, label: string): HTMLElement => h("button", { type: "button", "data-page": page }, label);
    const { shown, result } = this;
    if (!shown || !result) return [shown && h("p", { class: "dim" }, t("loading"))];
    if (result instanceof Error) return [h("p", { role: "alert" }, mark("bad", explain(result))), button("retry", t("retry"))];
    const { page, parameters } = shown.address;
    return [h("div", {}, ...result.draw()), h("div", { class: "actions pager" }, Boolean(parameters.after) && button("back", t("back")),
      result.next !== null && h("a", { "data-page": "next", href: href(page, { ...parameters, after: result.next }) }, t(parameters.search ? "searchOlder" : "next")))];
  }

  private async load(): Promise<void> {
    const { shown } = this;
    const request = shown && HISTORY[shown.address.page].load(shown.api, shown.address.parameters).catch((error: ApiError) => error);
    this.request = request;
    this.draw();
    const result = await request;
    if (request !== this.request) return;
    [this.result, this.request] = [result, null];
    this.draw();
  }

  /** Opens a recording at an edge, through a share that soon expires. */
  private async replay(recording: string, button: HTMLElement): Promise<void> {
    // Browsers allow a new tab only during the click.
    const tab = window.open("", "_blank");
    if (tab) tab.opener = null;
    const body = { recording, ttl_s: REPLAY_S, chat: true, reason: "replay from the dashboard" };
    const share = await this.shown?.api.post<{ url?: string }>(["shares"], body).catch((error: ApiError) => error);
    const url = share instanceof Error ? undefined : share?.url;
    if (url && /^https?:/.test(url)) return (tab ?? window).location.assign(url);
    tab?.close();
    button.after(mark("bad", share instanceof Error ? explain(share) : t("noEdge")));
  }
}
