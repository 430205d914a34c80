// One offer and its answer over HTTP: WHIP (RFC 9725) to publish, WHEP to watch, or JSON for many streams. Pure but for `fetch`, an argument.

/** A session at an edge, as its answer describes it. */
export interface Session {
  /** The session's own URL, for changes and its end. */
  url: string;
  /** Names the present ICE credentials (RFC 9725 §4.3.2); null if the edge told none. */
  etag: string | null;
  /** Its `Link` headers, which name ICE servers. */
  links: string | null;
  /** The answer: SDP, or JSON if the offer was. */
  sdp: string;
}

/** Why an edge did not take a session. */
export interface Refusal {
  /** The HTTP status; 0: no answer. */
  status: number;
  /** For programs: the edge's slug, or one of this client. */
  code: string;
  message: string;
  /** When the edge wants to be asked again, in ms. */
  retryMs?: number;
}

export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

/** Most edges that pass an offer on, one after the other. */
const MAX_REDIRECTS = 3;
const SDP = "application/sdp";
const FRAGMENT = "application/trickle-ice-sdpfrag";

/** The URL at an edge of a stream's sessions, or of a room's sessions for many streams. */
export const endpoint = (edge: string, protocol: "whip" | "whep" | "webrtc", ...names: string[]) =>
  `${edge.replace(/^ws/, "http").replace(/\/$/, "")}/${protocol}/${names.map(encodeURIComponent).join("/")}`;

/** The URL of the edge that has a session, which may have a path: the inverse of `endpoint`. */
export const edgeOf = (sessionUrl: string) => /^(.*)\/(?:wh[ie]p\/[^/]+|webrtc)(?:\/[^/]+){2}$/.exec(sessionUrl)?.[1] ?? new URL(sessionUrl).origin;

const opusType = (sdp: string) => /^a=rtpmap:(\d+) opus\//im.exec(sdp)?.[1];

/** An offer that requests stereo Opus (RFC 7587 §7.1). Without it, Chromium decodes to mono. */
export function withStereo(sdp: string): string {
  return sdp.replace(new RegExp(`^a=fmtp:${opusType(sdp)} .*`, "gm"), (line) => (/[ ;]stereo=/.test(line) ? line : `${line};stereo=1`));
}

/** An offer with NACK for Opus (RFC 4585 §4.2), which browsers support but do not offer. */
export function withAudioNack(sdp: string): string {
  const nack = `a=rtcp-fb:${opusType(sdp)} nack\r\n`;
  return sdp.split(/(?=^m=)/m).map((section) => (opusType(section) && !section.includes(nack) ? section + nack : section)).join("");
}

/** The body of a request about a session for many streams, and of its response. */
export interface StreamsRequest { sdp?: string | undefined; streams: object[] }
export interface StreamsResponse { sdp?: string; refused: { id: number }[] }

export async function offer(fetch: Fetch, url: string, body: string | StreamsRequest, token: string | undefined, signal: AbortSignal): Promise<Session | Refusal> {
  for (let redirects = 0; ; redirects++) {
    let response: Response;
    try {
      response = await fetch(url, { method: "POST", ...content(body, token), signal });
    } catch (error) {
      return { status: 0, code: "no_answer", message: `no response (${(error as Error).message})` };
    }
    // Browsers follow a redirect to another host, but leave the token behind (Fetch §4.4, "HTTP-redirect fetch").
    if (response.status === 401 && response.redirected && token && redirects < MAX_REDIRECTS) {
      url = response.url;
      continue;
    }
    if (!response.ok) return refusal(response);
    const location = response.headers.get("location");
    if (!location) return { status: response.status, code: "no_location", message: "the edge's response has no Location header" };
    // An edge without a `public_url` does not know the path under which a proxy serves it.
    const prefix = /^\/(wh[ie]p|webrtc)\//.test(location) ? new URL(response.url || url).pathname.replace(/\/(wh[ie]p\/[^/]+|webrtc)\/[^/]+$/, "") : "";
    return { url: new URL(prefix + location, response.url || url).href, etag: response.headers.get("etag"), links: response.headers.get("link"), sdp: await response.text() };
  }
}

/** Sets the streams of a session for many. Null if that failed. */
export async function update(fetch: Fetch, session: Session, body: StreamsRequest, token: string | undefined, signal: AbortSignal): Promise<StreamsResponse | null> {
  const response = await fetch(session.url, { method: "PUT", ...content(body, token), signal }).catch(() => null);
  return response?.ok ? await response.json() as StreamsResponse : null;
}

/** Replaces the ICE credentials of a session (RFC 9725 §4.3.3). Returns the answer's fragment, and the new tag. */
export async function restart(fetch: Fetch, session: Session, sdp: string, token: string | undefined, signal: AbortSignal): Promise<{ fragment: string; etag: string | null } | Refusal> {
  try {
    const response = await fetch(session.url, {
      method: "PATCH", headers: { ...headers(FRAGMENT, token), "if-match": "*" }, body: fragmentOf(sdp), signal,
    });
    if (response.status !== 200) return await refusal(response);
    return { fragment: await response.text(), etag: response.headers.get("etag") };
  } catch (error) {
    return { status: 0, code: "no_answer", message: `no response (${(error as Error).message})` };
  }
}

/** Ends a session; also while the page is being closed. */
export function end(fetch: Fetch, session: Session, token: string | undefined): void {
  // An edge that does not answer ends it by itself.
  void fetch(session.url, { method: "DELETE", headers: headers(null, token), keepalive: true }).catch(() => {});
}

/** The ICE part of a description (RFC 8840 §9): its credentials, under the first media section. */
export function fragmentOf(sdp: string): string {
  const lines = sdp.split(/\r?\n/);
  const first = (prefix: string) => lines.find((line) => line.startsWith(prefix));
  const found = [first("a=group:BUNDLE"), first("m="), first("a=mid:"), first("a=ice-ufrag:"), first("a=ice-pwd:")];
  return `${found.filter((line) => line !== undefined).join("\r\n")}\r\n`;
}

/** A description with the ICE credentials and candidates of a fragment. */
export function withFragment(sdp: string, fragment: string): string {
  const lines = fragment.split(/\r?\n/);
  const ice = lines.filter((line) => /^a=ice-(ufrag|pwd):/.test(line));
  const candidates = [...new Set(lines.filter((line) => line.startsWith("a=candidate:")))];
  const [head, ...sections] = sdp.split(/(?=^m=)/m);
  const changed = sections.map((section) => {
    const kept = section.split(/\r?\n/).filter((line) => line && !/^a=(ice-ufrag|ice-pwd):/.test(line) && !(candidates.length && line.startsWith("a=candidate:")));
    return `${[...kept, ...ice, ...candidates].join("\r\n")}\r\n`;
  });
  return [head!.split(/\r?\n/).filter((line) => line && !/^a=ice-(ufrag|pwd):/.test(line)).map((line) => `${line}\r\n`).join(""), ...changed].join("");
}

const headers = (type: string | null, token: string | undefined): Record<string, string> => (
  { ...(type && { "content-type": type }), ...(token && { authorization: `Bearer ${token}` }) });

const content = (body: string | StreamsRequest, token: string | undefined): RequestInit => (
  typeof body === "string" ? { headers: headers(SDP, token), body } : { headers: headers("application/json", token), body: JSON.stringify(body) });

/** The error in a response of an edge. */
export async function refusal(response: Response): Promise<Refusal> {
  const { status } = response;
  const body = await response.json().catch(() => ({})) as { error?: unknown; message?: unknown };
  const seconds = Number(response.headers.get("retry-after") ?? NaN);
  return {
    status,
    code: typeof body.error === "string" ? body.error : `http_${status}`,
    message: typeof body.message === "string" ? body.message : `the edge returned HTTP ${status}`,
    ...(seconds >= 0 && { retryMs: seconds * 1_000 }),
  };
}
