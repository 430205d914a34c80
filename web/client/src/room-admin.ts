// `RoomAdmin`: moderates a room through its edges, with a token that has `video.roomAdmin`.

import { LongspanError } from "./error.js";
import type { Token } from "./media/edge-sessions.js";
import { httpOf } from "./media/hls-edges.js";
import { refusal } from "./media/signalling.js";
import { requestTimeout } from "./rtt.js";

export interface RoomAdminOptions {
  /** Edge URLs (`https://edge-1.example`) in order of preference. A request fails over to the next one. */
  urls: string[];
  room: string;
  /** A JWT with `video.roomAdmin`, or a function that returns one, called before each request. */
  token: Token;
}

/** What a participant may publish, regardless of its token. Omitted permissions keep their values. */
export interface Permissions {
  audio?: boolean;
  video?: boolean;
  messages?: boolean;
  /** First return all three to what the token allows. */
  reset?: boolean;
}

/** A change that is stored. The `unreached` edges enforce it when they reach a controller again. */
export interface Applied { unreached: { edge: string; reason: string }[] }

/** An identity with a session in the room, at any edge and by any protocol. */
export interface Participant { identity: string; name: string; protocols: string[]; streams: string[] }

/** Time limit for one edge's response, which waits for the confirmation of all others. */
const ANSWER_MS = 8_000;
/** Most edges that one request is sent to. */
const MAX_ATTEMPTS = 3;

/** All methods reject with a `LongspanError`. */
export class RoomAdmin {
  private urls: string[];

  constructor(private readonly options: RoomAdminOptions) { this.urls = [...options.urls]; }

  /** Updates the edge URLs, in order of preference. */
  use(urls: string[]): void { this.urls = [...urls]; }

  /** Up to 1,000 participants, by identity. `next` is `after` for the next page. Those at `unreached` edges are missing. */
  participants(after = ""): Promise<Applied & { participants: Participant[]; next: string | null }> {
    return this.request(["participants"], `?limit=1000&after=${encodeURIComponent(after)}`, {});
  }

  /** Allows or forbids publishing, also in open sessions. */
  permit(identity: string, permissions: Permissions): Promise<Applied> { return this.post(["participants", identity, "permissions"], permissions); }

  /** Disconnects a participant, and refuses the tokens that were issued to it before. */
  remove(identity: string): Promise<Applied> { return this.post(["participants", identity, "remove"], {}); }

  /** Removes a participant, and for a time also refuses new tokens. */
  ban(identity: string, seconds: number): Promise<Applied> { return this.post(["participants", identity, "ban"], { ttl_s: seconds }); }

  /** Accepts all tokens of a removed or banned participant again. */
  unban(identity: string): Promise<Applied> { return this.post(["participants", identity, "unban"], {}); }

  /** Disconnects a stream's publisher, and refuses new ones for a time. Default: a minute. */
  stopStream(stream: string, seconds?: number): Promise<Applied> { return this.post(["streams", stream, "stop"], { closed_for_s: seconds }); }

  /** Disconnects everybody, and refuses clients for a time. Default: an hour. */
  end(seconds?: number): Promise<Applied> { return this.post(["end"], { closed_for_s: seconds }); }

  /** Starts recording the room, unless it is being recorded. */
  async startRecording(): Promise<void> { await this.post(["recordings", "start"], {}); }

  async stopRecording(): Promise<void> { await this.post(["recordings", "stop"], {}); }

  private post(path: string[], body: object): Promise<Applied> { return this.request(path, "", { method: "POST", body: JSON.stringify(body) }); }

  private async request<T extends Applied>(path: string[], query: string, init: RequestInit): Promise<T> {
    const { room, token } = this.options;
    // A URL cannot have such a segment: the request would go to another route.
    if (path.some((it) => /^\.{0,2}$/.test(it))) throw new LongspanError("bad_request", 'a name must not be empty, "." or ".."');
    const route = [room, ...path].map(encodeURIComponent).join("/");
    const headers = { authorization: `Bearer ${typeof token === "function" ? await token() : token}`, "content-type": "application/json" };
    let failure: LongspanError | undefined;
    for (const edge of this.urls.slice(0, MAX_ATTEMPTS)) {
      try {
        const response = await fetch(`${httpOf(edge)}/api/v1/rooms/${route}${query}`, { ...init, headers, signal: requestTimeout(ANSWER_MS) });
        if (response.ok) return (response.status === 204 ? { unreached: [] } : await response.json()) as T;
        const { status, code, message } = await refusal(response);
        failure = new LongspanError(code, message, undefined, status >= 500 || failure !== undefined);
        if (status < 500) break;
      } catch (error) {
        failure = new LongspanError("no_answer", `no response from ${edge} (${(error as Error).message})`, undefined, true);
      }
    }
    throw failure ?? new LongspanError("no_answer", "no edge URL was given");
  }
}
