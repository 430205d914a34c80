//! Nodes that have a session or a lease, and what they report.

pub(super) mod membership;
mod name_conflicts;
mod scopes;
mod sessions;
pub(super) mod sync;
pub(super) mod unheard;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    time::Duration,
};

use longspan_proto::{
    control,
    directory::Entry,
    ids::{Net, NodeId, Region, RoomName},
    pace::Pace,
    release_0_9,
    time::Time,
    wire::Role,
};
use longspan_routing::{Report, Router};
use longspan_store::LeaseId;

use self::{membership::Membership, name_conflicts::NameConflicts, unheard::Unheard};
use super::{
    CallId, Caller, Conn, Event, GroupStatus, NodeStatus, RequestError, RetentionLimits,
    key::{GroupId, Key},
    nearest, resource,
};

/// Other parts read it as a map of nodes by their names.
#[derive(Default)]
pub(crate) struct Nodes {
    by_id: BTreeMap<NodeId, Node>,
    /// The relays among them, by region.
    relays_by_region: BTreeMap<Region, Vec<NodeId>>,
    conns: BTreeMap<Conn, NodeId>,
    membership: Membership,
    unheard: Unheard,
    /// The same for all edges whose leases have ended in this term. Their classes are not waited for.
    failed: Unheard,
    /// When nodes that were down have come back, Unix ms.
    returned: BTreeMap<NodeId, u64>,
    /// When nodes without a session were last heard by another node, Unix ms.
    overheard: BTreeMap<NodeId, u64>,
    name_conflicts: NameConflicts,
}

/// A node that has a session or a lease.
#[derive(Debug)]
pub(crate) struct Node {
    pub info: resource::Node,
    /// `info` as it is in the directory.
    pub entry: Entry,
    /// The session.
    pub lease: LeaseId,
    /// The lease's TTL; zero: the default.
    ttl: Duration,
    /// The session's connection, while there is one.
    pub conn: Option<Conn>,
    /// When that connection began.
    pub joined: Time,
    pub last_seen: Time,
    pub status: Option<NodeStatus>,
    /// The senders of the links that it reported as up last, including nodes whose lease has expired.
    pub hears: BTreeSet<NodeId>,
    /// Whether each link in its last report is up, by sender and net; without those that never were.
    links_up: BTreeMap<(NodeId, Net), bool>,
    /// The other end of the session's connection.
    pub caller: Caller,
    /// See [`resource::KnownNode::has_handed_over`]. Unknown until it joins this controller.
    has_handed_over: Option<bool>,

    /// The lease exists in the store, as far as is known.
    pub has_lease: bool,
    /// A heartbeat came since the lease was last renewed.
    pub renew_lease: bool,
    /// When the lease was last renewed for a neighbour's report, without a session.
    pub reported: Time,
    /// A call about the lease or the node's resources is under way.
    pub pending_call: Option<CallId>,
    /// Resources that may differ from the store's.
    pub dirty: BTreeSet<Key>,

    /// The rooms it serves.
    pub rooms: BTreeSet<RoomName>,
    /// Those that it has named on its present connection, where it was sent them.
    pub rooms_confirmed: BTreeSet<RoomName>,

    /// The id of its room log file; 0: it keeps no logs; none: it has not joined this controller yet.
    pub disk: Option<u64>,
    /// The groups of which it says that it is a member.
    pub held_groups: BTreeSet<GroupId>,
    pub group_status: BTreeMap<GroupId, GroupStatus>,
    /// What is in effect in rooms of groups that it leads; none: the room has no messages yet.
    pub policies_in_effect: BTreeMap<(GroupId, RoomName), Option<RetentionLimits>>,
}

impl Node {
    /// Notes which of the links to this node, `id`, went down or came back, and whom it hears.
    fn link_events(&mut self, id: &NodeId, reports: &[Report]) -> Vec<Event> {
        /// A link that is being connected again is in no report. At most this many are remembered as down.
        const MAX_DOWN: usize = 1_024;
        let known = self
            .links_up
            .iter()
            .map(|((from, net), up)| (from, net, *up));
        if known.eq(reports
            .iter()
            .map(|it| (&it.from, &it.link.net, it.link.up)))
        {
            return Vec::new();
        }
        // The word of a tenant's edge keeps no other node's lease alive.
        let up = reports
            .iter()
            .filter(|it| it.link.up && !self.is_tenant_edge());
        self.hears = up.map(|report| report.from.clone()).collect();
        let (before, mut events) = (std::mem::take(&mut self.links_up), Vec::new());
        let down = before.iter().filter(|(_, is_up)| !**is_up).take(MAX_DOWN);
        self.links_up
            .extend(down.map(|(key, _)| (key.clone(), false)));
        for Report { from, link, .. } in reports {
            let key = (from.clone(), link.net.clone());
            let was_up = before.get(&key).copied();
            if was_up == Some(!link.up) {
                let (from, to, net) = (from.to_string(), id.to_string(), link.net.to_string());
                events.push(match link.up {
                    true => Event::LinkUp { from, to, net },
                    false => Event::LinkDown { from, to, net },
                });
            }
            if link.up || was_up.is_some() {
                self.links_up.insert(key, link.up);
            }
        }
        events
    }

    pub(crate) fn new(info: resource::Node, lease: LeaseId, now: Time) -> Node {
        Node {
            entry: directory_entry(&info),
            info,
            lease,
            ttl: Duration::ZERO,
            conn: None,
            joined: now,
            last_seen: now,
            status: None,
            hears: BTreeSet::new(),
            links_up: BTreeMap::new(),
            caller: Caller::default(),
            has_handed_over: None,
            has_lease: false,
            renew_lease: false,
            reported: Time::ZERO,
            pending_call: None,
            dirty: BTreeSet::new(),
            rooms: BTreeSet::new(),
            rooms_confirmed: BTreeSet::new(),
            disk: None,
            held_groups: BTreeSet::new(),
            group_status: BTreeMap::new(),
            policies_in_effect: BTreeMap::new(),
        }
    }

    pub(crate) fn is_relay(&self) -> bool {
        self.info.role == Role::Relay
    }

    pub(crate) fn lease_ttl(&self, default: Duration) -> Duration {
        self.ttl.max(default)
    }

    pub(crate) fn is_tenant_edge(&self) -> bool {
        self.info.tenant_edge.is_some()
    }

    /// The keys of all its resources, except streams.
    pub(crate) fn resource_keys(&self) -> BTreeSet<Key> {
        let id = &self.info.id;
        let edges = self.rooms.iter();
        edges
            .map(|room| Key::Edge(room.clone(), id.clone()))
            .chain([Key::Node(id.clone()), Key::Known(id.clone())])
            .collect()
    }

    /// Begins a session on a new connection. What the node reported on an earlier one counts no more.
    fn connect(&mut self, conn: Conn, info: resource::Node, disk: u64, now: Time) {
        let lease = self.lease;
        *self = Node {
            conn: Some(conn),
            has_handed_over: Some(false),
            has_lease: self.has_lease,
            renew_lease: true,
            pending_call: self.pending_call,
            rooms: std::mem::take(&mut self.rooms),
            disk: Some(disk),
            ..Node::new(info, lease, now)
        };
        self.dirty = self.resource_keys();
    }
}

impl Deref for Nodes {
    type Target = BTreeMap<NodeId, Node>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Nodes {
    pub fn conns(&self) -> &BTreeMap<Conn, NodeId> {
        &self.conns
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn relays_by_region(&self) -> &BTreeMap<Region, Vec<NodeId>> {
        &self.relays_by_region
    }

    pub fn relays(&self) -> impl Iterator<Item = &Node> {
        self.by_id.values().filter(|node| node.is_relay())
    }

    pub fn in_region<'a>(&'a self, region: &'a Region) -> impl Iterator<Item = &'a Node> {
        self.by_id
            .values()
            .filter(move |node| node.info.region == *region)
    }

    pub fn relays_in(&self, region: &Region) -> impl Iterator<Item = &Node> {
        let relays = self.relays_by_region.get(region).into_iter().flatten();
        relays.filter_map(|id| self.by_id.get(id))
    }

    pub fn index_relays(&mut self) {
        self.relays_by_region.clear();
        for Node { info, .. } in self.by_id.values().filter(|node| node.is_relay()) {
            self.relays_by_region
                .entry(info.region.clone())
                .or_default()
                .push(info.id.clone());
        }
    }

    /// All edges with a session or a lease.
    pub fn edges(&self) -> Vec<NodeId> {
        let edges = self.by_id.values().filter(|node| !node.is_relay());
        edges.map(|node| node.info.id.clone()).collect()
    }

    pub fn other_edges(&self, edge: &Node) -> impl Iterator<Item = &Node> {
        let id = edge.info.id.clone();
        let nodes = self.by_id.values();
        nodes.filter(move |node| !node.is_relay() && node.info.id != id)
    }

    /// Whether a node is known.
    pub fn knows(&self, node: &NodeId) -> bool {
        self.by_id.contains_key(node)
    }

    /// The connection of a node that has a session.
    pub fn conn_of(&self, id: &NodeId) -> Option<Conn> {
        self.by_id.get(id)?.conn
    }

    /// The error for an unknown node, with the most similar known name.
    pub fn no_node(&self, id: &str) -> RequestError {
        RequestError::NotFound {
            what: format!("node {id} not found"),
            near: nearest(id, self.by_id.keys().map(|known| known.as_str())),
        }
    }

    /// The pace of a node of this role.
    pub fn pace(&self, role: Role) -> Pace {
        Pace::of(
            role,
            self.relays_by_region.values().map(Vec::len).sum(),
            self.by_id.len(),
        )
    }

    /// The edges that a relay reports as lost.
    pub fn lost_edges(&self, router: &Router, relay: &NodeId) -> Vec<NodeId> {
        let lost = router.lost(relay).filter(|id| {
            let node = self.by_id.get(*id);
            node.is_some_and(|node| !node.is_relay())
        });
        lost.cloned().collect()
    }

    /// The relays that an edge is attached to, best first: those it named, without those that have lost it
    /// since. An edge without a session may still be reached over the others.
    pub fn attached(&self, router: &Router, edge: &NodeId) -> Vec<NodeId> {
        let named = self.by_id.get(edge).map_or(&[][..], |n| &n.info.attached);
        let is_attached =
            |relay: &&NodeId| !self.is_connected(relay) || !router.has_lost(relay, edge);
        named.iter().filter(is_attached).cloned().collect()
    }

    /// The path of a track from its origin to an edge by the tables: the reverse of what the edge's own
    /// [`Routes::ways`](longspan_topology::routes::Routes::ways) gives.
    pub fn path(&self, router: &Router, class: u8, edge: &NodeId, origin: &NodeId) -> Vec<NodeId> {
        if edge == origin {
            return vec![edge.clone()];
        }
        let Some(nodes) = router.path(class, edge, origin, &self.attached(router, origin)) else {
            return Vec::new();
        };
        let mut path: Vec<NodeId> = nodes.into_iter().rev().collect();
        path.push(edge.clone());
        path
    }

    /// Whether a node has a session.
    pub fn is_connected(&self, node: &NodeId) -> bool {
        self.conn_of(node).is_some()
    }
}

/// A node's entry while it has no override and no relay has lost it.
fn directory_entry(info: &resource::Node) -> Entry {
    Entry::new(node_to_control(info, &info.attached))
}

/// A node as other nodes are sent it, without overrides.
pub(crate) fn node_to_control(info: &resource::Node, attached: &[NodeId]) -> control::Node {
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
        features: release_0_9::NODE_FEATURES,
        attached: attached.iter().map(ToString::to_string).collect(),
        tenant_edge: info.tenant_edge.clone().map(|it| control::TenantEdge {
            tenant: it.tenant,
            serves: it.serves,
            http_url: it.http,
        }),
        ..control::Node::default()
    }
}
