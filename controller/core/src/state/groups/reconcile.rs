//! Repairs placement groups and creates new ones.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    ids::{NodeId, Tenant},
    time::Time,
};
use longspan_routing::Router;
use longspan_topology::graph;

use super::{
    Groups, MAX_RESTORED, RECONCILE_DELAY, max_confined_groups,
    pool::{Pool, is_allowed},
};
use crate::{
    placement::{self, Backbone, GroupFacts, Loads, MemberState, Requirements, Site, Step},
    state::{
        Event, GroupsMut,
        calls::GroupsChange,
        context::schedule,
        key::GroupId,
        nodes::{Node, Nodes},
        overrides::Overrides,
        resource,
        store::Store,
    },
};

impl Groups {
    /// The number of groups per relay, without those that it leaves.
    pub fn loads(&self) -> Loads {
        let mut loads: Loads = BTreeMap::new();
        for member in self.known.values().flat_map(|k| &k.resource.members) {
            *loads.entry(member.node.clone()).or_default() += 1;
        }
        loads
    }
}

impl GroupsMut<'_> {
    /// Replaces members that are gone, and creates the groups that rooms wait for.
    pub fn repair_and_create(&mut self) {
        self.groups.due = None;
        self.track_missing_relays(self.cx.now.time);
        if self.store.is_up() {
            self.repair_groups(self.cx.now.time);
            self.create_groups();
        }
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
            let replaced_at = since + self.cx.limits.member_grace;
            if replaced_at > now {
                schedule(&mut self.groups.due, replaced_at);
            }
        }
    }

    fn repair_groups(&mut self, now: Time) {
        let mut loads = self.groups.loads();
        let mut changes: Vec<(GroupId, resource::Group, Event)> = Vec::new();
        let mut restored: Vec<(GroupId, resource::Group)> = Vec::new();
        let mut waits: Vec<(GroupId, Option<String>)> = Vec::new();
        let backbone = backbone(self.nodes, self.overrides, self.router);
        // A new member gets a copy of the group's logs, so a correction waits for all other changes that can proceed.
        let is_changing = self.groups.known.iter().any(|(id, known)| {
            known.commit_pending
                || (!known.resource.leaving.is_empty()
                    && self.groups.report(self.nodes, *id).is_some())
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
            let report = self.groups.report(self.nodes, *id);
            // A relay that has returned with another country leaves like one that drains.
            let has_emigrated = |member: &resource::Member| {
                let node = self.nodes.get(&member.node);
                node.is_some_and(|node| !is_allowed(&known.resource.residency, &node.info))
            };
            let facts = GroupFacts {
                group: &known.resource,
                member_state: &|member| match self.groups.member_state(
                    self.cx,
                    self.nodes,
                    self.overrides,
                    member,
                    now,
                ) {
                    MemberState::Present if has_emigrated(member) => MemberState::Draining,
                    state => state,
                },
                report: report.as_ref(),
                backbone: &backbone,
                loads: &loads,
            };
            let requirements = Requirements {
                region: &known.resource.region,
                residency: &countries_for(self.store, self.nodes, &known.resource),
            };
            let mut step = placement::next_step(&facts, requirements);
            if step == Step::None
                && !is_changing
                && changes.is_empty()
                && !self.store.may_lack_restrictions()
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
            let mut loads = self.groups.loads();
            let countries = pool.residency.iter().filter_map(|it| graph::country(it));
            let requirements = Requirements {
                region: &pool.region,
                residency: &countries.collect(),
            };
            let members = placement::create(
                &backbone(self.nodes, self.overrides, self.router),
                requirements,
                count,
                &mut loads,
            );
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
            schedule(&mut self.groups.due, self.cx.now.time + RECONCILE_DELAY);
        }
    }

    /// How many groups a pool lacks. It is to have as many as its region has relays that can be members.
    pub(super) fn groups_missing(&self, pool: &Pool, tenant: &Tenant) -> usize {
        let is_usable = |n: &&Node| {
            is_allowed(&pool.residency, &n.info) && self.overrides.usable_disk(n).is_some()
        };
        let relays = self.nodes.relays_in(&pool.region).filter(is_usable).count();
        let known = &self.groups.known;
        let existing = known.values().filter(|k| pool.has(&k.resource));
        let missing = relays
            .min(placement::MAX_GROUPS)
            .saturating_sub(existing.count());
        // Tenants choose residencies, and groups are never deleted.
        let (confined, has_others) = (
            max_confined_groups(&self.cx.limits),
            self.policies.has_other_tenants(tenant),
        );
        let own = || self.groups.tally().of(tenant);
        let limit = match pool.residency.is_empty() {
            true => self.cx.limits.groups,
            false if longspan_proto::share::admits(confined, known.len(), has_others, own) => {
                confined
            }
            false => 0,
        };
        missing.min(limit.saturating_sub(known.len()))
    }
}

/// Where a group's new members may be. One whose residency may be lost stays in the countries that it is in.
pub(crate) fn countries_for(
    store: &Store,
    nodes: &Nodes,
    group: &resource::Group,
) -> BTreeSet<graph::Country> {
    if !group.residency.is_empty() || !store.may_lack_restrictions() {
        return group.countries();
    }
    let relays = group.all().filter_map(|member| nodes.get(&member.node));
    relays
        .filter_map(|relay| relay.info.known_country())
        .collect()
}

pub(crate) fn backbone<'a>(
    nodes: &'a Nodes,
    overrides: &'a Overrides,
    router: &'a Router,
) -> Backbone<'a> {
    let relays = nodes.relays();
    let sites = relays.map(|node| Site {
        id: node.info.id.clone(),
        region: node.info.region.clone(),
        zone: node.info.zone.clone(),
        country: node.info.known_country(),
        lat: node.info.lat,
        lon: node.info.lon,
        usable_disk: overrides.usable_disk(node),
    });
    Backbone::new(sites, |a, b| router.rtt_us(a, b))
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
