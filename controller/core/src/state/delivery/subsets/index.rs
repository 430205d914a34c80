//! Chooses the nodes of a directory that one edge needs.
//!
//! Every edge gets all relays, the edges of its region and those that its rooms name. To steer users, it also gets some edges of
//! each other region: those that follow it on a hash ring. So different edges know different ones, and an edge that joins
//! changes few subsets.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use longspan_proto::{
    control::{Node, Role},
    directory::Snapshot,
    hash::{FNV_OFFSET, fnv1a, mix64},
    ids::NodeId,
};

use crate::state::resource;

/// The edges of another region that accept users, and that an edge knows.
const EDGES_PER_REGION: usize = 3;

/// A directory with all nodes. Numbers are places among its entries.
#[derive(Debug)]
pub(crate) struct Index {
    pub whole: Arc<Snapshot>,
    places: HashMap<String, usize>,
    /// The relays, which every edge gets.
    common: Vec<usize>,
    /// The edges of each tenant.
    of_tenants: BTreeMap<String, Vec<usize>>,
    /// The public edges of each region, by their positions on the ring.
    rings: BTreeMap<String, Vec<(u64, usize)>>,
    /// The relays of each region.
    relays: BTreeMap<String, Vec<NodeId>>,
    /// The regions with relays in each country.
    regions: BTreeMap<String, BTreeSet<String>>,
}

impl Index {
    pub fn new(whole: Arc<Snapshot>) -> Index {
        let mut index = Index {
            whole: whole.clone(),
            places: HashMap::with_capacity(whole.entries().len()),
            common: Vec::new(),
            of_tenants: BTreeMap::new(),
            rings: BTreeMap::new(),
            relays: BTreeMap::new(),
            regions: BTreeMap::new(),
        };
        for (at, node) in whole.entries().iter().map(|it| it.node()).enumerate() {
            index.places.insert(node.id.clone(), at);
            if node.role() == Role::Relay {
                index.common.push(at);
            }
            let region = node.region.clone();
            if node.role() == Role::Relay && !node.country.is_empty() {
                index
                    .regions
                    .entry(node.country.clone())
                    .or_default()
                    .insert(region.clone());
            }
            match (node.role(), &node.tenant_edge) {
                (Role::Relay, _) => index
                    .relays
                    .entry(region)
                    .or_default()
                    .extend(node.id.parse()),
                (_, Some(own)) => index
                    .of_tenants
                    .entry(own.tenant.clone())
                    .or_default()
                    .push(at),
                _ => index
                    .rings
                    .entry(region)
                    .or_default()
                    .push((position(&node.id), at)),
            }
        }
        index
            .rings
            .values_mut()
            .for_each(|ring| ring.sort_unstable());
        index
    }

    /// The nodes that an edge needs, in ascending order. `peers` are those that its rooms name.
    pub fn subset(&self, edge: &resource::Node, peers: &BTreeSet<NodeId>) -> Vec<usize> {
        let mut places = self.common.clone();
        places.extend(peers.iter().filter_map(|it| self.places.get(it.as_str())));
        let tenant = edge.tenant_edge.as_ref().map(|it| &it.tenant);
        let of_tenants = self.of_tenants.iter();
        let of_tenants = of_tenants.filter(|(of, _)| tenant.is_none_or(|own| own == *of));
        places.extend(of_tenants.flat_map(|(_, edges)| edges));

        let own = position(&edge.id);
        for (region, ring) in &self.rings {
            let (before, after) = ring.split_at(ring.partition_point(|it| it.0 <= own));
            let next = after.iter().chain(before).map(|it| it.1);
            match region == edge.region.as_str() {
                true => places.extend(next),
                false => places.extend(
                    next.filter(|at| accepts_users(self.node(*at)))
                        .take(EDGES_PER_REGION),
                ),
            }
        }
        places.sort_unstable();
        places.dedup();
        places
    }

    /// The relays that an edge needs paths to: those of its own relays' regions, of its peers' or their relays', and its
    /// country's registries.
    pub fn destinations(&self, edge: &resource::Node, peers: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let node = |name: &str| Some(self.node(*self.places.get(name)?));
        let peers = peers.iter().chain(&edge.attached).filter_map(|it| node(it));
        let with_relays =
            peers.flat_map(|peer| peer.attached.iter().filter_map(|it| node(it)).chain([peer]));
        let mut regions: BTreeSet<&String> = with_relays.map(|it| &it.region).collect();
        regions.extend(self.regions.get(&edge.country).into_iter().flatten());
        let relays = regions.into_iter().filter_map(|it| self.relays.get(it));
        relays.flatten().cloned().collect()
    }

    pub fn all_relays(&self) -> Vec<NodeId> {
        self.relays.values().flatten().cloned().collect()
    }

    fn node(&self, at: usize) -> &Node {
        self.whole.entries()[at].node()
    }
}

fn position(name: &str) -> u64 {
    mix64(fnv1a(FNV_OFFSET, name.bytes()))
}

fn accepts_users(edge: &Node) -> bool {
    !edge.draining && !edge.cordoned && !edge.http_url.is_empty()
}

#[cfg(test)]
mod tests {
    use longspan_proto::directory::Entry;

    use super::*;
    use crate::state::tests::info;

    #[test]
    fn an_edge_needs_paths_to_its_countrys_relays() {
        let relay = |number: usize| {
            Entry::new(Node {
                id: format!("relay-{number:02}"),
                role: Role::Relay.into(),
                region: format!("region-{number}"),
                country: if number < 3 { "CN" } else { "DE" }.into(),
                ..Node::default()
            })
        };
        let edge = resource::Node {
            country: "CN".into(),
            ..info("bj-edge-1", 1)
        };
        let whole = Snapshot::new((0..5).map(relay).collect(), Default::default());
        assert_eq!(
            Index::new(whole.into())
                .destinations(&edge, &BTreeSet::new())
                .len(),
            3
        );
    }
}
