//! What a connection runs on.

use std::{sync::Arc, thread::ThreadId};

use longspan_proto::ids::Net;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::{neighbours::Protocol, probe};

/// A socket with its QUIC endpoint, on a forwarding thread.
pub(crate) struct Worker {
    pub net: Net,
    pub protocol: Protocol,
    pub thread: Thread,
    pub quic: quinn::Endpoint,
    pub probes: Arc<probe::Socket>,
    /// Cancelled when its TCP connection or its lane has ended.
    pub broken: CancellationToken,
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
