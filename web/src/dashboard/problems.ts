// What needs an operator's attention, the worst first. Pure but for the texts.

import type { Group, NetSpending } from "./api";
import { byNet, linkState, refusesTable, worstOf, type KnownNode, type Level, type Pair } from "./health";
import { budgetLevel, budgetShare, budgetState } from "./spending";
import { clock, ms, percent, t } from "./text";
import { linkName, type Selection, type View } from "./view";
import { withNet } from "./words";

export interface Problem { level: Level; text: string; selection: Selection | null }

/** More links than this with the same fault are one problem: they mostly have one cause. */
const MANY_LINKS = 5;

export function problems({ nodes, pairs, groups, spending, database, now }: Pick<View, "nodes" | "pairs" | "groups" | "spending" | "database" | "now">): Problem[] {
  const found = [
    ...nodes.flatMap((node) => ofNode(node, now)), ...ofLinks(pairs.flatMap(byNet), now), ...groups.flatMap(ofGroup),
    ...(spending?.nets ?? []).flatMap(ofBudget), ...ofDatabase(database),
  ];
  return [...found.filter(({ level }) => level === "bad"), ...found.filter(({ level }) => level !== "bad")];
}

function ofNode(node: KnownNode, now: number): Problem[] {
  const selection = `node/${node.id}`;
  if (node.state === "gone") return [{ level: "bad", text: t("problem.gone", node.id, clock(node.lost_ms!, now)), selection }];
  if (node.state === "down") return [{ level: "bad", text: t("problem.down", node.id), selection }];
  return refusesTable(node) ? [{ level: "warn", text: t("problem.table", node.id, node.table_refused![1]), selection }] : [];
}

function ofLinks(pairs: Pair[], now: number): Problem[] {
  const faults = new Map<string, Pair[]>();
  for (const pair of pairs.filter(({ level }) => level === "bad" || level === "warn")) {
    const fault = `${pair.level} ${linkState(worstOf(pair))}`;
    faults.set(fault, [...(faults.get(fault) ?? []), pair]);
  }
  return [...faults.values()].flatMap((same) => {
    if (same.length <= MANY_LINKS) return same.map((pair) => ofLink(pair, now));
    return [{ level: same[0]!.level, text: t("problem.many", same.length, t(`link.${linkState(worstOf(same[0]!))}`)), selection: null }];
  });
}

function ofLink(pair: Pair, now: number): Problem {
  const link = worstOf(pair);
  const name = withNet(linkName(pair.a, pair.b), link.net);
  const text = {
    down: () => t("problem.linkDown", name, clock(link.since_ms, now)),
    lossy: () => t("problem.lossy", name, percent(link.loss)),
    congested: () => t("problem.congested", name), policed: () => t("problem.policed", name),
    overloaded: () => t("problem.overloaded", name), tcp: () => t("problem.tcp", name),
    slow: () => t("problem.slow", name, ms(link.rtt_ms), ms(link.usual_rtt_ms)),
    unsteady: () => t("problem.unsteady", name, ms(link.jitter_ms)),
    full: () => t("problem.full", name), up: () => name, cordoned: () => name,
  }[linkState(link)]();
  return { level: pair.level, text, selection: `link/${pair.a}/${pair.b}` };
}

/** A group whose members change repairs itself. */
function ofGroup({ group, region, rooms, state }: Group): Problem[] {
  if (rooms === 0) return [];
  if (state === "stopped") return [{ level: "bad", text: t("problem.groupStopped", group, region), selection: null }];
  return state === "reduced" ? [{ level: "warn", text: t("problem.group", rooms, region), selection: null }] : [];
}

function ofBudget(net: NetSpending): Problem[] {
  const text = t("problem.budget", net.net, budgetShare(net), budgetState(net));
  return net.state === "ok" ? [] : [{ level: budgetLevel(net), text, selection: null }];
}

function ofDatabase(database: View["database"]): Problem[] {
  if (!database?.problem) return [];
  return [{ level: database.state === "unreachable" ? "bad" : "warn", text: t("problem.database", database.problem), selection: null }];
}
