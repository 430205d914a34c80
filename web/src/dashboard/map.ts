// The map: land, the nodes of each region as dots, and the links between regions and within them.

import { h, svg, update } from "../shared/dom";
import { worst, type KnownNode, type Pair } from "./health";
import { DOT, layout, type Cluster, type Layout } from "./layout";
import { t } from "./text";
import type { View } from "./view";

declare const LAND_PATH: string;

/** With more lines than this, those that are well are drawn faintly. */
const MANY = 40;

/** The least width of the map for each region, in pixels; a narrow screen scrolls. */
const REGION_WIDTH = 36;
const MAX_WIDTH = 720;

interface Line { from: string; to: string; pairs: Pair[] }

export class WorldMap {
  private size: [number, number] = [0, 0];
  private placed: { key: string; layout: Layout } | null = null;

  constructor(private readonly drawing: SVGSVGElement, private readonly legend: HTMLElement, resized: () => void) {
    new ResizeObserver(() => {
      this.size = [drawing.clientWidth, drawing.clientHeight];
      resized();
    }).observe(drawing);
  }

  show(view: View): void {
    const regions = new Set(view.nodes.map(({ region }) => region)).size;
    this.drawing.style.minWidth = `${Math.min(MAX_WIDTH, regions * REGION_WIDTH)}px`;
    const [width, height] = this.size;
    if (width === 0) return;
    const { clusters, scale, left, top } = this.layout(view.nodes, width, height);
    this.drawing.setAttribute("viewBox", `0 0 ${width} ${height}`);
    this.drawing.setAttribute("aria-label", t("mapLabel", clusters.length));
    // The second copy is east of the first: a backbone may cross the end of the map.
    const land = [0, 360].map((east) => svg("path", { class: "land", d: LAND_PATH, transform: `translate(${left + east * scale} ${top}) scale(${scale})` }));
    const nodes = new Map(view.nodes.map((node) => [node.id, node]));
    update(this.drawing, [
      svg("g", {}, ...land),
      svg("g", {}, ...this.between(clusters, nodes, view)),
      svg("g", {}, ...this.inside(clusters, nodes, view)),
      svg("g", {}, ...paths(clusters, view)),
      svg("g", {}, ...clusters.flatMap((cluster) => this.cluster(cluster, nodes, view))),
    ]);
    update(this.legend, (["ok", "asked", "warn", "bad"] as const).map((level) => h("span", { class: `state ${level}` }, t(`legend.${level}`))));
  }

  private layout(nodes: KnownNode[], width: number, height: number): Layout {
    const sites = nodes.map(({ id, region, lat, lon, role }) => ({ id, region, lat, lon, isRelay: role === "relay" }));
    const key = JSON.stringify([sites, width, height]);
    if (this.placed?.key !== key) this.placed = { key, layout: layout(sites, width, height) };
    return this.placed.layout;
  }

  /** One line for all links between two regions, as bad as the worst of them; the bad ones on top. */
  private between(clusters: Cluster[], nodes: Map<string, KnownNode>, view: View): SVGElement[] {
    const lines = new Map<string, Line>();
    for (const pair of view.pairs) {
      const regions = [pair.a, pair.b].map((id) => nodes.get(id)!.region).sort();
      if (regions[0] === regions[1]) continue;
      const key = regions.join("/");
      const line = lines.get(key) ?? { from: regions[0]!, to: regions[1]!, pairs: [] };
      line.pairs.push(pair);
      lines.set(key, line);
    }
    const at = new Map(clusters.map((cluster) => [cluster.region, cluster]));
    const levels = ["ok", "asked", "warn", "bad"];
    this.drawing.classList.toggle("many", lines.size > MANY);
    return [...lines].map(([key, { from, to, pairs }]) => {
      const only = pairs.length === 1 ? pairs[0]! : null;
      const selection = only ? `link/${only.a}/${only.b}` : `regions/${key}`;
      return { level: worst(pairs.map(({ level }) => level)), selection, isCut: pairs.some(({ links }) => links.some(({ up }) => !up)), d: curve(at.get(from)!, at.get(to)!), name: only ? `${only.a} – ${only.b}` : `${from} – ${to}` };
    }).sort((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level)).map(({ level, selection, isCut, d, name }) => (
      svg("g", { class: `link ${level}${isCut ? " cut" : ""}${view.selection === selection ? " on" : ""}`, "data-select": selection },
        svg("title", {}, name), svg("path", { class: "hit", d }), svg("path", { d }))));
  }

  private inside(clusters: Cluster[], nodes: Map<string, KnownNode>, view: View): SVGElement[] {
    const dots = new Map(clusters.flatMap(({ dots }) => dots.map((dot) => [dot.id, dot])));
    const here = view.pairs.filter(({ a, b }) => nodes.get(a)!.region === nodes.get(b)!.region);
    return here.map(({ a, b, level }) => {
      const [from, to] = [dots.get(a)!, dots.get(b)!];
      return svg("path", { class: `inside ${level}`, d: `M${from.x},${from.y} L${to.x},${to.y}` });
    });
  }

  private cluster({ region, dots, label }: Cluster, nodes: Map<string, KnownNode>, view: View): SVGElement[] {
    const marks = dots.map(({ id, x, y }) => {
      const { level, role, state, lost_ms } = nodes.get(id)!;
      const selection = `node/${id}`;
      const shape = role === "relay"
        ? svg("circle", { cx: x, cy: y, r: DOT })
        : svg("rect", { x: x - DOT + 1, y: y - DOT + 1, width: 2 * DOT - 2, height: 2 * DOT - 2 });
      return svg("g", { class: `node ${level}${lost_ms === undefined ? "" : " lost"}${view.selection === selection ? " on" : ""}`, "data-select": selection },
        svg("title", {}, `${id}: ${t(`state.${state}`)}`), svg("circle", { class: "hit", cx: x, cy: y, r: DOT + 3 }), shape);
    });
    return [...marks, svg("text", { x: label.x, y: label.y, "text-anchor": label.anchor }, region)];
  }
}

/** The paths of the chosen room's streams, over the links. */
function paths(clusters: Cluster[], view: View): SVGElement[] {
  const regionOf = new Map(view.nodes.map(({ id, region }) => [id, region]));
  const at = new Map(clusters.map((cluster) => [cluster.region, cluster]));
  const hops = new Set<string>();
  for (const edge of view.trace?.streams.filter(({ stream }) => !stream.startsWith("@")).flatMap(({ edges }) => edges) ?? []) {
    const nodes = edge.actual[0]?.nodes ?? edge.table;
    nodes.slice(1).forEach((node, i) => {
      const [from, to] = [regionOf.get(nodes[i]!), regionOf.get(node)];
      if (from && to && from !== to) hops.add(`${from}/${to}`);
    });
  }
  return [...hops].map((hop) => {
    const [from, to] = hop.split("/").map((region) => at.get(region)!) as [Cluster, Cluster];
    return svg("path", { class: "flow", d: curve(from, to) });
  });
}

/** A slight curve between two regions, the same in both directions. */
function curve(from: Cluster, to: Cluster): string {
  if (from.region > to.region) {
    const back = bend(to, from);
    return `M${from.x},${from.y} Q${back} ${to.x},${to.y}`;
  }
  return `M${from.x},${from.y} Q${bend(from, to)} ${to.x},${to.y}`;
}
const bend = (a: Cluster, b: Cluster) => `${(a.x + b.x) / 2 - (b.y - a.y) * 0.1},${(a.y + b.y) / 2 + (b.x - a.x) * 0.1}`;
