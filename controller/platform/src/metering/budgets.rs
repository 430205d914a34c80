//! Stores the tariffs of nets, and tells routing through them when a budget runs low.

use std::collections::BTreeMap;

use longspan_api::{BudgetState, NetSpending, Spending, TariffRequest};
use longspan_clock::unix_ms;
use longspan_core::state::{State, Tariff, query};
use longspan_proto::ids::Net;
use longspan_store::{Author, Resource, Transaction};
use longspan_telemetry::usage::HOUR_MS;
use metrics::{describe_gauge, gauge};

use super::{
    Metering,
    calendar::{DAY_MS, month_start},
    ledger,
    spending::Account,
    totals::{Row, Totals},
};
use crate::Error;

/// The leader's copy of this month's totals of links. It is read again every hour, in case it has missed a change.
#[derive(Default)]
pub struct Month {
    /// Unix ms.
    read_ms: Option<u64>,
    totals: Totals,
}

impl Month {
    /// These totals of an hour were added to the store.
    pub(super) fn add(&mut self, hour_ms: u64, added: &Totals) {
        if self
            .read_ms
            .is_some_and(|at| month_start(at, 0) == month_start(hour_ms, 0))
        {
            self.totals.extend(
                added
                    .rows()
                    .filter(|it| matches!(it, Row::Link(..) | Row::Priced(..))),
            );
        }
    }
}

/// The states of the budgets that this leader has reported. Their metrics are cleared when it is dropped.
pub(super) struct Budgets(BTreeMap<String, BudgetState>);

impl Budgets {
    pub fn new() -> Budgets {
        describe_gauge!(
            "longspan_net_spent",
            "Cost of a net in this calendar month (UTC), in the operator's currency."
        );
        describe_gauge!(
            "longspan_net_budget",
            "Monthly budget of a net, in the operator's currency; NaN without one."
        );
        describe_gauge!(
            "longspan_net_budget_state",
            "State of a net's budget: 0 ok, 1 at risk, 2 low (some video avoids the net), 3 exhausted."
        );
        Budgets(BTreeMap::new())
    }
}

impl Drop for Budgets {
    fn drop(&mut self) {
        for net in self.0.keys() {
            set_gauges(net, [f64::NAN; 3]);
        }
    }
}

impl Metering {
    /// The tariffs, and what the month has cost.
    pub async fn spending(&self) -> Result<Spending, Error> {
        let read = |it: &State| {
            (
                query::tariffs(it),
                query::router_overrides(it),
                query::linked_regions(it),
            )
        };
        let (tariffs, prices, linked) = self.cx.backbone.inspect(read).await?;
        self.with_account(|it| it.spending(&tariffs, &prices, &linked))
            .await
    }

    /// Changes a net's tariff by a request whose values are within their ranges.
    pub async fn set_tariff(
        &self,
        net: &Net,
        change: &TariffRequest,
        author: &Author,
    ) -> Result<NetSpending, Error> {
        let read = |it: &State| (query::tariffs(it), query::linked_regions(it));
        let (tariffs, linked) = self.cx.backbone.inspect(read).await?;
        let is_known =
            tariffs.contains_key(net) || linked.contains_key(net) || *net == Net::internet();
        if !is_known && !change.force {
            let known: Vec<&str> = linked.keys().map(Net::as_str).collect();
            return Err(Error::Refused(format!(
                "no link is on the net {net}; known nets: {} (use force to set it anyway)",
                known.join(", ")
            )));
        }
        let keep = |new: Option<f64>, old: Option<f64>| new.or(old).filter(|it| *it > 0.0);
        let tariff = self.change_tariffs(|tx, account| {
            let before = self.tariffs.get(tx, net)?.unwrap_or_default();
            let budget = keep(change.budget, before.budget);
            let tariff = Tariff {
                price: keep(change.price, before.price),
                committed_mbps: keep(change.committed_mbps, before.committed_mbps),
                over_budget: if budget == before.budget {
                    before.over_budget
                } else {
                    0
                },
                budget,
                ..before
            };
            let values = [tariff.price, tariff.committed_mbps, budget];
            let [price, committed, budget] =
                values.map(|value| value.map_or("none".to_owned(), |value| value.to_string()));
            let action = format!(
                "set (price per GB {price}, committed Mbit/s {committed}, budget {budget})"
            );
            tx.audit(author, Tariff::KIND, net, &action);
            if values == [None; 3] {
                self.tariffs.delete(tx, net)?;
                return Ok(Tariff::default());
            }
            let tariff = reviewed(account, net, tariff);
            self.tariffs.put(tx, net, &tariff)?;
            Ok(tariff)
        });
        let tariff = tariff.await?;
        self.with_account(|it| it.of_net(net, &tariff)).await
    }

    /// Removes a net's tariff. The prices of single links stay.
    pub async fn remove_tariff(&self, net: &Net, author: &Author) -> Result<NetSpending, Error> {
        let removed = self.cx.change_state(|tx| {
            tx.audit(author, Tariff::KIND, net, "removed");
            let before = self.tariffs.delete(tx, net)?;
            before.ok_or_else(|| Error::NotFound(format!("tariff of {net}")))
        });
        removed.await?;
        self.with_account(|it| it.of_net(net, &Tariff::default()))
            .await
    }

    /// Compares the spending with the budgets, after usage has been collected.
    pub(super) async fn review_budgets(&self, budgets: &mut Budgets) -> Result<(), Error> {
        let tariffs = self.cx.backbone.inspect(query::tariffs).await?;
        let is_removed = |net: &String, _: &mut _| !tariffs.keys().any(|it| it.as_str() == net);
        drop(Budgets(budgets.0.extract_if(.., is_removed).collect()));
        for (net, tariff) in &tariffs {
            let (now, stage) = self
                .with_account(|it| (it.of_net(net, tariff), it.over_budget(net, tariff)))
                .await?;
            let has_moved = stage != tariff.over_budget;
            let level = [
                BudgetState::AtRisk,
                BudgetState::Low,
                BudgetState::Exhausted,
            ]
            .iter()
            .position(|it| *it == now.state);
            let level = level.map_or(0.0, |at| at as f64 + 1.0);
            set_gauges(net, [now.spent, now.budget.unwrap_or(f64::NAN), level]);
            // A new leader does not repeat what the last one has reported.
            let has_changed = has_moved
                || budgets
                    .0
                    .get(&now.net)
                    .is_some_and(|before| *before != now.state);
            let warning = now.warning.filter(|_| has_changed);
            let reviewed = self.change_tariffs(|tx, account| {
                if let Some(tariff) = self.tariffs.get(tx, net)?.filter(|_| has_moved) {
                    self.tariffs.put(tx, net, &reviewed(account, net, tariff))?;
                }
                if let Some(reason) = warning.clone() {
                    let owner = self.cx.settings.id.to_string();
                    tx.audit(
                        &Author { owner, reason },
                        "budget",
                        net,
                        &now.state.as_str().replace('_', " "),
                    );
                }
                Ok(())
            });
            reviewed.await?;
            warning.inspect(|warning| tracing::warn!(%net, "{warning}"));
            budgets.0.insert(now.net, now.state);
        }
        Ok(())
    }

    /// Commits a change that depends on the month's spending, and waits until it is in effect.
    async fn change_tariffs<T>(
        &self,
        plan: impl Fn(&mut Transaction, &Account<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (month, now_ms) = self.read_month().await?;
        let account = account(&month, now_ms);
        self.cx.change_state(|tx| plan(tx, &account)).await
    }

    async fn with_account<T>(&self, read: impl FnOnce(&Account<'_>) -> T) -> Result<T, Error> {
        let (month, now_ms) = self.read_month().await?;
        Ok(read(&account(&month, now_ms)))
    }

    /// The month's totals, and the time as of which they are current.
    async fn read_month(&self) -> Result<(tokio::sync::MutexGuard<'_, Month>, u64), Error> {
        let mut month = self.month.lock().await;
        let now_ms = unix_ms();
        if month
            .read_ms
            .is_none_or(|at| at / HOUR_MS != now_ms / HOUR_MS)
        {
            let period = ledger::stored_period(month_start(now_ms, 0)..now_ms + 1, now_ms);
            let totals = self.ledger.totals(period).await?;
            *month = Month {
                read_ms: Some(now_ms),
                totals: Totals::default(),
            };
            month.add(now_ms, &totals);
        }
        Ok((month, now_ms))
    }
}

fn account(month: &Month, now_ms: u64) -> Account<'_> {
    let start_ms = month_start(now_ms, 0);
    Account {
        totals: &month.totals,
        month: start_ms..month_start(start_ms + 31 * DAY_MS, 0),
        now_ms,
    }
}

/// The tariff with the present state of its budget.
fn reviewed(account: &Account<'_>, net: &Net, tariff: Tariff) -> Tariff {
    Tariff {
        over_budget: account.over_budget(net, &tariff),
        month_ms: account.month.start,
        ..tariff
    }
}

fn set_gauges(net: &str, [spent, budget, state]: [f64; 3]) {
    gauge!("longspan_net_spent", "net" => net.to_owned()).set(spent);
    gauge!("longspan_net_budget", "net" => net.to_owned()).set(budget);
    gauge!("longspan_net_budget_state", "net" => net.to_owned()).set(state);
}
