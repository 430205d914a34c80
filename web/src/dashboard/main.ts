// The operators' page: how the backbone is, and what can be done about it.

import { h, update } from "../shared/dom";
import type { ApiError } from "../shared/http";
import * as tokens from "../shared/token";
import { access, seesBackbone } from "./access";
import { href, parse, type Address } from "./address";
import { Api, type Preview } from "./api";
import { details } from "./details";
import { DiagnosisPanel } from "./diagnosis";
import { RequestDialog } from "./dialog";
import { knownNodes, pairs } from "./health";
import { HistoryPanel } from "./history-panel";
import { LinkChart } from "./link-chart";
import { isLive, list } from "./lists";
import { WorldMap } from "./map";
import { drawNavigation } from "./navigation";
import { playback, playbackRows } from "./playback";
import { problemItem } from "./problems";
import { forLink, forNode, forOverrides, overridesOf, type Request } from "./requests";
import { said } from "./sentences";
import { chooseLanguage, clock, percent, setLanguage, t, type Key } from "./text";
import { mark, table, type View } from "./view";

const REFRESH_MS = 2_000;
/** A trace asks all edges of the room, and the search for only copies reads the store. */
const TRACE_MS = 5_000;
/** Usage is collected this often. */
const SPENDING_MS = 10_000;
/** Events that are shown, and those from before that are asked for. */
const MAX_EVENTS = 500;
const MAX_PROBLEMS = 50;

const el = <T extends Element = HTMLElement>(id: string) => document.getElementById(id) as unknown as T;

// Addresses with a room or an edge were those of the lesson's page.
const fragment = new URLSearchParams(location.hash.slice(1));
if (!location.hash.startsWith("#/") && ["room", "edge", "stream"].some((name) => fragment.has(name))) location.replace(`lesson${location.search}${location.hash}`);
else start();

function start(): void {
  let api: Api | null = null;
  /** Before the first answer nothing is known, and nothing is shown as well. */
  let lastAnswer: number | null = null;
  let address: Address = { page: "overview", parameters: {} };
  let timer = 0;
  let tracedAt = 0;
  let spendingAt = 0;
  const view: View = {
    now: Date.now(), nodes: [], links: [], pairs: [], rooms: [], problems: [], overrides: [], events: [], spending: null,
    selection: null, trace: null, onlyCopies: null,
  };
  const map = new WorldMap(el<SVGSVGElement>("map"), el("legend"), () => draw());
  const dialog = new RequestDialog(el<HTMLDialogElement>("dialog"), (text, warnings) => {
    update(el("done"), [text, ...warnings.map((it) => h("p", {}, mark("warn", said(it))))]);
    el("done").hidden = false;
    void refresh();
  });
  const chart = new LinkChart(el("history"), draw);
  const diagnosis = new DiagnosisPanel();
  const history = new HistoryPanel();

  function drawPlayback(): void {
    const [all] = playback(view.nodes, () => "");
    el("playback").hidden = !all || address.page !== "overview";
    if (!all) return;
    el("playback-all").textContent = t("playbackShares", percent(all.smooth), percent(all.fast));
    update(el("playback-parts"), [table(["region", "transport", "views", "noStall", "fastStart"], playbackRows(view.nodes), "compact")]);
  }

  function draw(): void {
    el("loading").hidden = !api || lastAnswer !== null;
    el("main-part").hidden = !api || lastAnswer === null;
    if (!api || lastAnswer === null) return;
    view.now = Date.now();
    const { page, parameters } = address;
    drawNavigation(address);
    el("zone").textContent = t("zone", Intl.DateTimeFormat().resolvedOptions().timeZone);
    if (isLive(page)) update(el("live"), list(page, view, parameters.filter ?? "", Boolean(parameters.all), el("trouble").hidden ? "none" : "unknown"));
    if (seesBackbone()) drawBackbone(api);
  }

  function drawBackbone(api: Api): void {
    const users = view.nodes.reduce((sum, { members = 0, viewers = 0, publishers = 0 }) => sum + Math.max(members, viewers + publishers), 0);
    el("summary").textContent = t("summary", view.nodes.length, view.pairs.length, users);
    const found = view.problems;
    const shown = found.slice(0, MAX_PROBLEMS).map((problem) => problemItem(problem, view.now));
    update(el("problems"), found.length === 0 ? [h("li", {}, el("trouble").hidden ? mark("ok", t("allWell")) : mark("warn", t("unknown")))]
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
    if (!document.hidden) chart.show(api, view.pairs.find(({ a, b }) => view.selection === `link/${a}/${b}`));
  }

  function translate(): void {
    for (const it of document.querySelectorAll<HTMLElement>("[data-text]")) it.textContent = t(it.dataset.text as Key);
    el<HTMLInputElement>("find").placeholder = el("find").ariaLabel = t("findClass");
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
        const isFirst = lastAnswer === null;
        if (isFirst) [access.identity, address] = await asked.identity().then((it) => [it, parse(location.hash, it)] as const);
        await load(asked);
        if (asked !== api) return;
        lastAnswer = Date.now();
        trouble(null);
        if (isFirst) {
          navigate();
          if (seesBackbone()) void follow(asked);
        }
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
    // A large backbone has very many.
    const needsRooms = address.page === "running" || view.selection?.startsWith("room/");
    // A tenant's other pages only learn whether the controller answers.
    const rooms = needsRooms ? await api.rooms() : seesBackbone() ? [] : await api.identity().then(() => []);
    if (!seesBackbone()) return void (isCurrent(api) && Object.assign(view, { rooms }));
    const [nodes, links, overrides, problems] = await Promise.all([api.nodes(), api.links(), api.overrides(), api.problems()]);
    if (!isCurrent(api)) return;
    const known = knownNodes(nodes, problems);
    Object.assign(view, { nodes: known, links, pairs: pairs(links, known, problems), overrides, rooms, problems });
    if (Date.now() - spendingAt > SPENDING_MS) {
      spendingAt = Date.now();
      // It needs the store, which the rest of the page does not.
      api.spending().then((spending) => { if (isCurrent(api)) view.spending = spending; }, () => { /* the last figures stay */ });
    }
    const { selection } = view;
    const [kind, first = "", second = ""] = selection?.split("/") ?? [];
    const isDrainedEdge = kind === "node" && known.some(({ id, role, state }) => id === first && role === "edge" && state === "drained");
    if (Date.now() - tracedAt < TRACE_MS || (kind !== "room" && !isDrainedEdge)) return;
    tracedAt = Date.now();
    // The room may just have been closed. Only a drain's dry run tells what would be lost.
    const found = kind === "room" ? { trace: await api.trace(first, second).catch(() => null) } : {
      onlyCopies: await api.post<Preview>(["nodes", first, "drain"], { dry_run: true }).then(({ warnings = [] }) => warnings, () => [t("drain.unchecked")]),
    };
    if (selection === view.selection) Object.assign(view, found);
  }

  function trouble(error: ApiError | null): void {
    const leader = error?.leader && /^https?:/.test(error.leader) ? error.leader.replace(/\/$/, "") : null;
    el("trouble").hidden = error === null;
    const wasWritable = access.isWritable;
    access.isWritable = error === null && !view.problems.some(({ cause, message }) => cause === "store" && message !== "has lost changes");
    if (wasWritable !== access.isWritable) history.draw();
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
    void refresh();
  }

  function signOut(problem = ""): void {
    tokens.forget();
    api = null;
    // The next token may be another tenant's.
    Object.assign(view, { nodes: [], links: [], pairs: [], rooms: [], problems: [], overrides: [], events: [], spending: null });
    el("done").hidden = true;
    showParts(false);
    trouble(null);
    el("token-problem").textContent = problem;
    el("summary").textContent = "";
    el("token").focus();
  }

  function showParts(isIn: boolean): void {
    el("sign-in").hidden = isIn;
    for (const id of ["to-lesson", "sign-out", "search"]) el(id).hidden = !isIn;
    for (const panel of [history, diagnosis]) panel.show(null, address);
    draw();
  }

  /** Shows the page of the address. Before that, the address may bring a token. */
  function navigate(): void {
    const given = new URLSearchParams(location.hash.slice(1)).get("token");
    if (given) {
      // It must not stay where screenshots and copied addresses show it.
      window.history.replaceState(null, "", location.pathname + location.search);
      return signIn(given);
    }
    if (lastAnswer === null) return;
    address = parse(location.hash, access.identity);
    const { page, parameters: { select = null, filter = "", all } } = address;
    const isOther = select !== view.selection;
    el<HTMLDialogElement>("dialog").close();
    if (isOther) [view.selection, view.trace, view.onlyCopies, tracedAt] = [select, null, null, 0];
    el("main-part").className = page === "overview" ? "overview" : seesBackbone() ? "" : "alone";
    // On the first page the problems have the first column.
    if (el("attention").parentElement !== el(page === "overview" ? "first" : "side")) el(page === "overview" ? "first" : "side").prepend(el("attention"));
    el("lists").hidden = page === "overview";
    el("side").hidden = el("to-lesson").hidden = !seesBackbone();
    el("live").hidden = el("filter-bar").hidden = !isLive(page);
    el("all-label").hidden = page !== "events";
    [el<HTMLInputElement>("filter").value, el<HTMLInputElement>("all").checked] = [filter, Boolean(all)];
    for (const panel of [history, diagnosis]) panel.show(api, address);
    draw();
    // On a narrow screen this scrolls to them.
    if (isOther && select) el("details-title").focus();
    void refresh();
  }

  /** Typing in the filter adds no steps to the browser's history. */
  function filtered(): void {
    Object.assign(address.parameters, { filter: el<HTMLInputElement>("filter").value, all: el<HTMLInputElement>("all").checked ? "1" : "" });
    window.history.replaceState(null, "", href(address.page, address.parameters));
    draw();
  }

  function requestFor(action: string): Request | null {
    const [kind, a, b] = view.selection!.split("/");
    if (action.startsWith("un")) return forOverrides(overridesOf(view.selection!, action, view.overrides, view.nodes), view.now);
    if (kind === "node") return forNode(action as "cordon" | "drain", view.nodes.find(({ id }) => id === a)!);
    return forLink(action as "cordon" | "cost", ...[a, b].map((end) => (kind === "regions" ? `region:${end}` : end)) as [string, string]);
  }

  document.addEventListener("click", ({ target }) => {
    const of = (name: string) => (target as Element).closest(`[${name}]`)?.getAttribute(name);
    const [selection, action, back] = [of("data-select"), of("data-do"), of("data-back")];
    if (selection) location.hash = href(address.page, { ...address.parameters, select: selection });
    const request = action ? requestFor(action) : back ? forOverrides(view.overrides.filter(({ target }) => target === back), view.now) : null;
    if (request) dialog.open(api!, request);
  });
  window.addEventListener("hashchange", navigate);
  document.addEventListener("visibilitychange", () => { if (!document.hidden) void refresh(); });
  el("filter").addEventListener("input", filtered);
  el("all").addEventListener("change", filtered);
  el("sign-out").addEventListener("click", () => signOut());
  el("sign-in").addEventListener("submit", (event) => {
    event.preventDefault();
    signIn(el<HTMLInputElement>("token").value.trim());
    el<HTMLInputElement>("token").value = "";
  });
  el("search").addEventListener("submit", (event) => {
    event.preventDefault();
    location.hash = href("classes", { search: el<HTMLInputElement>("find").value.trim() });
  });
  chooseLanguage(el<HTMLSelectElement>("language"), (to) => {
    setLanguage(to);
    translate();
  });
  const token = tokens.token();
  if (token) signIn(token);
  else signOut();
  navigate();
}
