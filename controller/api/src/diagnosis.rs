//! What the nodes' records say about a room's playback, and about a link.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Whose playback to explain, and when.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct WhyQuery {
    /// The identity in the viewer's token. Default: all viewers.
    pub member: Option<String>,
    /// The middle of the time to examine, Unix ms. Default: that time ends now.
    pub at_ms: Option<u64>,
    /// The length of that time, from 10 s to 3 h. Default: 2 min with `at_ms`, otherwise 10 min.
    pub window_ms: Option<u64>,
}

/// Why playback was interrupted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Diagnosis {
    /// The start of the examined time, Unix ms.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// The viewer. Null for the whole room.
    pub member: Option<String>,
    /// The main cause.
    pub cause: Cause,
    /// The publisher, link (`FROM → TO`), node or viewer at fault.
    pub culprit: Option<String>,
    /// The answer in a sentence.
    pub summary: String,
    /// The records that support it, and other faults in that time, oldest first.
    pub evidence: Vec<Evidence>,
    /// One lane for each part of the path, from the publisher to the viewer.
    pub timeline: Vec<Lane>,
    /// The number of viewers, counted by identity.
    pub viewers: usize,
    /// The viewers, at most 1,000, those with the longest interruptions first.
    pub members: Vec<MemberQuality>,
    /// Nodes whose records are missing or incomplete.
    pub missing: Vec<MissingRecords>,
}

string_enum! {
    /// What interrupted playback.
    Cause {
        /// Nothing wrong was seen.
        None = "none",
        /// The publisher's uplink or encoder.
        Publisher = "publisher",
        /// A link between two nodes.
        Link = "link",
        /// The stream or the viewer moved to another path or edge after a fault.
        Failover = "failover",
        /// An overloaded edge or relay.
        Overload = "overload",
        /// An edge or relay whose process did not run: it was stopped, or its machine was paused or busy.
        Stopped = "stopped",
        /// The viewer's own connection or device.
        Viewer = "viewer",
        /// Playback was interrupted, but the records show no cause.
        Unknown = "unknown",
        /// No node has a record of a viewer in that time, or nothing wrong was seen while a node that served the room is gone.
        NoRecords = "no_records",
    }
}

/// One observation of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Evidence {
    /// The start of the record's span, Unix ms.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// The node that recorded it.
    pub node: String,
    /// What it observed.
    pub text: String,
}

/// One part of a path over time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Lane {
    /// What the part is.
    pub kind: LaneKind,
    /// Its name.
    pub name: String,
    /// Oldest first. They may overlap; where there is none, there is no record.
    pub spans: Vec<LaneSpan>,
}

string_enum! {
    /// A part of a path.
    LaneKind {
        /// A publisher's connection.
        Publisher = "publisher",
        /// An edge or relay, with its load and its failovers.
        Node = "node",
        /// A link between two nodes.
        Link = "link",
        /// A stream's arrival at the viewers' edge.
        Stream = "stream",
        /// A viewer's connection, as the edge sees it.
        Viewer = "viewer",
        /// A viewer's player, as it reports itself.
        Player = "player",
    }
}

/// A time in which a part of a path had one state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LaneSpan {
    /// Its start, Unix ms.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// The state.
    pub level: Level,
    /// The figures; for a span that is `ok`, those of its last record.
    pub text: String,
}

string_enum! {
    /// How well a part of a path worked.
    Level {
        /// It worked.
        Ok = "ok",
        /// It was degraded, which viewers need not have noticed.
        Degraded = "degraded",
        /// It interrupted the stream.
        Failed = "failed",
    }
}

/// One viewer's playback.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MemberQuality {
    /// The identity; empty for all anonymous viewers.
    pub member: String,
    /// The edges that served it.
    pub edges: Vec<String>,
    /// Its protocols.
    pub protocols: Vec<String>,
    /// How long it watched, summed over its streams.
    pub watched_ms: u64,
    /// How long its streams were interrupted.
    pub interrupted_ms: u64,
    /// Why its last session ended. Null if it continued.
    pub ended: Option<String>,
    /// The main cause.
    pub cause: Cause,
    /// What was at fault.
    pub culprit: Option<String>,
}

/// A node whose records are missing or incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingRecords {
    /// The node.
    pub node: String,
    /// Why.
    pub reason: String,
}

/// Which link's history to get.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LinkHistoryQuery {
    /// The network. Default: `internet`.
    pub net: Option<String>,
    /// How far back, from 1 min to 7 days. Default: 24 h.
    pub window_ms: Option<u64>,
}

/// One direction of a link over time, as its receiver recorded it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LinkHistory {
    /// The start, Unix ms.
    pub from_ms: u64,
    /// The end.
    pub to_ms: u64,
    /// The time that one point covers: 5 min for 24 h, and at least 10 s.
    pub step_ms: u64,
    /// Oldest first. A step without records has no point.
    pub points: Vec<LinkPoint>,
    /// What happened to the link, oldest first.
    pub marks: Vec<LinkMark>,
    /// The receiver, if its records are missing or incomplete.
    pub missing: Vec<MissingRecords>,
}

/// A link's figures in one step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LinkPoint {
    /// The start of the step, Unix ms.
    pub at_ms: u64,
    /// The highest round-trip time. Null if the link was down throughout.
    pub rtt_ms: Option<f64>,
    /// The highest jitter.
    pub jitter_ms: f64,
    /// The highest packet loss, from 0 to 1.
    pub loss: f64,
    /// The mean bitrate in Mbit/s.
    pub mbps: f64,
    /// How long it was down.
    pub down_ms: u64,
}

/// An event of a link.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LinkMark {
    /// When, Unix ms.
    pub at_ms: u64,
    /// Its kind.
    pub kind: MarkKind,
    /// What happened.
    pub text: String,
}

string_enum! {
    /// A kind of event of a link.
    MarkKind {
        /// It went down.
        Down = "down",
        /// It came up again.
        Up = "up",
        /// Routes moved to it or away from it.
        Reroute = "reroute",
        /// An operator changed it, or one of its nodes.
        Change = "change",
    }
}
