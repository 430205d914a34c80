//! Placement groups: the relays that replicate the logs of rooms.
//!
//! A resource takes effect, and is sent to relays, once it is committed. Relays keep copies on their disks,
//! which restore a store that has lost some.
//!
//! * here: resources, from and to the store. `reconcile`: changes of members, new groups.
//! * `room_placement`: which group a room is placed in. `members`: what relays report.

pub(super) mod members;
pub(super) mod pool;
pub(super) mod reconcile;
mod room_placement;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use longspan_api::GroupRecovery;
use longspan_proto::{
    ids::{NodeId, Region, RoomName, Tenant},
    share::{self, Tally},
    time::Time,
    wire::Role,
};
use longspan_store::Error;
use longspan_topology::ring::Ring;

use self::pool::Pool;
use super::{
    Event, GroupsMut, HeldGroup, RecoveryRequest, RequestId,
    calls::{GroupsChange, Initiator},
    context::schedule,
    key::{GroupId, Key},
    resource,
    rooms::Rooms,
    store::commit::Change,
};
use crate::limits::Limits;

/// Events are gathered for this long before groups are reconciled: a relay that dies changes dozens of
/// groups at once.
const RECONCILE_DELAY: Duration = Duration::from_millis(100);
/// Resources from relays' disks that are restored in one commit. The rest waits for the next.
const MAX_RESTORED: usize = 64;
/// The pause before a failed commit is repeated.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Groups {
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
    /// When [`GroupsMut::repair_and_create`] has something to do.
    pub fn due(&self) -> Option<Time> {
        self.due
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

    pub fn ids(&self) -> Vec<GroupId> {
        self.known.keys().copied().collect()
    }

    pub fn resource(&self, id: GroupId) -> Option<&resource::Group> {
        self.known.get(&id).map(|known| &known.resource)
    }

    /// All groups, ordered by id.
    pub fn resources(&self) -> impl Iterator<Item = (&GroupId, &resource::Group)> {
        self.known.iter().map(|(id, known)| (id, &known.resource))
    }

    /// What a group waits for, or why it cannot be repaired.
    pub fn waits_for(&self, id: GroupId) -> Option<String> {
        self.known.get(&id)?.waits_for.clone()
    }

    /// The placement groups, by the tenant whose residency they were created for.
    pub fn tally(&self) -> Tally {
        let tenants = self.resources().map(|(_, group)| group.tenant.as_deref());
        Tally::from_iter(tenants.map(|tenant| (tenant.unwrap_or(share::UNKNOWN), 1)))
    }

    /// The group that has a room's log, and the one to which it is moving.
    pub fn groups_of_log(
        &self,
        rooms: &Rooms,
        name: &RoomName,
    ) -> impl Iterator<Item = &resource::Group> {
        let room = rooms.get(name).into_iter();
        let ids = room.flat_map(|room| [room.group, room.moving.as_ref().map(|it| it.to)]);
        ids.filter_map(|id| self.resource(id?))
    }

    /// True for a room that is in no group yet: it will be placed within them.
    pub fn is_log_within(
        &self,
        rooms: &Rooms,
        name: &RoomName,
        countries: &BTreeSet<String>,
    ) -> bool {
        self.groups_of_log(rooms, name)
            .all(|it| it.is_within(countries))
    }
}

impl GroupsMut<'_> {
    /// Creates the groups that a pool lacks, for rooms that are to come. Returns whether it lacks any.
    pub fn request(&mut self, pool: &Pool, tenant: &Tenant) -> bool {
        let lacks = self.groups_missing(pool, tenant) > 0;
        if lacks {
            self.groups.wanted.insert(pool.clone(), tenant.clone());
            self.check_soon();
        }
        lacks
    }

    pub fn check_soon(&mut self) {
        schedule(&mut self.groups.due, self.cx.now.time + RECONCILE_DELAY);
    }

    /// A group's resource was written, by this controller or anybody else.
    pub fn stored(&mut self, id: GroupId, stored: resource::Group) {
        if self.groups.is_older(id, stored.age()) {
            self.groups.insert(id, stored, true);
        } else if let Some(known) = self.groups.known.get_mut(&id) {
            // An older resource from a backup is overwritten with the known one.
            known.is_stored = known.resource == stored;
        }
        self.check_soon();
    }

    /// All resources were read from the store.
    pub fn compare_groups(&mut self) {
        (self.groups.creating, self.groups.restoring) = (false, false);
        for (id, known) in &mut self.groups.known {
            let stored = self.store.decoded::<resource::Group>(&Key::Group(*id));
            known.is_stored = stored.as_ref() == Some(&known.resource);
            known.commit_pending = false;
        }
        self.check_soon();
    }

    /// Groups are never deleted: a resource that was deleted by hand is written again.
    pub fn group_resource_deleted(&mut self, id: GroupId) {
        if let Some(known) = self.groups.known.get_mut(&id) {
            known.is_stored = false;
            self.check_soon();
        }
    }

    /// The disk id of a node that joins; 0 if another relay has the id already. With a copied log file
    /// one member would vote twice.
    pub fn accept_disk(&mut self, node: &resource::Node, disk: u64) -> u64 {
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
        self.cx.event(Event::DiskRefused {
            node: node.id.to_string(),
            disk: format!("{disk:016x}"),
            of: of.to_string(),
        });
        0
    }

    /// Restores groups that a relay has on its disk and the store lacks or has only in an older version.
    pub fn restore(&mut self, id: &NodeId, disk: u64, held: Vec<HeldGroup>) {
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
            self.cx.event(Event::GroupsRestored {
                node: id.to_string(),
                groups: restored.len(),
                first: first.to_string(),
            });
        }
        if let Some(reason) = first_reason {
            self.cx.event(Event::GroupsRefused {
                node: id.to_string(),
                groups: refused,
                reason,
            });
        }
        self.check_soon();
    }

    /// Whether the relay's resource was newer; the error says why it is rejected.
    fn restore_group(&mut self, node: &NodeId, disk: u64, held: HeldGroup) -> Result<bool, String> {
        let id = held.id;
        let mut named = held.members.iter().chain(&held.leaving);
        if !named.any(|m| m.node == *node && m.disk == disk) {
            return Err(format!("group {id} does not list {node} with this disk"));
        }
        let stored = self.store.mirror().get(&Key::Group(id));
        if stored.is_some_and(|s| longspan_store::decode::<resource::Group>(&s.value).is_none()) {
            return Err(format!(
                "the resource of group {id} was written by a newer version"
            ));
        }
        if !self.groups.is_older(id, (held.era, held.revision)) {
            return Ok(false);
        }
        let known = self.groups.known.get(&id).map(|known| &known.resource);
        let limit = self.cx.limits.groups;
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
        let stored = self.store.mirror().get(&Key::LastGroup);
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
        let change = Change {
            initiator: Initiator::Groups(ids, change),
            resources,
            condition: None,
            event,
            audit_actor: None,
        };
        self.store.commit(self.cx, change);
    }

    /// Returns whether the store has new groups, for which rooms may wait.
    pub fn committed(
        &mut self,
        ids: &[GroupId],
        change: GroupsChange,
        result: Result<(), Error>,
    ) -> bool {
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
            schedule(&mut self.groups.due, self.cx.now.time + RETRY);
            return false;
        }
        self.check_soon();
        change != GroupsChange::Members
    }

    /// Ids for new groups, above all that were assigned before.
    fn new_group_ids(&self, count: usize) -> Vec<GroupId> {
        let last = self.store.decoded::<resource::LastGroup>(&Key::LastGroup);
        let known = self.groups.known.keys().next_back().copied();
        let mut last = last.map(|last| last.id).max(known);
        let next = || {
            let issued = last.map(|generation| resource::Issued {
                generation,
                hls_base: 0,
            });
            last = Some(self.store.next_issued(issued, 0).generation);
            last
        };
        std::iter::from_fn(next).take(count).collect()
    }

    /// Begins the new era of a group that has lost its quorum.
    pub fn commit_recovery(
        &mut self,
        id: RequestId,
        request: &RecoveryRequest,
        group: GroupId,
        plan: GroupRecovery,
        resource: &resource::Group,
    ) {
        let change = Change {
            initiator: Initiator::Recovery(Some(id)),
            resources: vec![(Key::Group(group), Some(longspan_store::encode(resource)))],
            condition: None,
            event: Some(request.event(
                "group",
                plan.group,
                format!("recovered without {}", plan.fenced.join(", ")),
            )),
            audit_actor: Some(format!("operator {}", request.owner)),
        };
        self.store.commit(self.cx, change);
    }
}

/// The limit on placement groups with a residency. The rest is kept for rooms without one.
pub(crate) fn max_confined_groups(limits: &Limits) -> usize {
    // limit: placement groups for residencies | backbone: share | A room whose residency has the scope `all` and no groups yet gets no message log
    limits.groups / 2
}
