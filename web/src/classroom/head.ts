// The script in the page's head. It runs some round trips before the rest of the page has arrived, and starts what the first frame waits for.

import { addressOf } from "./address";
import { bestEdgesUrl, edgesUrl, roomUrl } from "./api";
import { prefetch } from "../shared/prefetch";

const address = addressOf(location.href);
if (address) {
  const { edge, room } = address;
  prefetch([edgesUrl(edge), bestEdgesUrl(edge, room), roomUrl(edge, room)]);
  // The browser loads its WebRTC stack at the first use.
  if ("RTCRtpReceiver" in window) RTCRtpReceiver.getCapabilities("video");
}
