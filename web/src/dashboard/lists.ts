// The lists of what is live: everything that the map shows, and what it does not.

import { h, type Child } from "../shared/dom";
import { mayOperate, seesBackbone } from "./access";
import { href } from "./address";
import { byNet, cpuPercent, problemLevel, sentMbps, usersMbps, worstOf, type Level } from "./health";
import { roomLinks } from "./problems";
import { said } from "./sentences";
import { amount, budgetBar, budgetLevel, budgetState, total } from "./spending";
import { bitrate, clock, ms, named, percent, t, wholePercent, type Key } from "./text";
import { choose, linkMark, linkName, mark, nodeMark, roomName, roundTrip, table, time, type View } from "./view";
import { describe, effect, isRoutine, joined, levelOf, takeBack, withNet } from "./words";

/** The most rows of a list; the filter finds the others. */
const MAX_ROWS = 100;
const ORDER: Level[] = ["bad", "warn", "asked", "ok"];

export type ListName = "nodes" | "links" | "running" | "costs" | "overrides" | "events";

interface Row { text: string; cells: Child[] }

export const isLive = (tab: string): tab is ListName => Object.hasOwn(LISTS, tab);

export function list(name: ListName, view: View, filter: string, isAll: boolean, empty: Key): Child[] {
  const { columns, rows, note } = LISTS[name](view, isAll);
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const found = words.length === 0 ? rows : rows.filter(({ text }) => words.every((word) => text.toLowerCase().includes(word)));
  if (found.length === 0) return [h("p", { class: "dim" }, note ?? t(empty))];
  const more = found.length - MAX_ROWS;
  return [table(columns, found.slice(0, MAX_ROWS).map(({ cells }) => cells)), more > 0 && h("p", { class: "dim" }, t("more", more)), note !== undefined && h("p", {}, note)];
}

const LISTS: Record<ListName, (view: View, isAll: boolean) => { columns: (Key | "")[]; rows: Row[]; note?: string }> = {
  nodes: ({ nodes, links }) => {
    const sent = sentMbps(links);
    return {
      columns: ["node", "state", "role", "region", "users", "cpu", "toNodes", "withUsers", "version"],
      rows: sorted(nodes).map((node) => ({
        text: `${node.id} ${node.region} ${node.city} ${t(node.role)} ${t(`state.${node.state}`)} ${node.version}`,
        cells: [
          choose(`node/${node.id}`, node.id), nodeMark(node), t(node.role), node.region,
          node.role === "edge" && String((node.members ?? 0) + (node.viewers ?? 0) + (node.publishers ?? 0)),
          wholePercent(cpuPercent(node)), bitrate(sent.get(node.id) ?? null), node.role === "edge" && bitrate(usersMbps(node)), node.version,
        ],
      })),
    };
  },
  links: ({ pairs }) => ({
    columns: ["link", "state", "rtt", "loss", "jitter", "rate"],
    rows: sorted(pairs.flatMap(byNet)).map((pair) => {
      const link = worstOf(pair);
      const state = linkMark(link);
      const rate = Math.max(...pair.links.map(({ rate_mbps }) => rate_mbps));
      return {
        text: `${pair.a} ${pair.b} ${pair.net} ${state.textContent}`,
        cells: [choose(`link/${pair.a}/${pair.b}`, withNet(linkName(pair.a, pair.b), pair.net)), state, roundTrip(link), percent(link.up ? link.loss : null), ms(link.up ? link.jitter_ms : null), bitrate(rate)],
      };
    }),
  }),
  running: ({ rooms, problems }) => {
    const hurt = new Map([...problems].reverse().flatMap((problem) => problem.rooms.map((name) => [name, problem])));
    // Behind a partition nothing is known of a room but that it was in use.
    const used = rooms.filter(({ tenant, room, closed, streams, edges }) => !closed
      && (streams.length > 0 || edges.some(({ members, viewers }) => members + viewers > 0) || hurt.get(`${tenant}/${room}`)?.is_last_known));
    return {
      columns: ["room", "state", "streams", "members", "viewers", "edges", ""],
      rows: sorted(used.map(({ room, tenant, streams, edges }) => {
        const [name, problem] = [roomName(tenant, room), hurt.get(`${tenant}/${room}`)];
        const sum = (of: "members" | "viewers") => (problem?.is_last_known ? "?" : String(edges.reduce((sum, edge) => sum + edge[of], 0)));
        const state = problem ? mark(problemLevel(problem), named(`problem.${problem.cause}`, problem.cause)) : t("class.live");
        return {
          level: problem ? problemLevel(problem) : "ok" as Level,
          text: `${name} ${edges.map(({ edge }) => edge).join(" ")}`,
          cells: [
            seesBackbone() ? choose(`room/${tenant}/${room}`, name) : name, state, streams.map(({ stream }) => stream).join(", ") || "–", sum("members"), sum("viewers"),
            edges.map(({ edge }) => edge).join(", "), h("a", { href: href("why", { room: name }) }, t("diagnose")),
          ],
        };
      })),
    };
  },
  costs: ({ spending }) => ({
    columns: ["network", "pricePerGb", "committed", "traffic", "spent", "projected", "budget", "state"],
    rows: (spending?.nets ?? []).map((it) => ({
      text: `${it.net} ${budgetState(it)}`,
      cells: [
        it.net, String(it.price ?? "–"), it.committed_mbps === null ? "–" : `${it.committed_mbps} Mbit/s`, `${(it.priced_bytes / 1e9).toFixed(3)} GB`,
        amount(it.spent), amount(it.projected), budgetBar(it), mark(budgetLevel(it), budgetState(it)),
      ],
    })),
    note: total(spending),
  }),
  overrides: ({ overrides, now }) => ({
    columns: ["what", "who", "why", "when", ""],
    rows: overrides.map((set) => ({
      text: `${set.target} ${set.owner} ${set.reason}`,
      cells: [
        h("span", {}, mark("asked", effect(set)), ` ${said(set.target)}`), set.owner, set.reason,
        `${clock(set.since_ms, now)} – ${set.until_ms === null ? t("forever") : clock(set.until_ms, now)}`,
        mayOperate() && takeBack(set.target, set.kind) && h("button", { type: "button", "data-back": set.target }, t("do.back")),
      ],
    })),
  }),
  events: ({ events, now }, isAll) => ({
    columns: ["when", "what"],
    rows: joined(events.filter((event) => isAll || !isRoutine(event))).map((event) => {
      const text = describe(event);
      const rooms = (event.rooms ?? []) as string[];
      const moved = rooms.length > 0 && h("details", {}, h("summary", {}, t("movedClasses", Math.max(rooms.length, Number(event.classes)))), ...roomLinks(rooms, event.at_ms));
      return { text: `${text} ${rooms.join(" ")}`, cells: [time(event.at_ms, now), h("div", {}, mark(levelOf(event), text), moved)] };
    }),
  }),
};

/** The worst first; otherwise as they are. */
function sorted<T extends { level: Level }>(items: T[]): T[] {
  return [...items].sort((a, b) => ORDER.indexOf(a.level) - ORDER.indexOf(b.level));
}
