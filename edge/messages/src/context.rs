//! What the hubs and the connections of an edge share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use longspan_streams::{Streams, clock::Clock};
use tokio::sync::watch;

use crate::{goaway::GoAway, limits::Limits};

pub(crate) struct Context {
    pub(crate) streams: Arc<Streams>,
    pub(crate) limits: Limits,
    pub(crate) clock: Clock,
    /// Set while members are to leave this edge.
    pub(crate) goaway: watch::Sender<Option<GoAway>>,
    members: AtomicUsize,
}

/// One of the [`Limits::members`] that may be connected, until dropped.
pub(crate) struct MemberSlot(pub(crate) Arc<Context>);

impl Context {
    pub(crate) fn new(streams: Arc<Streams>, limits: Limits) -> Context {
        Context {
            streams,
            limits,
            clock: Clock::default(),
            goaway: watch::Sender::new(None),
            members: AtomicUsize::new(0),
        }
    }

    /// The members connected to this edge.
    pub(crate) fn members(&self) -> usize {
        self.members.load(Ordering::Relaxed)
    }

    /// `None` at the limit.
    pub(crate) fn slot(self: &Arc<Self>) -> Option<MemberSlot> {
        let add = |members| (members < self.limits.members).then_some(members + 1);
        self.members
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        Some(MemberSlot(self.clone()))
    }

    /// How long a room is followed after its last member left: nobody reconnects to an edge that admits nobody.
    pub(crate) fn linger(&self) -> Duration {
        match self.streams.admission.is_open() {
            true => self.limits.linger,
            false => Duration::ZERO,
        }
    }
}

impl Drop for MemberSlot {
    fn drop(&mut self) {
        self.0.members.fetch_sub(1, Ordering::Relaxed);
    }
}
