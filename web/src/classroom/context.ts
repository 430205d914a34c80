// What the tabs of a lesson share.

import type { Client, Message, Presence } from "../../client/src/index";
import { t } from "./text";

/** What the tabs need of the lesson. */
export interface LessonContext {
  readonly state: Client["state"];
  /** The name of this page's member: that of its first connection. */
  readonly me: string;
  /** All names that this page's member has had, the newest first: in an open room each connection gets a new one. */
  readonly names: readonly string[];
  /** The URL of the edge in use. */
  readonly edge: string;
  readonly isTeacher: boolean;
  /** The name that the user typed; "" if none, or if the token has one. */
  readonly name: string;
  readonly room: string;
  readonly present: Presence;
  /** Publishes a message. An error is shown in the chat. Returns whether it was published. */
  publish(message: Message): Promise<boolean>;
  /** Says something to readers of the screen. */
  announce(text: string): void;
}

/** Sets the number on a tab; hidden if there is none. */
export function badge(id: string, text: string | number): void {
  const it = document.getElementById(id)!;
  it.textContent = String(text);
  it.hidden = !text;
}

/** A member's name as it is shown: the random names of open rooms are shortened. */
export const nameOf = (member: string) => member.replace(/^m-([0-9a-f]{4})[0-9a-f]{12}$/, (_, digits: string) => t("guest", digits));
