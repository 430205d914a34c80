//! Where a room's data has been.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::RequestedPolicy;

/// Which time to examine.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ResidencyQuery {
    /// How far back, from 1 min to 3,650 days. Default: 7 days.
    pub window_ms: Option<u64>,
}

/// The nodes and countries that carried or stored a room's data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ResidencyAudit {
    /// The room.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// The start of the examined time, Unix ms. Later than requested if no node has older records.
    pub from_ms: u64,
    /// Its end. Nodes may not have recorded its last 10 s yet.
    pub to_ms: u64,
    /// The room's current policy.
    pub policy: Option<RequestedPolicy>,
    /// The countries of `places`, as far as they are known.
    pub countries: Vec<String>,
    /// Ordered by country, name and kind of data.
    pub places: Vec<DataPlace>,
    /// Where records are missing. The room's data may have been at these nodes, too.
    pub missing: Vec<RecordGap>,
}

/// One kind of a room's data in one place.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DataPlace {
    /// A node, or a store of recordings.
    pub name: String,
    /// ISO 3166-1 alpha-2. Null if it is not known.
    pub country: Option<String>,
    /// What was there.
    pub data: DataKind,
    /// The start of its first record, Unix ms.
    pub first_ms: u64,
    /// The end of its last record.
    pub last_ms: u64,
    /// Whether the current policy forbids this data here. It may have been there before that policy was set.
    pub outside: bool,
}

string_enum! {
    /// What a place had of a room.
    DataKind {
        /// An edge served its users.
        Users = "users",
        /// A node sent or received its streams.
        Media = "media",
        /// A node sent or received its messages.
        Messages = "messages",
        /// A relay stored its messages and events.
        Log = "log",
        /// An edge recorded it, or a store keeps a recording.
        Recording = "recording",
    }
}

/// A time for which a node's records are missing or incomplete.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordGap {
    /// The node.
    pub node: String,
    /// Its country. Null if it is not known.
    pub country: Option<String>,
    /// The start of that time, Unix ms.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// Why.
    pub reason: String,
}
