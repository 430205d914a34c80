//! What a snapshot says of a room, and in which countries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use longspan_proto::{
    control::RoomState,
    ids::{Region, RoomName, Tenant},
};
use prost::Message;

use super::table::Entry;
use crate::state::{DeliveryMut, nodes::Nodes, rooms::Rooms};

/// The bytes of a room's metadata that go to every country. Longer metadata goes only to the room's own.
const MAX_COMMON_METADATA: usize = 256;

/// What all entries depend on.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Basis {
    /// Where each region's relays are, including those that are down or cut off.
    countries: BTreeMap<Region, BTreeSet<String>>,
    /// Set if all relays are in one country.
    only_country: Option<String>,
}

impl Basis {
    pub fn of(nodes: &Nodes) -> Basis {
        let mut countries = BTreeMap::<Region, BTreeSet<String>>::new();
        for relay in nodes.listed_relays() {
            countries
                .entry(relay.region.clone())
                .or_default()
                .insert(relay.country.clone());
        }
        let mut all = BTreeSet::from_iter(countries.values().flatten().cloned());
        Basis {
            only_country: all.pop_first().filter(|_| all.is_empty()),
            countries,
        }
    }
}

impl DeliveryMut<'_> {
    /// The settings of a tenant's rooms other than `listed`. None: the tenant does not exist.
    pub(super) fn default_settings(
        &self,
        tenant: &Tenant,
        listed: &BTreeSet<RoomName>,
    ) -> Option<RoomState> {
        if !self.policies.tenants().contains_key(tenant) && *tenant != Tenant::default_tenant() {
            return None;
        }
        // Relays compare tickets bytewise, so these are derived like those of any room.
        let rooms = (0..=listed.len()).filter_map(|number| number.to_string().parse().ok());
        let mut names = rooms.map(|room| RoomName {
            tenant: tenant.clone(),
            room,
        });
        Some(self.settings(&names.find(|name| !listed.contains(name))?))
    }

    /// None: the tenant's default says everything about the room.
    pub(super) fn room_entry(
        &self,
        basis: &Basis,
        name: &RoomName,
        default: &RoomState,
    ) -> Option<Entry> {
        let mut state = self.settings(name);
        // What only orders late actions is no reason for an entry.
        let mut bare = state.clone();
        if let Some(control) = &mut bare.control {
            (control.decided_ms, control.lifted) = Default::default();
        }
        let has_settings = bare != *default;
        state.room = name.room.to_string();
        let elsewhere = has_settings.then(|| self.value_abroad(name, state.clone()));
        if let Some(room) = self.rooms.get(name)
            && let Some(group) = room.group
            && !room.is_retiring
        {
            state.group = group.0;
            state.moved = room.moved.map_or(0, |transfer| transfer.0);
            // In the stored order, which no election changes.
            for member in self
                .groups
                .resource(group)
                .iter()
                .flat_map(|group| group.all())
            {
                let member = member.node.to_string();
                if !state.members.contains(&member) {
                    state.members.push(member);
                }
            }
        }
        (has_settings || state.group != 0).then(|| Entry {
            tenant: name.tenant.to_string(),
            countries: Vec::from_iter(self.countries_of(basis, name, &state.residency)),
            value: state.encode_to_vec().into(),
            elsewhere,
        })
    }

    /// A room's state without its name, its group, and whatever depends on the use of rooms.
    fn settings(&self, name: &RoomName) -> RoomState {
        let policies = self.policies;
        let terms = policies.room_terms(self.store, self.rooms, self.groups, name);
        let paths = policies.path_policy_of(name).into_iter();
        let quotas = policies.quotas(&name.tenant);
        RoomState {
            tenant: name.tenant.to_string(),
            keep: policies.retention_of(name),
            control: Some(policies.room_control(self.cx, &Rooms::default(), name)),
            residency: paths.flat_map(|paths| paths.class.residency).collect(),
            media_ticket: terms.media.ticket(),
            messages_ticket: terms.messages.ticket(),
            // Only the leader can count these, so edges wait for it while they have one.
            is_partial: quotas.rooms.is_some() || quotas.publishers.is_some(),
            ..RoomState::default()
        }
    }

    /// The settings if they name nobody and bind no path, or else the empty value, which refuses the room.
    fn value_abroad(&self, name: &RoomName, mut state: RoomState) -> Bytes {
        let control = state.control.get_or_insert_default();
        control
            .stopped
            .retain(|stop| self.cx.now.unix_ms < stop.until_ms);
        control.lifted.clear();
        if control.metadata.len() > MAX_COMMON_METADATA {
            control.metadata.clear();
        }
        let policy = self.policies.by_room().get(name);
        let is_common = control.restrictions.is_empty()
            && control.stopped.is_empty()
            && policy.is_none_or(|policy| policy.is_reset())
            && self.policies.allowed_countries(name).is_none();
        match is_common {
            true => state.encode_to_vec().into(),
            false => Bytes::new(),
        }
    }

    /// Where a room runs, has run since it was opened, or is meant to run.
    fn countries_of(
        &self,
        basis: &Basis,
        name: &RoomName,
        residency: &[String],
    ) -> BTreeSet<String> {
        if let Some(allowed) = self.policies.allowed_countries(name) {
            return allowed;
        }
        let mut countries = BTreeSet::from_iter(residency.iter().chain(&basis.only_country));
        if let Some(room) = self.rooms.get(name) {
            let groups = self.groups.groups_of_log(self.rooms, name);
            let members = groups
                .flat_map(|group| group.all())
                .map(|member| &member.node);
            countries.extend(
                room.edges
                    .keys()
                    .chain(members)
                    .flat_map(|id| self.nodes.countries_of(id)),
            );
            countries.extend(&room.countries);
        }
        let home = self
            .policies
            .home_of(name)
            .and_then(|region| basis.countries.get(region));
        countries.extend(home.into_iter().flatten());
        countries.into_iter().cloned().collect()
    }
}
