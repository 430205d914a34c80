//! How paths and streams would differ with other overrides.

use std::collections::BTreeMap;

use longspan_api::{PathChange, StreamChange, StreamChanges, hop_nets};
use longspan_proto::ids::NodeId;
use longspan_routing::{HOLD, NodeOverride, Overrides, Router};
use longspan_topology::routes::Path;

use super::policies::stream_class;
use crate::state::{Now, State, nodes::Node};

/// The most streams that a preview names.
const MAX_STREAMS: usize = 200;

/// The backbone as it would be with other overrides.
pub(super) struct Forecast {
    pub router: Router,
    /// The edges whose relays would differ, each with those, the best first.
    attached: BTreeMap<NodeId, Vec<NodeId>>,
}

impl Forecast {
    pub fn new(state: &State, overrides: Overrides) -> Forecast {
        let attached = reattached(state, &overrides);
        let mut members = state.delivery.routing_nodes(&state.nodes);
        for member in &mut members {
            if let Some(relays) = attached.get(&member.id) {
                member.best = relays.first().cloned();
            }
        }
        // Paths that moved a moment ago are held; they would follow a little later.
        let then = Now {
            time: state.cx.now.time + HOLD,
            ..state.cx.now
        };
        let mut router = state.router.clone();
        router.set_overrides(then.time, overrides);
        router.recompute(then, &members);
        Forecast { router, attached }
    }

    /// The path of a track from its origin to an edge.
    pub fn path(&self, state: &State, class: u8, edge: &NodeId, origin: &NodeId) -> Vec<NodeId> {
        let present = |edge| state.nodes.attached(&state.router, edge);
        let ends = (self.attached.get(origin).cloned()).unwrap_or_else(|| present(origin));
        // The link to an edge's next relay may not exist yet.
        let relay = self.attached.get(edge).and_then(|relays| relays.first());
        let relay = relay.filter(|relay| present(edge).first() != Some(relay));
        let begins = Vec::from_iter(
            [edge]
                .into_iter()
                .chain(relay.filter(|_| edge != origin))
                .cloned(),
        );
        from_origin(self.router.followed_path(class, &begins, origin, &ends))
    }
}

/// Empty if there is no path.
fn from_origin(path: Option<Vec<NodeId>>) -> Vec<NodeId> {
    path.into_iter().flatten().rev().collect()
}

/// Edges leave a draining relay for the nearest other one, and return after the drain.
fn reattached(state: &State, then: &Overrides) -> BTreeMap<NodeId, Vec<NodeId>> {
    let drains = |all: &Overrides, id: &NodeId| all.nodes.get(id) == Some(&NodeOverride::Draining);
    let now = state.router.overrides();
    let relays = Vec::from_iter(
        state
            .nodes
            .relays()
            .filter(|it| it.conn.is_some())
            .map(|it| &it.info),
    );
    if relays
        .iter()
        .all(|it| drains(now, &it.id) == drains(then, &it.id))
    {
        return BTreeMap::new();
    }
    let changed = |Node { info: edge, .. }: &Node| {
        let [before, best] = [now, then].map(|overrides| {
            let nearest = relays.iter().min_by_key(|it| {
                let metres = (1e3 * edge.distance_km(it)) as u64;
                (drains(overrides, &it.id), it.region != edge.region, metres)
            });
            nearest.map(|it| &it.id)
        });
        let best = best.filter(|_| best != before);
        let kept = edge
            .attached
            .iter()
            .filter(|id| Some(*id) != best && !drains(then, id));
        let after = Vec::from_iter(best.into_iter().chain(kept).cloned());
        (!after.is_empty() && after != edge.attached).then(|| (edge.id.clone(), after))
    };
    let edges = state
        .nodes
        .values()
        .filter(|it| !it.is_relay() && it.conn.is_some());
    edges.filter_map(changed).collect()
}

/// Streams that would take another path.
pub(super) fn stream_changes(state: &State, forecast: &Forecast) -> StreamChanges {
    let mut changes = StreamChanges::default();
    for (name, room) in state.rooms.iter() {
        for (stream, published) in &room.streams {
            let class = stream_class(state, name, &published.resource);
            let origin = &published.resource.origin;
            let attached = state.nodes.attached(&state.router, origin);
            for edge in room.edges.keys().filter(|edge| *edge != origin) {
                let begins = std::slice::from_ref(edge);
                let before =
                    from_origin(state.router.followed_path(class, begins, origin, &attached));
                let after = forecast.path(state, class, edge, origin);
                if before == after {
                    continue;
                }
                if changes.streams.len() >= MAX_STREAMS {
                    changes.more_streams += 1;
                    continue;
                }
                changes.streams.push(StreamChange {
                    room: name.room.to_string(),
                    tenant: name.tenant.to_string(),
                    stream: stream.clone(),
                    edge: edge.clone(),
                    before,
                    after,
                });
            }
        }
    }
    changes
}

pub(super) fn path_change(
    from: &NodeId,
    to: &NodeId,
    before: &Path,
    after: Option<&Path>,
) -> PathChange {
    let nodes = |path: &Path| path.hops.iter().map(|hop| hop.node.clone()).collect();
    let nets = |path: &Path| hop_nets(path.hops.iter().map(|hop| (&*hop.node, &*hop.net)));
    PathChange {
        from: from.clone(),
        to: to.clone(),
        before: nodes(before),
        after: after.map(nodes).unwrap_or_default(),
        before_nets: nets(before),
        after_nets: after.map(nets).unwrap_or_default(),
    }
}
