// Playlists as p2p-media-loader needs them.

import type { HlsConfig, LoaderCallbacks, LoaderConfiguration, LoaderContext } from "hls.js";

/**
 * Without parts, which peers do not share, and without queries: the library knows a segment by its URL, which must not
 * change with the token. Without the offer of delta updates, whose segments the library would number wrongly.
 */
export function plainPlaylist(text: string): string {
  return text.replace(/^#EXT-X-(PART|PART-INF|PRELOAD-HINT|RENDITION-REPORT):.*\n/gm, "").replace(/\?[^"\n]*|,CAN-SKIP-UNTIL=[\d.]+/g, "");
}

export function withPlainPlaylists(Loader: HlsConfig["loader"]): HlsConfig["loader"] {
  return class extends Loader {
    override load(context: LoaderContext, config: LoaderConfiguration, callbacks: LoaderCallbacks<LoaderContext>): void {
      const onSuccess: typeof callbacks.onSuccess = (response, stats, _, details) => {
        if (typeof response.data !== "string") return callbacks.onSuccess(response, stats, context, details);
        // The library knows a playlist by its URL too.
        const url = context.url.replace(/\?.*/, "");
        callbacks.onSuccess({ ...response, url, data: plainPlaylist(response.data) }, stats, context, details);
      };
      super.load(context, config, { ...callbacks, onSuccess });
    }
  };
}
