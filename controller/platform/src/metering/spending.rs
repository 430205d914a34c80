//! What each net has cost this month, measured against its budget. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_api::{BudgetState, NetSpending, Spending};
use longspan_proto::ids::{Net, NodeId, Region};
use longspan_routing::Overrides;
use longspan_topology::policy::Traffic;

use super::{
    calendar::DAY_MS,
    totals::{Totals, committed_bytes},
};
use longspan_core::state::Tariff;

/// The shares of a budget from which each precedence of traffic avoids the net, the last first, with what leaves.
const STAGES: [(f64, &str); Traffic::PRECEDENCES as usize] = [
    (0.8, "the video of broadcast rooms avoids it"),
    (0.9, "the video of broadcast and lecture rooms avoids it"),
    (0.95, "all video avoids it"),
    (1.0, "all tracks avoid it"),
];
/// A budget is at risk once the first share of it is spent, if the month is heading for the second.
const AT_RISK: (f64, f64) = (0.25, 0.9);

/// The month so far.
pub struct Account<'a> {
    pub totals: &'a Totals,
    /// In Unix ms.
    pub month: Range<u64>,
    pub now_ms: u64,
}

impl Account<'_> {
    /// `linked`: the regions that each net links.
    pub fn spending(
        &self,
        tariffs: &BTreeMap<Net, Tariff>,
        prices: &Overrides,
        linked: &BTreeMap<Net, BTreeSet<(Region, Region)>>,
    ) -> Spending {
        let priced = self
            .totals
            .priced
            .keys()
            .filter_map(|net| Net::new(net).ok());
        let nets: BTreeSet<Net> = priced.chain(tariffs.keys().cloned()).collect();
        let of_net = |net: &Net| self.of_net(net, &tariffs.get(net).cloned().unwrap_or_default());
        let nets: Vec<NetSpending> = nets.iter().map(of_net).collect();
        let spent = nets.iter().fold(0.0, |sum, it| sum + it.spent);
        let premium = tariffs
            .iter()
            .filter_map(|(net, it)| Some((net, it.price?)));
        let premium = premium
            .max_by(|a, b| a.1.total_cmp(&b.1))
            .filter(|_| nets.len() > 1);
        let saving = |net| {
            linked
                .get(net)
                .map_or(0.0, |linked| self.saving(net, prices, linked))
        };
        Spending {
            from_ms: self.month.start,
            premium_net: premium.map(|(net, _)| net.to_string()),
            premium_only: premium.map(|(net, _)| spent + saving(net)),
            nets,
            spent,
        }
    }

    /// For how many precedences of traffic a net's budget is too low. Traffic does not return within a month.
    pub fn over_budget(&self, net: &Net, tariff: &Tariff) -> u8 {
        let Some(budget) = tariff.budget else {
            return 0;
        };
        let spent = self.spent(net);
        let reached = STAGES
            .iter()
            .filter(|(share, _)| spent >= share * budget)
            .count() as u8;
        let before = if tariff.month_ms == self.month.start {
            tariff.over_budget
        } else {
            0
        };
        match self.projected(spent) >= budget {
            true => reached.max(before),
            false => before,
        }
        .min(Traffic::PRECEDENCES)
    }

    pub fn of_net(&self, net: &Net, tariff: &Tariff) -> NetSpending {
        let (spent, stage) = (self.spent(net), self.over_budget(net, tariff));
        let (budget, projected) = (
            tariff.budget.unwrap_or(f64::INFINITY),
            self.projected(spent),
        );
        let state = match stage {
            0 if spent >= AT_RISK.0 * budget && projected >= AT_RISK.1 * budget => {
                BudgetState::AtRisk
            }
            0 => BudgetState::Ok,
            Traffic::PRECEDENCES => BudgetState::Exhausted,
            _ => BudgetState::Low,
        };
        let consequence = match stage.checked_sub(1) {
            Some(last) => format!(
                "{} where there is another path",
                STAGES[usize::from(last)].1
            ),
            None => format!(
                "at this pace the month costs {:.0} % of it",
                100.0 * projected / budget
            ),
        };
        let warning = format!(
            "{:.0} % of the budget of {budget} is spent; {consequence}",
            (100.0 * spent / budget).floor()
        );
        let slots = self
            .totals
            .priced
            .get(net.as_str())
            .into_iter()
            .flat_map(BTreeMap::values);
        NetSpending {
            net: net.to_string(),
            price: tariff.price,
            committed_mbps: tariff.committed_mbps,
            budget: tariff.budget,
            priced_bytes: slots.fold(0, |sum, bytes| sum.saturating_add(*bytes)),
            spent,
            projected,
            warning: (state != BudgetState::Ok).then_some(warning),
            state,
        }
    }

    fn spent(&self, net: &Net) -> f64 {
        let links = self
            .totals
            .links
            .iter()
            .filter(|((.., on), _)| on == net.as_str());
        links.fold(0.0, |sum, (_, it)| sum + it.cost as f64) / 1e9
    }

    /// The first day counts as a whole one, as its classes may all have been held.
    fn projected(&self, spent: f64) -> f64 {
        let elapsed_ms = self.now_ms.saturating_sub(self.month.start).max(DAY_MS);
        spent * ((self.month.end - self.month.start) as f64 / elapsed_ms as f64).max(1.0)
    }

    /// How much more the priced links of other nets would have cost on this one, where it links their regions.
    fn saving(
        &self,
        premium: &Net,
        prices: &Overrides,
        linked: &BTreeSet<(Region, Region)>,
    ) -> f64 {
        let (mut paid, mut at_premium) = (0.0, 0.0);
        for ((from, to, net), amounts) in &self.totals.links {
            let (Ok(from), Ok(to), Ok(net)) = (NodeId::new(from), NodeId::new(to), Net::new(net))
            else {
                continue;
            };
            let regions = prices
                .regions
                .get(&from)
                .cloned()
                .zip(prices.regions.get(&to).cloned());
            if net != *premium
                && prices.price(&from, &to, &net) > 0
                && regions.is_some_and(|it| linked.contains(&it))
            {
                paid += amounts.cost as f64 / 1e9;
                at_premium += amounts.backbone_bytes as f64
                    * f64::from(prices.price(&from, &to, premium))
                    / 1e15;
            }
        }
        at_premium * self.share_above_commitment(premium, prices) - paid
    }

    /// The share of the other nets' priced bytes that would not have fitted into this one's committed rate.
    fn share_above_commitment(&self, premium: &Net, prices: &Overrides) -> f64 {
        let mut others = BTreeMap::<u64, f64>::new();
        let nets = self
            .totals
            .priced
            .iter()
            .filter(|(net, _)| *net != premium.as_str());
        for (slot, bytes) in nets.flat_map(|(_, slots)| slots) {
            *others.entry(*slot).or_default() += *bytes as f64;
        }
        let committed = committed_bytes(prices, premium);
        let unused =
            |slot| committed.saturating_sub(self.totals.priced_bytes(premium, slot)) as f64;
        let above: f64 = others
            .iter()
            .map(|(slot, bytes)| (bytes - unused(*slot)).max(0.0))
            .sum();
        above / others.values().sum::<f64>().max(1.0)
    }
}
