//! What a relay's drain would leave without a replacement.

use std::collections::BTreeMap;

use longspan_proto::ids::{NodeId, Region};

use super::super::State;
use crate::placement::{self, Loads, MEMBERS, MemberState, Requirements};

impl State {
    /// Warnings for an operator who drains this relay.
    pub(in super::super) fn drain_warnings(&self, relay: &NodeId) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut others = self.nodes.values().filter(|it| it.info.id != *relay);
        if !others.any(|it| {
            it.is_relay() && it.conn.is_some() && !self.overrides.is_draining(&it.info.id)
        }) {
            warnings.push(format!(
                "no other relay is in service: edges cannot attach to another one, and need {relay} to exchange \
                 streams"
            ));
        }
        for (replicas, groups) in self.groups_without_replacement(relay) {
            let consequence = match replicas {
                0 => "their rooms accept no messages once it is stopped".to_owned(),
                _ => format!("their messages are left with {replicas} of {MEMBERS} replicas"),
            };
            warnings.push(format!(
                "no other relay can replace {relay} in {groups} of its placement groups: {consequence}; add a relay \
                 to avoid that"
            ));
        }
        warnings
    }

    /// A warning for an operator who drains all relays of a region.
    pub(in super::super) fn region_drain_warning(&self, region: &Region) -> Option<String> {
        let others = self.nodes.values().filter(|it| {
            let is_in_service = it.conn.is_some() && self.overrides.node(&it.info.id).is_none();
            it.is_relay() && is_in_service && it.info.region != *region
        });
        let count = others.count();
        (count < MEMBERS && self.nodes_in(region).any(|it| it.is_relay())).then(|| {
            format!("message logs need {MEMBERS} relays, but the number in service outside region {region} is {count}")
        })
    }

    /// The number of the relay's groups that have no spare relay, by the number of replicas that they would keep.
    fn groups_without_replacement(&self, relay: &NodeId) -> BTreeMap<usize, usize> {
        let (backbone, loads) = (self.backbone(), Loads::new());
        let mut groups = BTreeMap::new();
        for group in self.groups.known.values().map(|known| &known.resource) {
            let members: Vec<NodeId> = group.members.iter().map(|it| it.node.clone()).collect();
            let requirements = Requirements {
                region: &group.region,
                residency: &group.countries(),
            };
            if !members.contains(relay)
                || placement::choose(&backbone, requirements, &members, &[], &loads).is_some()
            {
                continue;
            }
            let staying = group.members.iter().filter(|it| {
                it.node != *relay && self.member_state(it, self.now.time) == MemberState::Present
            });
            *groups.entry(staying.count()).or_default() += 1;
        }
        groups
    }
}
