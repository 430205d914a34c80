//! One computation of routes, and of the messages that bring nodes their tables.
//!
//! That of a large backbone takes too long for the loop, so the driver runs it on another thread. Meanwhile the state
//! handles all inputs.

use std::{collections::BTreeMap, fmt};

use longspan_proto::ids::NodeId;
use longspan_topology::routes::Version;

use super::table_state::{Push, TableState};
use crate::state::Now;

/// A search for paths, and the nodes that get its results.
pub struct Computation {
    pub(super) search: longspan_routing::Computation,
    pub(super) began: Now,
    /// Of the new tables.
    pub(super) version: Version,
    /// The nodes that had a session when it began.
    pub(super) held: BTreeMap<NodeId, TableState>,
    /// For those of them whose tables are due: the new one and its message; none: it is as before.
    pub(super) tables: Vec<(NodeId, Option<Push>)>,
}

impl Computation {
    /// Computes the routes.
    pub fn run(&mut self) {
        for id in self.search.run().push.clone() {
            if let Some(held) = self.held.get(&id) {
                let routes = self.search.routes(&id, held.destinations(), self.version);
                let table = routes.and_then(|routes| held.change_to(routes));
                self.tables.push((id, table));
            }
        }
    }
}

impl fmt::Debug for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Computation({:?})", self.version)
    }
}
