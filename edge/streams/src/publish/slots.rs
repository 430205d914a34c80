//! The limit on streams whose audio is transcoded at once at this edge.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::sync::watch;

/// The slots of an edge.
#[derive(Debug, Clone)]
pub(super) struct Slots {
    limit: usize,
    used: watch::Sender<usize>,
}

/// One generation's access to the slots. Clones share its slot.
#[derive(Debug, Clone)]
pub(super) struct Applicant {
    slots: Slots,
    changes: watch::Receiver<usize>,
    /// Changes together with `Slots::used`.
    has_slot: Arc<AtomicBool>,
}

/// Frees its slot when dropped.
pub(super) struct Slot(Applicant);

impl Slots {
    pub(super) fn new(limit: usize) -> Slots {
        Slots {
            limit,
            used: watch::Sender::new(0),
        }
    }

    pub(super) fn applicant(&self) -> Applicant {
        Applicant {
            slots: self.clone(),
            changes: self.used.subscribe(),
            has_slot: Arc::default(),
        }
    }
}

impl Applicant {
    /// The limit, if it has no slot and none is free.
    pub(super) fn refusal(&self) -> Option<usize> {
        let used = self.changes.borrow();
        let is_refused = *used >= self.slots.limit && !self.has_slot.load(Ordering::Relaxed);
        is_refused.then_some(self.slots.limit)
    }

    /// Waits until [`refusal`](Applicant::refusal) may have changed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        // It holds a sender itself.
        let _ = self.changes.changed().await;
    }

    /// Waits for a slot. Cancel-safe.
    pub(super) async fn acquire(&mut self) -> Slot {
        if !self.try_acquire() {
            tracing::warn!(
                limit = self.slots.limit,
                "viewers are rejected: this edge has reached its transcoding limit (limits.transcodes)"
            );
            while !self.try_acquire() {
                self.changed().await;
            }
        }
        Slot(self.clone())
    }

    fn try_acquire(&self) -> bool {
        self.slots.used.send_if_modified(|used| {
            let is_free = *used < self.slots.limit;
            *used += usize::from(is_free);
            self.has_slot.store(is_free, Ordering::Relaxed);
            is_free
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.slots.used.send_modify(|used| {
            *used -= 1;
            self.0.has_slot.store(false, Ordering::Relaxed);
        });
    }
}
