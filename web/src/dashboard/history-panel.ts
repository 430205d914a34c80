// The form and the pages of the lists in `history.ts`. Nothing here is polled: a page is loaded when the user requests it.

import { byId, h, update, type Child } from "../shared/dom";
import type { ApiError } from "../shared/http";
import type { Api } from "./api";
import { HISTORY, loadClass, type Filter, type HistoryName, type Page } from "./history";
import { t } from "./text";
import { mark } from "./view";

const FIELDS = ["tenant", "room", "actor", "from", "to", "by"] as const;

export const isHistory = (tab: string): tab is HistoryName => Object.hasOwn(HISTORY, tab);

export function explain({ status, message }: Pick<ApiError, "status" | "message">): string {
  return t(status === 503 ? "historyDown" : "refused", message);
}

export class HistoryPanel {
  private readonly form = byId<HTMLFormElement>("query");
  private name: HistoryName | null = null;
  /** The pages that lead to the one that is shown, which is the last. Each has its number within its list. */
  private pages: { page: Page; number: number }[] = [];
  private failure: { error: ApiError; retry(): void } | null = null;
  private request: Promise<unknown> | null = null;

  /** `openTab` leads to a call of `show`. */
  constructor(private readonly api: () => Api | null, openTab: (name: string) => void) {
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.show(this.name);
    });
    byId("lists").addEventListener("click", ({ target }) => {
      const { list, tenant = "", class: id, page } = (target as Element).closest("button")?.dataset ?? {};
      const [api, last] = [this.api(), this.pages.at(-1)];
      if (list) {
        [this.field("tenant").value, this.field("room").value] = [tenant, ""];
        openTab(list);
      } else if (id && api) void this.load(() => loadClass(api, id), 1);
      else if (page === "next" && last?.page.next) void this.load(last.page.next, last.number + 1);
      else if (page === "retry") this.failure?.retry();
      else if (page === "back") this.back();
    });
  }

  /** Loads the first page of a list; null: another tab is shown. */
  show(name: HistoryName | null): void {
    if (this.name && this.name !== name) update(byId(`panel-${this.name}`), []);
    [this.name, this.pages, this.failure, this.request] = [name, [], null, null];
    this.form.hidden = name === null;
    const api = this.api();
    if (name === null || !api) return void this.draw();
    const { fields } = HISTORY[name];
    for (const field of FIELDS) this.field(field).closest("label")?.toggleAttribute("hidden", !fields.includes(field));
    // A room's name is unique only within its tenant.
    if (fields.includes("room") && this.field("room").value.trim()) this.field("tenant").value ||= "default";
    const filter = Object.fromEntries(FIELDS.map((field) => [field, this.field(field).value.trim()])) as unknown as Filter;
    void this.load(() => HISTORY[name].load(api, filter), 1);
  }

  draw(): void {
    if (this.name === null) return;
    const panel = byId(`panel-${this.name}`);
    const last = this.pages.at(-1);
    const button = (page: string, label: string, disabled = false) => h("button", { type: "button", "data-page": page, disabled }, label);
    const pager = (...children: Child[]) => h("div", { class: "actions pager" }, ...children);
    panel.setAttribute("aria-busy", String(this.request !== null));
    if (this.failure) {
      const alert = h("p", { role: "alert" }, mark("bad", explain(this.failure.error)));
      update(panel, [h("div", {}, alert), pager(!!last && button("back", t("back")), button("retry", t("retry")))]);
    } else if (last) {
      update(panel, [h("div", {}, ...last.page.draw()), (this.pages.length > 1 || last.page.next !== null) && pager(
        button("back", t("back"), this.pages.length === 1), h("span", { class: "dim" }, t("page", last.number)), button("next", t("next"), !last.page.next))]);
    } else update(panel, [this.request && h("p", { class: "dim" }, t("loading"))]);
  }

  private field(name: keyof Filter): HTMLInputElement { return this.form.elements.namedItem(name) as HTMLInputElement; }

  private back(): void {
    if (!this.failure) this.pages.pop();
    this.failure = this.request = null;
    this.draw();
  }

  private async load(loadPage: () => Promise<Page>, number: number): Promise<void> {
    const request = loadPage().catch((error: ApiError) => error);
    this.request = request;
    this.draw();
    const page = await request;
    if (request !== this.request) return;
    this.request = null;
    this.failure = page instanceof Error ? { error: page, retry: () => void this.load(loadPage, number) } : null;
    if (!(page instanceof Error)) this.pages.push({ page, number });
    this.draw();
    // The buttons are below the rows.
    if (this.pages.length > 1) this.form.scrollIntoView({ block: "nearest" });
  }
}
