// How nodes and links are drawn. Pure.

import type { Link, Node, NodeInfo } from "./api";

/** Well; changed by an operator; worse than it should be; broken. */
export type Level = "ok" | "asked" | "warn" | "bad";
const ORDER: Level[] = ["ok", "asked", "warn", "bad"];
export const worst = (levels: Level[]): Level => ORDER[Math.max(0, ...levels.map((it) => ORDER.indexOf(it)))]!;

export type NodeState = Node["state"] | "gone" | "stopped";
export type LinkState = "up" | "down" | "cordoned" | "lossy" | "congested" | "policed" | "overloaded" | "tcp" | "slow" | "unsteady" | "full";

/** Loss at which streams leave a link. */
const LOSS_BAD = 0.1;
/** A round trip is high when it exceeds the usual one by this share, and by this many ms beside the jitter. */
const SLOW_SHARE = 0.3;
const SLOW_MS = 10;
/** Jitter in ms that players notice: they hold little more than this. */
const UNSTEADY_MS = 100;

/** A node, or the last record of one that is gone. */
export interface KnownNode extends NodeInfo, Partial<Omit<Node, keyof NodeInfo | "state">> {
  state: NodeState;
  level: Level;
  /** When it was lost, Unix ms. */
  lost_ms?: number;
}

const NODE_LEVEL: Record<NodeState, Level> = {
  up: "ok", cordoned: "asked", draining: "asked", drained: "asked", stopped: "asked", revoked: "asked", down: "bad",
  gone: "bad",
};

export function knownNodes(nodes: Node[]): KnownNode[] {
  return nodes.map((node): KnownNode => {
    if (node.down_ms === null || node.state === "revoked") {
      return { ...node, level: refusesTable(node) && node.state === "up" ? "warn" : NODE_LEVEL[node.state] };
    }
    // Whoever drains a node stops it afterwards.
    const state = node.override?.kind === "drain" ? "stopped" : "gone";
    return { ...node, state, level: NODE_LEVEL[state], lost_ms: node.down_ms };
  });
}

/** The node refused the last table that it was sent. An earlier refusal is of no matter. */
const refusesTable = ({ table_sent, table_refused }: Pick<KnownNode, "table_sent" | "table_refused">) => (
  !!table_refused && table_refused[0] === table_sent);

/** What a lost node reported last is out of date. */
const currentStatus = ({ status, state }: KnownNode) => (["down", "gone", "stopped", "revoked"].includes(state) ? null : status);

export function cpuPercent(node: KnownNode): number | null {
  return currentStatus(node)?.cpu_percent ?? null;
}

/** To and from an edge's users. */
export function usersMbps(node: KnownNode): number | null {
  const load = currentStatus(node)?.load;
  return load ? load.bps / 1e6 : null;
}

/** What each node sends on its links. */
export function sentMbps(links: Link[]): Map<string, number> {
  const sums = new Map<string, number>();
  for (const { from, up, neighbours, rate_mbps } of links) if (up && neighbours) sums.set(from, (sums.get(from) ?? 0) + rate_mbps);
  return sums;
}

export function linkState(link: Link): LinkState {
  if (link.overrides.some(({ kind }) => kind === "cordon")) return "cordoned";
  if (!link.up) return "down";
  const { state } = link;
  if (state === "lossy" || state === "congested" || state === "policed") return state;
  if (link.overloaded) return "overloaded";
  if (link.transport === "tcp") return "tcp";
  if (isSlow(link)) return "slow";
  if ((link.jitter_ms ?? 0) >= UNSTEADY_MS) return "unsteady";
  return link.full ? "full" : "up";
}

export function linkLevel(link: Link): Level {
  switch (linkState(link)) {
    case "up": return link.overrides.some(({ kind }) => kind.startsWith("cost")) ? "asked" : "ok";
    case "cordoned": return "asked";
    case "down": return "bad";
    case "lossy": return link.loss! >= LOSS_BAD ? "bad" : "warn";
    default: return "warn";
  }
}

function isSlow({ rtt_ms, usual_rtt_ms, jitter_ms }: Link): boolean {
  if (rtt_ms === null || usual_rtt_ms === null) return false;
  return rtt_ms > usual_rtt_ms + Math.max(usual_rtt_ms * SLOW_SHARE, SLOW_MS + (jitter_ms ?? 0));
}

/** Both directions of a link, over all nets; `a` is before `b` in the alphabet. */
export interface Pair { a: string; b: string; links: Link[]; level: Level }

export const pairKey = (a: string, b: string) => (a < b ? `${a}/${b}` : `${b}/${a}`);

/**
 * The links between nodes that are there. Those to a node that is down or gone are its own fault, and those of
 * former neighbours nobody's.
 */
export function pairs(links: Link[], nodes: KnownNode[]): Pair[] {
  const there = new Set(nodes.filter(({ state }) => !["down", "gone", "stopped", "revoked"].includes(state)).map(({ id }) => id));
  const found = new Map<string, Pair>();
  for (const link of links) {
    if (!link.neighbours || !there.has(link.from) || !there.has(link.to)) continue;
    const key = pairKey(link.from, link.to);
    const [a, b] = key.split("/") as [string, string];
    const pair = found.get(key) ?? { a, b, links: [], level: "ok" };
    pair.links.push(link);
    pair.level = worst([pair.level, linkLevel(link)]);
    found.set(key, pair);
  }
  return [...found.values()].sort((x, y) => x.a.localeCompare(y.a) || x.b.localeCompare(y.b));
}

/** The links of a pair, separately for each net. */
export function byNet({ a, b, links }: Pair): (Pair & { net: string })[] {
  return [...new Set(links.map(({ net }) => net))].sort().map((net) => {
    const same = links.filter((link) => link.net === net);
    return { a, b, net, links: same, level: worst(same.map(linkLevel)) };
  });
}

/** The worst direction of a link: the one that says how the link is. */
export function worstOf(pair: Pair): Link {
  const rank = (link: Link) => ORDER.indexOf(linkLevel(link)) * 1_000 + (link.loss ?? 0) * 100;
  return pair.links.reduce((worst, link) => (rank(link) > rank(worst) ? link : worst));
}
