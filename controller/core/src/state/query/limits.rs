//! The use of the state's limits and of the nodes', with tenants' [shares](longspan_proto::share) of them.

use std::collections::BTreeMap;

use longspan_api::LimitUsage;
use longspan_proto::share::Tally;

use crate::state::{State, groups::max_confined_groups, nodes::Node, policies::MAX_PER_RELAY};

/// The use of the state's limits, and of the nodes'. Of a limit per node: at the fullest, and at all that are near it.
pub fn view_limits(state: &State) -> Vec<LimitUsage> {
    let nodes = &state.nodes;
    let (groups, limits) = (state.groups.tally(), &state.cx.limits);
    let shared = |usage| LimitUsage::shared(usage, None);
    let mut all = vec![
        LimitUsage::new("nodes", None, nodes.len(), limits.sessions),
        LimitUsage {
            used: state.rooms.open(),
            ..shared(state.rooms.tally().report("open rooms", limits.rooms))
        },
        LimitUsage::new("placement groups", None, groups.total(), limits.groups),
        shared(groups.report(
            "placement groups for residencies",
            max_confined_groups(&state.cx.limits),
        )),
    ];
    let mut fullest = BTreeMap::<String, LimitUsage>::new();
    for usage in nodes.values().flat_map(|node| node_limits(state, node)) {
        let known = fullest.get(&usage.name);
        let other = match known.is_none_or(|known| known.ratio() < usage.ratio()) {
            true => fullest.insert(usage.name.clone(), usage),
            false => Some(usage),
        };
        all.extend(other.filter(|other| other.ratio() >= LimitUsage::NEAR));
    }
    all.extend(
        fullest
            .into_values()
            .chain(state.policies.policy_limits(&state.cx, &state.router)),
    );
    all
}

fn node_limits(state: &State, node: &Node) -> Vec<LimitUsage> {
    let rooms = Tally::from_iter(node.rooms.iter().map(|room| (&*room.tenant, 1)));
    let recipient = state.delivery.recipients().get(&node.info.id);
    let policies = recipient.iter().flat_map(|to| &to.policies_sent.policies);
    let policies = Tally::from_iter(policies.map(|policy| (&*policy.tenant, 1)));
    let counted = [
        rooms.report("rooms per node", state.cx.limits.rooms_per_node),
        policies.report("policies per relay", MAX_PER_RELAY),
    ];
    let counted = counted.map(|usage| LimitUsage::shared(usage, None));
    let reported = node.status.iter().flat_map(|status| status.limits.clone());
    let at_node = |usage| LimitUsage {
        node: Some(node.info.id.to_string()),
        ..usage
    };
    counted.into_iter().chain(reported).map(at_node).collect()
}
