//! A class and its attendance as they are stored. Pure. Times are Unix ms.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{self as api, AttendanceState, ClassUsage};
use longspan_proto::ids::{Room, RoomName, Tenant};
use longspan_store::{
    Resource,
    archive::{Columns, Erasure, Historic, Pool, Retention, Stage, time_id},
};
use serde::{Deserialize, Serialize};

use crate::secrets::hashed;

/// What the IDs of classes begin with.
pub const PREFIX: &str = "cls-";
/// The label of the classes that are running, or wait for their usage or for a node.
pub const LIVE: &str = "live";
/// The `action` by which the archive finds those that are impaired, or may be.
pub const IMPAIRED: &str = "impaired";

/// Ten days of 5,000 classes.
pub const CLASSES: Pool = Pool {
    name: "finished classes",
    limit: 50_000,
    outbox: 50_000,
    counts_bytes: false,
};
/// Six days of 5,000 classes with 30 participants each.
pub const ATTENDANCE: Pool = Pool {
    name: "bytes of attendance",
    limit: 64 << 20,
    outbox: 64 << 20,
    counts_bytes: true,
};

/// The ID of the class that the events of a room name by `class_ms`.
pub fn class_id(room: &RoomName, class_ms: u64) -> String {
    time_id(PREFIX, class_ms) + &hashed(&room.to_string())[..12]
}

/// One use of a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Class {
    /// The room's tenant.
    pub tenant: Tenant,
    /// The room.
    pub room: Room,
    /// The `class_ms` of its events.
    pub started_ms: u64,
    /// The number of its first event.
    pub first_seq: u64,
    /// Its room's residency has kept its attendance out of history.
    pub is_confined: bool,
    /// Its booking, whose ID is shown in place of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booking: Option<Label>,
    /// None while it is running.
    pub end: Option<End>,
}

/// What events, recordings and the history show of a class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// The class's ID.
    pub id: String,
    /// The heading of its page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The application's text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<String>,
}

/// What is known of a class after its end.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct End {
    /// When it ended.
    pub at_ms: u64,
    /// Why.
    pub reason: String,
    /// Its first join, if that was before its start and reported late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_joined_ms: Option<u64>,
    /// The number of identities.
    pub participants: u32,
    /// The sum of their times.
    pub participant_ms: u64,
    /// The number of its [`Attendance`] lists.
    pub lists: usize,
    /// No event was lost.
    pub is_complete: bool,
    /// Its traffic.
    pub usage: Option<ClassUsage>,
    /// How it went.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<api::ClassQuality>,
    /// Its usage is measured, and it waits for no node.
    pub is_settled: bool,
    /// The edges and relays that have served it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub nodes: BTreeSet<String>,
    /// Those of them whose part of the attendance may be missing.
    #[serde(default, skip_serializing_if = "Absences::is_empty")]
    pub unreported: Absences,
    /// Those whose part of the usage is missing.
    #[serde(default, skip_serializing_if = "Absences::is_empty")]
    pub unmeasured: Absences,
}

impl End {
    /// Whether the attendance is called complete.
    pub fn has_whole_attendance(&self) -> bool {
        self.is_complete && self.unreported.is_empty()
    }
}

/// Why a node's part is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Absence {
    /// Only this one can still change.
    Awaited,
    /// It is no longer a node.
    Removed,
    /// It was awaited for too long.
    Expired,
    /// It has lost telemetry.
    Lost,
    /// Its events came after the end of the class.
    Late,
    /// It has not reported some leaves, and nobody can date them.
    Undated,
}

/// Edges that have reported everything, each with why its part is missing nonetheless.
pub type Confirmations = Vec<(String, Option<Absence>)>;

/// By node.
pub type Absences = BTreeMap<String, Absence>;

impl Class {
    /// Its room.
    pub fn name(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    /// The ID under which it is stored.
    pub fn id(&self) -> String {
        class_id(&self.name(), self.started_ms)
    }

    /// How it went, once that is known.
    pub(super) fn quality(&self) -> Option<&api::ClassQuality> {
        self.end.as_ref()?.quality.as_ref()
    }

    /// What users know it by.
    pub(crate) fn label(&self) -> Label {
        self.booking.clone().unwrap_or_else(|| Label {
            id: self.id(),
            ..Label::default()
        })
    }

    /// Its start, corrected by late events.
    pub(super) fn began_ms(&self) -> u64 {
        let earlier = self.end.as_ref().and_then(|end| end.first_joined_ms);
        earlier.unwrap_or(self.started_ms)
    }

    pub(super) fn view(&self, retention: &Retention) -> api::Class {
        let (
            Label {
                id,
                title,
                metadata,
            },
            end,
        ) = (self.label(), self.end.as_ref());
        api::Class {
            expires_ms: retention.expiry(&self.columns(&self.id())),
            id,
            title,
            metadata,
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            started_ms: self.began_ms(),
            ended_ms: end.map(|end| end.at_ms),
            end_reason: end.map(|end| end.reason.clone()),
            participants: end.map(|end| end.participants),
            participant_minutes: end.map(|end| (end.participant_ms / 60) as f64 / 1e3),
            quality: end.and_then(|end| end.quality.clone()),
            attendance: match end {
                None => AttendanceState::Live,
                Some(_) if self.is_confined => AttendanceState::Confined,
                Some(end) if end.has_whole_attendance() => AttendanceState::Complete,
                Some(_) => AttendanceState::Incomplete,
            },
        }
    }
}

impl Resource for Class {
    const KIND: &str = "class";
    const KEYS: &[&str] = &["class-history/all/{}"];
    type Id = String;

    fn indexes(&self, id: &String) -> Vec<String> {
        let live = (self.stage() == Stage::Live).then(|| LIVE.to_owned());
        self.labels(id).into_iter().chain(live).collect()
    }
}

impl Historic for Class {
    const POOLS: &[Pool] = &[CLASSES];
    const IS_OWNED: bool = true;

    fn columns(&self, id: &String) -> Columns {
        let is_impaired = self
            .quality()
            .is_some_and(|it| it.impaired_participants > 0 || !it.is_complete);
        Columns {
            id: id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            from_ms: self.started_ms,
            to_ms: self.end.as_ref().map_or(u64::MAX, |end| end.at_ms),
            action: if is_impaired { IMPAIRED } else { "" }.into(),
            label: (self.booking.as_ref()).map_or_else(String::new, |it| it.id.clone()),
            ..Columns::default()
        }
    }

    fn stage(&self) -> Stage {
        match &self.end {
            Some(end) if end.is_settled => Stage::Finished,
            _ => Stage::Live,
        }
    }
}

/// One identity's time in a class: identity, name, first join, last leave (0: it is present), joins and total time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visitor(pub String, pub String, pub u64, pub u64, pub u32, pub u64);

impl Visitor {
    pub(super) fn view(self) -> api::Attendee {
        let Visitor(identity, name, first_joined_ms, left_ms, joins, total_ms) = self;
        api::Attendee {
            identity,
            name,
            first_joined_ms,
            last_left_ms: (left_ms > 0).then_some(left_ms),
            joins,
            duration_s: total_ms as f64 / 1e3,
        }
    }
}

/// The attendance of a class, or a part of it that fits into one value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Attendance {
    /// The room's tenant.
    pub tenant: Tenant,
    /// The room.
    pub room: Room,
    /// The start of the class.
    pub started_ms: u64,
    /// Its end.
    pub ended_ms: u64,
    /// Ordered by identity.
    pub visitors: Vec<Visitor>,
}

impl Attendance {
    /// The ID of a class's list with this number.
    pub fn id(class: &str, number: usize) -> String {
        format!("{class}.{number:04}")
    }
}

impl Resource for Attendance {
    const KIND: &str = "attendance";
    const KEYS: &[&str] = &["class-history/attendance/{}"];
    type Id = String;

    fn indexes(&self, id: &String) -> Vec<String> {
        self.labels(id)
    }
}

impl Historic for Attendance {
    const POOLS: &[Pool] = &[ATTENDANCE];
    const IS_OWNED: bool = true;
    const HAS_IDENTITIES: bool = true;

    fn columns(&self, id: &String) -> Columns {
        Columns {
            id: id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            from_ms: self.started_ms,
            to_ms: self.ended_ms,
            ..Columns::default()
        }
    }

    fn weight(&self) -> (usize, usize) {
        /// The JSON of a list and of a visitor, without their texts.
        const LIST_BYTES: usize = 150;
        const VISITOR_BYTES: usize = 48;
        let visitor =
            |Visitor(identity, name, ..): &Visitor| identity.len() + name.len() + VISITOR_BYTES;
        (
            0,
            LIST_BYTES + self.visitors.iter().map(visitor).sum::<usize>(),
        )
    }

    fn erased(mut self, erasure: &Erasure) -> Option<Attendance> {
        let erased = erasure.identity.as_ref()?;
        self.visitors
            .retain(|Visitor(identity, ..)| identity != erased);
        Some(self)
    }
}
