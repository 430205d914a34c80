//! Placement groups: the relays that replicate the logs of rooms.
//!
//! A resource takes effect, and is sent to relays, once it is committed. Relays keep copies on their disks,
//! which restore a store that has lost some.
//!
//! * here: resources, from and to the store. `reconcile`: changes of members, new groups.
//! * `room_placement`: which group a room is placed in. `push`: what relays and rooms are sent.
//! * `view`: what operators see.

mod drain;
mod push;
mod reconcile;
mod recovery;
mod room_placement;
mod view;

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use longspan_proto::{
    ids::{NodeId, Region, Tenant},
    time::Time,
    wire::Role,
};
use longspan_topology::ring::Ring;

use super::{
    Event, GroupStatus, HeldGroup, Now, State,
    calls::{GroupsChange, Initiator},
    commit::Change,
    key::{GroupId, Key},
    pool::Pool,
    resource,
};
use longspan_store::Error;

/// Events are gathered for this long before groups are reconciled: a relay that dies changes dozens of
/// groups at once.
const RECONCILE_DELAY: Duration = Duration::from_millis(100);
/// Resources from relays' disks that are restored in one commit. The rest waits for the next.
const MAX_RESTORED: usize = 64;
/// The pause before a failed commit is repeated.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Groups {
    known: BTreeMap<GroupId, Known>,
    /// Pools whose rooms wait for new groups, each with the tenant of such a room.
    wanted: BTreeMap<Pool, Tenant>,
    /// A commit of new groups is under way.
    creating: bool,
    /// A commit of resources from relays' disks is under way.
    restoring: bool,
    /// Since when members' relays are missing.
    missing: BTreeMap<NodeId, Time>,
    due: Option<Time>,
    rings: HashMap<Pool, Ring>,
    /// Resources changed since the router was told which relays share a group.
    peers_changed: bool,
}

struct Known {
    resource: resource::Group,
    /// The store has this resource.
    is_stored: bool,
    commit_pending: bool,
    /// What the group waits for, or why it cannot be repaired.
    waits_for: Option<String>,
    /// The members that rooms were last sent.
    members_sent: Vec<NodeId>,
}

impl Groups {
    /// When [`State::reconcile_groups`] has something to do.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    fn schedule(&mut self, at: Time) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    fn insert(&mut self, id: GroupId, resource: resource::Group, is_stored: bool) {
        let known = self.known.entry(id);
        let known = known.or_insert_with(|| {
            self.rings.clear();
            Known {
                resource: resource.clone(),
                is_stored,
                commit_pending: false,
                waits_for: None,
                members_sent: Vec::new(),
            }
        });
        (known.resource, known.is_stored) = (resource, is_stored);
        self.peers_changed = true;
    }

    /// Whether the known resource is older than `age`, or there is none.
    fn is_older(&self, id: GroupId, age: (u16, u64)) -> bool {
        self.known
            .get(&id)
            .is_none_or(|known| known.resource.age() < age)
    }
}

impl State {
    pub(super) fn group_ids(&self) -> Vec<GroupId> {
        self.groups.known.keys().copied().collect()
    }

    pub(super) fn group_resource(&self, id: GroupId) -> Option<&resource::Group> {
        self.groups.known.get(&id).map(|known| &known.resource)
    }

    /// Creates the groups that a pool lacks, for rooms that are to come. Returns whether it lacks any.
    pub(super) fn request_groups(&mut self, now: Now, pool: &Pool, tenant: &Tenant) -> bool {
        let lacks = self.groups_missing(pool, tenant) > 0;
        if lacks {
            self.groups.wanted.insert(pool.clone(), tenant.clone());
            self.check_groups_soon(now);
        }
        lacks
    }

    pub(super) fn check_groups_soon(&mut self, now: Now) {
        self.groups.schedule(now.time + RECONCILE_DELAY);
    }

    /// A group's resource was written, by this controller or anybody else.
    pub(super) fn group_stored(&mut self, now: Now, id: GroupId, stored: resource::Group) {
        if self.groups.is_older(id, stored.age()) {
            self.groups.insert(id, stored, true);
        } else if let Some(known) = self.groups.known.get_mut(&id) {
            // An older resource from a backup is overwritten with the known one.
            known.is_stored = known.resource == stored;
        }
        self.check_groups_soon(now);
    }

    /// All resources were read from the store.
    pub(super) fn compare_groups(&mut self, now: Now) {
        (self.groups.creating, self.groups.restoring) = (false, false);
        for (id, known) in &mut self.groups.known {
            let stored = self.mirror.get(&Key::Group(*id));
            let stored =
                stored.and_then(|stored| longspan_store::decode::<resource::Group>(&stored.value));
            known.is_stored = stored.as_ref() == Some(&known.resource);
            known.commit_pending = false;
        }
        self.check_groups_soon(now);
    }

    /// Groups are never deleted: a resource that was deleted by hand is written again.
    pub(super) fn group_resource_deleted(&mut self, now: Now, id: GroupId) {
        if let Some(known) = self.groups.known.get_mut(&id) {
            known.is_stored = false;
            self.check_groups_soon(now);
        }
    }

    /// The disk id of a node that joins; 0 if another relay has the id already. With a copied log file
    /// one member would vote twice.
    pub(super) fn accept_disk(&mut self, node: &resource::Node, disk: u64) -> u64 {
        if disk == 0 || node.role != Role::Relay {
            return 0;
        }
        let member_with_disk = |is_same_node: bool| {
            let mut members = self.groups.known.values().flat_map(|k| k.resource.all());
            members.find(move |m| m.disk == disk && (m.node == node.id) == is_same_node)
        };
        let other_member = member_with_disk(false).map(|member| member.node.clone());
        let is_own = member_with_disk(true).is_some();
        let mut others = self.nodes.values();
        let other_node = others.find(|n| n.info.id != node.id && n.disk == Some(disk));
        let other_node = other_node.map(|n| n.info.id.clone());
        let Some(of) = other_member.or(other_node.filter(|_| !is_own)) else {
            return disk;
        };
        self.event(Event::DiskRefused {
            node: node.id.to_string(),
            disk: format!("{disk:016x}"),
            of: of.to_string(),
        });
        0
    }

    /// Restores groups that a relay has on its disk and the store lacks or has only in an older version.
    pub(super) fn restore_groups(&mut self, now: Now, id: &NodeId, held: Vec<HeldGroup>) {
        let disk = self.nodes.get(id).and_then(|node| node.disk);
        let Some(disk) = disk.filter(|disk| *disk != 0) else {
            return;
        };
        let held_groups = held.iter().map(|held| held.id).collect();
        let (mut refused, mut first_reason) = (0, None);
        let mut restored = Vec::new();
        for held in held {
            let group = held.id;
            match self.restore_group(id, disk, held) {
                Ok(false) => {}
                Ok(true) => restored.push(group),
                Err(why) => {
                    refused += 1;
                    first_reason.get_or_insert(why);
                }
            }
        }
        if let Some(first) = restored.first() {
            self.event(Event::GroupsRestored {
                node: id.to_string(),
                groups: restored.len(),
                first: first.to_string(),
            });
        }
        if let Some(reason) = first_reason {
            self.event(Event::GroupsRefused {
                node: id.to_string(),
                groups: refused,
                reason,
            });
        }
        if let Some(node) = self.nodes.get_mut(id) {
            node.held_groups = held_groups;
        }
        self.check_groups_soon(now);
    }

    /// Whether the relay's resource was newer; the error says why it is rejected.
    fn restore_group(&mut self, node: &NodeId, disk: u64, held: HeldGroup) -> Result<bool, String> {
        let id = held.id;
        let mut named = held.members.iter().chain(&held.leaving);
        if !named.any(|m| m.node == *node && m.disk == disk) {
            return Err(format!("group {id} does not list {node} with this disk"));
        }
        let stored = self.mirror.get(&Key::Group(id));
        if stored.is_some_and(|s| longspan_store::decode::<resource::Group>(&s.value).is_none()) {
            return Err(format!(
                "the resource of group {id} was written by a newer version"
            ));
        }
        if !self.groups.is_older(id, (held.era, held.revision)) {
            return Ok(false);
        }
        let known = self.groups.known.get(&id).map(|known| &known.resource);
        let limit = self.limits.groups;
        if known.is_none() && self.groups.known.len() >= limit {
            return Err(format!(
                "group {id}: the limit of {limit} groups is reached"
            ));
        }
        let region = known.map(|known| known.region.clone());
        let region = region.or_else(|| self.region_of(&held.members, node));
        let region = region.ok_or_else(|| format!("the region of group {id} is unknown"))?;
        // Relays do not store the next number. A new group has assigned three numbers, and each further
        // revision at most one.
        let numbers = held.members.iter().chain(&held.leaving).map(|m| m.number);
        let highest = numbers.chain(held.born.iter().copied()).max().unwrap_or(0);
        let next = highest.max(held.revision + 2) + 1;
        let resource = resource::Group {
            region,
            // Relays do not store it either. Rooms with a residency leave a group that has lost its own.
            residency: known.map(|it| it.residency.clone()).unwrap_or_default(),
            tenant: known.and_then(|known| known.tenant.clone()),
            era: held.era,
            revision: held.revision,
            next: known.map_or(next, |known| known.next.max(next)),
            members: held.members,
            born: held.born,
            leaving: held.leaving,
        };
        self.groups.insert(id, resource, false);
        Ok(true)
    }

    /// A relay reports the state of its groups.
    pub(super) fn groups_reported(&mut self, now: Now, id: &NodeId, reports: Vec<GroupStatus>) {
        let Some(node) = self.nodes.get_mut(id).filter(|node| node.is_relay()) else {
            return;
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
        if !is_same {
            self.check_groups_soon(now);
        }
    }

    /// The region of most members, as far as they are known: relays do not store the group's region.
    fn region_of(&self, members: &[resource::Member], node: &NodeId) -> Option<Region> {
        let mut count: BTreeMap<&Region, usize> = BTreeMap::new();
        let known = members.iter().filter_map(|m| self.nodes.get(&m.node));
        for node in known.chain(self.nodes.get(node)) {
            *count.entry(&node.info.region).or_default() += 1;
        }
        let most = count.into_iter().max_by_key(|(_, count)| *count);
        most.map(|(region, _)| region.clone())
    }

    /// Writes resources of groups in one commit, and `groups/last` where it has to rise.
    fn commit_groups(
        &mut self,
        groups: Vec<(GroupId, resource::Group)>,
        change: GroupsChange,
        event: Option<Event>,
    ) {
        let mut highest = groups.iter().map(|(id, _)| *id).max();
        if change == GroupsChange::Restored {
            // Includes the groups that later commits restore.
            highest = highest.max(self.groups.known.keys().next_back().copied());
        }
        let stored = self.mirror.get(&Key::LastGroup);
        let last = stored.map(|stored| {
            let last: Option<resource::LastGroup> = longspan_store::decode(&stored.value);
            last.map(|last| last.id)
        });
        if let Some(None) = last {
            // Written by a newer program: any id may be in use.
            return;
        }
        let mut resources = Vec::new();
        if let Some(id) = highest.filter(|id| last.flatten() < Some(*id)) {
            let value = longspan_store::encode(&resource::LastGroup { id });
            resources.push((Key::LastGroup, Some(value)));
        }
        for (id, resource) in &groups {
            resources.push((Key::Group(*id), Some(longspan_store::encode(resource))));
            if let Some(known) = self.groups.known.get_mut(id) {
                known.commit_pending = true;
            }
        }
        match &change {
            GroupsChange::Created(..) => self.groups.creating = true,
            GroupsChange::Restored => self.groups.restoring = true,
            GroupsChange::Members => {}
        }
        let ids = groups.into_iter().map(|(id, _)| id).collect();
        self.commit(Change {
            initiator: Initiator::Groups(ids, change),
            resources,
            condition: None,
            event,
            audit_actor: None,
        });
    }

    pub(super) fn groups_committed(
        &mut self,
        now: Now,
        ids: &[GroupId],
        change: GroupsChange,
        result: Result<(), Error>,
    ) {
        for id in ids {
            if let Some(known) = self.groups.known.get_mut(id) {
                known.commit_pending = false;
            }
        }
        match &change {
            GroupsChange::Created(..) => self.groups.creating = false,
            GroupsChange::Restored => self.groups.restoring = false,
            GroupsChange::Members => {}
        }
        if result.is_err() {
            if let GroupsChange::Created(pool, tenant) = change {
                self.groups.wanted.insert(pool, tenant);
            }
            self.groups.schedule(now.time + RETRY);
            return;
        }
        if change != GroupsChange::Members {
            // Rooms may wait for these groups.
            self.place_rooms(now);
        }
        self.check_groups_soon(now);
    }

    /// Ids for new groups, above all that were assigned before.
    fn new_group_ids(&self, count: usize) -> Vec<GroupId> {
        let last = self.mirror.get(&Key::LastGroup);
        let last =
            last.and_then(|stored| longspan_store::decode::<resource::LastGroup>(&stored.value));
        let known = self.groups.known.keys().next_back().copied();
        let mut last = last.map(|last| last.id).max(known);
        let next = || {
            let issued = last.map(|generation| resource::Issued {
                generation,
                hls_base: 0,
            });
            last = Some(self.next_issued(issued, 0).generation);
            last
        };
        std::iter::from_fn(next).take(count).collect()
    }
}
