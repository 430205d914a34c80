//! The paths of edges in a large backbone: the link from one of the edge's relays, then a path of that relay.
//!
//! They take no search and no state per destination. An edge's path may have one hop more than that of a relay.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::ids::NodeId;
use longspan_topology::{
    graph::{Transit, Weight},
    policy::{Classes, MAX_CLASSES, Media, Mode},
    routes::{Extra, Hop, Path},
};

use super::{
    Table,
    mesh::Mesh,
    selection::DEARER_BACKUP_US,
    table::{self, is_clearly_different},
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
}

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
    pub fn derive(
        &self,
        (mesh, classes): (&Mesh, &Classes),
        edge: &NodeId,
        relays: &[NodeId],
    ) -> Option<Table> {
        let uplinks = self.uplinks.get(edge)?;
        let of_video = classes.iter().map(|(number, _)| number);
        let of_audio = classes.iter().filter(|_| mesh.is_priced);
        let numbers = of_video.chain(of_audio.map(|(number, _)| Extra::Audio.of(number)));
        let of_class = |number: u8| {
            let class = classes.get(number % MAX_CLASSES as u8);
            let is_allowed = |uplink: &&Uplink| {
                let relay = mesh.graph.number(&uplink.hop.node).zip(class);
                relay.is_some_and(|(relay, class)| class.allows(mesh.graph.node(relay)))
            };
            let uplinks: Vec<&Uplink> = uplinks.iter().filter(is_allowed).collect();
            let paths = |to: &NodeId| Some((to.clone(), self.paths(mesh, &uplinks, number, to)?));
            (number, relays.iter().filter_map(paths).collect())
        };
        Some(mesh.table_with(edge, numbers.map(of_class).collect()))
    }

    /// The best path, and the one that shares the fewest relays with it.
    fn paths(&self, mesh: &Mesh, uplinks: &[&Uplink], class: u8, to: &NodeId) -> Option<Vec<Path>> {
        // None: the relay was removed since the last computation.
        let transit = |hop: &Hop| {
            let number = mesh.graph.number(&hop.node)?;
            (self.computed.contains_key(&hop.node)).then(|| mesh.graph.node(number).transit)
        };
        let mut candidates = Vec::new();
        for uplink in uplinks {
            let table = self.computed.get(&uplink.hop.node);
            let onward = table.and_then(|it| it.paths_of_class(class)?.get(to));
            let onward = onward.into_iter().flatten();
            let direct = (uplink.hop.node == *to).then_some((&[][..], 0));
            for (hops, cost_us) in onward.map(|it| (&*it.hops, it.cost_us)).chain(direct) {
                let hops: Arc<[Hop]> = [&uplink.hop].into_iter().chain(hops).cloned().collect();
                let Some(mut crossed) = hops.iter().map(transit).collect::<Option<Vec<_>>>() else {
                    continue;
                };
                crossed.pop();
                let worst = crossed.into_iter().max().unwrap_or_default();
                // With prices, a relay's path was not chosen for its latency.
                let rank = (
                    worst,
                    uplink.is_overloaded,
                    mesh.is_priced && uplink.is_standby,
                );
                let cost_us = uplink.cost_us + cost_us;
                if worst != Transit::Closed {
                    candidates.push((rank, Path { hops, cost_us }));
                }
            }
        }
        candidates.sort_by_key(|(rank, path)| (*rank, path.cost_us));
        let ((rank, primary), others) = candidates.split_first()?;
        let is_shared = |hop: &&Hop| primary.hops.iter().any(|it| it.node == hop.node);
        let shared = |path: &Path| path.hops.iter().filter(is_shared).count();
        let backup = others
            .iter()
            .min_by_key(|(rank, path)| (rank.0, shared(path)));
        // Nodes order paths by cost.
        let backup = backup.map(|(own, path)| Path {
            hops: path.hops.clone(),
            cost_us: (path.cost_us).max(primary.cost_us + u64::from(own > rank) * DEARER_BACKUP_US),
        });
        Some([primary.clone()].into_iter().chain(backup).collect())
    }
}
