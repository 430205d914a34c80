//! `longspan status`

use std::collections::BTreeMap;

use longspan_api::{
    BackboneVersion, Capacity, Controller, Controllers, Database, DatabaseState, Erasure, Group,
    GroupState, LimitUsage, Link, LinkState, Node, NodeState, Outages, OverrideKind,
    RecordingState, Recordings, Role, Room, SigningKey, Spending, Transport, Webhook,
};
use longspan_clock::unix_ms;
use longspan_command::{
    Context, Format, Outcome, Watch,
    failure::{Kind, hint},
    fields,
    http::Api,
    output::{self, counted, percent, utc_time},
    table,
};
use longspan_proto::ids::Net;
use serde::Serialize;
use serde_json::json;

use super::{
    backbone_version,
    cost::tenths,
    erasures, links, nodes,
    on_time::OnTime,
    overrides,
    printable::escaped,
    recovery::KEPT_BY_NODE,
    versions::{Versions, listed},
};

/// The packet loss at which streams leave a link. As in the dashboard.
const LOSS_CRITICAL: f64 = 0.1;
/// An erasure that is pending for this long is reported, in ms. Most take seconds.
const SLOW_ERASURE_MS: u64 = 60_000;
/// The same for one that waits only for recordings, which may be in progress.
const LONG_CLASS_MS: u64 = 4 * 3_600_000;
/// With the summary, this many fit in a terminal of 24 lines.
const MAX_PROBLEMS: usize = 15;

/// Show the health of the backbone and what needs attention
///
/// Summarizes controllers, nodes, links and rooms, and checks versions and signing keys. Packet loss, and the share of
/// audio and video that reached edges on time, cover the last 60 s. Exits with 1 if no leader responds.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    watch: Watch,
}

/// The output of `-o json`.
#[derive(Debug, Default, Serialize)]
struct Status {
    leader: Option<String>,
    controllers: Vec<Controller>,
    /// These three are null without a leader.
    nodes: Option<NodeCounts>,
    links: Option<LinkCounts>,
    rooms: Option<RoomCounts>,
    /// Null while no edge has reported a stream in the last minute.
    on_time: Option<OnTime>,
    /// The newest first. Empty without a leader.
    versions: Versions,
    /// Null without a leader, and with one of release 0.9.0.
    backbone: Option<BackboneVersion>,
    /// The worst first.
    problems: Vec<Problem>,
}

#[derive(Debug, Serialize)]
struct NodeCounts {
    relays: usize,
    edges: usize,
    up: usize,
}

#[derive(Debug, Serialize)]
struct LinkCounts {
    total: usize,
    up: usize,
    degraded: usize,
}

#[derive(Debug, Serialize)]
struct RoomCounts {
    total: usize,
    streams: usize,
    viewers: u64,
    members: u64,
}

#[derive(Debug, Serialize)]
struct Problem {
    severity: Severity,
    object: String,
    message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Severity {
    Critical,
    Warning,
    /// An operator has taken something out of service.
    Info,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let api = context.api()?;
    let show = async || {
        let mut status = Status::default();
        status.add_controllers(api.read("/controllers").await?);
        let result = status.add_backbone(&api).await;
        match &result {
            Ok(()) => {
                status.check_keys(api.read("/keys").await);
                // Only administrators may list them.
                status.check_webhooks(api.read("/webhooks").await.unwrap_or_default());
                status.check_limits(api.read("/limits").await.unwrap_or_default());
                status.check_scaling(api.read("/capacity?ahead_s=0").await.unwrap_or_default());
                if let Ok(database) = api.read("/database").await {
                    status.check_database(database);
                }
                status.check_erasures(api.read("/erasures").await.unwrap_or_default(), unix_ms());
                if let Ok(month) = api.read("/tariffs").await {
                    status.check_budgets(month);
                }
                if let Ok(newest) = api.read("/recordings?limit=1000&in_progress=true").await {
                    status.check_recordings(newest);
                }
            }
            // The token's role says nothing about the backbone's health.
            Err(why) if why.kind == Kind::Refused => return result,
            Err(why) => status.report(Severity::Critical, "control plane", why.to_string()),
        }
        status.problems.sort_by_key(|problem| problem.severity);
        match context.format {
            Format::Json => output::json(&json!(status))?,
            Format::Table => output::print(&status.text())?,
        }
        // A watch continues through an election.
        if options.watch.is_on() {
            Ok(())
        } else {
            result
        }
    };
    options.watch.repeat(show).await
}

impl Status {
    fn report(&mut self, severity: Severity, object: &str, message: String) {
        let object = object.to_owned();
        self.problems.push(Problem {
            severity,
            object,
            message,
        });
    }

    fn add_controllers(&mut self, all: Controllers) {
        if let Some(why) = all.store_error {
            self.report(Severity::Critical, "store", why);
        }
        if let Some(why) = all.retention_held {
            self.report(Severity::Info, "retention", why);
        }
        for Controller {
            id,
            url,
            reachable,
            clock_offset_ms,
            ..
        } in &all.controllers
        {
            if let Some(offset) = clock_offset_ms.and_then(longspan_clock::describe_offset) {
                let message = format!("its clock is {offset} the leader's; run NTP on both");
                self.report(Severity::Warning, &format!("controller {id}"), message);
            }
            if *reachable == Some(false) {
                let message = format!("unreachable at {url}");
                self.report(Severity::Warning, &format!("controller {id}"), message);
            }
        }
        (self.leader, self.controllers) = (all.leader, all.controllers);
    }

    async fn add_backbone(&mut self, api: &Api) -> Outcome {
        let (nodes, mut links, mut rooms, groups): (Vec<Node>, Vec<Link>, Vec<Room>, Vec<Group>) =
            tokio::try_join!(
                api.read("/nodes"),
                api.read("/links"),
                api.read("/rooms"),
                api.read("/groups")
            )?;
        let cut_off = self.check_outages(api.read("/outages").await.unwrap_or_default());
        let is_cut_off = |id: &str| cut_off.iter().any(|node| node == id);
        let reached = nodes.iter().filter(|node| !is_cut_off(&node.info.id));
        reached.for_each(|node| self.check_node(node));
        self.on_time = OnTime::of(&nodes);
        self.check_nets(&nodes);
        self.check_backbone_version(api.read("/version").await);
        self.check_versions(&nodes);
        let with_role = |role| nodes.iter().filter(|it| it.info.role == role).count();
        self.nodes = Some(NodeCounts {
            relays: with_role(Role::Relay),
            edges: with_role(Role::Edge),
            up: nodes.iter().filter(|node| node.up).count(),
        });

        links.retain(|it| it.link.neighbours);
        // The links of a node that is down are part of that problem.
        let is_down = |id: &str| nodes.iter().any(|it| !it.up && *it.info.id == *id);
        let others = links
            .iter()
            .filter(|it| !is_down(&it.link.from) && !is_down(&it.link.to));
        others.for_each(|link| self.check_link(link));
        let up = links.iter().filter(|it| it.link.up);
        self.links = Some(LinkCounts {
            total: links.len(),
            up: up.clone().count(),
            degraded: up.filter_map(link_fault).count(),
        });

        // Replicas behind the partition are part of that problem, unless they stop a group on this side.
        let reached = groups.iter().filter(|group| {
            let behind = group
                .members
                .iter()
                .filter(|member| is_cut_off(&member.node))
                .count();
            let is_of_there = nodes
                .iter()
                .any(|node| *node.info.region == *group.region && is_cut_off(&node.info.id));
            behind == 0 || (group.state == GroupState::Stopped && !is_of_there)
        });
        reached.for_each(|group| self.check_group(group));
        rooms.retain(|room| !room.settings.closed);
        self.rooms = Some(RoomCounts {
            total: rooms.len(),
            streams: rooms.iter().map(|room| room.streams.len()).sum(),
            viewers: rooms.iter().map(Room::viewers).sum(),
            members: rooms.iter().map(Room::members).sum(),
        });
        Ok(())
    }

    /// Returns the nodes behind a partition.
    fn check_outages(&mut self, outages: Outages) -> Vec<String> {
        if let Some(loss) = outages.store_loss {
            let message = format!(
                "has lost changes (noticed at {}); the earlier keys, bans, revocations and residencies apply until you accept it; see longspan store show",
                utc_time(loss.since_ms)
            );
            self.report(Severity::Critical, "store", message);
        }
        let Some(partition) = outages.partition else {
            return Vec::new();
        };
        let classes = match partition.classes {
            0 => "no class is known there".into(),
            1 => format!("1 class may continue there: {}", listed(&partition.rooms)),
            count => format!(
                "{count} classes may continue there: {}",
                listed(&partition.rooms)
            ),
        };
        let message = format!(
            "{} cut off or down since {} ({}); {classes}",
            partition.regions.join(", "),
            utc_time(partition.since_ms),
            listed(&partition.nodes)
        );
        self.report(Severity::Critical, "partition", message);
        partition.nodes
    }

    fn check_node(&mut self, node: &Node) {
        let object = format!("node {}", node.info.id);
        let is_cut_off = node.state == NodeState::Down && node.links_up;
        let severity = match node.state {
            NodeState::Up => None,
            _ if is_cut_off => Some(Severity::Warning),
            NodeState::Down if node.ephemeral => Some(Severity::Info),
            // A node that was cordoned or drained is down for maintenance.
            NodeState::Down if node.set.is_none() => Some(Severity::Critical),
            NodeState::Down | NodeState::Other(_) => Some(Severity::Warning),
            _ => Some(Severity::Info),
        };
        if let Some(severity) = severity {
            let reason = node
                .set
                .as_ref()
                .map(|set| format!(" ({}: {})", set.owner, set.reason));
            let state = match is_cut_off {
                true => "cannot reach the controllers, but still forwards".to_owned(),
                false => nodes::state(node),
            };
            self.report(severity, &object, state + &reason.unwrap_or_default());
        }
        for warning in nodes::warnings(node)
            .iter()
            .filter(|warning| !warning.starts_with(KEPT_BY_NODE))
        {
            self.report(Severity::Warning, &object, warning.clone());
        }
        if let Some(share) = OnTime::of(std::slice::from_ref(node)).filter(OnTime::is_low) {
            let message = format!("streams arrive late or not at all; on time: {share}");
            self.report(Severity::Warning, &object, message);
        }
        if let Some(warning) = &node.certificate {
            self.report(Severity::Warning, &object, format!("certificate {warning}"));
        }
        if let Some((version, why)) = &node.table_refused
            && node.table_sent.as_ref() == Some(version)
        {
            self.report(
                Severity::Warning,
                &object,
                format!("rejected its route table: {why}"),
            );
        }
    }

    fn check_backbone_version(&mut self, backbone: Outcome<BackboneVersion>) {
        let backbone = match backbone {
            Ok(backbone) => backbone,
            // A leader of the previous release (`release_0_9`) has no such route.
            Err(why) if why.kind == Kind::NotFound => return,
            Err(why) => return self.report(Severity::Warning, "version", why.to_string()),
        };
        for node in &backbone.behind {
            let severity = match backbone_version::is_refused(&backbone, node) {
                true => Severity::Critical,
                false => Severity::Warning,
            };
            let message = backbone_version::consequence(&backbone, node);
            self.report(severity, &format!("{} {}", node.kind, node.name), message);
        }
        for id in &backbone.unbound_keys {
            let (version, remedy) = (&backbone.version, backbone_version::bind_key(id));
            let message =
                format!("signs for all tenants and holds the backbone at {version}; {remedy}");
            self.report(Severity::Warning, &format!("key {id}"), message);
        }
        if let Some(hold) = &backbone.hold {
            let (version, held) = (&backbone.version, backbone_version::held_by(hold));
            let message = format!("{version} is {held}; end that with longspan version release");
            self.report(Severity::Info, "version", message);
        }
        self.backbone = Some(backbone);
    }

    fn check_versions(&mut self, nodes: &[Node]) {
        let controllers = self.controllers.iter();
        self.versions = Versions::new(
            controllers.map(|controller| (&*controller.id, &*controller.version)),
            nodes
                .iter()
                .map(|node| (node.info.id.as_str(), &*node.info.version)),
        );
        // Those that are behind the backbone's target have been reported one by one.
        let backbone = self.backbone.as_ref();
        if backbone.is_some_and(|backbone| !backbone.behind.is_empty()) {
            return;
        }
        for warning in self.versions.warnings() {
            self.report(Severity::Warning, "version", warning);
        }
    }

    fn check_webhooks(&mut self, webhooks: Vec<Webhook>) {
        for Webhook {
            id,
            tenant,
            error,
            undelivered,
            ..
        } in webhooks
        {
            let kept = (undelivered > 0).then(|| {
                format!("undelivered events: {undelivered}; run longspan webhook redeliver {id} --undelivered")
            });
            for why in error.into_iter().chain(kept) {
                self.report(Severity::Warning, &format!("webhook {id} of {tenant}"), why);
            }
        }
    }

    fn check_limits(&mut self, limits: Vec<LimitUsage>) {
        for usage in limits
            .iter()
            .filter(|usage| usage.ratio() >= LimitUsage::NEAR)
        {
            let (severity, state) = match usage.used < usage.limit {
                true => (Severity::Warning, "near"),
                false => (Severity::Critical, "at"),
            };
            let object = match (&usage.tenant, &usage.node) {
                (Some(tenant), _) => format!("tenant {tenant}"),
                (None, Some(node)) => node.clone(),
                (None, None) => "backbone".into(),
            };
            let largest = usage.largest_tenant.as_ref();
            let largest = largest.map(|tenant| format!("; tenant {tenant} holds the most"));
            let message = format!(
                "{state} its limit: {} of {} {}{}",
                usage.used,
                usage.limit,
                usage.name,
                largest.unwrap_or_default()
            );
            self.report(severity, &object, message);
        }
    }

    fn check_scaling(&mut self, capacity: Capacity) {
        for region in capacity.regions {
            for warning in region.warnings {
                self.report(
                    Severity::Warning,
                    &format!("region {}", region.region),
                    warning,
                );
            }
        }
    }

    fn check_database(&mut self, database: Database) {
        let severity = match database.state {
            DatabaseState::Unreachable => Severity::Critical,
            _ => Severity::Warning,
        };
        if let Some(problem) = database.problem {
            self.report(severity, "history database", problem);
        }
    }

    /// One problem for all, because they usually wait for the same node.
    fn check_erasures(&mut self, mut all: Vec<Erasure>, now_ms: u64) {
        all.retain(|erasure| {
            let awaits_class = matches!(&erasure.pending[..], [it] if it.place == "recordings");
            let slow_ms = if awaits_class {
                LONG_CLASS_MS
            } else {
                SLOW_ERASURE_MS
            };
            erasure.completed_ms.is_none() && erasure.before_ms + slow_ms < now_ms
        });
        if let Some(oldest) = all.first() {
            let (since, waits_for) = (utc_time(oldest.before_ms), erasures::waits_for(oldest));
            let message = format!(
                "{} pending; the oldest has waited since {since} for {waits_for}",
                all.len()
            );
            self.report(Severity::Warning, "erasures", message);
        }
    }

    fn check_budgets(&mut self, month: Spending) {
        for it in month.nets {
            if let Some(warning) = it.warning {
                self.report(Severity::Warning, &format!("net {}", it.net), warning);
            }
        }
    }

    /// Those that are ready or have failed need no more attention.
    fn check_recordings(&mut self, newest: Recordings) {
        for it in newest.recordings {
            let is_over = matches!(it.state, RecordingState::Ready | RecordingState::Failed);
            if !is_over && !it.problems.is_empty() {
                let subject = format!("recording {}", it.id);
                self.report(Severity::Warning, &subject, it.problems.join("; "));
            }
        }
    }

    fn check_keys(&mut self, keys: Outcome<Vec<SigningKey>>) {
        let keys = match keys {
            Ok(keys) => keys,
            Err(why) => return self.report(Severity::Warning, "signing keys", why.to_string()),
        };
        for SigningKey { id, warnings, .. } in keys {
            for warning in warnings {
                self.report(Severity::Warning, &format!("key {id}"), warning);
            }
        }
    }

    /// A net with only one node has no links. Its name is probably mistyped.
    fn check_nets(&mut self, nodes: &[Node]) {
        let mut members: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for Node { info, .. } in nodes {
            for it in info.nets.iter().filter(|it| it.net != Net::internet()) {
                members
                    .entry(it.net.as_str())
                    .or_default()
                    .push(info.id.as_str());
            }
        }
        for (net, ids) in &members {
            let [id] = ids[..] else { continue };
            let others = members.iter().filter(|(_, ids)| !ids.contains(&id));
            let near = hint(net, others.map(|(net, _)| *net));
            let message = format!("only {id} is on it, so it has no links; check its name{near}");
            self.report(Severity::Warning, &format!("network {net}"), message);
        }
    }

    fn check_link(&mut self, link: &Link) {
        let to = output::with_net(&link.link.to, &link.link.net);
        let object = format!("link {} → {to}", link.link.from);
        let mut set = link.overrides.iter();
        if let Some(cordon) = set.find(|set| set.effect.kind == OverrideKind::Cordon) {
            self.report(Severity::Info, &object, overrides::details(cordon));
        } else if let Some((severity, message)) = link_fault(link) {
            self.report(severity, &object, message);
        }
    }

    fn check_group(&mut self, group: &Group) {
        let (severity, fault) = match group.state {
            _ if group.rooms == 0 => return,
            GroupState::Stopped => (Severity::Critical, "no leader"),
            GroupState::Reduced => (Severity::Warning, "fewer than 3 replicas"),
            _ => return,
        };
        let message = format!(
            "{fault} (affects messages in {})",
            counted(group.rooms, "room")
        );
        self.report(
            severity,
            &format!("group {} ({})", group.group, group.region),
            message,
        );
    }

    fn text(&self) -> String {
        let controllers = self.controllers.iter().map(|it| match it.reachable {
            _ if self.leader.as_ref() == Some(&it.id) => format!("{} (leader)", it.id),
            Some(false) => format!("{} (unreachable)", it.id),
            _ => it.id.clone(),
        });
        let nodes = self.nodes.as_ref().map(|it| {
            let (relays, edges) = (counted(it.relays, "relay"), counted(it.edges, "edge"));
            format!(
                "{} of {} up ({relays}, {edges})",
                it.up,
                it.relays + it.edges
            )
        });
        let links = self
            .links
            .as_ref()
            .map(|it| format!("{} of {} up, {} degraded", it.up, it.total, it.degraded));
        let rooms = self.rooms.as_ref().map(|it| {
            let (viewers, members) = (counted(it.viewers, "viewer"), counted(it.members, "member"));
            format!(
                "{} ({}, {viewers}, {members})",
                it.total,
                counted(it.streams, "stream")
            )
        });
        let uncounted = match self.problems.iter().any(|it| it.object == "partition") {
            true => "; streams from behind the partition are not counted",
            false => "",
        };
        let backbone = self.backbone.as_ref();
        let backbone = backbone.map(|backbone| format!("; backbone {}", backbone.version));
        let summary = fields! {
            "Controllers" => output::join(controllers, ", "),
            "Nodes" => nodes,
            "Versions" => escaped(&(self.versions.summary() + &backbone.unwrap_or_default())),
            "Links" => links,
            "Rooms" => rooms,
            "On time" => self.on_time.as_ref().map(|share| format!("{share}{uncounted}")),
        };
        let problems = table! { problem in self.problems.iter().take(MAX_PROBLEMS);
            "SEVERITY" => problem.severity,
            "OBJECT" => escaped(&problem.object),
            "PROBLEM" => escaped(&problem.message),
        };
        match self.problems.len() {
            0 => format!("{summary}\nNothing needs attention.\n"),
            1..=MAX_PROBLEMS => format!("{summary}\n{problems}"),
            all => format!(
                "{summary}\n{problems}and {} more; -o json lists all\n",
                all - MAX_PROBLEMS
            ),
        }
    }
}

fn link_fault(Link { link, since_ms, .. }: &Link) -> Option<(Severity, String)> {
    const SMALL_MTU: &str = "drops large UDP packets; check its MTU and filters";
    let (state, loss) = (links::state(link), link.loss.unwrap_or_default());
    if !link.up {
        let down = format!("down since {}", utc_time(*since_ms));
        return Some(match state {
            LinkState::SmallMtu => (Severity::Critical, format!("{down}: it {SMALL_MTU}")),
            _ => (Severity::Critical, down),
        });
    }
    let load = format!(
        "{:.1} of {} Mbit/s",
        link.rate_mbps,
        tenths(link.effective_mbps())
    );
    let fault = match state {
        LinkState::Ok if link.full && !link.overloaded => Some(format!("near capacity: {load}")),
        LinkState::Ok => None,
        LinkState::Lossy => Some(format!("{} % packet loss", percent(loss))),
        LinkState::SmallMtu => Some(SMALL_MTU.to_owned()),
        _ => Some(format!("{state}: {load}")),
    };
    let overloaded = link
        .overloaded
        .then(|| "overloaded, so paths avoid it".to_owned());
    let is_tcp = link.transport == Some(Transport::Tcp);
    let tcp = is_tcp.then(|| "uses TCP: UDP is blocked or performs worse".to_owned());
    let faults: Vec<String> = [fault, overloaded, tcp].into_iter().flatten().collect();
    let severity = match state {
        LinkState::Lossy if loss >= LOSS_CRITICAL => Severity::Critical,
        _ => Severity::Warning,
    };
    (!faults.is_empty()).then(|| (severity, faults.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_that_waits_for_a_minute_is_a_warning() {
        let erasure = |completed_ms: Option<u64>| -> Erasure {
            let pending = json!([{"place": "node a", "reason": "it is down"}]);
            let erasure = json!({
                "id": "er-1", "kind": "room", "tenant": "north", "before_ms": 0, "completed_ms": completed_ms,
                "pending": pending,
            });
            output::decode(&erasure).unwrap()
        };
        let mut status = Status::default();
        status.check_erasures(vec![erasure(None)], SLOW_ERASURE_MS);
        status.check_erasures(vec![erasure(Some(1))], 2 * SLOW_ERASURE_MS);
        assert!(status.problems.is_empty());
        status.check_erasures(vec![erasure(None)], SLOW_ERASURE_MS + 1);
        assert!(
            status.problems[0]
                .message
                .ends_with("for node a (it is down)")
        );
    }

    #[test]
    fn a_net_with_one_node_is_a_warning() {
        let node = |(id, net): (&str, &str)| -> Node {
            let node = json!({
                "id": id, "role": "relay", "boot": "01", "region": "hk", "zone": "hk", "country": "HK", "city": "",
                "lat": 22.3, "lon": 114.2, "quic": [], "http": "", "rtmp": "", "admin": "", "version": "0.1.0",
                "attached": [], "up": true, "state": "up", "groups": [], "leads": 0, "edges": 0, "rooms": 0,
                "members": 0, "viewers": 0, "publishers": 0, "nets": [{"net": net, "addresses": [], "tcp": true}],
            });
            output::decode(&node).unwrap()
        };
        let nodes = [
            ("a", "leased"),
            ("b", "leased"),
            ("c", "leasd"),
            ("d", "internet"),
        ];
        let mut status = Status::default();
        status.check_nets(&nodes.map(node));
        assert_eq!(status.problems.len(), 1);
        let Problem {
            object, message, ..
        } = &status.problems[0];
        assert_eq!(object, "network leasd");
        assert!(message.starts_with("only c ") && message.ends_with("(did you mean leased?)"));
    }
}
