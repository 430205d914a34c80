//! Policies as they are stored.

use std::collections::BTreeSet;

use longspan_api::Retention;
use longspan_proto::{ids::Generation, wire::ticket::Terms};
use longspan_topology::{
    graph::{self, Country},
    policy::{self, Mode},
};
use serde::{Deserialize, Serialize};

use super::encodings::generation;

/// `tenants/{tenant}/rooms/{room}/policy`: an operator's policy for a room. The room need not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Rises with each change of the room's policy.
    #[serde(rename = "word", with = "generation")]
    pub version: Generation,
    /// How much of its log is kept.
    #[serde(flatten)]
    pub retention: Retention,
    /// Which paths its tracks may take; none: any.
    #[serde(rename = "ways", default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<PathPolicy>,
    /// The operator's reason.
    pub reason: String,
    /// Who requested it.
    pub owner: String,
    /// When it was requested, Unix ms.
    pub since_ms: u64,
    /// Its tenant was removed. It only confines the room's log, and is deleted with the room.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_orphaned: bool,
    /// It came with the creation of its room, and may be deleted after the room's end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_with_room: bool,
    /// Set if it may be deleted although it has a residency or a retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
    /// An operator has locked its residency.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_locked: bool,
}

/// Which paths tracks may take: a policy class and its number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathPolicy {
    /// The class's number in route tables and tickets.
    #[serde(rename = "class")]
    pub number: u8,
    /// The class.
    #[serde(flatten)]
    pub class: PolicyClass,
    /// What the class's countries apply to.
    #[serde(default, skip_serializing_if = "Scope::is_media")]
    pub scope: Scope,
}

/// What a residency applies to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The relays that carry the room's streams. It is the meaning of a stored policy without a scope.
    #[default]
    Media,
    /// All nodes that carry or store its streams, messages and events.
    All,
}

impl Scope {
    fn is_media(&self) -> bool {
        *self == Scope::Media
    }
}

impl PathPolicy {
    /// The terms of the ticket that subscriptions to such a track carry.
    pub fn terms(&self) -> Terms {
        let mode = self.class.mode;
        Terms {
            policy: self.number,
            residency: self.class.countries().collect(),
            // Rooms of the default mode have the nodes' deadline, with a policy or without one.
            deadline_ms: match mode == Mode::default() {
                true => 0,
                false => mode.budget().as_millis() as u32,
            },
            ..Terms::default()
        }
    }
}

/// `classes/{number}`: a policy class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyClass {
    /// The latency budget.
    pub mode: Mode,
    /// The countries that tracks may cross (ISO 3166-1 alpha-2); empty: all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub residency: BTreeSet<String>,
}

impl PolicyClass {
    fn countries(&self) -> impl Iterator<Item = Country> {
        self.residency
            .iter()
            .filter_map(|text| graph::country(text))
    }

    /// The class as the router takes it.
    pub fn policy(&self) -> policy::Class {
        policy::Class {
            mode: self.mode,
            residency: self.countries().collect(),
        }
    }
}

/// What decides when a room's setting is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// Since when its room is gone, Unix ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone_ms: Option<u64>,
    /// Its room has come back, and has relied on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reused: bool,
}
