//! The directory: all nodes, as they are sent to each other.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use longspan_api::EdgeLoad;
use longspan_proto::{
    control::{self, to_node},
    directory::{Entry, Snapshot},
    features::{STEERING, SUBSETS},
    ids::NodeId,
    pace::Pace,
    wire::Role,
};

use super::{Conn, Now, State, edge_drain, resource, subsets::Index};

/// Changes of the directory are gathered for this long before it is sent to all nodes.
const DIRECTORY_DELAY: Duration = Duration::from_millis(100);

/// For every so many nodes the delay grows by as much again, which bounds the directories sent per second.
const NODES_PER_DELAY: usize = 256;

/// Versions that are kept for nodes that reconnect. A node that holds an older one gets the whole directory.
const KEPT: usize = 16;

/// What the directory was and is.
#[derive(Debug, Default)]
pub(super) struct Directories {
    /// All nodes without their overrides, in the order of their names; empty: to be built.
    entries: Vec<Entry>,
    /// The versions that all nodes were sent, the newest last.
    recent: VecDeque<Arc<Snapshot>>,
    /// That of the version from which the last subset was taken.
    index: Option<Index>,
}

impl Directories {
    pub fn index_of(&mut self, whole: &Arc<Snapshot>) -> &Index {
        self.index.take_if(|it| it.whole.digest() != whole.digest());
        self.index.get_or_insert_with(|| Index::new(whole.clone()))
    }
}

/// An edge that has a session and reports its load.
#[derive(Debug, Clone)]
pub struct LoadedEdge {
    /// Its name.
    pub id: NodeId,
    /// Its session's connection.
    pub conn: Conn,
    /// Its last report.
    pub load: EdgeLoad,
    /// The nodes that it knows; none: all.
    pub subset: Option<Arc<Snapshot>>,
}

impl State {
    pub(super) fn directory_changed(&mut self, now: Now) {
        self.directories.entries.clear();
        self.is_large |= self.nodes.len() >= self.limits.large_backbone;
        let delay = DIRECTORY_DELAY * (1 + self.nodes.len() / NODES_PER_DELAY) as u32;
        self.directory_due.get_or_insert(now.time + delay);
    }

    /// The directory for a node that has just joined. Building one takes milliseconds in a large backbone, so there the node
    /// gets the one that all others hold, and the next change with them.
    pub(super) fn first_directory(&mut self) -> Arc<Snapshot> {
        // In the grace period that is the store's, which may have lost the nodes.
        let is_shared = |last: &&Arc<Snapshot>| match self.grace.until() {
            None => self.nodes.len() >= NODES_PER_DELAY,
            Some(_) => last.entries().len() >= NODES_PER_DELAY,
        };
        let shared = self.directories.recent.back().filter(is_shared);
        shared.cloned().unwrap_or_else(|| self.current_directory())
    }

    /// All nodes as they are sent to each other, without overrides.
    fn directory_entries(&self) -> Vec<Entry> {
        let relays = self.nodes.values().filter(|it| it.is_relay());
        let lost = relays.flat_map(|relay| self.router.lost(&relay.info.id));
        let lost: BTreeSet<&NodeId> = lost.collect();
        let entries = self.nodes.iter().map(|(id, node)| match lost.contains(id) {
            true => Entry::new(to_control(&node.info, &self.attached(id))),
            false => node.entry.clone(),
        });
        entries.collect()
    }

    /// The directory with the overrides in force.
    pub(super) fn current_directory(&mut self) -> Arc<Snapshot> {
        if self.directories.entries.is_empty() {
            self.directories.entries = self.directory_entries();
        }
        let unix_ms = self.now.unix_ms;
        let mut entries = self.directories.entries.clone();
        for (id, set) in self.overrides.of_nodes() {
            if let Ok(at) = entries.binary_search_by(|it| it.id().cmp(id.as_str())) {
                entries[at] = entries[at].with(|it| edge_drain::apply_override(it, set, unix_ms));
            }
        }
        let rest = control::Directory {
            revoked: self.membership.to_control(),
            controllers: self.membership.controllers(unix_ms),
            ticket_keys: self.ticket_keys(),
            ..control::Directory::default()
        };
        Arc::new(Snapshot::new(entries, rest))
    }

    /// The current directory, which is kept for nodes that reconnect with it.
    pub(super) fn keep_directory(&mut self) -> Arc<Snapshot> {
        let directory = self.current_directory();
        let recent = &mut self.directories.recent;
        recent.retain(|it| it.digest() != directory.digest());
        if recent.len() == KEPT {
            recent.pop_front();
        }
        recent.push_back(directory.clone());
        directory
    }

    /// The directory of this digest, if it is a recent one.
    pub fn recent_directory(&self, digest: u64) -> Option<Arc<Snapshot>> {
        let mut recent = self.directories.recent.iter();
        recent.find(|it| it.digest() == digest).cloned()
    }

    /// All relays as they are sent to nodes, without overrides.
    pub fn relays_for_nodes(&self) -> Vec<control::Node> {
        let relays = self.nodes.values().filter(|node| node.is_relay());
        relays.map(|relay| to_control(&relay.info, &[])).collect()
    }

    /// Whether the directory that nodes were sent last has all relays. In a small backbone it is sent anyway.
    pub(super) fn are_relays_known(&self) -> bool {
        let sent = self.directories.recent.back().filter(|_| self.is_large);
        sent.is_some_and(|sent| self.relays.values().flatten().all(|it| sent.contains(it)))
    }

    /// The pace of a node of this role.
    pub(super) fn pace(&self, role: Role) -> Pace {
        Pace::of(
            role,
            self.relays.values().map(Vec::len).sum(),
            self.nodes.len(),
        )
    }

    /// Sends the directory to all nodes, and their pace if it has changed.
    pub(super) fn push_directory(&mut self) {
        self.directory_due = None;
        let directory = self.keep_directory();
        let [of_relays, of_edges] = [Role::Relay, Role::Edge].map(|role| self.pace(role));
        for (conn, id) in self.conns.clone() {
            self.push_directory_to(&id, &directory);
            if let Some(node) = self.nodes.get_mut(&id) {
                let pace = if node.is_relay() { of_relays } else { of_edges };
                let is_changed = std::mem::replace(&mut node.pace, pace) != pace;
                if is_changed && SUBSETS.is_in(node.info.features) {
                    self.push(conn, to_node::Message::Pace(pace.into()));
                }
            }
        }
    }

    /// The edges that have a session and report their load.
    pub fn edge_loads(&self) -> Vec<LoadedEdge> {
        let edges = self.nodes.values();
        let edges = edges.filter(|node| !node.is_relay() && STEERING.is_in(node.info.features));
        let loads = edges.filter_map(|edge| {
            Some(LoadedEdge {
                id: edge.info.id.clone(),
                conn: edge.conn?,
                load: edge.status.as_ref()?.load.clone()?,
                subset: edge.subset.directory.clone(),
            })
        });
        loads.collect()
    }

    /// The edges that a relay reports as lost.
    pub(super) fn lost_edges(&self, relay: &NodeId) -> Vec<NodeId> {
        let lost = self.router.lost(relay).filter(|id| {
            let node = self.nodes.get(*id);
            node.is_some_and(|node| !node.is_relay())
        });
        lost.cloned().collect()
    }

    /// The relays that an edge is attached to, best first: those it named, without those that have lost it
    /// since. An edge without a session may still be reached over the others.
    pub(super) fn attached(&self, edge: &NodeId) -> Vec<NodeId> {
        let named = self.nodes.get(edge).map_or(&[][..], |n| &n.info.attached);
        let is_attached = |relay: &&NodeId| {
            let reports = self.nodes.get(*relay).is_some_and(|n| n.conn.is_some());
            !reports || !self.router.has_lost(relay, edge)
        };
        named.iter().filter(is_attached).cloned().collect()
    }
}

/// A node's entry while it has no override and no relay has lost it.
pub(super) fn entry(info: &resource::Node) -> Entry {
    Entry::new(to_control(info, &info.attached))
}

/// A node as other nodes are sent it, without overrides.
fn to_control(info: &resource::Node, attached: &[NodeId]) -> control::Node {
    let role = match info.role {
        Role::Relay => control::Role::Relay,
        Role::Edge => control::Role::Edge,
    };
    let nets = info.nets.iter().map(|it| control::NodeNet {
        net: it.net.to_string(),
        addresses: it.addresses.clone(),
        tcp: it.tcp,
    });
    control::Node {
        id: info.id.to_string(),
        role: role.into(),
        boot_id: info.boot.0,
        region: info.region.to_string(),
        zone: info.zone.to_string(),
        country: info.country.clone(),
        city: info.city.clone(),
        latitude: info.lat,
        longitude: info.lon,
        quic_addresses: info.quic.clone(),
        nets: nets.collect(),
        http_url: info.http.clone(),
        rtmp_url: info.rtmp.clone(),
        admin_url: info.admin.clone(),
        version: info.version.clone(),
        features: info.features,
        attached: attached.iter().map(ToString::to_string).collect(),
        tenant_edge: info.tenant_edge.clone().map(|it| control::TenantEdge {
            tenant: it.tenant,
            serves: it.serves,
            http_url: it.http,
        }),
        ..control::Node::default()
    }
}
