//! Writes each node's lease and resources to the store, one call at a time.

use longspan_proto::ids::NodeId;
use longspan_store::{Error, LeaseId, MAX_OPERATIONS, Write};

use super::{Node, Nodes};
use crate::state::{CallId, NodesMut, StoreCall, StoreReply, calls::Purpose, key::Key, resource};

/// What follows the store's reply to a node's call.
pub(crate) enum NextSync {
    /// The call has failed, or was not awaited.
    Stop,
    Continue,
    /// The lease has to be created again.
    LeaseLost,
}

impl Nodes {
    /// The node, if it waits for this call. It does not any more.
    fn finish_call(&mut self, id: &NodeId, lease: LeaseId, call: CallId) -> Option<&mut Node> {
        let node = self.by_id.get_mut(id)?;
        if node.lease != lease || node.pending_call != Some(call) {
            return None;
        }
        node.pending_call = None;
        Some(node)
    }

    pub fn lease_created(
        &mut self,
        id: &NodeId,
        lease: LeaseId,
        call: CallId,
        result: Result<StoreReply, Error>,
    ) -> NextSync {
        let Some(node) = self.finish_call(id, lease, call) else {
            return NextSync::Stop;
        };
        // It exists already if the answer to an earlier call was lost.
        if !matches!(result, Ok(_) | Err(Error::LeaseExists(_))) {
            return NextSync::Stop;
        }
        node.has_lease = true;
        node.renew_lease |= result.is_err();
        node.dirty = node.resource_keys();
        NextSync::Continue
    }

    pub fn lease_renewed(
        &mut self,
        id: &NodeId,
        lease: LeaseId,
        call: CallId,
        result: Result<StoreReply, Error>,
    ) -> NextSync {
        let Some(node) = self.finish_call(id, lease, call) else {
            return NextSync::Stop;
        };
        match result {
            Ok(_) => node.renew_lease = false,
            Err(Error::LeaseNotFound(_)) => return NextSync::LeaseLost,
            Err(_) => return NextSync::Stop,
        }
        NextSync::Continue
    }

    pub fn node_synced(
        &mut self,
        id: &NodeId,
        call: CallId,
        result: Result<StoreReply, Error>,
    ) -> NextSync {
        let lease = self.by_id.get(id).map_or(0, |node| node.lease);
        let is_awaited = self.finish_call(id, lease, call).is_some();
        match result {
            Ok(StoreReply::Committed(_)) if is_awaited => NextSync::Continue,
            Err(Error::LeaseNotFound(_)) if is_awaited => NextSync::LeaseLost,
            // Where another controller leads, the driver notices it by the election. Where the store was
            // lost, all resources are compared again when it is back.
            _ => NextSync::Stop,
        }
    }

    /// A resource of a connected node was deleted, and is to be written again. Its own ends only with its lease.
    pub fn resource_deleted(&mut self, id: &NodeId, key: Key) {
        if let Some(node) = self.by_id.get_mut(id) {
            node.has_lease &= !matches!(key, Key::Node(_));
            node.dirty.insert(key);
        }
    }

    /// All resources of connected nodes are to be compared with the store. Returns those nodes.
    pub fn mark_all_dirty(&mut self) -> Vec<NodeId> {
        let mut connected = Vec::new();
        for (id, node) in &mut self.by_id {
            if node.conn.is_some() {
                node.renew_lease = true;
                node.dirty = node.resource_keys();
                connected.push(id.clone());
            }
        }
        connected
    }

    /// The store will not answer the calls that are under way.
    pub fn forget_calls(&mut self) {
        for node in self.by_id.values_mut() {
            node.pending_call = None;
        }
    }
}

impl NodesMut<'_> {
    /// Makes the node's next call on the store, unless one is under way: creates its lease, renews it, then writes its
    /// resources. Returns whether none of that is left to do.
    pub fn next_sync_call(&mut self, id: &NodeId) -> bool {
        if !self.store.is_up() || self.store.election() == 0 {
            return false;
        }
        let Some(node) = self.nodes.by_id.get(id) else {
            return false;
        };
        if node.pending_call.is_some() {
            return false;
        }
        let lease = node.lease;
        let (purpose, call) = if !node.has_lease {
            let ttl = node.lease_ttl(self.cx.limits.lease_ttl);
            let call = StoreCall::Grant(lease, ttl);
            (Purpose::CreateLease(id.clone(), lease), call)
        } else if node.renew_lease {
            let call = StoreCall::KeepAlive(lease);
            (Purpose::RenewLease(id.clone(), lease), call)
        } else {
            let (writes, compared) = self.differing_resources(id);
            let Some(node) = self.nodes.by_id.get_mut(id) else {
                return false;
            };
            for key in compared {
                node.dirty.remove(&key);
            }
            if writes.is_empty() {
                return true;
            }
            let call = StoreCall::Commit(self.store.fenced(Vec::new(), writes.clone()));
            (Purpose::SyncNode(id.clone(), writes), call)
        };
        let call = self.cx.call(purpose, call);
        if let Some(node) = self.nodes.by_id.get_mut(id) {
            node.pending_call = Some(call);
        }
        false
    }

    /// Compares dirty resources with the store: the writes that differ, as many as fit into one commit,
    /// and the keys that were compared.
    fn differing_resources(&self, id: &NodeId) -> (Vec<Write>, Vec<Key>) {
        let (mut writes, mut compared) = (Vec::new(), Vec::new());
        let Some(node) = self.nodes.by_id.get(id) else {
            return (writes, compared);
        };
        for key in &node.dirty {
            // One operation is left for the election resource.
            if writes.len() == MAX_OPERATIONS - 1 {
                break;
            }
            compared.push(key.clone());
            let stored = self.store.mirror().get(key);
            match self.expected_value(node, key) {
                Some(value) => {
                    // What is known of a node outlives its lease.
                    let lease = (!matches!(key, Key::Known(_))).then_some(node.lease);
                    let is_same = stored.is_some_and(|s| *s.value == *value && s.lease == lease);
                    if !is_same {
                        let key = key.to_string();
                        writes.push(Write::Put { key, value, lease });
                    }
                }
                None if stored.is_some() => writes.push(Write::Delete(key.to_string())),
                None => {}
            }
        }
        (writes, compared)
    }

    /// The value that a node's resource should have; none: it should not exist.
    fn expected_value(&self, node: &Node, key: &Key) -> Option<String> {
        match key {
            Key::Node(_) => Some(longspan_store::encode(&node.info)),
            Key::Known(_) => Some(longspan_store::encode(&resource::KnownNode {
                rooms: Vec::new(),
                info: resource::Node {
                    attached: Vec::new(),
                    ..node.info.clone()
                },
                down_ms: None,
                has_handed_over: self.nodes.has_handed_over(&node.info.id),
            })),
            Key::Edge(name, edge) => {
                let since_ms = self.rooms.get(name)?.edges.get(edge)?.since_ms;
                let serves = node.rooms.contains(name);
                serves.then(|| longspan_store::encode(&resource::Edge { since_ms }))
            }
            _ => None,
        }
    }

    /// A node's lease has ended. Returns it, and the keys of the resources that it may have held.
    pub fn lose_lease(&mut self, id: &NodeId) -> Option<(LeaseId, Vec<Key>)> {
        let node = self.nodes.by_id.get_mut(id)?;
        node.has_lease = false;
        let own = node.resource_keys();
        let before = std::mem::replace(&mut node.dirty, own);
        let streams = self.rooms.held_by(id).into_iter();
        let streams = streams.map(|(room, stream)| Key::Stream(room, stream));
        let keys = node.dirty.iter().cloned().chain(before).chain(streams);
        Some((node.lease, keys.collect()))
    }
}
