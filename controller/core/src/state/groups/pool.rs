//! Pools of placement groups.

use std::collections::BTreeSet;

use longspan_proto::ids::Region;

use crate::state::resource;

/// The groups among which a room is placed: those of one region with the same residency.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Pool {
    pub region: Region,
    /// Empty: their members may be in any country.
    pub residency: BTreeSet<String>,
}

impl Pool {
    pub fn has(&self, group: &resource::Group) -> bool {
        group.region == self.region && group.residency == self.residency
    }
}

/// Whether a node may be a member of groups with this residency.
pub(crate) fn is_allowed(residency: &BTreeSet<String>, node: &resource::Node) -> bool {
    residency.is_empty() || residency.contains(&node.country)
}
