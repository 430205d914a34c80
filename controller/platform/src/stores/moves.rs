//! What recordings and decks have in common while an edge works on their objects. Times are Unix ms.

use longspan_proto::ids::NodeId;
use serde::{Deserialize, Serialize};

use crate::jobs::placement::Edge;

/// How long an edge that is gone is waited for.
pub(crate) const GONE_MS: u64 = 7 * 24 * 3_600_000;
/// The old copy stays for this long, by which all edges have learnt of the new one.
pub(crate) const OVERLAP_MS: u64 = 10_000;

/// The second place of a recording or deck.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The name of its store; none: its directory.
    pub store: Option<String>,
    /// Its country.
    pub country: String,
    /// Since when it is to be deleted, Unix ms; 0: it is being copied there.
    pub unwanted_ms: u64,
    /// The edge that copies or deletes.
    pub worker: Option<Worker>,
}

impl Move {
    /// The edge and the ID of the job that moves this recording or deck.
    pub(crate) fn job_id(&self, moved: &str) -> Option<(&NodeId, String)> {
        let worker = self.worker.as_ref()?;
        let id = format!("{moved}/move/{}/{}", worker.since_ms, self.unwanted_ms);
        Some((&worker.edge, id))
    }
}

/// The edge of a job that finishes, moves or deletes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Worker {
    /// The edge.
    pub edge: NodeId,
    /// When it was assigned.
    pub since_ms: u64,
    /// Its manifest has been counted in `finished`.
    pub has_published: bool,
}

impl Worker {
    pub(crate) fn new(edge: &Edge, now_ms: u64) -> Worker {
        Worker {
            edge: edge.info.id.clone(),
            since_ms: now_ms,
            has_published: false,
        }
    }
}
