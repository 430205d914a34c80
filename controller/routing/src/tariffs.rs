//! What a net costs each kind of traffic now, by its tariff, its committed rate and its budget.
//!
//! Both are divided by [`Traffic::precedence`]: audio gets the committed rate first, and keeps the budget longest.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{ids::Net, time::Time};
use longspan_topology::{
    delivery::Forecast,
    graph::{Quote, Tier},
    policy::Traffic,
};

/// How often the nets' bitrates are compared with their committed rates.
const REVIEW: Duration = Duration::from_secs(1);
/// How long a net must be above or below its committed rate before traffic moves: longer than a move takes.
const SETTLE: Duration = Duration::from_secs(10);
/// More traffic is added to a net below this share of its committed rate.
const ROOM: f64 = 0.9;
/// How long it is remembered that some traffic did not fit. Each attempt moves it twice.
const REMEMBERED: Duration = Duration::from_secs(3_600);
/// The FEC overhead is rounded to this, so that no detour is taken for less.
const BYTES_STEP: f64 = 0.1;
/// A link fails traffic of which this share would be late.
const FAILING: f64 = 0.5;

/// The terms of a net.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tariff {
    /// Price of a GB over its links between regions, in millionths of the operator's currency.
    pub price: Option<u32>,
    /// The bitrate that is paid for already, summed over its links that have a price, in bit/s.
    pub committed_bps: u64,
    /// For so many of the last precedences the budget is too low.
    pub over_budget: u8,
}

/// Which traffic travels within each net's committed rate.
#[derive(Debug, Clone, Default)]
pub(super) struct Commitments {
    nets: BTreeMap<Net, Commitment>,
    next_review: Time,
}

#[derive(Debug, Clone, Default)]
struct Commitment {
    /// So many of the first precedences count the net as free.
    free: u8,
    /// Whether the net is above its rate, or has room, and since when.
    pressure: Option<(bool, Time)>,
    /// The last `free` that was too much, the net's share of all priced traffic then, and when that was.
    too_much: Option<(u8, f64, Time)>,
}

impl Commitments {
    /// Whether [`Commitments::review`] is due.
    pub fn is_due(&self, now: Time) -> bool {
        self.next_review <= now
    }

    /// Takes each net's bitrate on links with a price. Returns whether quotes have changed.
    pub fn review(
        &mut self,
        now: Time,
        tariffs: &BTreeMap<Net, Tariff>,
        rates_bps: &BTreeMap<Net, u64>,
    ) -> bool {
        self.next_review = now + REVIEW;
        let committed = tariffs.iter().filter(|(_, it)| it.committed_bps > 0);
        let all_bps = rates_bps.values().map(|it| *it as f64).sum();
        let (mut known, mut is_changed) = (std::mem::take(&mut self.nets), false);
        for (net, tariff) in committed {
            let mut commitment = known.remove(net).unwrap_or_default();
            let before = commitment.free;
            let bps = rates_bps.get(net).map_or(0.0, |it| *it as f64);
            commitment.review(now, tariff.committed_bps as f64, bps, all_bps);
            is_changed |= commitment.free != before;
            self.nets.insert(net.clone(), commitment);
        }
        is_changed || !known.is_empty()
    }

    /// Whether this traffic travels within a net's committed rate.
    pub fn covers(&self, net: &Net, traffic: Traffic) -> bool {
        self.nets
            .get(net)
            .is_some_and(|it| traffic.precedence() < it.free)
    }
}

impl Commitment {
    fn review(&mut self, now: Time, committed_bps: f64, bps: f64, all_bps: f64) {
        let room_bps = ROOM * committed_bps;
        if all_bps <= room_bps && self.too_much.is_none() {
            self.free = Traffic::PRECEDENCES;
        }
        let is_over = bps > committed_bps;
        let pressure = self
            .pressure
            .take()
            .filter(|(was_over, _)| *was_over == is_over);
        if !is_over && bps > room_bps {
            return;
        }
        let (_, since) = *self.pressure.insert(pressure.unwrap_or((is_over, now)));
        if now < since + SETTLE {
            return;
        }
        self.too_much.take_if(|(.., at)| *at + REMEMBERED <= now);
        let would_fit = |(free, share, _)| self.free + 1 < free || share * all_bps <= room_bps;
        if is_over && self.free > 0 {
            self.too_much = Some((self.free, bps / all_bps, now));
            self.free -= 1;
            self.pressure = None;
        } else if !is_over
            && self.free < Traffic::PRECEDENCES
            && self.too_much.is_none_or(would_fit)
        {
            self.free += 1;
            self.pressure = None;
        }
    }
}

impl Tariff {
    /// What a link of this net offers, if a GB more costs `price`.
    pub(super) fn quote(&self, price: u32, traffic: Traffic, forecast: Forecast) -> Quote {
        let is_over_budget =
            price > 0 && traffic.precedence() + self.over_budget >= Traffic::PRECEDENCES;
        let bytes = (forecast.bytes / BYTES_STEP).round() * BYTES_STEP;
        Quote {
            price: (f64::from(price) * bytes).round() as u32,
            late_ppm: (forecast.late * 1e6) as u32,
            tier: match is_over_budget {
                _ if forecast.late >= FAILING => Tier::Failing,
                true => Tier::OverBudget,
                false => Tier::Open,
            },
        }
    }
}
