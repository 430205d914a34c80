// Plays a live MP4 from whichever edge delivers it: `failover` decides, `feed` connects, `screen`
// shows.

import type { LongspanError } from "../error.js";
import { requestTimeout, rtt } from "../rtt.js";
import { Alarm } from "../timers.js";
import { Failover, NARROW_SLACK_MS } from "./failover.js";
import { Feed, type MediaInfo, type Sink, type Stamp } from "./feed.js";
import type { Throughput } from "./playback.js";
import type { Screen } from "./screen.js";
import { playsInMp4, Timeline } from "./timeline.js";

/** The URLs of a stream and of its health at an edge, with a token. */
export interface Addresses { stream(edge: string): Promise<string>; health(edge: string): Promise<string> }

export interface PlayerEvents extends Throughput {
  /** The stream comes from another edge now. */
  moved(edge: string, from: string | null, why: string): void;
  /** Nothing has come yet. */
  waiting(why: string): void;
  /** An edge refused or ended a connection, and no other one delivers. */
  failed(why: LongspanError): void;
}

/** An edge that delivers for this long is live, even if its origin's clock seems older. Replaying what it had takes less. */
const LIVE_MS = 500;
/** Time limit for a probe. */
const PROBE_MS = 1_000;

/** A larger step between two decode times is a discontinuity, in seconds. */
const MAX_STEP_S = 3;

/** From the first byte until this much media has arrived, the link may be narrow. */
const PROOF_MS = 500;

interface Connection { feed: Feed; first: number | null; lastBytes: number; newestS: number | null }

export class Player {
  private readonly core = new Failover(rtt);
  private readonly sink: Sink;
  private readonly connections = new Map<string, Connection>();
  /** The origin's wall clock of the newest media of the edge in use, in ms. */
  private newest = -Infinity;
  private readonly alarm = new Alarm(() => this.step());
  /** The connection whose media is shown. */
  private shown: Connection | null = null;
  /** The duration of the media received so far; null before the first byte. */
  private deliveredMs: number | null = null;

  /** `isNarrow`: the link has no room for the main video, so more is buffered. */
  constructor(screen: Screen, private readonly addresses: Addresses, private readonly events: PlayerEvents, private readonly isNarrow = false) {
    this.sink = new ScreenSink(screen, isNarrow);
  }

  /** Plays from the first of these edges that works. */
  use(edges: readonly string[]): void {
    const [wanted, ...others] = edges;
    if (wanted) this.core.setEdges(performance.now(), wanted, others);
    this.step();
  }

  close(): void {
    this.core.reset();
    for (const edge of [...this.connections.keys()]) this.drop(edge);
    this.alarm.set(Infinity);
  }

  private get slackMs(): number { return this.isNarrow || (this.deliveredMs ?? Infinity) < PROOF_MS ? NARROW_SLACK_MS : 0; }

  private step(): void {
    const now = performance.now();
    this.core.slackMs = this.slackMs;
    for (let action = this.core.poll(now); action !== null; action = this.core.poll(now)) {
      if (action.do === "connect") this.connect(action.edge);
      else if (action.do === "drop") this.drop(action.edge);
      else if (action.do === "probe") void this.probe(action.edge);
      else this.take(action.edge, action.from, action.why);
    }
    this.alarm.set(this.core.due());
  }

  private connect(edge: string): void {
    this.drop(edge);
    const connection: Connection = {
      first: null,
      lastBytes: 0,
      newestS: null,
      feed: new Feed(this.addresses.stream(edge), {
        progress: (bytes) => this.progress(edge, connection, bytes),
        media: (originMs, mediaS) => {
          this.media(edge, connection, originMs);
          if (mediaS !== null) this.advance(connection, mediaS);
        },
        ended: (why) => {
          if (this.connections.get(edge) !== connection) return;
          this.connections.delete(edge);
          this.core.lost(performance.now(), edge, "connection lost");
          if (this.core.edge === null) this.events.waiting(why.message);
          if (![...this.connections.values()].some((it) => it === this.shown)) this.events.failed(why);
          this.step();
        },
      }),
    };
    this.connections.set(edge, connection);
  }

  /** On a slow link a single key frame takes longer than failover waits. */
  private progress(edge: string, connection: Connection, bytes: number): void {
    const now = performance.now();
    if (connection === this.shown) {
      this.core.received(now, edge, false);
      this.events.waited(now - connection.lastBytes, bytes);
    }
    connection.lastBytes = now;
    this.deliveredMs ??= 0;
  }

  private advance(connection: Connection, mediaS: number): void {
    const step = mediaS - (connection.newestS ?? mediaS);
    const isJump = Math.abs(step) > MAX_STEP_S;
    if (step >= 0 || isJump) connection.newestS = mediaS;
    if (step <= 0 || isJump || connection !== this.shown) return;
    this.events.delivered(1_000 * step);
    this.deliveredMs = (this.deliveredMs ?? 0) + 1_000 * step;
    if (this.core.slackMs !== this.slackMs) this.step();
  }

  private media(edge: string, connection: Connection, originMs: number | null): void {
    if (this.connections.get(edge) !== connection) return;
    const now = performance.now();
    connection.first ??= now;
    const newer = originMs === null || originMs > this.newest || now - connection.first > LIVE_MS;
    this.core.received(now, edge, newer);
    if (newer && connection !== this.shown) this.step();
    if (edge === this.core.edge && originMs !== null) this.newest = Math.max(this.newest, originMs);
  }

  private take(edge: string, from: string | null, why: string): void {
    for (const other of [...this.connections.keys()]) if (other !== edge) this.drop(other);
    const connection = this.connections.get(edge);
    if (!connection) return;
    this.shown = connection;
    connection.feed.pipeTo(this.sink);
    this.events.moved(edge, from, why);
  }

  private drop(edge: string): void {
    this.connections.get(edge)?.feed.close();
    this.connections.delete(edge);
  }

  private async probe(edge: string): Promise<void> {
    const response = await this.addresses.health(edge).then((url) => fetch(url, { signal: requestTimeout(PROBE_MS) })).catch(() => null);
    this.core.probed(performance.now(), edge, response?.ok ?? false);
    this.step();
  }
}

/** Shows media on a screen: each init segment begins a new timeline there. */
class ScreenSink implements Sink {
  private timeline: Timeline | null = null;
  private isFirst = true;

  constructor(private readonly screen: Screen, private readonly isNarrow: boolean) {}

  begin(media: MediaInfo): void {
    const unknown = media.codecs.filter((codec) => !playsInMp4(codec));
    this.timeline = null;
    if (unknown.length > 0) this.screen.refuse(unknown.join(", "));
    else this.screen.show((video, failed) => this.timeline = new Timeline(video, media, failed, this.isNarrow, this.replaced()));
  }

  stamp(stamp: Stamp): void { this.timeline?.stamp(stamp); }
  append(data: Uint8Array, mediaS: number | null): void { this.timeline?.append(data, mediaS); }

  /** What is shown before the first timeline is another rendition. A narrow link keeps its buffer across edges, too. */
  private replaced(): Timeline | undefined {
    const { isFirst, screen: { playing } } = this;
    this.isFirst = false;
    return (isFirst || this.isNarrow) && playing instanceof Timeline ? playing : undefined;
  }
}
