// The lists of what is live: everything that the map shows, and what it does not.

import { h, type Child } from "../shared/dom";
import { byNet, cpuPercent, sentMbps, usersMbps, worstOf, type Level } from "./health";
import { problemLevel } from "./problems";
import { amount, budgetBar, budgetLevel, budgetState, total } from "./spending";
import { bitrate, clock, ms, percent, t, wholePercent, type Key } from "./text";
import { choose, linkMark, linkName, mark, nodeMark, roomName, roundTrip, table, time, type View } from "./view";
import { describe, effect, isRoutine, joined, levelOf, takeBack, withNet } from "./words";

/** The most rows of a list; the filter finds the others. */
const MAX_ROWS = 100;
const ORDER: Level[] = ["bad", "warn", "asked", "ok"];

export type ListName = "nodes" | "links" | "rooms" | "costs" | "changes" | "events";

interface Row { text: string; cells: Child[] }

export const isLive = (tab: string): tab is ListName => Object.hasOwn(LISTS, tab);

export function list(name: ListName, view: View, filter: string, isAll: boolean): Child[] {
  const { columns, rows, note } = LISTS[name](view, isAll);
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const found = words.length === 0 ? rows : rows.filter(({ text }) => words.every((word) => text.toLowerCase().includes(word)));
  if (found.length === 0) return [h("p", { class: "dim" }, note ?? t("none"))];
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
  rooms: ({ rooms, problems }) => ({
    columns: ["room", "streams", "members", "viewers", "edges"],
    rows: rooms.map(({ room, tenant, streams, edges }) => {
      const name = roomName(tenant, room);
      const sum = (of: "members" | "viewers") => String(edges.reduce((sum, edge) => sum + edge[of], 0));
      const problem = problems.find((it) => it.rooms.includes(`${tenant}/${room}`));
      return {
        text: `${name} ${edges.map(({ edge }) => edge).join(" ")}`,
        cells: [choose(`room/${tenant}/${room}`, problem ? mark(problemLevel(problem), name) : name), streams.map(({ stream }) => stream).join(", ") || "–", sum("members"), sum("viewers"), edges.map(({ edge }) => edge).join(", ")],
      };
    }),
  }),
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
  changes: ({ overrides, now }) => ({
    columns: ["what", "who", "why", "when", ""],
    rows: overrides.map((set) => ({
      text: `${set.target} ${set.owner} ${set.reason}`,
      cells: [
        h("span", {}, mark("asked", effect(set)), ` ${set.target}`), set.owner, set.reason,
        `${clock(set.since_ms, now)} – ${set.until_ms === null ? t("forever") : clock(set.until_ms, now)}`,
        takeBack(set.target, set.kind) && h("button", { type: "button", "data-back": set.target }, t("do.back")),
      ],
    })),
  }),
  events: ({ events, now }, isAll) => ({
    columns: ["when", "what"],
    rows: joined(events.filter((event) => isAll || !isRoutine(event))).map((event) => {
      const text = describe(event);
      return { text, cells: [time(event.at_ms, now), mark(levelOf(event), text)] };
    }),
  }),
};

/** The worst first; otherwise as they are. */
function sorted<T extends { level: Level }>(items: T[]): T[] {
  return [...items].sort((a, b) => ORDER.indexOf(a.level) - ORDER.indexOf(b.level));
}
