// The operators' page: how the backbone is, and what can be done about it.

import { h, update } from "../shared/dom";
import type { ApiError } from "../shared/http";
import { Tabs } from "../shared/tabs";
import * as tokens from "../shared/token";
import { Api } from "./api";
import { details } from "./details";
import { DiagnosisPanel } from "./diagnosis";
import { RequestDialog } from "./dialog";
import { knownNodes, pairs } from "./health";
import type { HistoryName } from "./history";
import { HistoryPanel, isHistory } from "./history-panel";
import { LinkChart } from "./link-chart";
import { isLive, list, type ListName } from "./lists";
import { WorldMap } from "./map";
import { playback, playbackRows } from "./playback";
import { problemItem } from "./problems";
import { forLink, forNode, forOverrides, overridesOf, type Request } from "./requests";
import { clock, percent, preferred, setLanguage, t, type Key, type Language } from "./text";
import { mark, table, type View } from "./view";

const REFRESH_MS = 2_000;
/** A trace asks all edges of the room. */
const TRACE_MS = 5_000;
/** Usage is collected this often. */
const SPENDING_MS = 10_000;
/** Events that are shown, and those from before that are asked for. */
const MAX_EVENTS = 500;
const MAX_PROBLEMS = 12;
const LANGUAGE = "longspan-language";

const el = <T extends Element = HTMLElement>(id: string) => document.getElementById(id) as unknown as T;

// Addresses with a room or an edge were those of the lesson's page.
const fragment = new URLSearchParams(location.hash.slice(1));
if (["room", "edge", "stream"].some((name) => fragment.has(name))) location.replace(`lesson${location.search}${location.hash}`);
else start();

function start(): void {
  let api: Api | null = null;
  /** Before the first answer nothing is known, and nothing is shown as well. */
  let lastAnswer: number | null = null;
  let tab: ListName | HistoryName | "map" | "why" = "map";
  let timer = 0;
  let tracedAt = 0;
  let spendingAt = 0;
  const view: View = {
    now: Date.now(), nodes: [], links: [], pairs: [], rooms: [], problems: [], overrides: [], events: [], spending: null,
    selection: null, trace: null,
  };
  const map = new WorldMap(el<SVGSVGElement>("map"), el("legend"), () => draw());
  const dialog = new RequestDialog(el<HTMLDialogElement>("dialog"), (text) => {
    el("done").textContent = text;
    el("done").hidden = false;
    void refresh();
  });
  const chart = new LinkChart(el("history"), draw);
  const diagnosis = new DiagnosisPanel(() => api);
  const history = new HistoryPanel(() => api, (name) => tabs.show(`tab-${name}`));
  const language = el<HTMLSelectElement>("language");

  function drawPlayback(): void {
    const [all] = playback(view.nodes, () => "");
    el("playback").hidden = !all;
    if (!all) return;
    el("playback-all").textContent = t("playbackShares", percent(all.smooth), percent(all.fast));
    update(el("playback-parts"), [table(["region", "transport", "views", "noStall", "fastStart"], playbackRows(view.nodes), "compact")]);
  }

  function draw(): void {
    el("loading").hidden = !api || lastAnswer !== null;
    el("main-part").hidden = !api || lastAnswer === null;
    if (!api || lastAnswer === null) return;
    view.now = Date.now();
    el("summary").textContent = t("summary", view.nodes.length, view.pairs.length, view.rooms.length);
    const found = view.problems;
    const shown = found.slice(0, MAX_PROBLEMS).map((problem) => problemItem(problem, view.now));
    update(el("problems"), found.length === 0 ? [h("li", {}, mark("ok", t("allWell")))]
      : [...shown, found.length > MAX_PROBLEMS && h("li", {}, t("problem.more", found.length - MAX_PROBLEMS))]);
    // Only their number is read aloud when it changes: the figures change all the time.
    const urgent = found.filter(({ severity }) => severity !== "info").length;
    const count = urgent > 0 ? `(${urgent})` : "";
    if (el("count").textContent !== count) el("count").textContent = count;
    document.title = `${count} Longspan`.trim();
    drawPlayback();
    map.show(view);
    const chosen = details(view);
    el("details").classList.toggle("empty", !chosen);
    el("details-title").textContent = chosen?.title ?? t("details");
    update(el("details-body"), chosen?.children ?? [h("p", { class: "dim" }, t("pick"))]);
    el("all-label").hidden = tab !== "events";
    if (!document.hidden) chart.show(api, view.pairs.find(({ a, b }) => view.selection === `link/${a}/${b}`));
    if (isLive(tab)) update(el(`panel-${tab}`), list(tab, view, el<HTMLInputElement>("filter").value, el<HTMLInputElement>("all").checked));
  }

  function translate(): void {
    document.documentElement.lang = language.value;
    setLanguage(language.value as Language);
    for (const it of document.querySelectorAll<HTMLElement>("[data-text]")) it.textContent = t(it.dataset.text as Key);
    chart.draw();
    diagnosis.draw();
    history.draw();
    draw();
  }

  async function refresh(): Promise<void> {
    clearTimeout(timer);
    const asked = api;
    if (!asked) return;
    try {
      // What nobody sees is not asked for.
      if (!document.hidden) {
        await load(asked);
        if (asked !== api) return;
        lastAnswer = Date.now();
        trouble(null);
      }
    } catch (error) {
      if (asked !== api) return;
      const { status } = error as ApiError;
      if (status === 401) return signOut(t("badToken"));
      if (status === 403) return signOut(t("cannotView"));
      trouble(error as ApiError);
    }
    draw();
    clearTimeout(timer);
    timer = window.setTimeout(refresh, REFRESH_MS);
  }

  async function load(api: Api): Promise<void> {
    const [nodes, links, overrides, rooms, problems] = await Promise.all([
      api.nodes(), api.links(), api.overrides(), api.rooms(), api.problems(),
    ]);
    const known = knownNodes(nodes);
    Object.assign(view, { nodes: known, links, pairs: pairs(links, known), overrides, rooms, problems });
    if (Date.now() - spendingAt > SPENDING_MS) {
      spendingAt = Date.now();
      // It needs the store, which the rest of the page does not.
      api.spending().then((spending) => { if (isCurrent(api)) view.spending = spending; }, () => { /* the last figures stay */ });
    }
    const [kind, tenant, room] = view.selection?.split("/") ?? [];
    if (kind === "room" && Date.now() - tracedAt > TRACE_MS) {
      tracedAt = Date.now();
      // The room may just have been closed.
      view.trace = await api.trace(tenant!, room!).catch(() => null);
    }
  }

  function trouble(error: ApiError | null): void {
    const leader = error?.leader && /^https?:/.test(error.leader) ? error.leader.replace(/\/$/, "") : null;
    el("trouble").hidden = error === null;
    update(el("trouble"), error === null ? [] : [
      t("noAnswer", clock(lastAnswer ?? Date.now(), Date.now()), error.message), " ",
      leader && h("a", { href: `${leader}/#token=${encodeURIComponent(api!.token)}` }, t("leader")),
    ]);
  }

  async function follow(api: Api): Promise<void> {
    while (isCurrent(api)) {
      // A new connection begins with the latest events again.
      const fresh: View["events"] = [];
      await api.events(MAX_EVENTS, (event) => {
        fresh.unshift(event);
        fresh.length = Math.min(fresh.length, MAX_EVENTS);
        if (isCurrent(api)) view.events = fresh;
      }).catch(() => { /* asked again */ });
      await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    }
  }
  const isCurrent = (it: Api) => it === api;

  function signIn(token: string): void {
    tokens.keep(token);
    api = new Api(token);
    lastAnswer = null;
    el("token-problem").textContent = "";
    showParts(true);
    void follow(api);
    void refresh();
  }

  function signOut(problem = ""): void {
    tokens.forget();
    api = null;
    diagnosis.clear();
    showParts(false);
    trouble(null);
    el("token-problem").textContent = problem;
    el("summary").textContent = "";
    el("token").focus();
  }

  function showParts(isIn: boolean): void {
    el("sign-in").hidden = isIn;
    for (const id of ["to-lesson", "sign-out"]) el(id).hidden = !isIn;
    showTab();
  }

  /** Beside a list the map is small, so that it displaces no rows. */
  function showTab(): void {
    el("lists").hidden = tab === "map";
    el("filter-bar").hidden = !isLive(tab);
    if (tab === "map") el("panel-map").append(el("map-section"), el("history"));
    else {
      el("details").before(el("map-section"));
      el("details").after(el("history"));
    }
    history.show(isHistory(tab) ? tab : null);
    draw();
  }

  /** The fragment is the token at first, and then what is chosen, so that the browser's "back" works. */
  function navigate(): void {
    const given = new URLSearchParams(location.hash.slice(1)).get("token");
    if (given) {
      // It must not stay where screenshots and copied addresses show it.
      window.history.replaceState(null, "", location.pathname + location.search);
      return signIn(given);
    }
    // Names need no escaping in an address.
    const selection = location.hash.slice(1) || null;
    if (selection !== view.selection) [view.selection, view.trace, tracedAt] = [selection, null, 0];
    draw();
    if (selection?.startsWith("room/")) void refresh();
  }

  function requestFor(action: string): Request | null {
    const [kind, a, b] = view.selection!.split("/");
    if (action.startsWith("un")) return forOverrides(overridesOf(view.selection!, action, view.overrides, view.nodes), view.now);
    if (kind === "node") return forNode(action as "cordon" | "drain", view.nodes.find(({ id }) => id === a)!);
    return forLink(action as "cordon" | "cost", view.pairs.find((pair) => pair.a === a && pair.b === b)!);
  }

  document.addEventListener("click", ({ target }) => {
    const of = (name: string) => (target as Element).closest(`[${name}]`)?.getAttribute(name);
    const [selection, action, back, why] = [of("data-select"), of("data-do"), of("data-back"), of("data-why")];
    if (why) {
      tabs.show("tab-why");
      diagnosis.open(why);
    }
    if (selection) {
      location.hash = selection;
      navigate();
      el("details-title").focus();
    }
    const request = action ? requestFor(action) : back ? forOverrides(view.overrides.filter(({ target }) => target === back), view.now) : null;
    if (request) dialog.open(api!, request);
  });
  window.addEventListener("hashchange", navigate);
  document.addEventListener("visibilitychange", () => { if (!document.hidden) void refresh(); });
  el("filter").addEventListener("input", draw);
  el("all").addEventListener("change", draw);
  el("sign-out").addEventListener("click", () => signOut());
  el("sign-in").addEventListener("submit", (event) => {
    event.preventDefault();
    signIn(el<HTMLInputElement>("token").value.trim());
    el<HTMLInputElement>("token").value = "";
  });
  language.addEventListener("change", () => {
    localStorage.setItem(LANGUAGE, language.value);
    translate();
  });
  const tabs = new Tabs(document.querySelector("[role=tablist]")!, () => {
    tab = document.querySelector("[role=tab][aria-selected=true]")!.id.slice("tab-".length) as typeof tab;
    showTab();
  });

  language.value = localStorage.getItem(LANGUAGE) ?? preferred(navigator.languages);
  translate();
  const token = tokens.token();
  if (token) signIn(token);
  else signOut();
  navigate();
}
