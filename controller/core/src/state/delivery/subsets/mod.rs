//! In a large backbone an edge gets only the nodes and the routes that it needs (docs/decisions/large-backbones.md).
//!
//! Its *peers* are the nodes that its rooms name. It gets their entries and the paths to them before the state of such a room.

pub(super) mod index;

use std::{collections::BTreeSet, sync::Arc};

use longspan_proto::{
    directory::Snapshot,
    ids::{NodeId, RoomName},
};

use super::Delivery;
use crate::state::{DeliveryMut, Output, nodes::Node};

/// An edge with more peers, as in a broadcast, gets the whole directory and the paths to all relays.
const MOST_PEERS: usize = 256;
/// Subsets that are pruned between two inputs. All at once would hold up the leader for a third of a second.
const PRUNED_AT_ONCE: usize = 16;

/// What an edge needs, and was sent.
#[derive(Debug, Default)]
pub(crate) struct Subset {
    /// At most one more than [`MOST_PEERS`].
    peers: BTreeSet<NodeId>,
    /// None: it has not been sent a subset on this connection.
    pub directory: Option<Arc<Snapshot>>,
}

impl Delivery {
    pub fn gets_subsets(&self, node: &Node) -> bool {
        self.is_large && !node.is_relay()
    }

    /// The nodes that an edge was sent; none: it has not been sent a subset on this connection.
    pub fn subset_of(&self, id: &NodeId) -> Option<&Arc<Snapshot>> {
        self.recipients.get(id)?.subset.directory.as_ref()
    }

    pub fn is_pruning(&self) -> bool {
        !self.unpruned.is_empty()
    }
}

impl DeliveryMut<'_> {
    /// Adds the nodes that a room names: its edges, the origins of its streams, and the members of its groups.
    fn add_peers(&self, peers: &mut BTreeSet<NodeId>, name: &RoomName) {
        let Some(room) = self.rooms.get(name) else {
            return;
        };
        let origins = room.streams.values().map(|it| &it.resource.origin);
        let groups = room
            .group
            .into_iter()
            .chain(room.moving.as_ref().map(|it| it.to));
        let groups = groups.filter_map(|id| self.groups.resource(id));
        let members = groups.flat_map(|group| group.all()).map(|it| &it.node);
        for node in room.edges.keys().chain(origins).chain(members) {
            if peers.len() > MOST_PEERS {
                return;
            }
            if !peers.contains(node) {
                peers.insert(node.clone());
            }
        }
    }

    /// Takes an edge's peers from all its rooms, which drops those of rooms that it has left. Returns whether they changed.
    fn reset_peers(&mut self, id: &NodeId) -> bool {
        let mut peers = BTreeSet::new();
        let node = self
            .nodes
            .get(id)
            .filter(|node| self.delivery.gets_subsets(node));
        for room in node.iter().flat_map(|node| &node.rooms) {
            self.add_peers(&mut peers, room);
        }
        let subset = self
            .delivery
            .recipients
            .get_mut(id)
            .map(|node| &mut node.subset);
        subset.is_some_and(|it| std::mem::replace(&mut it.peers, peers) != it.peers)
    }

    /// Drops what the next edges no longer need.
    pub fn prune_subsets(&mut self) {
        let rest = self.delivery.unpruned.len().saturating_sub(PRUNED_AT_ONCE);
        for edge in self.delivery.unpruned.split_off(rest) {
            if self.reset_peers(&edge) {
                self.directory_changed();
            }
        }
    }

    /// Sends an edge what it lacks for a room.
    pub(super) fn prepare_for_room(&mut self, id: &NodeId, room: &RoomName) {
        let node = self
            .delivery
            .recipients
            .get_mut(id)
            .filter(|_| self.delivery.is_large);
        let Some(node) = node.filter(|it| it.subset.directory.is_some()) else {
            return;
        };
        let mut peers = std::mem::take(&mut node.subset.peers);
        let known = peers.len();
        self.add_peers(&mut peers, room);
        let has_grown = peers.len() > known;
        if let Some(node) = self.delivery.recipients.get_mut(id) {
            node.subset.peers = peers;
        }
        if has_grown {
            self.push_first_directory(id);
        }
    }

    /// Sends a node the directory or its subset, and then the paths to the relays that it has come to need.
    pub(super) fn push_directory_to(&mut self, id: &NodeId, whole: &Arc<Snapshot>) {
        let Some((node, conn)) = self.nodes.get(id).and_then(|it| Some((it, it.conn?))) else {
            return;
        };
        if !self.delivery.gets_subsets(node) {
            return self.cx.output(Output::Directory(conn, whole.clone()));
        }
        if self.delivery.subset_of(id).is_none() {
            self.reset_peers(id);
        }
        let index = self.delivery.directories.index_of(whole);
        let Some(recipient) = self.delivery.recipients.get_mut(id) else {
            return;
        };
        let load = node.status.as_ref().and_then(|it| it.load.as_ref());
        let steers_afar = load.is_some_and(|it| it.steers_afar) && !node.is_tenant_edge();
        let Subset { peers, directory } = &mut recipient.subset;
        let has_many_peers = peers.len() > MOST_PEERS;
        let subset = if has_many_peers || steers_afar {
            index.whole.clone()
        } else {
            let places = index.subset(&node.info, peers);
            let same = directory.clone().filter(|it| it.is_subset(whole, &places));
            same.unwrap_or_else(|| whole.subset(&places).into())
        };
        let destinations = match has_many_peers {
            true => index.all_relays(),
            false => index.destinations(&node.info, peers),
        };
        if directory
            .replace(subset.clone())
            .is_none_or(|it| it.digest() != subset.digest())
        {
            self.cx.output(Output::Directory(conn, subset));
        }
        if recipient.table.destinations.as_deref() != Some(&destinations) {
            recipient.table.destinations = Some(destinations.into());
            if !self.push_derived_table(id) {
                self.router.push_to(self.cx.now.time, id);
            }
        }
    }

    /// All subsets are to be pruned.
    pub fn begin_pruning(&mut self) {
        if self.delivery.is_large {
            self.delivery.unpruned = self.nodes.edges();
        }
    }
}
