//! Stores the tariffs of nets, and tells routing through them when a budget runs low.

use std::collections::BTreeMap;

use longspan_api::{BudgetState, NetSpending, Spending, TariffRequest};
use longspan_proto::ids::Net;
use longspan_records::usage::HOUR_MS;
use metrics::{describe_gauge, gauge};

use super::{
    ledger::{self, DAY_MS},
    spending::Account,
    totals::{Row, Totals},
};
use crate::{
    clock::unix_ms,
    platform::{Author, Error, Platform, records},
    state::{
        State, Tariff,
        key::{Key, PlatformKey},
    },
};

/// Nets with a tariff. A node is on at most nine.
const MAX_TARIFFS: usize = 64;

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
            .is_some_and(|at| ledger::month_start(at, 0) == ledger::month_start(hour_ms, 0))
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

impl Drop for Budgets {
    fn drop(&mut self) {
        for net in self.0.keys() {
            set_gauges(net, [f64::NAN; 3]);
        }
    }
}

impl Platform {
    /// The tariffs, and what the month has cost.
    pub async fn spending(&self) -> Result<Spending, Error> {
        let read = |it: &State| (it.tariffs(), it.router_overrides(), it.linked_regions());
        let (tariffs, prices, linked) = self.inspect(read).await?;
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
        let read = |it: &State| {
            (
                it.tariffs(),
                it.linked_regions(),
                it.controller_without_tariffs(),
            )
        };
        let (tariffs, linked, old_controller) = self.inspect(read).await?;
        if let Some(old) = old_controller {
            return Err(Error::Refused(format!(
                "controller {old} does not support tariffs; upgrade or remove it"
            )));
        }
        let is_known =
            tariffs.contains_key(net) || linked.contains_key(net) || *net == Net::internet();
        if !is_known && !change.force {
            let known: Vec<&str> = linked.keys().map(Net::as_str).collect();
            return Err(Error::Refused(format!(
                "no link is on the net {net}; known nets: {} (use force to set it anyway)",
                known.join(", ")
            )));
        }
        if !tariffs.contains_key(net) && tariffs.len() >= MAX_TARIFFS {
            return Err(Error::Refused(format!(
                "the limit of {MAX_TARIFFS} tariffs is reached"
            )));
        }
        let keep = |new: Option<f64>, old: Option<f64>| new.or(old).filter(|it| *it > 0.0);
        let tariff = self.update_tariff(net, |account, before| {
            let before = before.unwrap_or_default();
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
            let is_empty = [tariff.price, tariff.committed_mbps, budget] == [None; 3];
            Ok((!is_empty).then(|| reviewed(account, net, tariff)))
        });
        let tariff = tariff.await?.unwrap_or_default();
        let shown = |it: Option<f64>| it.map_or("none".to_owned(), |it| it.to_string());
        let [price, committed, budget] =
            [tariff.price, tariff.committed_mbps, tariff.budget].map(shown);
        let action =
            format!("set (price per GB {price}, committed Mbit/s {committed}, budget {budget})");
        self.audit(author, "tariff", net, &action).await;
        self.with_account(|it| it.of_net(net, &tariff)).await
    }

    /// Removes a net's tariff. The prices of single links stay.
    pub async fn remove_tariff(&self, net: &Net, author: &Author) -> Result<NetSpending, Error> {
        let missing = || Error::NotFound(format!("tariff of {net}"));
        self.update_tariff(net, |_, before| before.map(|_| None).ok_or_else(missing))
            .await?;
        self.audit(author, "tariff", net, "removed").await;
        self.with_account(|it| it.of_net(net, &Tariff::default()))
            .await
    }

    /// This controller has become the leader.
    pub(super) async fn watch_budgets(&self) -> Budgets {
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
        *self.month.lock().await = Month::default();
        Budgets(BTreeMap::new())
    }

    /// Compares the spending with the budgets, after usage has been collected.
    pub(super) async fn review_budgets(&self, budgets: &mut Budgets) -> Result<(), Error> {
        let tariffs = self.inspect(State::tariffs).await?;
        let is_removed = |net: &String, _: &mut _| !tariffs.keys().any(|it| it.as_str() == net);
        drop(Budgets(budgets.0.extract_if(.., is_removed).collect()));
        for (net, tariff) in &tariffs {
            let (now, stage) = self
                .with_account(|it| (it.of_net(net, tariff), it.over_budget(net, tariff)))
                .await?;
            let has_moved = stage != tariff.over_budget;
            if has_moved {
                self.update_tariff(net, |account, it| {
                    Ok(it.map(|it| reviewed(account, net, it)))
                })
                .await?;
            }
            let level = [
                BudgetState::AtRisk,
                BudgetState::Low,
                BudgetState::Exhausted,
            ]
            .iter()
            .position(|it| *it == now.state);
            let level = level.map_or(0.0, |at| at as f64 + 1.0);
            set_gauges(net, [now.spent, now.budget.unwrap_or(f64::NAN), level]);
            let before = budgets.0.insert(now.net, now.state.clone());
            // A new leader does not repeat what the last one has reported.
            let has_changed = has_moved || before.is_some_and(|it| it != now.state);
            if let Some(warning) = now.warning.filter(|_| has_changed) {
                tracing::warn!(%net, "{warning}");
                let author = Author {
                    owner: self.id.to_string(),
                    reason: warning,
                };
                self.audit(
                    &author,
                    "budget",
                    net,
                    &now.state.as_str().replace('_', " "),
                )
                .await;
            }
        }
        Ok(())
    }

    /// Changes a tariff's record, and returns it once it is in effect.
    async fn update_tariff(
        &self,
        net: &Net,
        change: impl Fn(&Account<'_>, Option<Tariff>) -> Result<Option<Tariff>, Error>,
    ) -> Result<Option<Tariff>, Error> {
        let (key, mut after) = (
            Key::Platform(PlatformKey::Tariff(net.clone())).to_string(),
            None,
        );
        let (month, now_ms) = self.read_month().await?;
        let account = account(&month, now_ms);
        let revision = records::update(self.store(), &key, |before| {
            after = change(&account, before)?;
            Ok(after.clone())
        });
        self.mirrored(revision.await?).await?;
        Ok(after)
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
            let period = ledger::stored_period(ledger::month_start(now_ms, 0)..now_ms + 1, now_ms);
            let totals = ledger::totals(self.store(), period).await?;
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
    let start_ms = ledger::month_start(now_ms, 0);
    Account {
        totals: &month.totals,
        month: start_ms..ledger::month_start(start_ms + 31 * DAY_MS, 0),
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
