// The script /scripts/p2p.js: hls.js with p2p-media-loader, which decides what comes from peers and what over HTTP.

import type Hls from "hls.js";
import type { HlsConfig } from "hls.js";
import { HlsJsP2PEngine } from "p2p-media-loader-hlsjs";
import type { CreateP2pPlayer } from "../../client/src/media/p2p";
import { withPlainPlaylists } from "./playlist";
import { Segments } from "./segments";

/** How far behind the newest segment a viewer plays, in target durations. Playlists list eight. */
const HOLD_BACK = 6;
/**
 * A segment that no peer has delivered this many target durations before it plays is loaded over HTTP. The library lets
 * one viewer load it at once, and others shortly before this time.
 */
const HTTP_DEADLINE = 2;
/** The speed at which a viewer falls back to `HOLD_BACK`, if it joined a stream that was not that long yet. */
const SLOW_RATE = 0.9;
/** Not a limit on a live stream: the player takes each segment as soon as it is here. In seconds. */
const MAX_BUFFER = 60;
/** The library sees a download only when it is complete. Before this, the request has failed over to other edges. */
const HTTP_TIMEOUT_MS = 20_000;

const createPlayer: CreateP2pPlayer = (Library, config, source) => {
  const segments = new Segments(source);
  const engine = new HlsJsP2PEngine({
    core: {
      // The library passes it on to `tracker-client.ts`, which needs a new URL for each connection.
      announceTrackers: [source.tracker as unknown as string],
      // The edge keeps streams apart.
      swarmId: "longspan",
      httpFirstByteTimeoutMs: HTTP_TIMEOUT_MS,
      httpRequestSetup: (url, _, signal = new AbortController().signal) => segments.download(url, signal),
      validateP2PSegment: (url, _, data) => segments.verify(url, data),
    },
  });
  const hls = new Library({
    ...config,
    ...engine.getConfigForHlsJs() as Partial<HlsConfig>,
    loader: withPlainPlaylists(config.loader),
    liveSyncDurationCount: HOLD_BACK,
    maxBufferLength: MAX_BUFFER,
  });
  engine.bindHls(hls);
  hls.on(Library.Events.LEVEL_UPDATED, (_, { details: { targetduration } }) => {
    engine.applyDynamicConfig({ core: { urgentBufferThreshold: HTTP_DEADLINE * targetduration } });
    keepBehind(hls, targetduration);
  });
  return hls;
};

/** Nearer to the newest segment there is no time to wait for peers. */
function keepBehind({ media, latency }: Hls, targetDuration: number): void {
  if (!media || media.played.length === 0) return;
  const wanted = media.playbackRate < 1 ? HOLD_BACK - 0.5 : HOLD_BACK - 1;
  media.playbackRate = latency < wanted * targetDuration ? SLOW_RATE : 1;
}

const LongspanP2p: CreateP2pPlayer = (...args) => {
  try {
    return createPlayer(...args);
  } catch {
    return null;
  }
};
Object.assign(globalThis, { LongspanP2p });
