// `publish`: a camera, microphone or screen as a stream of a room, over WebRTC.

import { LongspanError } from "../error.js";
import { rtt } from "../rtt.js";
import { after, type Cancel, every } from "../timers.js";
import { CAMERA, KINDS, type Kind, openAvailableMedia, openMedia, REOPEN_MS } from "./devices.js";
import { type Carrier, EdgeSessions, type Link, type Sections, type StreamOptions, type Token } from "./edge-sessions.js";
import { Emitter } from "./emitter.js";
import type { SessionsPhase } from "./sessions.js";
import type { SharedSession } from "./shared-session.js";
import { type Content, layersOf, RIDS, type Size } from "./simulcast.js";

export interface PublishOptions {
  /** Edge URLs (`https://edge-1.example`) in order of preference. The client fails over to the next one. */
  urls: string[];
  room: string;
  stream: string;
  /** The publisher's JWT, or a function that returns one, called before each connection. */
  token?: Token;
  /** The media to publish, or `getUserMedia` constraints. Default: camera and microphone. */
  media?: MediaStream | MediaStreamConstraints;
  /** What the video shows. When frames stop, viewers keep the last one of a `screen`, and get black for a `camera`. Default: inferred from the track. */
  content?: "camera" | "screen";
  /** The WebRTC session to publish in. Default: one of its own. */
  session?: SharedSession;
  /** Receives all events, in order. */
  onEvent?: (event: PublishEvent) => void;
}

export type PublishPhase = SessionsPhase;
export type PublishEvent =
  | { type: "status"; phase: PublishPhase; url: string | null; error: LongspanError | null }
  /** The published media changed. Use it for a local preview. */
  | { type: "media"; media: MediaStream }
  /** A device was unplugged, or the user stopped sharing the screen. If the publisher opened the device, it continues with the default one, and emits `media`. */
  | { type: "ended"; kind: "audio" | "video" }
  /** One kind cannot be published, and the other continues: its device did not open, or the browser has no video encoder that the edge accepts. */
  | { type: "degraded"; kind: "audio" | "video"; error: LongspanError };

/** How often the source's resolution is checked. Tracks have no event for a window that is resized or a phone that is rotated. */
const RESIZE_CHECK_MS = 1_000;

/** How long a replaced session keeps sending. The next one takes the stream over only when its media has reached the edge. */
const HANDOVER_MS = 1_000;

/** Frames a second. */
const MIN_SCREEN_RATE = 5;

/** Publishes a stream, failing over between edges automatically until it is closed. */
export function publish(options: PublishOptions): Publisher { return new Publisher(options); }

export class Publisher extends Emitter<PublishEvent> {
  phase: PublishPhase = "connecting";
  /** The URL of the edge in use. */
  url: string | null = null;
  /** The published media; null until the browser grants access. */
  media: MediaStream | null = null;
  private readonly tracks: Record<Kind, MediaStreamTrack | null> = { audio: null, video: null };
  private readonly senders = new Set<Sections>();
  /** The layers that were last applied to each sender. */
  private readonly fitted = new WeakMap<RTCRtpSender, string>();
  /** Tracks that were asked for here, and end here. */
  private readonly own = new Set<MediaStreamTrack>();
  /** Replaced sessions that are still sending. */
  private readonly retired = new Set<Link>();
  private sessions: Carrier | null = null;
  private link: Link | null = null;
  private urls: string[];
  private content: Content = "camera";
  private readonly canSendVideo = sendableCodecs().length > 0;
  private readonly stopChecks: Cancel = every(RESIZE_CHECK_MS, () => { for (const it of this.connections()) void this.fit(it); });

  /** Use `publish`. */
  constructor(private readonly options: PublishOptions) {
    super(options.onEvent);
    this.urls = options.urls;
    queueMicrotask(() => void this.start());
  }

  /** Replaces the published tracks without interruption. If `media` has no audio or no video, that track stops being sent. */
  async replace(media: MediaStream | MediaStreamConstraints): Promise<void> {
    const isOwn = !(media instanceof MediaStream);
    await this.take(isOwn ? await openMedia(media) : media, isOwn);
  }

  /** Updates the edge URLs, in order of preference. */
  use(urls: string[]): void {
    this.urls = urls;
    this.sessions?.use(urls);
  }

  /** Stops publishing and releases the devices that this publisher opened. */
  close(): void { this.end(null); }

  /** Firefox keeps sending the last frame of a track that was removed or has ended. */
  private get isCameraOff(): boolean { return this.content === "camera" && this.tracks.video?.readyState !== "live"; }

  private async start(): Promise<void> {
    const { media: wanted = { audio: true, video: CAMERA } } = this.options;
    // `replace` may have been called already.
    if (wanted instanceof MediaStream) await this.take(this.media ?? wanted, false);
    else {
      const { media, errors } = await openAvailableMedia(wanted);
      if (!media) return this.end(errors.audio ?? errors.video ?? new LongspanError("media_failed", "neither audio nor video was requested"));
      await this.take(media, true);
      for (const kind of KINDS) if (errors[kind] && this.phase !== "closed") this.emit({ type: "degraded", kind, error: errors[kind] });
    }
    this.connect();
  }

  private async take(media: MediaStream, isOwn: boolean): Promise<void> {
    if (this.phase === "closed") {
      if (isOwn) for (const track of media.getTracks()) track.stop();
      return;
    }
    const before = [...this.own];
    this.own.clear();
    this.media = media;
    for (const kind of KINDS) {
      const track = media.getTracks().find((it) => it.kind === kind) ?? null;
      this.tracks[kind] = track;
      if (!track) continue;
      if (isOwn) this.own.add(track);
      track.addEventListener("ended", this.trackEnded);
    }
    const content = this.options.content ?? contentOf(this.tracks.video);
    // An edge learns the content from the offer, and WHIP has one offer per session.
    const isNewContent = content !== this.content;
    this.content = content;
    if (isNewContent) this.sessions?.renew();
    this.sessions?.changed?.(false);
    if (this.tracks.video?.getSettings().displaySurface) keepFramesComing(this.tracks.video);
    await Promise.all(this.connections().map((connection) => this.send(connection)));
    for (const track of before) if (!media.getTracks().includes(track)) track.stop();
    this.emit({ type: "media", media });
    if (!this.canSendVideo) this.dropVideo();
  }

  private readonly trackEnded = ({ target }: Event): void => {
    const kind = KINDS.find((kind) => this.tracks[kind] === target);
    if (!kind) return;
    const track = this.tracks[kind]!;
    this.sessions?.changed?.(false);
    this.emit({ type: "ended", kind });
    if (this.own.has(track)) after(REOPEN_MS, () => void this.reopen(kind, track));
  };

  /** Continues with the default device in place of one that has ended, unless the application has replaced it. */
  private async reopen(kind: Kind, ended: MediaStreamTrack): Promise<void> {
    const isWanted = () => this.phase !== "closed" && this.tracks[kind] === ended;
    if (!isWanted()) return;
    const { deviceId: _device, groupId: _group, ...constraints } = ended.getConstraints();
    const { media, errors } = await openAvailableMedia({ [kind]: constraints });
    const [track] = media?.getTracks() ?? [];
    if (!isWanted()) return track?.stop();
    if (!track) return this.emit({ type: "degraded", kind, error: errors[kind]! });
    // A muted microphone stays muted.
    track.enabled = ended.enabled;
    await this.take(new MediaStream([track, ...this.media!.getTracks().filter((other) => other.kind !== kind)]), true);
  }

  /** Continues with audio alone, if there is any. */
  private dropVideo(): void {
    const { audio, video } = this.tracks;
    if (!video) return;
    const error = new LongspanError("unsupported_codec", "this browser has no video encoder that the edge accepts (H.264 or VP8), so it cannot publish video");
    if (!audio && !this.sessions) return this.end(error);
    this.tracks.video = null;
    if (this.own.delete(video)) video.stop();
    this.emit({ type: "degraded", kind: "video", error });
  }

  private connect(): void {
    if (this.phase === "closed") return;
    const { room, stream, token, session } = this.options;
    const options: StreamOptions = {
      protocol: "whip", room, stream, token,
      view: () => ({ screen: this.content === "screen", video_off: this.isCameraOff }),
      prepare: (connection) => this.prepare(connection),
      use: (link) => { this.link = link; },
      retire: (peer) => this.retire(peer),
      tell: (phase, url, error) => {
        const failure = error && new LongspanError(error.code, error.message);
        if (phase === "closed") return this.end(failure);
        [this.phase, this.url] = [phase, url];
        this.emit({ type: "status", phase, url, error: failure });
      },
    };
    this.sessions = session?.join(options) ?? EdgeSessions.of(options);
    this.sessions.use(this.urls);
  }

  private retire(peer: Link): void {
    if (this.phase === "closed") return peer.close();
    this.retired.add(peer);
    after(rtt.limit(HANDOVER_MS, 1), () => { if (this.retired.delete(peer)) peer.close(); });
  }

  private end(error: LongspanError | null): void {
    if (this.phase === "closed") return;
    [this.phase, this.url] = ["closed", null];
    this.sessions?.close();
    for (const peer of this.retired) peer.close();
    this.stopChecks();
    for (const track of this.own) track.stop();
    this.emit({ type: "status", phase: "closed", url: null, error });
  }

  /** The statistics of the connection in use; null if there is none. */
  async stats(): Promise<RTCStatsReport | null> { return this.link?.stats ?? null; }

  /** Both kinds are offered, though one may be sent only later: WHIP has no second offer. */
  private prepare(connection: Sections): void {
    const streams = [new MediaStream()];
    connection.addTransceiver("audio", { direction: "sendonly", streams });
    if (this.canSendVideo) {
      const sendEncodings = layersOf(sizeOf(this.tracks.video), this.content, RIDS.length).map((layer, i) => ({ ...layer, rid: RIDS[i] }));
      const video = connection.addTransceiver("video", { direction: "sendonly", streams, sendEncodings });
      video.setCodecPreferences?.([...sendableCodecs(), ...videoCodecs(/rtx/i)]);
    }
    this.senders.add(connection);
    void this.send(connection);
  }

  private connections(): Sections[] {
    for (const connection of this.senders) if (connection.signalingState === "closed") this.senders.delete(connection);
    return [...this.senders];
  }

  private async send(connection: Sections): Promise<void> {
    const [audio, video] = connection.getTransceivers();
    await Promise.all([audio?.sender.replaceTrack(this.tracks.audio), video?.sender.replaceTrack(this.tracks.video)]);
    await this.fit(connection);
  }

  private async fit(connection: Sections): Promise<void> {
    if (connection.remoteDescription) await Promise.all(connection.getTransceivers().map(({ sender, receiver }) => this.fitEncodings(sender, receiver.track.kind)));
  }

  private async fitEncodings(sender: RTCRtpSender, kind: string): Promise<void> {
    const { track } = sender;
    const isOff = kind === "video" && this.isCameraOff;
    if (!track && !isOff) return;
    const parameters = sender.getParameters();
    const layers = !track || isOff ? parameters.encodings.map(() => ({ active: false }))
      : kind === "video" ? layersOf(sizeOf(track), this.content, parameters.encodings.length) : [audioOf(track, this.content)];
    if (this.fitted.get(sender) === JSON.stringify(layers)) return;
    parameters.encodings = parameters.encodings.map((encoding, i) => ({ ...encoding, ...layers[i] }));
    // Otherwise a busy processor scales the source down, below the size that the layers were chosen for.
    if (kind === "video") parameters.degradationPreference = "maintain-resolution";
    // After a failure the next check tries again.
    await sender.setParameters(parameters).then(() => this.fitted.set(sender, JSON.stringify(layers)), () => {});
  }
}

/** Speech needs half the bitrate of music, which matters because RED sends each frame twice. */
function audioOf(track: MediaStreamTrack, content: Content): RTCRtpEncodingParameters {
  const { channelCount, echoCancellation } = track.getSettings();
  const isMusic = content === "screen" || track.contentHint === "music" || (channelCount === 2 && !echoCancellation && track.contentHint !== "speech");
  return { maxBitrate: isMusic ? 64_000 : 32_000, priority: "high" };
}

const videoCodecs = (name: RegExp) => globalThis.RTCRtpSender?.getCapabilities("video")?.codecs.filter(({ mimeType }) => name.test(mimeType)) ?? [];
/** Edges accept no other video codecs over WebRTC. H.264 comes first: VP8 has to be transcoded for HLS and recordings. */
const sendableCodecs = () => [...videoCodecs(/h264/i), ...videoCodecs(/vp8/i)];

function sizeOf(track: MediaStreamTrack | null): Size {
  const { width, height } = track?.getSettings() ?? {};
  // One layer is right for any size.
  return width && height ? { width, height } : { width: 320, height: 180 };
}

/** Chromium encodes a static screen once a second, and each HLS part waits for the next frame. Unchanged frames are tiny. */
function keepFramesComing(screen: MediaStreamTrack): void {
  const constraints = screen.getConstraints();
  const { frameRate } = constraints;
  const range = typeof frameRate === "number" ? { ideal: frameRate } : frameRate;
  // It fails if the application has set a lower maximum, or the browser has no such constraint.
  screen.applyConstraints({ ...constraints, frameRate: { min: MIN_SCREEN_RATE, ...range } }).catch(() => {});
}

function contentOf(track: MediaStreamTrack | null): Content {
  return track && (track.getSettings().displaySurface || ["detail", "text"].includes(track.contentHint)) ? "screen" : "camera";
}
