//! Nodes that are down or warn of something, and regions that are cut off.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{
    KEPT_BY_NODE, Node, NodeState, ProblemCause as Cause, Role,
    Severity::{Info, Warning},
    text::{counted, listed},
};
use longspan_proto::{ids::Net, time::Utc};

use super::{
    Facts, Finding,
    partition::{Presence, behind_partition},
};
use crate::state::nearest;

/// A node that is down for less than this, in ms, may be restarting.
const RESTART_MS: u64 = 60_000;

/// The problems of nodes.
#[derive(Default)]
pub(super) struct Nodes<'a> {
    pub findings: Vec<Finding>,
    /// The nodes that are down or cut off, each with the position of its finding.
    pub lost: BTreeMap<&'a str, usize>,
    /// The nodes without a session. Their links and replicas are no problems of their own.
    pub absent: BTreeSet<&'a str>,
    pub regions: BTreeMap<&'a str, &'a str>,
}

impl<'a> Nodes<'a> {
    fn add_lost(&mut self, facts: &Facts, nodes: &[&'a Node], mut finding: Finding) {
        for id in nodes.iter().map(|node| node.info.id.as_str()) {
            self.lost.insert(id, self.findings.len());
            for (room, people) in facts.lost_classes.get(id).into_iter().flatten() {
                finding.hurt(room, *people);
                finding.problem.is_last_known = true;
            }
        }
        self.findings
            .push(finding.about(nodes.iter().map(|node| &node.info.id)));
    }
}

pub(super) fn find(facts: &Facts) -> Nodes<'_> {
    let mut found = Nodes::default();
    let (mut awaited, mut silent) = (Vec::new(), Vec::new());
    for node in &facts.nodes {
        let id = node.info.id.as_str();
        found.regions.insert(id, &node.info.region);
        found.absent.extend((!node.up).then_some(id));
        // An earlier leader's word that it is down still holds.
        let is_awaited =
            |elected_ms| node.status.is_none() && node.down_ms.is_none_or(|ms| ms >= elected_ms);
        if node.up || node.state == NodeState::Revoked {
            found
                .findings
                .extend(maintenance(node).into_iter().chain(warnings(node)));
        } else if facts.elected_ms.is_some_and(is_awaited) {
            awaited.push(id);
        } else if node.links_up {
            found.findings.push(cut_off(node));
        } else {
            silent.push(node);
        }
    }
    let is_silent = BTreeSet::from_iter(silent.iter().map(|node| &node.info.id));
    let behind = behind_partition(&Vec::from_iter(facts.nodes.iter().map(|node| Presence {
        id: &node.info.id,
        region: &node.info.region,
        is_relay: node.info.role == Role::Relay,
        is_heard: node.up || node.links_up,
        is_excused: node.set.is_some() || !is_silent.contains(&node.info.id),
    })));
    let behind = Vec::from_iter(
        silent
            .iter()
            .copied()
            .filter(|node| behind.contains(&node.info.id)),
    );
    if !behind.is_empty() {
        found.add_lost(facts, &behind, partition(&behind));
    }
    for node in silent {
        if !found.lost.contains_key(node.info.id.as_str()) {
            found.add_lost(facts, &[node], down(facts, node));
        }
    }
    if !awaited.is_empty() {
        let message = format!(
            "the leader is new, and waits for {}",
            counted(awaited.len(), "node")
        );
        found
            .findings
            .push(Finding::new(Info, Cause::Controller, "control plane", message).about(awaited));
    }
    found.findings.extend(lonely_nets(facts));
    found
}

fn partition(nodes: &[&Node]) -> Finding {
    let regions = BTreeSet::from_iter(nodes.iter().map(|it| &it.info.region));
    let ids = nodes.iter().map(|it| &it.info.id);
    // An edge may have been down for much longer than its region's relays.
    let times = nodes
        .iter()
        .filter_map(|it| Some((it.info.role == Role::Relay, it.down_ms?)));
    let message = format!("{} cut off or down ({})", listed(regions), listed(ids));
    Finding::new(Warning, Cause::Partition, "partition", message)
        .since(times.max().map(|(_, down_ms)| down_ms))
        .response("Classes there continue without the controller if its nodes still run")
        .next(
            "Do not remove or revoke its nodes. On one of them, see what it still reaches",
            "node status",
        )
}

fn down(facts: &Facts, node: &Node) -> Finding {
    let is_brief = node
        .down_ms
        .is_some_and(|ms| facts.now_ms < ms + RESTART_MS);
    let is_expected = is_brief || node.ephemeral || node.set.is_some();
    let since = node.down_ms.map(|ms| format!(" since {}", Utc(ms)));
    let message = format!("down{}{}", since.unwrap_or_default(), reason(node));
    let response = match node.info.role {
        Role::Relay => "Streams and message logs move to other relays",
        _ => "Its users reconnect to other edges",
    };
    of(
        node,
        if is_expected { Info } else { Warning },
        Cause::NodeDown,
        message,
    )
    .since(node.down_ms)
    .response(response)
    .next(
        "Check its process and its machine",
        format!("node show {}", node.info.id),
    )
}

fn cut_off(node: &Node) -> Finding {
    let mut finding = of(
        node,
        Warning,
        Cause::NodeCutOff,
        "cannot reach the controllers, but still forwards".into(),
    )
    .since(node.down_ms)
    .response("It keeps its last routes, and starts classes by itself")
    .next(
        "On that node, check its connection to the controllers",
        "node status",
    );
    // The neighbours of a node that has stopped need a moment to report it.
    finding.delay_ms = 5_000;
    finding
}

fn maintenance(node: &Node) -> Option<Finding> {
    let since_ms = node.set.as_ref().map(|set| set.since_ms);
    let message =
        (node.state != NodeState::Up).then(|| format!("{}{}", node.state, reason(node)))?;
    Some(of(node, Info, Cause::Maintenance, message).since(since_ms))
}

fn warnings(node: &Node) -> Option<Finding> {
    let own = node
        .status
        .iter()
        .filter(|_| node.up)
        .flat_map(|status| &status.warnings);
    // Those are part of the store's problem, and of a link's.
    let own = own
        .filter(|warning| {
            !warning.starts_with(KEPT_BY_NODE) && !warning.starts_with("UDP is blocked to ")
        })
        .cloned();
    let certificate = node
        .certificate
        .as_ref()
        .map(|why| format!("certificate {why}"));
    let refused = node.table_refused.as_ref();
    let refused = refused.filter(|(version, _)| node.table_sent.as_ref() == Some(version));
    let table = refused.map(|(_, why)| format!("rejected its route table: {why}"));
    let all = Vec::from_iter(own.chain(certificate).chain(table));
    (!all.is_empty()).then(|| {
        of(node, Warning, Cause::NodeWarning, all.join("; ")).next(
            "See its details and its log",
            format!("node show {}", node.info.id),
        )
    })
}

fn of(node: &Node, severity: longspan_api::Severity, cause: Cause, message: String) -> Finding {
    let id = &node.info.id;
    Finding::new(severity, cause, format!("node {id}"), message).about([id])
}

fn reason(node: &Node) -> String {
    let set = node.set.as_ref();
    set.map_or_else(String::new, |set| {
        format!(" ({}: {})", set.owner, set.reason)
    })
}

/// A net with only one node has no links. Its name is probably mistyped.
fn lonely_nets(facts: &Facts) -> Vec<Finding> {
    let (mut members, internet) = (BTreeMap::<&str, Vec<&str>>::new(), Net::internet());
    for Node { info, .. } in &facts.nodes {
        for it in info.nets.iter().filter(|it| it.net != internet) {
            members
                .entry(it.net.as_str())
                .or_default()
                .push(info.id.as_str());
        }
    }
    let lonely = members.iter().filter_map(|(net, ids)| {
        let [id] = ids[..] else { return None };
        let others = members.iter().filter(|(_, ids)| !ids.contains(&id));
        let near = nearest(net, others.map(|(net, _)| *net))
            .map(|near| format!(" (did you mean {near}?)"));
        let message = format!(
            "only {id} is on it, so it has no links; check its name{}",
            near.unwrap_or_default()
        );
        Some(Finding::new(Warning, Cause::Network, format!("network {net}"), message).about([id]))
    });
    lonely.collect()
}
