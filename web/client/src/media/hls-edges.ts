// Fetches a stream's HLS files from whichever edge answers. All edges have the same files under the same names, so a
// request that one does not answer is repeated at the next, and the player plays on from its buffer.

import { rtt } from "../rtt.js";
import { after, type Cancel } from "../timers.js";
import type { Token } from "./edge-sessions.js";
import { join } from "./mp4.js";
import { type Refusal, refusal } from "./signalling.js";

/** After this long without a byte the next edge is asked, too. A part comes every 334 ms, and players hold four. */
export const SILENCE_MS = 700;
/** The same for playlists that wait for whole segments: a stream's first one waits for three. */
export const SEGMENTS_SILENCE_MS = 7_000;
/** How much later than another edge the one in use may answer. After a publisher's pause all answer, those near it first. */
export const GRACE_MS = 300;
/** Most edges that are asked for one file at the same time. */
export const MAX_PARALLEL = 3;

export interface Answer {
  /** Where it came from, after redirects. */
  edge: string;
  /** 0: none came. */
  status: number;
  body: ArrayBuffer;
  /** For how many seconds a cache has held it. */
  age: number;
}

export class HlsEdges {
  /** Called for each chunk of a segment or part, with the time that it took beyond a round trip. */
  onChunk: (ms: number, bytes: number) => void = () => {};
  /** Added to the silence after which the next edge is asked, in ms. */
  slackMs = 0;
  /** The least time until a response began, in ms. */
  private roundTrip = Infinity;
  /** In the order in which they are asked. */
  private edges: string[] = [];
  private preferred: string | undefined;
  private currentToken: Promise<string | undefined> | null = null;

  /**
   * `folder`: `hls/ROOM/STREAM`. `moved` is called with each edge that is asked first from then on, and
   * `failed` when no edge can serve a file.
   */
  constructor(
    private readonly folder: string, private readonly token: Token | undefined,
    private readonly moved: (edge: string, why: string) => void, private readonly failed?: (why: Refusal) => void,
  ) {}

  /** The edges there are now, best first. The one in use stays unless another one has become the best. */
  use(urls: readonly string[]): void {
    const [inUse] = this.edges;
    const stays = urls[0] === this.preferred && inUse !== undefined;
    this.preferred = urls[0];
    this.edges = stays ? [...new Set([inUse, ...this.edges.filter((it) => urls.includes(it)), ...urls])] : [...urls];
    if (this.edges[0] !== undefined && this.edges[0] !== inUse) this.moved(this.edges[0], "");
  }

  /** `file`: its name and query. Rejects only if the application gives no token. */
  async get(file: string, signal: AbortSignal): Promise<Answer> {
    const answer = await this.race(await this.withToken(file), signal);
    if ([403, 429, 503].includes(answer.status)) this.failed?.(await refusal(new Response(answer.body, { status: answer.status })));
    if (answer.status !== 401 || typeof this.token !== "function") return answer;
    // It has expired. Asking the application for each request would be six times a second.
    this.currentToken = null;
    return this.race(await this.withToken(file), signal);
  }

  /** For a request that begins now: reports its chunks to `onChunk`. */
  protected timer(file: string): (bytes: number) => void {
    let [last, isFirst] = [performance.now(), true];
    return (bytes) => {
      const now = performance.now();
      if (isFirst) this.roundTrip = Math.min(this.roundTrip, now - last);
      if (file.includes(".m4s")) this.onChunk(now - last - (isFirst ? this.roundTrip : 0), bytes);
      [last, isFirst] = [now, false];
    };
  }

  private async withToken(file: string): Promise<string> {
    this.currentToken ??= Promise.resolve(typeof this.token === "function" ? this.token() : this.token);
    const token = await this.currentToken.catch((error) => {
      this.currentToken = null;
      throw error;
    });
    if (!token) return file;
    const [name, search] = file.split("?");
    const query = new URLSearchParams(search);
    query.set("token", token);
    return `${name}?${query}`;
  }

  /** Asks the edge in use, and another one whenever one fails or all are silent. */
  private race(file: string, signal: AbortSignal): Promise<Answer> {
    const [inUse = "", ...others] = this.edges;
    const patience = this.slackMs + rtt.limit(waitsForSegments(file) ? SEGMENTS_SILENCE_MS : SILENCE_MS, 2);
    const asked = new Set<string>();
    const done = new AbortController();
    let cancelWait: Cancel | undefined;
    return new Promise((resolve) => {
      const finish = (answer: Answer, why = "") => {
        if (done.signal.aborted) return;
        done.abort();
        cancelWait?.();
        if (answer.status === 200) this.move(inUse, answer.edge, why);
        resolve(answer);
      };
      const wait = () => {
        cancelWait?.();
        if (!done.signal.aborted) cancelWait = after(patience, askNext);
      };
      const askNext = () => { if (others.length > 0 && asked.size < MAX_PARALLEL) void ask(others.shift()!); };
      const ask = async (edge: string) => {
        asked.add(edge);
        wait();
        const answer = await this.download(edge, file, done.signal, wait);
        if (done.signal.aborted) return;
        // What it refuses, others would refuse, too.
        if (edge === inUse && answer.status > 0 && answer.status < 500) return finish(answer, "drained");
        if (answer.status === 200 && !asked.has(inUse)) return finish(answer, "connection lost");
        if (answer.status === 200) return void after(rtt.limit(GRACE_MS, 1), () => finish(answer, "no data"));
        asked.delete(edge);
        askNext();
        if (asked.size === 0) finish(answer);
      };
      if (signal.aborted || !inUse) return finish(noAnswer(inUse));
      signal.addEventListener("abort", () => finish(noAnswer(inUse)));
      void ask(inUse);
    });
  }

  private move(from: string, to: string, why: string): void {
    // Another request, or the caller, may have chosen meanwhile.
    if (from === to || from !== this.edges[0]) return;
    this.edges = [to, ...this.edges.filter((it) => it !== from && it !== to), from];
    this.moved(to, why);
  }

  private async download(edge: string, file: string, signal: AbortSignal, progress: () => void): Promise<Answer> {
    const timer = this.timer(file);
    try {
      const response = await fetch(`${httpOf(edge)}/${this.folder}/${file}`, { signal });
      return { ...await read(response, progress, timer), edge: this.redirectedTo(response) ?? edge };
    } catch {
      return noAnswer(edge);
    }
  }

  /** The edge that a drained one has named. */
  private redirectedTo({ redirected, url }: Response): string | null {
    const end = redirected ? url.indexOf(`/${this.folder}/`) : -1;
    if (end < 0) return null;
    const base = url.slice(0, end);
    return this.edges.find((edge) => httpOf(edge) === base) ?? base;
  }
}

export const waitsForSegments = (file: string) => file.includes(".m3u8") && !file.includes("_HLS_part=");

/** Calls `progress` and `timer` for each chunk of the body. */
export async function read(response: Response, progress: () => void, timer: (bytes: number) => void): Promise<Omit<Answer, "edge">> {
  const chunks = [];
  const reader = response.body!.getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    chunks.push(next.value);
    progress();
    timer(next.value.length);
  }
  return { status: response.status, body: join(chunks).slice().buffer, age: Number(response.headers.get("Age")) };
}

const noAnswer = (edge: string): Answer => ({ edge, status: 0, body: new ArrayBuffer(0), age: 0 });

/** An edge's URL as requests begin with it. Callers may give that of its WebSocket. */
export const httpOf = (edge: string) => edge.replace(/^ws/, "http").replace(/\/$/, "");
