//! Removes each node, zone and link in turn, and checks whether the rest carries the present classes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use longspan_api::{Redundancy, SinglePoint};

/// Less traffic than this is probes, in Mbit/s.
const IDLE_MBPS: f64 = 0.1;

/// The backbone as of now. Nodes and regions are named by their positions.
#[derive(Debug, Default)]
pub struct Backbone {
    /// The names of the regions.
    pub regions: Vec<String>,
    /// The relays and public edges that have a session.
    pub nodes: Vec<Node>,
    /// Each direction of the links between relays that are up.
    pub links: Vec<Link>,
    /// The number of running classes of each kind.
    pub classes: BTreeMap<Class, usize>,
    /// The placement groups.
    pub groups: Vec<Group>,
}

/// A relay or an edge.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the names say all")]
pub struct Node {
    pub id: String,
    pub is_relay: bool,
    pub region: usize,
    pub zone: String,
    pub country: String,
    /// In participants; for a relay, in percent of its CPU.
    pub load: u64,
    /// In the same unit; 0: it is out of service.
    pub capacity: u64,
    /// The running classes with users at an edge.
    pub classes: usize,
    /// The relays that an edge uses, or would use next, in that order.
    pub relays: Vec<usize>,
}

/// One direction of a link.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the names say all")]
pub struct Link {
    pub from: usize,
    pub to: usize,
    pub net: String,
    pub mbps: f64,
    pub spare_mbps: f64,
}

/// What a class requires.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Class {
    /// The countries of the relays that it may use; empty: all.
    pub residency: BTreeSet<String>,
    /// The regions of its users.
    pub regions: BTreeSet<usize>,
    /// Its streams cross a relay.
    pub needs_relay: bool,
}

/// A placement group.
#[derive(Debug, Default)]
pub struct Group {
    /// Its members that are up.
    pub members: Vec<usize>,
    /// How many it needs.
    pub quorum: usize,
    /// The running classes with members whose log it has.
    pub classes: usize,
}

/// The nodes and links that fail together.
#[derive(Default)]
struct Failure {
    nodes: BTreeSet<usize>,
    links: Vec<usize>,
}

/// The classes that something affects, and its description.
type Effect = (usize, String);

impl Class {
    fn allows(&self, node: &Node) -> bool {
        self.residency.is_empty() || self.residency.contains(&node.country)
    }
}

impl Backbone {
    /// What is broken already is not attributed to a failure.
    pub fn redundancy(mut self) -> Redundancy {
        // Shows what would divide the backbone before any class spans it.
        let edges = self.nodes.iter().filter(|node| !node.is_relay);
        let regions = edges.map(|edge| edge.region).collect();
        self.classes
            .entry(Class {
                regions,
                needs_relay: true,
                ..Class::default()
            })
            .or_default();
        let divided = self.divided(&Failure::default());
        let mut single_points = Vec::new();
        for ((kind, name), failure) in self.failures() {
            let mut effects = self.overloaded_nodes(&failure);
            if kind != "edge" {
                effects.extend(
                    self.lost_paths(&failure, &divided)
                        .or_else(|| self.overloaded_links(&failure)),
                );
                effects.extend(self.stopped_groups(&failure));
            }
            let (classes, effects): (Vec<_>, _) = effects.into_iter().unzip();
            if let Some(classes) = classes.into_iter().max() {
                single_points.push(SinglePoint {
                    kind: kind.into(),
                    name,
                    classes,
                    effects,
                });
            }
        }
        single_points.sort_by_key(|point| Reverse(point.classes));
        Redundancy {
            carries_classes: single_points.iter().all(|point| point.classes == 0),
            single_points,
        }
    }

    fn failures(&self) -> BTreeMap<(&'static str, String), Failure> {
        let mut all = BTreeMap::<_, Failure>::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let own = (
                if node.is_relay { "relay" } else { "edge" },
                node.id.clone(),
            );
            for key in [
                own,
                (
                    "zone",
                    format!("{}/{}", self.regions[node.region], node.zone),
                ),
            ] {
                all.entry(key).or_default().nodes.insert(at);
            }
        }
        for (at, link) in self.links.iter().enumerate() {
            let [a, b] =
                [link.from.min(link.to), link.from.max(link.to)].map(|at| &self.nodes[at].id);
            all.entry(("link", format!("{a} {b} {}", link.net)))
                .or_default()
                .links
                .push(at);
        }
        all.retain(|(kind, _), failure| *kind != "zone" || failure.nodes.len() > 1);
        all
    }

    fn nodes_after<'a>(&'a self, failure: &'a Failure) -> impl Iterator<Item = &'a Node> {
        let all = self.nodes.iter().enumerate();
        all.filter(|(at, node)| node.capacity > 0 && !failure.nodes.contains(at))
            .map(|(_, node)| node)
    }

    /// Each link, and whether it is lost.
    fn links_after<'a>(&'a self, failure: &'a Failure) -> impl Iterator<Item = (&'a Link, bool)> {
        self.links.iter().enumerate().map(|(at, link)| {
            let has_lost_end =
                failure.nodes.contains(&link.from) || failure.nodes.contains(&link.to);
            (link, has_lost_end || failure.links.contains(&at))
        })
    }

    fn count(&self, is_affected: impl Fn(&Class) -> bool) -> usize {
        self.classes
            .iter()
            .filter(|(class, _)| is_affected(class))
            .map(|(_, count)| count)
            .sum()
    }

    /// Whether other nodes of the same role have room for the load: in the region, or else within each class's residency.
    fn overloaded_nodes(&self, failure: &Failure) -> Vec<Effect> {
        let of_role = |is_relay: bool| {
            let lost = || {
                failure
                    .nodes
                    .iter()
                    .map(|at| &self.nodes[*at])
                    .filter(|node| node.is_relay == is_relay)
            };
            let (region, load) = (lost().next()?.region, lost().map(|node| node.load).sum());
            let has_room = |is_usable: &dyn Fn(&Node) -> bool| {
                let rest = self
                    .nodes_after(failure)
                    .filter(|node| node.is_relay == is_relay && is_usable(node));
                rest.map(|node| node.capacity.saturating_sub(node.load))
                    .reduce(|a, b| a + b)
                    .map(|spare| spare >= load)
            };
            let (name, is_there) = (&self.regions[region], |class: &Class| {
                class.regions.contains(&region)
            });
            let why = match has_room(&|node| node.region == region) {
                Some(false) if is_relay => {
                    return Some((
                        self.count(is_there),
                        format!("the other relays of {name} lack the CPU"),
                    ));
                }
                Some(false) => {
                    format!("the other edges of {name} lack room for {load} participants")
                }
                None if !is_relay => format!("{name} has no other edge"),
                _ => return None,
            };
            let stranded = self.count(|class| {
                is_there(class) && has_room(&|node| class.allows(node)) != Some(true)
            });
            Some(match stranded.min(lost().map(|node| node.classes).sum()) {
                0 if has_room(&|_| true) == Some(true) => {
                    (0, why + ", so its users go to another region")
                }
                classes => (classes, why + ", and no other region can take its users"),
            })
        };
        [false, true].into_iter().filter_map(of_role).collect()
    }

    fn stopped_groups(&self, failure: &Failure) -> Option<Effect> {
        let stopped = self.groups.iter().filter(|group| {
            let left = group
                .members
                .iter()
                .filter(|at| !failure.nodes.contains(at));
            group.members.len() >= group.quorum && left.count() < group.quorum
        });
        let classes = stopped.map(|group| group.classes).reduce(|a, b| a + b)?;
        Some((
            classes,
            "messages stop, because a placement group loses its majority".into(),
        ))
    }

    fn lost_paths(&self, failure: &Failure, before: &BTreeSet<&Class>) -> Option<Effect> {
        let after = self.divided(failure);
        let classes = after
            .difference(before)
            .map(|class| self.classes[*class])
            .reduce(|a, b| a + b)?;
        Some((classes, "streams have no path between some edges".into()))
    }

    /// The classes whose remaining edges share no network of permitted relays.
    fn divided(&self, failure: &Failure) -> BTreeSet<&Class> {
        let mut by_residency = BTreeMap::new();
        let mut divided = BTreeSet::new();
        for class in self.classes.keys().filter(|class| class.needs_relay) {
            let reached = by_residency
                .entry(&class.residency)
                .or_insert_with(|| self.networks(failure, class));
            let each = class
                .regions
                .iter()
                .filter_map(|region| reached.get(region).cloned());
            if each
                .reduce(|a, b| &a & &b)
                .is_some_and(|common| common.is_empty())
            {
                divided.insert(class);
            }
        }
        divided
    }

    /// For each region with edges, the connected sets of permitted relays that these reach through their two relays.
    fn networks(&self, failure: &Failure, class: &Class) -> BTreeMap<usize, BTreeSet<usize>> {
        let permitted = Vec::from_iter(
            self.nodes
                .iter()
                .map(|node| node.is_relay && class.allows(node)),
        );
        let mut parents = Vec::from_iter(0..self.nodes.len());
        let root = |parents: &mut [usize], mut at: usize| {
            while parents[at] != at {
                parents[at] = parents[parents[at]];
                at = parents[at];
            }
            at
        };
        for (link, is_lost) in self.links_after(failure) {
            if !is_lost && permitted[link.from] && permitted[link.to] {
                let from = root(&mut parents, link.from);
                parents[from] = root(&mut parents, link.to);
            }
        }
        let mut reached = BTreeMap::<_, BTreeSet<_>>::new();
        for edge in self.nodes_after(failure).filter(|node| !node.is_relay) {
            let relays = edge
                .relays
                .iter()
                .filter(|at| !failure.nodes.contains(at))
                .take(2);
            let roots = relays
                .filter(|at| permitted[**at])
                .map(|at| root(&mut parents, *at));
            reached.entry(edge.region).or_default().extend(roots);
        }
        reached
    }

    /// Whether the traffic of the lost links between regions fits into the spare capacity of the others.
    fn overloaded_links(&self, failure: &Failure) -> Option<Effect> {
        let (mut spare, mut displaced) = (BTreeMap::new(), BTreeMap::new());
        for (link, is_lost) in self.links_after(failure) {
            let ends = (self.nodes[link.from].region, self.nodes[link.to].region);
            match is_lost {
                true => *displaced.entry(ends).or_insert(0.0) += link.mbps,
                false => *spare.entry(ends).or_insert(0.0) += link.spare_mbps,
            }
        }
        let has_relay = |region| {
            self.nodes_after(failure)
                .any(|node| node.is_relay && node.region == region)
        };
        displaced.retain(|(from, to), _| from != to && has_relay(*from) && has_relay(*to));
        displaced.into_iter().find_map(|((from, to), mbps)| {
            let missing = reroute(&mut spare, from, to, mbps)?;
            let classes = self.count(|it| {
                it.regions.len() > 1 && (it.regions.contains(&from) || it.regions.contains(&to))
            });
            let (from, to) = (&self.regions[from], &self.regions[to]);
            Some((
                classes,
                format!("the other links lack {missing:.1} Mbit/s from {from} to {to}"),
            ))
        })
    }
}

/// Takes capacity along the shortest paths that have some. Returns what does not fit.
fn reroute(
    spare: &mut BTreeMap<(usize, usize), f64>,
    from: usize,
    to: usize,
    mut mbps: f64,
) -> Option<f64> {
    while mbps > IDLE_MBPS {
        let (mut before, mut queue) = (BTreeMap::new(), VecDeque::from([from]));
        while let Some(at) = queue.pop_front() {
            for (&(_, next), left) in spare.range((at, 0)..(at + 1, 0)) {
                if *left > 0.0 && next != from && !before.contains_key(&next) {
                    before.insert(next, at);
                    queue.push_back(next);
                }
            }
        }
        let hop_to = |at: usize| Some((*before.get(&at)?, at));
        let hops = Vec::from_iter(std::iter::successors(hop_to(to), |hop| hop_to(hop.0)));
        if hops.is_empty() {
            return Some(mbps);
        }
        let taken = hops.iter().map(|hop| spare[hop]).fold(mbps, f64::min);
        for hop in hops {
            *spare.entry(hop).or_default() -= taken;
        }
        mbps -= taken;
    }
    None
}

#[cfg(test)]
mod tests;
