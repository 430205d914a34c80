//! How paths and streams would differ with another router.

use longspan_api::{PathChange, StreamChange, StreamChanges, hop_nets};
use longspan_proto::ids::NodeId;
use longspan_routing::Router;
use longspan_topology::routes::Path;

use super::policies::stream_class;
use crate::state::State;

/// The most streams that a preview names.
const MAX_STREAMS: usize = 200;

/// Streams that would take another path by the tables of this router.
pub(super) fn stream_changes(state: &State, router: &Router) -> StreamChanges {
    let mut changes = StreamChanges::default();
    for (name, room) in state.rooms.iter() {
        for (stream, published) in &room.streams {
            let class = stream_class(state, name, &published.resource);
            let origin = &published.resource.origin;
            for edge in room.edges.keys().filter(|edge| *edge != origin) {
                let before = state.nodes.path(&state.router, class, edge, origin);
                let after = state
                    .nodes
                    .path_by(&state.router, router, class, edge, origin);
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
