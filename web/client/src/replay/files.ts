// A room's recordings at its edges, and the files of one of them.

import { throwIfAborted } from "../abort.js";
import { LongspanError } from "../error.js";
import type { Token } from "../media/edge-sessions.js";
import { httpOf } from "../media/hls-edges.js";
import { refusal } from "../media/signalling.js";
import { requestTimeout } from "../rtt.js";

export interface RecordingsOptions {
  /** Edge URLs (`https://edge-1.example`) in order of preference. A request fails over to the next one. */
  urls: string[];
  room: string;
  /** The user's JWT, or a function that returns one, called before each request for a link. */
  token?: Token;
  /** The token of a share, in place of the user's. */
  share?: string;
  /** Selects one recording. */
  id?: string;
  /** False: links lead to edges, also if the tenant has a CDN. */
  cdn?: boolean;
}

export interface Recording {
  id: string;
  state: "recording" | "finishing" | "ready" | "failed";
  /** Unix ms. */
  started_ms: number;
  ended_ms: number | null;
  /** The absolute URL of its directory, which needs no token and expires after some hours. */
  url: string;
  /** The URL is that of the tenant's CDN. */
  cdn?: boolean;
  /** Its export, if one was requested. Once ready it is `lesson.mp4` below `url`. */
  export?: { state: "waiting" | "running" | "ready" | "failed"; percent: number; bytes: number; problem: string | null };
}

/** What a share leads to, and what it allows besides the replay. */
export interface Share { title: string | null; download: boolean; chat: boolean; recordings: Recording[] }

/** Time limit for a list, and for the headers of a file. */
const ANSWER_MS = 8_000;
/** Time limit for a whole file. */
const FILE_MS = 60_000;

/** A request that would fail again. */
export class Refused extends LongspanError {}
/** A file that the edge does not have, or cannot read. */
export class Damaged extends LongspanError {}

/** The room's recordings, newest first. Rejects with a `LongspanError`. */
export async function listRecordings(options: RecordingsOptions): Promise<Recording[]> {
  return (await requestList(options)).recordings;
}

/** The same for a share, with its terms. */
export function openShare(options: RecordingsOptions & { share: string }): Promise<Share> {
  return requestList<Share>(options);
}

async function requestList<List extends { recordings: Recording[] }>({ urls, room, token, share, id, cdn }: RecordingsOptions): Promise<List> {
  const path = share ? `shares/${encodeURIComponent(share)}` : `recordings/${encodeURIComponent(room)}`;
  const jwt = typeof token === "function" ? await token() : token;
  const query = new URLSearchParams({ ...(id && { id }), ...(cdn === false && { cdn: "0" }), ...(jwt && { token: jwt }) });
  let failure: LongspanError | undefined;
  for (const edge of urls.map(httpOf)) {
    try {
      const search = query.toString();
      const response = await fetch(`${edge}/${path}${search && `?${search}`}`, { cache: "no-store", signal: requestTimeout(ANSWER_MS) });
      if (response.ok) {
        const list = await response.json() as List;
        return { ...list, recordings: list.recordings.map((it) => ({ ...it, url: new URL(it.url, `${edge}/`).href })) };
      }
      const { status, code, message } = await refusal(response);
      failure = status < 500 && status !== 429 ? new Refused(code, message) : new LongspanError(code, message);
      if (failure instanceof Refused) break;
    } catch (error) {
      failure = new LongspanError("no_answer", `no response from ${edge} (${(error as Error).message})`);
    }
  }
  throw failure ?? new LongspanError("no_answer", "no edge URL was given");
}

/** Reads one recording. It requests a new link when the link expires or its edge fails, and leaves a CDN that fails. */
export class Files {
  /** The recording's directory; "" before the first link. */
  url = "";
  private link: Promise<string> | null = null;
  private usesCdn = false;

  constructor(readonly options: RecordingsOptions) {}

  /** Rejects with `Refused`, `Damaged`, or an error after which the caller should retry. `mayChange` bypasses caches. */
  async get(path: string, signal: AbortSignal, mayChange = false): Promise<Uint8Array<ArrayBuffer>> {
    this.link ??= this.requestLink();
    const { link } = this;
    const request = new AbortController();
    const abort = () => request.abort();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isFromCdn = false;
    signal.addEventListener("abort", abort);
    try {
      const url = new URL(path, await link);
      isFromCdn = this.usesCdn;
      throwIfAborted(signal);
      timer = setTimeout(abort, ANSWER_MS);
      const response = await fetch(url, { signal: request.signal, cache: mayChange ? "no-cache" : "default" });
      clearTimeout(timer);
      timer = setTimeout(abort, FILE_MS);
      if (response.ok) return new Uint8Array(await response.arrayBuffer());
      const { status, code, message } = await refusal(response);
      throw status === 404 || status === 502 ? new Damaged(code, message) : new LongspanError(code, message);
    } catch (error) {
      if (!signal.aborted && isFromCdn && (error as LongspanError).code !== "link_expired") {
        if (link === this.link) this.link = null;
        this.options.cdn = false;
        return await this.get(path, signal, mayChange);
      }
      if (!signal.aborted && !(error instanceof Damaged) && link === this.link) {
        this.link = null;
        const { urls } = this.options;
        if ((error as LongspanError).code !== "link_expired") this.options.urls = [...urls.slice(1), ...urls.slice(0, 1)];
      }
      throw error;
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", abort);
    }
  }

  async text(path: string, signal: AbortSignal): Promise<string> { return new TextDecoder().decode(await this.get(path, signal, true)); }

  /** The next request finds out whether the recording still exists. */
  forgetLink(): void { this.link = null; }

  private async requestLink(): Promise<string> {
    const recordings = await listRecordings(this.options);
    const recording = recordings.find(({ state }) => state !== "failed") ?? recordings[0];
    if (!recording) throw new Refused("unknown_recording", "the room has no such recording");
    this.options.id = recording.id;
    this.url = recording.url;
    this.usesCdn = recording.cdn === true && this.options.cdn !== false;
    return this.url;
  }
}
