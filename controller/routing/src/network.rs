//! Builds the graph from the members, their reports and the operators' settings.
//!
//! Links here have the direction of frames, from sender to receiver, as in reports and settings. In
//! the graph they are steps of paths, which have the opposite direction ([`Graph::set_link`]).

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use longspan_api::{LinkMetrics, Scope};
use longspan_proto::{
    ids::{Net, NodeId},
    time::Time,
    wire::Role,
};
use longspan_topology::{
    cost::STANDBY_US,
    delivery::Forecast,
    graph::{Graph, Node, Quote, Tier, Transit, Weight},
    neighbours::{self, FULL_MESH, Site},
    policy::Traffic,
};

use super::{
    Capacities, Member, NodeOverride, Overrides, Report, links::Links, mesh::Mesh,
    selection::Renumbered, tariffs::Commitments,
};

/// The present state of the backbone.
#[derive(Clone, Default)]
pub(super) struct Network {
    pub links: Links,
    pub overrides: Overrides,
    pub capacities: Capacities,
    /// A running computation shares it, and it changes only between two of them.
    pub mesh: Arc<Mesh>,
    /// As [`Overrides::has_prices`].
    pub is_priced: bool,
    commitments: Commitments,
    members: HashMap<NodeId, Member>,
    /// Pairs of relays that are always neighbours.
    required_links: BTreeSet<(NodeId, NodeId)>,
    /// `required_links` changed since the neighbours were chosen.
    required_links_changed: bool,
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
    /// The usable links to an edge that is not in the graph, from one of its relays.
    pub uplinks: Vec<(NodeId, NodeId, Vec<Weight>)>,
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
            let regions = [from, to].map(|node| Some(&self.members.get(node)?.region));
            self.capacities.of(from, to, net, regions)
        })
    }

    /// Updates the configured capacities of the links from one node to another. Returns whether
    /// they changed.
    fn update_capacity(&self, mesh: &mut Mesh, from: &NodeId, to: &NodeId) -> bool {
        // This is called often, and usually nothing is configured.
        if !self.capacities.has_rules()
            && self.overrides.links.is_empty()
            && mesh.configured_bps.is_empty()
        {
            return false;
        }
        let mut is_changed = false;
        for net in self.links.nets(from, to) {
            let now = self.configured(from, to, &net);
            let link = (to.clone(), net);
            let before = match now {
                Some(bps) => {
                    let configured = mesh.configured_bps.entry(from.clone()).or_default();
                    configured.insert(link, bps)
                }
                None => mesh
                    .configured_bps
                    .get_mut(from)
                    .and_then(|configured| configured.remove(&link)),
            };
            is_changed |= before != now;
        }
        is_changed
    }

    /// Updates which links from one node to another are cordoned. Returns whether that changed.
    fn update_cordons(&self, mesh: &mut Mesh, from: &NodeId, to: &NodeId) -> bool {
        if self.overrides.links.is_empty() && mesh.cordoned.is_empty() {
            return false;
        }
        let cordoned = mesh.cordoned.entry(to.clone()).or_default();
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
        if before.links != overrides.links || before.tariffs != overrides.tariffs {
            self.links.mark_all_changed();
        } else if !overrides.tariffs.is_empty() {
            for (node, region) in &overrides.regions {
                if before.regions.get(node) != Some(region) {
                    self.links.mark_changed_at(node);
                }
            }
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
        // Only the graph has pinned paths.
        let pinned = self
            .overrides
            .pins
            .keys()
            .filter_map(|(from, _)| match from {
                Scope::Node(id) => Some(id),
                Scope::Region(_) => None,
            });
        let pinned = BTreeSet::from_iter(pinned);
        let mut before = std::mem::take(&mut self.members);
        self.members.reserve(members.len());
        let (mut nodes, mut is_same) = (Vec::new(), true);
        for member in members {
            let member = Member {
                is_derived: member.is_derived && !pinned.contains(&member.id),
                ..member.clone()
            };
            let known = before.remove(&member.id);
            if member.is_derived {
                if known.as_ref() != Some(&member) {
                    self.links.mark_reported_changed(&member.id);
                }
            } else {
                let (graph, node) = (&self.mesh.graph, self.graph_node(&member));
                is_same &= graph.number(&member.id).map(|it| *graph.node(it)) == Some(node)
                    && known.as_ref().is_some_and(|it| it.has_same_node(&member));
                if is_same && known.as_ref() != Some(&member) {
                    self.links.mark_changed_at(&member.id);
                }
                nodes.push((member.id.clone(), node));
            }
            self.members.insert(member.id.clone(), member);
        }
        let mesh = Arc::make_mut(&mut self.mesh);
        if !before.is_empty() {
            mesh.forget(|node| before.contains_key(node));
        }
        if is_same && nodes.len() == mesh.graph.names().len() {
            return None;
        }
        self.links.mark_all_changed();
        mesh.configured_bps.clear();
        mesh.cordoned.clear();
        self.rebuilt = true;
        Some(std::mem::replace(&mut mesh.graph, Graph::new(nodes)))
    }

    fn graph_node(&self, member: &Member) -> Node {
        Node {
            role: member.role,
            country: member.country,
            transit: match self.overrides.nodes.get(&member.id) {
                None => Transit::Open,
                Some(NodeOverride::Draining) => Transit::Draining,
                Some(NodeOverride::Cordoned) => Transit::Closed,
            },
        }
    }

    /// A node of the last computation.
    pub fn member(&self, node: &NodeId) -> Option<&Member> {
        self.members.get(node)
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
        let mesh = Arc::make_mut(&mut self.mesh);
        let old_neighbours = std::mem::take(&mut mesh.neighbours);
        self.required_links_changed = false;
        let relays = mesh.graph.relay_count();
        if relays <= FULL_MESH {
            return;
        }
        let members = mesh.graph.names()[..relays]
            .iter()
            .map(|it| &self.members[it]);
        let sites = members.map(|member| Site {
            id: member.id.clone(),
            region: member.region.clone(),
            lat: member.lat,
            lon: member.lon,
        });
        let now = |number: usize| {
            let number = match before {
                Some(before) => mesh.graph.number(before.names().get(number)?)?,
                None => number,
            };
            (number < relays).then_some(number)
        };
        let used = used.iter().filter_map(|&(a, b)| Some((now(a)?, now(b)?)));
        mesh.neighbours = neighbours::choose(&sites.collect::<Vec<_>>(), used);
        let number = |node| mesh.graph.number(node).filter(|number| *number < relays);
        for (a, b) in &self.required_links {
            let (Some(a), Some(b)) = (number(a), number(b)) else {
                continue;
            };
            for (of, other) in [(a, b), (b, a)] {
                let set = &mut mesh.neighbours[of];
                if let Err(place) = set.binary_search(&other) {
                    set.insert(place, other);
                }
            }
        }
        if before.is_none() && mesh.neighbours != old_neighbours {
            self.links.mark_all_changed();
            self.rebuilt = true;
        }
    }

    /// Applies the changed links to the graph.
    pub fn update_graph(&mut self, now: Time) -> Changes {
        let mut changes = Changes {
            steps: Vec::new(),
            affects_all_tables: std::mem::take(&mut self.rebuilt),
            renumbered: BTreeMap::new(),
            uplinks: Vec::new(),
        };
        let mut mesh = Arc::unwrap_or_clone(std::mem::take(&mut self.mesh));
        mesh.is_priced = self.is_priced;
        for (from, to) in self.links.take_changed() {
            if self.members.contains_key(&from) && self.members.contains_key(&to) {
                self.update_link(now, &mut mesh, (from, to), &mut changes);
            }
        }
        mesh.graph.update_clocks();
        self.mesh = Arc::new(mesh);
        changes
    }

    fn update_link(
        &mut self,
        now: Time,
        mesh: &mut Mesh,
        (from, to): (NodeId, NodeId),
        changes: &mut Changes,
    ) {
        changes.affects_all_tables |= self.update_capacity(mesh, &from, &to);
        changes.affects_all_tables |= self.update_cordons(mesh, &from, &to);
        let graph = &mesh.graph;
        let Some(sender) = graph.number(&from).filter(|it| *it < graph.relay_count()) else {
            // No path uses it. This notes its state, or each report of it would count as a change.
            if self.members[&from].is_derived {
                self.weights(now, &from, &to, false);
            }
            return;
        };
        let receiver = graph.number(&to);
        let is_usable = receiver.is_none_or(|receiver| mesh.are_neighbours(receiver, sender));
        let weights = self.weights(now, &from, &to, is_usable);
        let mut open = weights.iter().filter(|weight| !weight.cordoned).peekable();
        let is_full = open.peek().is_some() && open.all(|weight| weight.full);
        let link = (from, to);
        changes.affects_all_tables |= match is_full {
            true => mesh.full.insert(link.clone()),
            false => mesh.full.remove(&link),
        };
        let Some(receiver) = receiver else {
            // Until an edge has reported, it keeps the table of the last leader.
            if self.links.has_reported(&link.1) {
                changes.uplinks.push((link.1, link.0, weights));
            }
            return;
        };
        let known = graph.weights(receiver, sender);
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
        if mesh.graph.set_link(sender, receiver, weights) {
            changes.steps.push((receiver, sender));
        }
    }

    /// The weights of the links from a relay to a member; none unless paths may use them.
    fn weights(&mut self, now: Time, from: &NodeId, to: &NodeId, is_usable: bool) -> Vec<Weight> {
        let mut links = std::mem::take(&mut self.links);
        let has_session = |node: &NodeId| self.members[node].has_session;
        let quote = |net: &Net, traffic, forecast| self.quote(from, to, net, traffic, forecast);
        let quote = (self.is_priced && is_usable).then_some(quote);
        let mut weights = links.weights(now, from, to, has_session, &self.overrides, quote);
        self.links = links;
        if !is_usable {
            weights.clear();
        }
        if self.members[to].best.as_ref().is_some_and(|it| it != from) {
            for weight in &mut weights {
                weight.cost_us = weight.cost_us.saturating_add(STANDBY_US.into());
                let quotes = weight.quotes.iter_mut().flat_map(|it| it.iter_mut());
                for quote in quotes.filter(|it| it.price > 0) {
                    quote.tier = quote.tier.max(Tier::Standby);
                }
            }
        }
        weights
    }

    /// Whether a node is an edge. False if it is unknown.
    pub fn is_edge(&self, node: &NodeId) -> bool {
        self.member(node)
            .is_some_and(|member| member.role == Role::Edge)
    }
}
