// Tries each transport to an edge, and measures the bandwidth.

import { timeoutSignal } from "../../client/src/abort";
import { iceServersOf, rtcConfiguration } from "../../client/src/media/ice";
import { end, offer, type Refusal, refusal } from "../../client/src/media/signalling";
import type { Result } from "./verdict";

/** How long a connection may take. TURN over TLS needs ten round trips. */
const CONNECT_MS = 10_000;
const MEASURE_MS = 4_000;
/** The edge sends this many bytes of a download, and pauses for a second. They must arrive well before the rest. */
const FIRST_BYTES = 1_024;
const MIN_PAUSE_MS = 300;
/** Uploads grow until one takes this long. */
const UPLOAD_BYTES = [32_000, 128_000, 512_000, 2_000_000];
const ENOUGH_MS = 1_000;

const kbps = (bytes: number, ms: number) => (8 * bytes) / Math.max(ms, 1);

export class Network {
  /** Why the edge has refused a test. */
  refusal: Refusal | null = null;

  /** `base`: `EDGE/check/ROOM`. */
  constructor(private readonly base: string, private readonly token: string | undefined) {}

  /** The round-trip time in ms, by an empty upload. A failed WebSocket does not show whether the edge has refused it; this does. */
  roundTrip(): Promise<Result> { return this.post(0); }

  websocket(): Promise<Result> {
    return new Promise((resolve) => {
      const socket = new WebSocket(this.url("socket").replace(/^http/, "ws"));
      socket.onopen = () => socket.send("check");
      socket.onmessage = () => resolve("works");
      socket.onclose = () => resolve("blocked");
      setTimeout(() => {
        resolve("blocked");
        socket.close();
      }, CONNECT_MS);
    });
  }

  /** Connects a session that can take only this path. */
  async webrtc(path: "udp" | "tcp" | "turn"): Promise<Result> {
    if (!("RTCPeerConnection" in globalThis)) return "unsupported";
    const connection = new RTCPeerConnection(rtcConfiguration());
    connection.addTransceiver("audio", { direction: "recvonly" });
    const local = await connection.createOffer();
    const session = await offer(fetch, this.url("webrtc"), local.sdp ?? "", undefined, timeoutSignal(CONNECT_MS));
    try {
      if (!("sdp" in session)) return session.code === "webrtc_off" ? "notOffered" : this.refused(session);
      const relays = iceServersOf(session.links).filter(({ credential }) => credential);
      const isOther = (line: string) => line.startsWith("a=candidate:") && line.split(" ")[2]?.toLowerCase() !== (path === "tcp" ? "tcp" : "udp");
      const sdp = session.sdp.split("\r\n").filter((line) => !isOther(line)).join("\r\n");
      if (!sdp.includes("a=candidate:") || (path === "turn" && !relays.length)) return "notOffered";
      if (path === "turn") connection.setConfiguration({ ...rtcConfiguration(relays), iceTransportPolicy: "relay" });
      await connection.setLocalDescription(local);
      await connection.setRemoteDescription({ type: "answer", sdp });
      return await new Promise((resolve) => {
        connection.onconnectionstatechange = () => { if (connection.connectionState === "connected") resolve("works"); };
        setTimeout(() => resolve("blocked"), CONNECT_MS);
      });
    } finally {
      if ("sdp" in session) end(fetch, session, undefined);
      connection.close();
    }
  }

  /** Whether a response arrives as it is sent, and the download rate. */
  async download(): Promise<{ streaming: Result; down: Result }> {
    const response = await fetch(this.url("download"), { signal: timeoutSignal(CONNECT_MS + MEASURE_MS) }).catch(() => null);
    if (!response?.ok || !response.body) {
      const failure = response ? this.refused(await refusal(response)) : "blocked";
      return { streaming: failure, down: failure };
    }
    const reader = response.body.getReader();
    let [bytes, first, bulk, now] = [0, 0, 0, 0];
    while (!bulk || now - bulk < MEASURE_MS) {
      const read = await reader.read().catch(() => null);
      now = performance.now();
      if (!read?.value) break;
      bytes += read.value.length;
      first ||= now;
      if (bytes > FIRST_BYTES) bulk ||= now;
    }
    void reader.cancel().catch(() => {});
    if (!bulk) return { streaming: "blocked", down: "blocked" };
    return { streaming: bulk - first >= MIN_PAUSE_MS ? "works" : "buffered", down: kbps(bytes, now - bulk) };
  }

  /** The upload rate. */
  async upload(roundTripMs: number): Promise<Result> {
    let rate = 0;
    for (const bytes of UPLOAD_BYTES) {
      const ms = await this.post(bytes);
      if (typeof ms !== "number") return rate || ms;
      const transferMs = Math.max(ms - roundTripMs, ms / 2);
      rate = kbps(bytes, transferMs);
      if (transferMs >= ENOUGH_MS) break;
    }
    return rate;
  }

  /** How long it takes to upload `bytes`, in ms. */
  private async post(bytes: number): Promise<Result> {
    const body = Uint8Array.from({ length: bytes }, () => 256 * Math.random());
    const [headers, started] = [{ "content-type": "application/octet-stream" }, performance.now()];
    const response = await fetch(this.url("upload"), { method: "POST", headers, body, signal: timeoutSignal(CONNECT_MS) }).catch(() => null);
    if (!response) return "blocked";
    return response.ok ? performance.now() - started : this.refused(await refusal(response));
  }

  private refused(why: Refusal): Result {
    // An error without the edge's code is that of a proxy.
    if (why.status === 0 || why.code.startsWith("http_")) return "blocked";
    this.refusal = why;
    return "refused";
  }

  private url(test: string): string { return `${this.base}/${test}${this.token ? `?token=${encodeURIComponent(this.token)}` : ""}`; }
}
