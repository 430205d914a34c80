//! Repairs a group: replaces one member at a time, and only while the group can carry it out.

use std::{cmp::Reverse, collections::BTreeSet};

use longspan_proto::ids::NodeId;

use super::{
    Backbone, Loads, MEMBERS, Requirements, Site,
    choose::{Majority, choose},
};
use crate::state::resource::{Group, Member};

/// Members that leave a group at once, at most. Each new member that is lost before it has joined adds
/// one; at the limit the last of them is waited for.
const MAX_LEAVING: usize = 8;

/// The state of a member's relay, the least urgent to replace first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// The relay is there, with the member's disk.
    Present,
    /// The relay's lease has ended recently.
    Away,
    /// The relay is there, and an operator drains it.
    Draining,
    /// The relay's lease has ended, and the relay did not return in time.
    Gone,
    /// The relay has another disk: the member's data is lost.
    LostDisk,
}

impl MemberState {
    /// Whether the member can vote.
    pub fn is_alive(self) -> bool {
        matches!(self, MemberState::Present | MemberState::Draining)
    }

    fn needs_replacement(self) -> bool {
        self >= MemberState::Draining
    }

    fn reason(self) -> &'static str {
        match self {
            MemberState::Present => "is available",
            MemberState::Away | MemberState::Gone => "is down",
            MemberState::Draining => "is draining",
            MemberState::LostDisk => "has lost its disk",
        }
    }
}

/// What a group's leader reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderReport {
    /// The leader's number.
    pub leader: u64,
    /// Members that vote.
    pub voters: BTreeSet<u64>,
    /// Members that receive the log and do not vote yet.
    pub learners: BTreeSet<u64>,
}

impl LeaderReport {
    /// Whether the leader counts the member to the group.
    pub fn has(&self, number: u64) -> bool {
        self.voters.contains(&number) || self.learners.contains(&number)
    }
}

/// What is known of a group.
pub struct GroupFacts<'a> {
    /// Its resource.
    pub group: &'a Group,
    /// The state of each member's relay.
    pub member_state: &'a dyn Fn(&Member) -> MemberState,
    /// What its leader reports; none: no member reports to lead.
    pub report: Option<&'a LeaderReport>,
    /// All relays.
    pub backbone: &'a Backbone<'a>,
    /// The groups per relay.
    pub loads: &'a Loads,
}

/// The next step of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The group needs nothing.
    None,
    /// Nothing can be done now; the reason.
    Wait(String),
    /// Write this resource; the reason.
    Change(Box<Group>, String),
}

/// The next step for a group. A changed resource has a higher revision, and numbers of new members are never
/// reused.
pub fn next_step(facts: &GroupFacts<'_>, requirements: Requirements<'_>) -> Step {
    let GroupFacts { group, report, .. } = facts;
    let Some(report) = report else {
        return facts.without_leader();
    };
    let (left, leaving): (Vec<Member>, Vec<Member>) = {
        let all = group.leaving.iter().cloned();
        all.partition(|m| facts.leader_knows_resource(report) && !report.has(m.number))
    };
    if !left.is_empty() {
        let left = left.iter().map(|m| format!("{} at {}", m.number, m.node));
        let why = format!("removed members: {}", left.collect::<Vec<_>>().join(", "));
        let mut group = facts.next_revision();
        group.leaving = leaving;
        return Step::Change(Box::new(group), why);
    }
    if !facts.has_majority(report) {
        // The leader has not noticed yet that it lost its majority.
        return facts.without_leader();
    }
    let named: BTreeSet<u64> = group.all().map(|m| m.number).collect();
    let unknown = report
        .voters
        .union(&report.learners)
        .find(|n| !named.contains(n));
    // The resource is older than the group's own. Some relay has the newer one on its disk.
    if let Some(unknown) = unknown {
        return Step::Wait(format!("the group still has former member {unknown}"));
    }
    let mut members = group.members.iter();
    if let Some(joining) = members.find(|member| !report.voters.contains(&member.number)) {
        return facts.await_joining(joining, requirements);
    }
    if let Some(leaving) = group.leaving.first() {
        return facts.keep_leaving(report).unwrap_or_else(|| {
            Step::Wait(format!(
                "member {} at {} is leaving",
                leaving.number, leaving.node
            ))
        });
    }
    facts.replace_worst(requirements)
}

/// For a group that needs no repair: replaces a member if that moves the majority home, or out of a foreign country.
pub fn correct_majority(facts: &GroupFacts<'_>, requirements: Requirements<'_>) -> Step {
    let GroupFacts {
        group, backbone, ..
    } = facts;
    let home = backbone.country(requirements.region);
    let majority = |group: &Group| {
        let members = group.members.iter();
        Majority::of(members.filter_map(|m| backbone.site(&m.node)), home)
    };
    let is_usable = |m: &Member| {
        backbone
            .site(&m.node)
            .is_some_and(|it| requirements.allow(it))
    };
    let present = majority(group);
    let at_home = || {
        backbone
            .sites()
            .iter()
            .filter(|site| site.country == home && requirements.allow(site))
            .count()
    };
    // Spares the search in the usual case: a country with a single relay.
    let is_best =
        present == Majority::Home || (present == Majority::Spread && at_home() <= MEMBERS / 2);
    if is_best || !group.members.iter().all(is_usable) {
        return Step::None;
    }
    // The newest first: it was the last choice.
    let changes = group.members.iter().rev().filter_map(|member| {
        let mut group = facts.without(member);
        let site = facts.choose(&group, requirements)?;
        add_member(&mut group, site.id.clone(), site.usable_disk?);
        let is_local = backbone.site(&member.node)?.region == *requirements.region;
        (!is_local && majority(&group) < present).then_some((group, member, site))
    });
    let Some((group, member, site)) = changes.min_by_key(|(group, ..)| majority(group)) else {
        return Step::None;
    };
    let why = format!(
        "a closed border could stop the group: {} replaces member {} at {}",
        site.id, member.number, member.node
    );
    Step::Change(Box::new(group), why)
}

impl GroupFacts<'_> {
    /// Whether the leader's report was made with this resource or a newer one. Only then has a member left
    /// that the report does not name; otherwise it may not have joined yet. The leader knew the resource if it
    /// names the newest member, or if its members are exactly those of the resource.
    fn leader_knows_resource(&self, report: &LeaderReport) -> bool {
        let members: BTreeSet<u64> = self.group.members.iter().map(|m| m.number).collect();
        let newest = self.group.next.saturating_sub(1);
        let has_newest = members.contains(&newest) && report.has(newest);
        has_newest || (report.voters == members && report.learners.is_empty())
    }

    /// Whether most voters are alive.
    fn has_majority(&self, report: &LeaderReport) -> bool {
        let voters = self
            .group
            .all()
            .filter(|m| report.voters.contains(&m.number));
        let alive = voters.filter(|m| (self.member_state)(m).is_alive());
        alive.count() * 2 > report.voters.len()
    }

    /// Without a leader a group cannot change its members.
    fn without_leader(&self) -> Step {
        let members = &self.group.members;
        let lost = members
            .iter()
            .filter(|m| !(self.member_state)(m).is_alive());
        let lost: Vec<String> = lost
            .map(|m| format!("{} {}", m.node, (self.member_state)(m).reason()))
            .collect();
        if lost.len() * 2 >= members.len() {
            return Step::Wait(format!(
                "{} of {} members are lost ({}): no quorum until one recovers",
                lost.len(),
                members.len(),
                lost.join(", ")
            ));
        }
        Step::Wait("no member reports being the leader".into())
    }

    /// A new member does not vote yet. It is replaced if its relay is lost before it does.
    fn await_joining(&self, joining: &Member, requirements: Requirements<'_>) -> Step {
        let state = (self.member_state)(joining);
        if !state.needs_replacement() || self.group.leaving.len() >= MAX_LEAVING {
            return Step::Wait(format!(
                "member {} at {} is joining",
                joining.number, joining.node
            ));
        }
        self.replace(joining, state, requirements)
            .unwrap_or_else(|| self.no_replacement(joining, state))
    }

    /// Keeps a member that leaves without a replacement if too few of the others are alive by now.
    fn keep_leaving(&self, report: &LeaderReport) -> Option<Step> {
        let is_alive = |m: &&Member| (self.member_state)(m).is_alive();
        let members = &self.group.members;
        let are_enough = members.iter().filter(is_alive).count() * 2 > members.len();
        if are_enough || members.len() >= MEMBERS {
            return None;
        }
        let votes = |m: &&Member| report.voters.contains(&m.number);
        let mut leaving = self.group.leaving.iter().filter(is_alive);
        let kept = leaving.find(votes)?.clone();
        let mut group = self.next_revision();
        group.leaving.retain(|m| m.number != kept.number);
        let why = format!(
            "member {} at {} is kept: too few other members are available",
            kept.number, kept.node
        );
        group.members.push(kept);
        Some(Step::Change(Box::new(group), why))
    }

    /// All members vote: replaces the one that needs it most, or adds one to a group that is too small.
    fn replace_worst(&self, requirements: Requirements<'_>) -> Step {
        let members = &self.group.members;
        let mut lost: Vec<(MemberState, &Member)> = members
            .iter()
            .map(|member| ((self.member_state)(member), member))
            .filter(|(state, _)| state.needs_replacement())
            .collect();
        lost.sort_by_key(|(state, member)| (Reverse(*state), member.number));
        let Some((state, worst)) = lost.first() else {
            return self.add_missing(requirements).unwrap_or(Step::None);
        };
        let mut steps = lost
            .iter()
            .filter_map(|(state, member)| self.replace(member, *state, requirements));
        steps
            .next()
            .unwrap_or_else(|| self.no_replacement(worst, *state))
    }

    fn no_replacement(&self, member: &Member, state: MemberState) -> Step {
        Step::Wait(format!(
            "{} {}, and no other relay can replace it",
            member.node,
            state.reason()
        ))
    }

    /// Replaces a member. Without another relay, one that drains leaves all the same: two members survive
    /// the same losses as three of which one is switched off.
    fn replace(
        &self,
        member: &Member,
        state: MemberState,
        requirements: Requirements<'_>,
    ) -> Option<Step> {
        let mut group = self.without(member);
        let why = format!("{} {}", member.node, state.reason());
        let why = match self.replacement(&group, &member.node, requirements) {
            Some((node, disk)) => {
                let why = format!("{why}: {node} replaces member {}", member.number);
                add_member(&mut group, node, disk);
                why
            }
            None if state == MemberState::Draining => {
                let rest = group.members.iter();
                let alive = rest.filter(|m| (self.member_state)(m).is_alive());
                if alive.count() * 2 <= group.members.len() {
                    return None;
                }
                format!(
                    "{why}: member {} is leaving without a replacement",
                    member.number
                )
            }
            None => return None,
        };
        Some(Step::Change(Box::new(group), why))
    }

    fn add_missing(&self, requirements: Requirements<'_>) -> Option<Step> {
        if self.group.members.len() >= MEMBERS {
            return None;
        }
        let mut group = self.next_revision();
        let site = self.choose(&group, requirements)?;
        let why = format!(
            "the group had {} members: adding {}",
            group.members.len(),
            site.id
        );
        add_member(&mut group, site.id.clone(), site.usable_disk?);
        Some(Step::Change(Box::new(group), why))
    }

    /// The relay that replaces a member of `node`: the same relay if it has a new disk, else the best one.
    fn replacement(
        &self,
        group: &Group,
        node: &NodeId,
        requirements: Requirements<'_>,
    ) -> Option<(NodeId, u64)> {
        let is_known = |disk| self.group.all().any(|m| m.node == *node && m.disk == disk);
        let site = self.backbone.site(node).filter(|it| requirements.allow(it));
        let own_disk = site.and_then(|site| site.usable_disk);
        if let Some(disk) = own_disk.filter(|disk| !is_known(*disk)) {
            return Some((node.clone(), disk));
        }
        let site = self.choose(group, requirements)?;
        Some((site.id.clone(), site.usable_disk?))
    }

    /// The best relay beside the present members. Those that leave still belong to the group and are not
    /// chosen.
    fn choose(&self, group: &Group, requirements: Requirements<'_>) -> Option<&Site> {
        let names = |members: &[Member]| -> Vec<NodeId> {
            members.iter().map(|member| member.node.clone()).collect()
        };
        let (others, leaving) = (names(&group.members), names(&group.leaving));
        choose(self.backbone, requirements, &others, &leaving, self.loads)
    }

    /// The next revision, in which a member leaves.
    fn without(&self, member: &Member) -> Group {
        let mut group = self.next_revision();
        group.members.retain(|m| m.number != member.number);
        group.leaving.push(member.clone());
        group
    }

    fn next_revision(&self) -> Group {
        let mut group = self.group.clone();
        group.revision += 1;
        group
    }
}

fn add_member(group: &mut Group, node: NodeId, disk: u64) {
    let number = group.next;
    group.next += 1;
    group.members.push(Member { number, node, disk });
}
