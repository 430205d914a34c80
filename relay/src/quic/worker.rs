//! What a connection runs on.

use std::{sync::Arc, thread::ThreadId};

use longspan_proto::ids::Net;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{neighbours::Protocol, probe};

/// A socket with its QUIC endpoint, on a forwarding thread.
pub(crate) struct Worker {
    pub net: Net,
    pub protocol: Protocol,
    pub thread: Thread,
    pub quic: quinn::Endpoint,
    pub probes: Arc<probe::Socket>,
    /// Cancelled when its TCP connection has ended, or the only connection of its port.
    pub broken: CancellationToken,
}

impl Worker {
    /// For an endpoint on a port of its own: keeps the guard of `broken` for as long as it has a connection.
    pub fn send_until_idle(&self, sending: DropGuard) {
        let quic = self.quic.clone();
        self.thread.runtime.spawn(async move {
            quic.wait_idle().await;
            drop(sending);
        });
    }
}

/// A forwarding thread.
#[derive(Clone)]
pub(crate) struct Thread {
    pub runtime: Handle,
    /// Its place among the threads.
    pub index: usize,
    /// `None`: the runtime is the caller's.
    pub(super) id: Option<ThreadId>,
}
