//! One task that writes to all connections of its thread. A frame costs the thread one wake-up, and one lock of the core
//! for each batch of receivers.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

use super::{batch::BATCH, ready::ReadyQueue, write::Writer};
use crate::{engine::Engine, forward::PeerKey};

/// The writers of one thread.
#[derive(Default)]
pub(crate) struct Writers {
    ready: Arc<ReadyQueue>,
    all: Mutex<FxHashMap<PeerKey, Writer>>,
}

impl Writers {
    /// What gives this connection's writer a turn.
    pub(super) fn waker(&self, peer: PeerKey) -> Waker {
        self.ready.waker(peer)
    }

    pub(super) fn add(&self, peer: PeerKey, writer: Writer) {
        self.lock().insert(peer, writer);
    }

    pub(super) fn remove(&self, peer: PeerKey) {
        self.lock().remove(&peer);
    }

    /// Never returns.
    pub(super) async fn run(self: Arc<Self>, engine: Arc<Engine>) {
        let mut peers = Vec::new();
        poll_fn(|cx| {
            self.pass(&engine, &mut peers, cx);
            Poll::Pending
        })
        .await
    }

    /// Serves one batch of connections. Their drivers run before the next batch, while their state is in the CPU's cache.
    fn pass(&self, engine: &Engine, peers: &mut Vec<PeerKey>, cx: &Context<'_>) {
        let mut all = self.lock();
        // Under the core's lock all receivers of a frame are in the queue.
        let (now, has_more) = engine.with_core(|core, now| {
            let has_more = self.ready.take(BATCH, peers, cx.waker());
            for peer in peers.iter() {
                if let Some(writer) = all.get_mut(peer) {
                    writer.take(core, now);
                }
            }
            (now, has_more)
        });
        for peer in peers.drain(..) {
            // The end of a connection is handled by its own task.
            if all
                .get_mut(&peer)
                .is_some_and(|writer| writer.write(now).is_err())
            {
                all.remove(&peer);
            }
        }
        if has_more {
            cx.waker().wake_by_ref();
        }
    }

    fn lock(&self) -> MutexGuard<'_, FxHashMap<PeerKey, Writer>> {
        self.all.lock()
    }
}
