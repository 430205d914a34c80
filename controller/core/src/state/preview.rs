//! What an override would change, before an operator asks for it.

use longspan_api::{OverridePreview, PathChange, StreamChange, StreamChanges, hop_nets};
use longspan_proto::ids::NodeId;
use longspan_routing::{HOLD, Router};
use longspan_topology::routes::Path;

use super::{
    Now, OverrideAction, OverrideRequest, RequestError, State, key::Target, resource::OverrideKind,
};

/// The most streams that a preview names.
const MAX_STREAMS: usize = 200;

impl State {
    /// What an override would change. Fails as the request itself would.
    pub fn preview_override(
        &self,
        request: &OverrideRequest,
    ) -> Result<OverridePreview, RequestError> {
        let mut preview = OverridePreview {
            target: request.subject(),
            impact: None,
            nodes: Vec::new(),
            warnings: Vec::new(),
            paths: Vec::new(),
            streams: StreamChanges::default(),
        };
        let Some(set) = self.check_override(self.now, request)? else {
            return Ok(preview);
        };
        if let Target::Region(region) = &request.target {
            preview.nodes = self.nodes_in(region).map(|it| it.info.id.clone()).collect();
            if let OverrideAction::Set(OverrideKind::Drain { .. }) = request.action {
                preview.warnings.extend(self.region_drain_warning(region));
                preview.warnings.extend(self.drained_edges_warning(region));
            }
        }
        let mut router = self.router.clone();
        // Paths that moved a moment ago are held; they would follow a little later.
        let then = Now {
            time: self.now.time + HOLD,
            unix_ms: self.now.unix_ms,
        };
        let overrides = self
            .overrides
            .with(request.targets(), set, self.node_regions());
        router.set_overrides(then.time, overrides);
        router.recompute(then, &self.routing_nodes());
        preview.paths = path_changes(&self.router, &router);
        preview.streams = self.stream_changes(&router);
        preview.impact = match request.action {
            OverrideAction::Set(OverrideKind::Drain { .. }) => self.drain_impact(&request.target),
            _ => self.routing_impact(request, &router),
        };
        Ok(preview)
    }

    /// Streams that would take another path by the tables of this router.
    pub(super) fn stream_changes(&self, router: &Router) -> StreamChanges {
        let mut changes = StreamChanges::default();
        for (name, room) in &self.rooms {
            for (stream, published) in &room.streams {
                let class = self.stream_class(name, &published.resource);
                let origin = &published.resource.origin;
                for edge in room.edges.keys().filter(|edge| *edge != origin) {
                    let before = self.path(class, edge, origin);
                    let after = self.path_by(router, class, edge, origin);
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
