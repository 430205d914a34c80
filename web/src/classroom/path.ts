// The path of a stream through the regions, and descriptions of its changes. Pure.

import { t } from "./text";

export interface Hop { node: string; region: string }

/** How long a former part of the path stays on the map, in ms. */
export const FADE_MS = 8_000;

export interface Change {
  /** When it was noticed, in Unix ms. */
  at: number;
  before: Hop[];
  after: Hop[];
  /** The change as shown to the user. */
  text: string;
}

/** The regions of a path in order; nodes of the same region in a row count once. */
export function regionsOf(path: Hop[]): string[] {
  return path.map((hop) => hop.region).filter((region, i, all) => region !== all[i - 1]);
}

/** The links between regions of a path, as `FROM>TO`. */
export function hopsOf(path: Hop[]): string[] {
  const regions = regionsOf(path);
  return regions.slice(1).map((region, i) => `${regions[i]}>${region}`);
}

/** The links of a path that a map can draw. They bypass regions without a known location: users only learn those of edges. */
export const drawnHops = (path: Hop[], located: { has(region: string): boolean }) => hopsOf(path.filter(({ region }) => located.has(region)));

/** A link, as `FROM>TO`, that is no longer used, and since when. */
export interface FormerLink { hop: string; since: number }

/** The history of one stream's path. */
export class History {
  private path: Hop[] = [];
  /** When each link was left, by `FROM>TO`. */
  private left = new Map<string, number>();

  /** Updates the path. Returns null if it has not changed, or there was none before. */
  update(at: number, path: Hop[]): Change | null {
    const before = this.path;
    const key = (hops: Hop[]) => hops.map(({ node }) => node).join(">");
    if (path.length === 0 || key(before) === key(path)) return null;
    this.path = path;
    if (before.length === 0) return null;
    for (const hop of hopsOf(before)) this.left.set(hop, at);
    for (const hop of hopsOf(path)) this.left.delete(hop);
    return { at, before, after: path, text: describe(before, path) };
  }

  /** The links that were left less than `FADE_MS` ago. */
  fading(at: number): FormerLink[] {
    for (const [hop, since] of this.left) if (at - since >= FADE_MS) this.left.delete(hop);
    return [...this.left].map(([hop, since]) => ({ hop, since }));
  }
}

/** "Rerouted from cn-shanghai → hk to cn-shanghai → jp-tokyo → hk" */
function describe(before: Hop[], after: Hop[]): string {
  const [was, is] = [hopsOf(before), hopsOf(after)];
  const removed = runs(was.filter((hop) => !is.includes(hop)));
  const added = runs(is.filter((hop) => !was.includes(hop)));
  if (removed.length > 0 && added.length > 0) return t("rerouted", removed.join(", "), added.join(", "));
  const nodes = after.map(({ node }) => node).filter((node) => !before.some((hop) => hop.node === node));
  return t("reroutedVia", nodes.join(", ") || regionsOf(after).join(" → "));
}

/** Joins consecutive links: a>b, b>c becomes a → b → c. */
function runs(hops: string[]): string[] {
  const joined: string[] = [];
  for (const hop of hops) {
    const [from, to] = hop.split(">");
    const last = joined.slice(-1)[0];
    if (last?.endsWith(` → ${from}`)) joined[joined.length - 1] = `${last} → ${to}`;
    else joined.push(`${from} → ${to}`);
  }
  return joined;
}

/** A controller's event that a primary path was switched. */
export interface Switch { at_ms: number; from: string; to: string; before: string[]; after: string[]; reason: string }

/** The most time between the controller's event and the change of the media path, in ms. */
const NEAR_MS = 10_000;

/**
 * The reason for a change: that of the newest switch whose old path has a link that the change
 * left, or whose new path has one that it took.
 */
export function reasonOf(change: Change, switches: Switch[]): string | null {
  const pairs = (nodes: string[]) => nodes.slice(1).map((node, i) => `${nodes[i]}>${node}`);
  const [was, is] = [change.before, change.after].map((path) => pairs(path.map(({ node }) => node))) as [string[], string[]];
  const left = was.filter((pair) => !is.includes(pair));
  const taken = is.filter((pair) => !was.includes(pair));
  const fits = (it: Switch) => {
    const before = [[it.from, ...it.before], [it.to, ...it.before.slice(0, -1).reverse(), it.from]].flatMap(pairs);
    const after = [[it.from, ...it.after], [it.to, ...it.after.slice(0, -1).reverse(), it.from]].flatMap(pairs);
    return Math.abs(it.at_ms - change.at) < NEAR_MS && (left.some((pair) => before.includes(pair)) || taken.some((pair) => after.includes(pair)));
  };
  return switches.filter(fits).slice(-1)[0]?.reason ?? null;
}
