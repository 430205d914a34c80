//! A copy of the store's resources, and what they say about nodes and rooms.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::ids::{NodeId, RoomName, Stream};

use super::{
    Event, Node, Now, PublishedStream, Room, RoomEdge, State, StoreCall, calls::Purpose, key::Key,
    resource,
};
use longspan_store::{self as store, Batch, Entry, LeaseId, Revision, Snapshot, Write, decode};

/// How often idle rooms and expired nodes are looked for.
pub(super) const SWEEP_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);

/// A resource as the store had it last.
#[derive(Debug, Clone)]
pub(super) struct StoredValue {
    pub revision: Revision,
    pub lease: Option<LeaseId>,
    pub value: Arc<str>,
}

impl From<&Entry> for StoredValue {
    fn from(entry: &Entry) -> StoredValue {
        StoredValue {
            revision: entry.revision,
            lease: entry.lease,
            value: entry.value.clone(),
        }
    }
}

/// Sets or removes an entry of a map of decoded resources. Returns whether that changed it.
pub(super) fn set_entry<K: Ord, V: PartialEq>(
    map: &mut BTreeMap<K, V>,
    key: K,
    value: Option<V>,
) -> bool {
    let is_changed = map.get(&key) != value.as_ref();
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    is_changed
}

impl State {
    /// This controller was elected, or the store is back: all resources were read again.
    pub(super) fn leading(
        &mut self,
        now: Now,
        election: Revision,
        era: u16,
        last_audit: u64,
        snapshot: Snapshot,
    ) {
        let is_first = self.election == 0;
        self.election = election;
        self.era = self.era.max(era);
        // The store was emptied or restored from a backup.
        let has_lost =
            self.loss.store_read(era, last_audit) || snapshot.revision < self.read_revision;
        self.read_revision = snapshot.revision;
        self.observe_revision(snapshot.revision);
        self.store_up = true;
        self.sweep_due = now.time + SWEEP_INTERVAL;
        self.abandon_calls(now);
        for node in self.nodes.values_mut() {
            node.pending_call = None;
        }
        for room in self.rooms.values_mut() {
            room.commit_pending = false;
            room.deleting = false;
        }
        let before = std::mem::take(&mut self.mirror);
        self.membership.clear();
        for entry in &snapshot.entries {
            if let Some(key) = Key::parse(&entry.key) {
                self.mirror_put(key, entry.into());
            }
        }
        if has_lost {
            self.keep_safeguards(&before);
            self.notice_loss(self.era);
        } else {
            // Repeats an attempt that failed because the store was unavailable.
            self.raise_era();
        }
        self.event(Event::Leading {
            election,
            era: self.era,
        });
        self.read_overrides(now);
        self.read_policies(now);
        // The platform's resources that were deleted while the store was lost.
        for key in before.into_keys() {
            if !self.mirror.contains_key(&key)
                && !self.loss.kept.contains_key(&key)
                && let Key::Platform(key) = key
            {
                self.platform_stored(now, key, None);
            }
        }
        self.revoke_stale_leases();
        self.apply_all(now);
        self.record_loss();
        self.push_store_state();
        self.resume_user_keys();
        self.resume_moves(now);
        if is_first {
            self.begin_grace(now);
        }
        self.compare_groups(now);
        self.remove_expired(now);
        self.sync_all();
        self.resume_claims();
        self.place_rooms(now);
        self.membership_changed(now);
        // Most likely the last leader has sent the same.
        self.keep_directory();
        // Nodes get a new version even if no path has changed: it shows them that somebody leads.
        self.router.push_all(now.time);
    }

    fn observe_revision(&mut self, revision: Revision) {
        // While the store is lost, resources are read again, maybe of an older revision.
        if self.store_up {
            self.read_revision = self.read_revision.max(revision);
        }
        self.revision = self.revision.max(revision);
    }

    fn mirror_put(&mut self, key: Key, stored: StoredValue) {
        if let Key::Known(id) = &key {
            let known = decode(&stored.value);
            self.unheard
                .known_stored(id, known.as_ref(), self.now.unix_ms);
            self.membership.known_stored(id.clone(), known);
        }
        // There is a generation for every stream of the last hours, so they are read when needed.
        if !matches!(key, Key::Generation(..)) {
            self.mirror.insert(key, stored);
        }
    }

    /// Ends the leases of earlier runs of nodes that are connected as a new run.
    fn revoke_stale_leases(&mut self) {
        let stale = |node: &Node| {
            let stored = self.mirror.get(&Key::Node(node.info.id.clone()))?;
            let lease = stored.lease?;
            (node.conn.is_some() && lease != node.lease).then_some(lease)
        };
        let leases: Vec<LeaseId> = self.nodes.values().filter_map(stale).collect();
        for lease in leases {
            self.mirror.retain(|_, stored| stored.lease != Some(lease));
            self.call(Purpose::RevokeStale, StoreCall::Revoke(lease));
        }
    }

    fn apply_all(&mut self, now: Now) {
        let resources: Vec<(Key, StoredValue)> = self
            .resources_in_force()
            .map(|(key, stored)| (key.clone(), stored.clone()))
            .collect();
        for (key, stored) in resources {
            self.apply_put(now, key, &stored);
        }
    }

    /// Applies a resource that was written. Resources that this program cannot read are ignored.
    pub(super) fn apply_put(&mut self, now: Now, key: Key, stored: &StoredValue) {
        let value = &*stored.value;
        match (key, stored.lease) {
            (Key::Node(id), Some(lease)) => {
                if let Some(info) = decode::<resource::Node>(value)
                    && !self.nodes.contains_key(&id)
                {
                    let mut node = Node::new(info, lease, now.time);
                    node.has_lease = true;
                    self.nodes.insert(id.clone(), node);
                    self.node_changed(now, &id);
                }
            }
            (Key::Override(target), _) => {
                if let Some(set) = decode(value) {
                    self.override_stored(now, target, Some(set));
                }
            }
            (Key::Controller(id), _) => {
                self.membership.controller_stored(id, decode(value));
                self.directory_changed(now);
            }
            (Key::Revoked(id), _) => {
                if let Some(revocation) = decode(value) {
                    self.revocation_stored(now, id, Some(revocation));
                }
            }
            (Key::Room(name), _) => {
                if let Some(room) = decode(value) {
                    self.room_stored(name, room);
                    self.push_policies_soon(now);
                }
            }
            (Key::Policy(name), _) => {
                if let Some(policy) = decode(value) {
                    self.policy_stored(now, name, Some(policy));
                }
            }
            (Key::Platform(key), _) => self.platform_stored(now, key, Some(value)),
            (Key::Class(number), _) => {
                if let Some(class) = decode(value) {
                    self.class_stored(now, number, &class);
                }
            }
            (Key::Group(id), _) => {
                if let Some(group) = decode(value) {
                    self.group_stored(now, id, group);
                }
            }
            (Key::Stream(name, stream), Some(lease)) => {
                if let Some(resource) = decode(value) {
                    self.stream_stored(&name, &stream, resource, lease);
                }
            }
            (Key::Edge(name, edge), Some(_)) => {
                if let Some(resource) = decode(value) {
                    self.edge_stored(name, edge, &resource);
                }
            }
            _ => {}
        }
    }

    fn stream_stored(
        &mut self,
        name: &RoomName,
        stream: &Stream,
        resource: resource::Stream,
        session: LeaseId,
    ) {
        if self.claims.is_uncertain(name, stream, resource.generation) {
            self.delete_stream_resource(name, stream);
            return;
        }
        let known = self.rooms.get(name).and_then(|r| r.streams.get(stream));
        if known.is_none_or(|known| known.resource.generation < resource.generation) {
            self.set_stream(name, stream, PublishedStream { resource, session });
            self.notify_room(name);
        }
    }

    fn edge_stored(&mut self, name: RoomName, edge: NodeId, resource: &resource::Edge) {
        let room = self.rooms.entry(name.clone()).or_default();
        let serving = RoomEdge {
            since_ms: resource.since_ms,
            ..RoomEdge::default()
        };
        if room.edges.is_empty() || resource.since_ms < room.used_since_ms {
            room.used_since_ms = resource.since_ms;
        }
        // A new leader learns the room's counts only when the edge has reconnected.
        room.is_occupied |= !room.edges.contains_key(&edge);
        room.edges.entry(edge.clone()).or_insert(serving);
        if let Some(node) = self.nodes.get_mut(&edge) {
            node.rooms.insert(name);
        }
    }

    /// Applies changes that the watch reports or that this controller has committed.
    pub(super) fn store_changed(&mut self, now: Now, batch: Batch) {
        self.observe_revision(batch.revision);
        for event in batch.events {
            self.follow_audit_log(&event);
            match event {
                store::Event::Put(entry) => {
                    let Some(key) = Key::parse(&entry.key) else {
                        continue;
                    };
                    let known = self.mirror.get(&key);
                    if known.is_some_and(|known| known.revision >= entry.revision) {
                        continue;
                    }
                    let stored = StoredValue::from(&entry);
                    self.mirror_put(key.clone(), stored.clone());
                    let stored = self.loss.replace_kept(&key, stored);
                    self.apply_put(now, key, &stored);
                }
                store::Event::Delete(key) => {
                    let Some(key) = Key::parse(&key) else {
                        continue;
                    };
                    let known = self.mirror.get(&key);
                    if known.is_some_and(|known| known.revision > batch.revision) {
                        continue;
                    }
                    let deleted = self.mirror.remove(&key);
                    self.loss.kept.remove(&key);
                    self.apply_delete(now, key, deleted.and_then(|deleted| deleted.lease));
                }
            }
        }
    }

    /// Applies the deletion of a resource that `lease` held. If its node is still connected, the resource is
    /// written again.
    pub(super) fn apply_delete(&mut self, now: Now, key: Key, lease: Option<LeaseId>) {
        match key {
            Key::Node(id) => {
                let Some(node) = self.nodes.get_mut(&id) else {
                    return;
                };
                if node.conn.is_none() && lease.is_none_or(|lease| lease == node.lease) {
                    self.grace.lease_ended(&id);
                    self.node_expired(now, &id);
                } else if lease == Some(node.lease) {
                    node.has_lease = false;
                    node.dirty.insert(Key::Node(id.clone()));
                    self.sync(&id);
                }
            }
            Key::Edge(name, edge) => {
                if let Some(node) = self.nodes.get_mut(&edge)
                    && node.rooms.contains(&name)
                    && node.conn.is_some()
                {
                    node.dirty.insert(Key::Edge(name, edge.clone()));
                    self.sync(&edge);
                } else {
                    self.node_left_room(now, &name, &edge);
                }
            }
            Key::Stream(name, stream) => {
                let room = self.rooms.get(&name);
                let Some(published) = room.and_then(|r| r.streams.get(&stream)) else {
                    return;
                };
                let (origin, session) = (published.resource.origin.clone(), published.session);
                if lease.is_some_and(|lease| lease != session) {
                    return;
                }
                let node = self.nodes.get(&origin);
                if node.is_some_and(|n| n.conn.is_some() && n.lease == session) {
                    self.sync(&origin);
                } else {
                    self.stream_ended(now, &name, &stream);
                }
            }
            Key::Controller(id) => {
                self.membership.controller_stored(id, None);
                self.directory_changed(now);
            }
            Key::Known(id) => {
                self.unheard.forget(&id);
                self.membership.known_stored(id, None);
            }
            Key::Revoked(id) => self.revocation_stored(now, id, None),
            Key::Override(target) => self.override_stored(now, target, None),
            Key::Policy(name) => self.policy_stored(now, name, None),
            Key::Platform(key) => self.platform_stored(now, key, None),
            Key::Group(id) => self.group_resource_deleted(now, id),
            Key::Class(number) => self.class_deleted(now, number),
            Key::Member(_)
            | Key::Room(_)
            | Key::Generation(..)
            | Key::LastGroup
            | Key::Election => {}
        }
    }

    /// Removes nodes that have neither a session nor a resource: their leases ended while the store was lost
    /// or nobody led. Then removes edges and streams of unknown nodes.
    pub(super) fn remove_expired(&mut self, now: Now) {
        let has_expired = |node: &&Node| {
            node.conn.is_none()
                && !self.mirror.contains_key(&Key::Node(node.info.id.clone()))
                && now.time.saturating_since(node.last_seen)
                    >= node.lease_ttl(self.limits.lease_ttl)
        };
        let expired: Vec<NodeId> = self
            .nodes
            .values()
            .filter(has_expired)
            .map(|node| node.info.id.clone())
            .collect();
        for id in expired {
            self.remove_node(now, &id);
        }
        let names: Vec<RoomName> = self.rooms.keys().cloned().collect();
        for name in names {
            let Some(room) = self.rooms.get(&name) else {
                continue;
            };
            let (edges, streams) = self.orphans(&name, room);
            for edge in edges {
                self.node_left_room(now, &name, &edge);
            }
            for stream in streams {
                self.stream_ended(now, &name, &stream);
            }
        }
    }

    /// Edges and streams of a room that have no resource, and whose nodes are unknown.
    fn orphans(&self, name: &RoomName, room: &Room) -> (Vec<NodeId>, Vec<Stream>) {
        let edges = room.edges.keys().filter(|edge| {
            let key = Key::Edge(name.clone(), (*edge).clone());
            !self.nodes.contains_key(*edge) && !self.mirror.contains_key(&key)
        });
        let streams = room.streams.iter().filter(|(stream, published)| {
            let key = Key::Stream(name.clone(), (*stream).clone());
            let origin = self.nodes.get(&published.resource.origin);
            origin.is_none_or(|n| n.lease != published.session) && !self.mirror.contains_key(&key)
        });
        let streams = streams.map(|(stream, _)| stream.clone());
        (edges.cloned().collect(), streams.collect())
    }

    /// Compares all resources of connected nodes with the store.
    fn sync_all(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().cloned().collect();
        for id in ids {
            let Some(node) = self.nodes.get_mut(&id) else {
                continue;
            };
            if node.conn.is_none() {
                continue;
            }
            node.renew_lease = true;
            node.dirty = node.resource_keys();
            self.sync(&id);
        }
    }

    /// Takes writes into the mirror that this controller has committed. What they say is known already.
    pub(super) fn mirror_writes(&mut self, writes: &[Write], revision: Revision) {
        self.observe_revision(revision);
        for write in writes {
            let Some(key) = Key::parse(write.key()) else {
                continue;
            };
            let known = self.mirror.get(&key);
            if known.is_some_and(|known| known.revision > revision) {
                continue;
            }
            match write {
                Write::Put { value, lease, .. } => {
                    let stored = StoredValue {
                        revision,
                        lease: *lease,
                        value: value.as_str().into(),
                    };
                    self.mirror_put(key, stored);
                }
                Write::Delete(_) => {
                    self.mirror.remove(&key);
                }
            }
        }
    }
}
