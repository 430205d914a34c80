//! Repairs placement groups and creates new ones.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    ids::{NodeId, Tenant},
    time::Time,
};
use longspan_topology::graph;

use super::{
    super::{
        Event, GroupStatus, Node, Now, State,
        calls::GroupsChange,
        key::GroupId,
        pool::{Pool, is_allowed},
        resource,
    },
    MAX_RESTORED, RECONCILE_DELAY,
};
use crate::placement::{
    self, Backbone, GroupFacts, LeaderReport, Loads, MemberState, Requirements, Site, Step,
};

impl State {
    /// Repairs and creates groups, and sends what changed to relays and rooms.
    pub(in super::super) fn reconcile_groups(&mut self, now: Now) {
        let is_due = self.groups.due.is_some_and(|due| due <= now.time);
        if !is_due || self.grace.until().is_some() {
            return;
        }
        self.groups.due = None;
        self.track_missing_relays(now.time);
        if self.store_up {
            self.repair_groups(now.time);
            self.create_groups();
        }
        self.notify_member_changes();
        self.push_groups();
        self.push_policies_soon(now);
        self.push_moves();
    }

    /// Notes since when members' relays are missing, and wakes when the next one is to be replaced.
    fn track_missing_relays(&mut self, now: Time) {
        let all = self.groups.known.values().flat_map(|k| k.resource.all());
        let missing: BTreeSet<NodeId> = all
            .map(|member| &member.node)
            .filter(|node| !self.nodes.contains_key(*node))
            .cloned()
            .collect();
        self.groups.missing.retain(|node, _| missing.contains(node));
        for node in missing {
            let since = *self.groups.missing.entry(node).or_insert(now);
            let replaced_at = since + self.limits.member_grace;
            if replaced_at > now {
                self.groups.schedule(replaced_at);
            }
        }
    }

    fn repair_groups(&mut self, now: Time) {
        let mut loads = self.group_loads();
        let mut changes: Vec<(GroupId, resource::Group, Event)> = Vec::new();
        let mut restored: Vec<(GroupId, resource::Group)> = Vec::new();
        let mut waits: Vec<(GroupId, Option<String>)> = Vec::new();
        let backbone = self.backbone();
        // A new member gets a copy of the group's logs, so a correction waits for all other changes that can proceed.
        let is_changing = self.groups.known.iter().any(|(id, known)| {
            known.commit_pending
                || (!known.resource.leaving.is_empty() && self.group_report(*id).is_some())
        });
        for (id, known) in &self.groups.known {
            if known.commit_pending {
                continue;
            }
            if !known.is_stored {
                if !self.groups.restoring && restored.len() < MAX_RESTORED {
                    restored.push((*id, known.resource.clone()));
                }
                continue;
            }
            let report = self.group_report(*id);
            // A relay that has returned with another country leaves like one that drains.
            let has_emigrated = |member: &resource::Member| {
                let node = self.nodes.get(&member.node);
                node.is_some_and(|node| !is_allowed(&known.resource.residency, &node.info))
            };
            let facts = GroupFacts {
                group: &known.resource,
                member_state: &|member| match self.member_state(member, now) {
                    MemberState::Present if has_emigrated(member) => MemberState::Draining,
                    state => state,
                },
                report: report.as_ref(),
                backbone: &backbone,
                loads: &loads,
            };
            let requirements = Requirements {
                region: &known.resource.region,
                residency: &self.countries_for(&known.resource),
            };
            let mut step = placement::next_step(&facts, requirements);
            if step == Step::None
                && !is_changing
                && changes.is_empty()
                && !self.may_lack_restrictions()
            {
                step = placement::correct_majority(&facts, requirements);
            }
            match step {
                Step::None => waits.push((*id, None)),
                Step::Wait(why) => waits.push((*id, Some(why))),
                Step::Change(resource, reason) => {
                    let newest = resource.members.last();
                    if let Some(new) = newest.filter(|m| m.number >= known.resource.next) {
                        *loads.entry(new.node.clone()).or_default() += 1;
                    }
                    let event = Event::GroupChanged {
                        group: id.to_string(),
                        revision: resource.revision,
                        reason,
                    };
                    changes.push((*id, *resource, event));
                }
            }
        }
        drop(backbone);
        for (id, why) in waits {
            if let Some(known) = self.groups.known.get_mut(&id) {
                known.waits_for = why;
            }
        }
        for (id, resource, event) in changes {
            self.commit_groups(vec![(id, resource)], GroupsChange::Members, Some(event));
        }
        if !restored.is_empty() {
            self.commit_groups(restored, GroupsChange::Restored, None);
        }
    }

    /// Where a group's new members may be. One whose residency may be lost stays in the countries that it is in.
    pub(super) fn countries_for(&self, group: &resource::Group) -> BTreeSet<graph::Country> {
        if !group.residency.is_empty() || !self.may_lack_restrictions() {
            return group.countries();
        }
        let relays = group
            .all()
            .filter_map(|member| self.nodes.get(&member.node));
        relays
            .filter_map(|relay| relay.info.known_country())
            .collect()
    }

    /// Creates the groups that rooms wait for, one pool per commit.
    fn create_groups(&mut self) {
        if self.groups.creating {
            return;
        }
        let Some((pool, tenant)) = self.groups.wanted.pop_first() else {
            return;
        };
        let count = self.groups_missing(&pool, &tenant);
        if count > 0 {
            let mut loads = self.group_loads();
            let countries = pool.residency.iter().filter_map(|it| graph::country(it));
            let requirements = Requirements {
                region: &pool.region,
                residency: &countries.collect(),
            };
            let members = placement::create(&self.backbone(), requirements, count, &mut loads);
            let ids = self.new_group_ids(members.len());
            let event = Event::GroupsMade {
                region: pool.region.to_string(),
                groups: ids.iter().map(ToString::to_string).collect(),
            };
            let resources = members
                .into_iter()
                .map(|relays| new_group(&pool, &tenant, relays));
            let groups: Vec<_> = ids.into_iter().zip(resources).collect();
            if !groups.is_empty() {
                self.commit_groups(groups, GroupsChange::Created(pool, tenant), Some(event));
            }
        }
        if !self.groups.wanted.is_empty() {
            self.groups.schedule(self.now.time + RECONCILE_DELAY);
        }
    }

    /// How many groups a pool lacks. It is to have as many as its region has relays that can be members.
    pub(super) fn groups_missing(&self, pool: &Pool, tenant: &Tenant) -> usize {
        let is_usable =
            |n: &&Node| is_allowed(&pool.residency, &n.info) && self.usable_disk(n).is_some();
        let relays = self.relays_in(&pool.region).filter(is_usable).count();
        let known = &self.groups.known;
        let existing = known.values().filter(|k| pool.has(&k.resource));
        let missing = relays
            .min(placement::MAX_GROUPS)
            .saturating_sub(existing.count());
        // Tenants choose residencies, and groups are never deleted.
        let (confined, has_others) = (self.max_confined_groups(), self.has_other_tenants(tenant));
        let own = || self.group_tally().of(tenant);
        let limit = match pool.residency.is_empty() {
            true => self.limits.groups,
            false if longspan_proto::share::admits(confined, known.len(), has_others, own) => {
                confined
            }
            false => 0,
        };
        missing.min(limit.saturating_sub(known.len()))
    }

    /// The disk id of a relay that can become a group member.
    pub(in super::super) fn usable_disk(&self, node: &Node) -> Option<u64> {
        let is_usable =
            node.is_relay() && node.conn.is_some() && self.overrides.node(&node.info.id).is_none();
        node.disk.filter(|disk| *disk != 0 && is_usable)
    }

    /// The number of groups per relay, without those that it leaves.
    pub(super) fn group_loads(&self) -> Loads {
        let mut loads: Loads = BTreeMap::new();
        for member in self.groups.known.values().flat_map(|k| &k.resource.members) {
            *loads.entry(member.node.clone()).or_default() += 1;
        }
        loads
    }

    pub(super) fn backbone(&self) -> Backbone<'_> {
        let relays = self.nodes.values().filter(|n| n.is_relay());
        let sites = relays.map(|node| Site {
            id: node.info.id.clone(),
            region: node.info.region.clone(),
            zone: node.info.zone.clone(),
            country: node.info.known_country(),
            lat: node.info.lat,
            lon: node.info.lon,
            usable_disk: self.usable_disk(node),
        });
        Backbone::new(sites, |a, b| self.router.rtt_us(a, b))
    }

    pub(super) fn member_state(&self, member: &resource::Member, now: Time) -> MemberState {
        let Some(node) = self.nodes.get(&member.node) else {
            let since = self.groups.missing.get(&member.node);
            return match since.is_none_or(|since| now < *since + self.limits.member_grace) {
                true => MemberState::Away,
                false => MemberState::Gone,
            };
        };
        match node.disk {
            Some(disk) if disk != member.disk => MemberState::LostDisk,
            _ if self.overrides.is_draining(&member.node) => MemberState::Draining,
            _ => MemberState::Present,
        }
    }

    /// What a connected member reports of its group.
    pub(super) fn group_status(
        &self,
        id: GroupId,
        member: &resource::Member,
    ) -> Option<&GroupStatus> {
        let node = self.nodes.get(&member.node)?;
        let is_member = node.conn.is_some() && node.disk == Some(member.disk);
        let status = node.group_status.get(&id).filter(|_| is_member)?;
        (status.number == member.number).then_some(status)
    }

    /// What the leader of a group reports; none if no member reports to lead, or another one knows of a
    /// later leader.
    pub(in super::super) fn group_report(&self, id: GroupId) -> Option<LeaderReport> {
        let known = self.groups.known.get(&id)?;
        let all = known.resource.all();
        let statuses: Vec<&GroupStatus> = all
            .filter_map(|member| self.group_status(id, member))
            .collect();
        let newest = statuses.iter().map(|status| status.generation).max()?;
        let leader = statuses
            .iter()
            .find(|status| status.leader == status.number && status.generation == newest)
            .filter(|leader| leader.halted.is_empty())?;
        Some(LeaderReport {
            leader: leader.number,
            voters: leader.voters.iter().copied().collect(),
            learners: leader.learners.iter().copied().collect(),
        })
    }
}

fn new_group(pool: &Pool, tenant: &Tenant, relays: Vec<(NodeId, u64)>) -> resource::Group {
    let members: Vec<resource::Member> = (1..)
        .zip(relays)
        .map(|(number, (node, disk))| resource::Member { number, node, disk })
        .collect();
    resource::Group {
        region: pool.region.clone(),
        residency: pool.residency.clone(),
        tenant: (!pool.residency.is_empty()).then(|| tenant.clone()),
        era: 1,
        revision: 1,
        born: members.iter().map(|member| member.number).collect(),
        next: members.len() as u64 + 1,
        members,
        leaving: Vec::new(),
    }
}
