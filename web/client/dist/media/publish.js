// `publish`: a camera, microphone or screen as a stream of a room, over WebRTC.
import { EdgeSessions } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import { LongspanError } from "../error.js";
/**
 * The picture's sizes, and most bits a second of each: viewers get the one that their connection carries. The lowest
 * first, as RFC 8853 wants it.
 */
const LAYERS = [
    { rid: "l", scaleResolutionDownBy: 4, maxBitrate: 150_000 },
    { rid: "m", scaleResolutionDownBy: 2, maxBitrate: 500_000 },
    { rid: "h", scaleResolutionDownBy: 1, maxBitrate: 1_800_000 },
];
/** What a camera is asked for. Echo, noise and level are the browser's work. */
export const CAMERA = { width: { ideal: 1280 }, height: { ideal: 720 }, frameRate: { ideal: 30, max: 30 } };
/** Publishes a stream. It goes on at another edge by itself until it is closed. */
export function publish(options) { return new Publisher(options); }
/** Asks the browser for devices. Rejects with a `LongspanError` that says what the user can do. */
export async function openMedia(constraints) {
    const { mediaDevices } = navigator;
    if (!mediaDevices)
        throw new LongspanError("insecure_page", "browsers give camera and microphone to pages over HTTPS only");
    return mediaDevices.getUserMedia(constraints).catch((error) => { throw deviceError(error); });
}
export class Publisher extends Emitter {
    options;
    phase = "connecting";
    /** The URL of the edge in use. */
    url = null;
    /** What is sent; null until the browser gave it. */
    media = null;
    tracks = { audio: null, video: null };
    senders = new Set();
    /** Tracks that were asked for here, and end here. */
    own = new Set();
    sessions = null;
    /** Use `publish`. */
    constructor(options) {
        super(options.onEvent);
        this.options = options;
        queueMicrotask(() => void this.start());
    }
    /** Sends something else from now on, without an interruption. A kind that it does not have is not sent any more. */
    async replace(media) {
        const isOwn = !(media instanceof MediaStream);
        const next = isOwn ? await openMedia(media) : media;
        if (this.phase === "closed") {
            if (isOwn)
                for (const track of next.getTracks())
                    track.stop();
            return;
        }
        const before = [...this.own];
        this.own.clear();
        this.media = next;
        for (const kind of ["audio", "video"]) {
            const track = next.getTracks().find((it) => it.kind === kind) ?? null;
            this.tracks[kind] = track;
            if (!track)
                continue;
            if (isOwn)
                this.own.add(track);
            track.addEventListener("ended", () => { if (this.tracks[kind] === track)
                this.emit({ type: "ended", kind }); });
        }
        await Promise.all([...this.senders].map((connection) => this.send(connection)));
        for (const track of before)
            if (!next.getTracks().includes(track))
                track.stop();
        this.emit({ type: "media", media: next });
    }
    /** The edges there are now, best first. */
    use(urls) { this.sessions?.use(urls); }
    /** Ends the stream, and the devices that were opened here. */
    close() {
        if (this.phase === "closed")
            return;
        this.sessions?.close();
        this.end(null);
    }
    async start() {
        const { urls, room, stream, token, media = { audio: true, video: CAMERA } } = this.options;
        try {
            await this.replace(media);
        }
        catch (error) {
            return this.end(error);
        }
        if (this.phase === "closed")
            return;
        this.sessions = new EdgeSessions({
            protocol: "whip", room, stream, token,
            prepare: (connection) => this.prepare(connection),
            use: () => { },
            retire: (peer) => peer.close(),
            tell: (phase, url, error) => {
                const failure = error && new LongspanError(error.code, error.message);
                if (phase === "closed")
                    return this.end(failure);
                [this.phase, this.url] = [phase, url];
                this.emit({ type: "status", phase, url, error: failure });
            },
        });
        this.sessions.use(urls);
    }
    end(error) {
        if (this.phase === "closed")
            return;
        for (const track of this.own)
            track.stop();
        [this.phase, this.url] = ["closed", null];
        this.emit({ type: "status", phase: "closed", url: null, error });
    }
    /** Both kinds are offered, though one may be sent only later: WHIP has no second offer. */
    prepare(connection) {
        const stream = new MediaStream();
        connection.addTransceiver("audio", { direction: "sendonly", streams: [stream] });
        const video = connection.addTransceiver("video", { direction: "sendonly", streams: [stream], sendEncodings: LAYERS });
        // Edges take H.264, which every browser sends.
        const codecs = RTCRtpSender.getCapabilities("video")?.codecs.filter(({ mimeType }) => /h264|rtx/i.test(mimeType)) ?? [];
        if (codecs.some(({ mimeType }) => /h264/i.test(mimeType)))
            video.setCodecPreferences?.(codecs);
        this.senders.add(connection);
        connection.addEventListener("connectionstatechange", () => { if (connection.connectionState === "closed")
            this.senders.delete(connection); });
        void this.send(connection);
    }
    async send(connection) {
        if (connection.connectionState === "closed")
            return void this.senders.delete(connection);
        const [audio, video] = connection.getTransceivers();
        await Promise.all([audio?.sender.replaceTrack(this.tracks.audio), video?.sender.replaceTrack(this.tracks.video)]);
    }
}
/** Error names: W3C Media Capture and Streams §10.2. */
function deviceError({ name, message }) {
    switch (name) {
        case "NotAllowedError":
        case "SecurityError": return new LongspanError("media_denied", "the browser was not allowed to use camera or microphone");
        case "NotFoundError":
        case "OverconstrainedError": return new LongspanError("media_missing", "there is no such camera or microphone");
        case "NotReadableError":
        case "AbortError": return new LongspanError("media_busy", "another program uses the camera or the microphone");
        default: return new LongspanError("media_failed", message);
    }
}
