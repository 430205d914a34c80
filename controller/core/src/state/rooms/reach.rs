//! Which rooms may have classes that the controller cannot see (docs/decisions/placement-groups.md).

use std::collections::BTreeSet;

use longspan_proto::{
    ids::{Region, RoomName},
    wire::Role,
};

use super::{Room, Rooms};
use crate::state::{
    PoliciesMut, RoomsMut, context::Context, groups::Groups, key::GroupId, nodes::Nodes,
    policies::Policies,
};

/// What is cut off, or only just back.
pub(crate) struct Reach<'a> {
    rooms: &'a Rooms,
    groups: &'a Groups,
    policies: &'a Policies,
    /// Nodes start classes without a controller.
    pub has_autonomy: bool,
    /// The regions with relays, none of which is heard, in a country where an edge is not heard either.
    regions: BTreeSet<&'a Region>,
    countries: BTreeSet<&'a String>,
    /// All regions of their countries.
    neighbours: BTreeSet<&'a Region>,
    /// The rooms that had users at the edges there, as `tenant/room`.
    classes: BTreeSet<&'a str>,
    /// The groups of which at least half the members have no session.
    silent: BTreeSet<GroupId>,
}

impl RoomsMut<'_> {
    pub fn reach(&self) -> Reach<'_> {
        Reach::new(self.cx, self.nodes, self.rooms, self.groups, self.policies)
    }
}

impl PoliciesMut<'_> {
    pub fn reach(&self) -> Reach<'_> {
        Reach::new(self.cx, self.nodes, self.rooms, self.groups, self.policies)
    }
}

impl<'a> Reach<'a> {
    pub fn new(
        cx: &Context,
        nodes: &'a Nodes,
        rooms: &'a Rooms,
        groups: &'a Groups,
        policies: &'a Policies,
    ) -> Reach<'a> {
        let has_autonomy = !cx.limits.snapshot_max_age.is_zero();
        let known = || {
            nodes
                .membership()
                .known()
                .map(|(_, known)| known)
                .take_while(|_| has_autonomy)
        };
        let (edges, mut relays): (Vec<_>, Vec<_>) = known()
            .filter(|known| nodes.is_away(cx, known))
            .partition(|known| known.info.role == Role::Edge);
        let away = BTreeSet::from_iter(relays.iter().map(|relay| relay.info.id.clone()));
        relays.retain(|relay| {
            nodes
                .relays_in(&relay.info.region)
                .all(|other| away.contains(&other.info.id))
                && edges
                    .iter()
                    .any(|edge| edge.info.country == relay.info.country)
        });
        let countries = BTreeSet::from_iter(relays.iter().map(|relay| &relay.info.country));
        let neighbours = known().filter(|known| countries.contains(&known.info.country));
        let edges = edges
            .into_iter()
            .filter(|edge| countries.contains(&edge.info.country));
        let silent = groups.resources().filter(|(_, group)| {
            let heard = group
                .all()
                .filter(|member| nodes.is_connected(&member.node));
            has_autonomy && 2 * heard.count() <= group.all().count()
        });
        Reach {
            rooms,
            groups,
            policies,
            has_autonomy,
            regions: relays.iter().map(|relay| &relay.info.region).collect(),
            neighbours: neighbours.map(|known| &known.info.region).collect(),
            classes: edges
                .flat_map(|edge| &edge.rooms)
                .map(String::as_str)
                .collect(),
            silent: silent.map(|(id, _)| *id).collect(),
            countries,
        }
    }

    /// Whether a room that looks empty may not be.
    pub fn may_have_users(&self, name: &RoomName) -> bool {
        self.concerns(name, &self.regions)
    }

    /// Whether a node may use a room's group or settings, as its snapshot has them. A class that began in time may run for
    /// any time, so a silent group keeps its rooms until it is back or recovered.
    pub fn may_be_used(&self, name: &RoomName) -> bool {
        let is_held = |room: &Room| {
            room.group.is_some_and(|group| self.silent.contains(&group))
                || room
                    .countries
                    .iter()
                    .any(|country| self.countries.contains(country))
        };
        self.rooms.get(name).is_some_and(is_held) || self.concerns(name, &self.neighbours)
    }

    fn concerns(&self, name: &RoomName, regions: &BTreeSet<&Region>) -> bool {
        if regions.is_empty() {
            return false;
        }
        let of_log = self
            .groups
            .groups_of_log(self.rooms, name)
            .map(|group| &group.region);
        of_log
            .chain(self.policies.home_of(name))
            .any(|region| regions.contains(region))
            || self.classes.contains(name.to_string().as_str())
    }
}
