//! Tenants, and what edges enforce in their rooms. `platform` writes these resources; here they are mirrored and sent to
//! edges with each room.

pub mod resource;

use longspan_api::Quotas;
use longspan_proto::{
    control,
    ids::{Region, RoomName, Tenant},
};
use longspan_topology::policy::Mode;

use super::Policies;
use crate::state::{
    PoliciesMut,
    context::{Context, schedule},
    rooms::Rooms,
    store::set_entry,
};

impl Policies {
    pub fn quotas(&self, tenant: &Tenant) -> Quotas {
        let tenant = self.tenants.get(tenant);
        tenant.map(|it| it.quotas).unwrap_or_default()
    }

    pub fn is_closed(&self, cx: &Context, name: &RoomName) -> bool {
        let control = self.controls.get(name);
        control.is_some_and(|it| it.is_closed(cx.now.unix_ms))
    }

    /// What edges enforce in a room.
    pub fn room_control(
        &self,
        cx: &Context,
        rooms: &Rooms,
        name: &RoomName,
    ) -> control::RoomControl {
        let resource = self.controls.get(name).cloned().unwrap_or_default();
        let quotas = self.quotas(&name.tenant);
        let restrictions = self.restrictions(cx, name).into_iter();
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
        let (tenant, (empty_timeout_s, departure_timeout_s)) =
            (self.tenants.get(&name.tenant), resource.livekit_timeouts());
        control::RoomControl {
            livekit_refresh: tenant.is_some_and(|it| it.livekit_refresh),
            livekit_chat: tenant.is_some_and(|it| it.livekit_chat),
            empty_timeout_s,
            departure_timeout_s,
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
            exceeded_quota_rooms: rooms.exceeded_room_quota(cx, self, name),
            starts_ms: created.and_then(|control| control.starts_ms).unwrap_or(0),
        }
    }

    /// A room's restrictions that are in effect, ordered by identity.
    pub fn restrictions(&self, cx: &Context, name: &RoomName) -> Vec<resource::Restriction> {
        let ended_ms = self.controls.get(name).map_or(0, |it| it.ended_ms);
        let all = self.restrictions.get(name).into_iter().flatten();
        let current = all.filter_map(|(_, it)| it.in_effect(cx.now.unix_ms, ended_ms));
        let mut current: Vec<_> = current.collect();
        current.sort_unstable_by(|a, b| a.identity.cmp(&b.identity));
        current
    }

    /// How a room was created or ended; none if it was neither.
    pub fn control(&self, name: &RoomName) -> Option<&resource::Control> {
        self.controls.get(name)
    }

    /// A room's home region: its own while it is created, or else its tenant's.
    pub fn home_of(&self, name: &RoomName) -> Option<&Region> {
        let created = self.control(name).filter(|control| control.is_created());
        let own = created.and_then(|control| control.home.as_ref());
        own.or_else(|| self.tenants.get(&name.tenant)?.home.as_ref())
    }

    /// Whether a room is created and has a home, and therefore has a group without any user.
    pub fn is_homed(&self, name: &RoomName) -> bool {
        self.control(name)
            .is_some_and(|control| control.is_created())
            && self.home_of(name).is_some()
    }

    /// Whether a room's mode is `broadcast`, by its own policy or its tenant's.
    pub fn is_broadcast(&self, name: &RoomName) -> bool {
        let paths = self.path_policy_of(name);
        paths.is_some_and(|it| it.class.mode == Mode::Broadcast)
    }

    /// Other modes have no time for the delay that it adds.
    pub fn has_p2p(&self, name: &RoomName) -> bool {
        let control = self.controls.get(name);
        control.is_some_and(|it| it.is_created() && it.p2p) && self.is_broadcast(name)
    }

    /// Returns whether the room's control has changed.
    pub fn control_stored(&mut self, name: &RoomName, stored: Option<resource::Control>) -> bool {
        set_entry(&mut self.controls, name.clone(), stored)
    }

    /// Returns whether the room's restrictions have changed.
    pub fn restriction_stored(
        &mut self,
        name: &RoomName,
        hash: String,
        stored: Option<resource::Restriction>,
    ) -> bool {
        let of_room = self.restrictions.entry(name.clone()).or_default();
        let is_changed = set_entry(of_room, hash, stored);
        if of_room.is_empty() {
            self.restrictions.remove(name);
        }
        is_changed
    }
}

impl PoliciesMut<'_> {
    /// A tenant was written, or deleted. Returns the rooms to send.
    pub fn tenant_stored(
        &mut self,
        tenant: &Tenant,
        stored: Option<resource::Tenant>,
    ) -> Vec<RoomName> {
        if !set_entry(&mut self.policies.tenants, tenant.clone(), stored) {
            return Vec::new();
        }
        schedule(&mut self.policies.due, self.cx.now.time);
        let rooms = self.rooms.of_tenant(tenant);
        rooms.map(|(name, _)| name.clone()).collect()
    }
}
