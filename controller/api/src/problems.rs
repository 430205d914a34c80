//! What is wrong with the backbone: `/problems`.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// One cause of trouble, with the classes that it has hurt.
// Also a stored record, `problems/{id}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// Stays the same while it lasts, also if it returns within a minute.
    pub id: String,
    /// What users get. Of an ended problem: the worst that it had.
    pub severity: Severity,
    /// Its kind.
    pub cause: ProblemCause,
    /// What it is about, such as `node hk-relay-1` or `link hk ↔ sg`.
    pub object: String,
    /// What is wrong, for people.
    pub message: String,
    /// When it began, Unix ms.
    pub since_ms: u64,
    /// When it ended, Unix ms. Null while it lasts.
    pub ended_ms: Option<u64>,
    /// The classes that it has hurt so far.
    pub classes: usize,
    /// Their users who were hurt, as far as they are known.
    pub people: u64,
    /// The first 100 of their rooms, as `tenant/room`.
    pub rooms: Vec<String>,
    /// The classes are those that were running when contact was lost.
    pub is_last_known: bool,
    /// The first 100 nodes that it is about.
    pub nodes: Vec<String>,
    /// The 20 worst links. Of an ended problem: their worst figures.
    pub links: Vec<FaultyLink>,
    /// What the backbone does about it.
    pub response: Option<String>,
    /// What an operator should do.
    pub next_step: Option<String>,
    /// The command for that step.
    pub command: Option<String>,
}

impl Problem {
    /// One without details.
    pub fn new(
        severity: Severity,
        cause: ProblemCause,
        object: String,
        message: String,
    ) -> Problem {
        Problem {
            id: String::new(),
            severity,
            cause,
            object,
            message,
            since_ms: 0,
            ended_ms: None,
            classes: 0,
            people: 0,
            rooms: Vec::new(),
            is_last_known: false,
            nodes: Vec::new(),
            links: Vec::new(),
            response: None,
            next_step: None,
            command: None,
        }
    }
}

string_enum! {
    /// How bad a problem is.
    Severity {
        /// It hurts classes, or an essential part has stopped.
        Critical = "critical",
        /// It hurts no class yet, but needs an operator.
        Warning = "warning",
        /// A note: the backbone copes with it, or an operator has asked for it.
        Info = "info",
    }
}

impl Severity {
    /// Orders problems, the worst first.
    pub fn rank(&self) -> u8 {
        match self {
            Severity::Critical => 0,
            Severity::Warning | Severity::Other(_) => 1,
            Severity::Info => 2,
        }
    }
}

string_enum! {
    /// The kind of a problem.
    ProblemCause {
        /// Links between two regions are down.
        LinkDown = "link_down",
        /// They are congested, policed or nearly full.
        LinkCapacity = "link_capacity",
        /// They lose packets.
        LinkLoss = "link_loss",
        /// They do not pass UDP well.
        LinkUdp = "link_udp",
        /// Their round trip or jitter is unusually high.
        LinkDelay = "link_delay",
        /// A node is down.
        NodeDown = "node_down",
        /// A node forwards, but does not reach the controllers.
        NodeCutOff = "node_cut_off",
        /// A node warns of its own condition.
        NodeWarning = "node_warning",
        /// Whole regions are cut off or down.
        Partition = "partition",
        /// Streams arrive late, and no link or node explains it.
        Late = "late",
        /// Message logs lack replicas or a leader.
        Messages = "messages",
        /// An operator has set an override, or holds something back.
        Maintenance = "maintenance",
        /// A network has only one node.
        Network = "network",
        /// The store is unavailable, or has lost changes.
        Store = "store",
        /// A controller is unreachable or new, or its clock is wrong.
        Controller = "controller",
        /// Nodes or controllers run an older release.
        Version = "version",
        /// A signing key has a problem.
        Key = "key",
        /// A webhook fails. Only administrators see it.
        Webhook = "webhook",
        /// A limit is nearly reached.
        Limit = "limit",
        /// A region lacks edges.
        Capacity = "capacity",
        /// History cannot be stored.
        Database = "database",
        /// An erasure takes long.
        Erasure = "erasure",
        /// A network's budget runs low.
        Budget = "budget",
        /// A recording in progress has a problem.
        Recording = "recording",
        /// A check could not be made.
        Unchecked = "unchecked",
    }
}

/// The figures of one direction of a link, for a ticket at its carrier.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FaultyLink {
    /// The sending node.
    pub from: String,
    /// The receiving node.
    pub to: String,
    /// The network.
    pub net: String,
    /// Whether no packets arrive.
    pub is_down: bool,
    /// Packet loss over 60 s as a ratio, 0 to 1.
    pub loss: Option<f64>,
    /// Round-trip time.
    pub rtt_ms: Option<f64>,
    /// The usual round-trip time.
    pub usual_rtt_ms: Option<f64>,
    /// Capacity in Mbit/s, if a bottleneck was found.
    pub estimated_mbps: Option<f64>,
}

/// The query of `GET /problems`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ProblemsQuery {
    /// Make all checks now. Otherwise those of nodes, links and streams are up to 2 s old, and the others 15 s.
    pub fresh: Option<bool>,
}

/// The query of `GET /problems/history`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ProblemHistoryQuery {
    /// Only those that lasted until this time or longer, Unix ms.
    pub from_ms: Option<u64>,
    /// Only those that began before this time, Unix ms.
    pub to_ms: Option<u64>,
}

/// The URL to which the leader posts a `ProblemNotice` when a problem begins, worsens or ends.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProblemWebhook {
    /// Only its scheme and host, because its path may be a credential.
    pub origin: String,
    /// Why the last request failed.
    pub error: Option<String>,
    /// Signs the requests as Standard Webhooks specifies. Only in the response that sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// Sets the problem webhook.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProblemWebhookRequest {
    /// An `https://` or `http://` URL that the controllers can reach.
    pub url: String,
    /// The reason, for the audit log.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Removes the problem webhook.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveProblemWebhookRequest {
    /// The reason, for the audit log.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// What the problem webhook receives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProblemNotice {
    /// `problem.began`, `problem.worsened` or `problem.ended`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The same in one line, for a chat.
    pub text: String,
    /// The problem at its worst so far.
    pub data: Problem,
}
