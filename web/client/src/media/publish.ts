// `publish`: a camera, microphone or screen as a stream of a room, over WebRTC.

import { EdgeSessions, type Token } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import { LongspanError } from "../error.js";
import type { SessionsPhase } from "./sessions.js";

export interface PublishOptions {
  /** Edge URLs (`https://edge-1.example`) in order of preference. The client fails over to the next one. */
  urls: string[];
  room: string;
  stream: string;
  /** The publisher's JWT, or a function that returns one, called before each connection. */
  token?: Token;
  /** The media to publish, or `getUserMedia` constraints. Default: camera and microphone. */
  media?: MediaStream | MediaStreamConstraints;
  /** Receives all events, in order. */
  onEvent?: (event: PublishEvent) => void;
}

export type PublishPhase = SessionsPhase;
export type PublishEvent =
  | { type: "status"; phase: PublishPhase; url: string | null; error: LongspanError | null }
  /** The published media changed. Use it for a local preview. */
  | { type: "media"; media: MediaStream }
  /** A device was unplugged, or the user stopped sharing the screen. */
  | { type: "ended"; kind: "audio" | "video" };

/**
 * Simulcast layers, lowest resolution first, with their maximum bitrates (RFC 8853). Each viewer receives the layer
 * that fits its bandwidth.
 */
const LAYERS: RTCRtpEncodingParameters[] = [
  { rid: "l", scaleResolutionDownBy: 4, maxBitrate: 150_000 },
  { rid: "m", scaleResolutionDownBy: 2, maxBitrate: 500_000 },
  { rid: "h", scaleResolutionDownBy: 1, maxBitrate: 1_800_000 },
];

/** The default camera constraints: 720p at 30 fps. */
export const CAMERA: MediaTrackConstraints = { width: { ideal: 1280 }, height: { ideal: 720 }, frameRate: { ideal: 30, max: 30 } };

/** Publishes a stream, failing over between edges automatically until it is closed. */
export function publish(options: PublishOptions): Publisher { return new Publisher(options); }

/** Requests camera and microphone access. Rejects with a `LongspanError` whose `code` identifies the cause. */
export async function openMedia(constraints: MediaStreamConstraints): Promise<MediaStream> {
  const { mediaDevices } = navigator;
  if (!mediaDevices) throw new LongspanError("insecure_page", "camera and microphone access requires HTTPS");
  return mediaDevices.getUserMedia(constraints).catch((error: DOMException) => { throw deviceError(error); });
}

export class Publisher extends Emitter<PublishEvent> {
  phase: PublishPhase = "connecting";
  /** The URL of the edge in use. */
  url: string | null = null;
  /** The published media; null until the browser grants access. */
  media: MediaStream | null = null;
  private readonly tracks: Record<"audio" | "video", MediaStreamTrack | null> = { audio: null, video: null };
  private readonly senders = new Set<RTCPeerConnection>();
  /** Tracks that were asked for here, and end here. */
  private readonly own = new Set<MediaStreamTrack>();
  private sessions: EdgeSessions | null = null;

  /** Use `publish`. */
  constructor(private readonly options: PublishOptions) {
    super(options.onEvent);
    queueMicrotask(() => void this.start());
  }

  /** Replaces the published tracks without interruption. If `media` has no audio or no video, that track stops being sent. */
  async replace(media: MediaStream | MediaStreamConstraints): Promise<void> {
    const isOwn = !(media instanceof MediaStream);
    const next = isOwn ? await openMedia(media) : media;
    if (this.phase === "closed") {
      if (isOwn) for (const track of next.getTracks()) track.stop();
      return;
    }
    const before = [...this.own];
    this.own.clear();
    this.media = next;
    for (const kind of ["audio", "video"] as const) {
      const track = next.getTracks().find((it) => it.kind === kind) ?? null;
      this.tracks[kind] = track;
      if (!track) continue;
      if (isOwn) this.own.add(track);
      track.addEventListener("ended", () => { if (this.tracks[kind] === track) this.emit({ type: "ended", kind }); });
    }
    await Promise.all([...this.senders].map((connection) => this.send(connection)));
    for (const track of before) if (!next.getTracks().includes(track)) track.stop();
    this.emit({ type: "media", media: next });
  }

  /** Updates the edge URLs, in order of preference. */
  use(urls: string[]): void { this.sessions?.use(urls); }

  /** Stops publishing and releases the devices that this publisher opened. */
  close(): void {
    if (this.phase === "closed") return;
    this.sessions?.close();
    this.end(null);
  }

  private async start(): Promise<void> {
    const { urls, room, stream, token, media = { audio: true, video: CAMERA } } = this.options;
    try {
      await this.replace(media);
    } catch (error) {
      return this.end(error as LongspanError);
    }
    if (this.phase === "closed") return;
    this.sessions = new EdgeSessions({
      protocol: "whip", room, stream, token,
      prepare: (connection) => this.prepare(connection),
      use: () => {},
      retire: (peer) => peer.close(),
      tell: (phase, url, error) => {
        const failure = error && new LongspanError(error.code, error.message);
        if (phase === "closed") return this.end(failure);
        [this.phase, this.url] = [phase, url];
        this.emit({ type: "status", phase, url, error: failure });
      },
    });
    this.sessions.use(urls);
  }

  private end(error: LongspanError | null): void {
    if (this.phase === "closed") return;
    for (const track of this.own) track.stop();
    [this.phase, this.url] = ["closed", null];
    this.emit({ type: "status", phase: "closed", url: null, error });
  }

  /** Both kinds are offered, though one may be sent only later: WHIP has no second offer. */
  private prepare(connection: RTCPeerConnection): void {
    const stream = new MediaStream();
    connection.addTransceiver("audio", { direction: "sendonly", streams: [stream] });
    const video = connection.addTransceiver("video", { direction: "sendonly", streams: [stream], sendEncodings: LAYERS });
    // Edges take H.264, which every browser sends.
    const codecs = RTCRtpSender.getCapabilities("video")?.codecs.filter(({ mimeType }) => /h264|rtx/i.test(mimeType)) ?? [];
    if (codecs.some(({ mimeType }) => /h264/i.test(mimeType))) video.setCodecPreferences?.(codecs);
    this.senders.add(connection);
    connection.addEventListener("connectionstatechange", () => { if (connection.connectionState === "closed") this.senders.delete(connection); });
    void this.send(connection);
  }

  private async send(connection: RTCPeerConnection): Promise<void> {
    if (connection.connectionState === "closed") return void this.senders.delete(connection);
    const [audio, video] = connection.getTransceivers();
    await Promise.all([audio?.sender.replaceTrack(this.tracks.audio), video?.sender.replaceTrack(this.tracks.video)]);
  }
}

/** Error names: W3C Media Capture and Streams §10.2. */
function deviceError({ name, message }: DOMException): LongspanError {
  switch (name) {
    case "NotAllowedError": case "SecurityError": return new LongspanError("media_denied", "permission to use the camera or microphone was denied");
    case "NotFoundError": case "OverconstrainedError": return new LongspanError("media_missing", "camera or microphone not found");
    case "NotReadableError": case "AbortError": return new LongspanError("media_busy", "the camera or microphone is in use by another application");
    default: return new LongspanError("media_failed", message);
  }
}
