//! Inputs from the store: its snapshot, its changes, and its replies.

use std::collections::BTreeSet;

use longspan_proto::{control::SealedPart, ids::NodeId};
use longspan_store::{Batch, Error, LeaseId, Revision, Snapshot, decode};

use crate::state::{
    CallId, SWEEP_INTERVAL, State, StoreReply,
    calls::{Initiator, PendingChange, Purpose},
    key::Key,
    resource,
    store::{
        Changed, StoredValue,
        commit::{answer_change, committed_batch},
        loss::Record,
    },
};

impl State {
    /// This controller was elected, or the store is back: all resources were read again.
    pub(crate) fn leading(
        &mut self,
        election: Revision,
        era: u16,
        last_audit: u64,
        snapshot: Snapshot,
    ) {
        let is_first = self.store.election() == 0;
        let has_lost = self
            .store
            .reconnected(election, era, last_audit, snapshot.revision);
        self.sweep_due = self.cx.now.time + SWEEP_INTERVAL;
        self.abandon_calls();
        self.delivery.snapshots.mark_all(&self.cx);
        self.delivery.sealed.mark_all(&self.cx);
        let before = self.store_mut().replace_mirror(&snapshot, has_lost);
        if is_first {
            self.versions.first_read(&self.store);
        }
        self.nodes_mut().read_membership();
        self.delivery_mut().drop_doubtful_keys();
        self.overrides_mut().read_all();
        self.overrides_changed();
        let changed = self.policies_mut().read_all();
        self.delivery_mut().notify_rooms(changed);
        // The platform's resources that were deleted while the store was lost.
        for key in before {
            if !self.store.mirror().contains_key(&key)
                && !self.store.is_kept(&key)
                && let Key::Platform(key) = key
            {
                self.platform_stored(key, None);
            }
        }
        self.store_mut().revoke_stale_leases();
        let in_force = self.store.resources_in_force();
        let in_force = in_force.map(|(key, stored)| (key.clone(), stored.clone()));
        for (key, stored) in Vec::from_iter(in_force) {
            self.apply_put(key, &stored);
        }
        self.store_mut().record_loss();
        self.store_mut().push_store_state();
        self.delivery_mut().resume_user_keys();
        self.rooms.recount(&self.cx, &self.policies);
        self.rooms_mut().resume_moves();
        self.delivery_mut().push_moves();
        if is_first {
            self.grace.begin(&self.cx, &self.nodes);
        }
        self.groups_mut().compare_groups();
        self.remove_expired();
        for id in self.nodes.mark_all_dirty() {
            self.sync(&id);
        }
        self.claims_mut().refuse_interrupted();
        self.place_rooms();
        self.membership_changed();
        // Most likely the last leader has sent the same.
        self.delivery_mut().keep_directory();
        // Nodes get a new version even if no path has changed: it shows them that somebody leads.
        self.router.push_all(self.cx.now.time);
    }

    /// Ends all calls that were made before the store was lost. The snapshot that is read now shows
    /// what they did.
    fn abandon_calls(&mut self) {
        for purpose in self.cx.take_calls().into_values() {
            match purpose {
                Purpose::Change(change) => {
                    let lost =
                        Error::Unavailable("the connection was lost during the write".into());
                    self.change_committed(*change, Err(lost));
                }
                // The resource may still exist although nobody publishes the stream.
                Purpose::DeleteStream(room, stream, generation) => {
                    self.claims.mark_uncertain(room, stream, generation);
                }
                _ => {}
            }
        }
        self.nodes.forget_calls();
        self.rooms.forget_commits();
    }

    /// Applies changes that the watch reports or that this controller has committed.
    pub(crate) fn store_changed(&mut self, batch: Batch) {
        self.store.observe_revision(batch.revision);
        for event in batch.events {
            match self.store_mut().mirror_event(event, batch.revision) {
                Some(Changed::Put(key, stored)) => {
                    self.nodes_mut().read_known(&key);
                    self.apply_put(key, &stored);
                }
                Some(Changed::Deleted(key, lease)) => self.apply_delete(key, lease),
                None => {}
            }
        }
    }

    /// Applies a resource that was written. Resources that this program cannot read are ignored.
    fn apply_put(&mut self, key: Key, stored: &StoredValue) {
        self.delivery.mark_key(&self.cx, &key);
        let value = &*stored.value;
        match (key, stored.lease) {
            (Key::Node(id), Some(lease)) => {
                if let Some(info) = decode::<resource::Node>(value)
                    && !self.nodes.contains_key(&id)
                {
                    self.nodes_mut().stored(&id, info, lease);
                    self.delivery.reset_recipient(&id);
                    self.node_changed(&id);
                }
            }
            (Key::Override(target), _) => {
                if let Some(set) = decode(value) {
                    self.override_stored(target, Some(set));
                }
            }
            (Key::Controller(id), _) => {
                self.nodes.controller_stored(id, decode(value));
                self.delivery_mut().directory_changed();
            }
            (Key::Revoked(id), _) => {
                if let Some(revocation) = decode(value) {
                    self.revocation_stored(id, Some(revocation));
                }
            }
            (Key::Room(name), _) => {
                if let Some(room) = decode(value) {
                    self.rooms.stored(name, room);
                    self.policies_mut().push_soon();
                }
            }
            (Key::Policy(name), _) => {
                if let Some(policy) = decode(value) {
                    self.policy_stored(name, Some(policy));
                }
            }
            (Key::Member(id), _) => self.nodes.member_stored(id, decode(value)),
            (Key::Platform(key), _) => self.platform_stored(key, Some(value)),
            (Key::Class(number), _) => {
                if let Some(class) = decode::<resource::PolicyClass>(value) {
                    self.policies.class_stored(number);
                    if let Err(why) =
                        self.router
                            .set_class(self.cx.now.time, number, &class.policy())
                    {
                        tracing::warn!(%why, "invalid policy class in the store");
                    }
                }
            }
            (Key::Group(id), _) => {
                if let Some(group) = decode(value) {
                    self.groups_mut().stored(id, group);
                }
            }
            (Key::Stream(name, stream), Some(lease)) => {
                if let Some(resource) = decode(value) {
                    self.stream_stored(&name, &stream, resource, lease);
                }
            }
            (Key::Edge(name, edge), Some(_)) => {
                if let Some(resource) = decode(value) {
                    self.rooms.edge_stored(&name, &edge, &resource);
                    self.nodes.add_room(&edge, name);
                }
            }
            _ => {}
        }
    }

    /// Applies the deletion of a resource that `lease` held. If its node is still connected, the resource is
    /// written again.
    fn apply_delete(&mut self, key: Key, lease: Option<LeaseId>) {
        self.delivery.mark_key(&self.cx, &key);
        match key {
            Key::Node(id) => {
                let Some(node) = self.nodes.get(&id) else {
                    return;
                };
                if node.conn.is_none() && lease.is_none_or(|lease| lease == node.lease) {
                    self.grace.lease_ended(&id);
                    self.node_expired(&id);
                } else if lease == Some(node.lease) {
                    self.nodes.resource_deleted(&id, Key::Node(id.clone()));
                    self.sync(&id);
                }
            }
            Key::Edge(name, edge) => {
                if let Some(node) = self.nodes.get(&edge)
                    && node.rooms.contains(&name)
                    && node.conn.is_some()
                {
                    self.nodes
                        .resource_deleted(&edge, Key::Edge(name, edge.clone()));
                    self.sync(&edge);
                } else {
                    self.node_left_room(&name, &edge);
                }
            }
            Key::Stream(name, stream) => {
                let Some(published) = self.rooms.published(&name, &stream) else {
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
                    self.stream_ended(&name, &stream);
                }
            }
            Key::Controller(id) => {
                self.nodes.controller_stored(id, None);
                self.delivery_mut().directory_changed();
            }
            Key::Known(id) => {
                self.versions.forget(&id);
                self.nodes.known_deleted(id);
            }
            Key::Revoked(id) => self.revocation_stored(id, None),
            Key::Override(target) => self.override_stored(target, None),
            Key::Policy(name) => self.policy_stored(name, None),
            Key::Platform(key) => self.platform_stored(key, None),
            Key::Group(id) => self.groups_mut().group_resource_deleted(id),
            Key::Class(number) => {
                if self.policies_mut().class_deleted(number) {
                    self.router.remove_class(self.cx.now.time, number);
                }
            }
            Key::Member(id) => {
                self.versions.forget(&id);
                self.nodes.member_stored(id, None);
            }
            Key::Room(_) | Key::Generation(..) | Key::LastGroup | Key::Election => {}
        }
    }

    pub(crate) fn store_replied(&mut self, id: CallId, result: Result<StoreReply, Error>) {
        let Some(purpose) = self.cx.take_call(id) else {
            return;
        };
        if let Err(Error::Unavailable(why)) = &result {
            self.store_mut().lost(why.as_str().into());
        }
        match purpose {
            Purpose::CreateLease(node, lease) => {
                let next = self.nodes.lease_created(&node, lease, id, result);
                if self.continue_sync(&node, next) {
                    self.claims_mut().resume_at(&node);
                }
            }
            Purpose::RenewLease(node, lease) => {
                let next = self.nodes.lease_renewed(&node, lease, id, result);
                if self.continue_sync(&node, next) {
                    self.claims_mut().resume_at(&node);
                }
            }
            Purpose::RevokeStale => {}
            Purpose::SyncNode(node, writes) => {
                if let Ok(StoreReply::Committed(revision)) = result {
                    for key in self.store.mirror_writes(&writes, revision) {
                        self.nodes_mut().read_known(&key);
                    }
                }
                let next = self.nodes.node_synced(&node, id, result);
                self.continue_sync(&node, next);
            }
            Purpose::Claim(room, stream) => self.claim_step((room, stream), result),
            Purpose::DeleteStream(room, stream, generation) => match result {
                Ok(_) => self.store.forget(Key::Stream(room, stream)),
                // A conflict may also mean that this controller's election has expired, and that the resource remains.
                Err(Error::Conflict) if !self.is_left_over(&room, &stream, generation) => {}
                Err(_) => self.claims.mark_uncertain(room, stream, generation),
            },
            Purpose::RestoreStream(room, stream, writes) => {
                self.stream_restored(room, stream, &writes, result);
            }
            Purpose::Change(change) => self.change_committed(*change, result),
        }
    }

    /// The store has answered a change, or was lost before it did.
    fn change_committed(&mut self, change: PendingChange, result: Result<StoreReply, Error>) {
        let result = match result {
            Ok(StoreReply::Committed(revision)) => {
                self.store_changed(committed_batch(change.writes, revision));
                if let Some(event) = change.event {
                    self.cx.event(event);
                }
                Ok(())
            }
            Ok(_) => return,
            Err(why) => Err(why),
        };
        match change.initiator {
            Initiator::Override(target) => self.overrides_mut().deleted(target, result),
            Initiator::Membership(node, request) => {
                self.membership_committed(&node, request, result);
            }
            // There may be more. After a failure the next sweep tries again.
            Initiator::DownNodes if result.is_ok() => self.nodes_mut().record_down(),
            Initiator::LostMembers if result.is_ok() => self.store_mut().restore_members(),
            Initiator::Recovery(Some(id)) => {
                self.cx
                    .output(answer_change(id, result, "it", "was recovered"));
            }
            Initiator::Recovery(None)
            | Initiator::DownNodes
            | Initiator::LostMembers
            | Initiator::UnusedClass
            | Initiator::Expiry => {}
            Initiator::Move(room, started) => self.move_committed(&room, started, result),
            Initiator::Placement { room, attempt } => {
                self.placement_committed(&room, attempt, result);
            }
            Initiator::IdleRoom(room) => {
                self.delivery.snapshots.mark_room(&self.cx, &room);
                if self.rooms.idle_room_deleted(&room, result) {
                    self.place_room(&room);
                }
            }
            Initiator::Groups(ids, change) => {
                if self.groups_mut().committed(&ids, change, result) {
                    self.place_rooms();
                }
            }
        }
    }

    pub(crate) fn era_raised(&mut self, era: u16) {
        if self.store_mut().enter_era(era) {
            self.router.push_all(self.cx.now.time);
            // Nodes may have ignored what they were sent under the old era.
            self.push_rooms_again();
        }
    }

    pub(super) fn loss_stored(&mut self, stored: Option<Record>) {
        let Some(released) = self.store.take_loss_record(stored) else {
            return;
        };
        self.apply_in_force(released.into_iter().collect());
        self.push_rooms_again();
        self.groups_mut().check_soon();
        self.delivery_mut().push_user_keys();
    }

    /// A relay has returned what it keeps for a leader whose store has lost changes.
    pub(super) fn parts_returned(&mut self, relay: &NodeId, parts: &[SealedPart]) {
        let opened = Vec::from_iter(
            parts
                .iter()
                .filter_map(|part| self.delivery.sealed.open(part)),
        );
        if opened.len() < parts.len() {
            tracing::warn!(%relay, "ignoring returned restrictions that were not sealed with this controller's secrets");
        }
        let changed = opened
            .into_iter()
            .flat_map(|part| self.store.keep_returned(part));
        let changed = changed.collect();
        self.apply_in_force(changed);
    }

    fn apply_in_force(&mut self, keys: BTreeSet<Key>) {
        for key in keys {
            match self.store.in_force(&key).cloned() {
                Some(stored) => self.apply_put(key, &stored),
                None => self.apply_delete(key, None),
            }
        }
    }

    fn push_rooms_again(&mut self) {
        self.delivery.sealed.mark_all(&self.cx);
        self.delivery.snapshots.mark_all(&self.cx);
        self.store_mut().push_store_state();
        self.policies_mut().push_soon();
        let all = self.rooms.keys().cloned().collect();
        self.delivery_mut().notify_rooms(all);
    }
}
