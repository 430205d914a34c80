// Shows the controller's problems. Each leads to its node or link, and to its classes.

import { h } from "../shared/dom";
import type { Problem } from "./api";
import { pairKey, type Level } from "./health";
import { clock, named, t } from "./text";
import { choose, mark, roomName, type Selection } from "./view";

/** The classes of one problem that are named. */
const MAX_CLASSES = 8;

export const problemLevel = ({ severity }: Problem): Level => (severity === "critical" ? "bad" : severity === "info" ? "asked" : "warn");

export function problemItem(problem: Problem, now: number): HTMLElement {
  const { cause, object, message, since_ms, response, next_step, command } = problem;
  // The controller's own words are English.
  const english = (...children: (HTMLElement | string | false | null)[]) => h("p", { lang: "en" }, ...children);
  const title = mark(problemLevel(problem), `${named(`problem.${cause}`, cause)}: ${object}`);
  const selection = selectionOf(problem);
  const needsAction = problem.severity !== "info";
  return h("li", { "data-cause": cause },
    selection ? choose(selection, title) : title, " ", h("time", { class: "dim" }, t("problem.since", clock(since_ms, now))),
    english(message, needsAction && response && `. ${response}.`),
    classes(problem),
    needsAction && next_step !== null && english(`${next_step}: `, h("code", {}, command)));
}

function selectionOf({ links: [link], nodes, cause }: Problem): Selection | null {
  if (link) return `link/${pairKey(link.from, link.to)}`;
  return nodes.length > 0 && cause !== "controller" ? `node/${nodes[0]}` : null;
}

function classes({ classes, people, rooms, is_last_known }: Problem): HTMLElement | null {
  if (classes === 0) return null;
  const shown = rooms.slice(0, MAX_CLASSES).flatMap((name) => {
    const [tenant, room] = name.split("/") as [string, string];
    return [" ", h("button", { type: "button", class: "choose", "data-why": roomName(tenant, room) }, roomName(tenant, room))];
  });
  const count = is_last_known ? t("problem.lastKnown", classes) : t("problem.classes", classes, people);
  return h("p", {}, count, ...shown, classes > MAX_CLASSES && ` ${t("problem.more", classes - MAX_CLASSES)}`);
}
