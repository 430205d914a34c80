// Opens a session without streams, so that it connects while the rest of a page loads. A `SharedSession` takes it over.

import { timeoutSignal } from "../abort.js";
import { after } from "../timers.js";
import { rtcConfiguration } from "./ice.js";
import { addReceiver, createOffer, openNotices, setAnswer } from "./negotiation.js";
import { end, offer, type Refusal, type Session, type StreamsResponse } from "./signalling.js";

/** Further streams need a second offer. More sections would delay the first one. */
const STREAMS = 3;
/** An edge ends a session after 15 s without a stream. */
const UNUSED_MS = 12_000;

/** A connection whose first offer is under way. Its transceivers are pairs of audio and video. */
export interface EarlySession {
  connection: RTCPeerConnection;
  notices: RTCDataChannel;
  /** Completes when the connection has the answer, with its SDP and the time that the edge took for it. */
  opened: Promise<{ session: Session; answer: string; answerMs: number } | Refusal>;
}

/** Returns the session once, if it is at this URL. Otherwise it is closed. */
export type TakeEarlySession = (url: string) => EarlySession | undefined;

/** The session connects only if it `isUseful`, or has been taken by then. */
export function offerEarly(url: string, token: string | undefined, isUseful: Promise<boolean>): TakeEarlySession {
  const connection = new RTCPeerConnection(rtcConfiguration());
  for (let i = 0; i < STREAMS; i++) for (const kind of ["audio", "video"]) addReceiver(connection, kind);
  const notices = openNotices(connection);
  let isOffered = true;
  const answered = createOffer(connection, true).then(async (sdp) => {
    const began = performance.now();
    return { session: await offer(fetch, url, { sdp, streams: [] }, token, timeoutSignal(UNUSED_MS)), answerMs: performance.now() - began };
  });
  const close = (): void => {
    if (!isOffered) return;
    isOffered = false;
    connection.close();
    answered.then(({ session }) => "sdp" in session && end(fetch, session, token), () => {});
  };
  const opened = answered.then(async ({ session, answerMs }) => {
    if (!("sdp" in session) || !await isUseful) close();
    if (!("sdp" in session)) return session;
    const { sdp: answer = "" } = JSON.parse(session.sdp) as StreamsResponse;
    await setAnswer(connection, answer);
    return { session, answer, answerMs };
  });
  // The ordinary offer reports what is wrong.
  opened.catch(close);
  after(UNUSED_MS, close);
  return (wanted) => {
    if (wanted !== url) close();
    const early = isOffered ? { connection, notices, opened } : undefined;
    isOffered = false;
    return early;
  };
}
