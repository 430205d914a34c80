//! The [`Repair`] of one connection, shared between its tasks and those that pass fragments to it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use longspan_proto::time::Time;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::pieces::Pieces;
use crate::repair::{self, Measured, Repair};

pub(crate) struct Repairing {
    core: Mutex<Repair>,
    /// So that frames on a clean link take no lock.
    is_used: AtomicBool,
    /// Names the connection in copies.
    pub connection: [u8; 8],
    /// The core may have datagrams.
    pub outgoing: Notify,
    /// The core may have events, though no datagram came over this connection.
    pub incoming: Notify,
    /// What came in records of calls and of the room log's packets.
    pub pieces: Pieces,
    /// Bytes of duplicates that were sent over this connection.
    pub copied_bytes: AtomicU64,
}

impl Repairing {
    pub fn new(config: repair::Config, connection: [u8; 8]) -> Repairing {
        Repairing {
            core: Mutex::new(Repair::new(config)),
            is_used: AtomicBool::new(false),
            connection,
            outgoing: Notify::new(),
            incoming: Notify::new(),
            pieces: Pieces::default(),
            copied_bytes: AtomicU64::new(0),
        }
    }

    /// The forwarding core's lock may be held, but must not be taken while this one is.
    pub fn lock(&self) -> MutexGuard<'_, Repair> {
        self.core.lock()
    }

    /// `None`: everything goes in streams.
    pub fn if_used(&self) -> Option<MutexGuard<'_, Repair>> {
        self.is_used.load(Ordering::Relaxed).then(|| self.lock())
    }

    /// Runs `offer` unless everything goes in streams. Audio is offered in any case, since a conversation uses datagrams
    /// on clean links too.
    pub fn offer<R>(&self, is_audio: bool, offer: impl FnOnce(&mut Repair) -> R) -> Option<R> {
        let mut core = self.if_used().or_else(|| is_audio.then(|| self.lock()))?;
        let result = offer(&mut core);
        if is_audio && !core.is_unused() {
            self.is_used.store(true, Ordering::Relaxed);
        }
        Some(result)
    }

    pub fn measure(&self, now: Time, measured: Measured) {
        let mut core = self.lock();
        core.measure(now, measured);
        self.is_used.store(!core.is_unused(), Ordering::Relaxed);
    }
}
