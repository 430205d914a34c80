//! Nodes join, report and leave.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{self, to_node},
    ids::{NodeId, RoomName},
    pace::Pace,
};
use longspan_routing::Report;
use longspan_store::LeaseId;

use super::{Node, Nodes, directory_entry};
use crate::state::{
    CloseReason, Conn, Event, GroupStatus, HeldGroup, Join, NodeStatus, NodesMut, Output,
    PolicyReport,
    context::Context,
    key::{GroupId, Key},
    resource,
    store::Store,
};

impl Nodes {
    /// Nodes that have neither a session nor a resource.
    pub fn expired(&self, cx: &Context, store: &Store) -> Vec<NodeId> {
        let has_expired = |node: &&Node| {
            node.conn.is_none()
                && !store
                    .mirror()
                    .contains_key(&Key::Node(node.info.id.clone()))
                && cx.now.time.saturating_since(node.last_seen)
                    >= node.lease_ttl(cx.limits.lease_ttl)
        };
        let expired = self.by_id.values().filter(has_expired);
        expired.map(|node| node.info.id.clone()).collect()
    }

    /// Returns the rooms that the node has left.
    pub fn heartbeat(&mut self, id: &NodeId) -> Vec<RoomName> {
        let Some(node) = self.by_id.get_mut(id) else {
            return Vec::new();
        };
        node.renew_lease = true;
        if node.rooms.len() <= node.rooms_confirmed.len() {
            return Vec::new();
        }
        // A node names all its rooms before the first heartbeat on a connection. It has left the
        // others; that message was lost with a connection or with the store.
        let left = node.rooms.difference(&node.rooms_confirmed);
        left.cloned().collect()
    }

    /// Returns whether the edge's relays have changed.
    pub fn set_attached(&mut self, id: &NodeId, relays: Vec<NodeId>) -> bool {
        let node = self.by_id.get_mut(id);
        let Some(node) = node.filter(|node| node.info.attached != relays) else {
            return false;
        };
        node.info.attached = relays;
        node.entry = directory_entry(&node.info);
        node.dirty.insert(Key::Node(id.clone()));
        true
    }

    /// Returns whether the node has begun or ceased to steer users to distant edges.
    pub fn set_status(&mut self, id: &NodeId, status: NodeStatus) -> bool {
        let Some(node) = self.by_id.get_mut(id) else {
            return false;
        };
        let steers_afar = |it: &NodeStatus| it.load.as_ref().is_some_and(|it| it.steers_afar);
        let is_changed = steers_afar(&status) != node.status.as_ref().is_some_and(steers_afar);
        node.status = Some(status);
        is_changed
    }

    /// A relay reports the state of its groups. Returns whether that has changed.
    pub fn groups_reported(&mut self, id: &NodeId, reports: Vec<GroupStatus>) -> bool {
        let Some(node) = self.by_id.get_mut(id).filter(|node| node.is_relay()) else {
            return false;
        };
        let reports: BTreeMap<GroupId, GroupStatus> = reports
            .into_iter()
            .map(|status| (status.id, status))
            .collect();
        // The counts change all the time and do not matter here.
        let without_counts = |status: &GroupStatus| GroupStatus {
            applied: 0,
            rooms: 0,
            ..status.clone()
        };
        let is_same = reports.len() == node.group_status.len()
            && reports.iter().all(|(id, status)| {
                let before = node.group_status.get(id).map(without_counts);
                before == Some(without_counts(status))
            });
        node.held_groups = reports.keys().copied().collect();
        node.group_status = reports;
        !is_same
    }

    /// A relay reports which policies are in effect in the groups that it leads.
    pub fn policies_reported(&mut self, id: &NodeId, reports: Vec<PolicyReport>) {
        if let Some(node) = self.by_id.get_mut(id).filter(|node| node.is_relay()) {
            node.policies_in_effect = reports
                .into_iter()
                .map(|report| ((report.group, report.room), report.keeps))
                .collect();
        }
    }

    /// A node that has joined names the groups on its disk.
    pub fn set_held_groups(&mut self, id: &NodeId, held: &[HeldGroup]) {
        if let Some(node) = self.by_id.get_mut(id) {
            node.held_groups = held.iter().map(|held| held.id).collect();
        }
    }

    /// The store says that a node serves a room.
    pub fn add_room(&mut self, id: &NodeId, name: RoomName) {
        if let Some(node) = self.by_id.get_mut(id) {
            node.rooms.insert(name);
        }
    }

    /// A node names a room that it serves. Returns whether it does so for the first time on its connection.
    pub fn confirm_room(&mut self, id: &NodeId, name: &RoomName, is_new: bool) -> bool {
        let Some(node) = self.by_id.get_mut(id) else {
            return false;
        };
        if is_new {
            node.rooms.insert(name.clone());
            node.dirty.insert(Key::Edge(name.clone(), id.clone()));
        }
        node.rooms_confirmed.insert(name.clone())
    }

    /// Returns whether the node has served the room.
    pub fn remove_room(&mut self, id: &NodeId, name: &RoomName) -> bool {
        let Some(node) = self.by_id.get_mut(id) else {
            return false;
        };
        node.rooms_confirmed.remove(name);
        let has_served = node.rooms.remove(name);
        if has_served {
            node.dirty.insert(Key::Edge(name.clone(), id.clone()));
        }
        has_served
    }
}

impl NodesMut<'_> {
    /// Closes the earlier connection of a node that joins. Returns whether the node has restarted.
    pub fn close_replaced(&mut self, info: &resource::Node) -> bool {
        let Some(known) = self.nodes.by_id.get(&info.id) else {
            return false;
        };
        if let Some(old) = known.conn {
            self.nodes.conns.remove(&old);
            let why = CloseReason::Replaced(info.id.clone());
            self.cx.output(Output::Close(old, why));
        }
        known.info.boot != info.boot
    }

    /// Begins or continues a node's session. Returns its lease, and the pace that it was sent.
    pub fn welcome(
        &mut self,
        conn: Conn,
        join: &Join,
        disk: u64,
        fresh: LeaseId,
    ) -> (LeaseId, Pace) {
        let (info, session) = (join.node.clone(), join.session);
        let id = info.id.clone();
        let is_own = self
            .nodes
            .by_id
            .get(&id)
            .is_some_and(|it| it.lease == session);
        let is_taken =
            session > 0 && !is_own && self.nodes.by_id.values().any(|n| n.lease == session);
        let lease = match session > 0 && !is_taken {
            true => session,
            false => fresh,
        };
        let (pace, longest) = (
            self.nodes.pace(info.role),
            self.cx
                .limits
                .lease_ttl_of(info.role, self.cx.limits.sessions),
        );
        let new_ttl = self
            .cx
            .limits
            .lease_ttl_of(info.role, self.nodes.by_id.len());
        let is_new = !self.nodes.by_id.contains_key(&id);
        // Its lease may have ended while no controller led, so that it was never marked as down.
        if is_new && self.nodes.membership.has(&id) {
            self.nodes.returned.insert(id.clone(), self.cx.now.unix_ms);
        }
        let node = self
            .nodes
            .by_id
            .entry(id.clone())
            .or_insert_with(|| Node::new(info.clone(), lease, self.cx.now.time));
        node.connect(conn, info, disk, self.cx.now.time);
        node.caller = join.caller.clone();
        let lease = node.lease;
        // A lease that exists keeps its TTL, which only its node knows.
        node.ttl = match lease == session {
            true => join.ttl.min(longest),
            false if is_new => new_ttl,
            false => Duration::ZERO,
        };
        let ttl = node.lease_ttl(self.cx.limits.lease_ttl);
        self.nodes.conns.insert(conn, id.clone());
        let welcome = control::Welcome {
            session: lease,
            ttl_ms: ttl.as_millis() as u32,
            pace: Some(pace.into()),
            store: Some(self.store.store_state()),
            connection: conn,
            address: join.caller.address.clone(),
        };
        self.cx.event(Event::NodeJoined {
            node: id.to_string(),
        });
        self.cx.push(conn, to_node::Message::Welcome(welcome));
        (lease, pace)
    }

    /// The store has a node that has not joined this controller.
    pub fn stored(&mut self, id: &NodeId, info: resource::Node, lease: LeaseId) {
        let mut node = Node::new(info, lease, self.cx.now.time);
        node.has_lease = true;
        self.nodes.by_id.insert(id.clone(), node);
    }

    /// Returns the node that had this connection.
    pub fn disconnect(&mut self, conn: Conn) -> Option<NodeId> {
        self.nodes.name_conflicts.disconnected(conn);
        let id = self.nodes.conns.remove(&conn)?;
        if let Some(node) = self.nodes.by_id.get_mut(&id) {
            node.conn = None;
            node.last_seen = self.cx.now.time;
        }
        self.cx.event(Event::NodeLeft {
            node: id.to_string(),
        });
        Some(id)
    }

    pub fn remove(&mut self, id: &NodeId) -> Option<Node> {
        let node = self.nodes.by_id.remove(id)?;
        if let Some(conn) = node.conn {
            self.nodes.conns.remove(&conn);
        }
        self.cx.event(Event::NodeGone {
            node: id.to_string(),
        });
        Some(node)
    }

    /// A message has arrived. Returns its sender.
    pub fn heard_on(&mut self, conn: Conn) -> Option<NodeId> {
        let id = self.nodes.conns.get(&conn)?;
        self.nodes.by_id.get_mut(id)?.last_seen = self.cx.now.time;
        Some(id.clone())
    }

    pub fn links_reported(&mut self, id: &NodeId, links: &[Report]) {
        if let Some(node) = self.nodes.by_id.get_mut(id) {
            for event in node.link_events(id, links) {
                self.cx.event(event);
            }
        }
        let heard = self.nodes.by_id.get(id).map(|node| &node.hears);
        let cut_off = heard
            .into_iter()
            .flatten()
            .filter(|it| !self.nodes.is_connected(it));
        let cut_off = Vec::from_iter(cut_off.map(|it| (it.clone(), self.cx.now.unix_ms)));
        self.nodes.overheard.extend(cut_off);
    }

    /// Renews the leases of nodes without a session to which `reporter` has a link, and of the edges attached to them.
    /// They have lost only the controllers, so their streams and routes stay. Returns the nodes to sync.
    pub fn renew_reported(&mut self, reporter: &NodeId) -> Vec<NodeId> {
        let is_cut_off = |id: &&NodeId| self.nodes.by_id.get(*id).is_some_and(|n| n.conn.is_none());
        let heard = self
            .nodes
            .by_id
            .get(reporter)
            .into_iter()
            .flat_map(|n| &n.hears);
        let heard: BTreeSet<NodeId> = heard.filter(is_cut_off).cloned().collect();
        // Only a relay that is cut off has edges that the reporter does not hear itself.
        let has_relay = heard.iter().any(|id| self.nodes.by_id[id].is_relay());
        let behind = self.nodes.by_id.values().take_while(|_| has_relay);
        let behind = behind.filter(|it| it.info.attached.iter().any(|it| heard.contains(it)));
        let mut renewed = Vec::from_iter(behind.map(|it| &it.info.id).chain(&heard).cloned());
        renewed.retain(|id| {
            let Some(node) = self.nodes.by_id.get_mut(id) else {
                return false;
            };
            let is_due =
                self.cx.now.time >= node.reported + node.lease_ttl(self.cx.limits.lease_ttl) / 3;
            let is_renewed = node.conn.is_none() && node.has_lease && is_due;
            if is_renewed {
                (node.renew_lease, node.reported) = (true, self.cx.now.time);
            }
            is_renewed
        });
        renewed
    }
}
