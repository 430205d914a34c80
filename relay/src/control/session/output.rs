//! What a session asks of its driver.

use std::sync::Arc;

use longspan_autonomy::directory::Directory;
use longspan_proto::control::{self, from_node, to_node};
use longspan_topology::routes::Routes;

/// To be carried out in order.
#[derive(Debug)]
pub enum Output {
    /// Send this to the controller.
    Send(Box<from_node::Message>),
    /// Use this directory, given as a message and decoded.
    Directory(control::Directory, Arc<Directory>),
    /// Use this table.
    Table(Arc<Routes>),
    /// Pass this to the part of the node that it concerns.
    Apply(Box<to_node::Message>),
    /// Save how far the store has got, so that a loss is noticed even if every process restarts.
    SaveStore(control::StoreState),
    /// Save a relay's sealed parts.
    SaveSealed(control::SealedParts),
    /// Set or clear the warning about a subject.
    Warning(&'static str, Option<String>),
    /// Report the node's status.
    StatusDue,
}
