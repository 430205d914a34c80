// The page's one WebRTC session, for all that it watches and publishes.

import { SharedSession } from "../../client/src/index";
import { userToken } from "./api";
import { page } from "./early";

let current: { room: string; session: SharedSession } | undefined;

/** The session for a room. That of the previous room ends with its last stream. */
export function sessionOf(room: string): SharedSession {
  if (current?.room !== room) current = { room, session: new SharedSession({ room, early: page.longspanEarlySession, ...(userToken && { token: userToken }) }) };
  return current.session;
}
