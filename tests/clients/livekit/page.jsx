// With `?url=&token=` the ready-made conference of @livekit/components-react. Without, livekit-client for a test to drive.

import { LiveKitRoom, VideoConference } from "@livekit/components-react";
import "@livekit/components-styles";
import * as livekit from "livekit-client";
import { createRoot } from "react-dom/client";

const query = new URLSearchParams(location.search);
if (query.has("token")) {
  createRoot(document.body.appendChild(document.createElement("div"))).render(
    <LiveKitRoom serverUrl={query.get("url")} token={query.get("token")} video audio data-lk-theme="default" style={{ height: "100vh" }}>
      <VideoConference />
    </LiveKitRoom>,
  );
}

Object.assign(window, {
  livekit,
  data: [],
  async join(url, token, options, connectOptions) {
    Object.assign(window, { room: new livekit.Room(options), reconnects: 0 });
    room.on("trackSubscribed", (track) => document.body.appendChild(Object.assign(track.attach(), { style: "height: 90px" })));
    room.on("dataReceived", (payload, sender, _, topic) => data.push([sender?.identity ?? null, topic, new TextDecoder().decode(payload)]));
    room.on("disconnected", (reason) => { window.left = livekit.DisconnectReason[reason]; });
    room.on("reconnected", () => { window.reconnects += 1; });
    await room.connect(url, token, connectOptions);
  },
  /** Decoded frames and audio energy, by `IDENTITY/KIND`. */
  async decoded() {
    const all = {};
    for (const participant of room.remoteParticipants.values()) {
      for (const { track } of participant.trackPublications.values()) {
        for (const stats of (await track?.getRTCStatsReport())?.values() ?? []) {
          if (stats.type === "inbound-rtp") all[`${participant.identity}/${track.kind}`] = stats.framesDecoded ?? stats.totalAudioEnergy * 100;
        }
      }
    }
    return all;
  },
});
