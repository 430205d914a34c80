// What the parts of a lesson share.

import type { DeviceState, Status } from "../../client/src/classroom";
import { type Client, isEarly, isFinal, isFull, type Message, type Presence, type Replay, type Share } from "../../client/src/index";
import { byId } from "../shared/dom";
import type { Group } from "./breakout";
import type { AppUsers } from "./app-users";
import type { Moderation } from "./moderation";
import { GUEST } from "./roster";
import type { ShownState } from "./shown-state";
import { t } from "./text";

export interface PublishOptions {
  /** A change of the state is shown at once, but sent only after this. */
  ready?: Promise<unknown> | undefined;
  /** Gets the code of an error, and returns whether it deals with it. */
  recover?(code: string): boolean;
}

/** What the parts need of the lesson. */
export interface LessonContext {
  /** The recording that is shown instead of the live room. Then `state`, `present`, `roster` and `streams` are the recorded ones. */
  readonly replay: Replay | null;
  /** The terms of the share that the page was opened with. */
  readonly share: Share | null;
  /** The moment that is shown, in Unix ms. */
  readonly now: number;
  /** The state with this member's unconfirmed changes; and that without the strokes. */
  readonly shown: ShownState;
  readonly state: Client["state"];
  /** As the live room has confirmed it. */
  readonly liveState: Client["state"];
  /** `state` of the live room, also during a replay. */
  readonly shownLive: Client["state"];
  /** The message log that `state` is from; "" before the first state, and once the connection is closed for good. */
  readonly log: string;
  /** The name of this page's member: that of its first connection. */
  readonly me: string;
  /** All names that this page's member has had, the newest first: in an open room each connection gets a new one. */
  readonly names: readonly string[];
  /** The URL of the edge in use, and those of all edges, that one first. */
  readonly edge: string;
  readonly edges: readonly string[];
  /** Video is paused, and the link may have little room beside the audio. */
  readonly isSlow: boolean;
  /** False during a replay, which is read-only. */
  readonly isTeacher: boolean;
  /** A teacher who is no assistant: she records and ends the class, and others follow her view of the board. */
  readonly isPresenter: boolean;
  /** The edges give this user every group, vote and slide. */
  readonly isStaff: boolean;
  readonly mayDraw: boolean;
  readonly moderation: Moderation;
  /** The code of the error with which the room refuses this member: for good, or while it is full. */
  readonly refusal: string | null;
  /** The name that the user typed; "" if none, or if the token has one. */
  readonly name: string;
  readonly room: string;
  /** The breakout room that this page is in; null: the main room. */
  readonly group: Group | null;
  readonly appUsers: AppUsers;
  readonly present: Presence;
  /** The present members. */
  readonly roster: ReadonlyMap<string, Status>;
  /** The generation of each published stream. */
  readonly streams: ReadonlyMap<string, string>;
  /** A member's name as it is shown. What it has `claimed` counts only in a room without tokens. */
  nameOf(member: string, claimed?: unknown): string;
  /** Publishes a message. An error is shown where the user acted. Returns whether it was published. */
  publish(message: Message, options?: PublishOptions): Promise<boolean>;
  /** Changes fields of this member's status. */
  report(status: Status): void;
  /** Enters a breakout room; null: the main room. */
  enter(group: string | null): void;
  /** Shows the poll to a student who is not typing, and whose focus is not in another tab. Returns whether it did. */
  showPoll(): boolean;
  /** Says something to readers of the screen. */
  announce(text: string): void;
}

/** Sets the number on a tab; hidden if there is none. */
export function badge(id: string, text: string | number): void {
  const it = byId(id);
  it.textContent = String(text);
  it.hidden = !text;
}

export const groupName = ({ title, number }: Group) => title ?? t("group", number);

/** The random names of open rooms are shortened. */
export const shortName = (member: string) => member.replace(GUEST, (_, digits: string) => t("guest", digits));

/** A sentence for each device that cannot be used. */
export function deviceProblems({ camera, microphone }: Status): string[] {
  const describe = (device: "camera" | "mic", state?: DeviceState) => (!state || state === "on" || state === "off" ? [] : [t(`device.${state}`, t(device))]);
  return [...describe("mic", microphone), ...describe("camera", camera)];
}

/** Why the room's control refuses this user, by the error's code; null for other errors. */
export const refusalText = (code: string | undefined) => (isFinal(code) || isFull(code) || isEarly(code) ? t(`refusal.${code}`) : null);

/** Why WebRTC cannot be used, by the error's code. */
export function fallbackReason(code: string): string {
  return code === "unsupported_by_webrtc" || code === "blocked" || code === "unsupported_codec" || code === "too_many_transcodes" ? t(`fallback.${code}`) : t("fallback.other");
}
