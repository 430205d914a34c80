//! Writes each node's lease and resources to the store, one call at a time.

use longspan_proto::ids::{NodeId, RoomName, Stream};

use super::{
    CallId, Node, Now, PublishedStream, State, StoreCall, StoreReply, calls::Purpose, key::Key,
    resource,
};
use longspan_store::{Compare, Entry, Error, LeaseId, MAX_OPERATIONS, Txn, Write};

impl State {
    /// Makes the node's next call on the store, unless one is under way: creates its lease, renews it,
    /// writes its resources, then restores its streams.
    pub(super) fn sync(&mut self, id: &NodeId) {
        if !self.store_up || self.election == 0 {
            return;
        }
        let Some(node) = self.nodes.get(id) else {
            return;
        };
        if node.pending_call.is_some() {
            return;
        }
        let lease = node.lease;
        let (purpose, call) = if !node.has_lease {
            let ttl = node.lease_ttl(self.limits.lease_ttl);
            let call = StoreCall::Grant(lease, ttl);
            (Purpose::CreateLease(id.clone(), lease), call)
        } else if node.renew_lease {
            let call = StoreCall::KeepAlive(lease);
            (Purpose::RenewLease(id.clone(), lease), call)
        } else {
            let (writes, compared) = self.differing_resources(id);
            let Some(node) = self.nodes.get_mut(id) else {
                return;
            };
            for key in compared {
                node.dirty.remove(&key);
            }
            if writes.is_empty() {
                self.restore_streams(id);
                return;
            }
            let call = StoreCall::Commit(self.fenced(Vec::new(), writes.clone()));
            (Purpose::SyncNode(id.clone(), writes), call)
        };
        let call = self.call(purpose, call);
        if let Some(node) = self.nodes.get_mut(id) {
            node.pending_call = Some(call);
        }
    }

    /// Compares dirty resources with the store: the writes that differ, as many as fit into one commit,
    /// and the keys that were compared.
    fn differing_resources(&self, id: &NodeId) -> (Vec<Write>, Vec<Key>) {
        let (mut writes, mut compared) = (Vec::new(), Vec::new());
        let Some(node) = self.nodes.get(id) else {
            return (writes, compared);
        };
        for key in &node.dirty {
            // One operation is left for the election resource.
            if writes.len() == MAX_OPERATIONS - 1 {
                break;
            }
            compared.push(key.clone());
            let stored = self.mirror.get(key);
            match self.expected_value(node, key) {
                Some(value) => {
                    // What is known of a node outlives its lease.
                    let lease = Some(node.lease).filter(|_| !matches!(key, Key::Known(_)));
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
            })),
            Key::Edge(name, edge) => {
                let since_ms = self.rooms.get(name)?.edges.get(edge)?.since_ms;
                let serves = node.rooms.contains(name);
                serves.then(|| longspan_store::encode(&resource::Edge { since_ms }))
            }
            _ => None,
        }
    }

    pub(super) fn lease_created(
        &mut self,
        id: &NodeId,
        lease: LeaseId,
        call: CallId,
        result: Result<StoreReply, Error>,
    ) {
        let Some(node) = self.finish_call(id, lease, call) else {
            return;
        };
        // It exists already if the answer to an earlier call was lost.
        if !matches!(result, Ok(_) | Err(Error::LeaseExists(_))) {
            return;
        }
        node.has_lease = true;
        node.renew_lease |= result.is_err();
        node.dirty = node.resource_keys();
        self.sync(id);
        self.resume_claims_of(id);
    }

    pub(super) fn lease_renewed(
        &mut self,
        id: &NodeId,
        lease: LeaseId,
        call: CallId,
        result: Result<StoreReply, Error>,
    ) {
        let Some(node) = self.finish_call(id, lease, call) else {
            return;
        };
        match result {
            Ok(_) => node.renew_lease = false,
            Err(Error::LeaseNotFound(_)) => self.lease_lost(id),
            Err(_) => return,
        }
        self.sync(id);
        self.resume_claims_of(id);
    }

    pub(super) fn node_synced(
        &mut self,
        id: &NodeId,
        call: CallId,
        writes: &[Write],
        result: Result<StoreReply, Error>,
    ) {
        let lease = self.nodes.get(id).map_or(0, |node| node.lease);
        let is_awaited = self.finish_call(id, lease, call).is_some();
        match result {
            Ok(StoreReply::Committed(revision)) => self.mirror_writes(writes, revision),
            Err(Error::LeaseNotFound(_)) if is_awaited => {
                self.lease_lost(id);
            }
            // Where another controller leads, the driver notices it by the election. Where the store was
            // lost, all resources are compared again when it is back.
            _ => return,
        }
        if is_awaited {
            self.sync(id);
        }
    }

    /// The node, if it waits for this call. It does not any more.
    fn finish_call(&mut self, id: &NodeId, lease: LeaseId, call: CallId) -> Option<&mut Node> {
        let node = self.nodes.get_mut(id)?;
        if node.lease != lease || node.pending_call != Some(call) {
            return None;
        }
        node.pending_call = None;
        Some(node)
    }

    /// The lease of a node that is still here has ended in the store, and its resources with it.
    pub(super) fn lease_lost(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get_mut(id) else {
            return;
        };
        node.has_lease = false;
        let own = node.resource_keys();
        let before = std::mem::replace(&mut node.dirty, own);
        let streams = self.claims.held_by(id).into_iter();
        let streams = streams.map(|(room, stream)| Key::Stream(room, stream));
        // The watch reports any others. A search of all resources would stall the leader when many leases end.
        for key in node.dirty.iter().cloned().chain(before).chain(streams) {
            if self
                .mirror
                .get(&key)
                .is_some_and(|it| it.lease == Some(node.lease))
            {
                self.mirror.remove(&key);
            }
        }
    }

    /// Writes again the resources of streams that a node publishes and the store has lost. Each keeps its
    /// generation; it fails if a later one was granted.
    fn restore_streams(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get(id) else {
            return;
        };
        let lease = node.lease;
        let mut lost = Vec::new();
        for (name, stream) in self.claims.held_by(id) {
            let key = Key::Stream(name.clone(), stream.clone());
            let is_free = !self.claims.is_busy(&name, &stream);
            if is_free && !self.mirror.contains_key(&key) {
                lost.push((name, stream));
            }
        }
        for (name, stream) in lost {
            let published = self.rooms.get(&name).and_then(|r| r.streams.get(&stream));
            if published.is_some_and(|published| published.session == lease) {
                let key = Key::Generation(name.clone(), stream.clone()).to_string();
                self.claims.occupy(&name, &stream);
                self.call(
                    Purpose::RestoreStream(name, stream, Vec::new()),
                    StoreCall::Read(key),
                );
            }
        }
    }

    /// The commit that restores a stream, given its last generation in the store. None: the stream has been replaced.
    fn restoration(&self, name: &RoomName, stream: &Stream, last: Option<&Entry>) -> Option<Txn> {
        let PublishedStream { resource, session } = self.rooms.get(name)?.streams.get(stream)?;
        let (generation, hls_base) = (resource.generation, resource.hls_base);
        let issued = longspan_store::encode(&resource::Issued {
            generation,
            hls_base,
        });
        let is_last = last.is_some_and(|last| *last.value == *issued);
        let key = Key::Generation(name.clone(), stream.clone()).to_string();
        let (unchanged, last) = self.last_issued(key.clone(), last, None).ok()?;
        // The claim is among the changes that the store has lost.
        let is_lost = generation.era() < self.era.max(self.wanted_era)
            && last.is_none_or(|last| last.generation < generation);
        let mut writes = Vec::from_iter(is_lost.then_some(Write::Put {
            key,
            value: issued,
            lease: None,
        }));
        let key = Key::Stream(name.clone(), stream.clone()).to_string();
        let compares = vec![unchanged, Compare::Absent(key.clone())];
        writes.push(Write::Put {
            key,
            value: longspan_store::encode(resource),
            lease: Some(*session),
        });
        (is_last || is_lost).then(|| self.fenced(compares, writes))
    }

    pub(super) fn stream_restored(
        &mut self,
        now: Now,
        name: RoomName,
        stream: Stream,
        writes: &[Write],
        result: Result<StoreReply, Error>,
    ) {
        match result {
            Ok(StoreReply::Entry(last)) => match self.restoration(&name, &stream, last.as_ref()) {
                Some(txn) => {
                    self.call(
                        Purpose::RestoreStream(name, stream, txn.writes.clone()),
                        StoreCall::Commit(txn),
                    );
                    return;
                }
                None => self.stream_ended(now, &name, &stream),
            },
            Ok(StoreReply::Committed(revision)) => {
                self.mirror_writes(writes, revision);
                self.notify_room(&name);
            }
            Err(Error::Conflict) => self.stream_ended(now, &name, &stream),
            _ => {}
        }
        self.next_claim(name, stream);
    }

    /// Deletes the resource of a stream that is no longer published.
    pub(super) fn delete_stream_resource(&mut self, name: &RoomName, stream: &Stream) {
        let key = Key::Stream(name.clone(), stream.clone());
        let Some(stored) = self.mirror.get(&key) else {
            return;
        };
        let Some(resource) = longspan_store::decode::<resource::Stream>(&stored.value) else {
            return;
        };
        let generation = resource.generation;
        if !self.store_up {
            self.claims
                .mark_uncertain(name.clone(), stream.clone(), generation);
            return;
        }
        self.claims.clear_uncertain(name, stream);
        let writes = vec![Write::Delete(key.to_string())];
        let txn = self.fenced(vec![self.unchanged(&key)], writes);
        let purpose = Purpose::DeleteStream(name.clone(), stream.clone(), generation);
        self.call(purpose, StoreCall::Commit(txn));
    }
}
