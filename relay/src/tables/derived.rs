//! Keeps the derived routes up to date.

use std::sync::Arc;

use longspan_autonomy::directory::Directory;
use longspan_proto::{ids::NodeId, wire::Role};
use longspan_topology::routes::Routes;

use super::derive;

/// The routes that the core has, with what they were derived from. Deriving them is expensive in a large mesh, and dozens
/// of connections come and go when a region returns.
#[derive(Debug, Default)]
pub struct DerivedRoutes {
    table: Arc<Routes>,
    directory: Arc<Directory>,
    connected: Vec<NodeId>,
    routes: Arc<Routes>,
}

impl DerivedRoutes {
    /// Derives the routes anew ([`derive()`]); `None` if they stay the same. `connected`: the relays this node is
    /// connected to, each with its round trip in µs. A change of round trips alone has no effect until the next table.
    pub fn update(
        &mut self,
        table: &Arc<Routes>,
        directory: &Arc<Directory>,
        me: (&NodeId, Role),
        mut connected: Vec<(NodeId, u64)>,
    ) -> Option<Arc<Routes>> {
        connected.sort();
        connected.dedup_by(|a, b| a.0 == b.0);
        let is_known = Arc::ptr_eq(table, &self.table)
            && Arc::ptr_eq(directory, &self.directory)
            && connected.iter().map(|(relay, _)| relay).eq(&self.connected);
        if is_known {
            return None;
        }
        let routes = derive(table, directory, me, &connected);
        self.table = table.clone();
        self.directory = directory.clone();
        self.connected = connected.into_iter().map(|(relay, _)| relay).collect();
        if routes == *self.routes {
            return None;
        }
        self.routes = Arc::new(routes);
        Some(self.routes.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_nodes::info;

    #[test]
    fn the_core_gets_only_routes_that_changed() {
        let id = |name: &str| NodeId::new(name).unwrap();
        let nodes = ["a", "b", "c"].map(|name| (id(name), info(name)));
        let directory = Arc::new(Directory {
            nodes: nodes.into(),
            ..Directory::default()
        });
        let (table, me) = (Arc::default(), id("a"));
        let mut derived = DerivedRoutes::default();
        let mut update = |table: &Arc<Routes>, connected: &[(&str, u64)]| {
            let connected = connected.iter().map(|(name, rtt)| (id(name), *rtt));
            let me = (&me, Role::Relay);
            let routes = derived.update(table, &directory, me, connected.collect());
            routes.map(|routes| routes.paths.len())
        };
        assert_eq!(update(&table, &[("b", 900)]), Some(2));
        // A second connection, and another round trip.
        assert_eq!(update(&table, &[("b", 950), ("b", 0)]), None);
        assert_eq!(update(&table, &[("c", 10), ("b", 900)]), Some(2));
        assert_eq!(update(&table, &[]), Some(0));
        // A new table that says the same.
        assert_eq!(update(&Arc::default(), &[]), None);
    }
}
