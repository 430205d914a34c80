// How a connection to an edge is prepared, and what is changed in its offers and answers.

import { withEarlyNomination } from "./ice.js";
import { withoutSync } from "./playout.js";
import { withAudioNack, withStereo } from "./signalling.js";

/** The data channel for the edge's notices. */
export const openNotices = (connection: RTCPeerConnection) => connection.createDataChannel("longspan");

/** Adds a section in which a stream is watched. All of a browser's video codecs would triple the offer. */
export function addReceiver(connection: RTCPeerConnection, kind: string): RTCRtpTransceiver {
  const transceiver = connection.addTransceiver(kind, { direction: "recvonly" });
  const codecs = kind === "video" ? RTCRtpReceiver.getCapabilities(kind)?.codecs ?? [] : [];
  const h264 = codecs.filter(({ mimeType, sdpFmtpLine }) => /h264/i.test(mimeType) && sdpFmtpLine?.includes("packetization-mode=1"));
  if (h264.length > 0) transceiver.setCodecPreferences?.([...h264, ...codecs.filter(({ mimeType }) => /vp8|rtx/i.test(mimeType))]);
  return transceiver;
}

export async function createOffer(connection: RTCPeerConnection, mayWatch: boolean, options: RTCOfferOptions = {}): Promise<string> {
  const { sdp = "" } = await connection.createOffer(options);
  await connection.setLocalDescription({ type: "offer", sdp: withAudioNack(mayWatch ? withStereo(sdp) : sdp) });
  return connection.localDescription?.sdp ?? "";
}

export function setAnswer(connection: RTCPeerConnection, answer: string): Promise<void> {
  // A silent or muted microphone then sends almost nothing (RFC 7587 §6.1).
  const sdp = withoutSync(answer).replace(/useinbandfec=1/g, "$&;usedtx=1");
  return connection.setRemoteDescription({ type: "answer", sdp: connection.remoteDescription ? sdp : withEarlyNomination(connection, sdp) });
}
