// Decides at which edge a stream is published or watched over WebRTC, and when. Pure: time and randomness are
// arguments, in ms and 0..1.
//
// Contract: `handle` an input, then perform the outputs from `poll` until it returns null, and handle `timer` at `due()`.
//
// Make before break: while the session in use is silent, or its edge is about to stop, another one is opened beside it,
// and the old one is closed when the new one works. A silent session gets new ICE credentials first: a phone that went
// from Wi-Fi to mobile data goes on in the same session.
import { EdgeSelector, MAX_PAUSE_MS } from "../edge-selector.js";
/** An attempt that is not connected by then is given up. ICE tries UDP first, then TCP. */
export const CONNECT_MS = 6_000;
/** The pause before the next edge is tried beside one that is not connected yet (compare RFC 8305 §5). */
export const STAGGER_MS = 1_500;
/**
 * How long an edge may take to answer an ICE restart, and the session to work again after it, before another one is opened
 * beside it. A publisher waits longer, since its new session is a new generation for all viewers.
 */
export const RESTART_MS = { flowing: 250, connected: 700 };
/** The same on another network, where the edge has to be connected anew first. */
export const NETWORK_MS = 2_000;
export const RECOVER_MS = 1_000;
/** If a second session is connected for this long and silent too, it is the publisher who pauses. */
export const SETTLE_MS = 1_500;
/** A session in use that ends earlier is a failed attempt: the next one waits as after any other. */
export const GOOD_MS = 5_000;
/** Most sessions at once, that in use included. */
const MAX_SESSIONS = 3;
export class Sessions {
    options;
    random;
    phase = "connecting";
    selector = new EdgeSelector();
    sessions = new Map();
    current = null;
    /** Since when it is in use. */
    currentSince = 0;
    last = 0;
    /** The session in use is to be replaced, though it may work. */
    isMoving = false;
    why = "";
    nextAttempt = -Infinity;
    failures = 0;
    error = null;
    outputs = [];
    decided = -Infinity;
    /**
     * `worksWhen`: what a publisher sends arrives once the session is connected; a viewer needs packets.
     * `canRenewToken`: a refused token may be followed by a better one.
     */
    constructor(options, random) {
        this.options = options;
        this.random = random;
    }
    handle(now, input) {
        if (this.phase === "closed")
            return;
        const session = "session" in input ? this.sessions.get(input.session) : undefined;
        if ("session" in input && !session)
            return;
        switch (input.on) {
            case "edges":
                this.setEdges(input.urls);
                break;
            case "connected":
                if (session.state === "opening")
                    this.enter(session, "connected", now);
                break;
            case "flowing":
                if (session.state !== "flowing")
                    this.enter(session, "flowing", now);
                break;
            case "silent":
                if (session.state === "flowing")
                    this.interrupt(now, input.session, session, RESTART_MS[this.options.worksWhen]);
                break;
            case "restarted":
                Object.assign(session, { restart: input.done ? "done" : "failed", since: now });
                break;
            case "leaving":
                if (input.session === this.current)
                    this.leave(session.edge);
                break;
            case "ended":
                this.ended(now, input.session, session, input.failure);
                break;
            case "network":
                this.network(now);
                break;
            case "close":
                this.close(null);
                break;
            case "timer":
        }
        this.decide(now);
    }
    poll() { return this.outputs.shift() ?? null; }
    /** When to handle `timer` at the latest. */
    due() {
        if (this.phase === "closed")
            return Infinity;
        const good = this.current === null ? Infinity : this.currentSince + GOOD_MS;
        const times = [...this.sessions.values()].map(({ state, since, restart, patience }) => {
            if (state === "opening")
                return since + CONNECT_MS;
            if (state === "connected")
                return since + SETTLE_MS;
            if (state === "silent")
                return since + (restart === "asked" ? patience : RECOVER_MS);
            return Infinity;
        });
        return Math.min(...[...times, good].filter((time) => time > this.decided), this.nextAttempt > this.decided ? this.nextAttempt : Infinity);
    }
    setEdges(urls) {
        if (!this.selector.setEdges(urls))
            return;
        // Another edge is the best one now.
        this.isMoving = this.current !== null;
        this.why = "";
        this.nextAttempt = -Infinity;
    }
    /** The next session is opened at another edge than this one, if there is one. */
    leave(edge) {
        if (this.isMoving || this.selector.all.length < 2)
            return;
        this.isMoving = true;
        this.why = "the edge stops";
        this.selector.selectAfter(edge);
        this.nextAttempt = -Infinity;
    }
    interrupt(now, id, session, patience) {
        this.enter(session, "silent", now);
        Object.assign(session, { restart: "asked", patience });
        if (id === this.current)
            this.why = "silence";
        this.outputs.push({ do: "restart", session: id });
    }
    network(now) {
        this.nextAttempt = -Infinity;
        for (const [id, session] of this.sessions) {
            if (session.state !== "opening" && session.restart !== "asked")
                this.interrupt(now, id, session, NETWORK_MS);
        }
    }
    ended(now, id, session, failure) {
        this.sessions.delete(id);
        this.outputs.push({ do: "close", session: id });
        const { status } = failure;
        const isDenied = status === 401 || status === 403;
        // What one edge cannot take no other can. Somebody else's stream is taken over only by who had it.
        const isFinal = (isDenied && !this.options.canRenewToken) || status === 406 || status === 415 || (status === 409 && this.phase === "connecting");
        if (isFinal)
            return this.close(failure);
        if (id === this.current) {
            this.current = null;
            this.error = failure;
            this.why = failure.message;
            if (now - this.currentSince < GOOD_MS)
                return this.failed(now, session.edge, failure);
            this.selector.selectAfter(session.edge);
            this.nextAttempt = -Infinity;
        }
        else
            this.failed(now, session.edge, failure);
    }
    /** An attempt at an edge failed: when the next one is tried depends on how many did. */
    failed(now, edge, failure) {
        this.selector.select(edge);
        const pause = this.selector.failed(this.random());
        this.failures += 1;
        const isRoundOver = this.failures >= this.selector.all.length;
        this.nextAttempt = now + Math.max(pause, isRoundOver ? Math.min(failure.retryMs ?? 0, MAX_PAUSE_MS) : 0);
        this.error = failure;
        if (isRoundOver && this.current === null)
            this.tell(this.phase);
    }
    decide(now) {
        if (this.phase === "closed")
            return;
        this.decided = now;
        for (const [id, session] of [...this.sessions]) {
            if (session.state === "opening" && now - session.since >= CONNECT_MS) {
                this.ended(now, id, session, { status: 0, code: "blocked", message: `${session.edge} answers, but no media gets through: UDP and TCP are blocked` });
            }
        }
        const isNew = this.choose(now);
        if (this.current !== null && now - this.currentSince >= GOOD_MS) {
            this.failures = 0;
            this.selector.succeeded();
        }
        const current = this.current === null ? undefined : this.sessions.get(this.current);
        const needed = current === undefined || this.isMoving || this.isLost(now, current);
        if (!needed) {
            for (const id of [...this.sessions.keys()])
                if (id !== this.current)
                    this.drop(id);
        }
        else if (now >= this.nextAttempt && this.sessions.size < MAX_SESSIONS)
            this.open(now, current);
        const phase = current?.state === "flowing" || current?.state === "connected" ? "open" : this.phase === "connecting" ? "connecting" : "reconnecting";
        if (isNew || phase !== this.phase)
            this.tell(phase);
    }
    /** Uses the newest session that works better than the present one, if there is one. */
    choose(now) {
        const current = this.current === null ? undefined : this.sessions.get(this.current);
        const works = (session) => session.state === "flowing" || (session.state === "connected" && (this.options.worksWhen === "connected" || current === undefined || (current.state !== "flowing" && now - session.since >= SETTLE_MS)));
        if (current?.state === "silent" && current.restart === "done" && [...this.sessions.values()].some((it) => it !== current && it.state === "connected" && now - it.since >= SETTLE_MS)) {
            // The edge answers, and no other one has more: nothing is wrong with this session.
            this.enter(current, "connected", now);
            return false;
        }
        const better = [...this.sessions].reverse().find(([id, session]) => id !== this.current && works(session));
        if (!better || (current?.state === "flowing" && !this.isMoving))
            return false;
        const [id, { edge }] = better;
        this.current = id;
        this.currentSince = now;
        this.isMoving = false;
        this.error = null;
        this.nextAttempt = -Infinity;
        this.selector.select(edge);
        this.outputs.push({ do: "use", session: id, why: this.why });
        for (const other of [...this.sessions.keys()])
            if (other !== id)
                this.drop(other);
        return true;
    }
    /** Whether a session needs another one beside it. */
    isLost(now, { state, since, restart, patience }) {
        if (state !== "silent")
            return false;
        return restart === "failed" || now - since >= (restart === "asked" ? patience : RECOVER_MS);
    }
    open(now, current) {
        const isTried = (edge) => [...this.sessions].some(([id, session]) => id !== this.current && session.edge === edge);
        if (current && !this.isMoving && this.selector.current() === current.edge)
            this.selector.selectAfter(current.edge);
        for (let i = 0; i < this.selector.all.length && isTried(this.selector.current()); i++)
            this.selector.selectAfter(this.selector.current());
        const edge = this.selector.current();
        if (edge === null || isTried(edge))
            return;
        // No other edge took it: it stays where it works.
        if (this.isMoving && edge === current?.edge && !this.isLost(now, current)) {
            this.isMoving = false;
            return;
        }
        const id = ++this.last;
        this.sessions.set(id, { edge, state: "opening", since: now, restart: "none", patience: 0 });
        this.nextAttempt = now + STAGGER_MS;
        this.outputs.push({ do: "open", session: id, edge });
    }
    enter(session, state, now) {
        Object.assign(session, { state, since: now, restart: "none" });
    }
    drop(id) {
        this.sessions.delete(id);
        this.outputs.push({ do: "close", session: id });
    }
    close(error) {
        for (const id of [...this.sessions.keys()])
            this.drop(id);
        this.current = null;
        this.error = error;
        this.tell("closed");
    }
    tell(phase) {
        this.phase = phase;
        this.outputs.push({ do: "tell", phase, error: phase === "open" ? null : this.error });
    }
}
