//! The edges' own directories. An edge is down when it is removed, so its directory is remembered.

use longspan_proto::ids::NodeId;
use longspan_store::Resource;
use serde::{Deserialize, Serialize};

use crate::jobs::placement::Edges;

/// An edge's directory, while that has recordings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub id: String,
}

impl Resource for Directory {
    const KIND: &str = "recording directory";
    const KEYS: &[&str] = &["recordings/directories/{}"];
    type Id = NodeId;
}

/// Whether another edge that responds has this directory.
pub(crate) fn is_shared(directory: &str, edge: &NodeId, edges: &Edges) -> bool {
    let mut others = edges.values().filter(|other| other.info.id != *edge);
    others.any(|other| other.is_present() && other.directory() == directory)
}
