// The driver of `Core`: WebSockets and timers. It decides nothing.
import { Core } from "./core.js";
import { presenceOf } from "./presence.js";
import { PROTOCOL } from "./wire.js";
export { LongspanError } from "./error.js";
export { MAX_QUEUED, MAX_QUEUED_BYTES } from "./outbox.js";
export { CAMERA, openMedia, publish, Publisher } from "./media/publish.js";
export { watch, Viewer } from "./media/watch.js";
export { MAX_DEPTH, MAX_MESSAGE } from "./wire.js";
/** Time limit for asking the edge why a WebSocket was refused. */
const ASK_MS = 1_000;
/** Joins a room. The client reconnects by itself until it is closed. */
export function connect(options) {
    return new Client(options);
}
export class Client {
    options;
    core;
    sockets = new Map();
    promises = new Map();
    listeners = new Map();
    Socket;
    timer;
    published = 0;
    isRunning = false;
    /** Use `connect`. */
    constructor(options) {
        this.options = options;
        const { urls, session, token } = options;
        const Socket = options.WebSocket ?? globalThis.WebSocket;
        if (!Socket)
            throw new TypeError("there is no WebSocket here; give one as the option WebSocket");
        if (urls.length === 0)
            throw new TypeError("urls names no edge");
        for (const url of urls)
            address(url, options.room);
        if (session !== undefined && !/^[0-9a-f]{32}$/i.test(session))
            throw new TypeError(`session is ${JSON.stringify(session)}, not 32 hexadecimal digits`);
        this.Socket = Socket;
        this.core = new Core({ urls: [...urls], session, canRenewToken: typeof token === "function" }, { unit: Math.random, session: randomSession });
        const page = globalThis;
        page.addEventListener?.("online", this.wake);
        // The caller gets the client before the first event.
        queueMicrotask(() => this.handle({ on: "start" }));
    }
    /** The room's current keyed state. */
    get state() { return this.core.reader.state; }
    /** Who is in the room. */
    get presence() { return presenceOf(this.core.reader.state); }
    /** The newest message received. */
    get seq() { return this.core.reader.seq; }
    get phase() { return this.core.phase; }
    /** The member's name, as the edge reports it; null before the first welcome. */
    get member() { return this.core.member; }
    /** The URL of the active edge. */
    get url() { return this.core.url; }
    get session() { return this.core.session; }
    /** The number of published messages without an answer. */
    get pending() { return this.core.pending; }
    /**
     * Publishes a message. Resolves when it is committed, however many connections that takes, with
     * its position `seq` in the room's log (none if it is `ephemeral`). Rejects with a
     * `LongspanError`.
     */
    publish(message) {
        return new Promise((resolve, reject) => {
            const id = ++this.published;
            this.promises.set(id, { resolve, reject });
            this.handle({ on: "publish", id, message });
        });
    }
    /** Adds a listener for one type of event. Call the returned function to remove it. */
    on(type, listener) {
        const listeners = this.listeners.get(type) ?? new Set();
        this.listeners.set(type, listeners.add(listener));
        return () => void listeners.delete(listener);
    }
    /** Sets the available edges, best first. If the first one is new the client moves to it, and uses the current one until then. */
    use(urls) {
        for (const url of urls)
            address(url, this.options.room);
        this.handle({ on: "urls", urls: [...urls] });
    }
    /** Leaves the room. Messages without an answer are rejected. */
    close() {
        this.handle({ on: "close" });
        const page = globalThis;
        page.removeEventListener?.("online", this.wake);
    }
    wake = () => this.handle({ on: "wake" });
    handle(input) {
        this.core.handle(performance.now(), input);
        // A listener that publishes calls this again: the loop below handles those outputs too.
        if (this.isRunning)
            return;
        this.isRunning = true;
        for (let output = this.core.poll(); output !== null; output = this.core.poll()) {
            switch (output.do) {
                case "open":
                    void this.open(output.link, output.url);
                    break;
                case "send":
                    this.sockets.get(output.link)?.send(output.text);
                    break;
                case "close":
                    this.disconnect(output.link);
                    break;
                case "tell":
                    this.emit(output.event);
                    break;
                case "settle": {
                    const { settled } = output;
                    const promise = this.promises.get(settled.id);
                    this.promises.delete(settled.id);
                    if ("error" in settled)
                        promise?.reject(settled.error);
                    else
                        promise?.resolve({ ...(settled.seq !== undefined && { seq: settled.seq }) });
                }
            }
        }
        this.isRunning = false;
        clearTimeout(this.timer);
        const due = this.core.due();
        if (due < Infinity)
            this.timer = setTimeout(() => this.handle({ on: "timer" }), Math.max(0, Math.ceil(due - performance.now())));
    }
    async open(link, url) {
        this.sockets.set(link, null);
        const closed = (reason, denied) => {
            if (this.sockets.delete(link))
                this.handle({ on: "closed", link, reason, ...(denied && { denied }) });
        };
        try {
            const { token } = this.options;
            const currentToken = typeof token === "function" ? await token() : token;
            if (!this.sockets.has(link))
                return;
            const endpoint = address(url, this.options.room, currentToken);
            const socket = new this.Socket(endpoint, [PROTOCOL]);
            let isOpen = false;
            this.sockets.set(link, socket);
            socket.onopen = () => {
                isOpen = true;
                this.handle({ on: "opened", link });
            };
            socket.onmessage = ({ data }) => this.handle({ on: "text", link, text: String(data) });
            socket.onclose = ({ code, reason }) => {
                const why = `the connection was closed: ${reason || code}`;
                if (isOpen)
                    closed(why);
                else
                    void denial(endpoint).then((denied) => closed(why, denied));
            };
            socket.onerror = () => { };
        }
        catch (error) {
            // Not while outputs are being handled.
            queueMicrotask(() => closed(error.message));
        }
    }
    /** Closes a connection without waiting for the other side, which may be gone. */
    disconnect(link) {
        const socket = this.sockets.get(link);
        this.sockets.delete(link);
        if (!socket)
            return;
        socket.onopen = socket.onmessage = socket.onclose = null;
        // `ws` throws errors that have no listener.
        socket.onerror = () => { };
        socket.close();
    }
    emit(event) {
        for (const listener of [this.options.onEvent, ...this.listeners.get(event.type) ?? []]) {
            try {
                listener?.(event);
            }
            catch (error) {
                // An error in a listener must not stop the client; it is reported as uncaught.
                queueMicrotask(() => { throw error; });
            }
        }
    }
}
/** The URL of a room's messages at an edge. */
function address(edge, room, token) {
    let url;
    try {
        url = new URL(edge);
    }
    catch {
        throw new TypeError(`${JSON.stringify(edge)} is not the URL of an edge`);
    }
    if (!/^(https?|wss?):$/.test(url.protocol))
        throw new TypeError(`${JSON.stringify(edge)} begins with neither http nor ws`);
    const base = `${url.protocol.replace("http", "ws")}//${url.host}${url.pathname.replace(/\/$/, "")}`;
    return `${base}/rooms/${encodeURIComponent(room)}/messages?skips=1${token ? `&token=${encodeURIComponent(token)}` : ""}`;
}
/** Why a WebSocket was refused, if it was because of the token: the WebSocket API does not say, a plain HTTP request does. */
async function denial(endpoint) {
    try {
        const response = await fetch(endpoint.replace(/^ws/, "http"), { signal: AbortSignal.timeout(ASK_MS) });
        const body = response.status === 401 || response.status === 403 ? await response.json() : {};
        return typeof body.error === "string" ? { error: body.error, message: body.message ?? body.error } : undefined;
    }
    catch {
        return undefined;
    }
}
function randomSession() {
    return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
