//! The residency scope `all`: where a room's data may be, and the move of its log there (docs/operator/residency.md).

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::ids::RoomName;

use super::Policies;
use crate::{
    placement::MEMBERS,
    state::{
        PoliciesMut, RequestError, context::schedule, groups::Groups, nodes::Nodes,
        overrides::Overrides, resource::Scope, rooms::Rooms,
    },
};

/// The pause before a log that could not start to move is looked at again.
const RETRY: Duration = Duration::from_millis(500);
/// The pause after a move that failed, in ms. Each attempt holds the room's messages for up to 3 s.
const PAUSE_AFTER_FAILURE_MS: u64 = 10_000;

impl Policies {
    /// The only countries in which a room's data may be carried or stored (ISO 3166-1 alpha-2); none: anywhere. A node
    /// without a country is in none of them. A residency with the scope `media` restricts only the paths of streams,
    /// so it gives none.
    pub fn allowed_countries(&self, room: &RoomName) -> Option<BTreeSet<String>> {
        let paths = self.path_policy_of(room)?;
        (paths.scope == Scope::All).then_some(paths.class.residency)
    }

    /// Why a room's scope `all` is not in effect yet.
    pub(super) fn scope_pending(
        &self,
        nodes: &Nodes,
        rooms: &Rooms,
        groups: &Groups,
        overrides: &Overrides,
        name: &RoomName,
    ) -> Option<String> {
        let countries = self.allowed_countries(name)?;
        if groups.is_log_within(rooms, name, &countries) {
            return None;
        }
        let room = rooms.get(name)?;
        let failed = room.last_move.as_ref().and_then(|it| it.failed.as_ref());
        let mut usable = nodes
            .values()
            .filter(|it| overrides.usable_disk(it).is_some());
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
}

impl PoliciesMut<'_> {
    /// The rooms whose logs are outside their countries, and may start to move now.
    pub fn logs_to_confine(&mut self) -> BTreeSet<RoomName> {
        let tenants = self.policies.tenants.iter();
        let tenants = tenants.filter(|(_, it)| it.policy.is_some());
        let inherited = tenants.flat_map(|(tenant, _)| self.rooms.of_tenant(tenant));
        let names = self
            .open_rooms_with_policy()
            .into_iter()
            .chain(inherited.map(|(name, _)| name));
        let is_outside = |name: &&RoomName| {
            let countries = self.policies.allowed_countries(name);
            countries
                .is_some_and(|countries| !self.groups.is_log_within(self.rooms, name, &countries))
        };
        let mut outside: BTreeSet<RoomName> = names.filter(is_outside).cloned().collect();
        if !outside.is_empty() {
            schedule(&mut self.policies.due, self.cx.now.time + RETRY);
        }
        outside.retain(|name| {
            let last = self
                .rooms
                .get(name)
                .and_then(|room| room.last_move.as_ref());
            let failed = last.filter(|last| last.failed.is_some());
            failed.is_none_or(|it| it.ended_ms + PAUSE_AFTER_FAILURE_MS <= self.cx.now.unix_ms)
        });
        outside
    }
}

/// Whether the backbone can keep a room within these countries.
pub(super) fn check_scope_all(
    nodes: &Nodes,
    overrides: &Overrides,
    countries: &BTreeSet<String>,
    force: bool,
) -> Result<(), RequestError> {
    let refused = |why: String| Err(RequestError::Refused(why));
    if countries.is_empty() {
        return refused("the residency scope all requires a residency".into());
    }
    let inside = || (nodes.values()).filter(|it| countries.contains(&it.info.country));
    let relays = inside()
        .filter(|it| overrides.usable_disk(it).is_some())
        .count();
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
        false => refused(format!(
            "{why} (use force to set it anyway, or the residency scope media, which leaves messages and identities unconfined)"
        )),
    }
}

fn list(countries: &BTreeSet<String>) -> String {
    let texts: Vec<&str> = countries.iter().map(String::as_str).collect();
    texts.join(", ")
}
