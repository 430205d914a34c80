// Takes the place of p2p-media-loader's `WebTorrentManager` (see p2p-script.mjs). That one cannot renew a token, and keeps
// the connection to a viewer whom the edge has removed.
//
// Peers are connected only while both are connected to the tracker.

import { listen } from "../../client/src/abort";
import { canShare, connection, type P2pSource } from "../../client/src/media/p2p";
import { after, type Cancel } from "../../client/src/timers";
import type * as library from "../../node_modules/p2p-media-loader-core/lib/webtorrent/webtorrent-manager/index";
import { Peer } from "./peer";
import { hex } from "./segments";

/** It makes offers until it has this many peers, and accepts them until it has the most. */
const WANTED_PEERS = 5;
const MAX_PEERS = 16;
/** The pause before reconnecting. It doubles with each failure up to the longest, and a random part is added. */
const RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;

type Events = library.WebTorrentManagerEventMap;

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

export class WebTorrentManager implements Pick<library.WebTorrentManager, "addEventListener" | "start" | "destroy"> {
  private socket: WebSocket | null = null;
  private failures = 0;
  private wasAccepted = false;
  private cancelTimer: Cancel | undefined;
  private readonly listeners: Partial<Events> = {};
  /** By peer ID. */
  private readonly peers = new Map<string, Peer>();
  /** Those that are not answered yet, by offer ID. */
  private readonly offers = new Map<string, Peer>();
  private readonly listening = new AbortController();

  constructor(private readonly config: library.WebTorrentManagerConfig) {}

  addEventListener<K extends keyof Events>(event: K, listener: Events[K]): void {
    this.listeners[event] = listener;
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
      const url = await (this.config.trackerUrls[0] as unknown as P2pSource["tracker"])(this.failures);
      if (this.listening.signal.aborted || this.socket) return;
      if (!canShare()) return this.reconnect();
      this.socket = new WebSocket(url.replace(/^http/, "ws"));
    } catch {
      return this.reconnect();
    }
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
    for (const peer of [...this.peers.values(), ...this.offers.values()]) peer.close();
    this.offers.clear();
  }

  private receive({ interval, candidates, left, peer_id, offer_id = "", offer, answer }: Message): void {
    if (interval) {
      [this.failures, this.wasAccepted] = [0, true];
      this.cancelTimer?.();
      this.cancelTimer = after(interval * 1_000, () => this.send({}));
    }
    if (candidates !== undefined) this.offer(Math.min(candidates, WANTED_PEERS - this.connectedCount()));
    if (left) this.peers.get(left)?.close();
    if (peer_id && offer && this.peers.size < MAX_PEERS) {
      const peer = new Peer();
      this.add(peer_id, peer);
      void peer.describe((answer) => this.send({ to_peer_id: peer_id, offer_id, answer }), offer);
    }
    const offered = this.offers.get(offer_id);
    if (peer_id && answer && offered && !offered.isClosed) {
      this.offers.delete(offer_id);
      this.add(peer_id, offered);
      offered.connection.setRemoteDescription(answer).catch(offered.close);
    }
  }

  /** Replaces the offers of the last interval. */
  private offer(count: number): void {
    for (const peer of this.offers.values()) peer.close();
    this.offers.clear();
    for (let i = 0; i < count; i++) {
      const [offer_id, peer] = [randomId(), new Peer()];
      this.offers.set(offer_id, peer);
      void peer.describe((offer) => this.send({ offers: [{ offer_id, offer }] }));
    }
  }

  private add(peerId: string, peer: Peer): void {
    const { connection, channel, close } = peer;
    this.peers.get(peerId)?.close();
    this.peers.set(peerId, peer);
    channel.onopen = () => { if (!peer.isClosed) this.listeners.peerConnected?.({ peerId, trackerUrl: "", connection, channel, close }); };
    peer.onClose = () => {
      this.peers.delete(peerId);
      this.listeners.peerDisconnected?.({ peerId, trackerUrl: "", disconnectReason: "closed" });
    };
  }

  private connectedCount(): number { return [...this.peers.values()].filter((it) => it.channel.readyState === "open").length; }

  private send(fields: object): void {
    if (this.socket?.readyState !== WebSocket.OPEN) return;
    // The library elects the peer that loads a segment over HTTP by these IDs, so the tracker must get the library's.
    const { infoHash: info_hash, peerId: peer_id } = this.config;
    this.socket.send(JSON.stringify({ action: "announce", info_hash, peer_id, ...fields }));
  }
}

/** 20 characters. */
const randomId = () => hex(crypto.getRandomValues(new Uint8Array(10)));
