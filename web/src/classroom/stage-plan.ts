// Which streams of a room are shown, in which order, and how each one comes here. Pure.

import type { Transport } from "../../client/src/index";
import { screenOf, streamOf, type Stage } from "../../client/src/classroom";
import type { StreamInfo, TrackInfo } from "./api";
import { isOfGroup, screenIn, streamIn } from "./breakout";

/** The most speakers at once. Screens and the programme come on top, up to the same number. */
export const MAX_TILES = 12;
/** Most pictures over HTTP/1.1 at once: browsers hold six connections to a host, and the page needs two. */
const MAX_OVER_HTTP = 4;
/** How long a stream may still be listed after its member has left the stage, in ms. */
export const LEAVING_MS = 10_000;

export interface Tile {
  stream: string;
  /** Whose it is; null for a programme, which comes from an encoder. */
  member: string | null;
  name: string;
  isScreen: boolean;
  /** Whether it is published now; else the member is still to come. */
  isLive: boolean;
  isMine: boolean;
  /** How it is watched, best first. */
  transports: Transport[];
  /** Whether it is wanted over WebRTC, which cannot play it. */
  isDelayed: boolean;
}

export interface Situation {
  /** The streams that are published. */
  streams: readonly string[];
  /** Those whose video WebRTC cannot play. An edge does not refuse viewers who come before it knows that. */
  notForWebrtc: readonly string[];
  /** Those that the audience too watches over WebRTC, because their video is black in MP4 and HLS. */
  onlyForWebrtc: readonly string[];
  /** The number of the breakout room that this page is in; 0: the main room. */
  group: number;
  /** Members on stage, the first one first; in a breakout room, those who publish there. */
  stage: readonly { member: string; stage: Stage }[];
  /** The programme that the user chose, if any. */
  programme: string | null;
  /** Whether a member is in the room. */
  isHere(member: string): boolean;
  /** The names of this page's member. */
  me: readonly string[];
  /** Whether this page publishes: then it hears the others with the least delay. */
  isPublishing: boolean;
  /** How it watches while it is not on stage. */
  audience: Transport;
  /** Whether all requests to an edge share one connection, as over HTTPS. */
  isMultiplexed: boolean;
  nameOf(member: string): string;
}

export function tilesOf({ streams, notForWebrtc, onlyForWebrtc, group, stage, programme, isHere, me, isPublishing, audience, isMultiplexed, nameOf }: Situation): Tile[] {
  const programmes = group > 0 ? [] : programmesOf(streams, stage);
  const shown = programmes.find((stream) => stream === programme) ?? programmes[0];
  const tiles: Omit<Tile, "transports" | "isDelayed">[] = [];
  // Screens come first: they hold text.
  for (const { member, stage: { name } } of stage) {
    if (streams.includes(screenIn(member, group))) tiles.push({ stream: screenIn(member, group), member, name: name ?? nameOf(member), isScreen: true, isLive: true, isMine: me.includes(member) });
  }
  if (shown !== undefined) tiles.push({ stream: shown, member: null, name: nameOf(shown), isScreen: false, isLive: true, isMine: false });
  const limit = MAX_TILES + Math.min(tiles.length, MAX_TILES);
  for (const { member, stage: { name, audio } } of stage) {
    const isLive = streams.includes(streamIn(member, group));
    // Who was called and has left, or is muted and sends nothing, takes no place.
    if (isLive || (isHere(member) && (audio !== false || me.includes(member)))) tiles.push({ stream: streamIn(member, group), member, name: name ?? nameOf(member), isScreen: false, isLive, isMine: me.includes(member) });
  }
  // Who is called hears the question in time, before the camera is on.
  const best = isPublishing || group > 0 || stage.some(({ member }) => me.includes(member)) ? "webrtc" : audience;
  return tiles.slice(0, limit).map((tile, i) => {
    const transports = transportsOf(i, onlyForWebrtc.includes(tile.stream) ? "webrtc" : best, isMultiplexed);
    const isDelayed = transports[0] === "webrtc" && notForWebrtc.includes(tile.stream);
    return { ...tile, isDelayed, transports: isDelayed ? ["mp4", "hls"] : transports };
  });
}

/** The streams whose codec decides the transport, because no edge transcodes them. `via`: the link's parameter. */
export function codecLimits(streams: readonly StreamInfo[], via: string | null): Pick<Situation, "notForWebrtc" | "onlyForWebrtc"> {
  const untranscoded = streams.filter(({ renditions }) => !renditions?.some(({ name }) => name === "h264"));
  const withVideo = (matches: (track: TrackInfo) => boolean) => (
    untranscoded.filter(({ tracks }) => tracks.some((track) => track.kind === "video" && matches(track))).map(({ stream }) => stream));
  return {
    notForWebrtc: withVideo(({ codec, b_frames }) => b_frames || !/^(avc1|vp08)/.test(codec)),
    onlyForWebrtc: via === "mp4" || via === "hls" ? [] : withVideo(({ codec }) => codec.startsWith("vp08")),
  };
}

/** Streams that belong to nobody on stage: one of them is shown at a time. */
export function programmesOf(streams: readonly string[], stage: Situation["stage"]): string[] {
  const theirs = streamsOf(stage);
  return streams.filter((stream) => !theirs.includes(stream) && !isOfGroup(stream));
}

/** The stage with these members too, who cannot announce themselves without the room's log. */
export function withSpeakers(stage: Situation["stage"], members: readonly string[]): Situation["stage"] {
  const missing = members.filter((member) => stage.every((other) => other.member !== member));
  return [...stage, ...missing.map((member) => ({ member, stage: { audio: true, video: true } }))];
}

/** The members who publish both a camera and a screen. As programmes, only one of the two would be shown. */
export function presentersOf(streams: readonly string[]): string[] {
  return streams.filter((stream) => !isOfGroup(stream)).flatMap((stream) => {
    try {
      const member = decodeURIComponent(stream.replaceAll("~", "%"));
      return streams.includes(screenOf(member)) ? [member] : [];
    } catch {
      return [];
    }
  });
}

const streamsOf = (stage: Situation["stage"]) => stage.flatMap(({ member }) => [streamOf(member), screenOf(member)]);

/** A stream ends a moment after its member has left the stage. Meanwhile it must not count as a programme, and replace the lesson. */
export class Leavers {
  /** When each stream last belonged to somebody on stage. */
  private readonly seen = new Map<string, number>();

  /** The streams but for those of members who have just left. */
  without(now: number, streams: readonly string[], stage: Situation["stage"]): string[] {
    const theirs = streamsOf(stage);
    for (const stream of theirs) this.seen.set(stream, now);
    for (const [stream, at] of this.seen) if (now - at >= LEAVING_MS) this.seen.delete(stream);
    return streams.filter((stream) => theirs.includes(stream) || !this.seen.has(stream));
  }
}

function transportsOf(at: number, best: Transport, isMultiplexed: boolean): Transport[] {
  if (best === "webrtc") return ["webrtc", "mp4", "hls"];
  // All of them if possible: an answer over WebRTC would be heard before its question over HLS.
  if (best === "hls" && (isMultiplexed || at < MAX_OVER_HTTP)) return ["hls", "mp4", "webrtc"];
  return at < MAX_OVER_HTTP ? ["mp4", "hls", "webrtc"] : ["webrtc"];
}

/** The largest width at which this many pictures of 16:9 fit beside and below each other, with a gap between them. */
export function tileWidth(tiles: number, width: number, height: number, gap: number): number {
  let best = 0;
  for (let columns = 1; columns <= tiles; columns++) {
    const rows = Math.ceil(tiles / columns);
    const [byWidth, byHeight] = [(width - gap * (columns - 1)) / columns, (height - gap * (rows - 1)) / rows * 16 / 9];
    best = Math.max(best, Math.min(byWidth, byHeight));
  }
  return Math.floor(best);
}
