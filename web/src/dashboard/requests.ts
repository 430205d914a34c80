// What an operator can ask for, as requests of the API. Pure but for the texts.

import type { ListedOverride } from "./api";
import type { KnownNode } from "./health";
import { said } from "./sentences";
import { t } from "./text";
import { linkName, overrideText } from "./view";
import { takeBack } from "./words";

/** What the operator chose in the form. */
export interface Choices { from: string | null; add_ms: number; deadline_s: number; force: boolean; ttl_s: number | null }
export interface Step { path: string[]; body: object }

export interface Request {
  /** What is done, as on its button, and to what. */
  verb: string;
  target: string;
  /** What will happen, in a sentence. */
  about: string;
  /** The fields besides reason and name. */
  fields: ("direction" | "add" | "deadline" | "duration")[];
  /** The ends of a link, for the choice of the direction. */
  ends?: [string, string];
  steps(choices: Choices): Step[];
}

const options = ({ ttl_s, force }: Choices) => ({ ...(ttl_s !== null && { ttl_s }), ...(force && { force }) });

export function forNode(action: "cordon" | "drain", { id, role }: KnownNode): Request {
  const steps = (choices: Choices) => {
    const drain = action === "drain" ? { deadline_s: choices.deadline_s } : {};
    return [{ path: ["nodes", id, action], body: { ...drain, ...options(choices) } }];
  };
  return {
    verb: t(`do.${action}`), target: id, about: t(`about.${action}.${role}`, id), steps,
    fields: action === "drain" ? ["deadline", "duration"] : ["duration"],
  };
}

/** The ends are nodes, or regions as `region:NAME`. */
export function forLink(action: "cordon" | "cost", a: string, b: string): Request {
  const steps = (choices: Choices) => {
    const cost = action === "cost" ? { added_ms: choices.add_ms } : {};
    return [{ path: ["links", ...(choices.from === b ? [b, a] : [a, b]), action], body: { ...cost, ...options(choices), both: choices.from === null } }];
  };
  const name = linkName(a, b);
  return {
    verb: t(`do.${action}`), target: name, about: t(action === "cost" ? "about.cost" : "about.cordon.link", name), steps, ends: [a, b],
    fields: action === "cost" ? ["add", "direction", "duration"] : ["direction", "duration"],
  };
}

/** Takes overrides back. */
export function forOverrides(sets: ListedOverride[], now: number): Request | null {
  const steps = sets.map(({ target, kind }) => takeBack(target, kind)).filter((step) => step !== null);
  if (steps.length === 0) return null;
  const about = sets.map((set) => `${said(set.target)}, ${overrideText(set, now)}`).join("; ");
  return { verb: t("do.back"), target: sets.map(({ target }) => said(target)).join(", "), about: t("about.back", about), fields: [], steps: () => steps };
}

/** The cordons or costs of a link or of two regions in both directions, or the override of a node; also those of their regions. */
export function overridesOf(selection: string, action: string, all: ListedOverride[], nodes: KnownNode[]): ListedOverride[] {
  const [kind, a, b] = selection.split("/");
  const regionOf = (id?: string) => nodes.find((node) => node.id === id)?.region;
  const covers = (name?: string, id?: string) => (
    kind === "regions" ? name === `region:${id}` || regionOf(name) === id : name === id || name === `region:${regionOf(id)}`);
  return all.filter((set) => {
    const path = takeBack(set.target, set.kind)?.path;
    if (!path || path.at(-1) !== (action === "uncost" ? "cost" : action)) return false;
    if (kind === "node") return path[0] === "nodes" && covers(path[1], a);
    return path[0] === "links" && [[a, b], [b, a]].some(([from, to]) => covers(path[1], from) && covers(path[2], to));
  });
}
