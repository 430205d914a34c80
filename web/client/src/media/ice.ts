// How ICE reaches an edge: when a path is nominated, and when the STUN and TURN servers that the edge offers are used.
//
// An edge has a reachable address, so most networks need none. A session therefore begins without them, which costs no
// request and no allocation, and restarts ICE with them if it does not connect.

import { after } from "../timers.js";

/** A direct connection gets this long, and twice the time that the edge took to answer, up to the maximum. */
const DIRECT_MS = 700;
const MAX_DIRECT_MS = 2_500;

/** The page's last connection went through a relay, so the next one does not wait for a direct one. */
let wasRelayed = false;
/** False from an early nomination until its connection works. */
let mayNominateEarly = true;

/**
 * The first answer for `connection`, without `a=ice-lite`. An edge sends nothing before a path is nominated. Chromium nominates
 * with its first check, but towards a lite agent only with a later one, which takes a second if the RTT is high.
 *
 * An early nomination may select a path that works only towards the edge, so it is not repeated unless it has succeeded.
 */
export function withEarlyNomination(connection: RTCPeerConnection, answer: string): string {
  if (!mayNominateEarly) return answer;
  mayNominateEarly = false;
  connection.addEventListener("connectionstatechange", () => { mayNominateEarly ||= connection.connectionState === "connected"; });
  return answer.replace(/^a=ice-lite\r?\n/m, "");
}

/** The servers in `Link` headers (RFC 9725 §4.6), as `Headers.get` joins them. */
export function iceServersOf(links: string | null): RTCIceServer[] {
  const servers: RTCIceServer[] = [];
  for (const [, urls = "", rest = ""] of (links ?? "").matchAll(/<([^>]*)>((?:"(?:[^"\\]|\\.)*"|[^,"])*)/g)) {
    const parameters = [...rest.matchAll(/([\w-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^;\s]*))/g)];
    const { rel, username, credential } = Object.fromEntries(parameters.map(([, name = "", quoted = "", token]) => [name.toLowerCase(), token ?? quoted.replace(/\\(.)/g, "$1")]));
    if (rel === "ice-server") servers.push({ urls, ...(username && credential && { username, credential }) });
  }
  return servers;
}

/** The configuration of a connection to an edge: without servers at first, and then with those that it has offered. */
export const rtcConfiguration = (iceServers: RTCIceServer[] = []): RTCConfiguration => ({ bundlePolicy: "max-bundle", iceServers });

/**
 * Call this when `connection` has its first answer, which took `answerMs`. If it does not connect directly, it is
 * configured with `servers`, and `restart` is called to restart ICE.
 */
export function relayIfBlocked(connection: RTCPeerConnection, servers: RTCIceServer[], answerMs: number, restart: () => void): void {
  if (!servers.length) return;
  after(wasRelayed ? 0 : Math.min(DIRECT_MS + 2 * answerMs, MAX_DIRECT_MS), () => {
    if (connection.iceConnectionState !== "new" && connection.iceConnectionState !== "checking") return;
    try {
      connection.setConfiguration(rtcConfiguration(servers));
    } catch {
      // This browser rejects one of the servers. The direct attempt continues.
      return;
    }
    restart();
  });
  connection.addEventListener("connectionstatechange", () => {
    if (connection.connectionState === "connected") void isRelayed(connection).then((relayed) => { wasRelayed = relayed; }, () => {});
  });
}

async function isRelayed(connection: RTCPeerConnection): Promise<boolean> {
  const stats = await connection.getStats();
  const pairs = [...stats.values()].filter((report) => report.type === "candidate-pair" && report.state === "succeeded");
  const locals = pairs.map((pair) => stats.get(pair.localCandidateId));
  return locals.length > 0 && locals.every((local) => local?.candidateType === "relay" || local?.relayProtocol);
}
