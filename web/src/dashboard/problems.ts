// Shows the controller's problems. Each leads to its classes, and to its node or links with what can be done there.

import { h, type Child } from "../shared/dom";
import { href } from "./address";
import type { Problem } from "./api";
import { pairKey, problemLevel } from "./health";
import { said } from "./sentences";
import { clock, named, t } from "./text";
import { choose, mark, roomName, type Selection } from "./view";

/** The classes of one problem that are shown at once. */
const MAX_CLASSES = 12;

export function problemItem(problem: Problem, now: number): HTMLElement {
  const { cause, object, message, since_ms, ended_ms, response, next_step, command, severity } = problem;
  // The names of these causes say what it is.
  const subject = said(/^(link|node)_/.test(cause) ? object.replace(/^(link|node) (?!within)/, "") : object);
  const title = mark(problemLevel(problem), `${named(`problem.${cause}`, cause)}${object === cause ? "" : `: ${subject}`}`);
  const selection = selectionOf(problem);
  const needsAction = severity !== "info" && ended_ms === null;
  const time = ended_ms === null ? t("problem.since", clock(since_ms, now)) : `${clock(since_ms, now)} – ${clock(ended_ms, now)}`;
  return h("li", { class: `problem ${problemLevel(problem)}`, "data-cause": cause, "data-severity": severity },
    h("h3", {}, selection ? choose(selection, title) : title, " ", h("small", {}, named(`severity.${severity}`, severity), " · ", h("time", {}, time))),
    h("p", {}, said(message, now)),
    classes(problem),
    needsAction && response !== null && h("p", { class: "dim" }, said(response)),
    needsAction && next_step !== null && h("p", {}, t("problem.next", said(next_step)), " ", h("code", {}, command)));
}

function selectionOf({ object, links: [link], nodes: [node], cause }: Problem): Selection | null {
  const [, a, b] = /^link (\S+) ↔ (\S+)/.exec(object) ?? [];
  if (a && b) return `regions/${a}/${b}`;
  if (link) return `link/${pairKey(link.from, link.to)}`;
  return node && cause !== "controller" ? `node/${node}` : null;
}

/** Links to the diagnoses of rooms, each given as `tenant/room`. `at`: a time within the last of its minutes; default: now. */
export function roomLinks(rooms: string[], at?: number): Child[] {
  return rooms.flatMap((name) => {
    const [tenant = "", room = ""] = name.split("/");
    return [" ", h("a", { class: "room", href: href("why", { room: roomName(tenant, room), at: at?.toString() }) }, roomName(tenant, room))];
  });
}

function classes({ classes, people, rooms, is_last_known, since_ms, ended_ms }: Problem): HTMLElement | null {
  if (classes === 0) return null;
  const at = ended_ms === null ? undefined : since_ms;
  const count = is_last_known ? t("problem.lastKnown", classes) : t("problem.classes", classes, people);
  return h("div", { class: "rooms" }, count, ...roomLinks(rooms.slice(0, MAX_CLASSES), at), classes > MAX_CLASSES && h("details", {},
    h("summary", {}, t("problem.more", classes - MAX_CLASSES)), ...roomLinks(rooms.slice(MAX_CLASSES), at), classes > rooms.length && " …"));
}
