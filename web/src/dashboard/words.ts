// Overrides and events in words. Pure.

import type { Event, HopNets, Override } from "./api";
import type { Level } from "./health";
import { said } from "./sentences";
import { fill, hasText, t } from "./text";

/** An override's effect, such as "Cost + 500 ms". */
export function effect(set: Partial<Override>): string {
  switch (set.kind) {
    case "cost_added": return t("kind.cost_added", (set.added_us ?? 0) / 1_000);
    case "cost_factor": return t("kind.cost_factor", set.factor ?? 1);
    case "price": return t("kind.price", set.price ?? 0);
    case "pin": return t("kind.pin", [...set.nodes ?? []].reverse().join(" → "));
    case "cordon": case "drain": return t(`kind.${set.kind}`);
    // A newer controller may know more.
    default: return String(set.kind);
  }
}

export const withNet = (name: string, net = "internet") => (net === "internet" ? name : `${name} (${net})`);

/** A path in the direction of frames: "a → b (line) → c" if a sends to b over `line`. */
export function arrows(nodes: string[], nets: HopNets = {}): string {
  const senders = new Map(Object.entries(nets));
  return nodes.map((node, i) => withNet(node, senders.get(nodes[i - 1] ?? ""))).join(" → ") || t("noPath");
}

/** The request that takes an override back; null if the target is of an unknown kind. */
export function takeBack(target: string, kind: Override["kind"]): { path: string[]; body: object } | null {
  const node = /^node (\S+)$/.exec(target);
  if (node) return { path: ["nodes", node[1]!, kind === "drain" ? "undrain" : "uncordon"], body: {} };
  const region = /^region (\S+)$/.exec(target);
  if (region) return takeBack(`node region:${region[1]}`, kind);
  const link = /^(cost of |price of |)link from (\S+) to (\S+?)(?: over (\S+))?$/.exec(target);
  if (link) {
    const verb = { "cost of ": "cost", "price of ": "price", "": "uncordon" }[link[1]!]!;
    return { path: ["links", link[2]!, link[3]!, verb], body: link[4] ? { net: link[4] } : {} };
  }
  const pin = /^path from (\S+) to (\S+)$/.exec(target);
  return pin && { path: ["routes", "unpin"], body: { from: pin[1], to: pin[2] } };
}

const BAD = ["store_lost", "node_gone", "link_down"];
const WARN = ["node_left", "table_refused", "room_move_failed", "groups_refused", "disk_refused", "lagged", "era_raised"];
/** They follow from others, or are what a school does all day. */
const ROUTINE = ["tables_pushed", "stream_claimed", "stream_ended"];

export const isRoutine = (event: { t: string }) => ROUTINE.includes(event.t);
const losesPath = (event: Record<string, unknown>) => Array.isArray(event.after) && event.after.length === 0;

export function levelOf(event: { t: string } & Record<string, unknown>): Level {
  if (["route_switched", "routes_switched"].includes(event.t) && losesPath(event)) return "bad";
  return BAD.includes(event.t) ? "bad" : WARN.includes(event.t) ? "warn" : event.t.startsWith("override") ? "asked" : "ok";
}

/** An event or audit record as a sentence. One of an unknown kind is shown with its fields. */
export function describe(event: { t: string } & Record<string, unknown>): string {
  const values: Record<string, unknown> = { ...event };
  let key = `event.${event.t}`;
  for (const name of ["target", "reason"]) if (typeof event[name] === "string") values[name] = said(event[name]);
  if (event.t === "override_set") values.kind = effect(event.what as Partial<Override>);
  if (event.t === "link_down" || event.t === "link_up") values.to = withNet(String(event.to), event.net as string);
  if (event.t === "route_switched") {
    // Routes lead from the receiver to the origin, frames the other way.
    const after = event.after as string[];
    if (after.length === 0) key = "event.route_lost";
    const nets = (event.after_nets ?? {}) as Record<string, string>;
    values.after = [...after].reverse().map((node) => withNet(node, nets[node])).concat(String(event.from)).join(" → ");
    if (event.is_audio && after.length > 0) key = "event.audio_switched";
  }
  if (event.t === "changed" && event.reason) return `${fill("event.changed", values)}: ${event.reason}`;
  if (hasText(key)) return fill(key, values);
  const fields = Object.entries(event).filter(([name]) => !["t", "at_ms", "v"].includes(name));
  return `${event.t.replaceAll("_", " ")} ${fields.map(([name, value]) => `${name}: ${typeof value === "object" ? JSON.stringify(value) : value}`).join(", ")}`;
}

/** Changes of paths for the same reason within this time are one line, in ms. */
const TOGETHER_MS = 10_000;

/** Joins changes of many paths at once: one cut link changes dozens. The newest comes first, before and after. */
export function joined(events: Event[]): Event[] {
  const lines: Event[] = [];
  // "the new path is 24.7 ms faster" is one reason, whatever the number.
  const reasonOf = (event: Event) => String(event.reason).replace(/[\d.]+/g, "…");
  for (const event of events) {
    const last = lines.at(-1);
    const isSame = event.t === "route_switched" && (last?.t === event.t || last?.t === "routes_switched")
      && losesPath(last) === losesPath(event) && reasonOf(last) === reasonOf(event) && Math.abs(last.at_ms - event.at_ms) < TOGETHER_MS;
    const rooms = [...new Set([last?.rooms ?? [], event.rooms ?? []].flat())];
    if (isSame) lines[lines.length - 1] = { ...last, t: "routes_switched", rooms, count: Number(last.count ?? 1) + 1, reason: last.reason === event.reason ? event.reason : reasonOf(event) };
    else lines.push(event);
  }
  return lines;
}
