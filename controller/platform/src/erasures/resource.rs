//! An erasure as it is stored.

use std::collections::BTreeMap;

use longspan_api::{self as api, ErasureKind};
use longspan_clock::unix_ms;
use longspan_proto::{
    control,
    erasure::MARGIN_MS,
    ids::{NodeId, Room, Tenant},
};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

/// How long a complete erasure is listed, in ms.
const LISTED_MS: u64 = 24 * 3_600_000;

/// The label of all pending erasures.
pub(super) const PENDING: &str = "pending";

/// What is erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The tenant.
    pub tenant: Tenant,
    /// None: all its rooms.
    pub room: Option<Room>,
    /// None: everybody. Empty once the erasure is complete.
    pub identity: Option<String>,
    /// Data from this time on stays, Unix ms.
    pub before_ms: u64,
    /// Recordings lose the participant's streams even if she has taught.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub streams: bool,
}

impl Scope {
    /// Everything up to now.
    pub fn now(tenant: &Tenant, room: Option<&Room>, identity: Option<&str>) -> Scope {
        Scope {
            tenant: tenant.clone(),
            room: room.cloned(),
            identity: identity.map(str::to_owned),
            before_ms: unix_ms() + MARGIN_MS,
            streams: false,
        }
    }

    pub(super) fn requested_ms(&self) -> u64 {
        self.before_ms.saturating_sub(MARGIN_MS)
    }

    /// As the archive gets it.
    pub(crate) fn history(&self) -> longspan_store::archive::Erasure {
        longspan_store::archive::Erasure {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
            identity: self.identity.clone(),
            before_ms: self.before_ms.saturating_sub(1),
            is_final: false,
        }
    }

    /// As nodes get it.
    pub fn message(&self) -> control::Erasure {
        control::Erasure {
            tenant: self.tenant.to_string(),
            room: self.room.as_deref().unwrap_or_default().to_owned(),
            identity: self.identity.clone().unwrap_or_default(),
            before_ms: self.before_ms,
            only_messages: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Erasure {
    #[serde(flatten)]
    pub scope: Scope,
    /// None: all, because there has been no attempt yet.
    pub pending: Option<Pending>,
    /// Unix ms.
    pub completed_ms: Option<u64>,
}

/// The placement groups and nodes that have not applied an erasure, each with the reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pending {
    /// By the ID that operators see.
    pub groups: BTreeMap<String, String>,
    pub nodes: BTreeMap<NodeId, String>,
    /// Why history or recordings are left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
    /// Why recordings may still have the participant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recordings: Option<String>,
    /// The recordings with a lower ID have yet to be searched for her. Empty: all recordings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsearched: Option<String>,
}

impl Resource for Erasure {
    const KIND: &str = "erasure";
    const KEYS: &[&str] = &["erasures/{}"];
    const LIMIT: Limit = Limit::per_tenant(
        10_000,
        "erasures",
        "complete ones count for a day, and longspan erasure ls shows what others wait for",
    );
    /// In the order of creation.
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.scope.tenant.clone())
    }

    fn indexes(&self, _: &String) -> Vec<String> {
        let Scope { tenant, room, .. } = &self.scope;
        match self.completed_ms {
            None => vec![PENDING.into(), label(tenant, room.as_ref())],
            Some(_) => Vec::new(),
        }
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        (self.completed_ms).is_some_and(|completed_ms| completed_ms + LISTED_MS < now_ms)
    }

    fn without_tenant(self, _: u64) -> Option<Erasure> {
        Some(self)
    }
}

/// The label of the pending erasures with exactly this tenant and room.
pub(super) fn label(tenant: &Tenant, room: Option<&Room>) -> String {
    format!("{tenant}/{}", room.map_or("", |room| room.as_str()))
}

impl Erasure {
    pub fn new(scope: Scope) -> Erasure {
        Erasure {
            scope,
            pending: None,
            completed_ms: None,
        }
    }

    pub fn kind(&self) -> ErasureKind {
        match (&self.scope.room, &self.scope.identity) {
            (_, Some(_)) => ErasureKind::Participant,
            (Some(_), None) => ErasureKind::Room,
            (None, None) => ErasureKind::Tenant,
        }
    }

    /// Whether messages or events may be left.
    pub fn awaits_groups(&self) -> bool {
        (self.pending.as_ref()).is_none_or(|pending| !pending.groups.is_empty())
    }

    /// Records the result of an attempt. A complete erasure forgets whom it has erased.
    pub fn set_pending(&mut self, pending: Pending, now_ms: u64) {
        if pending == Pending::default() {
            self.completed_ms.get_or_insert(now_ms);
            self.scope.identity.iter_mut().for_each(String::clear);
        }
        self.pending = Some(pending);
    }

    /// Why the name of a removed tenant or room cannot be used yet.
    pub fn not_yet(&self, id: &str, removed: &str) -> String {
        let mut groups = self.pending.iter().flat_map(|pending| &pending.groups);
        let why = groups
            .next()
            .map(|(group, why)| format!(" at group {group} ({why})"));
        format!(
            "the messages and events of the removed {removed} are still being erased{}; retry when longspan erasure \
             ls shows no group for {id}",
            why.unwrap_or_default()
        )
    }

    pub fn view(&self, id: &str) -> api::Erasure {
        let Pending {
            groups,
            nodes,
            history,
            recordings,
            ..
        } = self.pending.clone().unwrap_or_default();
        let groups = (groups.into_iter()).map(|(group, why)| (format!("group {group}"), why));
        let nodes = (nodes.into_iter()).map(|(node, why)| (format!("node {node}"), why));
        let pending = groups
            .chain(nodes)
            .chain(history.map(|why| ("history".into(), why)))
            .chain(recordings.map(|why| ("recordings".into(), why)));
        api::Erasure {
            id: id.to_owned(),
            kind: self.kind(),
            tenant: self.scope.tenant.to_string(),
            room: self.scope.room.as_ref().map(Room::to_string),
            before_ms: self.scope.before_ms,
            completed_ms: self.completed_ms,
            pending: (pending.map(|(place, reason)| api::PendingErasure { place, reason }))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use longspan_store::{decode, encode};

    use super::*;

    #[test]
    fn version_1_opens_and_a_complete_erasure_forgets_the_identity() {
        let fixture = include_str!("fixture-v1.json").trim();
        let mut erasure: Erasure = decode(fixture).unwrap();
        assert_eq!(encode(&erasure), fixture);
        assert!(erasure.awaits_groups() && !erasure.has_expired(u64::MAX));
        assert_eq!(erasure.indexes(&String::new()), ["pending", "north/math"]);

        erasure.set_pending(Pending::default(), 7);
        assert!(!encode(&erasure).contains("anna"));
        assert_eq!(erasure.kind(), ErasureKind::Participant);
        assert!(erasure.indexes(&String::new()).is_empty());
        assert!(!erasure.has_expired(7 + LISTED_MS) && erasure.has_expired(8 + LISTED_MS));
    }
}
