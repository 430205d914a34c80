// Sets the jitter buffers of a connection's receivers.

import { JitterBuffer } from "./jitter-buffer.js";
import { LipSync, type Played } from "./lip-sync.js";

/** An answer in which each video has a media stream of its own (RFC 8830), so that the browser does not synchronize it. */
export function withoutSync(sdp: string): string {
  return sdp.split(/(?=^m=)/m).map((section) => (section.startsWith("m=video") ? section.replace(/\bmsid:\S+/g, "$&-video") : section)).join("");
}

export class Playout {
  private readonly jitterBuffer = new JitterBuffer();
  /** By a stream's first transceiver. */
  private readonly streams = new WeakMap<RTCRtpTransceiver, LipSync>();

  /** Takes the connection's statistics several times a second. */
  update(connection: RTCPeerConnection, stats: RTCStatsReport, isSpeaking: boolean): void {
    const now = performance.now();
    const reserve = this.jitterBuffer.update(now, stats, isSpeaking);
    const inbound = new Map([...stats.values()].filter(({ type }) => type === "inbound-rtp").map((report) => [report.trackIdentifier, report]));
    const played = (receiver?: RTCRtpReceiver): Played | undefined => {
      const report = receiver && inbound.get(receiver.track.id);
      const source = report && receiver?.getSynchronizationSources?.()[0];
      return source && { ...report, timestamp: source.timestamp, rtpTimestamp: source.rtpTimestamp };
    };
    const sections = connection.getTransceivers().filter(({ direction }) => direction === "recvonly");
    for (let first = sections.shift(); first; first = sections.shift()) {
      // A stream's video follows its audio.
      const isAudio = first.receiver.track.kind === "audio";
      const audio = isAudio ? first.receiver : undefined;
      const video = isAudio ? (sections[0]?.receiver.track.kind === "video" ? sections.shift()?.receiver : undefined) : first.receiver;
      const lipSync = this.streams.get(first) ?? new LipSync();
      this.streams.set(first, lipSync);
      const targets = lipSync.update(now, { audio: video && played(audio), video: played(video) }, reserve, isSpeaking);
      if (audio) setTarget(audio, targets.audio);
      if (video) setTarget(video, targets.video);
    }
  }
}

function setTarget(receiver: RTCRtpReceiver, ms: number): void {
  // Chromium before 124 has only the second name.
  const [name, value] = "jitterBufferTarget" in RTCRtpReceiver.prototype ? ["jitterBufferTarget", ms] : ["playoutDelayHint", ms / 1_000];
  if ((Reflect.get(receiver, name) ?? 0) !== value) Reflect.set(receiver, name, value);
}
