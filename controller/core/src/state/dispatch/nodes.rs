//! Inputs from nodes, and what follows when one joins or leaves.

use longspan_proto::{
    ids::{NodeId, RoomName},
    wire::Role,
};
use longspan_store::{Error, LeaseId};

use crate::state::{
    CloseReason, Conn, Join, NodeMessage, Output, RequestId, State, key::Key,
    nodes::sync::NextSync, resource, store::commit::answer_change,
};

impl State {
    /// Lets a node in, unless it is too old, is revoked, or another process answers under its name.
    pub(crate) fn join(&mut self, conn: Conn, join: Join, fresh: LeaseId) {
        if self.admit_release(conn, &join.node)
            && let Some(join) = self.nodes_mut().admit(conn, join, fresh)
        {
            self.joined(conn, join, fresh);
        }
    }

    /// Returns whether the backbone's version allows the node's release. Otherwise it closes the connection.
    fn admit_release(&mut self, conn: Conn, node: &resource::Node) -> bool {
        let Err(why) = self.versions.admit(self.cx.now.time, node) else {
            return true;
        };
        self.cx.output(Output::Close(conn, why.into()));
        false
    }

    /// Sends the new version to all nodes, and expels an older one that has joined while it was being stored.
    pub(super) fn version_raised(&mut self) {
        let nodes = self.nodes.values();
        let connected = nodes.filter_map(|node| Some((node.conn?, node.info.clone())));
        for (conn, node) in Vec::from_iter(connected) {
            if !self.admit_release(conn, &node) {
                self.disconnected(conn);
            }
        }
        self.delivery_mut().directory_changed();
        self.delivery_mut().push_user_keys();
        self.delivery.sealed.mark_all(&self.cx);
    }

    /// The earlier process of a name is gone: whoever waits for that takes its place.
    pub(crate) fn admit_newcomer(&mut self, id: &NodeId) {
        if let Some(newcomer) = self.nodes.take_newcomer(id)
            && self.admit_release(newcomer.conn, &newcomer.join.node)
        {
            self.joined(newcomer.conn, newcomer.join, newcomer.fresh);
        }
    }

    fn joined(&mut self, conn: Conn, mut join: Join, fresh: LeaseId) {
        let (id, role) = (join.node.id.clone(), join.node.role);
        if let Some(era) = self.store.era_ahead(&join) {
            let is_sure = self.store.is_up() && self.delivery.leads_at(self.cx.now.time);
            // The node may know this leader's successor. Below the wanted era, the loss has been noticed already.
            if !is_sure && era >= self.store.wanted_era() {
                return self.cx.output(Output::Close(conn, CloseReason::Outdated));
            }
            self.store_mut().notice_loss(era);
        }
        self.delivery_mut().drop_doubtful_keys();
        if self.nodes_mut().close_replaced(&join.node) {
            join.session = 0;
            self.end_run(&id);
        }
        self.release_omitted(&join);
        let disk = self.groups_mut().accept_disk(&join.node, join.disk);
        let (lease, pace) = self.nodes_mut().welcome(conn, &join, disk, fresh);
        self.grace.extend_for(&self.cx, &self.nodes, &join);
        let has_routes = join.held.is_some();
        self.delivery_mut().welcomed(&id, pace, join.held);
        for held in join.streams {
            self.restore_from_join(&id, lease, held);
        }
        if disk != 0 {
            self.nodes.set_held_groups(&id, &join.groups);
            self.groups_mut().restore(&id, disk, join.groups);
        }
        self.sync(&id);
        self.node_changed(&id);
        if !has_routes || !self.grace.is_running() {
            self.delivery_mut().push_first_directory(&id);
        }
        self.delivery_mut().push_user_keys_to(&id);
        self.delivery
            .snapshots
            .send_to(&self.cx, &id, join.snapshot);
        if role == Role::Relay {
            self.delivery.sealed.send_to(&self.cx, &id, join.sealed);
            self.delivery_mut().push_groups_to(&id);
            self.delivery_mut().push_moves();
        }
        self.policies_mut().push_soon();
        self.router.push_to(self.cx.now.time, &id);
        self.place_waiting_rooms();
    }

    pub(crate) fn received(&mut self, conn: Conn, message: NodeMessage) {
        let Some(id) = self.nodes_mut().heard_on(conn) else {
            return;
        };
        match message {
            NodeMessage::Heartbeat => {
                for room in self.nodes.heartbeat(&id) {
                    self.unwatch(&id, &room);
                }
                self.sync(&id);
            }
            NodeMessage::Links(mut links) => {
                self.nodes_mut().links_reported(&id, &links);
                // Ignores unknown nodes. One that joins is in the next report.
                links.retain(|link| self.nodes.contains_key(&link.from));
                let lost = self.nodes.lost_edges(&self.router, &id);
                self.router.report(self.cx.now.time, &id, &links);
                if self.nodes.lost_edges(&self.router, &id) != lost {
                    self.delivery_mut().directory_changed();
                }
                for renewed in self.nodes_mut().renew_reported(&id) {
                    self.sync(&renewed);
                }
                if self.grace.stop_waiting_for(&id) {
                    self.end_grace();
                }
            }
            NodeMessage::Ack(version) => self.delivery.table_accepted(&id, version),
            NodeMessage::Nack {
                version,
                reason,
                send_whole,
            } => self
                .delivery_mut()
                .table_refused(id, version, reason, send_whole),
            NodeMessage::Attached(relays) => {
                if self.nodes.set_attached(&id, relays) {
                    for room in &self.nodes[&id].rooms {
                        self.delivery.snapshots.mark_room(&self.cx, room);
                    }
                    self.sync(&id);
                    self.delivery_mut().directory_changed();
                    self.router.changed(self.cx.now.time);
                }
            }
            NodeMessage::Watch {
                room,
                viewers,
                members,
                held,
            } => self.watch(&id, room, (viewers, members), held),
            NodeMessage::HandedOver => {
                self.nodes.handed_over(&id);
                let rooms = self.nodes.get(&id).map(|node| node.rooms.clone());
                for room in rooms.iter().flatten() {
                    self.unwatch(&id, room);
                }
                self.sync(&id);
            }
            NodeMessage::Unwatch(room) => self.unwatch(&id, &room),
            NodeMessage::Status(status, groups, moves, policies) => {
                if self.nodes.set_status(&id, status) && self.delivery.subset_of(&id).is_some() {
                    self.delivery_mut().push_first_directory(&id);
                }
                if self.nodes.groups_reported(&id, groups) {
                    self.groups_mut().check_soon();
                }
                for report in moves {
                    self.rooms_mut().move_reported(&id, report);
                }
                self.nodes.policies_reported(&id, policies);
            }
            NodeMessage::Sealed(parts) => self.parts_returned(&id, &parts),
            NodeMessage::Answer(_) => {}
            NodeMessage::Traced(trace, tracks) => {
                self.nodes_mut().name_confirmed(&id, trace);
                self.traces_mut().traced(&id, trace, tracks);
            }
        }
    }

    pub(crate) fn disconnected(&mut self, conn: Conn) {
        if let Some(id) = self.nodes_mut().disconnect(conn) {
            self.node_changed(&id);
            self.admit_newcomer(&id);
        }
    }

    /// Makes the node's next call on the store, unless one is under way: creates its lease, renews it,
    /// writes its resources, then restores its streams.
    pub(super) fn sync(&mut self, id: &NodeId) {
        if self.nodes_mut().next_sync_call(id) {
            self.claims_mut().restore_streams(id);
        }
    }

    /// Returns whether it continues.
    pub(super) fn continue_sync(&mut self, id: &NodeId, next: NextSync) -> bool {
        match next {
            NextSync::Stop => return false,
            NextSync::Continue => {}
            NextSync::LeaseLost => self.lease_lost(id),
        }
        self.sync(id);
        true
    }

    /// The lease of a node that is still here has ended in the store, and its resources with it.
    pub(super) fn lease_lost(&mut self, id: &NodeId) {
        if let Some((lease, keys)) = self.nodes_mut().lose_lease(id) {
            self.store.forget_leased(lease, keys);
        }
    }

    /// A revocation was written or taken back.
    pub(super) fn revocation_stored(
        &mut self,
        node: NodeId,
        revocation: Option<resource::Revocation>,
    ) {
        self.nodes.set_revocation(&node, revocation);
        if self.nodes_mut().expel_revoked(&node) {
            self.end_run(&node);
            self.place_waiting_rooms();
        }
        self.delivery_mut().directory_changed();
    }

    pub(super) fn membership_committed(
        &mut self,
        node: &NodeId,
        id: RequestId,
        result: Result<(), Error>,
    ) {
        // A node that was removed while its lease had not ended is gone at once.
        if result.is_ok() && !self.store.mirror().contains_key(&Key::Known(node.clone())) {
            let is_gone = self.nodes.get(node).is_some_and(|node| node.conn.is_none());
            if is_gone {
                self.end_run(node);
                self.place_waiting_rooms();
            }
        }
        let answer = answer_change(id, result, format!("node {node}"), "was changed");
        self.cx.output(answer);
    }

    /// Forgets a node's present run, and ends its lease in the store.
    fn end_run(&mut self, id: &NodeId) {
        let Some(lease) = self.nodes.get(id).map(|node| node.lease) else {
            return;
        };
        self.remove_node(id);
        self.store_mut().revoke(lease);
    }

    /// The lease of a node without a session has ended.
    pub(super) fn node_expired(&mut self, id: &NodeId) {
        self.nodes_mut().note_gone(id);
        self.remove_node(id);
        self.place_waiting_rooms();
        self.nodes_mut().record_down();
    }

    /// Removes nodes that have neither a session nor a resource: their leases ended while the store was lost
    /// or nobody led. Then removes edges and streams of unknown nodes.
    pub(crate) fn remove_expired(&mut self) {
        for id in self.nodes.expired(&self.cx, &self.store) {
            self.remove_node(&id);
        }
        let names: Vec<RoomName> = self.rooms.keys().cloned().collect();
        for name in names {
            let (edges, streams) = self.rooms.orphans(&self.store, &self.nodes, &name);
            for edge in edges {
                self.node_left_room(&name, &edge);
            }
            for stream in streams {
                self.stream_ended(&name, &stream);
            }
        }
    }

    /// Removes a node with its streams, and from all rooms.
    fn remove_node(&mut self, id: &NodeId) {
        let Some(node) = self.nodes_mut().remove(id) else {
            return;
        };
        self.delivery.remove_recipient(id);
        for (room, stream) in self.rooms.held_by(id) {
            self.stream_ended(&room, &stream);
        }
        self.rooms.forget_origin(id);
        for room in node.rooms {
            self.node_left_room(&room, id);
        }
        if self.grace.stop_waiting_for(id) {
            self.end_grace();
        }
        self.router.forget(id);
        self.membership_changed();
    }

    /// [`membership_changed`](State::membership_changed) for one node, which need not look at all others.
    pub(super) fn node_changed(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get(id) else {
            return;
        };
        let is_relay = node.is_relay();
        if !self.overrides.has_region(id, &node.info.region) {
            self.apply_region_overrides();
        }
        if is_relay {
            self.nodes.index_relays();
            self.groups_mut().check_soon();
        }
        self.router.changed(self.cx.now.time);
        self.delivery_mut().directory_changed();
    }

    pub(super) fn membership_changed(&mut self) {
        self.nodes.index_relays();
        self.apply_region_overrides();
        self.groups_mut().check_soon();
        self.router.changed(self.cx.now.time);
        self.delivery_mut().directory_changed();
    }

    /// Sends everything that was withheld.
    pub(crate) fn end_grace(&mut self) {
        self.grace.end();
        self.delivery.snapshots.mark_all(&self.cx);
        // First the directory: rooms and tables name nodes.
        self.delivery_mut().push_directory();
        self.groups_mut().take_member_changes();
        self.delivery_mut().release_withheld_rooms();
        self.place_rooms();
    }
}
