// One WebRTC session at an edge: its RTCPeerConnection, and the HTTP requests about it.

import { REQUEST_ROUND_TRIPS, requestTimeout, rtt } from "../rtt.js";
import { type Cancel, every } from "../timers.js";
import type { EarlySession } from "./early-offer.js";
import { iceServersOf, relayIfBlocked, rtcConfiguration } from "./ice.js";
import { createOffer, openNotices, setAnswer } from "./negotiation.js";
import { Playout } from "./playout.js";
import { edgeOf, end, offer, restart, update, withFragment, type Refusal, type Session, type StreamsResponse } from "./signalling.js";
import { CHECK_MS, Silence } from "./silence.js";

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

/** What the edge says about a stream, on the data channel. */
export interface Notice { id: number; state: "playing" | "paused" | "still" | "ended" }

/** What a session carries. Only a session for many streams lists them. */
export interface Declaration {
  /** The list for the request that is being sent. */
  streams?(): object[];
  /** The edge has accepted that list, except for these IDs. */
  answered?(refused: readonly number[]): void;
  notice?(notice: Notice): void;
  /** Takes the notice `still`. False: the stream's image is needed again. */
  hasImage?(id: number): boolean | undefined;
}

/** The sessions in which this page publishes. */
const publishing = new Set<Peer>();

export class Peer {
  /** What the edge sends. */
  readonly received = new MediaStream();
  readonly connection: RTCPeerConnection;
  /** The connection's latest statistics; null until it is connected. */
  stats: RTCStatsReport | null = null;
  private readonly declaration: Declaration;
  /** The last exchange with the edge. A connection can negotiate only one thing at a time. */
  private exchange: Promise<unknown> = Promise.resolve();
  private readonly stop = new AbortController();
  private session: Session | null = null;
  /** The last answer, as the edge sent it. */
  private answer: string | null = null;
  private token: string | undefined;
  private readonly silence = new Silence(rtt);
  private isFlowing = false;
  /** The notices that have come in place of a frame. */
  private stills = 0;
  /** The sum of the round trips that ICE has measured, in s. It changes with each new one. */
  private roundTrips = 0;
  private readonly stopChecks: Cancel;
  private readonly playout = new Playout();

  /**
   * A viewer's session works while media arrives; a publisher's while anything does, because the edge reports several
   * times a second on what it receives. `declare` adds what is sent or received.
   */
  constructor(private readonly events: PeerEvents, private readonly isPublishing: () => boolean, declare: (peer: Peer) => Declaration, private readonly early?: EarlySession) {
    const connection = this.connection = early?.connection ?? new RTCPeerConnection(rtcConfiguration());
    this.declaration = declare(this);
    if (this.declaration.notice) this.listen(early?.notices ?? openNotices(connection));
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
    const { connection, early } = this;
    try {
      if (early) return await this.inTurn(() => this.takeOver(early));
      const sdp = await this.createOffer({});
      const streams = this.declaration.streams?.();
      const began = performance.now();
      const answer = await offer(fetch, url, streams ? { sdp, streams } : sdp, token, requestTimeout(ANSWER_MS));
      if (!("sdp" in answer)) return this.end(answer);
      // Closed while the edge answered.
      if (this.stop.signal.aborted) return end(fetch, answer, token);
      this.session = answer;
      rtt.sample(performance.now() - began, REQUEST_ROUND_TRIPS);
      this.events.answered();
      await this.accept(streams ? JSON.parse(answer.sdp) : { sdp: answer.sdp, refused: [] });
      relayIfBlocked(connection, iceServersOf(answer.links), performance.now() - began, () => void this.restart());
    } catch (error) {
      this.end({ status: 0, code: "failed", message: (error as Error).message });
    }
  }

  /** Adds the streams to a session that is already connecting. */
  private async takeOver({ connection, opened }: EarlySession): Promise<void> {
    const result = await opened;
    if (!("session" in result)) return this.end(result);
    const { session, answer, answerMs } = result;
    if (this.stop.signal.aborted) return end(fetch, session, this.token);
    [this.session, this.answer] = [session, answer];
    rtt.sample(answerMs, REQUEST_ROUND_TRIPS);
    this.events.answered();
    for (const type of ["iceconnectionstatechange", "connectionstatechange"]) connection.dispatchEvent(new Event(type));
    const sdp = connection.getTransceivers().some(({ mid }) => mid === null) ? await this.createOffer({}) : undefined;
    const streams = this.declaration.streams?.() ?? [];
    const response = await update(fetch, session, { sdp, streams }, this.token, requestTimeout(ANSWER_MS));
    // The next offer gets the reason.
    if (!response || response.refused.length >= Math.max(1, streams.length)) throw new Error("the edge accepted none of the streams");
    await this.accept(response);
    relayIfBlocked(connection, iceServersOf(session.links), answerMs, () => void this.restart());
  }

  private listen(channel: RTCDataChannel): void {
    channel.onmessage = ({ data }) => {
      const notice: Notice = JSON.parse(data);
      if (notice.state !== "still") return this.declaration.notice?.(notice);
      this.stills++;
      // A video element gets only the frames that come after it has the track.
      if (this.declaration.hasImage?.(notice.id) === false && channel.readyState === "open") channel.send(String(notice.id));
    };
  }

  /** Sends the list of streams if `decide` finds it changed, with a new offer if that is needed. */
  update(decide: () => "offer" | "streams" | false, token: () => Promise<string | undefined>): Promise<"unchanged" | "updated" | "failed"> {
    return this.inTurn(async () => {
      try {
        const change = decide();
        if (!change) return "unchanged";
        this.token = await token();
        const sdp = change === "offer" ? await this.createOffer({}) : undefined;
        const body = { sdp, streams: this.declaration.streams?.() ?? [] };
        const response = this.session && await update(fetch, this.session, body, this.token, requestTimeout(ANSWER_MS));
        if (!response) return "failed";
        await this.accept(response);
        return "updated";
      } catch {
        return "failed";
      }
    });
  }

  /** Goes on in the same session over another network path. */
  restart(): Promise<void> { return this.inTurn(() => this.restartIce()); }

  private inTurn<T>(exchange: () => Promise<T>): Promise<T> {
    const result = this.exchange.then(exchange);
    this.exchange = result;
    return result;
  }

  private async accept({ sdp, refused }: StreamsResponse): Promise<void> {
    if (sdp) await this.setAnswer(sdp);
    this.declaration.answered?.(refused.map(({ id }) => id));
  }

  private async setAnswer(answer: string): Promise<void> {
    await setAnswer(this.connection, answer);
    this.answer = answer;
  }

  private async restartIce(): Promise<void> {
    const { connection, session } = this;
    let isDone = false;
    try {
      const before = this.answer;
      if (session && before && connection.signalingState === "stable") {
        const answer = await restart(fetch, session, await this.createOffer({ iceRestart: true }), this.token, this.stop.signal);
        if ("fragment" in answer) {
          session.etag = answer.etag;
          await this.setAnswer(withFragment(before, answer.fragment));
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
    publishing.delete(this);
    if (this.session) end(fetch, this.session, this.token);
    this.stop.abort();
    this.connection.onconnectionstatechange = null;
    this.connection.close();
  }

  private createOffer(options: RTCOfferOptions): Promise<string> { return createOffer(this.connection, this.declaration.notice !== undefined, options); }

  private end(failure: Refusal): void {
    if (!this.stop.signal.aborted) this.events.ended(failure);
  }

  private wasSilent(): void {
    if (!this.isFlowing) return;
    this.isFlowing = false;
    this.events.silent();
  }

  private adjustBuffer(stats: RTCStatsReport): void {
    if (this.isPublishing()) publishing.add(this);
    else publishing.delete(this);
    this.playout.update(this.connection, stats, publishing.size > 0);
  }

  private async check(): Promise<void> {
    if (this.connection.connectionState === "new" || this.connection.connectionState === "connecting") return;
    const received = { continuous: 0, video: this.stills };
    let pair: RTCIceCandidatePairStats | undefined;
    const counted = this.isPublishing() ? "candidate-pair" : "inbound-rtp";
    this.stats = await this.connection.getStats();
    for (const report of this.stats.values()) {
      if (report.type === counted) received[report.kind === "video" ? "video" : "continuous"] += report.bytesReceived ?? 0;
      if (report.type === "candidate-pair" && report.nominated && report.state === "succeeded") pair = report;
    }
    if (this.stop.signal.aborted) return;
    this.adjustBuffer(this.stats);
    if (pair?.currentRoundTripTime && pair.totalRoundTripTime !== this.roundTrips) rtt.sample(pair.currentRoundTripTime * 1_000);
    this.roundTrips = pair?.totalRoundTripTime ?? 0;
    const state = this.silence.check(received);
    if (state === "flowing" && !this.isFlowing) {
      this.isFlowing = true;
      this.events.flowing();
    } else if (state === "silent") this.wasSilent();
  }
}
