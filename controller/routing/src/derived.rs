//! The paths of edges in a large backbone: the link from one of the edge's relays, then a path of that relay.
//!
//! They take no search. An edge's path may have one hop more than that of a relay.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::ids::NodeId;
use longspan_topology::{
    graph::{Transit, Weight},
    policy::{Classes, MAX_CLASSES, Media, Mode},
    routes::{Extra, Hop, Path},
};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::{
    Table,
    mesh::Mesh,
    selection::DEARER_BACKUP_US,
    table::{self, Paths, is_clearly_different},
};

/// The link to an edge from one of its relays.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Uplink {
    pub hop: Hop,
    /// That of a standby includes its penalty.
    pub cost_us: u64,
    is_standby: bool,
    is_overloaded: bool,
}

/// The tables of the nodes in the graph, and the uplinks of the other edges. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Tables {
    pub computed: BTreeMap<NodeId, Arc<Table>>,
    pub uplinks: BTreeMap<NodeId, Arc<[Uplink]>>,
    shared: Arc<Mutex<SharedHops>>,
}

/// The hops of derived paths, by the first one and the others. The leader keeps every edge's table, and the edges of one relay have
/// mostly the same paths.
type SharedHops = FxHashMap<(Hop, Option<Arc<[Hop]>>), Arc<[Hop]>>;

impl Tables {
    /// Takes the usable links from a relay to an edge. Returns whether the edge's paths may change.
    pub fn set_uplink(
        &mut self,
        edge: &NodeId,
        (relay, is_standby): (&NodeId, bool),
        weights: &[Weight],
    ) -> bool {
        let before = self.uplinks.get(edge);
        let (known, mut uplinks): (Vec<_>, Vec<_>) = (before.iter().flat_map(|it| it.iter()))
            .cloned()
            .partition(|it| it.hop.node == *relay);
        let known = known.first();
        let cost_us = |it: &Weight| (it.cost_us - it.offset_us + i64::from(it.jitter_us)).max(0);
        let is_as_known = |weight: &Weight| {
            known.filter(|known| {
                known.hop.net == weight.net
                    && !is_clearly_different(known.cost_us, cost_us(weight) as u64)
            })
        };
        let open = weights.iter().filter(|it| !it.cordoned);
        let best = open.min_by_key(|it| {
            let quote = it.quote(Media::Video.of(Mode::Interactive));
            let margin_us = is_as_known(it).map_or(table::COST_US as i64, |_| 0);
            (
                it.overloaded,
                it.full,
                quote.tier,
                quote.price,
                cost_us(it) + margin_us,
            )
        });
        uplinks.extend(best.map(|weight| Uplink {
            hop: Hop {
                node: relay.clone(),
                net: weight.net.clone(),
            },
            cost_us: is_as_known(weight).map_or(cost_us(weight) as u64, |it| it.cost_us),
            is_standby,
            is_overloaded: weight.overloaded,
        }));
        uplinks.sort_by(|a, b| (a.is_standby, &a.hop.node).cmp(&(b.is_standby, &b.hop.node)));
        let is_changed = before.is_none_or(|before| **before != uplinks);
        self.uplinks.insert(edge.clone(), uplinks.into());
        is_changed
    }

    /// Removes a node, and the uplinks from it.
    pub fn forget(&mut self, node: &NodeId) {
        self.uplinks.remove(node);
        if self.computed.remove(node).is_some() {
            let is_kept = |uplink: &&Uplink| uplink.hop.node != *node;
            for uplinks in self.uplinks.values_mut() {
                if !uplinks.iter().all(|it| is_kept(&it)) {
                    *uplinks = uplinks.iter().filter(is_kept).cloned().collect();
                }
            }
        }
    }

    /// The link from the best of the relays that reach an edge with derived paths.
    pub fn best_uplink(&self, edge: &NodeId) -> Option<&Uplink> {
        self.uplinks.get(edge)?.first()
    }

    /// An edge's table with the paths to these relays; none: its paths are not derived, or it has not reported yet.
    pub fn derive<'a>(
        &'a self,
        (mesh, classes): (&Mesh, &Classes),
        edge: &NodeId,
        relays: &[NodeId],
    ) -> Option<Table> {
        let uplinks = self.uplinks.get(edge)?;
        let of_video = classes.iter().map(|(number, _)| number);
        let of_audio = classes.iter().filter(|_| mesh.is_priced);
        let numbers = of_video.chain(of_audio.map(|(number, _)| Extra::Audio.of(number)));
        // None: the relay was removed since the last computation.
        let mut transits = FxHashMap::default();
        let mut transit = |hop: &'a Hop| {
            *transits.entry(&hop.node).or_insert_with(|| {
                let number = mesh.graph.number(&hop.node)?;
                (self.computed.contains_key(&hop.node)).then(|| mesh.graph.node(number).transit)
            })
        };
        let of_class = |number: u8| {
            let class = classes.get(number % MAX_CLASSES as u8);
            let is_allowed = |uplink: &&Uplink| {
                let relay = mesh.graph.number(&uplink.hop.node).zip(class);
                relay.is_some_and(|(relay, class)| class.allows(mesh.graph.node(relay)))
            };
            let onward = |relay| self.computed.get(relay)?.paths_of_class(number);
            let uplinks = uplinks.iter().filter(is_allowed);
            let uplinks = Vec::from_iter(uplinks.map(|it| (it, onward(&it.hop.node))));
            let paths = |to: &NodeId| {
                let paths = self.paths(mesh.is_priced, &uplinks, &mut transit, to)?;
                Some((to.clone(), paths))
            };
            (number, relays.iter().filter_map(paths).collect())
        };
        Some(mesh.table_with(edge, numbers.map(of_class).collect()))
    }

    /// Drops the shared hops that no table has any longer.
    pub fn prune(&self) {
        let mut shared = self.shared.lock();
        shared.retain(|_, hops| Arc::strong_count(hops) > 1);
    }

    /// The best path, and the one that shares the fewest relays with it.
    fn paths<'a>(
        &self,
        is_priced: bool,
        uplinks: &[(&'a Uplink, Option<&'a Paths>)],
        transit: &mut impl FnMut(&'a Hop) -> Option<Transit>,
        to: &NodeId,
    ) -> Option<Vec<Path>> {
        let mut candidates = Vec::new();
        for &(uplink, paths) in uplinks {
            let onward = paths.and_then(|it| it.get(to)).into_iter().flatten();
            for onward in onward
                .map(Some)
                .chain((uplink.hop.node == *to).then_some(None))
            {
                let path = Candidate { uplink, onward };
                // The destination is not crossed.
                let crossed = path
                    .hops()
                    .try_fold([Transit::default(); 2], |[worst, last], hop| {
                        Some([worst.max(last), transit(hop)?])
                    });
                if let Some([worst, _]) = crossed.filter(|[worst, _]| *worst != Transit::Closed) {
                    // With prices, a relay's path was not chosen for its latency.
                    let rank = (worst, uplink.is_overloaded, is_priced && uplink.is_standby);
                    candidates.push((rank, path));
                }
            }
        }
        candidates.sort_by_key(|(rank, path)| (*rank, path.cost_us()));
        let ((rank, primary), others) = candidates.split_first()?;
        let is_shared = |hop: &&Hop| primary.hops().any(|it| it.node == hop.node);
        let backup = others
            .iter()
            .min_by_key(|(rank, path)| (rank.0, path.hops().filter(is_shared).count()));
        // Nodes order paths by cost.
        let backup = backup.map(|(own, path)| {
            self.path(
                path,
                primary.cost_us() + u64::from(own > rank) * DEARER_BACKUP_US,
            )
        });
        Some([self.path(primary, 0)].into_iter().chain(backup).collect())
    }

    fn path(&self, chosen: &Candidate, least_cost_us: u64) -> Path {
        let key = (
            chosen.uplink.hop.clone(),
            chosen.onward.map(|it| it.hops.clone()),
        );
        let mut shared = self.shared.lock();
        let hops = shared
            .entry(key)
            .or_insert_with(|| chosen.hops().cloned().collect());
        Path {
            hops: hops.clone(),
            cost_us: chosen.cost_us().max(least_cost_us),
        }
    }
}

/// A possible path of an edge.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    uplink: &'a Uplink,
    /// None: the uplink's relay is the destination.
    onward: Option<&'a Path>,
}

impl<'a> Candidate<'a> {
    fn hops(self) -> impl Iterator<Item = &'a Hop> {
        std::iter::once(&self.uplink.hop).chain(self.onward.map_or(&[][..], |it| &it.hops))
    }

    fn cost_us(self) -> u64 {
        self.uplink.cost_us + self.onward.map_or(0, |it| it.cost_us)
    }
}
