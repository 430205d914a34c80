// Takes the place of hls.js's own requests, which know one edge only.

import type { HlsConfig, Loader, LoaderCallbacks, LoaderConfiguration, LoaderContext, LoaderStats } from "hls.js";
import { after, type Cancel } from "../timers.js";
import type { HlsEdges } from "./hls-edges.js";

/** Where hls.js believes the files to be, whichever edge has them. Nothing is requested there (RFC 6761 §6.4). */
export const FOLDER = "https://edge.invalid/";

/** The class of which hls.js makes one for each request. */
export function loaderOf(edges: HlsEdges): HlsConfig["loader"] {
  return class implements Loader<LoaderContext> {
    context: LoaderContext | null = null;
    stats: LoaderStats = {
      aborted: false, loaded: 0, retry: 0, total: 0, chunkCount: 0, bwEstimate: 0,
      loading: { start: 0, first: 0, end: 0 }, parsing: { start: 0, end: 0 }, buffering: { start: 0, first: 0, end: 0 },
    };
    /** Null once hls.js has been told how it ended. */
    private callbacks: LoaderCallbacks<LoaderContext> | null = null;
    private readonly request = new AbortController();
    private cancelTimeout: Cancel | undefined;
    private age = 0;

    load(context: LoaderContext, { loadPolicy }: LoaderConfiguration, callbacks: LoaderCallbacks<LoaderContext>): void {
      const { stats } = this;
      this.context = context;
      this.callbacks = callbacks;
      stats.loading.start = performance.now();
      this.cancelTimeout = after(loadPolicy.maxLoadTimeMs, () => this.end()?.onTimeout(stats, context, null));
      const fail = (code: number, text: string) => this.end()?.onError({ code, text }, context, null, stats);
      edges.get(context.url.slice(FOLDER.length), this.request.signal).then(({ status, body, age }) => {
        if (status !== 200) return fail(status, new TextDecoder().decode(body) || "no edge is reachable");
        this.age = age;
        stats.loading.first = stats.loading.end = performance.now();
        stats.loaded = stats.total = body.byteLength;
        const data = context.responseType === "arraybuffer" ? body : new TextDecoder().decode(body);
        this.callbacks?.onProgress?.(stats, context, data, null);
        this.end()?.onSuccess({ url: context.url, data, code: status }, stats, context, null);
      }, (error: Error) => fail(0, error.message));
    }

    getCacheAge(): number { return this.age; }

    abort(): void {
      if (!this.callbacks || !this.context) return;
      this.stats.aborted = true;
      this.end()?.onAbort?.(this.stats, this.context, null);
    }

    destroy(): void { this.end(); }

    private end(): LoaderCallbacks<LoaderContext> | null {
      const { callbacks } = this;
      this.callbacks = null;
      this.cancelTimeout?.();
      this.request.abort();
      return callbacks;
    }
  };
}
