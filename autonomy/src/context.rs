//! What the parts of [`Autonomy`](super::Autonomy) share.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use longspan_proto::ids::{Generation, NodeId};

use super::{
    actions::Actions,
    contact::Contact,
    io::{Now, Output},
    snapshot::{Knowledge, Snapshot},
};
use crate::directory::Directory;

/// The leader confirms a snapshot every minute.
const CURRENT_FOR: Duration = Duration::from_secs(150);

pub(super) struct Context {
    pub me: NodeId,
    pub now: Now,
    pub contact: Contact,
    pub snapshot: Snapshot,
    pub actions: Actions,
    pub directory: Arc<Directory>,
    pub attached: Vec<NodeId>,
    pub outputs: VecDeque<Output>,
}

impl Context {
    pub fn knowledge(&self) -> Knowledge {
        self.snapshot.knowledge(self.now.time)
    }

    /// Whether changes of the snapshot would have arrived.
    pub fn is_current(&self) -> bool {
        self.contact.is_confirmed && self.knowledge().age.is_some_and(|age| age < CURRENT_FOR)
    }

    /// Lower than all generations of the store's era.
    pub fn era_start(&self) -> Generation {
        Generation::new(Generation(self.knowledge().revision).era(), 0)
    }

    pub fn is_tenant_edge(&self) -> bool {
        self.directory.tenant_edges.contains_key(&self.me)
    }

    pub fn country(&self, node: &NodeId) -> Option<&str> {
        Some(&self.directory.get(node)?.country)
    }

    pub fn is_domestic(&self, node: &NodeId) -> bool {
        self.country(node) == self.country(&self.me)
    }
}
