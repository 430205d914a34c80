//! The audit log: who changed what. Its records are numbered, and are [history](crate::archive).

use longspan_api::AuditRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Error, Id, Order, Resource, Store,
    archive::{Columns, Historic, Pool},
};

/// The records of what every class does. The outbox holds five days of 5,000 classes with four records each.
pub const ROUTINE: Pool = Pool {
    name: "routine audit records",
    limit: 10_000,
    outbox: 100_000,
    counts_bytes: false,
};
/// All other records: credentials, tenants, nodes, overrides, erasures.
pub const SECURITY: Pool = Pool {
    name: "security audit records",
    limit: 10_000,
    outbox: 100_000,
    counts_bytes: false,
};

/// How long each are kept at most, in ms.
const ROUTINE_MS: u64 = 400 * DAY_MS;
const SECURITY_MS: u64 = 3_660 * DAY_MS;
const DAY_MS: u64 = 24 * 3_600_000;

/// The objects whose changes are routine, unless they are erased or a residency's lock changes.
const ROUTINE_OBJECTS: [&str; 10] = [
    "booking",
    "cdn",
    "participant",
    "recording",
    "recording_policy",
    "restream",
    "room",
    "room_move",
    "room_policy",
    "stream",
];

/// Who makes a change, and why.
#[derive(Debug, Clone)]
pub struct Author {
    /// The operator, `token:NAME`, `key:ID`, `user:IDENTITY` or `controller:NAME`.
    pub owner: String,
    /// May be empty.
    pub reason: String,
}

impl Author {
    /// The actor of its audit records.
    pub fn actor(&self) -> String {
        format!("operator {}", self.owner)
    }
}

/// An audit record as it is stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub at_ms: u64,
    pub actor: String,
    /// An event, maybe of another release.
    pub what: Value,
    /// The owner of the resources that were changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Number(pub u64);

impl Id for Number {
    fn parts(&self) -> Vec<String> {
        vec![Record::first_row(self.0)]
    }

    fn parse(parts: &[&str]) -> Option<Number> {
        parts.first()?.parse().ok().map(Number)
    }
}

impl Resource for Record {
    const KIND: &str = "audit record";
    const KEYS: &[&str] = &["audit/{}"];
    type Id = Number;

    fn indexes(&self, id: &Number) -> Vec<String> {
        self.labels(id)
    }
}

impl Historic for Record {
    const POOLS: &[Pool] = &[ROUTINE, SECURITY];

    fn columns(&self, number: &Number) -> Columns {
        let (object, verb) = self.object_and_verb();
        let kept_ms = [ROUTINE_MS, SECURITY_MS][self.weight().0];
        Columns {
            // A restored store can repeat a number.
            id: format!("{}-{}", Record::first_row(number.0), self.at_ms),
            tenant: self.tenant().unwrap_or_default().to_owned(),
            from_ms: self.at_ms,
            to_ms: self.at_ms,
            expires_ms: Some(self.at_ms.saturating_add(kept_ms)),
            actor: self.actor.clone(),
            action: format!("{object}.{verb}"),
            label: object,
            ..Columns::default()
        }
    }

    fn weight(&self) -> (usize, usize) {
        let (object, verb) = self.object_and_verb();
        let is_routine = ROUTINE_OBJECTS.contains(&object.as_str())
            && verb != "erased"
            && !self.what["residency_locked"].is_boolean();
        (usize::from(!is_routine), 1)
    }
}

impl Record {
    /// What the IDs of the rows with this number begin with. It is padded, so that they are ordered by number.
    pub fn first_row(number: u64) -> String {
        format!("{:012}", number.min(999_999_999_999))
    }

    /// The number in the ID of a row.
    pub fn number(row: &str) -> Option<u64> {
        row.split('-').next()?.parse().ok()
    }

    pub fn view(&self, row: &str) -> AuditRecord {
        let (object, verb) = self.object_and_verb();
        AuditRecord {
            seq: Record::number(row),
            v: Record::VERSION,
            at_ms: self.at_ms,
            actor: self.actor.clone(),
            tenant: self.tenant().map(str::to_owned),
            action: Some(format!("{object}.{verb}")),
            what: self.what.clone(),
            change: None,
        }
    }

    fn field(&self, name: &str) -> &str {
        self.what[name].as_str().unwrap_or_default()
    }

    /// Such as `api_token` and `created`.
    fn object_and_verb(&self) -> (String, &str) {
        let (object, verb) = match self.field("t") {
            "changed" => {
                let mut words = self.field("action").split([' ', ':', ',']);
                (self.field("kind"), words.next().unwrap_or_default())
            }
            "node_name_in_use" => ("node", "refused"),
            other => other.rsplit_once('_').unwrap_or(("controller", other)),
        };
        let verb = if verb == "made" { "created" } else { verb };
        (object.replace(' ', "_").to_ascii_lowercase(), verb)
    }

    /// Records of the pure state and of earlier releases name their tenant only in the event.
    fn tenant(&self) -> Option<&str> {
        let name = self.field("name");
        let room = match self.field("kind") {
            _ if self.tenant.is_some() => return self.tenant.as_deref(),
            "tenant" => return Some(name),
            "room" | "stream" | "participant" | "recording" | "room policy" => {
                name.rsplit(' ').next()?
            }
            _ => self.field("room"),
        };
        Some(room.split_once('/')?.0)
    }
}

/// The key of the record with this number.
pub fn key_of(number: u64) -> String {
    Record::key(&Number(number))
}

/// The number of the record with this key; none: it is no audit record.
pub fn number_of(key: &str) -> Option<u64> {
    Record::id(key).map(|number| number.0)
}

/// The number of the newest record; 0 if there is none.
pub async fn last_number(store: &dyn Store) -> Result<u64, Error> {
    let prefix = Record::prefix();
    let newest = store.range(&prefix, Order::Descending, None, 1).await?;
    let number = newest
        .entries
        .first()
        .and_then(|entry| Record::id(&entry.key));
    Ok(number.map_or(0, |number| number.0))
}
