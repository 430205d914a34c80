//! The directory: all nodes, as they are sent to each other.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use longspan_proto::{
    control::{self, to_node},
    directory::{Entry, Snapshot},
    ids::NodeId,
    wire::Role,
};

use super::{Delivery, subsets::index::Index};
use crate::state::{
    DeliveryMut,
    nodes::node_to_control,
    resource::{Override, OverrideKind},
};

/// Changes of the directory are gathered for this long before it is sent to all nodes.
const DIRECTORY_DELAY: Duration = Duration::from_millis(100);
/// For every so many nodes the delay grows by as much again, which bounds the directories sent per second.
const NODES_PER_DELAY: usize = 256;
/// Versions that are kept for nodes that reconnect. A node that holds an older one gets the whole directory.
const KEPT: usize = 16;

/// What the directory was and is.
#[derive(Debug, Default)]
pub(crate) struct Directories {
    /// All nodes without their overrides, in the order of their names; empty: to be built.
    entries: Vec<Entry>,
    /// The versions that all nodes were sent, the newest last.
    recent: VecDeque<Arc<Snapshot>>,
    /// That of the version from which the last subset was taken.
    index: Option<Index>,
}

impl Directories {
    pub fn index_of(&mut self, whole: &Arc<Snapshot>) -> &Index {
        self.index.take_if(|it| it.whole.digest() != whole.digest());
        self.index.get_or_insert_with(|| Index::new(whole.clone()))
    }
}

impl Delivery {
    /// The directory of this digest, if it is a recent one.
    pub fn recent_directory(&self, digest: u64) -> Option<Arc<Snapshot>> {
        let mut recent = self.directories.recent.iter();
        recent.find(|it| it.digest() == digest).cloned()
    }
}

impl DeliveryMut<'_> {
    pub fn directory_changed(&mut self) {
        self.delivery.directories.entries.clear();
        self.delivery.is_large |= self.nodes.len() >= self.cx.limits.large_backbone;
        let delay = DIRECTORY_DELAY * (1 + self.nodes.len() / NODES_PER_DELAY) as u32;
        self.delivery
            .directory_due
            .get_or_insert(self.cx.now.time + delay);
    }

    /// The directory for a node that has just joined. Building one takes milliseconds in a large backbone, so there the node
    /// gets the one that all others hold, and the next change with them.
    fn first_directory(&mut self) -> Arc<Snapshot> {
        // In the grace period that is the store's, which may have lost the nodes.
        let is_shared = |last: &&Arc<Snapshot>| match self.grace.until() {
            None => self.nodes.len() >= NODES_PER_DELAY,
            Some(_) => last.entries().len() >= NODES_PER_DELAY,
        };
        let shared = self.delivery.directories.recent.back().filter(is_shared);
        shared.cloned().unwrap_or_else(|| self.current_directory())
    }

    /// All nodes as they are sent to each other, without overrides.
    fn directory_entries(&self) -> Vec<Entry> {
        let relays = self.nodes.relays();
        let lost = relays.flat_map(|relay| self.router.lost(&relay.info.id));
        let lost: BTreeSet<&NodeId> = lost.collect();
        let entries = self.nodes.iter().map(|(id, node)| match lost.contains(id) {
            true => Entry::new(node_to_control(
                &node.info,
                &self.nodes.attached(self.router, id),
            )),
            false => node.entry.clone(),
        });
        entries.collect()
    }

    /// The directory with the overrides in force.
    pub fn current_directory(&mut self) -> Arc<Snapshot> {
        if self.delivery.directories.entries.is_empty() {
            self.delivery.directories.entries = self.directory_entries();
        }
        let unix_ms = self.cx.now.unix_ms;
        let mut entries = self.delivery.directories.entries.clone();
        for (id, set) in self.overrides.of_nodes() {
            if let Ok(at) = entries.binary_search_by(|it| it.id().cmp(id.as_str())) {
                entries[at] = entries[at].with(|it| apply_override(it, set, unix_ms));
            }
        }
        let mut known = self.nodes.membership().known();
        let lacks_edges = known.any(|(id, it)| {
            it.info.role == Role::Edge
                && self.nodes.get(id).is_none()
                && self.nodes.is_away(self.cx, it)
        });
        let rest = control::Directory {
            // A store that has lost changes may not know all edges.
            is_subset: lacks_edges || self.store.store_state().is_unaccepted,
            revoked: self.nodes.membership().to_control(),
            controllers: self.nodes.membership().controllers(unix_ms),
            ticket_keys: self.delivery.ticket_keys(),
            backbone_version: self.versions.record().version.to_wire(),
            ..control::Directory::default()
        };
        Arc::new(Snapshot::new(entries, rest))
    }

    /// The current directory, which is kept for nodes that reconnect with it.
    pub fn keep_directory(&mut self) -> Arc<Snapshot> {
        let directory = self.current_directory();
        let recent = &mut self.delivery.directories.recent;
        recent.retain(|it| it.digest() != directory.digest());
        if recent.len() == KEPT {
            recent.pop_front();
        }
        recent.push_back(directory.clone());
        directory
    }

    /// Whether the directory that nodes were sent last has all relays. In a small backbone it is sent anyway.
    pub(super) fn are_relays_known(&self) -> bool {
        let sent = self
            .delivery
            .directories
            .recent
            .back()
            .filter(|_| self.delivery.is_large);
        sent.is_some_and(|sent| {
            self.nodes
                .relays_by_region()
                .values()
                .flatten()
                .all(|it| sent.contains(it))
        })
    }

    /// Sends the directory to all nodes, and their pace if it has changed.
    pub fn push_directory(&mut self) {
        self.delivery.directory_due = None;
        let directory = self.keep_directory();
        let [of_relays, of_edges] = [Role::Relay, Role::Edge].map(|role| self.nodes.pace(role));
        for (&conn, id) in self.nodes.conns() {
            self.push_directory_to(id, &directory);
            if let Some((node, recipient)) =
                self.nodes.get(id).zip(self.delivery.recipients.get_mut(id))
            {
                let pace = if node.is_relay() { of_relays } else { of_edges };
                if std::mem::replace(&mut recipient.pace, pace) != pace {
                    self.cx.push(conn, to_node::Message::Pace(pace.into()));
                }
            }
        }
    }

    /// Sends a node the [`first_directory`](Self::first_directory), or its subset.
    pub fn push_first_directory(&mut self, id: &NodeId) {
        let whole = self.first_directory();
        self.push_directory_to(id, &whole);
    }
}

/// Adds an override to its node's entry in a directory that is sent at `unix_ms`.
fn apply_override(entry: &mut control::Node, set: &Override, unix_ms: u64) {
    match set.kind {
        OverrideKind::Drain { deadline_ms } => {
            let left = deadline_ms.saturating_sub(unix_ms);
            entry.draining = true;
            entry.drain_left_ms = u32::try_from(left).unwrap_or(u32::MAX);
        }
        OverrideKind::Cordon => entry.cordoned = true,
        OverrideKind::CostAdded { .. }
        | OverrideKind::CostFactor { .. }
        | OverrideKind::Price { .. }
        | OverrideKind::Pin { .. } => {}
    }
}
