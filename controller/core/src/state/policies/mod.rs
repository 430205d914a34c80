//! Policies of rooms: how much of their logs is kept, and which paths their tracks may take
//! (docs/decisions/room-policies.md).
//!
//! A policy's resource is separate from the room's and outlives it, so it applies to rooms that are not open
//! yet. Retention is sent to the members of the room's placement group, whose leader applies it within the
//! group's limits and reports what is in effect; edges receive it with the room.
//!
//! Paths are restricted by a policy class (`classes`), which nodes get in tickets (`terms`). A residency with the
//! scope `all` (`scope`) also decides where the room's log is kept.

pub mod cdns;
mod classes;
pub mod controls;
pub(super) mod defaults;
pub(super) mod expiry;
mod limits;
mod lock;
mod requests;
mod residency;
mod scope;
mod terms;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control,
    ids::{Generation, NodeId, RoomName, Tenant},
    time::Time,
};

use self::cdns::Cdns;
use super::{
    PoliciesMut, PolicyState,
    calls::Initiator,
    context::schedule,
    key::Key,
    resource::{self, PathPolicy, Retention},
    rooms::of_tenant,
    store::set_entry,
};

/// Changes are gathered for this long before relays are sent them: those of a group's members concern
/// thousands of rooms at once.
const PUSH_DELAY: Duration = Duration::from_millis(100);
/// Relays get whole lists, so each push takes time for every open room. The next waits [`PUSH_DELAY`] for each so many.
const ROOMS_PER_DELAY: usize = 1_000;
/// But no longer than this, because a new residency waits too.
const MAX_PUSH_PAUSE: Duration = Duration::from_millis(500);
/// Policies that were reset and are deleted in one sweep. The rest waits for the next.
const MAX_DELETED: usize = 256;
/// The policies that a relay accepts.
// limit: policies per relay | node: equal | The largest tenants' further policies stay `pending`, first those of unused rooms without a residency
pub(crate) const MAX_PER_RELAY: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct Policies {
    by_room: BTreeMap<RoomName, resource::Policy>,
    tenants: BTreeMap<Tenant, controls::resource::Tenant>,
    controls: BTreeMap<RoomName, controls::resource::Control>,
    cdns: Cdns,
    /// By the hash in their keys.
    restrictions: BTreeMap<RoomName, BTreeMap<String, controls::resource::Restriction>>,
    /// Since when policy classes have been unused.
    unused_classes: BTreeMap<u8, Time>,
    /// The tenant that last added each class, which counts against its share even while it is unused.
    class_authors: BTreeMap<u8, Tenant>,
    due_residencies: Vec<expiry::DueResidency>,
    due: Option<Time>,
    /// Nothing is pushed before this time.
    next_push: Time,
}

impl resource::Policy {
    /// Whether it sets nothing.
    pub fn is_reset(&self) -> bool {
        self.retention == Retention::default() && self.paths.is_none()
    }
}

impl Policies {
    /// When relays are sent their policies.
    pub fn due(&self) -> Option<Time> {
        self.due.map(|due| due.max(self.next_push))
    }

    pub fn by_room(&self) -> &BTreeMap<RoomName, resource::Policy> {
        &self.by_room
    }

    pub fn due_residencies(&self) -> &[expiry::DueResidency] {
        &self.due_residencies
    }

    pub fn cdns(&self) -> &Cdns {
        &self.cdns
    }

    pub fn controls(&self) -> &BTreeMap<RoomName, controls::resource::Control> {
        &self.controls
    }

    pub fn tenants(&self) -> &BTreeMap<Tenant, controls::resource::Tenant> {
        &self.tenants
    }

    /// A tenant's rooms that have a policy, a control, restrictions or a CDN of their own.
    pub fn rooms_with_settings(&self, tenant: &Tenant) -> BTreeSet<RoomName> {
        let cdns = self
            .cdns
            .range((tenant.clone(), None)..)
            .map(|(scope, _)| scope.clone());
        let cdns = cdns.take_while(|(owner, _)| owner == tenant);
        cdns.filter_map(|(tenant, room)| {
            Some(RoomName {
                tenant,
                room: room?,
            })
        })
        .chain(of_tenant(&self.by_room, tenant).map(|(name, _)| name.clone()))
        .chain(of_tenant(&self.controls, tenant).map(|(name, _)| name.clone()))
        .chain(of_tenant(&self.restrictions, tenant).map(|(name, _)| name.clone()))
        .collect()
    }

    /// A room's path policy.
    pub fn path_policy_of(&self, room: &RoomName) -> Option<PathPolicy> {
        self.policy_of(room)?.paths
    }

    /// The retention that edges are sent with a room.
    pub fn retention_of(&self, name: &RoomName) -> Option<control::Retention> {
        Some(to_control(self.policy_of(name)?.retention))
    }

    /// Whether the backbone has a tenant other than this one.
    pub fn has_other_tenants(&self, tenant: &Tenant) -> bool {
        self.sharing_tenants().any(|other| other != tenant)
    }

    pub fn sharing_tenants(&self) -> impl Iterator<Item = &Tenant> {
        self.tenants
            .iter()
            .filter(|(_, it)| it.has_share())
            .map(|(name, _)| name)
    }

    pub fn clear_due(&mut self) {
        self.due = None;
    }
}

impl PoliciesMut<'_> {
    /// Takes all policies from the store's snapshot. Returns the rooms whose policies have changed.
    pub fn read_all(&mut self) -> Vec<RoomName> {
        let stored = self
            .store
            .resources_in_force()
            .filter_map(|(key, stored)| match key {
                Key::Policy(room) => Some((room.clone(), longspan_store::decode(&stored.value)?)),
                _ => None,
            });
        let stored: BTreeMap<RoomName, resource::Policy> = stored.collect();
        let before = std::mem::replace(&mut self.policies.by_room, stored);
        schedule(&mut self.policies.due, self.cx.now.time);
        let after = &self.policies.by_room;
        let changed = before
            .keys()
            .filter(|name| before.get(name) != after.get(name));
        let added = after.keys().filter(|name| !before.contains_key(name));
        changed.chain(added).cloned().collect()
    }

    /// Rooms' groups, their members or the era may have changed.
    pub fn push_soon(&mut self) {
        if !self.policies.by_room.is_empty() || !self.policies.tenants.is_empty() {
            schedule(&mut self.policies.due, self.cx.now.time + PUSH_DELAY);
        }
    }

    /// The rooms in memory that have a policy of their own. Either set can be far larger than the other.
    fn open_rooms_with_policy(&self) -> Vec<&RoomName> {
        let (policies, rooms) = (&self.policies.by_room, self.rooms);
        match policies.len() < rooms.len() {
            true => Vec::from_iter(policies.keys().filter(|name| rooms.contains_key(name))),
            false => Vec::from_iter(rooms.keys().filter(|name| policies.contains_key(name))),
        }
    }

    /// Deletes policies that were reset, once the reset is in effect, and orphaned or obsolete ones whose rooms are gone.
    pub fn delete_reset_policies(&mut self) {
        let reach = self.reach();
        let reset = self.policies.by_room.iter().filter(|(name, policy)| {
            let group = self.rooms.get(*name).and_then(|room| room.group);
            let state = || {
                self.policies
                    .view(self.nodes, self.rooms, self.groups, self.overrides, name)
                    .map(|view| view.state)
            };
            let is_done = || matches!(state(), Ok(PolicyState::InEffect | PolicyState::NotOpen));
            match group {
                Some(_) => policy.is_reset() && is_done(),
                None => {
                    policy.is_reset()
                        || policy.is_orphaned
                        || (self.is_obsolete(name, policy) && !reach.may_be_used(name))
                }
            }
        });
        let names: Vec<RoomName> = reset
            .map(|(name, _)| name.clone())
            .take(MAX_DELETED)
            .collect();
        for name in names {
            let key = Key::Policy(name);
            self.store
                .commit_unaudited(self.cx, Initiator::Expiry, vec![(key, None)]);
        }
    }

    /// Returns whether that changes the room's policy.
    pub fn set(&mut self, name: &RoomName, stored: Option<resource::Policy>) -> bool {
        let revision = |key| self.store.mirror().get(&key).map(|it| it.revision);
        // A policy that needs a new class is committed together with it.
        if let Some(paths) = stored.as_ref().and_then(|it| it.paths.as_ref())
            && revision(Key::Class(paths.number)) == revision(Key::Policy(name.clone()))
        {
            self.policies
                .class_authors
                .insert(paths.number, name.tenant.clone());
        }
        let is_changed = set_entry(&mut self.policies.by_room, name.clone(), stored);
        if is_changed {
            schedule(&mut self.policies.due, self.cx.now.time);
        }
        is_changed
    }

    /// The policies of the rooms in each relay's groups, for a push. None: they are withheld.
    pub fn lists_for_relays(&mut self) -> Option<BTreeMap<NodeId, Vec<control::RoomPolicy>>> {
        if self.grace.is_running() {
            // Due again when the grace period ends.
            schedule(&mut self.policies.due, self.cx.now.time);
            return None;
        }
        let mut lists: BTreeMap<NodeId, Vec<control::RoomPolicy>> = BTreeMap::new();
        let own = &self.policies.by_room;
        let tenants = self
            .policies
            .tenants
            .iter()
            .filter(|(_, it)| it.policy.is_some());
        let others = tenants.flat_map(|(tenant, _)| self.rooms.of_tenant(tenant));
        let others = others.filter(|(name, room)| {
            !own.contains_key(*name)
                && (room.is_used() || self.policies.allowed_countries(name).is_some())
        });
        let mut names = self.open_rooms_with_policy();
        names.extend(others.map(|(name, _)| name));
        let pause = PUSH_DELAY * (names.len() / ROOMS_PER_DELAY) as u32;
        if names.len() > MAX_PER_RELAY {
            names.sort_by_cached_key(|name| {
                let room = &self.rooms[*name];
                (
                    (room.is_prepared && !room.is_used())
                        || room.is_dormant(self.policies, name, self.cx.now.time),
                    self.policies.allowed_countries(name).is_none(),
                    !room.is_used(),
                )
            });
        }
        for name in names {
            let group = self.rooms.get(name).and_then(|room| room.group);
            let Some((policy, group)) = self.policies.policy_of(name).zip(group) else {
                continue;
            };
            let message = control::RoomPolicy {
                tenant: name.tenant.to_string(),
                room: name.room.to_string(),
                word: wire_version(&policy, self.store.era()).0,
                group: group.0,
                keep: Some(to_control(policy.retention)),
                ticket: self
                    .policies
                    .room_terms(self.store, self.rooms, self.groups, name)
                    .messages
                    .ticket(),
            };
            let resource = self.groups.resource(group);
            let members = resource.iter().flat_map(|group| group.all());
            let nodes: BTreeSet<&NodeId> = members.map(|member| &member.node).collect();
            for node in nodes {
                lists.entry(node.clone()).or_default().push(message.clone());
            }
        }
        self.policies.next_push = self.cx.now.time + pause.min(MAX_PUSH_PAUSE);
        Some(lists)
    }
}

fn to_control(retention: Retention) -> control::Retention {
    control::Retention {
        messages: retention.messages,
        bytes: retention.bytes,
        age_ms: retention.age_ms,
    }
}

/// The version that relays compare. A store that lost resources has a higher era: its policies then
/// replace all that relays were sent before.
fn wire_version(policy: &resource::Policy, era: u16) -> Generation {
    policy.version.max(Generation::new(era, 0))
}
