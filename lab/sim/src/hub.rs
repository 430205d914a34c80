//! What `autonomy` and `registry_calls` keep for each process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use longspan_autonomy::{Autonomy, Input, Now, Saved};
use longspan_proto::{
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
};
use longspan_relay::node::Rooms;

/// The core, and the destinations of its outputs.
pub(crate) struct Hub {
    pub core: Autonomy,
    pub wake: Option<Time>,
    /// The registries that an edge wants.
    pub calls: BTreeMap<NodeId, Option<Call>>,
    /// The publisher of each claim that waits.
    pub claims: BTreeMap<u64, usize>,
    /// The claim of each request to a controller that has no answer yet.
    pub proposals: BTreeMap<u64, u64>,
    /// The request that delivers actions, until it has an answer.
    pub delivery: Option<u64>,
    /// The releases that no controller has received yet.
    pub releases: BTreeSet<(RoomName, Stream, Generation)>,
}

/// From an edge to a registry.
#[derive(Clone)]
pub(crate) struct Call {
    pub id: u64,
    pub relay: usize,
    /// The links of its path, each with the connection that it uses.
    pub links: Vec<(usize, Option<u32>)>,
    pub one_way: Duration,
}

#[allow(clippy::large_enum_variant, reason = "the queue boxes it as a whole")]
pub(crate) enum HubEvent {
    Wake,
    /// Something of the call with this ID arrives.
    Arrive(u64, Input),
    /// A request to a controller times out.
    Timeout(u64),
}

/// Who waits for a controller's answer to a claim.
#[derive(Clone, Copy)]
pub(crate) enum Requester {
    Publisher(usize),
    /// See [`Hub::proposals`].
    Proposal(u64),
}

impl Hub {
    /// `disk`: what was saved, and when in Unix ms.
    pub fn new(now: Now, me: NodeId, rooms: Arc<Rooms>, disk: (Saved, u64)) -> Hub {
        let (mut saved, saved_ms) = disk;
        if let Some((_, age)) = &mut saved.snapshot {
            *age += Duration::from_millis(now.unix_ms - saved_ms);
        }
        Hub {
            core: Autonomy::new(now, me, rooms, saved),
            wake: None,
            calls: BTreeMap::new(),
            claims: BTreeMap::new(),
            proposals: BTreeMap::new(),
            delivery: None,
            releases: BTreeSet::new(),
        }
    }
}
