//! A node's route table before it gets its version.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{Net, NodeId};
use longspan_topology::routes::{Path, Routes, Version};

/// A changed cost is only sent if it differs by more than this share and by more than [`COST_US`].
const COST_SHARE: f64 = 0.03;
/// See [`COST_SHARE`]. It is the least gain for which a path moves.
pub(super) const COST_US: u64 = 3_000;

/// A node's neighbours and its paths to every relay.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Table {
    /// The nodes to be connected to.
    pub neighbours: Vec<NodeId>,
    /// The paths to each relay for the default policy class, best first.
    pub paths: Paths,
    /// The same for every other policy class, by class number.
    pub classes: BTreeMap<u8, Paths>,
    /// Full links (sender, receiver) on these paths. A new track takes one only if there is no
    /// other path.
    pub full: BTreeSet<(NodeId, NodeId)>,
    /// Configured capacities of the node's outgoing links in bit/s, by receiver and net.
    pub capacities: BTreeMap<(NodeId, Net), u64>,
    /// Cordoned links to the node, by sender and net.
    pub cordoned: BTreeSet<(NodeId, Net)>,
}

/// The paths to each relay, best first.
pub type Paths = BTreeMap<NodeId, Vec<Path>>;

/// Whether a changed cost must be sent.
pub(super) fn is_clearly_different(sent: u64, now: u64) -> bool {
    let large = ((sent as f64 * COST_SHARE) as u64).max(COST_US);
    sent.abs_diff(now) >= large
}

impl Table {
    /// Restores the old costs of paths that are the same and whose costs are similar, so that
    /// little has to be sent.
    pub fn keep_similar(&mut self, before: &Table) {
        keep_similar(&mut self.paths, &before.paths);
        for (class, paths) in &mut self.classes {
            if let Some(before) = before.classes.get(class) {
                keep_similar(paths, before);
            }
        }
    }

    /// The paths of a policy class.
    pub fn paths_of_class(&self, class: u8) -> Option<&Paths> {
        match class {
            0 => Some(&self.paths),
            class => self.classes.get(&class),
        }
    }

    /// The table with a version, as it is sent.
    pub fn into_routes(self, version: Version) -> Routes {
        Routes {
            version,
            neighbours: self.neighbours,
            paths: self.paths,
            classes: self.classes,
            full: self.full,
            capacities: self.capacities,
            cordoned: self.cordoned,
            ..Routes::default()
        }
    }
}

impl From<Routes> for Table {
    fn from(routes: Routes) -> Table {
        Table {
            neighbours: routes.neighbours,
            paths: routes.paths,
            classes: routes.classes,
            full: routes.full,
            capacities: routes.capacities,
            cordoned: routes.cordoned,
        }
    }
}

fn keep_similar(now: &mut Paths, before: &Paths) {
    let same_path =
        |a: &Path, b: &Path| a.hops == b.hops && !is_clearly_different(a.cost_us, b.cost_us);
    for (to, paths) in now {
        let Some(old) = before.get(to).filter(|old| old.len() == paths.len()) else {
            continue;
        };
        if old
            .iter()
            .zip(&*paths)
            .all(|(old, path)| same_path(old, path))
        {
            paths.clone_from(old);
        }
    }
}
