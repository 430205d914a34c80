//! The backbone as a graph: relays, edges, and the cost of each step of a path.
//!
//! A path leads from the node that wants a track towards the track's origin, and frames travel in
//! the opposite direction. So the *step* from `a` to `b`, by which `a` subscribes at `b`, has the
//! delay, jitter, loss, price and load of the *link* from `b` to `a`. Only [`Graph::set_link`]
//! converts a link into a step; [`Graph::weights`] and all of [`paths`](crate::paths) use steps.
//!
//! Nodes are numbered: relays in the order of their names, then edges in the order of theirs. Links
//! change in place; another set of nodes needs a new graph.

use std::collections::HashMap;

use longspan_proto::{
    ids::{Net, NodeId},
    wire::Role,
};

use crate::{
    clocks,
    cost::{self, CostOverride},
    traffic::Traffic,
};

pub use crate::cost::Metrics;

/// A country code (ISO 3166-1 alpha-2).
pub type Country = [u8; 2];

/// Parses a country code of two capital letters.
pub fn country(text: &str) -> Option<Country> {
    let country = Country::try_from(text.as_bytes()).ok();
    country.filter(|c| c.iter().all(u8::is_ascii_uppercase))
}

/// One direction of a link, as measured.
#[derive(Debug, Clone, PartialEq)]
pub struct Link {
    /// The net that it uses.
    pub net: Net,
    /// Whether packets arrive.
    pub up: bool,
    /// The measurements.
    pub metrics: Metrics,
}

/// Whether paths may cross a node. They may always begin and end at it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transit {
    /// Yes.
    #[default]
    Open,
    /// Only if there is no other path.
    Draining,
    /// No: the node is cordoned.
    Closed,
}

/// The properties of a node that paths depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    /// Edges forward nothing, so no path crosses them.
    pub role: Role,
    /// Its country. An unknown one is outside of every residency restriction.
    pub country: Option<Country>,
    /// Whether paths may cross it.
    pub transit: Transit,
}

impl Node {
    /// A node of unknown country that paths may cross.
    pub fn new(role: Role) -> Node {
        Node {
            role,
            country: None,
            transit: Transit::Open,
        }
    }
}

/// The contribution of one direction of a usable link to the cost of a path.
#[derive(Debug, Clone, PartialEq)]
pub struct Weight {
    /// The net that it uses.
    pub net: Net,
    /// Expected latency without jitter, plus the offset of the two clocks, in µs.
    pub cost_us: i64,
    /// 95th percentile of the jitter, in µs. Separate from the cost, because it adds in quadrature.
    pub jitter_us: u32,
    /// The offset of the two clocks, estimated from round trips, in µs.
    pub offset_us: i64,
    /// What it offers each of [`Traffic::ALL`]; `None` while no link has a price.
    pub quotes: Option<Box<[Quote; Traffic::ALL.len()]>>,
    /// Its load is above the limit: new tracks take it only if there is no other path.
    pub full: bool,
    /// It could not carry its load: paths leave it. It is `full` too.
    pub overloaded: bool,
    /// No path may take it.
    pub cordoned: bool,
}

/// What a link or a path offers one kind of traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quote {
    /// Price of a GB of frames with their FEC, in millionths of the operator's currency.
    pub price: u32,
    /// The frames that packet loss makes late, in millionths.
    pub late_ppm: u32,
    /// The worst of its links.
    pub tier: Tier,
}

/// What counts before quality and price, the best first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Nothing speaks against it.
    #[default]
    Open,
    /// An edge's priced link from a standby relay. Over its best relay, it shares each track with other edges.
    Standby,
    /// Its net's budget is too low for this traffic.
    OverBudget,
    /// Most frames would be late. A budget must not force a class onto it.
    Failing,
}

impl Quote {
    /// That of a path of two parts.
    pub fn then(self, other: Quote) -> Quote {
        Quote {
            price: self.price.saturating_add(other.price),
            late_ppm: self.late_ppm.saturating_add(other.late_ppm),
            tier: self.tier.max(other.tier),
        }
    }
}

impl Weight {
    /// What it offers this traffic.
    pub fn quote(&self, traffic: Traffic) -> Quote {
        let quotes = self.quotes.as_ref();
        quotes.map_or_else(Quote::default, |quotes| quotes[traffic.index()])
    }

    /// The weight of a measured link without a price or a load limit.
    pub fn new(net: Net, metrics: &Metrics) -> Weight {
        Weight::with_override(net, metrics, None)
    }

    /// The same with an operator's adjustment of the cost.
    pub fn with_override(net: Net, metrics: &Metrics, adjustment: Option<CostOverride>) -> Weight {
        let terms = cost::terms_with_override(metrics, adjustment);
        Weight {
            net,
            cost_us: terms.total() - terms.jitter,
            jitter_us: terms.jitter as u32,
            offset_us: cost::offset(metrics),
            quotes: None,
            full: false,
            overloaded: false,
            cordoned: false,
        }
    }
}

/// Largest absolute cost of a link after the clock offsets are removed, in µs. No real link is
/// slower: a hop over a geostationary satellite takes 0.3 s. A cost that exceeds it even with new
/// estimates of the offsets comes from an invalid report, and is clamped.
pub(crate) const COST_LIMIT: i32 = 4_000_000;

/// Nodes and the links between them.
#[derive(Debug, Clone, Default)]
pub struct Graph {
    names: Vec<NodeId>,
    nodes: Vec<Node>,
    numbers: HashMap<NodeId, usize>,
    relay_count: usize,
    /// The links of each step, in the order of their nets, at `from * relay_count + to`. No step
    /// leads to an edge.
    weights: Vec<Vec<Weight>>,
    /// Estimated offset of each node's clock in µs.
    clocks: Vec<i64>,
    /// Counts the estimates; 0 before the first one.
    clock_epoch: u64,
    /// A link's cost is out of bounds by the present estimate, so a new one is needed.
    clocks_outdated: bool,
}

impl Graph {
    /// A graph without links, of at most 65,535 nodes.
    pub fn new(nodes: impl IntoIterator<Item = (NodeId, Node)>) -> Graph {
        let mut nodes: Vec<(NodeId, Node)> = nodes.into_iter().collect();
        nodes.sort_by(|(a, x), (b, y)| {
            let is_edge = |node: &Node| node.role != Role::Relay;
            (is_edge(x), a).cmp(&(is_edge(y), b))
        });
        nodes.dedup_by(|(a, _), (b, _)| a == b);
        // Node numbers in paths have 16 bits, and the highest one stands for no node.
        nodes.truncate(usize::from(u16::MAX));
        let relay_count = nodes.iter().filter(|(_, n)| n.role == Role::Relay).count();
        let (names, nodes): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();
        let numbers = names.iter().cloned().enumerate();
        Graph {
            numbers: numbers.map(|(number, name)| (name, number)).collect(),
            relay_count,
            weights: vec![Vec::new(); nodes.len() * relay_count],
            clocks: vec![0; nodes.len()],
            clock_epoch: 0,
            clocks_outdated: false,
            names,
            nodes,
        }
    }

    /// The names of all nodes in the order of their numbers.
    pub fn names(&self) -> &[NodeId] {
        &self.names
    }

    /// The number of relays.
    pub fn relay_count(&self) -> usize {
        self.relay_count
    }

    /// A node's number.
    pub fn number(&self, node: &NodeId) -> Option<usize> {
        self.numbers.get(node).copied()
    }

    /// The node with this number.
    pub fn node(&self, number: usize) -> &Node {
        &self.nodes[number]
    }

    /// The step from a node to a relay: the links from `to` to `from`, in the order of their nets.
    pub fn weights(&self, from: usize, to: usize) -> &[Weight] {
        &self.weights[from * self.relay_count + to]
    }

    /// Sets all links from a relay to another node, in the direction of frames. They form the step
    /// from `receiver` to `sender`. Returns whether anything changed. Links from an edge, or from a
    /// node to itself, are ignored: no path uses them.
    pub fn set_link(&mut self, sender: usize, receiver: usize, weights: Vec<Weight>) -> bool {
        if sender == receiver || sender >= self.relay_count {
            return false;
        }
        self.set_step(receiver, sender, weights)
    }

    fn set_step(&mut self, from: usize, to: usize, mut weights: Vec<Weight>) -> bool {
        weights.sort_by(|a, b| a.net.cmp(&b.net));
        weights.truncate(usize::from(u8::MAX));
        let present = &self.weights[from * self.relay_count + to];
        if *present == weights {
            return false;
        }
        let in_bounds = |w: &Weight| {
            let (limit, cost) = (i64::from(COST_LIMIT), self.without_offset(from, to, w));
            cost >= -limit && cost <= limit - i64::from(w.jitter_us)
        };
        // A link that was out of bounds before stays clamped: a new estimate did not help.
        self.clocks_outdated |= !weights.iter().all(in_bounds) && present.iter().all(in_bounds);
        self.weights[from * self.relay_count + to] = weights;
        true
    }

    /// Estimates the clock offsets again if necessary. Call it after changing links and before
    /// computing paths.
    pub fn update_clocks(&mut self) {
        if self.clocks_outdated || self.clock_epoch == 0 {
            self.clocks = clocks::estimate(self.relay_count, self.nodes.len(), |from, to| {
                let weights = self.weights(from, to).iter();
                weights
                    .map(|weight| (weight.cost_us - weight.offset_us, weight.offset_us))
                    .min_by_key(|(length, _)| *length)
            });
            self.clocks_outdated = false;
            self.clock_epoch += 1;
        }
    }

    /// The number of the present estimate. Costs by different estimates are not comparable.
    pub(crate) fn clock_epoch(&self) -> u64 {
        self.clock_epoch
    }

    /// A link's cost without clock offset and jitter, and its jitter, in µs. The cost, and the sum
    /// of both, are clamped to ± [`COST_LIMIT`].
    pub(crate) fn cost(&self, from: usize, to: usize, weight: &Weight) -> (i32, i32) {
        let (limit, cost) = (i64::from(COST_LIMIT), self.without_offset(from, to, weight));
        let cost = cost.clamp(-limit, limit) as i32;
        let jitter = weight.jitter_us.min((COST_LIMIT - cost) as u32);
        (cost, jitter as i32)
    }

    /// A link's cost without the estimated clock offset. The receiver of frames is at the beginning
    /// of the step.
    fn without_offset(&self, from: usize, to: usize, weight: &Weight) -> i64 {
        let offset = self.clocks[from].saturating_sub(self.clocks[to]);
        weight.cost_us.saturating_sub(offset)
    }
}
