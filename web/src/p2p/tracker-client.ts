// Takes the place of `bittorrent-tracker` in p2p-media-loader (see p2p-script.mjs). That one cannot renew a token, waits
// up to five minutes to reconnect, and keeps the connection to a viewer whom the edge has removed.
//
// Peers are connected only while both are connected to the tracker.

import Peer from "@thaunknown/simple-peer/lite.js";
import { listen } from "../../client/src/abort";
import { canShare, connection, type P2pSource } from "../../client/src/media/p2p";
import { after, type Cancel } from "../../client/src/timers";
import { hex } from "./segments";

/** It makes offers until it has this many peers, and accepts them until it has the most. */
const WANTED_PEERS = 5;
const MAX_PEERS = 16;
/** The pause before reconnecting. It doubles with each failure up to the longest, and a random part is added. */
const RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;

interface Options { infoHash: Uint8Array; announce: [P2pSource["tracker"]]; rtcConfig: RTCConfiguration }

interface Message {
  interval?: number;
  /** To how many more peers the tracker can introduce this one. */
  candidates?: number;
  /** The ID of a peer that has left the swarm. */
  left?: string;
  peer_id?: string;
  offer_id?: string;
  offer?: RTCSessionDescriptionInit;
  answer?: RTCSessionDescriptionInit;
}

export default class TrackerClient {
  private socket: WebSocket | null = null;
  private peerId = "";
  private failures = 0;
  private wasAccepted = false;
  private cancelTimer: Cancel | undefined;
  private onPeer: (peer: Peer) => void = () => {};
  /** By peer ID. */
  private readonly peers = new Map<string, Peer>();
  /** Those that are not answered yet, by offer ID. */
  private readonly offers = new Map<string, Peer>();
  private readonly listening = new AbortController();

  constructor(private readonly options: Options) {}

  on(event: string, listener: (peer: Peer) => void): void {
    if (event === "peer") this.onPeer = listener;
  }

  start(): void {
    listen(connection(), "change", () => { if (!canShare()) this.reconnect(); }, { signal: this.listening.signal });
    void this.connect();
  }

  destroy(): void {
    this.listening.abort();
    this.disconnect();
  }

  private async connect(): Promise<void> {
    try {
      const url = await this.options.announce[0](this.failures);
      if (this.listening.signal.aborted || this.socket) return;
      if (!canShare()) return this.reconnect();
      this.socket = new WebSocket(url.replace(/^http/, "ws"));
    } catch {
      return this.reconnect();
    }
    this.peerId = randomId();
    this.socket.onopen = () => this.send({ event: "started" });
    this.socket.onmessage = ({ data }) => this.receive(JSON.parse(data));
    this.socket.onclose = () => this.reconnect();
  }

  private reconnect(): void {
    this.disconnect();
    if (this.listening.signal.aborted) return;
    const pause = Math.min(RETRY_MS * 2 ** this.failures, MAX_RETRY_MS) * (1 + Math.random());
    // After a connection that worked, the same edge is tried first.
    if (!this.wasAccepted) this.failures++;
    this.wasAccepted = false;
    this.cancelTimer = after(pause, () => void this.connect());
  }

  private disconnect(): void {
    this.cancelTimer?.();
    if (this.socket) this.socket.onclose = this.socket.onmessage = null;
    this.socket?.close();
    this.socket = null;
    for (const peer of [...this.peers.values(), ...this.offers.values()]) peer.destroy();
    this.peers.clear();
    this.offers.clear();
  }

  private receive({ interval, candidates, left, peer_id, offer_id = "", offer, answer }: Message): void {
    if (interval) {
      [this.failures, this.wasAccepted] = [0, true];
      this.cancelTimer?.();
      this.cancelTimer = after(interval * 1_000, () => this.send({}));
    }
    if (candidates !== undefined) this.offer(Math.min(candidates, WANTED_PEERS - this.connectedCount()));
    if (left) this.peers.get(left)?.destroy();
    if (peer_id && offer && this.peers.size < MAX_PEERS) {
      const peer = this.createPeer(false);
      peer.on("signal", (answer) => this.send({ to_peer_id: peer_id, offer_id, answer }));
      this.add(peer_id, peer, offer);
    }
    const offered = this.offers.get(offer_id);
    if (peer_id && answer && offered) {
      this.offers.delete(offer_id);
      this.add(peer_id, offered, answer);
    }
  }

  /** Replaces the offers of the last interval. */
  private offer(count: number): void {
    for (const peer of this.offers.values()) peer.destroy();
    this.offers.clear();
    for (let i = 0; i < count; i++) {
      const [offer_id, peer] = [randomId(), this.createPeer(true)];
      this.offers.set(offer_id, peer);
      peer.on("signal", (offer) => this.send({ offers: [{ offer_id, offer }] }));
    }
  }

  private createPeer(initiator: boolean): Peer {
    const peer = new Peer({ initiator, trickle: false, config: this.options.rtcConfig });
    // It closes itself, and segments come from elsewhere.
    peer.on("error", () => {});
    return peer;
  }

  private add(id: string, peer: Peer, description: RTCSessionDescriptionInit): void {
    if (peer.destroyed) return;
    this.peers.get(id)?.destroy();
    this.peers.set(id, peer);
    peer.on("close", () => { if (this.peers.get(id) === peer) this.peers.delete(id); });
    peer.id = hex(new TextEncoder().encode(id));
    this.onPeer(peer);
    peer.signal(description);
  }

  private connectedCount(): number { return [...this.peers.values()].filter((it) => it.connected).length; }

  private send(fields: object): void {
    if (this.socket?.readyState !== WebSocket.OPEN) return;
    const info_hash = String.fromCharCode(...this.options.infoHash);
    this.socket.send(JSON.stringify({ action: "announce", info_hash, peer_id: this.peerId, ...fields }));
  }
}

/** 20 characters. */
const randomId = () => hex(crypto.getRandomValues(new Uint8Array(10)));
