//! Tenants, and what edges enforce in their rooms. `platform` writes these resources; here they are mirrored and sent to
//! edges with each room.

pub mod resource;

use longspan_api::Quotas;
use longspan_proto::{
    control,
    ids::{Region, RoomName, Tenant},
};
use longspan_room::restriction::is_in_effect;
use longspan_topology::policy::Mode;

use super::Policies;
use crate::state::{
    PoliciesMut,
    context::{Context, schedule},
    rooms::Rooms,
    store::set_entry,
};

/// The lifted restrictions that a room's edges get: the newest.
const MAX_LIFTED_SENT: usize = 1_000;

impl Policies {
    pub fn quotas(&self, tenant: &Tenant) -> Quotas {
        let tenant = self.tenants.get(tenant);
        tenant.map(|it| it.quotas).unwrap_or_default()
    }

    pub fn is_closed(&self, cx: &Context, name: &RoomName) -> bool {
        let control = self.controls.get(name);
        control.is_some_and(|it| it.is_closed(cx.now.unix_ms))
    }

    /// Whether a room's class inherits the messages and state of the one that has ended.
    pub fn inherits(&self, name: &RoomName) -> bool {
        let (control, tenant) = (self.controls.get(name), self.tenants.get(&name.tenant));
        control.is_some_and(|it| it.inherits_ms == Some(it.ended_ms))
            || tenant.is_some_and(|it| it.keeps_state)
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
        let (restrictions, lifted) = self.restrictions(cx, name);
        let created = resource.is_created().then_some(&resource);
        let (tenant, (empty_timeout_s, departure_timeout_s)) =
            (self.tenants.get(&name.tenant), resource.livekit_timeouts());
        control::RoomControl {
            livekit_refresh: tenant.is_some_and(|it| it.livekit_refresh),
            livekit_chat: tenant.is_some_and(|it| it.livekit_chat),
            keeps_state: tenant.is_some_and(|it| it.keeps_state),
            inherits_ms: resource.inherits_ms.unwrap_or(0),
            empty_timeout_s,
            departure_timeout_s,
            max_participants: created.and_then(|it| it.max_participants).unwrap_or(0),
            metadata: created
                .and_then(|it| it.metadata.clone())
                .unwrap_or_default(),
            restrictions,
            lifted,
            quota_viewers: quotas.viewers,
            quota_bps: quotas.mbps.map(|mbps| (mbps * 1e6) as u64),
            recording: resource.recording.clone().unwrap_or_default(),
            is_recording_interrupted: resource.recording.is_some()
                && resource.is_recording_interrupted,
            cdn: self.cdn_of(name),
            p2p: self.has_p2p(name),
            exceeded_quota_rooms: rooms.exceeded_room_quota(cx, self, name),
            ..resource.state()
        }
    }

    /// A room's restrictions that are in effect, and those that were lifted, each ordered by identity.
    pub fn restrictions(
        &self,
        cx: &Context,
        name: &RoomName,
    ) -> (Vec<control::Restriction>, Vec<control::Restriction>) {
        let ended_ms = self.controls.get(name).map_or(0, |it| it.ended_ms);
        let all = self.restrictions.get(name).into_iter().flatten();
        let all = all.map(|(_, it)| it.current(cx.now.unix_ms, ended_ms));
        let (mut current, mut lifted): (Vec<_>, Vec<_>) = all.partition(is_in_effect);
        let newest_ms = |it: &control::Restriction| it.decisions.iter().map(|it| it.at_ms).max();
        lifted.retain(|it| newest_ms(it) > Some(0));
        lifted.sort_by_cached_key(|it| std::cmp::Reverse(newest_ms(it)));
        lifted.truncate(MAX_LIFTED_SENT);
        for all in [&mut current, &mut lifted] {
            all.sort_unstable_by(|a, b| a.identity.cmp(&b.identity));
        }
        (current, lifted)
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
