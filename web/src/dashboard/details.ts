// The figures of what is chosen, and what can be done with it.

import { h, type Child } from "../shared/dom";
import { mayOperate } from "./access";
import { href } from "./address";
import type { Trace } from "./api";
import { byNet, cpuPercent, isThere as runs, sentMbps, usersMbps, worstOf, type KnownLink, type KnownNode, type Pair } from "./health";
import { said } from "./sentences";
import { bitrate, clock, ms, percent, t, wholePercent } from "./text";
import { choose, figures, linkMark, linkName, mark, nodeMark, overrideText, roomName, roundTrip, time, type View } from "./view";
import { arrows, withNet } from "./words";

export interface Details { title: string; children: Child[] }

export function details(view: View): Details | null {
  const [kind, first, second] = view.selection?.split("/") ?? [];
  if (kind === "node") {
    const node = view.nodes.find(({ id }) => id === first);
    return node ? { title: node.id, children: ofNode(node, view) } : null;
  }
  if (kind === "link") {
    const pair = view.pairs.find(({ a, b }) => a === first && b === second);
    if (pair) return { title: linkName(pair.a, pair.b), children: ofLink(pair, view) };
    // An edge drops the link to a relay that it no longer uses.
    const [a, b] = view.nodes.filter(({ id }) => id === first || id === second).map(({ region }) => region).sort();
    return a && b ? { title: linkName(first!, second!), children: [h("p", {}, t("linkGone"), " ", choose(`regions/${a}/${b}`, linkName(a, b)))] } : null;
  }
  if (kind === "regions") return betweenRegions(first!, second!, view);
  return kind === "room" ? ofRoom(first!, second!, view) : null;
}

const act = (action: string, label: string) => mayOperate() && h("button", { type: "button", "data-do": action }, label);

/** How far a drain is, and whether the machine can be switched off. */
function drainProgress({ state, role, override: set }: KnownNode, { onlyCopies, now }: View): Child[] {
  if (state === "draining") return [h("p", {}, mark("warn", t("drain.running", clock(set?.deadline_ms ?? now, now))))];
  if (state !== "drained") return [];
  if (role === "edge" && onlyCopies === null) return [h("p", { class: "dim" }, t("loading"))];
  const warnings = role === "edge" ? onlyCopies ?? [] : [];
  return warnings.length > 0 ? warnings.map((it) => h("p", {}, mark("warn", said(it)))) : [h("p", {}, mark("ok", t("drain.done")))];
}

function ofNode(node: KnownNode, view: View): Child[] {
  const { status, role, override: set } = node;
  const { pairs, links, now } = view;
  const isThere = runs(node);
  const here = pairs.filter(({ a, b }) => a === node.id || b === node.id);
  const list = (nodes: string[]) => h("span", {}, ...nodes.flatMap((id, i) => [i > 0 && ", ", choose(`node/${id}`, id)]));
  return [
    h("p", {}, nodeMark(node), " ", node.lost_ms ? t("since") + " " + clock(node.lost_ms, now) : null),
    set && h("p", { class: "note" }, overrideText(set, now)),
    ...drainProgress(node, view),
    figures([
      [t("role"), t(role)], [t("region"), [node.region, node.city, node.country].filter(Boolean).join(", ")], [t("version"), node.version],
      ...(isThere ? [
        ...(role === "edge" ? [
          [t("members"), node.members!], [t("viewers"), node.viewers!], [t("publishers"), node.publishers!], [t("rooms"), node.rooms!],
        ] : [[t("attachedEdges"), node.edges!], [t("groups"), t("led", node.groups!.length, node.leads!)]]) as [string, number | string][],
        [t("cpu"), wholePercent(cpuPercent(node))], [t("toNodes"), bitrate(sentMbps(links).get(node.id) ?? null)],
        [t("withUsers"), role === "edge" && bitrate(usersMbps(node))],
        [t("subscriptions"), status?.subscriptions ?? null], [t("tracks"), status?.tracks ?? null],
        [t("connected"), status && t("connections", status.relays, status.edges)],
      ] as [string, Child | number][] : []),
      [t("attachedTo"), node.attached.length > 0 && list(node.attached)],
      [t("address"), role === "edge" ? node.http ?? "" : node.quic?.join(", ") ?? ""],
    ]),
    h("div", { class: "actions" },
      set?.kind === "drain" ? act("undrain", t("do.undrain")) : isThere && act("drain", t("do.drain")),
      set?.kind === "cordon" ? act("uncordon", t("do.uncordon")) : isThere && !set && act("cordon", t("do.cordon"))),
    here.length > 0 && h("h3", {}, t("linksHere")),
    here.length > 0 && linkTable(here, (pair) => (pair.a === node.id ? pair.b : pair.a)),
  ];
}

function linkTable(pairs: Pair[], name: (pair: Pair) => string): HTMLElement {
  return h("table", { class: "compact" }, h("tbody", {}, ...pairs.flatMap(byNet).map((pair) => {
    const link = worstOf(pair);
    return h("tr", {}, h("td", {}, choose(`link/${pair.a}/${pair.b}`, withNet(name(pair), pair.net))), h("td", {}, linkMark(link)), h("td", {}, roundTrip(link)));
  })));
}

/** A column for each direction. */
function measurements(links: KnownLink[], now: number): HTMLElement {
  const row = (name: string, value: (link: KnownLink) => Child) => h("tr", {}, h("th", { scope: "row" }, name), ...links.map((link) => h("td", {}, value(link))));
  return h("table", { class: "compact" },
    h("thead", {}, h("tr", {}, h("td", {}), ...links.map(({ from, to, net }) => (
      h("th", { scope: "col" }, choose(`node/${from}`, from), h("br"), "→ ", withNet(to, net)))))),
    h("tbody", {},
      row(t("state"), linkMark), row(t("since"), ({ since_ms }) => time(since_ms, now)),
      row(t("transport"), ({ transport }) => transport?.toUpperCase() ?? "–"),
      row(t("rtt"), (link) => h("span", {}, roundTrip(link), h("br"), h("small", {}, t("usual", ms(link.usual_rtt_ms))))),
      row(t("loss"), ({ up, loss }) => percent(up ? loss : null)), row(t("jitter"), ({ up, jitter_ms }) => ms(up ? jitter_ms : null)),
      row(t("rate"), ({ rate_mbps, capacity_mbps }) => t("of", rate_mbps.toFixed(1), Math.round(capacity_mbps))),
      row(t("estimate"), ({ estimated_mbps }) => (estimated_mbps ? `${estimated_mbps.toFixed(1)} Mbit/s` : "–")),
      links.some(({ overloaded }) => overloaded) && row(t("overloaded"), ({ overloaded }) => (overloaded ? t("avoided") : "–"))));
}

function ofLink(pair: Pair, { now }: View): Child[] {
  const sets = pair.links.flatMap((link) => link.overrides.map((set) => ({ link, set })));
  return [
    ...byNet(pair).map(({ links }) => measurements(links, now)),
    ...sets.map(({ link, set }) => h("p", { class: "note" }, `${link.from} → ${withNet(link.to, link.net)}: ${overrideText(set, now)}`)),
    linkActions([pair]),
  ];
}

function linkActions(pairs: Pair[]): Child {
  const has = (kind: string) => pairs.some(({ links }) => links.some(({ overrides }) => overrides.some((set) => set.kind.startsWith(kind))));
  return pairs.length > 0 && h("div", { class: "actions" },
    act("cost", t("do.cost")), has("cost") && act("uncost", t("do.uncost")), act("cordon", t("do.cordon")), has("cordon") && act("uncordon", t("do.uncordon")));
}

function betweenRegions(a: string, b: string, { nodes, pairs }: View): Details {
  const regionOf = new Map(nodes.map(({ id, region }) => [id, region]));
  const between = pairs.filter((pair) => [regionOf.get(pair.a), regionOf.get(pair.b)].sort().join("/") === `${a}/${b}`);
  return { title: `${a} – ${b}`, children: [h("p", {}, t("linksBetween", between.length, a, b)), linkTable(between, (pair) => linkName(pair.a, pair.b)), linkActions(between)] };
}

function ofRoom(tenant: string, name: string, view: View): Details | null {
  const room = view.rooms.find((room) => room.room === name && room.tenant === tenant);
  if (!room) return null;
  const watch = mayOperate() && tenant === "default" && room.streams.length > 0;
  return {
    title: name,
    children: [
      room.streams.length === 0 && h("p", { class: "dim" }, t("noStream")),
      // The lesson's page takes the token from this tab.
      watch && h("p", {}, h("a", { href: `lesson#room=${encodeURIComponent(name)}` }, t("watch"))),
      h("div", { class: "actions" }, h("a", { href: href("why", { room: roomName(tenant, name) }) }, t("diagnose"))),
      ...(view.trace?.streams ?? []).map(ofStream),
    ],
  };
}

function ofStream({ stream, origin, edges }: Trace["streams"][number]): HTMLElement {
  return h("section", {},
    h("h3", {}, stream === "@room" ? t("messages") : stream, " ", h("small", {}, origin)),
    h("ul", {}, ...edges.map(({ edge, table, table_nets, actual, verdict }) => {
      const taken = [...new Set(actual.map(({ nodes }) => arrows(nodes, verdict === "as_told" ? table_nets : {})))];
      const level = verdict === "silent" || table.length === 0 ? "warn" : verdict === "otherwise" ? "asked" : "ok";
      const told = `verdict.${verdict}` as const;
      return h("li", {}, choose(`node/${edge}`, edge), " ", h("span", { class: `state ${level}` }, t(told as "verdict.silent")),
        h("br"), h("small", {}, taken.length > 0 ? taken.join("; ") : arrows(table, table_nets)));
    })));
}
