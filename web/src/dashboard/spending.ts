// This month's spending on each network, against its budget.

import { h, type Child } from "../shared/dom";
import type { NetSpending, Spending } from "./api";
import type { Level } from "./health";
import { hasText, percent, t } from "./text";

/** Money with two decimals, or four if it is below 1. */
export const amount = (value: number | null): string => (value === null ? "–" : value.toFixed(value > 0 && value < 1 ? 4 : 2));

export const budgetLevel = ({ state }: NetSpending): Level => (state === "ok" ? "ok" : state === "exhausted" ? "bad" : "warn");

export function budgetState({ state }: NetSpending): string {
  const key = `budget.${state}`;
  return hasText(key) ? t(key) : state;
}

const budgetShare = ({ spent, budget }: NetSpending): string => percent(budget === null ? null : spent / budget);

/** A bar of the spent share, with the figures beside it. */
export function budgetBar(net: NetSpending): Child {
  if (net.budget === null) return "–";
  const share = Math.min(net.spent / net.budget, 1).toFixed(3);
  const bar = h("meter", { value: share, low: "0.8", high: "0.95", optimum: "0", "aria-hidden": "true" });
  return h("span", {}, bar, ` ${t("budget.share", budgetShare(net), amount(net.budget))}`);
}

/** The month's sum, and its saving against the most expensive network. */
export function total(month: Spending | null): string {
  if (!month || month.nets.length === 0) return t("noTariffs");
  const { spent, premium_net, premium_only } = month;
  const sum = t("spentTotal", amount(spent));
  if (!premium_net || !premium_only) return sum;
  return `${sum} ${t("saving", premium_net, amount(premium_only), percent(1 - spent / premium_only))}`;
}
