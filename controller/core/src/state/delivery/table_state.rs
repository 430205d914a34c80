//! What the leader knows of a node's route table, and the message that changes it.

use std::sync::Arc;

use longspan_proto::{control, ids::NodeId};
use longspan_topology::{
    encoding,
    routes::{Routes, Version},
};

/// A node's new routes, and the message that brings it them.
pub(crate) type Push = (Arc<Routes>, control::Table);

/// Which route tables a node has.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TableState {
    /// The routes it has if it accepts all that was pushed. The next push is the difference to them.
    pub routes: Option<Arc<Routes>>,
    /// The relays that an edge needs paths to; none: it gets no subsets.
    pub destinations: Option<Arc<[NodeId]>>,
    /// Pushed last.
    pub sent: Option<Version>,
    /// Accepted last.
    pub acked: Option<Version>,
    /// Refused last, and why.
    pub nacked: Option<(Version, String)>,
}

impl TableState {
    /// The relays to which an edge with derived paths needs one.
    pub fn destinations(&self) -> &[NodeId] {
        self.destinations.as_deref().unwrap_or_default()
    }

    /// The message that brings the node these routes; none: they are derived, and it was sent the same in this term.
    pub fn change_to(&self, routes: Routes) -> Option<Push> {
        let Some(before) = &self.routes else {
            let message = encoding::encode(&routes);
            return Some((routes.into(), message));
        };
        let is_same = self.destinations.is_some()
            && self.sent.is_some_and(|it| {
                (it.era, it.election) == (routes.version.era, routes.version.election)
            })
            && (&before.paths, &before.classes) == (&routes.paths, &routes.classes)
            && (&before.full, &before.cordoned) == (&routes.full, &routes.cordoned)
            && before.capacities == routes.capacities;
        let message = (!is_same).then(|| encoding::encode_change(before, &routes))?;
        Some((routes.into(), message))
    }

    /// Whether the next table is the same change for both.
    pub fn has_same_base(&self, other: &TableState) -> bool {
        let routes = |it: &TableState| it.routes.as_ref().map(Arc::as_ptr);
        (routes(self), self.sent) == (routes(other), other.sent)
            && self.destinations == other.destinations
    }
}
