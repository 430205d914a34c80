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
    drain, impact, node_status,
    overrides::{self, Intent, Owner, Scope, Ttl, change},
    printable::escaped,
    retire,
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
    Status(node_status::Options),
    /// Cordon a node or a region so that routes avoid its relays, and new users avoid its edges
    Cordon {
        #[command(flatten)]
        target: Overridden,
        #[command(flatten)]
        ttl: Ttl,
        /// Cordon even if that stops running classes
        #[arg(long)]
        force: bool,
    },
    /// Uncordon a node or a region so that it takes new traffic
    Uncordon(Overridden),
    Drain(drain::Drain),
    Retire(retire::Retire),
    /// Cancel a drain so that the node or region takes traffic again
    Undrain(Overridden),
    /// Revoke the certificates of a stolen or retired node so that it cannot connect
    Revoke(Target),
    /// Accept a revoked node's certificates again
    Unrevoke(Target),
    /// Remove a node or a controller that is down with its overrides, and revoke the node's certificates
    Rm {
        /// The relay, edge or controller
        id: String,
        /// Reason for the audit log
        #[arg(long, value_name = "TEXT", default_value = "decommissioned")]
        reason: String,
        /// Remove it even if running classes depend on it, or it has the only copy of recordings or slides
        #[arg(long)]
        force: bool,
        /// Show how many classes would stop, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        owner: Owner,
    },
}

#[derive(Debug, clap::Args)]
pub struct Target {
    /// The relay or edge
    id: String,
    #[command(flatten)]
    why: Intent,
}

#[derive(Debug, clap::Args)]
pub struct Overridden {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    why: Intent,
}

fn path(id: &str, below: &str) -> String {
    format!("/nodes/{}{below}", escape(id))
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let set = async |Overridden { scope, why }, operation, ttl_s, force, result| {
        let body = NodeRequest {
            reason: why.reason,
            owner: why.owner.name(),
            dry_run: why.dry_run,
            ttl_s,
            force,
            ..NodeRequest::default()
        };
        change(context, &scope.path(operation), &body, result).await
    };
    let membership = async |id: &str, operation, why: Intent, force, result| {
        let body = MembershipRequest {
            reason: why.reason.unwrap_or(impact::PREVIEW.into()),
            owner: why.owner.name(),
            force,
            dry_run: why.dry_run,
        };
        match body.dry_run {
            true => impact::show_dry_run(
                context,
                &context.api()?.send(&path(id, operation), &body).await?,
            ),
            false => change(context, &path(id, operation), &body, result).await,
        }
    };
    match verb {
        Verb::Ls(watch) => context.show("/nodes", watch, list).await,
        Verb::Show { id, watch } => context.show(&path(&id, ""), watch, show).await,
        Verb::Status(options) => node_status::run(options, context).await,
        Verb::Cordon { target, ttl, force } => {
            set(target, "/cordon", ttl.seconds(), force, "cordoned").await
        }
        Verb::Uncordon(it) => set(it, "/uncordon", None, false, "uncordoned").await,
        Verb::Drain(drain) => drain::run(drain, context).await,
        Verb::Retire(it) => retire::run(it, context).await,
        Verb::Undrain(it) => set(it, "/undrain", None, false, "undrained").await,
        Verb::Revoke(it) => membership(&it.id, "/revoke", it.why, false, "revoked").await,
        Verb::Unrevoke(it) => membership(&it.id, "/unrevoke", it.why, false, "unrevoked").await,
        Verb::Rm {
            id,
            reason,
            force,
            owner,
            dry_run,
        } => {
            membership(
                &id,
                "/remove",
                Intent {
                    reason: Some(reason),
                    owner,
                    dry_run,
                },
                force,
                "removed",
            )
            .await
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

/// The warnings of a node. Those of one that is down are out of date.
pub fn warnings(node: &Node) -> &[String] {
    let status = node.status.as_ref().filter(|_| node.up);
    status.map_or(&[], |status| &status.warnings)
}

fn list(nodes: Vec<Node>) -> String {
    table! { node in &nodes;
        "ID" => node.info.id,
        "ROLE" => node.info.role,
        "REGION" => node.info.region,
        "CITY" => node.info.city,
        "STATE" => state(node),
        "VERSION" => escaped(&node.info.version),
        "CERTIFICATE" => node.certificate,
        "ATTACHED" => node.info.attached,
        "HTTP" => http(&node.info),
        "RTMP" => node.info.rtmp,
        "ADMIN" => node.info.admin,
    }
}

fn http(info: &longspan_api::NodeInfo) -> &String {
    info.tenant_edge.as_ref().map_or(&info.http, |it| &it.http)
}

fn show(node: Node) -> String {
    let (info, status) = (&node.info, node.status.as_ref());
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
    let nets = info.nets.iter().map(|it| {
        let transports = if it.tcp { "UDP, TCP" } else { "UDP" };
        match &it.addresses[..] {
            [] => format!("{} dials only ({transports})", it.net),
            addresses => format!("{} at {} ({transports})", it.net, addresses.join(", ")),
        }
    });
    fields! {
        "ID" => info.id,
        "Role" => info.role,
        "State" => state(&node),
        "Warnings" => warnings(&node).join("; "),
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
        "Networks" => output::join(nets, "; "),
        "Connects from" => node.session_ip,
        "Tenant" => info.tenant_edge.as_ref().map(|it| it.tenant.clone()),
        "Serves" => info.tenant_edge.as_ref().map(|it| it.serves.join(", ")),
        "HTTP" => http(info),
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
