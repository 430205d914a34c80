//! A connected neighbour: subscriptions in both directions, and what waits to be sent to it.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use longspan_proto::{
    ids::{Net, NodeId},
    time::Time,
    wire::{LinkStatus, Priority, Role},
};
use longspan_topology::link::LinkState;

use super::{FailoverCause, Numbered, PeerKey, StreamKey, load::Load, receiver, track};

/// How many entries a queue may hold beyond two for each receiver before those of removed receivers are deleted.
const SWEEP_SLACK: usize = 64;

/// An incoming stream with a group.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) track: track::Key,
    /// Our subscription that it belongs to.
    pub(super) sub: u64,
    pub(super) group: u64,
    /// The number of its next frame.
    pub(super) next: u64,
}

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) role: Role,
    pub(super) net: Net,
    /// The net's other transport is in use.
    pub(super) is_standby: bool,
    /// Of a lane: the link's first connection.
    pub(super) primary: Option<PeerKey>,
    /// Of a link's first connection: the others.
    pub(super) lanes: Vec<PeerKey>,
    /// The direction from the peer, as it has reported it.
    pub(super) incoming_status: LinkStatus,
    pub(super) rtt: Option<Duration>,
    /// The link's state, by its prober.
    pub(super) life: LinkState,
    /// Why tracks leave it, and since when.
    pub(super) failover_cause: Option<(FailoverCause, Time)>,
    /// What the link costs more than the route table knows, in µs.
    pub(super) extra_us: u64,
    pub(super) load: Load,
    /// It announced that it will close (GOAWAY).
    pub(super) leaving: bool,
    /// The number of our next subscription to it; all lower ones were used.
    pub(super) next_sub: u64,
    /// Our subscriptions to it. Ordered maps, so that a simulated run can be repeated exactly.
    pub(super) asked: BTreeMap<u64, track::Key>,
    /// Its subscriptions to us.
    pub(super) serving: BTreeMap<u64, receiver::Key>,
    pub(super) incoming: Numbered<StreamKey, Incoming>,
    next_stream: u64,
    /// Streams to reset before anything else is sent.
    pub(super) resets: VecDeque<StreamKey>,
    /// Receivers with something to send, by the priority of their next frame; each at most once in
    /// each queue (its `present` bits).
    queues: [VecDeque<receiver::Key>; 4],
    /// `Ready` was output, and the queues were not found empty since.
    pub(super) ready_signalled: bool,
    /// Frames that were added to its [batch](super::batching) since the last one was due.
    pub(super) batched: u32,
}

impl Peer {
    pub(super) fn new(node: NodeId, role: Role, net: Net, is_standby: bool) -> Peer {
        Peer {
            node,
            role,
            net,
            is_standby,
            primary: None,
            lanes: Vec::new(),
            incoming_status: LinkStatus::default(),
            rtt: None,
            life: LinkState::Up,
            failover_cause: None,
            extra_us: 0,
            load: Load::default(),
            leaving: false,
            next_sub: 0,
            asked: BTreeMap::new(),
            serving: BTreeMap::new(),
            incoming: Numbered::default(),
            next_stream: 0,
            resets: VecDeque::new(),
            queues: Default::default(),
            ready_signalled: false,
            batched: 0,
        }
    }

    /// Whether new tracks avoid it and present ones leave it.
    pub(super) fn avoided(&self) -> bool {
        self.is_failing() || self.is_standby
    }

    /// Whether it is suspected, down, or will close.
    pub(super) fn is_failing(&self) -> bool {
        self.life != LinkState::Up || self.leaving
    }

    pub(super) fn open_stream(&mut self) -> StreamKey {
        let key = StreamKey(self.next_stream);
        self.next_stream += 1;
        key
    }

    /// Queues a receiver.
    pub(super) fn enqueue(
        &mut self,
        key: receiver::Key,
        queued: &mut receiver::Queued,
        class: Priority,
    ) {
        if queued.enter(class) {
            self.queues[class as usize].push_back(key);
        }
    }

    /// There is something to send: whether `Ready` has to be output.
    pub(super) fn signal(&mut self) -> bool {
        !std::mem::replace(&mut self.ready_signalled, true)
    }

    /// Removes the next receiver to serve down to the priority `lowest`, with the priority of its queue.
    pub(super) fn dequeue(&mut self, lowest: Priority) -> Option<(receiver::Key, Priority)> {
        const CLASSES: [Priority; 4] = [
            Priority::Realtime,
            Priority::State,
            Priority::VideoKey,
            Priority::VideoDelta,
        ];
        CLASSES
            .into_iter()
            .take_while(|class| *class <= lowest)
            .find_map(|class| Some((self.queues[class as usize].pop_front()?, class)))
    }

    /// Entries in all queues.
    #[cfg(test)]
    pub(super) fn queued(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum()
    }

    /// Deletes the entries of removed receivers once there are many: a peer that subscribes and unsubscribes
    /// without reading anything must not make the queues grow.
    pub(super) fn sweep(&mut self, alive: impl Fn(receiver::Key) -> bool) {
        let bound = 2 * self.serving.len() + SWEEP_SLACK;
        for queue in &mut self.queues {
            if queue.len() > bound {
                queue.retain(|key| alive(*key));
            }
        }
    }
}
