//! Tenants' [shares](longspan_proto::share) of the state's limits and of the nodes', and the use of those limits.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::LimitUsage;
use longspan_proto::{
    control::{Tenancy, ToNode, to_node},
    features::SHARES,
    ids::{NodeId, RoomName, Tenant},
    share::{self, Tally},
};

use super::{Node, Output, State, controls::first_room};

impl State {
    /// Whether the backbone has a tenant other than this one.
    pub(super) fn has_other_tenants(&self, tenant: &Tenant) -> bool {
        self.controls.tenants.keys().any(|other| other != tenant)
    }

    /// Whether a room is open, or may be opened.
    pub(super) fn admits_room(&self, name: &RoomName) -> bool {
        let (limit, has_others) = (self.limits.rooms, self.has_other_tenants(&name.tenant));
        let own = || self.room_tally.of(&name.tenant);
        self.rooms.contains_key(name) || share::admits(limit, self.rooms.len(), has_others, own)
    }

    /// Whether a node serves a room, or may begin to.
    pub(super) fn admits_room_at(&self, node: &Node, name: &RoomName) -> bool {
        let (limit, tenant) = (self.limits.rooms_per_node, &name.tenant);
        let own = || {
            let rooms = first_room(tenant).map(|first| node.rooms.range(first..));
            let rooms = rooms.into_iter().flatten();
            rooms.take_while(|room| room.tenant == *tenant).count()
        };
        node.rooms.contains(name)
            || share::admits(limit, node.rooms.len(), self.has_other_tenants(tenant), own)
    }

    /// The limit on placement groups with a residency. The rest is kept for rooms without one.
    pub(super) fn max_confined_groups(&self) -> usize {
        // limit: placement groups for residencies | backbone: share | A room whose residency has the scope `all` and no groups yet gets no message log
        self.limits.groups / 2
    }

    /// The placement groups, by the tenant whose residency they were created for.
    pub(super) fn group_tally(&self) -> Tally {
        let groups = self.group_ids().into_iter();
        let tenants = groups.filter_map(|id| Some(self.group_resource(id)?.tenant.as_deref()));
        Tally::from_iter(tenants.map(|tenant| (tenant.unwrap_or(share::UNKNOWN), 1)))
    }

    /// Tells the operator's nodes of the tenants, if that has changed since they were last told.
    pub(super) fn push_tenancy(&mut self) {
        let tenants = self.controls.tenants.keys().take(2);
        let tenants: Vec<_> = tenants.map(ToString::to_string).collect();
        let tenancy = Tenancy {
            can_evict: !tenants.is_empty() && self.all_members_evict(),
            tenants,
        };
        for node in self.nodes.values_mut() {
            let is_due = SHARES.is_in(node.info.features)
                && !node.is_tenant_edge()
                && node.tenancy_sent != tenancy;
            if let Some(conn) = node.conn.filter(|_| is_due) {
                node.tenancy_sent = tenancy.clone();
                let message = Some(to_node::Message::Tenancy(tenancy.clone()));
                self.outputs
                    .push_back(Output::Push(conn, ToNode { message }));
            }
        }
    }

    /// Whether all relays apply evictions, including members of groups that are down.
    fn all_members_evict(&self) -> bool {
        let older = self.membership.known();
        let older = older.filter(|(_, known)| !SHARES.is_in(known.info.features));
        let older: BTreeSet<&NodeId> = older.map(|(id, _)| id).collect();
        let groups = self.group_ids().into_iter();
        let groups = groups.filter_map(|id| self.group_resource(id));
        let mut members = groups.flat_map(|group| group.all());
        let mut relays = self.nodes.values().filter(|node| node.is_relay());
        relays.all(|relay| SHARES.is_in(relay.info.features))
            && members.all(|member| !older.contains(&member.node))
    }

    /// The use of the state's limits, and of the nodes'. Of a limit per node: at the fullest, and at all that are near it.
    pub fn view_limits(&self) -> Vec<LimitUsage> {
        let (groups, limits) = (self.group_tally(), &self.limits);
        let shared = |usage| LimitUsage::shared(usage, None);
        let mut all = vec![
            LimitUsage::new("nodes", None, self.nodes.len(), limits.sessions),
            LimitUsage {
                used: self.rooms.len(),
                ..shared(self.room_tally.report("open rooms", limits.rooms))
            },
            LimitUsage::new("placement groups", None, groups.total(), limits.groups),
            shared(groups.report(
                "placement groups for residencies",
                self.max_confined_groups(),
            )),
        ];
        let mut fullest = BTreeMap::<String, LimitUsage>::new();
        for usage in self.nodes.values().flat_map(|node| self.node_limits(node)) {
            let known = fullest.get(&usage.name);
            let other = match known.is_none_or(|known| known.ratio() < usage.ratio()) {
                true => fullest.insert(usage.name.clone(), usage),
                false => Some(usage),
            };
            all.extend(other.filter(|other| other.ratio() >= LimitUsage::NEAR));
        }
        all.extend(fullest.into_values().chain(self.policy_limits()));
        all
    }

    fn node_limits(&self, node: &Node) -> Vec<LimitUsage> {
        let rooms = Tally::from_iter(node.rooms.iter().map(|room| (&*room.tenant, 1)));
        let policies = node.policies_sent.policies.iter();
        let policies = Tally::from_iter(policies.map(|policy| (&*policy.tenant, 1)));
        let counted = [
            rooms.report("rooms per node", self.limits.rooms_per_node),
            policies.report("policies per relay", super::policies::MAX_PER_RELAY),
        ];
        let counted = counted.map(|usage| LimitUsage::shared(usage, None));
        let reported = node.status.iter().flat_map(|status| status.limits.clone());
        let at_node = |usage| LimitUsage {
            node: Some(node.info.id.to_string()),
            ..usage
        };
        counted.into_iter().chain(reported).map(at_node).collect()
    }
}
