//! The node whose sockets and streams are emulated.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::AtomicU64},
};

use longspan_proto::ids::Net;

use crate::{
    delay::Began,
    world::{Endpoint, LiveWorld},
};

/// A node in an emulated network.
#[derive(Debug, Clone)]
pub(super) struct EmulatedNode {
    pub live: LiveWorld,
    pub endpoint: Endpoint,
    pub began: Began,
    pub counts: Arc<Counts>,
}

/// Counters of a node's datagrams.
#[derive(Debug, Default)]
pub struct Counts {
    /// Sent to the real network.
    pub sent: AtomicU64,
    /// Lost by the model.
    pub lost: AtomicU64,
    /// Dropped because the queue of the model's bottleneck was full.
    pub queue_full: AtomicU64,
    /// Dropped because more than [`MAX_WAITING`](super::MAX_WAITING) bytes were in flight.
    pub overflowed: AtomicU64,
}

impl EmulatedNode {
    /// The endpoint and net of an address. An unknown address counts as another node in the same
    /// zone.
    pub fn locate(&self, addr: SocketAddr) -> (Endpoint, Net) {
        self.live.world().at(addr).unwrap_or_else(|| {
            let local = Endpoint {
                node: None,
                ..self.endpoint.clone()
            };
            (local, Net::internet())
        })
    }
}
