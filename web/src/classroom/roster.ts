// The members of a room, with what they report about themselves. Pure.

import { type Status, statusOf, streamOf } from "../../client/src/classroom";
import type { Client } from "../../client/src/index";

/** Matches the random name of a connection without a token, and captures its first digits. */
export const GUEST = /^m-([0-9a-f]{4})[0-9a-f]{12}$/;

/** The present members' statuses. A guest who has reconnected is listed under its first name, which its keys have. */
export function rosterOf(state: Client["state"], present: readonly string[]): Map<string, Status> {
  const firstNames = new Map<string, string>();
  for (const key of state.keys()) {
    const member = /^(?:longspan\.status|vote)\/(m-.*)/.exec(key)?.[1] ?? "";
    const alias = GUEST.test(member) && statusOf(state, member).alias;
    if (alias && GUEST.test(alias)) firstNames.set(alias, member);
  }
  return new Map(present.map((name) => firstNames.get(name) ?? name).map((member) => [member, statusOf(state, member)]));
}

/** A recording does not say which generation a stream had. It is taken to be the one that its member, if present, reports. */
export function recordedStreams(streams: readonly string[], roster: ReadonlyMap<string, Status>): { stream: string; generation: string }[] {
  const reported = new Map([...roster].flatMap(([member, { generation }]) => (generation === undefined ? [] : [[streamOf(member), generation] as const])));
  return streams.map((stream) => ({ stream, generation: reported.get(stream) ?? "" }));
}

/** What a status says about a stream. It may be left over from an earlier publisher of the same name. */
export function mediaOf(status: Status, generation: string | undefined): Pick<Status, "camera" | "microphone" | "speaking"> {
  const { camera, microphone, speaking } = status;
  if (status.generation !== undefined && status.generation !== generation) return {};
  return { camera, microphone, speaking: speaking && generation !== undefined };
}
