// How well students' players have done, from the edges' counts. Pure.

import type { Node } from "./api";
import { percent } from "./text";

const TRANSPORTS: Record<string, string> = { webrtc: "WebRTC", mp4: "MP4", hls: "HLS" };

interface Edge { region: string; status?: Node["status"] }

/** `smooth` and `fast`: the shares of views without a stall, and of those that started within 1 s. */
export interface Playback { name: string; views: number; smooth: number; fast: number }

/** Sums the views to which `nameOf` gives the same name. The least smooth come first. */
export function playback(nodes: Edge[], nameOf: (region: string, transport: string) => string): Playback[] {
  const all = nodes.flatMap(({ region, status }) => (status?.views ?? []).map((it) => ({ ...it, name: nameOf(region, it.transport) })));
  return [...new Set(all.map(({ name }) => name))].map((name) => {
    const sum = (key: "views" | "fast_starts" | "stalled") => all.reduce((total, it) => total + (it.name === name ? it[key] : 0), 0);
    const views = sum("views");
    return { name, views, smooth: Math.max(0, 1 - sum("stalled") / views), fast: sum("fast_starts") / views };
  }).filter(({ views }) => views > 0).sort((a, b) => a.smooth - b.smooth);
}

/** The table's cells: region, transport, views and both shares. */
export function playbackRows(nodes: Edge[]): string[][] {
  return playback(nodes, (region, transport) => `${region}\t${TRANSPORTS[transport] ?? transport}`)
    .map(({ name, views, smooth, fast }) => [...name.split("\t"), String(views), percent(smooth), percent(fast)]);
}
