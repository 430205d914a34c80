//! Keeps the nodes that a controller omits only because it cannot reach them. Pure.
//!
//! The leases behind a closed border expire while the classes there go on. The first node that reaches a controller again is
//! sent a directory, a table and rooms without the others. It takes all that is new in them, and adds what it holds of those
//! nodes (docs/decisions/controllers.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_autonomy::directory::Directory;
use longspan_proto::{control, ids::NodeId, time::Time};
use longspan_topology::routes::{Extra, Path, Routes};

/// How long omitted nodes are kept in a session while none of them has a link to this one. Those that run rejoin sooner.
const REJOIN: Duration = Duration::from_secs(20);
/// After a node is listed again, the controller gets this time to send its paths and streams.
const CATCH_UP: Duration = Duration::from_secs(10);
/// How long a node is kept only because another omitted one has a link to this one.
const LONGEST: Duration = Duration::from_secs(24 * 3_600);

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Omissions {
    nodes: BTreeMap<NodeId, Omitted>,
    /// The next directory shows what has happened since the last session, which may have been before a restart.
    is_returning: bool,
}

#[derive(Debug)]
struct Omitted {
    /// Its last entry; none: it is listed again.
    entry: Option<control::Node>,
    since: Time,
    until: Time,
}

impl Omissions {
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Nobody could rejoin while the border was closed, so the time for that starts again.
    pub fn handle_session(&mut self, now: Time) {
        self.is_returning = true;
        for node in self.nodes.values_mut() {
            node.until = now + REJOIN;
        }
    }

    /// A table follows the session's first directory, if that has changed.
    pub fn handle_table(&mut self) {
        self.is_returning = false;
    }

    /// Notes what a directory omits of the one that is `held`. `is_linked`: whether a link to a node works.
    pub fn handle_directory(
        &mut self,
        now: Time,
        received: &control::Directory,
        held: &Directory,
        is_linked: impl Fn(&NodeId) -> bool,
    ) {
        let listed = BTreeSet::from_iter(received.nodes.iter().map(|node| node.id.as_str()));
        let revoked = received.revoked.iter();
        let revoked = revoked.filter(|revocation| revocation.accepted_key.is_empty());
        let revoked = BTreeSet::from_iter(revoked.map(|revocation| revocation.node.as_str()));
        self.nodes.retain(|id, node| {
            if listed.contains(id.as_str()) && node.entry.take().is_some() {
                node.until = now + CATCH_UP;
            }
            !revoked.contains(id.as_str())
        });
        let omitted = Vec::from_iter(held.nodes.values().filter(|info| {
            let is_kept = (self.nodes.get(&info.id)).is_some_and(|node| node.entry.is_some());
            !is_kept && !listed.contains(info.id.as_str()) && !revoked.contains(info.id.as_str())
        }));
        let is_returning = std::mem::take(&mut self.is_returning);
        let is_partitioned = self.unlisted().any(&is_linked);
        if !is_returning && !is_partitioned && !omitted.iter().any(|info| is_linked(&info.id)) {
            return;
        }
        for info in omitted {
            let node = Omitted {
                entry: Some(control::Node {
                    tenant_edge: held.tenant_edges.get(&info.id).cloned(),
                    ..info.to_control()
                }),
                since: now,
                until: now + REJOIN,
            };
            self.nodes.insert(info.id.clone(), node);
        }
    }

    /// Forgets the nodes whose time is over, and returns whether there were any. Called regularly during a session.
    pub fn expire(&mut self, now: Time, is_linked: impl Fn(&NodeId) -> bool) -> bool {
        let is_partitioned = self.unlisted().any(&is_linked);
        let before = self.nodes.len();
        self.nodes.retain(|id, node| {
            let may_run = is_linked(id) || (is_partitioned && now < node.since + LONGEST);
            if node.entry.is_some() && may_run {
                node.until = now + REJOIN;
            }
            now < node.until
        });
        self.nodes.len() < before
    }

    /// The nodes that are kept although the controller does not list them.
    pub fn unlisted(&self) -> impl Iterator<Item = &NodeId> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|(id, node)| node.entry.is_some().then_some(id))
    }

    /// Adds their entries.
    pub fn complete_directory(&self, directory: &mut control::Directory) {
        let entries = self.nodes.values().filter_map(|node| node.entry.clone());
        directory.nodes.extend(entries);
    }

    /// Adds those that were neighbours, and the paths over them where the table has no other.
    pub fn complete_table(&self, table: &mut Routes, held: &Routes, directory: &Directory) {
        let is_known = |node: &NodeId| directory.get(node).is_some();
        for node in held.neighbours.iter().filter(|node| is_known(node)) {
            if self.nodes.contains_key(node) && !table.neighbours.contains(node) {
                table.neighbours.push(node.clone());
            }
        }
        let is_kept = |path: &&Path| {
            let mut nodes = path.hops.iter().map(|hop| &hop.node);
            nodes.clone().all(is_known) && nodes.any(|node| self.nodes.contains_key(node))
        };
        for (class, destinations) in std::iter::once((&0, &held.paths)).chain(&held.classes) {
            // Such a class would hide the paths of the one that it belongs to.
            if Extra::has_number(*class) && !table.classes.contains_key(class) {
                continue;
            }
            for (destination, paths) in destinations {
                let kept = Vec::from_iter(paths.iter().filter(is_kept).cloned());
                let destinations = match class {
                    _ if kept.is_empty() => continue,
                    0 => &mut table.paths,
                    _ => table.classes.entry(*class).or_default(),
                };
                let paths = destinations.entry(destination.clone()).or_default();
                if paths.is_empty() {
                    *paths = kept;
                }
            }
        }
    }

    /// The room with those that served it and with their streams; `None` if it lacks nothing.
    pub fn complete_room(
        &self,
        received: &control::RoomState,
        held: &control::RoomState,
    ) -> Option<control::RoomState> {
        if self.is_empty() {
            return None;
        }
        let mut room = received.clone();
        for stream in &held.streams {
            let is_listed = room.streams.iter().any(|it| it.stream == stream.stream);
            if !is_listed && self.nodes.contains_key(stream.origin.as_str()) {
                let mut stream = stream.clone();
                // A new policy applies to it, too.
                if room.media_ticket != held.media_ticket {
                    stream.ticket = room.media_ticket.clone();
                }
                room.streams.push(stream);
            }
        }
        for edge in &held.edges {
            if self.nodes.contains_key(edge.as_str()) && !room.edges.contains(edge) {
                room.edges.push(edge.clone());
            }
        }
        (room != *received).then(|| {
            room.streams.sort_by(|a, b| a.stream.cmp(&b.stream));
            room.edges.sort();
            control::RoomState { digest: 0, ..room }
        })
    }
}

#[cfg(test)]
mod tests;
