//! The limits of a controller, and what happens when each is reached.

use std::time::Duration;

use longspan_proto::wire::Role;
use longspan_routing::Capacities;

/// All limits of a controller.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The capacities of links. One that is used above 80 % gets no new tracks unless there is no other path.
    pub capacities: Capacities,
    /// How long a node's resources outlive its last heartbeat; see [`Limits::lease_ttl_of`].
    pub lease_ttl: Duration,
    /// How long a controller leads after it last renewed its election, which it does every third of this.
    /// When the leader dies, another one leads within 5 s: this, and the time until etcd notices that the
    /// lease has ended (it checks twice a second). etcd's shortest lease is 2 s.
    pub election_ttl: Duration,
    /// Pushes waiting for one node. A node that does not read is disconnected when it is full.
    pub session_queue: usize,
    /// Sessions at once. Another node is answered RESOURCE_EXHAUSTED.
    pub sessions: usize,
    /// Rooms one node may watch. It is not sent further ones.
    pub rooms_per_node: usize,
    /// Rooms in memory. Nodes are not sent further ones; idle ones are deleted after an hour.
    pub rooms: usize,
    /// Streams in one room. Another claim is answered RESOURCE_EXHAUSTED.
    pub streams_per_room: usize,
    /// Link reports in one message. A longer message ends the session with INVALID_ARGUMENT.
    pub links_per_report: usize,
    /// Events kept for one reader of `/api/v1/events`. A slower reader is sent the number of missed events,
    /// then the newest ones.
    pub events: usize,
    /// Route switches kept for `routes/explain` and the log. Older ones are dropped.
    pub switches: usize,
    /// Claims and releases waiting for the store. Another is answered UNAVAILABLE.
    pub commits: usize,
    /// Placement groups in the store. At the limit, regions without groups get none, and their rooms no
    /// replicated log; further groups on relays' disks are rejected.
    pub groups: usize,
    /// How long after the end of its lease a relay is replaced in its placement groups, so that a short
    /// outage replaces nobody. With the lease (15 s) this is 25 s after its last message, which restores
    /// redundancy within 30 s.
    pub member_grace: Duration,
    /// Overrides in force (cordons, drains, costs, prices, pins). Another is refused.
    pub overrides: usize,
    /// Rooms with a policy, per tenant. Another is refused.
    pub policies: usize,
    /// Traces of rooms under way. Another is answered with the route tables' paths only.
    pub traces: usize,
    /// Route tables are computed at most this often.
    pub recompute_every: Duration,
    /// Routes are computed in the controller's loop up to this product of nodes, relays and policy classes, which takes
    /// a few ms.
    /// Above it they are computed on another thread.
    pub inline_pairs: usize,
    /// From this number of nodes on, an edge gets only the nodes and routes that it needs.
    pub large_backbone: usize,
    /// How long one call on the store may take. Afterwards its result is unknown, and the store counts as
    /// lost.
    pub store_timeout: Duration,
    /// How much of etcd's history is kept at least; at most it is twice that. Without compaction etcd keeps
    /// all of it until its disk quota is used up. Readers and watchers lag by seconds only.
    pub store_history: Duration,
    /// For how long nodes without a controller start classes from their snapshots; zero: they do not.
    pub snapshot_max_age: Duration,
}

impl Limits {
    /// The TTL of a new lease in a backbone of so many nodes. That of edges grows with it, which bounds the store's
    /// renewals per second. Relays are few, and their placement groups must be repaired soon.
    pub fn lease_ttl_of(&self, role: Role, nodes: usize) -> Duration {
        const NODES_PER_TTL: u32 = 1_024;
        let nodes = if role == Role::Edge { nodes as u32 } else { 0 };
        let seconds = self.lease_ttl.as_secs() * u64::from(nodes) / u64::from(NODES_PER_TTL);
        self.lease_ttl.max(Duration::from_secs(seconds))
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            capacities: Capacities::default(),
            lease_ttl: Duration::from_secs(15),
            election_ttl: Duration::from_secs(3),
            // limit: messages to a node | connection | The node is disconnected, and reconnects
            session_queue: 1_024,
            // limit: nodes | backbone: operator | A further node is refused
            sessions: 16_384,
            // limit: rooms per node | node: share | The node is not sent the room, whose users cannot join there
            rooms_per_node: 16_384,
            // limit: open rooms | backbone: share | A further room cannot be used. A room is open until an hour after its last use
            rooms: 262_144,
            // limit: streams per room | room | A further publisher is refused
            streams_per_room: 256,
            // limit: links in a report | connection | The node's session is closed
            links_per_report: 4_096,
            // limit: events for a reader of `/events` | connection | The oldest are skipped, and their number is sent
            events: 1_024,
            // limit: route switches kept | backbone: operator | The oldest are dropped
            switches: 256,
            // limit: claims waiting for the store | backbone: none | The edge tries again
            commits: 4_096,
            // limit: placement groups | backbone: operator | Rooms of a region without groups get no message log
            groups: 4_096,
            member_grace: Duration::from_secs(10),
            // limit: overrides | backbone: operator | A further one is refused
            overrides: 4_096,
            // limit: room policies | tenant | A further one is refused
            policies: 50_000,
            // limit: traces of rooms at once | backbone: none | The paths of the route tables are shown instead
            traces: 64,
            recompute_every: Duration::from_millis(250),
            // limit: pairs of nodes routed in the main loop | backbone: operator | Routes are computed on another thread
            inline_pairs: 1_000,
            // limit: nodes that every edge knows | backbone: operator | An edge gets only the nodes and routes that it needs
            large_backbone: 256,
            store_timeout: Duration::from_secs(3),
            store_history: Duration::from_secs(300),
            snapshot_max_age: Duration::from_secs(24 * 3_600),
        }
    }
}
