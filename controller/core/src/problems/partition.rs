//! Tells a partition from single nodes that are down.

use std::collections::BTreeSet;

use longspan_proto::ids::NodeId;

/// Whether the leader hears a node.
pub(crate) struct Presence<'a> {
    pub id: &'a NodeId,
    pub region: &'a str,
    pub is_relay: bool,
    pub is_heard: bool,
    /// Its silence is expected, for example because an operator has taken it out of service.
    pub is_excused: bool,
}

/// The silent nodes of the regions in which no relay is heard. Some edges may get through now and then. If all of a region
/// do, its relays have failed. A single node is no partition.
pub(crate) fn behind_partition<'a>(nodes: &[Presence<'a>]) -> BTreeSet<&'a NodeId> {
    let regions = |is_counted: &dyn Fn(&Presence) -> bool| {
        BTreeSet::from_iter(nodes.iter().filter(|it| is_counted(it)).map(|it| it.region))
    };
    let doubtful = &regions(&|it| it.is_relay) & &regions(&|it| !it.is_relay && !it.is_heard);
    let reached = regions(&|it| it.is_heard && (it.is_relay || !doubtful.contains(it.region)));
    let behind = nodes
        .iter()
        .filter(|it| !it.is_heard && !it.is_excused && !reached.contains(it.region));
    Some(BTreeSet::from_iter(behind.map(|it| it.id)))
        .filter(|all| all.len() > 1)
        .unwrap_or_default()
}
