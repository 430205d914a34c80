//! The backbone's version as the leader knows it, and the nodes that are refused for their release.
//!
//! The platform stores the [`Record`]; [`query::version`](super::query) decides when it may rise.

use std::{collections::BTreeMap, time::Duration};

use longspan_api::VersionHold;
use longspan_proto::{
    ids::NodeId,
    time::Time,
    version::{CURRENT, Error, PREVIOUS, Version},
    wire::Role,
};
use serde::{Deserialize, Serialize};

use super::{
    key::{self, Key, PlatformKey},
    resource,
    store::Store,
};

/// The key of the [`Record`].
pub const KEY: Key = Key::Platform(PlatformKey::Version);

/// How long a refused node is named after its last attempt. One that was removed from the backbone cannot be removed again.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(120);

/// `platform/version`. Every later release keeps the field `version` and the format's number, so that an older controller
/// finds out that it must not lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The backbone's version.
    pub version: Version,
    /// The version at which the backbone was created; none: one before 0.10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Version>,
    /// Present while an operator keeps the version from rising.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<VersionHold>,
}

/// A store that has no record was last led by the previous release.
impl Default for Record {
    fn default() -> Record {
        Record {
            version: PREVIOUS,
            created_at: None,
            hold: None,
        }
    }
}

impl longspan_store::Resource for Record {
    const KIND: &str = "backbone version";
    const KEYS: &[&str] = key::VERSION;
    type Id = ();
}

#[derive(Debug, Default)]
pub(crate) struct Versions {
    record: Record,
    /// The nodes whose last join was refused, with their roles and releases, and its time.
    refused: BTreeMap<NodeId, (Role, String, Time)>,
}

impl Versions {
    /// The record in force. The store may not have it yet, or may have lost it.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The nodes that are refused and still try to join, with their roles and releases.
    pub fn refused(&self, now: Time) -> impl Iterator<Item = (&NodeId, Role, &str)> {
        self.refused
            .iter()
            .filter(move |(_, (_, _, at))| now < *at + REFUSAL_SHOWN_FOR)
            .map(|(id, (role, release, _))| (id, *role, release.as_str()))
    }

    /// A backbone begins at the current version if its store has nothing but controllers of this release.
    pub fn first_read(&mut self, store: &Store) {
        let is_new = store.mirror().keys().all(|key| match key {
            Key::Election | Key::Member(_) => true,
            Key::Controller(_) => store
                .decoded::<resource::Controller>(key)
                .is_some_and(|controller| CURRENT.is_reached_by(controller.release())),
            _ => false,
        });
        if is_new {
            self.record.version = CURRENT;
            self.record.created_at = Some(CURRENT);
        }
    }

    /// The record was written. One of a lower version, as in a restored store, is ignored. Returns whether the version has risen.
    pub fn stored(&mut self, stored: Record) -> bool {
        let before = self.record.version;
        if stored.version >= before {
            self.record = stored;
        }
        self.record.version > before
    }

    /// Refuses a node whose release is older than the backbone. Its repeated attempts are logged once.
    pub fn admit(&mut self, now: Time, node: &resource::Node) -> Result<(), Error> {
        let result = self.record.version.admit(&node.id, &node.version);
        match &result {
            Ok(()) => self.forget(&node.id),
            Err(why) => {
                let attempt = (node.role, node.version.clone(), now);
                if self.refused.insert(node.id.clone(), attempt).is_none() {
                    tracing::warn!(%why, "node refused");
                }
            }
        }
        result
    }

    /// A node was admitted or removed.
    pub fn forget(&mut self, node: &NodeId) {
        self.refused.remove(node);
    }
}
