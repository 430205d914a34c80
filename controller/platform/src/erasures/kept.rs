//! What an erasure cannot change.

use std::collections::BTreeSet;

use longspan_api::KeptData;

use super::Scope;
use crate::{Error, Services};

/// The most names in a report.
const SHOWN_NAMES: usize = 20;

/// After the erasure of a participant.
const OF_PARTICIPANT: [(&str, &str); 2] = [
    (
        "stream_names",
        "the names of their streams, in the store until the room has been unused for an hour, and in longspan events",
    ),
    (
        "mentions",
        "what others have written about them, and messages that the application has sent",
    ),
];

/// Unless the request includes those.
const TAUGHT: (&str, &str) = (
    "recordings",
    "their audio and video in recordings of classes that they have taught; erase those with --streams",
);

/// After the removal of a room or a tenant. Deleting their [generations](crate::generations) at once would raise the floor
/// above those that edges have just chosen in other rooms.
const OF_ROOMS: (&str, &str) = (
    "stream_names",
    "the names of rooms and streams, which can be identities, in the store until the room has been unused for an \
     hour, and in longspan events",
);

/// After every erasure.
const OF_ALL: [(&str, &str); 5] = [
    ("audit", "earlier audit records, until they expire"),
    ("usage", "totals of usage, which name no person"),
    ("webhooks", "events that webhooks have received"),
    (
        "exports",
        "records that were exported by OTLP, the logs of processes, and what users' devices and CDNs have stored",
    ),
    (
        "backups",
        "the store's daily snapshots until they are replaced (by default after 7 days), other backups, and databases and \
         nodes that were removed with their data; history that a restore brings back is erased again",
    ),
];

impl Services {
    /// `connected`: the rooms to which the erased participant is connected.
    pub(super) async fn kept(
        &self,
        scope: &Scope,
        connected: Vec<String>,
    ) -> Result<Vec<KeptData>, Error> {
        let mut found = Vec::new();
        if let Some(identity) = &scope.identity {
            let erasure = scope.message();
            let covers = |room: &_| erasure.covers_room(room);
            let restricted = self
                .rooms
                .erase_lifted(&scope.tenant, identity, covers)
                .await?;
            let restricted = restricted.iter().map(|room| room.room.to_string());
            let keys = self.stream_keys.list(Some(&scope.tenant)).await;
            let keys = keys.map_err(|why| Error::Unavailable(why.to_string()))?;
            let keys = keys.into_iter().filter_map(|(id, grant)| {
                (grant.identity == *identity && erasure.covers_room(&grant.room)).then_some(id)
            });
            let live = [
                (
                    "sessions",
                    "they are still connected; remove them, then erase them again",
                    BTreeSet::from_iter(connected),
                ),
                (
                    "restrictions",
                    "a ban, removal or permission keeps the identity; lift it with longspan participant unban or \
                     reset",
                    restricted.collect(),
                ),
                (
                    "stream_keys",
                    "a stream key keeps the identity; revoke it with longspan key stream revoke",
                    keys.collect(),
                ),
            ];
            let live = live.into_iter().filter(|(.., names)| !names.is_empty());
            found.extend(live.map(|(kind, what, names)| KeptData {
                kind: kind.into(),
                detail: format!("{}: {what}", list(&names)),
            }));
        }
        found.extend(always(scope));
        Ok(found)
    }
}

/// What does not depend on the data.
pub(super) fn always(scope: &Scope) -> Vec<KeptData> {
    let mut all = match scope.identity {
        Some(_) => Vec::from_iter(
            (!scope.streams)
                .then_some(TAUGHT)
                .into_iter()
                .chain(OF_PARTICIPANT),
        ),
        None => vec![OF_ROOMS],
    };
    all.extend(OF_ALL);
    let kept = all.into_iter().map(|(kind, detail)| KeptData {
        kind: kind.into(),
        detail: detail.into(),
    });
    kept.collect()
}

fn list(names: &BTreeSet<String>) -> String {
    let first = Vec::from_iter(names.iter().take(SHOWN_NAMES).cloned()).join(", ");
    match names.len().saturating_sub(SHOWN_NAMES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
