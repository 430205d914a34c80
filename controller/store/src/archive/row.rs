//! What the archive knows of a kind of history, and how rows are selected. Pure.

use std::collections::BTreeMap;

use longspan_proto::ids::{Room, RoomName, Tenant};
use serde::{Deserialize, Serialize};

use crate::Resource;

/// The label of the resources that wait for the database.
pub(super) const OUTBOX: &str = "outbox";

/// A cached kind of resource that moves to the database when it is finished. Its [indexes](Resource::indexes) must
/// include its [`labels`](Historic::labels).
pub trait Historic: Resource {
    /// How much of it the store keeps. Without pools it keeps all.
    const POOLS: &'static [Pool] = &[];
    /// Whether an [`Erasure`] of its tenant or room applies to it.
    const IS_OWNED: bool = false;
    /// Whether an [`Erasure`] of an identity applies to it.
    const HAS_IDENTITIES: bool = false;

    /// What it is found by.
    fn columns(&self, id: &Self::Id) -> Columns;

    /// Whether it may still change.
    fn stage(&self) -> Stage {
        Stage::Finished
    }

    /// Its position in [`POOLS`](Historic::POOLS), and how much of that pool it takes.
    fn weight(&self) -> (usize, usize) {
        (0, 1)
    }

    /// What remains of it after an erasure that covers it. Applying this to the result must change nothing.
    fn erased(self, _erasure: &Erasure) -> Option<Self> {
        None
    }

    /// The labels by which the archive finds it in the cache.
    fn labels(&self, id: &Self::Id) -> Vec<String> {
        let Columns { tenant, room, .. } = self.columns(id);
        let outbox = (self.stage() != Stage::Live).then(|| OUTBOX.to_owned());
        let scopes = [scope_label(&tenant, ""), scope_label(&tenant, &room)];
        scopes.into_iter().chain(outbox).collect()
    }
}

pub(super) fn scope_label(tenant: &str, room: &str) -> String {
    format!("{tenant}/{room}")
}

/// Where a resource belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// In the store.
    Live,
    /// In the database, if there is one.
    Finished,
    /// Nowhere. It stays in the store until the database has no earlier version of it.
    Gone,
}

/// A bound on history in the store. Beyond it, the oldest rows of the tenant that has the most of one label leave it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pool {
    /// What is counted.
    pub name: &'static str,
    /// The limit without a database.
    pub limit: usize,
    /// The limit while the database is down.
    pub outbox: usize,
    /// Whether a resource weighs about the length of its value, and not 1.
    pub counts_bytes: bool,
}

/// The indexed columns of a row. Those that do not apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Columns {
    /// Unique within its kind, and ordered like the resource's ID.
    pub id: String,
    /// Its tenant.
    pub tenant: String,
    /// Its room.
    pub room: String,
    /// When it began, Unix ms.
    pub from_ms: u64,
    /// When it ended, Unix ms; `u64::MAX`: not yet.
    pub to_ms: u64,
    /// Its own expiry, Unix ms, which overrides its tenant's [`Retention`].
    pub expires_ms: Option<u64>,
    /// Who did it.
    pub actor: String,
    /// What was done.
    pub action: String,
    /// A kind of action, or a recording's store.
    pub label: String,
    /// A size that is summed.
    pub bytes: u64,
}

/// Selects rows, the highest ID first. An empty text selects all.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// The tenant.
    pub tenant: String,
    /// The room; only with a tenant.
    pub room: String,
    /// The lowest ID.
    pub first: String,
    /// IDs are below this one.
    pub below: String,
    /// Rows end at or after this time, Unix ms.
    pub from_ms: Option<u64>,
    /// Rows begin before this time, Unix ms.
    pub to_ms: Option<u64>,
    /// See [`Columns`].
    pub actor: String,
    /// See [`Columns`].
    pub action: String,
    /// See [`Columns`].
    pub label: String,
}

impl Query {
    /// The rows of a room, else of a tenant, else all.
    pub fn of(tenant: Option<&Tenant>, room: Option<&RoomName>) -> Query {
        let tenant = room.map(|name| &name.tenant).or(tenant);
        Query {
            tenant: tenant.map(Tenant::to_string).unwrap_or_default(),
            room: room.map(|name| name.room.to_string()).unwrap_or_default(),
            ..Query::default()
        }
    }

    /// The same with IDs that are also below this one. An empty one is no bound.
    pub fn below(mut self, id: Option<&str>) -> Query {
        let id = id.filter(|id| !id.is_empty());
        if let Some(id) = id.filter(|id| self.below.is_empty() || *id < self.below.as_str()) {
            id.clone_into(&mut self.below);
        }
        self
    }

    /// Whether it selects a row.
    pub fn matches(&self, row: &Columns) -> bool {
        let passes = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        row.id >= self.first
            && (self.below.is_empty() || row.id < self.below)
            && self.from_ms.is_none_or(|from_ms| row.to_ms >= from_ms)
            && self.to_ms.is_none_or(|to_ms| row.from_ms < to_ms)
            && passes(&self.tenant, &row.tenant)
            && passes(&self.room, &row.room)
            && passes(&self.actor, &row.actor)
            && passes(&self.action, &row.action)
            && passes(&self.label, &row.label)
    }
}

/// How long the rows of a kind are kept after their end.
#[derive(Debug, Clone, Default)]
pub struct Retention {
    /// In ms by tenant and room; 0: for ever. An empty room stands for the tenant's other rooms, and an empty tenant for
    /// the other tenants.
    pub rules: BTreeMap<(String, String), u64>,
    /// What IDs begin with. It is followed by the row's start as in [`time_id`].
    pub prefix: &'static str,
}

impl Retention {
    /// When a row is to be deleted, Unix ms.
    pub fn expiry(&self, row: &Columns) -> Option<u64> {
        let rule = |tenant: &str, room: &str| {
            let keep_ms = *self.rules.get(&(tenant.to_owned(), room.to_owned()))?;
            Some(match keep_ms {
                0 => u64::MAX,
                _ => row.to_ms.saturating_add(keep_ms),
            })
        };
        let own = rule(&row.tenant, &row.room).or(row.expires_ms);
        let expiry = own.or_else(|| rule(&row.tenant, "").or_else(|| rule("", "")));
        expiry.filter(|at_ms| *at_ms < u64::MAX)
    }
}

/// The beginning of an ID that sorts by time.
pub fn time_id(prefix: &str, at_ms: u64) -> String {
    format!("{prefix}{:011x}", at_ms.min(0xfff_ffff_ffff))
}

/// History that is to be erased. It is hidden as long as this is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// Whose history.
    pub tenant: Tenant,
    /// Only that of this room.
    pub room: Option<Room>,
    /// Only what names this person.
    pub identity: Option<String>,
    /// Only what began up to this time, Unix ms.
    pub before_ms: u64,
    /// It has been applied. That of a tenant is kept, so that no restored database shows a later tenant its history.
    #[serde(default)]
    pub is_final: bool,
}

impl Resource for Erasure {
    const KIND: &str = "history erasure";
    const KEYS: &[&str] = &["platform/history-erasures/{}"];
    type Id = String;

    /// It outlasts its tenant, so that is no owner.
    fn indexes(&self, _: &String) -> Vec<String> {
        vec![self.tenant.to_string()]
    }
}

impl Erasure {
    pub(super) fn is_partial(&self) -> bool {
        self.room.is_some() || self.identity.is_some()
    }

    pub(super) fn concerns<R: Historic>(&self) -> bool {
        match self.identity {
            Some(_) => R::HAS_IDENTITIES,
            None => R::IS_OWNED,
        }
    }

    /// The rows that it covers.
    pub fn query(&self) -> Query {
        Query {
            tenant: self.tenant.to_string(),
            room: self.room.as_deref().unwrap_or_default().to_owned(),
            to_ms: Some(self.before_ms + 1),
            ..Query::default()
        }
    }
}
