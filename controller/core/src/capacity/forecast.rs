//! The edges that a region needs over time.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_api::{CapacityPeriod, RegionCapacity};

use super::edge::{DEFAULT_CAPACITY, Edge};

/// How long a class lasts whose duration is unknown.
pub const DEFAULT_DURATION_MS: u64 = 3_600_000;
/// After a class's start, those who have not joined are expected for this long.
const LATECOMERS_MS: u64 = 600_000;

/// A region's edges and classes.
#[derive(Debug, Clone, Default)]
pub struct Region {
    /// Its public edges that have a session.
    pub edges: Vec<Edge>,
    /// Permanent and ephemeral edges that may be running without one.
    pub unreachable: [u32; 2],
    /// The participants who have joined, by the time at which they should leave.
    present: BTreeMap<u64, u64>,
    /// By time and tenant, the change in expected participants and classes.
    expected: BTreeMap<u64, BTreeMap<Tenant, (i64, i64)>>,
}

/// A tenant's name, and its quota of participants.
pub type Tenant = (String, Option<u32>);

/// Times in ms.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    /// Unix time.
    pub now_ms: u64,
    /// How long before a class its edges are needed.
    pub lead_ms: u64,
    /// How far to look ahead.
    pub ahead_ms: u64,
}

impl Region {
    /// Counts participants who have joined. A class that overruns is taken to continue for as long again.
    pub fn add_present(&mut self, now_ms: u64, ends_ms: Option<u64>, participants: u64) {
        let left_ms = match ends_ms {
            Some(ends_ms) if ends_ms > now_ms => ends_ms - now_ms,
            Some(ends_ms) => (now_ms - ends_ms + 1).min(DEFAULT_DURATION_MS),
            None => DEFAULT_DURATION_MS,
        };
        *self.present.entry(now_ms + left_ms).or_default() += participants;
    }

    /// Counts participants who have not joined a scheduled class yet.
    pub fn add_expected(&mut self, now_ms: u64, time: Range<u64>, tenant: &Tenant, count: u64) {
        if count == 0 || !is_awaited(now_ms, &time) {
            return;
        }
        for (at_ms, sign) in [(time.start.max(now_ms), 1), (time.end, -1)] {
            let changes = self.expected.entry(at_ms).or_default();
            let change = changes.entry(tenant.clone()).or_default();
            *change = (change.0 + sign * count as i64, change.1 + sign);
        }
    }

    /// The capacity of its smallest ephemeral edge.
    pub fn ephemeral_capacity(&self) -> Option<u64> {
        let ephemeral = self.edges.iter().filter(|edge| edge.is_ephemeral);
        ephemeral
            .filter_map(|edge| edge.report.capacity.map(u64::from))
            .min()
    }

    /// The edges that could be removed, the cheapest first. Publishers weigh most, because not all of them can move.
    pub fn removable(&self) -> Vec<&Edge> {
        let mut edges = Vec::from_iter(self.edges.iter().filter(|edge| edge.is_in_service));
        if edges.len() < 2 || self.unreachable != [0; 2] {
            return Vec::new();
        }
        if self.edges.iter().any(|edge| edge.is_ephemeral) {
            edges.retain(|edge| edge.is_ephemeral);
        }
        edges.sort_by_key(|edge| (edge.publishers, edge.load()));
        edges
    }

    /// `remembered`: the last [`ephemeral_capacity`](Self::ephemeral_capacity), for a group that is empty.
    pub fn forecast(&self, window: Window, remembered: Option<u64>) -> RegionCapacity {
        let serving = || self.edges.iter().filter(|edge| edge.is_in_service);
        let permanent = serving().filter(|edge| !edge.is_ephemeral);
        let mut permanent = Vec::from_iter(permanent.map(Edge::capacity));
        permanent.sort_unstable();
        let size = (self.ephemeral_capacity().or(remembered))
            .or(permanent.first().copied())
            .unwrap_or(DEFAULT_CAPACITY);
        let (edges, unreachable) = (serving().count() as u32, self.unreachable.iter().sum());
        let is_unreported = serving().any(|edge| edge.report == Default::default());
        let least = if is_unreported { edges } else { 0 };
        let mut periods = self.peaks(window);
        for period in &mut periods {
            let for_load = edges_for(period.present + period.expected, &permanent, size);
            // An unreachable edge may have failed. If its replacement raised the number, the group would grow without end.
            let with_unreachable = for_load.min(edges) + unreachable;
            period.needed = for_load.max(with_unreachable).max(least);
        }
        let now = periods[0];
        periods.dedup_by(|next, kept| {
            let is_same = next.needed == kept.needed;
            if is_same && next.present + next.expected > kept.present + kept.expected {
                *kept = CapacityPeriod {
                    from_ms: kept.from_ms,
                    ..*next
                };
            }
            is_same
        });
        let mut reason = format!("a load of {} present", now.present);
        if now.classes > 0 {
            let noun = if now.classes == 1 { "class" } else { "classes" };
            reason += &format!(" and {} expected in {} {noun}", now.expected, now.classes);
        }
        reason += &format!(", at {size} per edge, and one spare");
        if unreachable > 0 {
            reason += &format!("; unreachable edges ({unreachable}) count as needed");
        }
        RegionCapacity {
            edges,
            needed: now.needed,
            ephemeral_needed: now
                .needed
                .saturating_sub(permanent.len() as u32 + self.unreachable[0]),
            reason,
            edge_capacity: size as u32,
            unreachable,
            forecast: periods,
            ..RegionCapacity::default()
        }
    }

    /// The load from each time at which it changes.
    fn loads(&self, now_ms: u64) -> Vec<CapacityPeriod> {
        let mut leaving = self.present.clone();
        let excess = self
            .edges
            .iter()
            .map(|edge| edge.load() - edge.participants);
        *leaving.entry(now_ms + DEFAULT_DURATION_MS).or_default() += excess.sum::<u64>();
        let times =
            BTreeSet::from_iter(leaving.keys().chain(self.expected.keys()).chain([&now_ms]));
        let mut load = CapacityPeriod {
            present: leaving.values().sum(),
            ..CapacityPeriod::default()
        };
        let mut tenants = BTreeMap::<&Tenant, u64>::new();
        let loads = times.into_iter().map(|at_ms| {
            load.from_ms = *at_ms;
            load.present -= leaving.get(at_ms).unwrap_or(&0);
            for (tenant, (participants, classes)) in self.expected.get(at_ms).into_iter().flatten()
            {
                let (own, quota) = (
                    tenants.entry(tenant).or_default(),
                    tenant.1.map_or(u64::MAX, u64::from),
                );
                load.expected -= quota.min(*own);
                *own = own.saturating_add_signed(*participants);
                load.expected += quota.min(*own);
                load.classes = load.classes.saturating_add_signed(*classes);
            }
            load
        });
        loads.collect()
    }

    /// The highest load within the lead time, from each time at which that may change. So classes that follow each
    /// other share their edges, and a short break removes none.
    fn peaks(
        &self,
        Window {
            now_ms,
            lead_ms,
            ahead_ms,
        }: Window,
    ) -> Vec<CapacityPeriod> {
        let loads = self.loads(now_ms);
        let mut changes = BTreeMap::<u64, Vec<usize>>::new();
        for (at, load) in loads.iter().enumerate() {
            let enters_ms = load.from_ms.saturating_sub(lead_ms).max(now_ms);
            changes.entry(enters_ms).or_default().push(at);
            changes
                .entry(load.from_ms)
                .or_default()
                .extend(at.checked_sub(1));
        }
        let mut within = BTreeSet::new();
        let peaks = changes
            .range(..=now_ms + ahead_ms)
            .filter_map(|(&from_ms, changed)| {
                for &at in changed {
                    let key = (loads[at].present + loads[at].expected, at);
                    if !within.remove(&key) {
                        within.insert(key);
                    }
                }
                Some(CapacityPeriod {
                    from_ms,
                    ..loads[within.last()?.1]
                })
            });
        peaks.collect()
    }
}

/// Whether participants are still expected in a class at this time.
pub fn is_awaited(now_ms: u64, time: &Range<u64>) -> bool {
    now_ms < time.end.min(time.start + LATECOMERS_MS)
}

/// The edges that carry a load without the largest of them: first the permanent ones, in ascending order, then those of `size`.
fn edges_for(load: u64, permanent: &[u64], size: u64) -> u32 {
    let mut carried = 0;
    for (count, capacity) in (1..).zip(permanent) {
        if carried >= load {
            return count;
        }
        carried += capacity;
    }
    let largest = permanent.last().map_or(size, |last| size.max(*last));
    let further = (load + largest - carried).div_ceil(size);
    u32::try_from(permanent.len() as u64 + further).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use longspan_api::EdgeLoad;

    use super::*;

    const MINUTE: u64 = 60_000;

    fn region(edges: &[(&str, u64)]) -> Region {
        let edge = |&(id, participants): &(&str, u64)| Edge {
            id: id.into(),
            is_ephemeral: id != "permanent",
            is_in_service: true,
            participants,
            publishers: 0,
            report: EdgeLoad {
                capacity: Some(100),
                ..EdgeLoad::default()
            },
        };
        Region {
            edges: edges.iter().map(edge).collect(),
            ..Region::default()
        }
    }

    fn at(region: &Region, minute: u64) -> RegionCapacity {
        region.forecast(
            Window {
                now_ms: minute * MINUTE,
                lead_ms: 10 * MINUTE,
                ahead_ms: 360 * MINUTE,
            },
            None,
        )
    }

    fn steps(region: &Region, minute: u64) -> Vec<(u64, u32)> {
        at(region, minute)
            .forecast
            .iter()
            .map(|it| (it.from_ms / MINUTE, it.needed))
            .collect()
    }

    #[test]
    fn edges_come_before_a_class_and_stay_through_a_short_break() {
        let mut region = region(&[("permanent", 0)]);
        for (from, until, size) in [
            (60, 105, 300),
            (110, 155, 250),
            (155, 200, 201),
            (300, 345, 1),
            (500, 545, 900),
        ] {
            region.add_expected(0, from * MINUTE..until * MINUTE, &("t".into(), None), size);
        }
        assert_eq!(
            steps(&region, 0),
            [(0, 1), (50, 4), (200, 1), (290, 2), (345, 1)]
        );
        assert_eq!(at(&region, 0).ephemeral_needed, 0);
    }

    #[test]
    fn a_class_that_overruns_counts_and_one_that_nobody_joins_does_not() {
        let mut region = region(&[("a", 150)]);
        region.add_present(63 * MINUTE, Some(60 * MINUTE), 150);
        region.add_expected(
            63 * MINUTE,
            53 * MINUTE..99 * MINUTE,
            &("t".into(), None),
            900,
        );
        assert_eq!(steps(&region, 63), [(63, 3), (66, 1)]);
    }

    #[test]
    fn a_tenant_expects_at_most_its_quota() {
        let mut region = region(&[("a", 0)]);
        for n in 0..1_000 {
            region.add_expected(0, n..MINUTE, &("greedy".into(), Some(200)), 1_000_000);
        }
        region.add_expected(0, 0..2 * MINUTE, &("other".into(), None), 100);
        assert_eq!(steps(&region, 0), [(0, 4), (1, 2), (2, 1)]);
    }

    #[test]
    fn measured_load_counts_only_at_an_edge_with_users() {
        let mut region = region(&[("a", 0)]);
        region.edges[0].report.busy_percent = 90;
        assert_eq!(at(&region, 0).needed, 1);
        region.edges[0].report.bps = 1;
        assert_eq!(steps(&region, 0), [(0, 3), (60, 1)]);
    }

    #[test]
    fn the_spare_replaces_the_largest_edge() {
        assert_eq!(
            [0, 1, 100, 101].map(|load| edges_for(load, &[], 100)),
            [1, 2, 2, 3]
        );
        assert_eq!(
            [0, 100, 101, 400].map(|load| edges_for(load, &[100, 800], 100)),
            [1, 2, 3, 5]
        );
        assert_eq!([10, 11].map(|load| edges_for(load, &[10], 100)), [2, 3]);
    }

    #[test]
    fn edges_out_of_reach_count_as_needed_and_none_is_named_for_removal() {
        let mut region = region(&[("permanent", 0), ("teacher", 1), ("full", 90), ("few", 5)]);
        region.edges[1].publishers = 1;
        let names = Vec::from_iter(region.removable().iter().map(|edge| &*edge.id));
        assert_eq!(names, ["few", "full", "teacher"]);
        region.unreachable = [1, 2];
        assert!(region.removable().is_empty());
        assert_eq!(
            (at(&region, 0).needed, at(&region, 0).ephemeral_needed),
            (4, 2)
        );
    }

    #[test]
    fn replacing_an_unreachable_edge_does_not_raise_the_number_without_end() {
        let needed = [0, 1, 2, 3, 50].map(|edges| {
            let mut region = region(&vec![("idle", 0); edges]);
            region.add_present(0, None, 100);
            region.unreachable = [0, 3];
            at(&region, 0).ephemeral_needed
        });
        assert_eq!(needed, [3, 4, 5, 5, 5]);
    }
}
