// `SharedSession`: one WebRTC connection for all streams that a page watches and publishes in a room.
//
// It fails over as a whole. A stream that it cannot carry gets a WHIP or WHEP session of its own, which reports the reason.

import { after } from "../timers.js";
import { Bundle } from "./bundle.js";
import type { TakeEarlySession } from "./early-offer.js";
import { type Carrier, EdgeSessions, type StreamOptions, type Token } from "./edge-sessions.js";
import type { Peer } from "./peer.js";
import type { Failure, SessionsPhase } from "./sessions.js";
import { endpoint } from "./signalling.js";

export interface SharedSessionOptions {
  room: string;
  /** The user's JWT, or a function that returns one. It must allow every stream. */
  token?: Token;
  /** @internal */
  early?: TakeEarlySession | undefined;
}

/** Changes of the views within this time make one request. */
const VIEW_MS = 400;

/** Pass it as `session` to `watch` and `publish`. It connects with its first stream, and disconnects with its last. */
export class SharedSession {
  /** Each stream, and its own session if it has needed one. */
  private readonly streams = new Map<StreamOptions, { own: EdgeSessions | null; urls: readonly string[] }>();
  private readonly bundles = new Map<Peer, Bundle>();
  private sessions: EdgeSessions | null = null;
  private current: Bundle | null = null;
  private speaker: StreamOptions | null = null;
  private urls: readonly string[] = [];
  /** A proxy does not pass its requests. */
  private isUnsupported = false;
  private hasNewViews = false;
  private isScheduled = false;

  constructor(private readonly options: SharedSessionOptions) {}

  /** @internal Carries a stream. The connection uses the edges that any stream has set last. */
  join(stream: StreamOptions): Carrier {
    const entry = { own: null as EdgeSessions | null, urls: this.urls };
    this.streams.set(stream, entry);
    if (this.isUnsupported || stream.room !== this.options.room) this.separate(stream);
    return {
      use: (urls) => {
        entry.urls = urls;
        if (entry.own) return entry.own.use(urls);
        this.urls = urls;
        this.schedule();
      },
      renew: () => {
        entry.own?.renew();
        for (const bundle of this.bundles.values()) bundle.renew(stream);
        this.schedule();
      },
      changed: (isSpeaking) => {
        // A camera that is turned off must not wait.
        if (stream.protocol === "whip") return this.schedule();
        // The last speaker stays the active one until another begins.
        if (isSpeaking) this.speaker = stream;
        if (this.hasNewViews) return;
        this.hasNewViews = true;
        after(VIEW_MS, () => {
          this.hasNewViews = false;
          this.schedule();
        });
      },
      close: () => {
        this.streams.delete(stream);
        entry.own?.close();
        for (const bundle of this.bundles.values()) bundle.remove(stream);
        this.schedule();
      },
    };
  }

  private wanted(): StreamOptions[] { return [...this.streams].filter(([, { own }]) => own === null).map(([stream]) => stream); }

  /** Streams that come and go together make one request. */
  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    const apply = () => {
      this.isScheduled = false;
      if (this.wanted().length === 0) return this.disconnect();
      this.sessions ??= this.connect();
      this.sessions.use(this.urls);
      void this.current?.update();
      if (this.sessions?.seemsBlocked) this.blocked(true);
    };
    // A timer would let the browser render the page before the first offer.
    if (this.sessions) after(0, apply);
    else queueMicrotask(apply);
  }

  private connect(): EdgeSessions {
    const { room, token, early } = this.options;
    const sessions: EdgeSessions = new EdgeSessions({
      token, early,
      url: (edge) => endpoint(edge, "webrtc", room),
      isPublishing: () => this.wanted().some(({ protocol }) => protocol === "whip"),
      declare: (peer) => {
        for (const known of this.bundles.keys()) if (known.connection.signalingState === "closed") this.bundles.delete(known);
        const bundle = new Bundle(peer, {
          wanted: () => this.wanted(),
          token: async () => (typeof token === "function" ? token() : token),
          isSpeaker: (stream) => stream === this.speaker,
          failed: (stream) => this.separate(stream),
          added: (stream) => stream.tell("open", peer.edge, null),
          broken: () => sessions.renew(),
        });
        this.bundles.set(peer, bundle);
        bundle.prepare();
        return bundle;
      },
      use: (peer, why) => {
        this.current = this.bundles.get(peer) ?? null;
        this.current?.use(why);
      },
      retire: (peer) => this.bundles.get(peer)?.retire(),
      tell: (phase, edge, error) => { if (sessions === this.sessions) this.tell(phase, edge, error); },
      blocked: (seemsBlocked) => { if (sessions === this.sessions) this.blocked(seemsBlocked); },
    });
    return sessions;
  }

  private disconnect(): void {
    const { sessions } = this;
    this.sessions = this.current = null;
    sessions?.close();
  }

  private tell(phase: SessionsPhase, edge: string | null, error: Failure | null): void {
    this.isUnsupported ||= error?.code === "http_404";
    for (const stream of this.wanted()) {
      if (error && (phase === "closed" || this.isUnsupported)) this.separate(stream);
      else if (phase !== "open" || this.current?.has(stream)) stream.tell(phase, edge, error);
    }
    if (phase === "closed") this.sessions = this.current = null;
  }

  private blocked(seemsBlocked: boolean): void { for (const stream of this.wanted()) stream.blocked?.(seemsBlocked); }

  private separate(stream: StreamOptions): void {
    const entry = this.streams.get(stream);
    if (!entry || entry.own) return;
    entry.own = EdgeSessions.of(stream);
    if (entry.urls.length > 0) entry.own.use(entry.urls);
    this.schedule();
  }
}
