//! What an override would change, before an operator asks for it.

use longspan_api::{OverridePreview, PathChange, StreamChange, StreamChanges, hop_nets};
use longspan_proto::ids::NodeId;
use longspan_routing::{HOLD, Router};
use longspan_topology::routes::Path;

use super::{
    edge_drain::drained_edges_warning,
    impact::{drain_impact, routing_impact},
    policies::stream_class,
    relay_drain::region_drain_warning,
};
use crate::state::{
    Now, OverrideAction, OverrideRequest, RequestError, State, key::Target, resource::OverrideKind,
};

/// The most streams that a preview names.
const MAX_STREAMS: usize = 200;

/// What an override would change. Fails as the request itself would.
pub fn preview_override(
    state: &State,
    request: &OverrideRequest,
) -> Result<OverridePreview, RequestError> {
    let (cx, store) = (&state.cx, &state.store);
    let mut preview = OverridePreview {
        target: request.subject(),
        impact: None,
        nodes: Vec::new(),
        warnings: Vec::new(),
        paths: Vec::new(),
        streams: StreamChanges::default(),
    };
    let Some(set) = state
        .overrides
        .check(cx, store, &state.nodes, &state.router, request)?
    else {
        return Ok(preview);
    };
    if let Target::Region(region) = &request.target {
        preview.nodes = state
            .nodes
            .in_region(region)
            .map(|it| it.info.id.clone())
            .collect();
        if let OverrideAction::Set(OverrideKind::Drain { .. }) = request.action {
            preview.warnings.extend(region_drain_warning(state, region));
            preview
                .warnings
                .extend(drained_edges_warning(state, region));
        }
    }
    let mut router = state.router.clone();
    // Paths that moved a moment ago are held; they would follow a little later.
    let then = Now {
        time: cx.now.time + HOLD,
        unix_ms: cx.now.unix_ms,
    };
    let overrides = state
        .overrides
        .with(request.targets(), set, state.nodes.node_regions());
    router.set_overrides(then.time, overrides);
    router.recompute(then, &state.delivery.routing_nodes(&state.nodes));
    preview.paths = path_changes(&state.router, &router);
    preview.streams = stream_changes(state, &router);
    preview.impact = match request.action {
        OverrideAction::Set(OverrideKind::Drain { .. }) => drain_impact(state, &request.target),
        _ => routing_impact(state, request, &router),
    };
    Ok(preview)
}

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

fn path_changes(before: &Router, after: &Router) -> Vec<PathChange> {
    let mut changes = Vec::new();
    for (from, table) in before.tables() {
        let after = after.table(from);
        for (to, paths) in &table.paths {
            let then = after.as_ref().and_then(|it| it.paths.get(to)?.first());
            if let Some(path) = paths.first()
                && then.is_none_or(|then| then.hops != path.hops)
            {
                changes.push(path_change(from, to, path, then));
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
