//! Placement groups that lack replicas or a leader.

use longspan_api::{
    GroupState, MemberStatus, ProblemCause as Cause, Role,
    Severity::{Info, Warning},
    text::counted,
};

use super::{Facts, Finding, nodes::Nodes};
use crate::placement::MEMBERS;

/// An election, and the report of its result, take less than this many ms.
const ELECTION_MS: u64 = 8_000;

pub(super) fn find(facts: &Facts, nodes: &Nodes) -> Vec<Finding> {
    let relays = facts
        .nodes
        .iter()
        .filter(|it| it.info.role == Role::Relay)
        .count();
    let used = facts.groups.iter().filter(|(group, _)| group.rooms > 0);
    let findings = used.filter_map(|(group, classes)| {
        let members = || group.members.iter().map(|it| it.node.as_str());
        let absent = members().filter(|id| nodes.absent.contains(id)).count();
        // Classes behind a partition may well have their log, and a new leader has not heard from all relays.
        let is_unknown = |id: &str| match nodes.lost.get(id) {
            Some(at) => {
                nodes.findings[*at].problem.cause == Cause::Partition
                    && nodes.regions.get(id) == Some(&group.region.as_str())
            }
            None => nodes.absent.contains(id),
        };
        let is_replaced = group
            .members
            .iter()
            .any(|it| it.standing == MemberStatus::Draining);
        let (severity, fault) = match group.state {
            GroupState::Stopped if members().any(is_unknown) => return None,
            GroupState::Stopped => (Warning, "no leader"),
            // That is part of the node's problem.
            GroupState::Reduced if absent > 0 => return None,
            GroupState::Reduced if relays < MEMBERS || is_replaced => {
                (Info, "fewer than 3 replicas")
            }
            GroupState::Reduced => (Warning, "fewer than 3 replicas"),
            _ => return None,
        };
        let message = format!(
            "{fault} (affects messages in {})",
            counted(group.rooms, "room")
        );
        let object = format!("group {} ({})", group.group, group.region);
        let mut finding = Finding::new(severity, Cause::Messages, object, message)
            .about(members())
            .next("Bring back its relays, or add one", "room groups");
        for (room, people) in classes {
            finding.hurt(room, *people);
        }
        finding.key += fault;
        finding.delay_ms = ELECTION_MS;
        Some(finding)
    });
    findings.collect()
}
