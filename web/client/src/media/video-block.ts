// Detects a network that passes WebRTC's audio but not its video, as one does that drops large packets. Pure.
//
// The evidence is heavy loss of video packets without congestion, which would also drop audio or raise the RTT. A camera that is
// off, a still screen and a hidden page lose no packets.
//
// It also detects video that arrives but never decodes, as when an encoder's key frames are not complete (intra refresh).

/** Samples with evidence, one a second: more than a fading link gives. */
export const BLOCKED_AFTER = 8;
/** When WebRTC is tried again. Each attempt that fails freezes the video. */
export const BLOCKED_RETRY_MS = 600_000;
const VIDEO_LOSS = 1 / 3;
/** Loss shows only when a later packet arrives. After this many samples with it, requests for retransmission count too. */
const SUSPECTED_AFTER = 2;
/** Signs of congestion. */
const AUDIO_LOSS = 0.08;
const QUEUE_S = 0.1;
/** Video with this many frames in a sample gets through in spite of loss. */
const MIN_FRAMES = 5;

const NONE = { bytes: 0, frames: 0, nacks: 0, video: 0, videoLost: 0, audio: 0, audioLost: 0 };

export class VideoBlock {
  private last: typeof NONE | undefined;
  private minRtt = Infinity;
  private evidence = 0;
  private wasPaused = false;
  /** Samples in which video has arrived whole, before its first decoded frame. */
  private undecoded = 0;

  /** `trackId`: the video track, since streams may share a connection. */
  constructor(private readonly trackId: string | undefined) {}

  get isBlocked(): boolean { return this.evidence >= BLOCKED_AFTER || this.isUndecodable; }
  get isUndecodable(): boolean { return this.undecoded >= BLOCKED_AFTER; }

  /** `isPaused`: the edge has paused the video. That proves nothing either way, because the loss may be its cause. */
  sample(stats: Pick<RTCStatsReport, "values" | "get">, isPaused: boolean): void {
    const total = { ...NONE };
    let rtt = 0;
    for (const report of stats.values()) {
      if (report.type === "candidate-pair" && report.nominated) rtt = report.currentRoundTripTime ?? 0;
      if (report.type !== "inbound-rtp") continue;
      // Older browsers identify the track in a report of its own.
      const { kind, bytesReceived = 0, packetsReceived = 0, packetsLost = 0, framesDecoded = 0, nackCount = 0, trackIdentifier = stats.get(report.trackId)?.trackIdentifier } = report;
      if (kind === "audio") {
        total.audio += packetsReceived;
        total.audioLost += packetsLost;
      } else if (trackIdentifier === this.trackId) Object.assign(total, { bytes: bytesReceived, frames: framesDecoded, nacks: nackCount, video: packetsReceived, videoLost: packetsLost });
    }
    const last = this.last ?? total;
    this.last = total;
    if (rtt > 0) this.minRtt = Math.min(this.minRtt, rtt);

    const added = (name: keyof typeof NONE) => total[name] - last[name];
    const loses = (kind: "audio" | "video", share: number) => added(`${kind}Lost`) > Math.max(0, share * (added(kind) + added(`${kind}Lost`)));
    const getsThrough = added("frames") >= (added("nacks") > 0 ? MIN_FRAMES : 1);
    const isCongested = loses("audio", AUDIO_LOSS) || rtt > this.minRtt + QUEUE_S;
    const isMissing = loses("video", VIDEO_LOSS) || (this.evidence >= SUSPECTED_AFTER && added("nacks") > 0);
    // Once it is blocked, the next transport may cause congestion.
    if (getsThrough || (isCongested && !this.isBlocked)) this.evidence = 0;
    else if (isMissing && !(isPaused && this.wasPaused)) this.evidence += 1;
    this.wasPaused = isPaused;
    // Padding has no bytes.
    if (total.frames > 0) this.undecoded = 0;
    else if (added("bytes") > 0 && added("videoLost") <= 0 && added("nacks") === 0) this.undecoded += 1;
  }
}
