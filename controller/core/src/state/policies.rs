//! Policies of rooms: how much of their logs is kept, and which paths their tracks may take
//! (docs/decisions/room-policies.md).
//!
//! A policy's resource is separate from the room's and outlives it, so it applies to rooms that are not open
//! yet. Retention is sent to the members of the room's placement group, whose leader applies it within the
//! group's limits and reports what is in effect; edges receive it with the room.
//!
//! Paths are restricted by a policy class (`classes`), which nodes get in tickets (`terms`). A residency with the
//! scope `all` (`scope`) also decides where the room's log is kept.

mod classes;
mod defaults;
mod limits;
mod lock;
mod removal;
mod residency;
mod scope;
mod terms;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{self, ToNode, to_node},
    ids::{Generation, NodeId, RoomName, Tenant},
    time::Time,
};
use longspan_topology::graph::{self, Country};

use super::{
    Event, Now, Output, PathPolicyChange, PolicyReport, PolicyRequest, PolicyState, RequestError,
    RequestId, State,
    calls::Initiator,
    commit::{Change, refusal},
    key::Key,
    mirror::set_entry,
    resource::Expiry,
    resource::{self, PathPolicy, Retention, Scope},
};
use longspan_store::Error;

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
pub(super) const MAX_PER_RELAY: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Policies {
    pub by_room: BTreeMap<RoomName, resource::Policy>,
    /// Since when policy classes have been unused.
    unused_classes: BTreeMap<u8, Time>,
    /// The tenant that last added each class, which counts against its share even while it is unused.
    class_authors: BTreeMap<u8, Tenant>,
    due: Option<Time>,
    /// Nothing is pushed before this time.
    next_push: Time,
}

impl Policies {
    /// When [`State::reconcile_policies`] has something to do.
    pub fn due(&self) -> Option<Time> {
        self.due.map(|due| due.max(self.next_push))
    }

    fn schedule(&mut self, at: Time) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

impl resource::Policy {
    /// Whether it sets nothing.
    pub fn is_reset(&self) -> bool {
        self.retention == Retention::default() && self.paths.is_none()
    }
}

impl State {
    /// Carries out an operator's request.
    pub(super) fn request_policy(&mut self, now: Now, id: RequestId, request: PolicyRequest) {
        match self.new_policy(now, &request) {
            Ok(policy) => self.commit_policy(id, request.room, policy),
            Err(why) => self.outputs.push_back(Output::AnswerPolicy(id, Err(why))),
        }
    }

    /// Fails if a request for a policy would be refused now.
    pub fn check_policy_request(&self, request: &PolicyRequest) -> Result<(), RequestError> {
        self.new_policy(self.now, request).map(drop)
    }

    /// The policy that a request results in.
    pub(super) fn new_policy(
        &self,
        now: Now,
        request: &PolicyRequest,
    ) -> Result<resource::Policy, RequestError> {
        self.check_store()?;
        let before = self.policies.by_room.get(&request.room);
        if before.is_none() {
            self.check_policy_count(&request.room.tenant)?;
        }
        let (retention, paths) = match request.retention {
            None => Default::default(),
            Some(new) => {
                let old = before.map(|before| before.retention).unwrap_or_default();
                self.check_residency(&request.paths, request.force)?;
                // A room that sets only its mode keeps its tenant's residency.
                let paths = match request.paths == PathPolicyChange::default() {
                    true => before.and_then(|before| before.paths.clone()),
                    false => {
                        let before = self.path_policy_of(&request.room);
                        self.new_path_policy(&request.paths, before, request.force)?
                    }
                };
                (defaults::merge(new, old), paths)
            }
        };
        if let Some(paths) = &paths {
            self.check_class_share(&request.room.tenant, paths)?;
        }
        let is_locked = self.check_room_lock(request, before, paths.as_ref())?;
        Ok(resource::Policy {
            version: self.next_policy_version(&request.room),
            expiry: self.policy_expiry(request, before).filter(|_| !is_locked),
            is_locked,
            retention,
            paths,
            reason: request.reason.clone(),
            owner: request.owner.clone(),
            since_ms: now.unix_ms,
            is_orphaned: false,
            is_with_room: request.is_with_room && before.is_none_or(|before| before.is_with_room),
        })
    }

    /// Only a policy that has always come with its room's creation expires.
    fn policy_expiry(
        &self,
        request: &PolicyRequest,
        before: Option<&resource::Policy>,
    ) -> Option<Expiry> {
        let retention = request.retention.filter(|_| request.is_with_room)?;
        let Some(before) = before else {
            // An older controller would not keep the residency in the room's recordings.
            return self.lacks_scheduling().is_none().then(Expiry::default);
        };
        let expiry = before.expiry?;
        let (countries, scope) = lock::bounds(before.paths.as_ref());
        let relies_on_it = defaults::merge(retention, before.retention) != retention
            || (request.paths.residency.is_none() && !countries.is_empty())
            || (request.paths.scope.is_none() && scope == Scope::All);
        Some(Expiry {
            gone_ms: None,
            is_reused: expiry.is_reused || (relies_on_it && expiry.gone_ms.is_some()),
        })
    }

    fn next_policy_version(&self, room: &RoomName) -> Generation {
        let before = self.policies.by_room.get(room);
        let next = before.map_or(1, |before| self.wire_version(before).0 + 1);
        Generation(self.wire_revision().max(next))
    }

    fn check_residency(&self, change: &PathPolicyChange, force: bool) -> Result<(), RequestError> {
        let Some(residency) = change.residency.as_ref().filter(|_| !force) else {
            return Ok(());
        };
        let relays = || self.nodes.values().filter(|node| node.is_relay());
        let countries = relays().filter_map(|relay| graph::country(&relay.info.country));
        let countries = relays().next().map(|_| countries.collect());
        match residency::mistake(residency, countries.as_ref()) {
            Some(why) => Err(RequestError::Refused(format!(
                "{why} (use force to set it anyway)"
            ))),
            None => Ok(()),
        }
    }

    fn new_path_policy(
        &self,
        change: &PathPolicyChange,
        before: Option<PathPolicy>,
        force: bool,
    ) -> Result<Option<PathPolicy>, RequestError> {
        if *change == PathPolicyChange::default() {
            return Ok(before);
        }
        let was = before.as_ref().map(|it| it.scope).unwrap_or_default();
        let mut class = before.map(|before| before.class).unwrap_or_default();
        class.mode = change.mode.unwrap_or(class.mode);
        if let Some(countries) = &change.residency {
            let text = |country: &Country| String::from_utf8_lossy(country).into_owned();
            class.residency = countries.iter().map(text).collect();
        }
        // Without countries there is nothing that a scope could bind.
        let kept = Some(was).filter(|_| !class.residency.is_empty());
        let scope = change.scope.or(kept).unwrap_or_default();
        if scope == Scope::All && (change.scope.is_some() || change.residency.is_some()) {
            self.check_scope_all(&class.residency, force)?;
        }
        let number = self.class_number(&class)?;
        Ok((number > 0).then_some(PathPolicy {
            number,
            class,
            scope,
        }))
    }

    fn commit_policy(&mut self, id: RequestId, room: RoomName, policy: resource::Policy) {
        let mut resources = vec![(
            Key::Policy(room.clone()),
            Some(longspan_store::encode(&policy)),
        )];
        let paths = policy.paths.as_ref();
        let condition = paths.and_then(|paths| self.class_write_condition(paths.number));
        if let Some(paths) = paths.filter(|_| condition.is_some()) {
            self.policies
                .class_authors
                .insert(paths.number, room.tenant.clone());
            resources.push((
                Key::Class(paths.number),
                Some(longspan_store::encode(&paths.class)),
            ));
        }
        let actor = format!("operator {}", policy.owner);
        let before = self.policies.by_room.get(&room);
        let was_locked = before.is_some_and(|before| before.is_locked);
        let residency_locked = (policy.is_locked != was_locked).then_some(policy.is_locked);
        let event = match policy.is_reset() {
            true => Event::RoomPolicyReset {
                room: room.to_string(),
                residency_locked,
                reason: policy.reason,
                owner: policy.owner,
            },
            false => Event::RoomPolicySet {
                room: room.to_string(),
                retention: policy.retention,
                paths: policy.paths.map(Into::into),
                residency_locked,
                reason: policy.reason,
                owner: policy.owner,
            },
        };
        self.commit(Change {
            initiator: Initiator::Policy(room, Some(id)),
            resources,
            condition,
            event: Some(event),
            audit_actor: Some(actor),
        });
    }

    /// Without a request id: a policy that was reset is deleted.
    pub(super) fn policy_committed(
        &mut self,
        room: &RoomName,
        id: Option<RequestId>,
        result: Result<(), Error>,
    ) {
        if result.is_ok() && self.policies.next_push <= self.now.time {
            self.push_policies();
        } else {
            self.policies.schedule(self.now.time);
        }
        if let Some(id) = id {
            let answer = match result {
                Ok(()) => self.view_policy(room),
                Err(why) => {
                    let policy = format!("the policy of {room}");
                    Err(refusal(why, policy, "was changed"))
                }
            };
            self.outputs.push_back(Output::AnswerPolicy(id, answer));
        }
    }

    /// A room's path policy.
    pub(super) fn path_policy_of(&self, room: &RoomName) -> Option<PathPolicy> {
        self.policy_of(room)?.paths
    }

    /// Takes all policies from the store's snapshot.
    pub(super) fn read_policies(&mut self, now: Now) {
        let stored = self
            .resources_in_force()
            .filter_map(|(key, stored)| match key {
                Key::Policy(room) => Some((room.clone(), longspan_store::decode(&stored.value)?)),
                _ => None,
            });
        let mut stored: BTreeMap<RoomName, resource::Policy> = stored.collect();
        let known: Vec<RoomName> = self.policies.by_room.keys().cloned().collect();
        for name in known {
            let policy = stored.remove(&name);
            self.policy_stored(now, name, policy);
        }
        for (name, policy) in stored {
            self.policy_stored(now, name, Some(policy));
        }
        self.policies.schedule(now.time);
    }

    /// A policy's resource was written or deleted, by this controller or anybody else.
    pub(super) fn policy_stored(
        &mut self,
        now: Now,
        name: RoomName,
        stored: Option<resource::Policy>,
    ) {
        if set_entry(&mut self.policies.by_room, name.clone(), stored) {
            self.policies.schedule(now.time);
            self.notify_room(&name);
        }
    }

    /// Rooms' groups, their members or the era may have changed.
    pub(super) fn push_policies_soon(&mut self, now: Now) {
        if !self.policies.by_room.is_empty() || !self.controls.tenants.is_empty() {
            self.policies.schedule(now.time + PUSH_DELAY);
        }
    }

    pub(super) fn reconcile_policies(&mut self, now: Now) {
        if self.policies.due().is_some_and(|due| due <= now.time) {
            self.policies.due = None;
            // First, so that a log that moves is confined on its way.
            self.push_policies();
            self.push_tenancy();
            self.confine_logs(now);
        }
    }

    /// The version that relays compare. A store that lost resources has a higher era: its policies then
    /// replace all that relays were sent before.
    fn wire_version(&self, policy: &resource::Policy) -> Generation {
        policy.version.max(Generation::new(self.era, 0))
    }

    /// The rooms in memory that have a policy of their own. Either set can be far larger than the other.
    fn open_rooms_with_policy(&self) -> Vec<&RoomName> {
        let (policies, rooms) = (&self.policies.by_room, &self.rooms);
        match policies.len() < rooms.len() {
            true => Vec::from_iter(policies.keys().filter(|name| rooms.contains_key(name))),
            false => Vec::from_iter(rooms.keys().filter(|name| policies.contains_key(name))),
        }
    }

    /// Sends each relay the policies of rooms in its groups, if they changed since it was last sent them.
    fn push_policies(&mut self) {
        if self.grace.until().is_some() {
            // Due again when the grace period ends.
            self.policies.schedule(self.now.time);
            return;
        }
        let mut lists: BTreeMap<NodeId, Vec<control::RoomPolicy>> = BTreeMap::new();
        let own = &self.policies.by_room;
        let tenants = self
            .controls
            .tenants
            .iter()
            .filter(|(_, it)| it.policy.is_some());
        let others = tenants.flat_map(|(tenant, _)| self.rooms_of(tenant));
        let others = others.filter(|(name, room)| {
            !own.contains_key(*name) && (room.is_used() || self.allowed_countries(name).is_some())
        });
        let mut names = self.open_rooms_with_policy();
        names.extend(others.map(|(name, _)| name));
        let pause = PUSH_DELAY * (names.len() / ROOMS_PER_DELAY) as u32;
        if names.len() > MAX_PER_RELAY {
            names.sort_by_cached_key(|name| {
                let room = &self.rooms[*name];
                (
                    room.is_prepared && !room.is_used(),
                    self.allowed_countries(name).is_none(),
                    !room.is_used(),
                )
            });
        }
        for name in names {
            let group = self.rooms.get(name).and_then(|room| room.group);
            let Some((policy, group)) = self.policy_of(name).zip(group) else {
                continue;
            };
            let message = control::RoomPolicy {
                tenant: name.tenant.to_string(),
                room: name.room.to_string(),
                word: self.wire_version(&policy).0,
                group: group.0,
                keep: Some(to_control(policy.retention)),
                ticket: self.room_terms(name).messages.ticket(),
            };
            let resource = self.group_resource(group);
            let members = resource.iter().flat_map(|group| group.all());
            let nodes: BTreeSet<&NodeId> = members.map(|member| &member.node).collect();
            for node in nodes {
                lists.entry(node.clone()).or_default().push(message.clone());
            }
        }
        self.policies.next_push = self.now.time + pause.min(MAX_PUSH_PAUSE);
        for node in self.nodes.values_mut().filter(|node| node.is_relay()) {
            let mut policies = lists.remove(&node.info.id).unwrap_or_default();
            longspan_proto::share::truncate(&mut policies, MAX_PER_RELAY, |policy| &policy.tenant);
            let policies = control::Policies { policies };
            if let Some(conn) = node.conn.filter(|_| node.policies_sent != policies) {
                node.policies_sent = policies.clone();
                let message = Some(to_node::Message::Policies(policies));
                self.outputs
                    .push_back(Output::Push(conn, ToNode { message }));
            }
        }
    }

    /// A relay reports which policies are in effect in the groups that it leads.
    pub(super) fn policies_reported(&mut self, id: &NodeId, reports: Vec<PolicyReport>) {
        if let Some(node) = self.nodes.get_mut(id).filter(|node| node.is_relay()) {
            node.policies_in_effect = reports
                .into_iter()
                .map(|report| ((report.group, report.room), report.keeps))
                .collect();
        }
    }

    /// Deletes policies that were reset, once the reset is in effect, and orphaned or obsolete ones whose rooms are gone.
    pub(super) fn delete_reset_policies(&mut self) {
        let reset = self.policies.by_room.iter().filter(|(name, policy)| {
            let group = self.rooms.get(*name).and_then(|room| room.group);
            let state = || self.view_policy(name).map(|view| view.state);
            let is_done = || matches!(state(), Ok(PolicyState::InEffect | PolicyState::NotOpen));
            match group {
                Some(_) => policy.is_reset() && is_done(),
                None => policy.is_reset() || policy.is_orphaned || self.is_obsolete(name, policy),
            }
        });
        let names: Vec<RoomName> = reset
            .map(|(name, _)| name.clone())
            .take(MAX_DELETED)
            .collect();
        for name in names {
            let key = Key::Policy(name.clone());
            self.commit_unaudited(Initiator::Policy(name, None), vec![(key, None)]);
        }
    }

    /// The retention that edges are sent with a room.
    pub(super) fn retention_of(&self, name: &RoomName) -> Option<control::Retention> {
        Some(to_control(self.policy_of(name)?.retention))
    }
}

fn to_control(retention: Retention) -> control::Retention {
    control::Retention {
        messages: retention.messages,
        bytes: retention.bytes,
        age_ms: retention.age_ms,
    }
}
