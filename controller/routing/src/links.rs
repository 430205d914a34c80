//! The links as reported by their receiving ends, and their weights in the graph.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_api::{Delivery, LinkMetrics, LinkState, Transport};
use longspan_proto::{
    ids::{Net, NodeId},
    time::Time,
};
use longspan_topology::{
    cost::{self, Terms},
    delivery::{Conditions, Forecast, Loss},
    graph::{Link, Metrics, Quote, Weight},
    policy::Traffic,
};

use super::{Overrides, link_plan::LinkPlan, net_choice::NetChoice, usual_rtt::UsualRtt};

/// Least change of a link's cost in µs that triggers a computation. It is a third of the least gain
/// for which a path moves (3 ms), so that small changes of three links together are not missed.
const SMALL_US: u64 = 1_000;
/// A link is full above this share of its capacity.
const FULL_SHARE: f64 = 0.8;
/// A full link is open again below this share, so that it does not change with every report.
const FREE_SHARE: f64 = 0.7;
/// Most nets remembered between two nodes. Beyond it, nets that are missing in the last report are
/// removed.
const MAX_NETS: usize = 16;

/// One direction of a link, measured at the receiving end.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The sending end.
    pub from: NodeId,
    /// The link's net, state and measurements.
    pub link: Link,
    /// Received rate in bit/s.
    pub rate_bps: u64,
    /// How the reporting end sends frames the other way, if it says so.
    pub sends: Option<Delivery>,
    /// What is known of its capacity and its packet loss.
    pub condition: Condition,
}

/// The condition of a link.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Condition {
    /// Estimated capacity in bit/s; `None` if no bottleneck was found.
    pub estimated_bps: Option<u64>,
    /// It could not carry its load, and has not passed a test at that bitrate since.
    pub overloaded: bool,
    /// For operators only.
    pub state: Option<LinkState>,
    /// Packet loss of the last 60 s, for operators only.
    pub recent_loss: Option<f64>,
    /// TCP allows no FEC.
    pub transport: Option<Transport>,
    /// What the opposite direction loses at present, as its sender counts it.
    pub sent_loss: Option<Loss>,
}

#[derive(Debug, Clone)]
struct Entry {
    up: bool,
    /// When `up` changed last.
    since: Time,
    /// The last report names it.
    is_reported: bool,
    usual_rtt: Option<UsualRtt>,
    /// The last measurements while it was up; `None` if it never was.
    metrics: Option<Metrics>,
    rate_bps: u64,
    /// Of the opposite direction.
    sends: Option<Delivery>,
    condition: Condition,
    full: bool,
    /// Bitrate in bit/s that it can take in addition before it is full.
    spare_bps: u64,
    /// State and cost at the last computation.
    computed: Option<(bool, i64)>,
    /// The measurements used in the last computation; `None` if the link was unusable.
    used_metrics: Option<Metrics>,
    /// Only while links have prices.
    plan: Option<LinkPlan>,
}

/// All reported links.
#[derive(Debug, Clone, Default)]
pub(super) struct Links {
    /// By receiving end, sending end and net. Boxed, because a map has room for eleven values even if it holds one.
    entries: BTreeMap<NodeId, BTreeMap<NodeId, BTreeMap<Net, Box<Entry>>>>,
    /// Pairs (from, to) whose weights may have changed since the last computation.
    changed: BTreeSet<(NodeId, NodeId)>,
    /// For pairs (from, to) that have several nets.
    choices: BTreeMap<(NodeId, NodeId), NetChoice>,
}

impl Links {
    /// Takes a report of all links that end at `to`. Returns whether paths may change.
    /// `capacity_bps` is the capacity of the link from a node over a net.
    pub fn report(
        &mut self,
        now: Time,
        to: &NodeId,
        reports: &[Report],
        capacity_bps: impl Fn(&NodeId, &Net) -> u64,
    ) -> bool {
        let before = self.changed.len();
        let entries = self.entries.entry(to.clone()).or_default();
        let mut named = BTreeSet::new();
        let mut differing = Vec::new();
        for report in reports {
            let nets = entries.entry(report.from.clone()).or_default();
            let entry = nets.entry(report.link.net.clone());
            let entry = entry.or_insert_with(|| {
                Box::new(Entry {
                    up: false,
                    since: now,
                    is_reported: true,
                    usual_rtt: None,
                    metrics: None,
                    rate_bps: 0,
                    sends: None,
                    condition: Condition::default(),
                    full: false,
                    spare_bps: 0,
                    computed: None,
                    used_metrics: None,
                    plan: None,
                })
            });
            let load = (entry.full, entry.condition.overloaded);
            entry.update(now, report, capacity_bps(&report.from, &report.link.net));
            if entry.differs() || (entry.full, entry.condition.overloaded) != load {
                differing.push(report.from.clone());
            }
            named.insert((&report.from, &report.link.net));
        }
        for (from, nets) in entries.iter_mut() {
            for (net, entry) in nets.iter_mut() {
                entry.is_reported = named.contains(&(from, net));
                if entry.up && !entry.is_reported {
                    entry.set_up(now, false);
                    if entry.differs() {
                        differing.push(from.clone());
                    }
                }
            }
            let choice = || self.choices.get(&(from.clone(), to.clone()));
            if nets.len() > 1 && choice().is_some_and(|choice| choice.is_due(now)) {
                differing.push(from.clone());
            }
            if nets.len() > MAX_NETS {
                nets.retain(|net, _| named.contains(&(from, net)));
            }
        }
        for from in differing {
            self.mark_changed(&from, to);
        }
        self.changed.len() > before
    }

    /// Updates the plans of the links in a report, and of their opposite directions. Returns whether paths may change.
    pub fn plan(&mut self, now: Time, to: &NodeId, reports: &[Report]) -> bool {
        let mut is_changed = false;
        for Report { from, link, .. } in reports {
            for (from, to) in [(from, to), (to, from)] {
                let measured = self.measured(from, to, &link.net);
                let plan = self
                    .entry_mut(from, to, &link.net)
                    .and_then(|it| it.plan.as_mut());
                if plan
                    .zip(measured)
                    .is_some_and(|(plan, it)| plan.update(now, it))
                {
                    self.changed.insert((from.clone(), to.clone()));
                    is_changed = true;
                }
            }
        }
        is_changed
    }

    /// The conditions of a link that is up. Unless its sender reports a loss, that of probes counts.
    fn measured(&self, from: &NodeId, to: &NodeId, net: &Net) -> Option<Conditions> {
        let entry = self.entry(from, to, net).filter(|it| it.up)?;
        let metrics = entry.metrics?;
        let back = self.entry(to, from, net).filter(|it| it.up);
        let of_probes = Loss {
            share: metrics.loss,
            burst: Loss::USUAL_BURST,
        };
        Some(Conditions {
            loss: back
                .and_then(|it| it.condition.sent_loss)
                .unwrap_or(of_probes),
            rtt: Duration::from_micros(metrics.rtt_us),
            has_fec: entry.condition.transport != Some(Transport::Tcp),
        })
    }

    /// What a link does to this traffic: as planned, or without prices as measured.
    pub fn forecast(
        &self,
        from: &NodeId,
        to: &NodeId,
        net: &Net,
        traffic: Traffic,
    ) -> Option<Forecast> {
        match &self.entry(from, to, net)?.plan {
            Some(plan) => Some(plan.forecast(traffic)),
            None => Some(Forecast::new(&self.measured(from, to, net)?, traffic)),
        }
    }

    /// Each net's bitrate on the links that have a price, in bit/s.
    pub fn priced_rates(&self, overrides: &Overrides) -> BTreeMap<Net, u64> {
        let mut rates = BTreeMap::<Net, u64>::new();
        for (to, senders) in &self.entries {
            for (from, nets) in senders {
                let in_use = nets.iter().filter(|(_, it)| it.up && it.rate_bps > 0);
                for (net, entry) in in_use.filter(|(net, _)| overrides.price(from, to, net) > 0) {
                    let sum = rates.entry(net.clone()).or_default();
                    *sum = sum.saturating_add(entry.rate_bps);
                }
            }
        }
        rates
    }

    /// Marks both directions, because each may decide whether the other is usable.
    fn mark_changed(&mut self, a: &NodeId, b: &NodeId) {
        self.changed.insert((a.clone(), b.clone()));
        self.changed.insert((b.clone(), a.clone()));
    }

    /// Marks all links of a node as changed.
    pub fn mark_changed_at(&mut self, node: &NodeId) {
        let into = self.entries.get(node).into_iter().flat_map(BTreeMap::keys);
        let out = self
            .entries
            .iter()
            .filter(|(_, from)| from.contains_key(node));
        let others: BTreeSet<NodeId> = into.chain(out.map(|(to, _)| to)).cloned().collect();
        for other in others {
            self.mark_changed(node, &other);
        }
    }

    /// Marks the links that a node has reported as changed, and their opposite directions.
    pub fn mark_reported_changed(&mut self, node: &NodeId) {
        let senders = self.entries.get(node).into_iter().flat_map(BTreeMap::keys);
        for sender in Vec::from_iter(senders.cloned()) {
            self.mark_changed(node, &sender);
        }
    }

    /// Marks all links as changed.
    pub fn mark_all_changed(&mut self) {
        for (to, from) in &self.entries {
            let pairs = from.keys().map(|from| (from.clone(), to.clone()));
            self.changed.extend(pairs);
        }
    }

    pub fn forget(&mut self, node: &NodeId) {
        self.entries.remove(node);
        for from in self.entries.values_mut() {
            from.remove(node);
        }
        self.changed.retain(|(from, to)| from != node && to != node);
        self.choices
            .retain(|(from, to), _| from != node && to != node);
    }

    /// Returns the changed pairs and resets the marks.
    pub fn take_changed(&mut self) -> BTreeSet<(NodeId, NodeId)> {
        std::mem::take(&mut self.changed)
    }

    /// The weights of the usable links from one node to another.
    ///
    /// Frames take one direction, their requests and acknowledgements the other, so a link is
    /// usable while packets arrive in both. Each direction is reported by its receiving end. A node
    /// without a session reports nothing, and only the other direction counts. If neither end
    /// reports, the last state stays in force: links must not disappear with the controllers.
    ///
    /// `quote` gives what a net's link offers; `None` if links have no prices.
    pub fn weights(
        &mut self,
        now: Time,
        from: &NodeId,
        to: &NodeId,
        reports: impl Fn(&NodeId) -> bool,
        overrides: &Overrides,
        quote: Option<impl Fn(&Net, Traffic, Forecast) -> Quote>,
    ) -> Vec<Weight> {
        let mut weights = Vec::new();
        let nets = self.nets(from, to);
        // With prices, each path chooses its nets.
        let has_choice = nets.len() > 1 && quote.is_none();
        for net in nets {
            let up = self.is_usable(from, to, &net, &reports);
            let measured = quote.as_ref().and_then(|_| self.measured(from, to, &net));
            let Some(entry) = self.entry_mut(from, to, &net) else {
                continue;
            };
            let plan = entry.plan.take().filter(|_| quote.is_some());
            entry.plan = plan.or_else(|| measured.map(LinkPlan::new));
            entry.computed = Some((entry.up, entry.cost()));
            entry.used_metrics = entry.metrics.filter(|_| up);
            let Some(metrics) = entry.used_metrics else {
                continue;
            };
            let settings = overrides.link(from, to, &net);
            let quotes = quote.as_ref().map(|quote| {
                let forecast = |it| {
                    entry
                        .plan
                        .as_ref()
                        .map_or(Forecast::LOSSLESS, |plan| plan.forecast(it))
                };
                Box::new(Traffic::ALL.map(|it| quote(&net, it, forecast(it))))
            });
            weights.push(Weight {
                quotes,
                full: entry.full,
                overloaded: entry.condition.overloaded,
                cordoned: settings.cordoned,
                ..Weight::with_override(net, &metrics, settings.cost)
            });
        }
        if has_choice {
            let nets = &self.entries[to][from];
            let fits = |present: &Net, other: &Net| nets[present].rate_bps <= nets[other].spare_bps;
            let choice = self.choices.entry((from.clone(), to.clone())).or_default();
            choice.apply(now, &mut weights, fits);
        } else if quote.is_some() {
            self.choices.remove(&(from.clone(), to.clone()));
        }
        weights
    }

    /// Whether packets arrive in both directions, as far as known; see [`weights`](Links::weights).
    fn is_usable(
        &self,
        from: &NodeId,
        to: &NodeId,
        net: &Net,
        reports: impl Fn(&NodeId) -> bool,
    ) -> bool {
        // A report has all links that end at a node; a missing one is down.
        let up = |from, to| {
            let entry = self
                .entries
                .get(to)?
                .get(from)
                .and_then(|nets| nets.get(net));
            Some(entry.is_some_and(|entry| entry.up))
        };
        let (forward, back) = (up(from, to), up(to, from));
        let current = [
            forward.filter(|_| reports(to)),
            back.filter(|_| reports(from)),
        ];
        let known = match current {
            [None, None] => [forward, back],
            current => current,
        };
        known.into_iter().flatten().all(|up| up)
    }

    /// Whether a node has reported its links.
    pub fn has_reported(&self, node: &NodeId) -> bool {
        self.entries.contains_key(node)
    }

    /// The reported nets between two nodes.
    pub fn nets(&self, from: &NodeId, to: &NodeId) -> Vec<Net> {
        let nets = self.entries.get(to).and_then(|entries| entries.get(from));
        nets.into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    fn entry(&self, from: &NodeId, to: &NodeId, net: &Net) -> Option<&Entry> {
        Some(self.entries.get(to)?.get(from)?.get(net)?)
    }

    fn entry_mut(&mut self, from: &NodeId, to: &NodeId, net: &Net) -> Option<&mut Entry> {
        Some(self.entries.get_mut(to)?.get_mut(from)?.get_mut(net)?)
    }

    /// The nets over which packets pass in both directions by the last reports.
    pub fn up(&self, from: &NodeId, to: &NodeId) -> impl Iterator<Item = &Net> {
        let nets = self.entries.get(to).and_then(|entries| entries.get(from));
        let nets = nets.into_iter().flatten();
        nets.filter_map(|(net, entry)| {
            let is_usable = entry.metrics.is_some() && self.is_usable(from, to, net, |_| true);
            is_usable.then_some(net)
        })
    }

    /// The nodes whose packets reached this node before, but not over any net by its last report.
    pub fn lost(&self, to: &NodeId) -> impl Iterator<Item = &NodeId> {
        let entries = self.entries.get(to).into_iter().flatten();
        let lost = entries.filter(|(_, nets)| nets.values().all(|entry| !entry.up));
        lost.map(|(from, _)| from)
    }

    /// Whether `from` is among the nodes that `to` has [`lost`](Links::lost).
    pub fn has_lost(&self, to: &NodeId, from: &NodeId) -> bool {
        let nets = self.entries.get(to).and_then(|entries| entries.get(from));
        nets.is_some_and(|nets| nets.values().all(|entry| !entry.up))
    }

    /// The shortest round trip over any net that is up, measured at the receiving end.
    pub fn rtt_us(&self, from: &NodeId, to: &NodeId) -> Option<u64> {
        let nets = self.entries.get(to)?.get(from)?.values();
        let up = nets.filter(|entry| entry.up);
        up.filter_map(|entry| Some(entry.metrics?.rtt_us)).min()
    }

    /// The measurements of a link at the last computation, and its cost terms.
    pub fn terms(
        &self,
        from: &NodeId,
        to: &NodeId,
        net: &Net,
        overrides: &Overrides,
    ) -> Option<(Metrics, Terms)> {
        let metrics = self.entry(from, to, net)?.used_metrics?;
        let settings = overrides.link(from, to, net);
        Some((metrics, cost::terms_with_override(&metrics, settings.cost)))
    }

    /// How frames cross a link.
    pub fn delivery(&self, from: &NodeId, to: &NodeId, net: &Net) -> Option<Delivery> {
        self.entry(to, from, net)?.sends.clone()
    }

    /// All links in a fixed order.
    pub fn view(
        &self,
        capacity_bps: impl Fn(&NodeId, &NodeId, &Net) -> u64,
        overrides: &Overrides,
    ) -> Vec<LinkMetrics> {
        let ms = |us: f64| us / 1_000.0;
        let mut views = Vec::new();
        for (to, entries) in &self.entries {
            let nets = entries
                .iter()
                .flat_map(|(from, nets)| nets.iter().map(move |n| (from, n)));
            for (from, (net, entry)) in nets {
                let back = self.entry(to, from, net).and_then(|back| back.metrics);
                let delay = entry.metrics.map(|m| {
                    let rtt = m.rtt_us as f64;
                    back.map_or(rtt / 2.0, |back| {
                        let sum = (m.raw_delay_us + back.raw_delay_us) as f64;
                        if sum > 0.0 { sum / 2.0 } else { rtt / 2.0 }
                    })
                });
                let settings = overrides.link(from, to, net);
                let terms = entry.metrics;
                let terms = terms.map(|m| cost::terms_with_override(&m, settings.cost));
                let beside_delay = terms.map(|t| t.jitter + t.repair + t.hop + t.operator);
                let condition = entry.up.then(|| entry.condition.clone());
                let condition = condition.unwrap_or_default();
                views.push(LinkMetrics {
                    from: from.clone(),
                    to: to.clone(),
                    net: net.clone(),
                    up: entry.up,
                    rtt_ms: entry.metrics.map(|m| ms(m.rtt_us as f64)),
                    delay_ms: delay.map(ms),
                    jitter_ms: entry.metrics.map(|m| ms(m.jitter_p95_us as f64)),
                    repair_ms: terms.map(|t| ms(t.repair as f64)),
                    hop_ms: terms.map(|t| ms(t.hop as f64)),
                    operator_ms: terms.map(|t| ms(t.operator as f64)),
                    cost_ms: delay
                        .zip(beside_delay)
                        .map(|(delay, rest)| ms(delay + rest as f64)),
                    loss: entry
                        .condition
                        .recent_loss
                        .or(entry.metrics.map(|m| m.loss)),
                    state: condition.state,
                    transport: condition.transport.or(entry.up.then_some(Transport::Udp)),
                    delivery: self.delivery(from, to, net),
                    rate_mbps: entry.rate_bps as f64 / 1e6,
                    capacity_mbps: capacity_bps(from, to, net) as f64 / 1e6,
                    estimated_mbps: condition.estimated_bps.map(|bps| bps as f64 / 1e6),
                    full: entry.full,
                    overloaded: condition.overloaded,
                    price: settings.price(),
                    usual_rtt_ms: entry.usual_rtt.map(|usual| ms(usual.us())),
                    neighbours: entry.is_reported,
                    since: entry.since,
                });
            }
        }
        views.sort_by(|a, b| (&a.from, &a.to, &a.net).cmp(&(&b.from, &b.to, &b.net)));
        views
    }
}

impl Entry {
    fn update(&mut self, now: Time, report: &Report, configured_bps: u64) {
        self.set_up(now, report.link.up);
        if report.link.up {
            let rtt_us = report.link.metrics.rtt_us;
            self.metrics = Some(report.link.metrics);
            self.usual_rtt
                .get_or_insert(UsualRtt::new(now, rtt_us))
                .measured(now, rtt_us);
        }
        self.sends.clone_from(&report.sends);
        self.rate_bps = report.rate_bps;
        self.condition.clone_from(&report.condition);
        let estimated_bps = self.condition.estimated_bps.unwrap_or(u64::MAX);
        let share = if self.full { FREE_SHARE } else { FULL_SHARE };
        let limit_bps = (configured_bps.min(estimated_bps) as f64 * share) as u64;
        self.full = self.condition.overloaded || self.rate_bps > limit_bps;
        self.spare_bps = limit_bps.saturating_sub(self.rate_bps);
    }

    fn set_up(&mut self, now: Time, up: bool) {
        if self.up != up {
            self.up = up;
            self.since = now;
        }
    }

    fn cost(&self) -> i64 {
        self.metrics.map_or(0, |m| cost::terms(&m).total())
    }

    /// Whether state or cost differ clearly from those at the last computation.
    fn differs(&self) -> bool {
        self.computed.is_none_or(|(up, cost)| {
            up != self.up || (self.up && cost.abs_diff(self.cost()) >= SMALL_US)
        })
    }
}
