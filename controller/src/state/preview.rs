//! What an override would change, before an operator asks for it.

use std::collections::BTreeMap;

use longspan_api::{OverridePreview, PathChange, StreamChange, StreamChanges};
use longspan_proto::ids::NodeId;
use longspan_routing::{HOLD, Router, Table};

use super::{Now, OverrideRequest, RequestError, State};

/// The most streams that a preview names.
const MAX_STREAMS: usize = 200;

impl State {
    /// What an override would change. Fails as the request itself would.
    pub fn preview_override(
        &self,
        request: &OverrideRequest,
    ) -> Result<OverridePreview, RequestError> {
        let mut preview = OverridePreview {
            target: request.target.to_string(),
            paths: Vec::new(),
            streams: StreamChanges::default(),
        };
        let Some(set) = self.check_override(self.now, request)? else {
            return Ok(preview);
        };
        let mut router = self.router.clone();
        // Paths that moved a moment ago are held; they would follow a little later.
        let then = Now {
            time: self.now.time + HOLD,
            unix_ms: self.now.unix_ms,
        };
        router.set_overrides(then.time, self.overrides.with(&request.target, set));
        router.recompute(then, &self.routing_nodes());
        preview.paths = path_changes(&self.router, &router);
        preview.streams = self.stream_changes(&router);
        Ok(preview)
    }

    /// Streams that would take another path by the tables of this router.
    pub(super) fn stream_changes(&self, router: &Router) -> StreamChanges {
        let mut changes = StreamChanges::default();
        for (name, room) in &self.rooms {
            for (stream, published) in &room.streams {
                let (class, origin) = (published.record.class(), &published.record.origin);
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
        let then = after.table(from).map(best_paths);
        for (to, before) in best_paths(table) {
            let after = then.as_ref().and_then(|then| then.get(to)).cloned();
            let after = after.unwrap_or_default();
            if before != after {
                changes.push(PathChange {
                    from: from.clone(),
                    to: to.clone(),
                    before,
                    after,
                });
            }
        }
    }
    changes
}

/// The nodes of the best path to each node.
fn best_paths(table: &Table) -> BTreeMap<&NodeId, Vec<NodeId>> {
    let best = table.paths.iter().filter_map(|(to, paths)| {
        let hops = &paths.first()?.hops;
        Some((to, hops.iter().map(|hop| hop.node.clone()).collect()))
    });
    best.collect()
}
