// The edges that this page knows, and which of them are best for the user.

import { edgeAt } from "./address";
import type { EdgeInfo } from "./api";

export type KnownEdge = EdgeInfo & { up: boolean };

/** The first call of `localeCompare` loads collation tables, which would delay the first frame. */
const byId = (a: EdgeInfo, b: EdgeInfo) => Number(a.id > b.id) - Number(a.id < b.id);

export class Edges {
  /** All that were ever listed; `up`: listed now. */
  private readonly known = new Map<string, KnownEdge>();

  get all(): KnownEdge[] { return [...this.known.values()].sort(byId); }
  get size(): number { return this.known.size; }
  get(id: string): KnownEdge | undefined { return this.known.get(id); }

  update(listed: (EdgeInfo & { up?: boolean })[]): void {
    for (const edge of this.known.values()) edge.up = false;
    for (const edge of listed) this.known.set(edge.id, { ...edge, up: edge.up ?? true });
  }

  /** The edge at a URL, which may have a path. */
  at(url: string | null): KnownEdge | undefined { return url ? edgeAt(this.all, url) : undefined; }

  /** A region's city; its name if no edge tells one. */
  cityOf(region: string): string { return this.all.find((edge) => edge.region === region)?.city || region; }

  /** The wanted edge first, then by distance from it; those that are down last. */
  byPreference(id: string): KnownEdge[] {
    const wanted = this.known.get(id);
    if (!wanted) return [];
    const others = [...this.known.values()].filter((edge) => edge !== wanted && edge.http);
    others.sort((a, b) => Number(b.up) - Number(a.up) || distance(wanted, a) - distance(wanted, b) || byId(a, b));
    return [wanted, ...others];
  }
}

/** The angle between two places on the globe. */
function distance(from: EdgeInfo, to: EdgeInfo): number {
  const rad = Math.PI / 180;
  const [a, b] = [from.lat * rad, to.lat * rad];
  const cosine = Math.sin(a) * Math.sin(b) + Math.cos(a) * Math.cos(b) * Math.cos((to.lon - from.lon) * rad);
  return Math.acos(Math.min(1, Math.max(-1, cosine)));
}
