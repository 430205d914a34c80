// Requests to edges and, with an admin token, to the controller.

import { followEvents, get } from "../shared/http";
import type { Hop, Switch } from "./path";

export interface EdgeInfo {
  id: string; region: string; country: string; city: string;
  lat: number; lon: number; http: string; rtmp: string;
  /** It has answered the request for the list. */
  current?: boolean;
  /** It is in the user's own network. */
  local?: boolean;
}
export interface TrackInfo { name: string; kind: string; codec: string; b_frames?: boolean }
export interface StreamInfo {
  stream: string; origin: string; generation: string;
  tracks: TrackInfo[]; renditions?: TrackInfo[]; viewers: number; path: Hop[] | null;
}
export interface RoomInfo {
  room: string; edge: string; region: string; streams: StreamInfo[]; members: number;
  /** The booked class that is running or comes next. An edge of the previous release omits both. */
  class?: { id: string; title: string } | null;
  next_class_is_due?: boolean;
  /** The ID of the recording in progress. */
  recording: string | null;
  /** No edge is known to record it now, or one of its streams. */
  recording_interrupted: boolean;
  /** Newcomers get HLS from the room's CDN. */
  cdn: boolean;
  p2p: boolean;
  prefers_webrtc: boolean;
}
export interface NodeInfo { id: string; role: string; region: string; lat: number; lon: number; up: boolean }
export interface LinkInfo { from: string; to: string; up: boolean; rtt_ms: number | null }
export interface Topology { nodes: NodeInfo[]; links: LinkInfo[] }

/** The user's token, if the page's address has one; open rooms need none. */
export const userToken = new URLSearchParams(location.search).get("token");
/** The token of a share, with which the page only replays. */
export const share = new URLSearchParams(location.search).get("share");
export const withToken = (url: string) =>
  userToken ? `${url}${url.includes("?") ? "&" : "?"}token=${encodeURIComponent(userToken)}` : url;

export const edgesUrl = (base: string) => `${base}/edges`;
export const bestEdgesUrl = (base: string, name: string) => withToken(`${base}/go/edges/${encodeURIComponent(name)}`);
export const roomUrl = (base: string, name: string) => withToken(`${base}/rooms/${encodeURIComponent(name)}`);

export const edges = (base: string) => get<EdgeInfo[]>(edgesUrl(base));
export const room = (base: string, name: string) => get<RoomInfo>(roomUrl(base, name));
/** Calls `onRoom` with the room now and after each change, and `onError` when the connection breaks. The caller closes it. */
export function roomEvents(base: string, name: string, onRoom: (room: RoomInfo) => void, onError: () => void): EventSource {
  const events = new EventSource(withToken(`${base}/rooms/${encodeURIComponent(name)}/events`));
  events.addEventListener("room", ({ data }: MessageEvent<string>) => onRoom(JSON.parse(data) as RoomInfo));
  events.onerror = onError;
  return events;
}

/** Calls `onSwitch` for each route switch that the controller reports, until the response ends. */
export const switches = (token: string, onSwitch: (it: Switch) => void) =>
  followEvents<{ t: string } & Switch>("api/v1/events", token, (event) => { if (event.t === "route_switched") onSwitch(event); });

export const topology = (token: string) => get<Topology>("api/v1/topology", token);
export const rooms = (token: string) => get<{ room: string; tenant?: string }[]>("api/v1/rooms", token);
