// A connection to an edge's live fragmented MP4. Splits it into boxes and reads the origin's clock
// of each fragment. Media is buffered until a sink takes it.

import { LongspanError } from "../error.js";
import { REQUEST_ROUND_TRIPS, rtt } from "../rtt.js";
import { after } from "../timers.js";
import { BoxReader, codecs, decodeTime, producerTime, timescales } from "./mp4.js";
import { refusal } from "./signalling.js";

/** Most media buffered before a sink takes it, in bytes. More makes the feed fail. */
const MAX_BUFFERED = 64 << 20;
/** Time limit for the response headers, in ms. An unreachable edge sends none. */
const ANSWER_MS = 3_000;

/** The origin's wall clock (ms) at a media time (s). */
export interface Stamp { wallMs: number; mediaS: number }

/** An init segment and what it says of the media; `codecs` as in a MIME type. */
export interface MediaInfo { init: Uint8Array[]; codecs: string[]; scales: Map<number, number> }

export interface FeedEvents {
  /** Bytes arrived. The media in them is reported next. */
  progress(bytes: number): void;
  /** Media arrived; `originMs`: the origin's wall clock of it, and `mediaS` its decode time; null if unknown. */
  media(originMs: number | null, mediaS: number | null): void;
  ended(why: LongspanError): void;
}

/** Receives the media of a feed. */
export interface Sink {
  begin(media: MediaInfo): void;
  stamp(stamp: Stamp): void;
  /** `mediaS`: the decode time of a `moof`; null for other boxes. */
  append(data: Uint8Array, mediaS: number | null): void;
}

type Item = { begin: MediaInfo } | { stamp: Stamp } | { append: Uint8Array; mediaS: number | null };

export class Feed {
  private readonly stop = new AbortController();
  private buffered: Item[] = [];
  private bufferedBytes = 0;
  private sink: Sink | null = null;
  private scales = new Map<number, number>();
  private last: Stamp | null = null;
  private closed = false;

  constructor(url: Promise<string>, private readonly events: FeedEvents) {
    const limit = rtt.limit(ANSWER_MS, REQUEST_ROUND_TRIPS);
    const cancelTimeout = after(limit, () => this.stop.abort(new Error(`no response within ${limit} ms`)));
    const lost = (message: string) => new LongspanError("connection_lost", message);
    this.read(url, cancelTimeout)
      .then(() => lost("the edge closed the stream"), (error: Error) => (error instanceof LongspanError ? error : lost(error.message)))
      .then((why) => {
        cancelTimeout();
        if (!this.closed) events.ended(why);
      });
  }

  /** Passes buffered and all later media to a sink. */
  pipeTo(sink: Sink): void {
    this.sink = sink;
    for (const item of this.buffered.splice(0)) this.pass(sink, item);
  }

  close(): void {
    this.closed = true;
    this.stop.abort();
  }

  private async read(url: Promise<string>, gotResponse: () => void): Promise<void> {
    // An edge that stops redirects to another one. Which one comes next is decided here.
    const response = await fetch(await url, { redirect: "error", signal: this.stop.signal });
    gotResponse();
    if (!response.ok || !response.body) {
      const { code, message } = await refusal(response);
      throw new LongspanError(code, message);
    }
    const boxes = new BoxReader();
    const reader = response.body.getReader();
    let ftyp: Uint8Array | null = null;
    for (;;) {
      const { done, value } = await reader.read();
      if (done || this.closed) return;
      this.events.progress(value.length);
      for (const { type, data } of boxes.push(value)) {
        if (type === "ftyp") ftyp = data;
        else if (type === "moov") {
          this.scales = timescales(data);
          this.last = null;
          this.put({ begin: { init: ftyp ? [ftyp, data] : [data], codecs: codecs(data), scales: this.scales } });
        } else if (type === "prft") {
          const { track, wallMs, media } = producerTime(data);
          const scale = this.scales.get(track);
          if (scale) this.put({ stamp: { wallMs, mediaS: media / scale } });
        } else if (type === "moof") this.putFragment(data);
        else this.put({ append: data, mediaS: null });
      }
    }
  }

  private put(item: Item): void {
    if ("stamp" in item) this.last = item.stamp;
    if (this.sink) return this.pass(this.sink, item);
    if ("append" in item) this.bufferedBytes += item.append.length;
    if (this.bufferedBytes > MAX_BUFFERED) throw new Error(`standby buffer exceeded ${MAX_BUFFERED >> 20} MB`);
    this.buffered.push(item);
  }

  private pass(sink: Sink, item: Item): void {
    if ("begin" in item) sink.begin(item.begin);
    else if ("stamp" in item) sink.stamp(item.stamp);
    else sink.append(item.append, item.mediaS);
  }

  private putFragment(moof: Uint8Array): void {
    const time = decodeTime(moof);
    const scale = time && this.scales.get(time.track);
    const mediaS = scale ? time.media / scale : null;
    this.put({ append: moof, mediaS });
    this.events.media(this.last && mediaS !== null ? this.last.wallMs + (mediaS - this.last.mediaS) * 1_000 : null, mediaS);
  }
}
