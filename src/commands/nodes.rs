//! `longspan node …`

use clap::Subcommand;
use longspan_api::{MembershipRequest, Node, NodeRequest, NodeState};
use longspan_command::{
    Context, Outcome, Watch, fields,
    http::escape,
    output::{self, utc_time},
    table,
};

use super::{
    drain,
    overrides::{self, Owner, Reason, Ttl, change},
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List nodes
    Ls(Watch),
    /// Show the details of a node
    Show {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Cordon a node so that routes avoid the relay, or new users avoid the edge
    Cordon {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        why: Reason,
        #[command(flatten)]
        ttl: Ttl,
    },
    /// Uncordon a node so that it takes new traffic
    Uncordon(Target),
    Drain(drain::Drain),
    /// Cancel a drain so that the node takes traffic again
    Undrain(Target),
    /// Revoke the certificates of a stolen or retired node so that it cannot connect
    Revoke(Target),
    /// Accept a revoked node's certificates again
    Unrevoke(Target),
    /// Remove a node or a controller that is down; a revocation stays in effect
    Rm {
        /// The relay, edge or controller
        id: String,
        /// Reason for the audit log
        #[arg(long, value_name = "TEXT", default_value = "decommissioned")]
        reason: String,
        #[command(flatten)]
        owner: Owner,
    },
}

#[derive(Debug, clap::Args)]
pub struct Target {
    /// The relay or edge
    id: String,
    #[command(flatten)]
    why: Reason,
}

fn path(id: &str, below: &str) -> String {
    format!("/nodes/{}{below}", escape(id))
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let set = async |id: &str, operation, why: Reason, ttl_s, result| {
        let (reason, owner) = (Some(why.reason), why.owner.name());
        let body = NodeRequest {
            reason,
            owner,
            ttl_s,
            ..NodeRequest::default()
        };
        change(context, &path(id, operation), &body, result).await
    };
    let membership = async |id: &str, operation, why: Reason, result| {
        let (reason, owner) = (why.reason, why.owner.name());
        let body = MembershipRequest { reason, owner };
        change(context, &path(id, operation), &body, result).await
    };
    match verb {
        Verb::Ls(watch) => context.show("/nodes", watch, list).await,
        Verb::Show { id, watch } => context.show(&path(&id, ""), watch, show).await,
        Verb::Cordon { id, why, ttl } => set(&id, "/cordon", why, ttl.seconds(), "cordoned").await,
        Verb::Uncordon(it) => set(&it.id, "/uncordon", it.why, None, "uncordoned").await,
        Verb::Drain(drain) => drain::run(drain, context).await,
        Verb::Undrain(it) => set(&it.id, "/undrain", it.why, None, "undrained").await,
        Verb::Revoke(it) => membership(&it.id, "/revoke", it.why, "revoked").await,
        Verb::Unrevoke(it) => membership(&it.id, "/unrevoke", it.why, "unrevoked").await,
        Verb::Rm { id, reason, owner } => {
            membership(&id, "/remove", Reason { reason, owner }, "removed").await
        }
    }
}

/// The state, with the time since which the node is down.
pub fn state(node: &Node) -> String {
    match (&node.state, node.down_ms) {
        (NodeState::Down, Some(since)) => format!("down since {}", utc_time(since)),
        (state, _) => state.to_string(),
    }
}

fn list(nodes: Vec<Node>) -> String {
    table! { node in &nodes;
        "ID" => node.info.id,
        "ROLE" => node.info.role,
        "REGION" => node.info.region,
        "CITY" => node.info.city,
        "STATE" => state(node),
        "CERTIFICATE" => node.certificate,
        "ATTACHED" => node.info.attached,
        "HTTP" => node.info.http,
        "RTMP" => node.info.rtmp,
        "ADMIN" => node.info.admin,
    }
}

fn show(node: Node) -> String {
    let (info, status) = (&node.info, node.status);
    let expires = status.and_then(|status| status.certificate);
    let revoked = node
        .revoked
        .as_ref()
        .map(|it| format!("{} by {}: {}", utc_time(it.since_ms), it.owner, it.reason));
    let rejected = node.table_refused.as_ref();
    let groups = node
        .groups
        .iter()
        .map(|it| format!("{} ({})", it.group, it.role));
    fields! {
        "ID" => info.id,
        "Role" => info.role,
        "State" => state(&node),
        "Override" => node.set.as_ref().map(overrides::details),
        "Revoked" => revoked,
        "Version" => info.version,
        "Boot ID" => info.boot,
        "Region" => info.region,
        "Zone" => info.zone,
        "City" => info.city,
        "Country" => info.country,
        "Coordinates" => [info.lat, info.lon],
        "QUIC" => info.quic,
        "HTTP" => info.http,
        "RTMP" => info.rtmp,
        "Admin" => info.admin,
        "Certificate expires" => expires.map(|it| utc_time(it.ends_s.saturating_mul(1_000))),
        "Certificate warning" => node.certificate,
        "Attached to" => info.attached,
        "Connected relays" => status.map(|it| it.relays),
        "Connected edges" => status.map(|it| it.edges),
        "Tracks" => status.map(|it| it.tracks),
        "Subscriptions" => status.map(|it| it.subscriptions),
        "Rooms" => node.rooms,
        "Publishers" => node.load.publishers,
        "Viewers" => node.load.viewers,
        "Members" => node.load.members,
        "Disk ID" => node.disk,
        "Placement groups" => output::join(groups, ", "),
        "Route table sent" => node.table_sent,
        "Route table accepted" => node.table_acked,
        "Route table rejected" => rejected.map(|(version, why)| format!("{version}: {why}")),
    }
}
