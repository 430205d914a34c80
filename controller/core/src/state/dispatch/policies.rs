//! What follows from changes of overrides, policies and the platform's resources.

use longspan_proto::ids::RoomName;
use longspan_store::decode;

use crate::state::{
    State,
    key::{PlatformKey, Target},
    resource,
    rooms::of_tenant,
};

impl State {
    /// An override's resource was written or deleted, by this controller or anybody else.
    pub(super) fn override_stored(&mut self, target: Target, stored: Option<resource::Override>) {
        if self.overrides.set(target, stored) {
            self.overrides_changed();
        }
    }

    /// Passes the overrides in force to the router and, in the directory, to all nodes.
    pub(crate) fn overrides_changed(&mut self) {
        self.overrides_mut().end_expired();
        let in_force = self.overrides.for_router();
        self.router.set_overrides(self.cx.now.time, in_force);
        self.membership_changed();
    }

    /// Extends the overrides of regions to their present nodes.
    pub(super) fn apply_region_overrides(&mut self) {
        if self.overrides_mut().update_regions() {
            let in_force = self.overrides.for_router();
            self.router.set_overrides(self.cx.now.time, in_force);
        }
    }

    /// A policy's resource was written or deleted, by this controller or anybody else.
    pub(crate) fn policy_stored(&mut self, name: RoomName, stored: Option<resource::Policy>) {
        if self.policies_mut().set(&name, stored) {
            self.delivery_mut().notify_room(&name);
        }
    }

    pub(crate) fn reconcile_policies(&mut self) {
        self.policies.clear_due();
        // First, so that a log that moves is confined on its way.
        self.push_policies();
        self.delivery_mut().push_tenancy();
        for name in self.policies_mut().logs_to_confine() {
            if let Some(to) = self.groups_mut().group_for(&name) {
                self.rooms_mut().move_within_residency(name, to);
            }
        }
    }

    /// Sends each relay the policies of rooms in its groups, if they changed since it was last sent them.
    fn push_policies(&mut self) {
        if let Some(lists) = self.policies_mut().lists_for_relays() {
            self.delivery_mut().push_policy_lists(lists);
        }
    }

    /// A resource was written, or deleted.
    pub(crate) fn platform_stored(&mut self, key: PlatformKey, value: Option<&str>) {
        match key {
            PlatformKey::Tenant(tenant) => {
                let stored = value.and_then(decode);
                let changed = self.policies_mut().tenant_stored(&tenant, stored);
                let mut rooms = self.rooms_mut();
                let policies = rooms.policies;
                rooms.queue_homeless(of_tenant(policies.controls(), &tenant).map(|(name, _)| name));
                self.delivery_mut().notify_rooms(changed);
            }
            PlatformKey::Control(name) => {
                let was_closed = self.policies.is_closed(&self.cx, &name);
                if self.policies.control_stored(&name, value.and_then(decode)) {
                    self.rooms_mut().queue_homeless(std::iter::once(&name));
                    if was_closed {
                        self.rooms_mut().reopened(&name);
                    }
                    let changed = self
                        .rooms
                        .with_quota_changes(&self.cx, &self.policies, &name);
                    self.delivery_mut().notify_rooms(changed);
                }
            }
            PlatformKey::Restriction((name, hash)) => {
                let stored = value.and_then(decode);
                if self.policies.restriction_stored(&name, hash, stored) {
                    self.delivery_mut().notify_room(&name);
                }
            }
            PlatformKey::Prepared(name) => {
                if self.rooms_mut().prepared_stored(&name, value.is_some()) {
                    self.place_room(&name);
                }
            }
            // These are read from the mirror when they are needed.
            PlatformKey::GenerationFloor | PlatformKey::Tombstone(_) => {}
            PlatformKey::StoreLoss => self.loss_stored(value.and_then(decode)),
            PlatformKey::Version => {
                if let Some(record) = value.and_then(decode)
                    && self.versions.stored(record)
                {
                    self.version_raised();
                }
            }
            PlatformKey::Tariff(net) => {
                if self.overrides.tariff_stored(net, value.and_then(decode)) {
                    self.overrides_changed();
                }
            }
            PlatformKey::Cdn(scope) => {
                let stored = value.and_then(decode);
                let changed = self.policies_mut().cdn_stored(scope, stored);
                self.delivery_mut().notify_rooms(changed);
            }
        }
    }
}
