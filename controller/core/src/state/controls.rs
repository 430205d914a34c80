//! Tenants, and what edges enforce in their rooms. `platform` writes these resources; here they are mirrored and sent to
//! edges with each room.

pub mod resource;

use std::collections::BTreeMap;

use longspan_api::{Quotas, RoomSettings, TenantUsage};
use longspan_proto::{
    control,
    features::SCHEDULING,
    ids::{NodeId, RoomName, Stream, Tenant},
};
use longspan_store::decode;
use longspan_topology::policy::Mode;

use super::{
    ClaimError, Now, RequestError, State, cdns::Cdns, key::PlatformKey, mirror::set_entry,
    rooms::Room,
};

/// The parsed resources.
#[derive(Debug, Default)]
pub(super) struct Controls {
    pub tenants: BTreeMap<Tenant, resource::Tenant>,
    pub rooms: BTreeMap<RoomName, resource::Control>,
    pub cdns: Cdns,
    /// By the hash in their keys.
    restrictions: BTreeMap<RoomName, BTreeMap<String, resource::Restriction>>,
}

/// A room whose participants must be counted.
#[derive(Debug, Clone)]
pub struct CountedRoom {
    /// The room.
    pub name: RoomName,
    /// The edges that serve it.
    pub edges: Vec<NodeId>,
    /// Its resource, if it was created and has not ended.
    pub control: Option<resource::Control>,
    /// Its tenant has a quota that edges enforce.
    pub has_quota: bool,
    /// It has streams, viewers or members. That includes anonymous users and those at older or cut-off edges.
    pub has_sessions: bool,
}

/// No room of the tenant sorts before this name.
pub(super) fn first_room(tenant: &Tenant) -> Option<RoomName> {
    let (tenant, room) = (tenant.clone(), "-".parse().ok()?);
    Some(RoomName { tenant, room })
}

/// The entries of a tenant's rooms.
pub(super) fn of_tenant<'a, T>(
    all: &'a BTreeMap<RoomName, T>,
    tenant: &'a Tenant,
) -> impl Iterator<Item = (&'a RoomName, &'a T)> {
    let rooms = (first_room(tenant).into_iter()).flat_map(|first| all.range(first..));
    rooms.take_while(move |(name, _)| name.tenant == *tenant)
}

impl State {
    /// A resource was written, or deleted.
    pub(super) fn platform_stored(&mut self, now: Now, key: PlatformKey, value: Option<&str>) {
        let controls = &mut self.controls;
        match key {
            PlatformKey::Tenant(tenant) => {
                if set_entry(
                    &mut controls.tenants,
                    tenant.clone(),
                    value.and_then(decode),
                ) {
                    self.default_policy_stored(now);
                    let rooms = self.rooms_of(&tenant).map(|(name, _)| name.clone());
                    for name in rooms.collect::<Vec<_>>() {
                        self.notify_room(&name);
                    }
                }
            }
            PlatformKey::Control(name) => {
                let was_closed = self.is_closed(&name);
                if set_entry(
                    &mut self.controls.rooms,
                    name.clone(),
                    value.and_then(decode),
                ) {
                    // A reopened room queues for the quota behind those in use.
                    if let Some(room) = self.rooms.get_mut(&name).filter(|_| was_closed) {
                        room.used_since_ms = now.unix_ms;
                    }
                    self.notify_room(&name);
                    self.apply_room_quota(&name.tenant);
                }
            }
            PlatformKey::Restriction((name, hash)) => {
                let of_room = controls.restrictions.entry(name.clone()).or_default();
                let is_changed = set_entry(of_room, hash, value.and_then(decode));
                if of_room.is_empty() {
                    controls.restrictions.remove(&name);
                }
                if is_changed {
                    self.notify_room(&name);
                }
            }
            PlatformKey::Prepared(name) => self.prepared_stored(now, name, value.is_some()),
            // Read from the mirror when a stream is claimed.
            PlatformKey::GenerationFloor => {}
            PlatformKey::StoreLoss => self.loss_stored(now, value.and_then(decode)),
            PlatformKey::Tariff(net) => self.tariff_stored(now, net, value.and_then(decode)),
            PlatformKey::Cdn(scope) => self.cdn_stored(scope, value.and_then(decode)),
        }
    }

    pub(super) fn rooms_of<'a>(
        &'a self,
        tenant: &'a Tenant,
    ) -> impl Iterator<Item = (&'a RoomName, &'a Room)> {
        of_tenant(&self.rooms, tenant)
    }

    pub(super) fn quotas(&self, tenant: &Tenant) -> Quotas {
        let tenant = self.controls.tenants.get(tenant);
        tenant.map(|it| it.quotas).unwrap_or_default()
    }

    pub(super) fn is_closed(&self, name: &RoomName) -> bool {
        let control = self.controls.rooms.get(name);
        control.is_some_and(|it| it.is_closed(self.now.unix_ms))
    }

    /// A tenant's rooms that edges serve and that have not ended.
    pub fn rooms_in_use(&self, tenant: &Tenant) -> Vec<RoomName> {
        let rooms = self.rooms_of(tenant);
        let used = rooms.filter(|(name, room)| !room.edges.is_empty() && !self.is_closed(name));
        used.map(|(name, _)| name.clone()).collect()
    }

    /// Names a node or controller that lacks start times, prepared rooms and locked or expiring policies.
    pub fn lacks_scheduling(&self) -> Option<&NodeId> {
        let controllers = self.membership.recent_controllers(self.now.unix_ms);
        let controllers = controllers.map(|(id, controller)| (id, controller.features));
        let nodes = self.nodes.iter().map(|(id, node)| (id, node.info.features));
        let mut all = controllers.chain(nodes);
        all.find_map(|(id, features)| (!SCHEDULING.is_in(features)).then_some(id))
    }

    /// Refuses `what` while a node or controller would ignore it.
    pub fn check_scheduling(&self, what: &str) -> Result<(), RequestError> {
        self.lacks_scheduling().map_or(Ok(()), |older| {
            let why = format!("{older} does not support {what}; upgrade or remove it");
            Err(RequestError::Refused(why))
        })
    }

    /// Refuses a new stream beyond the tenant's quota.
    pub(super) fn check_publishers(
        &self,
        room: &RoomName,
        stream: &Stream,
    ) -> Result<(), ClaimError> {
        let Some(quota) = self.quotas(&room.tenant).publishers else {
            return Ok(());
        };
        let published = self.rooms_of(&room.tenant);
        let published =
            published.flat_map(|(name, it)| it.streams.keys().map(move |it| (name, it)));
        let claimed = self
            .claims
            .waiting_for()
            .filter(|(it, _)| it.tenant == room.tenant);
        let all: std::collections::BTreeSet<_> = published.chain(claimed).collect();
        if all.contains(&(room, stream)) || all.len() < quota as usize {
            return Ok(());
        }
        Err(ClaimError::Limit {
            what: "the tenant's quota of publishers",
            limit: quota as usize,
        })
    }

    /// What edges enforce in a room.
    pub fn room_control(&self, name: &RoomName) -> control::RoomControl {
        let resource = self.controls.rooms.get(name).cloned().unwrap_or_default();
        let quotas = self.quotas(&name.tenant);
        let restrictions = self.restrictions(name).into_iter();
        let restrictions = restrictions.map(|it| control::Restriction {
            identity: it.identity,
            removed_ms: it.removed_ms,
            banned_until_ms: it.banned_until_ms,
            permissions: Some(control::Permissions {
                audio: it.permissions.audio,
                video: it.permissions.video,
                messages: it.permissions.messages,
            }),
        });
        let stopped = resource.stopped.iter();
        let stopped = stopped.map(|(stream, stop)| control::StoppedStream {
            stream: stream.to_string(),
            stopped_ms: stop.at_ms,
            until_ms: stop.until_ms,
        });
        let created = resource.is_created().then_some(&resource);
        control::RoomControl {
            ended_ms: resource.ended_ms,
            closed_until_ms: resource.closed_until_ms,
            max_participants: created.and_then(|it| it.max_participants).unwrap_or(0),
            metadata: created
                .and_then(|it| it.metadata.clone())
                .unwrap_or_default(),
            restrictions: restrictions.collect(),
            stopped: stopped.collect(),
            quota_viewers: quotas.viewers,
            quota_bps: quotas.mbps.map(|mbps| (mbps * 1e6) as u64),
            recording: resource.recording.clone().unwrap_or_default(),
            is_recording_interrupted: resource.recording.is_some()
                && resource.is_recording_interrupted,
            cdn: self.cdn_of(name),
            p2p: self.has_p2p(name),
            exceeded_quota_rooms: self.exceeded_room_quota(name),
            starts_ms: created.and_then(|control| control.starts_ms).unwrap_or(0),
        }
    }

    /// The request with which edges confirm a room's control, and the edges that serve the room.
    pub fn confirmation(&self, name: &RoomName) -> (control::Confirm, Vec<NodeId>) {
        let confirm = control::Confirm {
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            revision: self.wire_revision(),
            control: Some(self.room_control(name)),
        };
        (confirm, self.edges_of(name))
    }

    /// The edges that serve a room.
    pub fn edges_of(&self, name: &RoomName) -> Vec<NodeId> {
        let room = self.rooms.get(name);
        room.into_iter()
            .flat_map(|it| it.edges.keys().cloned())
            .collect()
    }

    /// A room's restrictions that are in effect, ordered by identity.
    pub fn restrictions(&self, name: &RoomName) -> Vec<resource::Restriction> {
        let ended_ms = self.controls.rooms.get(name).map_or(0, |it| it.ended_ms);
        let all = self.controls.restrictions.get(name).into_iter().flatten();
        let current = all.filter_map(|(_, it)| it.in_effect(self.now.unix_ms, ended_ms));
        let mut current: Vec<_> = current.collect();
        current.sort_unstable_by(|a, b| a.identity.cmp(&b.identity));
        current
    }

    /// How a room was created or ended; none if it was neither.
    pub fn room_resource(&self, name: &RoomName) -> Option<&resource::Control> {
        self.controls.rooms.get(name)
    }

    /// The created rooms whose use has to be recorded, so that they do not expire.
    pub fn rooms_with_use_due(&self) -> Vec<RoomName> {
        let due = self.controls.rooms.iter().filter(|(name, control)| {
            let room = self.rooms.get(name);
            let is_open = room.is_some_and(|room| room.is_used() || !room.is_prepared);
            control.is_use_due(is_open, self.now.unix_ms)
        });
        due.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn room_settings(&self, name: &RoomName) -> RoomSettings {
        let resource = self.controls.rooms.get(name).cloned().unwrap_or_default();
        let closed = resource.is_closed(self.now.unix_ms);
        let shown = Some(&resource).filter(|it| closed || it.is_created());
        RoomSettings {
            closed,
            ended_ms: Some(resource.ended_ms).filter(|ms| *ms > 0),
            closed_until_ms: closed.then_some(resource.closed_until_ms),
            metadata: shown.and_then(|it| it.metadata.clone()),
            max_participants: shown.and_then(|it| it.max_participants),
            end_when_empty_s: shown.and_then(|it| Some(it.end_when_empty_ms? as f64 / 1e3)),
            starts_ms: shown.and_then(|control| control.starts_ms),
            transcoding: shown.and_then(|control| control.transcoding.clone()),
            p2p: self.has_p2p(name),
        }
    }

    /// Whether a room's mode is `broadcast`, by its own policy or its tenant's.
    pub fn is_broadcast(&self, name: &RoomName) -> bool {
        let paths = self.path_policy_of(name);
        paths.is_some_and(|it| it.class.mode == Mode::Broadcast)
    }

    /// Other modes have no time for the delay that it adds.
    fn has_p2p(&self, name: &RoomName) -> bool {
        let control = self.controls.rooms.get(name);
        control.is_some_and(|it| it.is_created() && it.p2p) && self.is_broadcast(name)
    }

    /// A tenant's rooms and publishers, and the edges that know the rest of its usage.
    pub fn tenant_usage(&self, tenant: &Tenant) -> (TenantUsage, Vec<NodeId>) {
        let rooms = || self.rooms_of(tenant).map(|(_, room)| room);
        let usage = TenantUsage {
            rooms: self.occupied_rooms(tenant).len() as u32,
            publishers: rooms().map(|room| room.streams.len() as u32).sum(),
            ..TenantUsage::default()
        };
        let mut edges: Vec<NodeId> = rooms().flat_map(|it| it.edges.keys().cloned()).collect();
        edges.sort_unstable();
        edges.dedup();
        (usage, edges)
    }

    /// The rooms with a limit, a quota or a CDN's threshold on their participants, and those that end when they are empty.
    pub fn counted_rooms(&self) -> Vec<CountedRoom> {
        if self.controls.rooms.is_empty()
            && self.controls.tenants.is_empty()
            && self.controls.cdns.is_empty()
        {
            return Vec::new();
        }
        // Until edges have named their rooms again, all rooms look empty.
        if self.grace.until().is_some() {
            return Vec::new();
        }
        let counted = self.rooms.iter().filter_map(|(name, room)| {
            let control = self.controls.rooms.get(name).filter(|it| it.is_created());
            let quotas = self.quotas(&name.tenant);
            let has_quota = quotas.viewers.is_some() || quotas.mbps.is_some();
            let is_used = !room.edges.is_empty();
            let has_threshold = self.cdn_of(name).is_some_and(|it| it.above > 0);
            let is_counted = (is_used && (has_quota || has_threshold))
                || control.is_some_and(|it| {
                    (it.max_participants.is_some() && is_used) || it.end_when_empty_ms.is_some()
                });
            is_counted.then(|| CountedRoom {
                name: name.clone(),
                edges: room.edges.keys().cloned().collect(),
                control: control.cloned(),
                has_quota,
                has_sessions: room.has_sessions() || self.is_unheard(name),
            })
        });
        counted.collect()
    }
}
