// How the first picture comes here: its path in words, on the map and node by node, its delay, and what was switched.

import { h } from "../shared/dom";
import type { StreamInfo, Topology } from "./api";
import type { Edges } from "./edges";
import { Journal } from "./journal";
import { WorldMap, type Region } from "./map";
import { FADE_MS, History, hopsOf, regionsOf, type Hop } from "./path";
import { city, t } from "./text";

const el = (id: string) => document.getElementById(id)!;

export class Connection {
  readonly journal = new Journal(el("log") as HTMLUListElement);
  topology: Topology | null = null;
  private readonly map = new WorldMap(el("map") as unknown as SVGSVGElement);
  private readonly history = new History();
  /** Edge and stream of the path that is drawn. */
  private source = "";
  private changed: { hops: string[]; at: number } = { hops: [], at: 0 };
  private path: Hop[] = [];
  private endToEndMs: number | null = null;

  constructor(private readonly edges: Edges) {}

  delay(endToEndMs: number | null, bufferMs: number): void {
    this.endToEndMs = endToEndMs;
    el("delay").textContent = endToEndMs === null ? "–" : `${Math.round(endToEndMs)} ms`;
    if (endToEndMs !== null) el("delay").dataset.ms = String(Math.round(endToEndMs));
    el("buffer").textContent = `${Math.round(bufferMs)} ms`;
  }

  /** The stream as an edge describes it, which is the one in use. */
  show(edge: string, stream: StreamInfo): void {
    const source = `${edge} ${stream.stream}`;
    if (el("generation").textContent !== stream.generation) {
      if (this.source === source) this.journal.note(t("newOrigin", stream.origin, stream.generation));
      el("generation").textContent = stream.generation;
    }
    const path = stream.path ?? [];
    const now = Date.now();
    const change = this.history.update(now, path);
    if (change) {
      const before = hopsOf(change.before);
      this.changed = { hops: hopsOf(path).filter((hop) => !before.includes(hop)), at: now };
      if (this.source === source) this.journal.path(change);
      setTimeout(() => this.draw(), FADE_MS + 50);
    }
    this.source = source;
    this.path = path;
    this.draw();
  }

  clear(): void {
    this.path = [];
    this.endToEndMs = null;
    this.draw();
  }

  draw(): void {
    const { path } = this;
    const now = Date.now();
    const regions = new Map<string, Region>();
    for (const node of this.topology?.nodes ?? this.edges.all) {
      const known = regions.get(node.region);
      regions.set(node.region, { name: node.region, lat: node.lat, lon: node.lon, up: node.up && (known?.up ?? true) });
    }
    const joined = now - this.changed.at < FADE_MS ? this.changed.hops : [];
    this.map.show({ regions: [...regions.values()], path, left: this.history.fading(now), joined, down: downLinks(this.topology) });
    this.drawNodes();
    const oneWay = pathDelay(this.topology, path);
    // Only operators get the round trips of links.
    el("path-delay").parentElement!.hidden = !this.topology;
    el("path-delay").textContent = oneWay === null ? "–" : `${Math.round(oneWay)} ms`;
    const cities = regionsOf(path).map((region) => city(this.edges.cityOf(region))).join(" → ");
    const delay = this.endToEndMs ?? oneWay;
    const text = !cities ? "–" : delay === null ? cities : t("pathTo", cities, Math.round(delay));
    if (el("route").textContent !== text) el("route").textContent = text;
  }

  private drawNodes(): void {
    const list = el("path");
    const key = JSON.stringify(this.path);
    if (list.dataset.key === key) return;
    const known = new Set([...list.children].map((item) => (item as HTMLElement).dataset.node));
    list.dataset.key = key;
    list.dataset.regions = regionsOf(this.path).join(" ");
    list.replaceChildren(...this.path.map(({ node, region }) => (
      h("li", { "data-region": region, "data-node": node, class: known.size > 0 && !known.has(node) && "new" }, `${region} `, h("small", {}, node)))));
  }
}

/** Pairs of regions whose links are all down. */
function downLinks(topology: Topology | null): string[] {
  if (!topology) return [];
  const region = new Map(topology.nodes.map((node) => [node.id, node.region]));
  const up = new Map<string, boolean>();
  for (const link of topology.links) {
    const [from, to] = [region.get(link.from), region.get(link.to)];
    if (!from || !to || from === to) continue;
    const hop = `${from}>${to}`;
    up.set(hop, link.up || (up.get(hop) ?? false));
  }
  return [...up].filter(([, is]) => !is).map(([hop]) => hop).sort();
}

/** Half the sum of the measured round trips; null if a link was not measured. */
function pathDelay(topology: Topology | null, path: Hop[]): number | null {
  if (!topology || path.length < 2) return null;
  let sum = 0;
  for (let i = 1; i < path.length; i++) {
    const link = topology.links.find(({ from, to }) => from === path[i - 1]!.node && to === path[i]!.node);
    if (link?.rtt_ms == null) return null;
    sum += link.rtt_ms / 2;
  }
  return sum;
}
