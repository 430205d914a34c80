// The script in the page's head. It runs some round trips before the main script has arrived, and starts what the first frame waits for.

import { offerEarly } from "../../client/src/media/early-offer";
import { endpoint } from "../../client/src/media/signalling";
import { peekPrefetched, prefetch } from "../shared/prefetch";
import { addressOf } from "./address";
import { bestEdgesUrl, edgesUrl, type RoomInfo, roomUrl, share, userToken } from "./api";
import { audienceTransport } from "./audience";
import { mainScript, page } from "./early";

const address = addressOf(location.href);
if (address && !share) {
  const { edge, room } = address;
  prefetch([edgesUrl(edge), bestEdgesUrl(edge, room), roomUrl(edge, room)]);
  // The browser takes some time to load its WebRTC stack.
  document.head.append(Object.assign(document.createElement("link"), { rel: "preload", as: "script", href: mainScript() }));
  const via = new URLSearchParams(location.search).get("via");
  const usesWebrtc = ({ streams, members, cdn, p2p, prefers_webrtc }: RoomInfo): boolean =>
    streams.length > 0 && audienceTransport({ via, members, isTeacher: false, cdn, hasP2p: p2p, prefersWebrtc: prefers_webrtc }, "mp4") === "webrtc";
  // Waiting for the room would cost a round trip when the main script is cached.
  if ("RTCPeerConnection" in window && via !== "mp4" && via !== "hls") {
    const isUseful = peekPrefetched(roomUrl(edge, room)).then((known) => usesWebrtc(known as RoomInfo)).catch(() => false);
    page.longspanEarlySession = offerEarly(endpoint(edge, "webrtc", room), userToken ?? undefined, isUseful);
  }
}
