//! Builds the graph from the members, their reports and the operators' settings.
//!
//! Links here have the direction of frames, from sender to receiver, as in reports and settings. In
//! the graph they are steps of paths, which have the opposite direction ([`Graph::set_link`]).

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::LinkMetrics;
use longspan_proto::{
    ids::{Net, NodeId},
    time::Time,
    wire::Role,
};
use longspan_topology::{
    cost::STANDBY_US,
    delivery::Forecast,
    graph::{Graph, Node, Quote, Tier, Transit},
    neighbours::{self, FULL_MESH, Site},
    policy::Traffic,
    routes::{Extra, Path},
};

use super::{
    Capacities, Member, NodeOverride, Overrides, Report, Table, branches,
    links::Links,
    selection::{Renumbered, Selection},
    table,
    tariffs::Commitments,
};

/// The present state of the backbone.
#[derive(Clone, Default)]
pub(super) struct Network {
    pub links: Links,
    pub overrides: Overrides,
    pub capacities: Capacities,
    pub graph: Graph,
    /// As [`Overrides::has_prices`].
    pub is_priced: bool,
    commitments: Commitments,
    /// In the order of their numbers in the graph.
    members: Vec<Member>,
    /// The neighbours of each relay, by number; empty for a full mesh.
    neighbours: Vec<Vec<usize>>,
    /// Pairs of relays that are always neighbours.
    required_links: BTreeSet<(NodeId, NodeId)>,
    /// `required_links` changed since the neighbours were chosen.
    required_links_changed: bool,
    /// Pairs (sender, receiver) in the graph whose usable nets are all full.
    full: BTreeSet<(NodeId, NodeId)>,
    /// Configured capacities in bit/s, by sender, then by receiver and net.
    configured_bps: BTreeMap<NodeId, BTreeMap<(NodeId, Net), u64>>,
    /// Cordoned links by receiver, then by sender and net.
    cordoned: BTreeMap<NodeId, BTreeSet<(NodeId, Net)>>,
    /// The graph or the neighbours changed since the last [`update_graph`](Network::update_graph).
    rebuilt: bool,
}

/// Changes of the graph.
pub(super) struct Changes {
    /// Steps (from, to) whose links changed, without duplicates.
    pub steps: Vec<(usize, usize)>,
    /// Tables may change although their paths stay the same: the set of nodes changed, the nets
    /// between two nodes, or which links are full.
    pub affects_all_tables: bool,
    pub renumbered: Renumbered,
}

impl Network {
    pub fn report(&mut self, now: Time, to: &NodeId, reports: &[Report]) -> bool {
        let mut links = std::mem::take(&mut self.links);
        let mut changed = links.report(now, to, reports, |from, net| self.capacity(from, to, net));
        self.links = links;
        if self.is_priced {
            changed |= self.links.plan(now, to, reports);
            changed |= self.commitments.is_due(now) && self.review_commitments(now);
        }
        changed
    }

    /// Returns whether prices have changed.
    fn review_commitments(&mut self, now: Time) -> bool {
        let tariffs = &self.overrides.tariffs;
        let rates = match tariffs.values().any(|it| it.committed_bps > 0) {
            true => self.links.priced_rates(&self.overrides),
            false => BTreeMap::new(),
        };
        let is_changed = self.commitments.review(now, tariffs, &rates);
        if is_changed {
            self.links.mark_all_changed();
        }
        is_changed
    }

    /// What one more GB of this traffic costs on a link, in millionths of the operator's currency.
    pub fn marginal_price(&self, from: &NodeId, to: &NodeId, net: &Net, traffic: Traffic) -> u32 {
        match self.commitments.covers(net, traffic) {
            true => 0,
            false => self.overrides.price(from, to, net),
        }
    }

    /// What a link offers this traffic.
    pub fn quote(
        &self,
        from: &NodeId,
        to: &NodeId,
        net: &Net,
        traffic: Traffic,
        forecast: Forecast,
    ) -> Quote {
        let price = self.marginal_price(from, to, net, traffic);
        self.overrides.tariff(net).quote(price, traffic, forecast)
    }

    /// All links in a fixed order.
    pub fn view(&self) -> Vec<LinkMetrics> {
        let capacity = |from: &NodeId, to: &NodeId, net: &Net| self.capacity(from, to, net);
        self.links.view(capacity, &self.overrides)
    }

    /// A link's capacity in bit/s.
    fn capacity(&self, from: &NodeId, to: &NodeId, net: &Net) -> u64 {
        let configured = self.configured(from, to, net);
        configured.unwrap_or(self.capacities.default_bps())
    }

    /// A link's capacity in bit/s, if an operator or a rule sets it.
    fn configured(&self, from: &NodeId, to: &NodeId, net: &Net) -> Option<u64> {
        let by_operator = self.overrides.link(from, to, net).capacity_bps;
        by_operator.or_else(|| {
            let member = |node| self.members.get(self.graph.number(node)?);
            let regions = [from, to].map(|node| member(node).map(|member| &member.region));
            self.capacities.of(from, to, net, regions)
        })
    }

    /// Updates the configured capacities of the links from one node to another. Returns whether
    /// they changed.
    fn update_capacity(&mut self, from: &NodeId, to: &NodeId) -> bool {
        // This is called often, and usually nothing is configured.
        if !self.capacities.has_rules()
            && self.overrides.links.is_empty()
            && self.configured_bps.is_empty()
        {
            return false;
        }
        let mut is_changed = false;
        for net in self.links.nets(from, to) {
            let now = self.configured(from, to, &net);
            let link = (to.clone(), net);
            let before = match now {
                Some(bps) => {
                    let configured = self.configured_bps.entry(from.clone()).or_default();
                    configured.insert(link, bps)
                }
                None => self
                    .configured_bps
                    .get_mut(from)
                    .and_then(|configured| configured.remove(&link)),
            };
            is_changed |= before != now;
        }
        is_changed
    }

    /// Updates which links from one node to another are cordoned. Returns whether that changed.
    fn update_cordons(&mut self, from: &NodeId, to: &NodeId) -> bool {
        if self.overrides.links.is_empty() && self.cordoned.is_empty() {
            return false;
        }
        let cordoned = self.cordoned.entry(to.clone()).or_default();
        let mut is_changed = false;
        for net in self.links.nets(from, to) {
            is_changed |= match self.overrides.link(from, to, &net).cordoned {
                true => cordoned.insert((from.clone(), net)),
                false => cordoned.remove(&(from.clone(), net)),
            };
        }
        is_changed
    }

    /// Returns whether anything changed.
    pub fn set_overrides(&mut self, overrides: Overrides) -> bool {
        if self.overrides == overrides {
            return false;
        }
        let before = &self.overrides;
        let has_same_tariffs = before.tariffs == overrides.tariffs
            && (overrides.tariffs.is_empty() || before.regions == overrides.regions);
        if before.links != overrides.links || !has_same_tariffs {
            self.links.mark_all_changed();
        }
        self.is_priced = overrides.has_prices();
        self.overrides = overrides;
        true
    }

    pub fn forget(&mut self, node: &NodeId) {
        self.links.forget(node);
    }

    /// Sets the members. Returns the old graph if this needs a new one.
    pub fn set_members(&mut self, members: &[Member]) -> Option<Graph> {
        let node = |member: &Member| Node {
            role: member.role,
            country: member.country,
            transit: match self.overrides.nodes.get(&member.id) {
                None => Transit::Open,
                Some(NodeOverride::Draining) => Transit::Draining,
                Some(NodeOverride::Cordoned) => Transit::Closed,
            },
        };
        let is_same = members.len() == self.members.len()
            && members.iter().all(|member| {
                let number = self.graph.number(&member.id);
                number.is_some_and(|number| {
                    self.members[number].has_same_node(member)
                        && *self.graph.node(number) == node(member)
                })
            });
        if is_same {
            for member in members {
                let number = self.graph.number(&member.id);
                let known = number.and_then(|number| self.members.get_mut(number));
                if let Some(known) = known
                    && (known.has_session, &known.best) != (member.has_session, &member.best)
                {
                    known.has_session = member.has_session;
                    known.best.clone_from(&member.best);
                    self.links.mark_changed_at(&member.id);
                }
            }
            return None;
        }
        let nodes = members
            .iter()
            .map(|member| (member.id.clone(), node(member)));
        let graph = Graph::new(nodes);
        let mut sorted: Vec<Member> = members.to_vec();
        sorted.retain(|member| graph.number(&member.id).is_some());
        sorted.sort_by_key(|member| graph.number(&member.id));
        sorted.dedup_by(|a, b| a.id == b.id);
        self.members = sorted;
        self.links.mark_all_changed();
        self.configured_bps.clear();
        self.cordoned.clear();
        self.rebuilt = true;
        Some(std::mem::replace(&mut self.graph, graph))
    }

    /// Returns whether anything changed.
    pub fn set_required_links(&mut self, pairs: BTreeSet<(NodeId, NodeId)>) -> bool {
        let changed = self.required_links != pairs;
        self.required_links = pairs;
        self.required_links_changed |= changed;
        changed
    }

    /// Whether the neighbours must be chosen again because the required links changed.
    pub fn required_links_changed(&self) -> bool {
        self.required_links_changed
    }

    /// Chooses the neighbours of each relay. `used` are the steps in use. Their numbers are those
    /// of `before` if the graph was replaced.
    pub fn set_neighbours(&mut self, before: Option<&Graph>, used: &BTreeSet<(usize, usize)>) {
        let old_neighbours = std::mem::take(&mut self.neighbours);
        self.required_links_changed = false;
        let relays = self.graph.relay_count();
        if relays <= FULL_MESH {
            return;
        }
        let sites = self.members[..relays].iter().map(|member| Site {
            id: member.id.clone(),
            region: member.region.clone(),
            lat: member.lat,
            lon: member.lon,
        });
        let now = |number: usize| {
            let number = match before {
                Some(before) => self.graph.number(before.names().get(number)?)?,
                None => number,
            };
            (number < relays).then_some(number)
        };
        let used = used.iter().filter_map(|&(a, b)| Some((now(a)?, now(b)?)));
        self.neighbours = neighbours::choose(&sites.collect::<Vec<_>>(), used);
        let number = |node| self.graph.number(node).filter(|number| *number < relays);
        for (a, b) in &self.required_links {
            let (Some(a), Some(b)) = (number(a), number(b)) else {
                continue;
            };
            for (of, other) in [(a, b), (b, a)] {
                let set = &mut self.neighbours[of];
                if let Err(place) = set.binary_search(&other) {
                    set.insert(place, other);
                }
            }
        }
        if before.is_none() && self.neighbours != old_neighbours {
            self.links.mark_all_changed();
            self.rebuilt = true;
        }
    }

    /// The neighbours in a node's table.
    fn neighbours_of(&self, node: usize) -> Vec<NodeId> {
        let names = self.graph.names();
        let relays = self.graph.relay_count();
        // An edge chooses its relays itself, from the directory and by which of them respond.
        if node >= relays {
            return Vec::new();
        }
        match self.neighbours.get(node) {
            Some(set) => set.iter().map(|other| names[*other].clone()).collect(),
            None => {
                let others = (0..relays).filter(|other| *other != node);
                others.map(|other| names[other].clone()).collect()
            }
        }
    }

    /// Whether paths may have a step from a node to a relay. Edges choose their relays themselves.
    fn are_neighbours(&self, node: usize, relay: usize) -> bool {
        let set = self.neighbours.get(node);
        set.is_none_or(|set| set.binary_search(&relay).is_ok())
    }

    /// Applies the changed links to the graph.
    pub fn update_graph(&mut self, now: Time) -> Changes {
        let mut changes = Changes {
            steps: Vec::new(),
            affects_all_tables: std::mem::take(&mut self.rebuilt),
            renumbered: BTreeMap::new(),
        };
        for (from, to) in self.links.take_changed() {
            let number = |node| self.graph.number(node);
            let (Some(sender), Some(receiver)) = (number(&from), number(&to)) else {
                continue;
            };
            changes.affects_all_tables |= self.update_capacity(&from, &to);
            changes.affects_all_tables |= self.update_cordons(&from, &to);
            if sender >= self.graph.relay_count() {
                continue;
            }
            let mut links = std::mem::take(&mut self.links);
            let has_session = |node: &NodeId| {
                let number = self.graph.number(node);
                number.is_some_and(|number| self.members[number].has_session)
            };
            let quote =
                |net: &Net, traffic, forecast| self.quote(&from, &to, net, traffic, forecast);
            let quote = self.is_priced.then_some(quote);
            let mut weights = links.weights(now, &from, &to, has_session, &self.overrides, quote);
            self.links = links;
            if !self.are_neighbours(receiver, sender) {
                weights.clear();
            }
            let member = self.members.get(receiver);
            let best = member.and_then(|member| member.best.as_ref());
            if best.is_some_and(|best| *best != from) {
                for weight in &mut weights {
                    weight.cost_us = weight.cost_us.saturating_add(STANDBY_US.into());
                    let quotes = weight.quotes.iter_mut().flat_map(|it| it.iter_mut());
                    for quote in quotes.filter(|it| it.price > 0) {
                        quote.tier = quote.tier.max(Tier::Standby);
                    }
                }
            }
            let mut open = weights.iter().filter(|weight| !weight.cordoned).peekable();
            let is_full = open.peek().is_some() && open.all(|weight| weight.full);
            changes.affects_all_tables |= match is_full {
                true => self.full.insert((from, to)),
                false => !self.full.is_empty() && self.full.remove(&(from, to)),
            };
            let known = self.graph.weights(receiver, sender);
            let places = known
                .iter()
                .map(|old| weights.iter().position(|it| it.net == old.net));
            let places: Vec<Option<usize>> = places.collect();
            // Paths refer to nets by their position, which may now be another net's.
            let is_same = places.iter().copied().eq((0..weights.len()).map(Some));
            if !known.is_empty() && !weights.is_empty() && !is_same {
                changes.affects_all_tables = true;
                changes.renumbered.insert((receiver, sender), places);
            }
            if self.graph.set_link(sender, receiver, weights) {
                changes.steps.push((receiver, sender));
            }
        }
        self.graph.update_clocks();
        changes
    }

    /// A node's table with the paths of all classes.
    pub fn table(&self, node: usize, selections: &BTreeMap<u8, Selection>) -> Table {
        let (graph, me) = (&self.graph, &self.graph.names()[node]);
        let all = selections
            .iter()
            .map(|(number, it)| (*number, paths(graph, node, it)));
        let mut classes: BTreeMap<u8, table::Paths> = all.collect();
        let has_branches = self.is_priced && node < graph.relay_count();
        for selection in selections.values().filter(|_| has_branches) {
            let branches = branches::of(graph, node, selection);
            if !branches.is_empty() {
                let media = selection.paths.traffic().media;
                classes.insert(Extra::branches(media).of(selection.class), branches);
            }
        }
        let mut table = Table {
            neighbours: self.neighbours_of(node),
            paths: classes.remove(&0).unwrap_or_default(),
            classes,
            full: BTreeSet::new(),
            capacities: self.configured_bps.get(me).cloned().unwrap_or_default(),
            cordoned: self.cordoned.get(me).cloned().unwrap_or_default(),
        };
        table.full = self.full_among(me, &table);
        table
    }

    /// The full links (sender, receiver) on the paths of a node's table.
    fn full_among(&self, me: &NodeId, table: &Table) -> BTreeSet<(NodeId, NodeId)> {
        let mut found = BTreeSet::new();
        if self.full.is_empty() {
            return found;
        }
        let classes = std::iter::once(&table.paths).chain(table.classes.values());
        for path in classes.flat_map(|paths| paths.values().flatten()) {
            let receivers = std::iter::once(me).chain(path.hops.iter().map(|hop| &hop.node));
            for (receiver, hop) in receivers.zip(path.hops.iter()) {
                let link = (hop.node.clone(), receiver.clone());
                if self.full.contains(&link) {
                    found.insert(link);
                }
            }
        }
        found
    }

    /// Whether a node is an edge. False if it is unknown.
    pub fn is_edge(&self, node: &NodeId) -> bool {
        let number = self.graph.number(node);
        let member = number.and_then(|number| self.members.get(number));
        member.is_some_and(|member| member.role == Role::Edge)
    }
}

/// The paths of one class for a node's table.
fn paths(graph: &Graph, from: usize, selection: &Selection) -> table::Paths {
    let entries = selection.entries(graph, from).iter().enumerate();
    let paths = entries.filter_map(|(to, entry)| {
        let paths = entry.paths.iter().flatten();
        let paths: Vec<Path> = paths
            .map(|(path, cost_us)| path.to_route(graph, from, to, *cost_us))
            .collect();
        (!paths.is_empty()).then(|| (graph.names()[to].clone(), paths))
    });
    paths.collect()
}
