// How nodes and links are drawn. Their colours are those of the controller's problems. Pure.

import type { Link, Node, NodeInfo, Problem } from "./api";

/** Well; a note, or changed by an operator; a warning; critical. */
export type Level = "ok" | "asked" | "warn" | "bad";
const ORDER: Level[] = ["ok", "asked", "warn", "bad"];
export const worst = (levels: Level[]): Level => ORDER[Math.max(0, ...levels.map((it) => ORDER.indexOf(it)))]!;

export const problemLevel = ({ severity }: Problem): Level => (severity === "critical" ? "bad" : severity === "info" ? "asked" : "warn");

export type NodeState = Node["state"] | "gone" | "stopped" | "cutOff";
export type LinkState = "up" | "down" | "lossy" | "congested" | "policed" | "overloaded" | "tcp" | "full";

/** A node, or the last record of one that is gone. */
export interface KnownNode extends NodeInfo, Partial<Omit<Node, keyof NodeInfo | "state">> {
  state: NodeState;
  level: Level;
  /** When it was lost, Unix ms. */
  lost_ms?: number;
}

export const isThere = ({ state }: KnownNode): boolean => !["down", "gone", "stopped", "cutOff", "revoked"].includes(state);

export function knownNodes(nodes: Node[], problems: Problem[]): KnownNode[] {
  const ofNodes = problems.filter(({ cause }) => cause === "partition" || cause.startsWith("node_"));
  const regionsOf = ({ nodes: ids }: Problem): string[] => nodes.filter(({ id }) => ids.includes(id)).map(({ region }) => region);
  // A problem names only the first 100 nodes.
  const cutOff = ofNodes.filter(({ cause }) => cause === "partition").map((problem) => ({ problem, regions: new Set(regionsOf(problem)) }))[0];
  return nodes.map((node): KnownNode => {
    const own = ofNodes.find((it) => it.nodes.includes(node.id)) ?? (node.down_ms !== null && cutOff?.regions.has(node.region) ? cutOff.problem : undefined);
    const level = own ? problemLevel(own) : node.state === "up" ? "ok" : "asked";
    if (node.down_ms === null || node.state === "revoked") return { ...node, level };
    // Whoever drains a node stops it afterwards.
    const state = own && own.cause !== "node_down" ? "cutOff" : node.override?.kind === "drain" ? "stopped" : "gone";
    return { ...node, state, level, lost_ms: node.down_ms };
  });
}

/** What a lost node reported last is out of date. */
const currentStatus = (node: KnownNode) => (isThere(node) ? node.status : null);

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
  if (!link.up) return "down";
  const { state } = link;
  if (state === "lossy" || state === "congested" || state === "policed") return state;
  if (link.overloaded) return "overloaded";
  if (link.transport === "tcp") return "tcp";
  return link.full ? "full" : "up";
}

export interface KnownLink extends Link { level: Level }

/** A problem has the figures of its 20 worst links. Further ones between its nodes are faulty themselves. */
function linkLevel(link: Link, problems: Problem[]): Level {
  const isListed = ({ from, to, net }: Problem["links"][number]): boolean => from === link.from && to === link.to && net === link.net;
  const own = problems.find(({ links, nodes }) => links.some(isListed) || (linkState(link) !== "up" && nodes.includes(link.from) && nodes.includes(link.to)));
  return own ? problemLevel(own) : link.overrides.some(({ kind }) => kind !== "price") ? "asked" : "ok";
}

/** Both directions of a link, over all nets; `a` is before `b` in the alphabet. */
export interface Pair { a: string; b: string; links: KnownLink[]; level: Level }

export const pairKey = (a: string, b: string) => (a < b ? `${a}/${b}` : `${b}/${a}`);

/**
 * The links between nodes that are there. Those to a node that is down or gone are its own fault, and those of
 * former neighbours nobody's.
 */
export function pairs(links: Link[], nodes: KnownNode[], problems: Problem[]): Pair[] {
  const ofLinks = problems.filter(({ links }) => links.length > 0);
  const there = new Set(nodes.filter(isThere).map(({ id }) => id));
  const found = new Map<string, Pair>();
  for (const link of links) {
    if (!link.neighbours || !there.has(link.from) || !there.has(link.to)) continue;
    const key = pairKey(link.from, link.to);
    const [a, b] = key.split("/") as [string, string];
    const pair = found.get(key) ?? { a, b, links: [], level: "ok" };
    const level = linkLevel(link, ofLinks);
    pair.links.push({ ...link, level });
    pair.level = worst([pair.level, level]);
    found.set(key, pair);
  }
  return [...found.values()].sort((x, y) => x.a.localeCompare(y.a) || x.b.localeCompare(y.b));
}

/** The links of a pair, separately for each net. */
export function byNet({ a, b, links }: Pair): (Pair & { net: string })[] {
  return [...new Set(links.map(({ net }) => net))].sort().map((net) => {
    const same = links.filter((link) => link.net === net);
    return { a, b, net, links: same, level: worst(same.map(({ level }) => level)) };
  });
}

/** The worst direction of a link: the one that says how the link is. */
export function worstOf(pair: Pair): KnownLink {
  const rank = ({ level, up, loss }: KnownLink) => ORDER.indexOf(level) * 4 + (up ? loss ?? 0 : 2);
  return pair.links.reduce((worst, link) => (rank(link) > rank(worst) ? link : worst));
}
