// Plays a live MP4 from whichever edge delivers it: `failover` decides, `feed` connects, `screen`
// shows.
import { Failover } from "./failover.js";
import { Feed } from "./feed.js";
import { LiveSource, Timeline } from "./timeline.js";
/** An edge that delivers for this long is live, even if its origin's clock seems older. Replaying what it had takes less. */
const LIVE_MS = 500;
/** Time limit for a probe. */
const PROBE_MS = 1_000;
export class Player {
    addresses;
    events;
    core = new Failover();
    sink;
    connections = new Map();
    /** The origin's wall clock of the newest media of the edge in use, in ms. */
    newest = -Infinity;
    timer;
    /** The connection whose media is shown. */
    shown = null;
    constructor(screen, addresses, events) {
        this.addresses = addresses;
        this.events = events;
        this.sink = new ScreenSink(screen);
    }
    /** Plays from the first of these edges that works. */
    use(edges) {
        const [wanted, ...others] = edges;
        if (wanted)
            this.core.setEdges(performance.now(), wanted, others);
        this.step();
    }
    close() {
        this.core.reset();
        for (const edge of [...this.connections.keys()])
            this.drop(edge);
        clearTimeout(this.timer);
    }
    step() {
        const now = performance.now();
        for (let action = this.core.poll(now); action !== null; action = this.core.poll(now)) {
            if (action.do === "connect")
                this.connect(action.edge);
            else if (action.do === "drop")
                this.drop(action.edge);
            else if (action.do === "probe")
                void this.probe(action.edge);
            else
                this.take(action.edge, action.from, action.why);
        }
        clearTimeout(this.timer);
        const due = this.core.due();
        if (due < Infinity)
            this.timer = setTimeout(() => this.step(), Math.max(0, due - performance.now()));
    }
    connect(edge) {
        this.drop(edge);
        const connection = {
            first: null,
            feed: new Feed(this.addresses.stream(edge), {
                media: (originMs) => this.media(edge, connection, originMs),
                ended: (why) => {
                    if (this.connections.get(edge) !== connection)
                        return;
                    this.connections.delete(edge);
                    this.core.lost(performance.now(), edge, "connection lost");
                    if (this.core.edge === null)
                        this.events.waiting(why);
                    this.step();
                },
            }),
        };
        this.connections.set(edge, connection);
    }
    media(edge, connection, originMs) {
        if (this.connections.get(edge) !== connection)
            return;
        const now = performance.now();
        connection.first ??= now;
        const newer = originMs === null || originMs > this.newest || now - connection.first > LIVE_MS;
        this.core.received(now, edge, newer);
        if (newer && connection !== this.shown)
            this.step();
        if (edge === this.core.edge && originMs !== null)
            this.newest = Math.max(this.newest, originMs);
    }
    take(edge, from, why) {
        for (const other of [...this.connections.keys()])
            if (other !== edge)
                this.drop(other);
        const connection = this.connections.get(edge);
        if (!connection)
            return;
        this.shown = connection;
        connection.feed.pipeTo(this.sink);
        this.events.moved(edge, from, why);
    }
    drop(edge) {
        this.connections.get(edge)?.feed.close();
        this.connections.delete(edge);
    }
    async probe(edge) {
        const response = await this.addresses.health(edge).then((url) => fetch(url, { signal: AbortSignal.timeout(PROBE_MS) })).catch(() => null);
        this.core.probed(performance.now(), edge, response?.ok ?? false);
        this.step();
    }
}
/** Shows media on a screen: each init segment begins a new timeline there. */
class ScreenSink {
    screen;
    timeline = null;
    constructor(screen) {
        this.screen = screen;
    }
    begin(media) {
        const unknown = media.codecs.filter((codec) => !LiveSource?.isTypeSupported(`video/mp4; codecs="${codec}"`));
        this.timeline = null;
        if (unknown.length > 0)
            this.screen.refuse(unknown.join(", "));
        else
            this.screen.show((video, failed) => this.timeline = new Timeline(video, media, failed));
    }
    stamp(stamp) { this.timeline?.stamp(stamp); }
    append(data) { this.timeline?.append(data); }
}
