//! The properties of a node that routing needs.

use longspan_proto::{
    ids::{NodeId, Region},
    wire::Role,
};
use longspan_topology::graph::Country;

/// A node of the backbone.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// Its name.
    pub id: NodeId,
    /// Its role.
    pub role: Role,
    /// It has a session with a controller, so its reports are up to date.
    pub has_session: bool,
    /// Its country; `None` if unknown.
    pub country: Option<Country>,
    /// For an edge, the best of the relays that it is attached to. The others are standbys.
    pub best: Option<NodeId>,
    /// An edge whose paths derive from those of its relays, so that it is not in the graph.
    pub is_derived: bool,
    /// Its region.
    pub region: Region,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
}

impl Member {
    /// Whether both give the same graph.
    pub(crate) fn has_same_node(&self, other: &Member) -> bool {
        *self
            == Member {
                has_session: self.has_session,
                best: self.best.clone(),
                ..other.clone()
            }
    }
}
