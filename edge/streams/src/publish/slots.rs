//! The limit on streams whose audio is transcoded at once at this edge.

use std::sync::{Arc, Weak};

use longspan_proto::{ids::Tenant, share::Tally};
use longspan_relay::pools::{Pool, Slot, User};
use parking_lot::Mutex;
use tokio::sync::watch;

/// One generation's access to the slots. Clones share its slot.
#[derive(Debug, Clone)]
pub(super) struct Applicant {
    slots: Pool,
    tenant: Tenant,
    publisher: Option<User>,
    changes: watch::Receiver<Tally>,
    /// Locked while a slot is taken, so that it is never counted before it is here.
    held: Arc<Mutex<Weak<Slot>>>,
}

impl Applicant {
    pub(super) fn new(slots: &Pool, tenant: &Tenant, publisher: Option<User>) -> Applicant {
        Applicant {
            slots: slots.clone(),
            tenant: tenant.clone(),
            publisher,
            changes: slots.changes(),
            held: Arc::default(),
        }
    }

    /// The limit, if it has no slot and would get none.
    pub(super) fn refusal(&self) -> Option<usize> {
        let held = self.held.lock();
        let is_refused =
            held.strong_count() == 0 && !self.slots.admits(&self.tenant, self.publisher);
        is_refused.then(|| self.slots.limit())
    }

    /// Waits until [`refusal`](Applicant::refusal) may have changed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        // It holds a sender itself.
        let _ = self.changes.changed().await;
    }

    /// Waits for a slot. Cancel-safe.
    pub(super) async fn acquire(&mut self) -> Arc<Slot> {
        if let Some(limit) = self.refusal() {
            tracing::warn!(
                limit,
                "viewers are rejected: this edge has reached its transcoding limit (limits.transcodes)"
            );
        }
        loop {
            match self.try_acquire() {
                Some(slot) => return slot,
                None => self.changed().await,
            }
        }
    }

    fn try_acquire(&self) -> Option<Arc<Slot>> {
        let mut held = self.held.lock();
        let slot = Arc::new(self.slots.take(&self.tenant, self.publisher)?);
        *held = Arc::downgrade(&slot);
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use longspan_relay::pools::Pools;

    use super::*;

    // greedy: transcoded streams
    #[tokio::test]
    async fn a_tenant_beyond_its_share_waits_while_another_gets_a_slot() {
        let slots = Pools::default().add("transcoded streams", 20);
        let applicant = |tenant: &str| Applicant::new(&slots, &tenant.parse().unwrap(), None);
        let _first = applicant("modest").acquire().await;
        let acquire = || applicant("greedy").acquire().now_or_never();
        let mut held: Vec<_> = std::iter::from_fn(acquire).collect();
        let mut waiting = applicant("greedy");
        assert_eq!((held.len(), waiting.refusal()), (16, Some(20)));
        assert!(applicant("modest").acquire().now_or_never().is_some());
        held.pop();
        let _slot = waiting.acquire().await;
        assert_eq!(waiting.refusal(), None);
    }
}
