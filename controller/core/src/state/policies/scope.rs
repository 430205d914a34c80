//! The residency scope `all`: where a room's data may be, and the move of its log there (docs/operator/residency.md).

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::{
    features::RESIDENCY,
    ids::{NodeId, RoomName},
};

use super::super::{
    ClaimError, Now, RequestError, State,
    key::GroupId,
    resource::{self, Scope},
};
use crate::placement::MEMBERS;

/// The pause before a log that could not start to move is looked at again.
const RETRY: Duration = Duration::from_millis(500);
/// The pause after a move that failed, in ms. Each attempt holds the room's messages for up to 3 s.
const PAUSE_AFTER_FAILURE_MS: u64 = 10_000;

impl State {
    /// The only countries in which a room's data may be carried or stored (ISO 3166-1 alpha-2); none: anywhere. A node
    /// without a country is in none of them. A residency with the scope `media` restricts only the paths of streams,
    /// so it gives none.
    pub fn allowed_countries(&self, room: &RoomName) -> Option<BTreeSet<String>> {
        let paths = self.path_policy_of(room)?;
        (paths.scope == Scope::All).then_some(paths.class.residency)
    }

    /// The same for a room's journal in a group, which may outlast the room's policy.
    pub fn journal_countries(&self, room: &RoomName, group: GroupId) -> Option<BTreeSet<String>> {
        let group = self
            .group_resource(group)
            .filter(|group| !group.residency.is_empty() && !self.rooms.contains_key(room));
        let confined = group.map(|group| group.residency.clone());
        confined.or_else(|| self.allowed_countries(room))
    }

    /// The relays that store a room's log now, or are receiving it.
    pub fn log_replicas(&self, room: &RoomName) -> Vec<NodeId> {
        let members = self.groups_of_log(room).flat_map(resource::Group::all);
        members.map(|member| member.node.clone()).collect()
    }

    /// Whether the backbone can keep a room within these countries.
    pub(super) fn check_scope_all(
        &self,
        countries: &BTreeSet<String>,
        force: bool,
    ) -> Result<(), RequestError> {
        let refused = |why: String| Err(RequestError::Refused(why));
        if countries.is_empty() {
            return refused("the residency scope all requires a residency".into());
        }
        if let Some(why) = self.lacks_residency() {
            return refused(why);
        }
        let inside = || (self.nodes.values()).filter(|it| countries.contains(&it.info.country));
        let relays = inside().filter(|it| self.usable_disk(it).is_some()).count();
        let why = if relays < MEMBERS {
            format!(
                "a message log needs {MEMBERS} relays with storage, but the number in service in {} is {relays}",
                list(countries)
            )
        } else if inside().all(|it| it.is_relay()) {
            format!("no edge is in {}, so no user could join", list(countries))
        } else {
            return Ok(());
        };
        match force {
            true => Ok(()),
            false => refused(format!("{why} (use force to set it anyway)")),
        }
    }

    /// Names a node or controller that would ignore the scope.
    fn lacks_residency(&self) -> Option<String> {
        let mut controllers = self.membership.recent_controllers(self.now.unix_ms);
        let controller = controllers.find(|(_, it)| !RESIDENCY.is_in(it.features));
        let old = self
            .node_without_residency()
            .or(controller.map(|it| it.0))?;
        Some(format!(
            "{old} does not support the residency scope all; upgrade or remove it"
        ))
    }

    /// Why a room's scope `all` is not in effect yet.
    pub(super) fn scope_pending(&self, name: &RoomName) -> Option<String> {
        let countries = self.allowed_countries(name)?;
        if self.is_log_within(name, &countries) {
            return self.lacks_residency();
        }
        let room = self.rooms.get(name)?;
        let failed = room.last_move.as_ref().and_then(|it| it.failed.as_ref());
        let mut usable = self
            .nodes
            .values()
            .filter(|it| self.usable_disk(it).is_some());
        let why = match failed {
            _ if !usable.any(|it| countries.contains(&it.info.country)) => {
                "; no relay with storage is in service there".to_owned()
            }
            Some(why) => format!("; the last move failed: {why}"),
            None => String::new(),
        };
        Some(format!(
            "the room's message log has not moved to {} yet{why}",
            list(&countries)
        ))
    }

    /// Refuses a publisher at an edge that the room's residency excludes.
    pub(in crate::state) fn check_publishing_edge(
        &self,
        room: &RoomName,
        edge: &NodeId,
    ) -> Result<(), ClaimError> {
        match self.allowed_countries(room).zip(self.nodes.get(edge)) {
            Some((countries, node)) if !countries.contains(&node.info.country) => {
                let (room, edge) = (room.clone(), edge.clone());
                Err(ClaimError::Residency { room, edge })
            }
            _ => Ok(()),
        }
    }

    /// The group that has a room's log, and the one to which it is moving.
    pub(super) fn groups_of_log(&self, name: &RoomName) -> impl Iterator<Item = &resource::Group> {
        let room = self.rooms.get(name).into_iter();
        let ids = room.flat_map(|room| [room.group, room.moving.as_ref().map(|it| it.to)]);
        ids.filter_map(|id| self.group_resource(id?))
    }

    /// True for a room that is in no group yet: it will be placed within them.
    pub(super) fn is_log_within(&self, name: &RoomName, countries: &BTreeSet<String>) -> bool {
        self.groups_of_log(name).all(|it| it.is_within(countries))
    }

    /// Starts to move the logs that are outside their rooms' countries.
    pub(super) fn confine_logs(&mut self, now: Now) {
        let tenants = self.controls.tenants.iter();
        let tenants = tenants.filter(|(_, it)| it.policy.is_some());
        let inherited = tenants.flat_map(|(tenant, _)| self.rooms_of(tenant));
        let names = self
            .open_rooms_with_policy()
            .into_iter()
            .chain(inherited.map(|(name, _)| name));
        let is_outside = |name: &&RoomName| {
            let countries = self.allowed_countries(name);
            countries.is_some_and(|countries| !self.is_log_within(name, &countries))
        };
        let outside: BTreeSet<RoomName> = names.filter(is_outside).cloned().collect();
        for name in outside {
            self.policies.schedule(now.time + RETRY);
            let last = self.rooms.get(&name).and_then(|it| it.last_move.as_ref());
            let failed = last.filter(|last| last.failed.is_some());
            if failed.is_none_or(|it| it.ended_ms + PAUSE_AFTER_FAILURE_MS <= now.unix_ms) {
                self.move_within_residency(now, name);
            }
        }
    }
}

fn list(countries: &BTreeSet<String>) -> String {
    let texts: Vec<&str> = countries.iter().map(String::as_str).collect();
    texts.join(", ")
}
