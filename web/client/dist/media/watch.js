// `watch`: a stream in an element of a page, over WebRTC, live MP4 or HLS.
import { EdgeSessions } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import { LongspanError } from "../error.js";
import { HlsEdges, httpOf } from "./hls-edges.js";
import { HlsJsPlayback } from "./hls-js.js";
import { HlsPlayback, playsHls, StreamPlayback } from "./playback.js";
import { Player } from "./player.js";
import { Screen } from "./screen.js";
import { LiveSource } from "./timeline.js";
import { TransportChoice } from "./transport-choice.js";
/** Shows a stream. It goes on at another edge, and over another transport, by itself until it is closed. */
export function watch(options) { return new Viewer(options); }
export class Viewer extends Emitter {
    options;
    phase = "connecting";
    /** That whose pictures are seen, and the URL of its edge. */
    transport = null;
    url = null;
    urls;
    choice = new TransportChoice();
    runs = new Map();
    edges = new Map();
    listening = new AbortController();
    timer;
    error = null;
    isMuted = true;
    /** The layers above each other: the newest one shown is on top. */
    layers = 0;
    /** Use `watch`. */
    constructor(options) {
        super(options.onEvent);
        this.options = options;
        this.urls = [...options.urls];
        if (getComputedStyle(options.into).position === "static")
            options.into.style.position = "relative";
        addEventListener("online", () => this.decide(() => this.choice.forgive(performance.now())), { signal: this.listening.signal });
        // The caller gets the viewer before the first event.
        queueMicrotask(() => this.prefer(options.transports ?? ["webrtc", "mp4", "hls"]));
    }
    /** It begins muted, since browsers play nothing else by themselves. Unmute it when the user touches something. */
    get muted() { return this.isMuted; }
    set muted(muted) {
        this.isMuted = muted;
        for (const [transport, { screen }] of this.runs)
            screen.muted = muted || transport !== this.transport;
    }
    /** Changes the transports that may be used. The present one stays until a better one has a picture. */
    prefer(transports) {
        const supported = transports.filter((transport) => this.supports(transport));
        this.decide(() => this.choice.want(performance.now(), supported));
        if (supported.length === 0)
            this.emit({ type: "problem", problem: { code: "unsupported", detail: transports.join(", ") } });
    }
    /** The edges there are now, best first. */
    use(urls) {
        this.urls = [...urls];
        for (const { source } of this.runs.values())
            source.use(urls);
    }
    close() {
        this.listening.abort();
        clearTimeout(this.timer);
        for (const transport of [...this.runs.keys()])
            this.end(transport);
    }
    supports(transport) {
        if (transport === "webrtc")
            return "RTCPeerConnection" in globalThis;
        const hasMediaSource = LiveSource !== undefined;
        return transport === "mp4" ? hasMediaSource : (hasMediaSource && this.options.hlsJs !== undefined) || playsHls();
    }
    decide(event) {
        if (this.listening.signal.aborted)
            return;
        event ? event() : this.choice.decide(performance.now());
        const { running } = this.choice;
        for (const transport of [...this.runs.keys()])
            if (!running.includes(transport))
                this.end(transport);
        for (const transport of running)
            if (!this.runs.has(transport))
                this.start(transport);
        clearTimeout(this.timer);
        const due = this.choice.due();
        if (due < Infinity)
            this.timer = setTimeout(() => this.decide(), Math.max(0, Math.ceil(due - performance.now())));
    }
    start(transport) {
        const layer = document.createElement("div");
        layer.style.cssText = "position:absolute;inset:0";
        // Below the one that is seen.
        this.options.into.append(layer);
        layer.style.zIndex = "0";
        const isSeen = () => this.transport === transport;
        const screen = new Screen(layer, {
            shown: () => this.shown(transport),
            delay: (endToEndMs, bufferMs) => { if (isSeen())
                this.emit({ type: "delay", endToEndMs, bufferMs }); },
            problem: (problem) => {
                if (isSeen() || (this.transport === null && transport === this.choice.running[0]))
                    this.emit({ type: "problem", problem });
                // What the publisher sends next may be playable.
                if (problem?.code === "unsupported")
                    this.lose(transport, new LongspanError("unsupported", `this browser cannot play ${problem.detail}`), "hide");
            },
            silenced: () => {
                this.isMuted = true;
                this.emit({ type: "silenced" });
            },
        });
        screen.muted = true;
        const source = { webrtc: () => this.webrtc(screen), mp4: () => this.mp4(screen), hls: () => this.hls(screen) }[transport]();
        this.runs.set(transport, { source, screen, layer });
        source.use(this.urls);
    }
    end(transport) {
        const run = this.runs.get(transport);
        this.runs.delete(transport);
        run?.source.close();
        run?.screen.close();
        run?.layer.remove();
    }
    shown(transport) {
        const isNew = this.transport !== transport;
        this.transport = transport;
        this.phase = "playing";
        const run = this.runs.get(transport);
        if (run)
            run.layer.style.zIndex = String(++this.layers);
        // Ends the one that was seen before.
        this.decide(() => this.choice.show(performance.now(), transport));
        this.muted = this.isMuted;
        if (isNew)
            this.moved(transport, this.edges.get(transport) ?? this.urls[0], "");
        if (isNew)
            this.status();
    }
    /** A transport shows nothing any more: it goes on trying (`hide`), is tried again later, or never. */
    lose(transport, error, then) {
        this.error = error;
        if (this.transport === transport)
            [this.transport, this.phase] = [null, "connecting"];
        // It may be the one that is calling this.
        queueMicrotask(() => {
            if (this.listening.signal.aborted)
                return;
            const now = performance.now();
            this.decide(() => then === "hide" ? this.choice.hide(now, transport) : this.choice.fail(now, transport, then === "never"));
            this.status();
            if (this.runs.size === 0)
                this.emit({ type: "problem", problem: { code: "refused", detail: error.message } });
            else if (this.transport === null && this.runs.size === 1 && error.code !== "unsupported")
                this.emit({ type: "problem", problem: { code: "waiting", detail: error.message } });
        });
    }
    status() {
        const { phase, transport, url, error } = this;
        this.emit({ type: "status", phase, transport, url, error });
    }
    moved(transport, url, why) {
        this.edges.set(transport, url);
        if (this.transport !== null && this.transport !== transport)
            return;
        const from = this.url;
        this.url = url;
        if (from !== url)
            this.emit({ type: "moved", url, from, why });
    }
    webrtc(screen) {
        const { room, stream, token } = this.options;
        const sessions = new EdgeSessions({
            protocol: "whep", room, stream, token,
            prepare: (connection) => { for (const kind of ["audio", "video"])
                connection.addTransceiver(kind, { direction: "recvonly" }); },
            use: (peer, why) => {
                screen.show((video) => new StreamPlayback(video, peer.received, () => peer.close()));
                if (peer.edge)
                    this.moved("webrtc", peer.edge, why);
            },
            // The screen closes it when the next picture is there.
            retire: () => { },
            tell: (phase, _, error) => {
                if (!error)
                    return;
                const isReplaced = this.transport !== null && this.transport !== "webrtc";
                this.lose("webrtc", new LongspanError(error.code, error.message), phase === "closed" ? "never" : isReplaced ? "later" : "hide");
            },
        });
        return { use: (urls) => sessions.use(urls), close: () => sessions.close() };
    }
    mp4(screen) {
        const { room, stream } = this.options;
        const player = new Player(screen, {
            stream: (edge) => this.address(edge, `live/${encodeURIComponent(room)}/${encodeURIComponent(stream)}.mp4`),
            health: (edge) => this.address(edge, `rooms/${encodeURIComponent(room)}`),
        }, {
            moved: (edge, _, why) => this.moved("mp4", edge, why),
            waiting: (detail) => this.emit({ type: "problem", problem: { code: "waiting", detail } }),
        });
        return player;
    }
    hls(screen) {
        const { room, stream, token, hlsJs } = this.options;
        const folder = `hls/${encodeURIComponent(room)}/${encodeURIComponent(stream)}`;
        if (!hlsJs || !LiveSource)
            return this.nativeHls(screen, folder);
        const edges = new HlsEdges(folder, token, (edge, why) => this.moved("hls", edge, why));
        screen.show((video, failed) => new HlsJsPlayback(video, hlsJs, edges, failed));
        // Requests end with the screen's playback.
        return { use: (urls) => edges.use(urls), close: () => { } };
    }
    nativeHls(screen, folder) {
        let first;
        const use = async (urls) => {
            // Players follow an edge that stops to another one; which one comes next matters when this one fails.
            if (urls[0] === first)
                return;
            first = urls[0];
            const playlists = await Promise.all(urls.map((edge) => this.address(edge, `${folder}/index.m3u8`)));
            if (this.runs.get("hls")?.screen !== screen || urls[0] !== first)
                return;
            let tried = 0;
            screen.show((video, failed) => {
                const at = tried++ % urls.length;
                this.moved("hls", urls[at], at > 0 ? "connection lost" : "");
                return new HlsPlayback(video, playlists[at], failed);
            });
        };
        return { use: (urls) => void use(urls), close: () => { } };
    }
    async address(edge, path) {
        const { token } = this.options;
        const current = typeof token === "function" ? await token() : token;
        return `${httpOf(edge)}/${path}${current ? `?token=${encodeURIComponent(current)}` : ""}`;
    }
}
