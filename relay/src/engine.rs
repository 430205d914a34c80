//! Runs the forwarding core of a node: behind a lock, with a timer, and with a destination for each of its outputs.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Waker,
    time::{Duration, Instant},
};

use longspan_proto::{
    ids::{Position, TrackId},
    time::Time,
    wire::{EndReason, Message, Priority, fragment::Fragment},
};
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, watch};

use crate::{
    forward::{Forwarder, Input, LocalEvent, LocalKey, Output, PeerKey, StreamKey},
    inbox::Inbox,
    quic::repairing::Repairing,
    repair::Repair,
};

/// The monotonic clock of this process. It starts at zero, or at an offset in tests.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    base: Instant,
    ahead: Duration,
}

impl Clock {
    pub(crate) fn new(ahead: Duration) -> Clock {
        Clock {
            base: Instant::now(),
            ahead,
        }
    }

    /// Since its start.
    pub fn now(&self) -> Time {
        Time::from_micros((self.base.elapsed() + self.ahead).as_micros() as u64)
    }

    /// The same time for tokio's timers.
    pub fn instant(&self, at: Time) -> tokio::time::Instant {
        (self.base + Duration::from_micros(at.as_micros()).saturating_sub(self.ahead)).into()
    }
}

/// Control messages that wait for one connection. A neighbour with more of them has stopped reading and is
/// disconnected. It subscribes again over a new connection, so nothing is lost.
pub(crate) const CONTROL_QUEUE: usize = 32_768;

/// The destinations of the core's outputs for one connection.
pub(crate) struct PeerOutputs {
    /// To the task that writes the control stream.
    pub control: mpsc::Sender<Message>,
    /// Wakes the task that writes groups.
    pub ready: Waker,
    /// Takes fragments ahead of their frames.
    pub repair: Arc<Repairing>,
    /// Closes the connection; with the reason.
    pub kick: mpsc::Sender<String>,
    /// Streams of groups that are being read. Notified when the rest is not wanted.
    pub reading: HashMap<StreamKey, Arc<Notify>>,
}

struct State {
    core: Forwarder,
    peers: FxHashMap<PeerKey, PeerOutputs>,
    locals: HashMap<LocalKey, Arc<Inbox>>,
    /// Whether a track of this node's own has subscribers.
    demand: HashMap<TrackId, watch::Sender<bool>>,
}

/// The forwarding core and its destinations.
pub(crate) struct Engine {
    clock: Clock,
    state: Mutex<State>,
    /// Notified when the core's next timeout is earlier than before.
    timer: Notify,
    last_id: AtomicU64,
}

impl Engine {
    pub fn new(core: Forwarder, clock: Clock) -> Arc<Engine> {
        Arc::new(Engine {
            clock,
            state: Mutex::new(State {
                core,
                peers: FxHashMap::default(),
                locals: HashMap::new(),
                demand: HashMap::new(),
            }),
            timer: Notify::new(),
            last_id: AtomicU64::new(1),
        })
    }

    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// A number that was not returned before.
    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic inside the core is a bug. The other tasks of the node go on with its state, which serves users
        // better than a crash.
        self.state.lock()
    }

    /// Runs `f` on the core, then delivers all outputs.
    fn with<R>(&self, f: impl FnOnce(&mut State, Time) -> R) -> R {
        let mut state = self.lock();
        let before = state.core.poll_timeout();
        let result = f(&mut state, self.clock.now());
        state.drain();
        let after = state.core.poll_timeout();
        drop(state);
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            self.timer.notify_one();
        }
        result
    }

    pub fn handle(&self, input: Input) {
        self.with(|state, now| state.core.handle(now, input));
    }

    /// Passes several inputs under one lock.
    pub fn handle_all(&self, inputs: impl IntoIterator<Item = Input>) {
        self.with(|state, now| {
            for input in inputs {
                state.core.handle(now, input);
            }
        });
    }

    pub fn peer_up(&self, peer: PeerKey, outputs: PeerOutputs, input: Input) {
        self.with(|state, now| {
            state.peers.insert(peer, outputs);
            state.core.handle(now, input);
        });
    }

    pub fn peer_down(&self, peer: PeerKey) {
        self.with(|state, now| {
            state.core.handle(now, Input::PeerDown { peer });
            state.peers.remove(&peer);
        });
    }

    /// The stream of a group was opened. The returned signal means that the rest is not wanted.
    pub fn group_opened(&self, peer: PeerKey, stream: StreamKey, input: Input) -> Arc<Notify> {
        let stop = Arc::new(Notify::new());
        self.with(|state, now| {
            if let Some(outputs) = state.peers.get_mut(&peer) {
                outputs.reading.insert(stream, stop.clone());
                state.core.handle(now, input);
            }
        });
        stop
    }

    /// The stream of a group ended.
    pub fn group_closed(&self, peer: PeerKey, stream: StreamKey, input: Option<Input>) {
        self.with(|state, now| {
            let Some(outputs) = state.peers.get_mut(&peer) else {
                return;
            };
            outputs.reading.remove(&stream);
            if let Some(input) = input {
                state.core.handle(now, input);
            }
        });
    }

    /// Passes on what has come in datagrams: `inputs` to the core, and `fragments`, each with its age in µs, to the
    /// peers and local subscribers that still wait for their frames.
    pub fn fragments_arrived(
        &self,
        from: PeerKey,
        inputs: Vec<Input>,
        fragments: &[(u64, Fragment)],
    ) {
        self.with(|state, now| {
            for input in inputs {
                state.core.handle(now, input);
            }
            for of_frame in fragments.chunk_by(|(_, a), (_, b)| (a.id, a.frame) == (b.id, b.frame))
            {
                let first = &of_frame[0].1;
                let is_audio = first.piece.priority == Priority::Realtime;
                for (peer, delivery) in state.core.waiting_for(from, first.id, first.frame) {
                    let send = |repair: &mut Repair| {
                        for (age_us, fragment) in of_frame {
                            repair.send_ahead(now, fragment, *age_us, &delivery);
                        }
                    };
                    if let Some(outputs) = state.peers.get(&peer)
                        && outputs.repair.offer(is_audio, send).is_some()
                    {
                        outputs.repair.outgoing.notify_one();
                    }
                }
                if is_audio && first.count == 1 {
                    let waiting = state.core.locals_waiting_for(from, first.id, first.frame);
                    for inbox in waiting.iter().filter_map(|local| state.locals.get(local)) {
                        let (group, frame) = (first.id.group, first.frame);
                        inbox.push_ahead(Position { group, frame }, &first.piece);
                    }
                }
            }
        });
    }

    /// Runs `f` on the core with the present time, under one lock.
    pub fn with_core<R>(&self, f: impl FnOnce(&mut Forwarder, Time) -> R) -> R {
        self.with(|state, now| f(&mut state.core, now))
    }

    /// Makes this node the origin of a track. The returned watch tells whether the track has subscribers.
    pub fn publish(&self, track: TrackId) -> watch::Receiver<bool> {
        self.with(|state, now| {
            let (sender, receiver) = watch::channel(false);
            state.demand.insert(track.clone(), sender);
            state.core.handle(now, Input::Publish { track });
            receiver
        })
    }

    /// Ends a track of this node's own.
    pub fn unpublish(&self, track: TrackId) {
        self.with(|state, now| {
            state.demand.remove(&track);
            state.core.handle(now, Input::Unpublish { track });
        });
    }

    pub fn subscribe(&self, local: LocalKey, inbox: Arc<Inbox>, input: Input) {
        self.with(|state, now| {
            state.locals.insert(local, inbox);
            state.core.handle(now, input);
        });
    }

    pub fn unsubscribe(&self, local: LocalKey) {
        self.with(|state, now| {
            state.locals.remove(&local);
            state.core.handle(now, Input::Unsubscribe { local });
        });
    }

    /// Reads the core's state.
    pub fn view<R>(&self, f: impl FnOnce(&Forwarder) -> R) -> R {
        f(&self.lock().core)
    }

    /// Sends a message that does not come from the core on a peer's control stream.
    pub fn send(&self, peer: PeerKey, message: Message) {
        if let Some(outputs) = self.lock().peers.get(&peer) {
            outputs.send(message);
        }
    }

    /// Ends all subscriptions of this node.
    pub fn end_locals(&self, message: &str) {
        for inbox in self.lock().locals.values() {
            inbox.push(LocalEvent::End {
                reason: EndReason::Unreachable,
                message: message.to_owned(),
            });
        }
    }

    /// Runs the core's timers. Never returns.
    pub async fn run_timers(&self) {
        loop {
            let due = self.lock().core.poll_timeout();
            let earlier = self.timer.notified();
            match due {
                None => earlier.await,
                Some(due) => {
                    tokio::select! {
                        () = earlier => {}
                        () = tokio::time::sleep_until(self.clock.instant(due)) => {
                            self.with(|state, now| state.core.handle_timeout(now));
                        }
                    }
                }
            }
        }
    }
}

impl State {
    fn drain(&mut self) {
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Control { peer, message } => {
                    if let Some(outputs) = self.peers.get(&peer) {
                        outputs.send(message);
                    }
                }
                Output::Ready { peer } => {
                    if let Some(outputs) = self.peers.get(&peer) {
                        outputs.ready.wake_by_ref();
                    }
                }
                Output::Stop { peer, stream } => {
                    if let Some(stop) = self
                        .peers
                        .get_mut(&peer)
                        .and_then(|outputs| outputs.reading.remove(&stream))
                    {
                        stop.notify_one();
                    }
                }
                Output::Disconnect { peer, reason } => {
                    if let Some(outputs) = self.peers.get(&peer) {
                        outputs.close(reason);
                    }
                }
                Output::Healed {
                    failover_cause: trouble,
                    took,
                } => {
                    metrics::counter!("longspan_failovers_total", "cause" => trouble.as_str())
                        .increment(1);
                    metrics::histogram!("longspan_failover_recover_seconds").record(took);
                }
                Output::Demand { track, subscribed } => {
                    if let Some(demand) = self.demand.get(&track) {
                        demand.send_replace(subscribed);
                    }
                }
                Output::Local { local, event } => {
                    if let Some(inbox) = self.locals.get(&local) {
                        inbox.push(event);
                    }
                }
            }
        }
    }
}

impl PeerOutputs {
    fn send(&self, message: Message) {
        match self.control.try_send(message) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.close(format!(
                    "the peer is not reading: {CONTROL_QUEUE} control messages are queued"
                ));
            }
            // The connection is gone, which its own task handles.
            Err(mpsc::error::TrySendError::Closed(_)) => {}
        }
    }

    fn close(&self, reason: String) {
        // Only the first reason counts.
        let _ = self.kick.try_send(reason);
    }
}
