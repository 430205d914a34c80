// How somebody watches who is not on stage. Pure.

import type { Transport } from "../../client/src/index";

/** From this many members on a class watches by low-latency HLS: files that caches can carry, a second and a half later. */
export const LARGE_CLASS = 200;
/** It leaves HLS only below this many, since each change repeats or skips a moment. */
export const SMALL_CLASS = 100;

export interface Seat {
  /** The link's parameter `via`. */
  via: string | null;
  /** How many are in the room; 0: not known now. */
  members: number;
  /** A teacher answers those on stage, also when an encoder sends her picture. */
  isTeacher: boolean;
  /** The room sent newcomers to its CDN when this user came. */
  cdn?: boolean;
  /** Peers share only HLS segments. */
  hasP2p: boolean;
  /** The edge had CPU time for WebRTC when this user came. */
  prefersWebrtc?: boolean;
}

export function audienceTransport({ via, members, isTeacher, cdn, hasP2p, prefersWebrtc }: Seat, before: Transport): Transport {
  if (via === "hls" || via === "mp4" || via === "webrtc") return via;
  if (isTeacher) return "mp4";
  if (cdn || hasP2p || members >= LARGE_CLASS) return "hls";
  if (before === "hls" && (members === 0 || members >= SMALL_CLASS)) return "hls";
  return prefersWebrtc ? "webrtc" : "mp4";
}

/** A script that arrives at this bit/s, in spite of TCP's slow start, leaves room for a camera's main video. */
const FAST_LINK = 2_000_000;

/** Whether the download of the page's script has not shown a fast link. A cached one shows nothing, and counts as fast. */
export function seemsSlow(page: Pick<PerformanceResourceTiming, "encodedBodySize" | "responseStart" | "responseEnd"> | undefined): boolean {
  return page !== undefined && page.encodedBodySize > 0 && 8_000 * page.encodedBodySize < FAST_LINK * (page.responseEnd - page.responseStart);
}
