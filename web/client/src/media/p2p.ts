// Whether a viewer shares HLS segments with peers. The code that does so is a script of its own (`web/src/p2p`).

import type Hls from "hls.js";
import type { HlsConfig } from "hls.js";
import { after } from "../timers.js";

/** After this long without the script, playback starts without peers. */
const SCRIPT_MS = 4_000;

/** What the script needs from a viewer. */
export interface P2pSource {
  /** Fetches one of the stream's files over HTTP, by its name. */
  get(file: string, signal: AbortSignal): Promise<{ status: number; body: ArrayBuffer }>;
  /** The tracker's URL with a current token, after this many failed attempts in a row. */
  tracker(failures: number): Promise<string>;
}

/** What the script provides: it creates a player that also loads from peers, or returns null if it cannot. */
export type CreateP2pPlayer = (Library: typeof Hls, config: Partial<HlsConfig> & Pick<HlsConfig, "loader">, source: P2pSource) => Hls | null;

export interface P2pOptions {
  /** Null: the room has no P2P delivery. */
  load: (() => Promise<unknown> | null) | undefined;
  tracker: P2pSource["tracker"];
}

/** The Network Information API, which only Chromium has. */
interface Connection extends EventTarget { saveData?: boolean; metered?: boolean; type?: string }

export const connection = () => (navigator as { connection?: Connection }).connection;

/** Whether this browser can share segments, and is not known to pay for its traffic. Hashing needs a secure context. */
export function canShare(): boolean {
  const { saveData, metered, type } = connection() ?? {};
  return isSecureContext && "RTCPeerConnection" in globalThis && !saveData && !metered && type !== "cellular";
}

/** Null if the viewer does not share, or if the script does not arrive. */
export function loadP2p({ load }: P2pOptions): Promise<CreateP2pPlayer | null> {
  return new Promise((resolve) => {
    const cancel = after(SCRIPT_MS, () => resolve(null));
    Promise.resolve().then(() => (load && canShare() ? load() : null)).catch(() => null).then((create) => {
      cancel();
      resolve(typeof create === "function" ? create as CreateP2pPlayer : null);
    });
  });
}
