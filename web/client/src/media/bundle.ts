// The streams of one connection of a `SharedSession`: their transceivers, and the requests that declare them to the edge.

import type { Link, Sections, StreamOptions } from "./edge-sessions.js";
import { addReceiver } from "./negotiation.js";
import type { Declaration, Notice, Peer } from "./peer.js";

/** The transceivers of one stream. They are reused, so an offer grows only with the most streams at one time. */
interface Slot { protocol: StreamOptions["protocol"]; transceivers: RTCRtpTransceiver[] }

/** A stream in a slot. The slot stays taken until the stream's owner closes this, because a player still shows its tracks. */
class Binding implements Link, Sections {
  /** `new`: not sent to the edge yet. `ended`: the edge no longer has it. */
  state: "new" | "sent" | "accepted" | "ended" = "new";
  /** Another binding is to replace it. */
  isOutdated = false;
  isClosed = false;
  readonly since = performance.now();
  readonly received = new MediaStream();
  private readonly transceivers: RTCRtpTransceiver[] = [];

  constructor(readonly id: number, readonly stream: StreamOptions, readonly slot: Slot, private readonly peer: Peer, private readonly closed: () => void) {}

  get edge(): string | null { return this.peer.edge; }
  get stats(): RTCStatsReport | null { return this.peer.stats; }
  private get connection(): RTCPeerConnection { return this.peer.connection; }
  get signalingState(): RTCSignalingState { return this.isClosed ? "closed" : this.connection.signalingState; }
  get remoteDescription(): RTCSessionDescription | null { return this.isNegotiated ? this.connection.remoteDescription : null; }
  get isNegotiated(): boolean { return this.transceivers.every(({ currentDirection }) => currentDirection !== null); }

  getTransceivers(): RTCRtpTransceiver[] { return this.transceivers; }

  addTransceiver(kind: string, init?: RTCRtpTransceiverInit): RTCRtpTransceiver {
    const transceiver = this.slot.transceivers[this.transceivers.length] ?? this.create(kind, init);
    this.slot.transceivers[this.transceivers.length] = transceiver;
    this.transceivers.push(transceiver);
    if (this.stream.protocol === "whep") this.received.addTrack(transceiver.receiver.track);
    return transceiver;
  }

  mid(kind: string): string | undefined { return this.transceivers.find(({ receiver }) => receiver.track.kind === kind)?.mid ?? undefined; }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    // It fails once the connection is closed.
    for (const { sender } of this.transceivers) if (sender.track) sender.replaceTrack(null).catch(() => {});
    this.closed();
  }

  private create(kind: string, init?: RTCRtpTransceiverInit): RTCRtpTransceiver {
    return this.stream.protocol === "whep" ? addReceiver(this.connection, kind) : this.connection.addTransceiver(kind, init);
  }
}

export interface BundleEvents {
  /** The streams that the session is to have. */
  wanted(): StreamOptions[];
  token(): Promise<string | undefined>;
  isSpeaker(stream: StreamOptions): boolean;
  /** The edge refuses a stream, or has ended it at once. */
  failed(stream: StreamOptions): void;
  /** A stream was added after the connection came into use. */
  added(stream: StreamOptions): void;
  /** The edge may have other streams than this side knows. */
  broken(): void;
}

/** A stream that ends earlier is not requested again on this connection. */
const GOOD_MS = 5_000;

export class Bundle implements Declaration {
  private bindings: Binding[] = [];
  private readonly spare: Slot[] = [];
  /** The link that each stream's owner has been given. */
  private readonly inUse = new Map<StreamOptions, Binding>();
  private readonly refused = new Set<StreamOptions>();
  private readonly paused = new Set<number>();
  private phase: "opening" | "current" | "retired" = "opening";
  private lastId = 0;
  /** The list that the edge has. */
  private declared = "";
  private isUpdating = false;

  constructor(private readonly peer: Peer, private readonly events: BundleEvents) {
    // Those of an early offer.
    const offered = [...peer.connection.getTransceivers()];
    while (offered.length > 0) this.spare.push({ protocol: "whep", transceivers: offered.splice(0, 2) });
  }

  has(stream: StreamOptions): boolean { return this.inUse.has(stream); }

  /** Gives each wanted stream its transceivers. Returns whether that needs an offer. */
  prepare(): boolean {
    for (const stream of this.events.wanted()) {
      if (this.bindings.some((binding) => binding.stream === stream && binding.state !== "ended" && !binding.isOutdated && !binding.isClosed)) continue;
      const at = this.spare.findIndex(({ protocol }) => protocol === stream.protocol);
      const [slot = { protocol: stream.protocol, transceivers: [] }] = at < 0 ? [] : this.spare.splice(at, 1);
      const binding = new Binding(++this.lastId, stream, slot, this.peer, () => this.closed());
      this.bindings.push(binding);
      stream.prepare(binding);
    }
    return this.bindings.some(({ isNegotiated }) => !isNegotiated);
  }

  /** On a running connection a stream waits for its sections' answer: its first key frame would arrive before that. */
  streams(): object[] {
    const listed = this.listed();
    for (const binding of listed) if (binding.state === "new") binding.state = "sent";
    for (const binding of this.bindings) if (binding.isClosed) binding.state = "ended";
    const streams = this.describe(listed);
    this.declared = JSON.stringify(streams);
    return streams;
  }

  answered(refused: readonly number[]): void {
    for (const binding of this.bindings.filter(({ state }) => state === "sent")) {
      binding.state = refused.includes(binding.id) ? "ended" : "accepted";
      if (binding.state === "ended") this.refuse(binding);
    }
    // The edge has stopped sending to these.
    const isFree = ({ isClosed, state }: Binding) => isClosed && state === "ended";
    this.spare.push(...this.bindings.filter(isFree).map(({ slot }) => slot));
    this.bindings = this.bindings.filter((binding) => !isFree(binding));
    if (this.phase === "current") for (const stream of this.hand("")) this.events.added(stream);
  }

  hasImage(id: number): boolean | undefined { return this.bindings.find((binding) => binding.id === id && !binding.isClosed)?.stream.still?.(); }

  notice({ id, state }: Notice): void {
    const binding = this.bindings.find((binding) => binding.id === id && !binding.isClosed);
    if (!binding) return;
    if (state !== "ended") {
      if (state === "paused") this.paused.add(id);
      else this.paused.delete(id);
      if (this.inUse.get(binding.stream) === binding && this.phase === "current") binding.stream.paused?.(state === "paused");
      return;
    }
    binding.state = "ended";
    if (binding.isOutdated || this.phase === "retired") return;
    if (performance.now() - binding.since < GOOD_MS) this.refuse(binding);
    else if (this.inUse.get(binding.stream) !== binding) binding.close();
    if (this.phase === "current") this.hand("");
    void this.update();
  }

  /** The connection is used from now on. */
  use(why: string): void {
    this.phase = "current";
    this.hand(why);
    void this.update();
  }

  /** Another connection is used. This one is closed when the owners of all its streams have let go. */
  retire(): void {
    this.phase = "retired";
    for (const binding of this.bindings) {
      if (this.inUse.get(binding.stream) === binding) binding.stream.retire(binding);
      else binding.close();
    }
    this.closed();
  }

  renew(stream: StreamOptions): void {
    for (const binding of this.bindings) if (binding.stream === stream) binding.isOutdated = true;
  }

  remove(stream: StreamOptions): void {
    this.inUse.delete(stream);
    for (const binding of this.bindings) if (binding.stream === stream) binding.close();
  }

  /** Sends requests until the edge has what is wanted. */
  async update(): Promise<void> {
    if (this.isUpdating) return;
    this.isUpdating = true;
    while (this.phase === "current") {
      const result = await this.peer.update(() => (this.prepare() ? "offer" : JSON.stringify(this.describe(this.listed())) !== this.declared && "streams"), this.events.token);
      if (result === "unchanged") break;
      // It stays locked, and is replaced.
      if (result === "failed") return this.phase === "current" ? this.events.broken() : undefined;
    }
    this.isUpdating = false;
  }

  private listed(): Binding[] {
    return this.bindings.filter(({ state, isClosed, isNegotiated }) => state !== "ended" && !isClosed && (isNegotiated || this.phase === "opening"));
  }

  private describe(bindings: Binding[]): object[] {
    return bindings.map((binding) => {
      const { stream, protocol, view } = binding.stream;
      const role = protocol === "whip" ? { publish: true } : { speaker: this.events.isSpeaker(binding.stream) };
      return { id: binding.id, stream, audio: binding.mid("audio"), video: binding.mid("video"), ...role, ...view() };
    });
  }

  private refuse(binding: Binding): void {
    this.refused.add(binding.stream);
    if (this.inUse.get(binding.stream) !== binding) binding.close();
  }

  /** Gives the owners their newest accepted links. Returns the streams that got one. */
  private hand(why: string): StreamOptions[] {
    for (const stream of this.refused) {
      const before = this.inUse.get(stream);
      this.inUse.delete(stream);
      for (const binding of this.bindings) if (binding.stream === stream) binding.state = "ended";
      if (before) stream.retire(before);
      this.events.failed(stream);
    }
    this.refused.clear();
    const fresh = this.bindings.filter((binding) => binding.state === "accepted" && !binding.isClosed && !binding.isOutdated && this.inUse.get(binding.stream) !== binding);
    for (const binding of fresh) {
      const before = this.inUse.get(binding.stream);
      this.inUse.set(binding.stream, binding);
      binding.stream.use(binding, why);
      binding.stream.paused?.(this.paused.has(binding.id));
      if (before) binding.stream.retire(before);
    }
    return fresh.map(({ stream }) => stream);
  }

  private closed(): void {
    for (const { id, isClosed } of this.bindings) if (isClosed) this.paused.delete(id);
    if (this.phase === "retired" && this.bindings.every(({ isClosed }) => isClosed)) this.peer.close();
    // Without streams the session is deleted, which would overtake this request.
    else if (this.events.wanted().length > 0) void this.update();
  }
}
