//! The [`Admission`] of nodes, shared by their sessions.

use std::{num::NonZero, sync::Arc, thread::available_parallelism, time::Duration};

use longspan_core::admission::Admission;
use longspan_proto::{ids::NodeId, time::Time, wire::Role};
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Clone)]
pub struct Gate {
    admission: Arc<Mutex<Admission>>,
    started: Instant,
}

impl Gate {
    pub fn new() -> Gate {
        let cores = available_parallelism().map_or(1, NonZero::get);
        Gate {
            admission: Arc::new(Mutex::new(Admission::new(cores))),
            started: Instant::now(),
        }
    }

    /// See [`Admission::begin`].
    pub fn begin(&self, node: &NodeId, role: Role, is_behind: bool) -> Result<(), Duration> {
        let begun = self
            .admission
            .lock()
            .begin(self.now(), node, role, is_behind);
        begun.inspect_err(|_| {
            metrics::counter!("longspan_rejected_total", "reason" => "admission").increment(1)
        })
    }

    /// See [`Admission::end`].
    pub fn end(&self, node: &NodeId) {
        self.admission.lock().end(node);
    }

    fn now(&self) -> Time {
        Time::ZERO + self.started.elapsed()
    }
}
