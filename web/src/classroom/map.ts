// The map: land, regions, the stream's path, links that it left recently, and links that are down.
// One unit is one degree.

import { drawnHops, regionsOf, type Hop, type FormerLink } from "./path";

declare const LAND_PATH: string;
const NS = "http://www.w3.org/2000/svg";

export interface Region { name: string; lat: number; lon: number; up: boolean }

export interface Shown {
  regions: Region[];
  path: Hop[];
  /** Links between regions that the path left recently. */
  left: FormerLink[];
  /** Links, as `FROM>TO`, that joined the path recently, and links that are down. */
  joined: string[];
  down: string[];
}

const x = (region: Region) => region.lon + 180;
const y = (region: Region) => 90 - region.lat;

export class WorldMap {
  private regions = new Map<string, Region>();
  private drawn = "";

  constructor(private readonly svg: SVGSVGElement) {}

  show(shown: Shown): void {
    const key = JSON.stringify(shown);
    if (key === this.drawn) return;
    this.drawn = key;
    this.regions = new Map(shown.regions.map((region) => [region.name, region]));
    this.draw(shown);
  }

  private draw({ path, left, joined, down }: Shown): void {
    const on = regionsOf(path);
    const box = this.frame([...on, ...left.flatMap(({ hop }) => hop.split(">"))]);
    this.svg.setAttribute("viewBox", box.join(" "));
    this.svg.setAttribute("preserveAspectRatio", "xMidYMid slice");
    const unit = box[2] / 100;
    const parts: SVGElement[] = [make("path", { class: "land", d: LAND_PATH })];
    const line = (hop: string, attributes: Record<string, string>) => {
      const [from, to] = hop.split(">").map((region) => this.regions.get(region));
      if (from && to) parts.push(make("path", { ...attributes, d: arc(from, to), "data-hop": hop }));
    };
    for (const hop of down) line(hop, { class: "down" });
    // The negative delay continues a fade that was running when the map was drawn again.
    for (const { hop, since } of left) line(hop, { class: "left", style: `animation-delay: ${since - Date.now()}ms` });
    for (const hop of drawnHops(path, this.regions)) line(hop, { class: joined.includes(hop) ? "hop new" : "hop" });
    for (const region of this.regions.values()) {
      const lit = on.includes(region.name);
      parts.push(make("circle", {
        class: `region${lit ? " on" : ""}${region.up ? "" : " lost"}`,
        cx: x(region), cy: y(region), r: unit * (lit ? 1.1 : 0.7),
      }));
      const label = make("text", { x: x(region) + unit * 1.6, y: y(region) + unit, "font-size": unit * 2.8 });
      label.textContent = region.name;
      parts.push(label);
    }
    this.svg.replaceChildren(...parts);
  }

  /** The part of the map that contains these regions (or all) with a margin, 16:9 or wider. */
  private frame(regions: string[]): [number, number, number, number] {
    const on = regions.map((r) => this.regions.get(r)).filter((p) => p !== undefined);
    const shown = on.length > 1 ? on : [...this.regions.values()];
    if (shown.length === 0) return [0, 0, 360, 180];
    const xs = shown.map(x);
    const ys = shown.map(y);
    const centre = [(Math.min(...xs) + Math.max(...xs)) / 2, (Math.min(...ys) + Math.max(...ys)) / 2] as const;
    const height = Math.min(150, Math.max(30, (Math.max(...ys) - Math.min(...ys)) * 1.5, (Math.max(...xs) - Math.min(...xs)) * 1.4 * 9 / 16));
    const width = height * 16 / 9;
    return [centre[0] - width / 2, centre[1] - height / 2, width, height];
  }
}

/** A slight curve, so that the two directions do not overlap. */
function arc(from: Region, to: Region): string {
  const dx = x(to) - x(from);
  const dy = y(to) - y(from);
  return `M${x(from)},${y(from)} q${dx / 2 - dy * 0.12},${dy / 2 + dx * 0.12} ${dx},${dy}`;
}

function make(name: string, attributes: Record<string, string | number>): SVGElement {
  const element = document.createElementNS(NS, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, String(value));
  return element;
}
