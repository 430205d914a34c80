//! A room's policy as nodes get it: the terms of its tickets (WIRE.md, "Tickets").

use std::collections::BTreeSet;

use longspan_proto::{
    ids::{Generation, RoomName},
    wire::ticket::{MAX_COUNTRIES, Terms},
};

use super::Policies;
use crate::state::{
    groups::Groups,
    key::{Key, PlatformKey},
    resource::{self, PathPolicy, Scope},
    rooms::Rooms,
    store::Store,
};

/// The terms of a room's current policy; the default ones if it has none.
#[derive(Debug, Default)]
pub(crate) struct RoomTerms {
    pub media: Terms,
    pub messages: Terms,
}

impl RoomTerms {
    /// The terms of one of the room's streams.
    pub fn of(&self, stream: &resource::Stream) -> Terms {
        match (self.media.version, &stream.paths) {
            (0, Some(claimed)) => claimed.terms(),
            _ => self.media.clone(),
        }
    }
}

impl Policies {
    /// Each version of a policy has two versions of terms: the even one is for messages that it does not bind, or not
    /// yet, because their log has still to move.
    pub fn room_terms(
        &self,
        store: &Store,
        rooms: &Rooms,
        groups: &Groups,
        name: &RoomName,
    ) -> RoomTerms {
        let Some(policy) = self.policy_of(name) else {
            return RoomTerms::default();
        };
        let paths = policy.paths.as_ref();
        let binds_all = paths.is_some_and(|paths| paths.scope == Scope::All);
        let even = self.policy_revision(store, name) << 1;
        let media = Terms {
            version: even | 1,
            binds_all,
            ..paths.map(PathPolicy::terms).unwrap_or_default()
        };
        let messages = match paths.filter(|_| binds_all) {
            Some(paths) if groups.is_log_within(rooms, name, &paths.class.residency) => Terms {
                deadline_ms: 0,
                ..media.clone()
            },
            Some(_) => terms_until_moved(rooms, groups, name, &media, even),
            None => Terms {
                version: even,
                ..Terms::default()
            },
        };
        RoomTerms { media, messages }
    }

    /// The era, and the store's revision at the last change of a room's policy or of its tenant. Their own versions are
    /// chosen before they are committed, so two concurrent changes may have the same.
    fn policy_revision(&self, store: &Store, name: &RoomName) -> u64 {
        let tenant = Key::Platform(PlatformKey::Tenant(name.tenant.clone()));
        let keys = [Key::Policy(name.clone()), tenant];
        let policies = self
            .by_room
            .get(name)
            .into_iter()
            .chain(self.default_policy(&name.tenant));
        let set_ms = policies.map(|policy| policy.since_ms).max().unwrap_or(0);
        if let Some(version) = store.version_before_loss(&keys, set_ms) {
            return version.0;
        }
        let stored = keys.iter().filter_map(|key| store.mirror().get(key));
        Generation::new(store.era(), stored.map(|it| it.revision).max().unwrap_or(0)).0
    }

    /// The number of the policy class whose paths a stream's tracks take.
    pub fn stream_class(
        &self,
        store: &Store,
        rooms: &Rooms,
        groups: &Groups,
        room: &RoomName,
        stream: &resource::Stream,
    ) -> u8 {
        self.room_terms(store, rooms, groups, room)
            .of(stream)
            .policy
    }
}

/// A log that was confined before stays within its old and its new countries while it moves.
fn terms_until_moved(
    rooms: &Rooms,
    groups: &Groups,
    name: &RoomName,
    media: &Terms,
    version: u64,
) -> Terms {
    let mut countries: BTreeSet<_> = media.residency.iter().copied().collect();
    let mut binds_all = true;
    for group in groups.groups_of_log(rooms, name) {
        binds_all &= !group.residency.is_empty();
        countries.extend(group.countries());
    }
    binds_all &= countries.len() <= MAX_COUNTRIES;
    Terms {
        residency: countries.into_iter().filter(|_| binds_all).collect(),
        version,
        binds_all,
        ..Terms::default()
    }
}
