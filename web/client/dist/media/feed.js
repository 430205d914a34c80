// A connection to an edge's live fragmented MP4. Splits it into boxes and reads the origin's clock
// of each fragment. Media is buffered until a sink takes it.
import { BoxReader, codecs, decodeTime, producerTime, timescales } from "./mp4.js";
/** Most media buffered before a sink takes it, in bytes. More makes the feed fail. */
const MAX_BUFFERED = 64 << 20;
/** Time limit for the response headers, in ms. An unreachable edge sends none. */
const ANSWER_MS = 3_000;
export class Feed {
    events;
    stop = new AbortController();
    buffered = [];
    bufferedBytes = 0;
    sink = null;
    scales = new Map();
    last = null;
    closed = false;
    constructor(url, events) {
        this.events = events;
        const timeout = setTimeout(() => this.stop.abort(new Error(`no answer within ${ANSWER_MS} ms`)), ANSWER_MS);
        this.read(url, () => clearTimeout(timeout))
            .then(() => "the edge ended it", (error) => error.message)
            .then((why) => {
            clearTimeout(timeout);
            if (!this.closed)
                events.ended(why);
        });
    }
    /** Passes buffered and all later media to a sink. */
    pipeTo(sink) {
        this.sink = sink;
        for (const item of this.buffered.splice(0))
            this.pass(sink, item);
    }
    close() {
        this.closed = true;
        this.stop.abort();
    }
    async read(url, gotResponse) {
        // An edge that stops redirects to another one. Which one comes next is decided here.
        const response = await fetch(await url, { redirect: "error", signal: this.stop.signal });
        gotResponse();
        if (!response.ok || !response.body) {
            const body = await response.json().catch(() => ({}));
            throw new Error(body.message ?? `HTTP ${response.status}`);
        }
        const boxes = new BoxReader();
        const reader = response.body.getReader();
        let ftyp = null;
        for (;;) {
            const { done, value } = await reader.read();
            if (done || this.closed)
                return;
            for (const { type, data } of boxes.push(value)) {
                if (type === "ftyp")
                    ftyp = data;
                else if (type === "moov") {
                    this.scales = timescales(data);
                    this.last = null;
                    this.put({ begin: { init: ftyp ? [ftyp, data] : [data], codecs: codecs(data), scales: this.scales } });
                }
                else if (type === "prft") {
                    const { track, wallMs, media } = producerTime(data);
                    const scale = this.scales.get(track);
                    if (scale)
                        this.put({ stamp: { wallMs, mediaS: media / scale } });
                }
                else
                    this.put({ append: data });
                if (type === "moof")
                    this.events.media(this.origin(data));
            }
        }
    }
    put(item) {
        if ("stamp" in item)
            this.last = item.stamp;
        if (this.sink)
            return this.pass(this.sink, item);
        if ("append" in item)
            this.bufferedBytes += item.append.length;
        if (this.bufferedBytes > MAX_BUFFERED)
            throw new Error(`more than ${MAX_BUFFERED >> 20} MB came before it was needed`);
        this.buffered.push(item);
    }
    pass(sink, item) {
        if ("begin" in item)
            sink.begin(item.begin);
        else if ("stamp" in item)
            sink.stamp(item.stamp);
        else
            sink.append(item.append);
    }
    origin(moof) {
        const time = decodeTime(moof);
        const scale = time && this.scales.get(time.track);
        return this.last && scale ? this.last.wallMs + (time.media / scale - this.last.mediaS) * 1_000 : null;
    }
}
