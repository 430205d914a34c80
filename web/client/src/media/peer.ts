// One WebRTC session at an edge: its RTCPeerConnection, and the HTTP requests about it.

import { REQUEST_ROUND_TRIPS, requestTimeout, rtt } from "../rtt.js";
import { type Cancel, every } from "../timers.js";
import { iceServersOf, relayIfBlocked, rtcConfiguration } from "./ice.js";
import { edgeOf, end, offer, restart, withFragment, withStereo, type Refusal, type Session } from "./signalling.js";

/** How often received bytes are read, and after how long without any the session is silent. Backbones reroute within 300 ms. */
const CHECK_MS = 200;
const SILENCE_MS = 600;
/** Time limit for the answer to an offer. */
const ANSWER_MS = 10_000;

export interface PeerEvents {
  answered(): void;
  reached(): void;
  connected(): void;
  flowing(): void;
  silent(): void;
  restarted(done: boolean): void;
  ended(failure: Refusal): void;
}

export class Peer {
  /** What the edge sends. */
  readonly received = new MediaStream();
  readonly connection: RTCPeerConnection;
  private readonly stop = new AbortController();
  private session: Session | null = null;
  private token: string | undefined;
  private bytes = 0;
  /** How often in a row nothing came. Counted, because a suspended device makes no checks. */
  private silentChecks = 0;
  private isFlowing = false;
  /** The sum of the round trips that ICE has measured, in s. It changes with each new one. */
  private roundTrips = 0;
  private readonly stopChecks: Cancel;

  /**
   * `counted`: whose received bytes say that it works. A viewer counts media; a publisher everything, for the edge
   * reports several times a second on what it gets. `prepare` adds what is sent or received.
   */
  constructor(private readonly events: PeerEvents, private readonly counted: "inbound-rtp" | "candidate-pair", prepare: (connection: RTCPeerConnection) => void) {
    const connection = this.connection = new RTCPeerConnection(rtcConfiguration());
    prepare(connection);
    connection.ontrack = ({ track }) => this.received.addTrack(track);
    connection.oniceconnectionstatechange = () => { if (connection.iceConnectionState === "connected") events.reached(); };
    connection.onconnectionstatechange = () => {
      if (connection.connectionState === "connected") events.connected();
      if (connection.connectionState === "disconnected") this.wasSilent();
      if (connection.connectionState === "failed") this.end({ status: 0, code: "connection_lost", message: "lost the connection to the edge" });
      if (connection.connectionState === "closed") this.end({ status: 0, code: "ended", message: "the edge closed the session" });
    };
    this.stopChecks = every(CHECK_MS, () => void this.check());
  }

  /** Offers the session to an edge. Candidates need not be sent: the edge has a public address, and learns ours from the checks. */
  async open(url: string, token: string | undefined): Promise<void> {
    this.token = token;
    const { connection } = this;
    try {
      await this.createOffer({});
      const began = performance.now();
      const answer = await offer(fetch, url, connection.localDescription!.sdp, token, requestTimeout(ANSWER_MS));
      if (!("sdp" in answer)) return this.end(answer);
      // Closed while the edge answered.
      if (this.stop.signal.aborted) return end(fetch, answer, token);
      this.session = answer;
      rtt.sample(performance.now() - began, REQUEST_ROUND_TRIPS);
      this.events.answered();
      await connection.setRemoteDescription({ type: "answer", sdp: answer.sdp });
      relayIfBlocked(connection, iceServersOf(answer.links), performance.now() - began, () => void this.restart());
    } catch (error) {
      this.end({ status: 0, code: "failed", message: (error as Error).message });
    }
  }

  /** Goes on in the same session over another network path. */
  async restart(): Promise<void> {
    const { connection, session } = this;
    let isDone = false;
    try {
      const before = connection.remoteDescription?.sdp;
      if (session && before && connection.signalingState === "stable") {
        await this.createOffer({ iceRestart: true });
        const answer = await restart(fetch, session, connection.localDescription!.sdp, this.token, this.stop.signal);
        if ("fragment" in answer) {
          session.etag = answer.etag;
          await connection.setRemoteDescription({ type: "answer", sdp: withFragment(before, answer.fragment) });
          isDone = true;
          // The next bytes say that it works.
          this.isFlowing = false;
        } else await connection.setLocalDescription({ type: "rollback" });
      }
    } catch { /* another session is opened */ }
    if (!this.stop.signal.aborted) this.events.restarted(isDone);
  }

  /** The URL of the edge that has the session, which may be another one than was asked. */
  get edge(): string | null { return this.session && edgeOf(this.session.url); }

  close(): void {
    if (this.stop.signal.aborted) return;
    this.stopChecks();
    if (this.session) end(fetch, this.session, this.token);
    this.stop.abort();
    this.connection.onconnectionstatechange = null;
    this.connection.close();
  }

  private async createOffer(options: RTCOfferOptions): Promise<void> {
    const { sdp = "" } = await this.connection.createOffer(options);
    await this.connection.setLocalDescription({ type: "offer", sdp: this.counted === "inbound-rtp" ? withStereo(sdp) : sdp });
  }

  private end(failure: Refusal): void {
    if (!this.stop.signal.aborted) this.events.ended(failure);
  }

  private wasSilent(): void {
    if (!this.isFlowing) return;
    this.isFlowing = false;
    this.events.silent();
  }

  private async check(): Promise<void> {
    if (this.connection.connectionState === "new" || this.connection.connectionState === "connecting") return;
    let bytes = 0;
    let pair: RTCIceCandidatePairStats | undefined;
    for (const report of (await this.connection.getStats()).values()) {
      if (report.type === this.counted) bytes += report.bytesReceived ?? 0;
      if (report.type === "candidate-pair" && report.nominated && report.state === "succeeded") pair = report;
    }
    if (this.stop.signal.aborted) return;
    if (pair?.currentRoundTripTime && pair.totalRoundTripTime !== this.roundTrips) rtt.sample(pair.currentRoundTripTime * 1_000);
    this.roundTrips = pair?.totalRoundTripTime ?? 0;
    // Less after an ICE restart, which begins with new pairs.
    const hasMore = bytes !== this.bytes;
    this.bytes = bytes;
    this.silentChecks = hasMore ? 0 : this.silentChecks + 1;
    if (hasMore && !this.isFlowing) {
      this.isFlowing = true;
      this.events.flowing();
    } else if (this.silentChecks * CHECK_MS >= rtt.limit(SILENCE_MS, 1)) this.wasSilent();
  }
}
