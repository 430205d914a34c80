//! Emulates a network between a node and its real sockets.
//!
//! UDP is delayed at the sender ([`Shim::socket`]), so that each direction of a link is delayed
//! once. A TCP stream is delayed in both directions by the node that opens it ([`Shim::stream`]),
//! because the other end is a controller without emulation.

mod node;
mod socket;
mod stream;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use longspan_proto::ids::{NodeId, Region};
use quinn::AsyncUdpSocket;
use tokio::net::TcpStream;

pub use node::Counts;
pub use stream::{Delayed, MAX_CHUNKS};

pub use crate::delay::MAX_WAITING;
use crate::{
    delay::Began,
    world::{Endpoint, LiveWorld},
};
use node::EmulatedNode;

/// Wraps the sockets and streams of one node.
#[derive(Debug, Clone)]
pub struct Shim(EmulatedNode);

impl Shim {
    /// For the node `node`, which is in `region` unless the world places it elsewhere.
    pub fn new(live: LiveWorld, node: NodeId, region: Region) -> Shim {
        let placed = live
            .world()
            .nodes
            .get(&node)
            .map(|placed| placed.endpoint(&node));
        let endpoint = placed.unwrap_or_else(|| Endpoint {
            node: Some(node),
            ..Endpoint::in_region(region)
        });
        Shim(EmulatedNode {
            live,
            endpoint,
            began: Began::now(),
            counts: Arc::default(),
        })
    }

    /// A socket over `inner` whose outgoing datagrams are delayed and lost as in the world.
    pub fn socket(&self, inner: Arc<dyn AsyncUdpSocket>) -> Arc<dyn AsyncUdpSocket> {
        Arc::new(socket::Socket::new(self.0.clone(), inner))
    }

    /// A stream over `inner` that is delayed as in the world. Losses do not delay it: it stands for
    /// a TCP that repairs them at once.
    pub fn stream(&self, inner: TcpStream) -> Delayed {
        stream::delay(self.0.clone(), inner)
    }

    /// The counters of the node's datagrams.
    pub fn counts(&self) -> Arc<Counts> {
        self.0.counts.clone()
    }
}
