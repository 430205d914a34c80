//! One member: connects to one edge after another until the end of the run.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{SinkExt, StreamExt};
use longspan_lab::history::{Event, EventKind};
use longspan_proto::time::Time;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_tungstenite::tungstenite::Message;

use super::session::{Action, MemberSession};
use crate::member_socket::{Socket, connect};

/// Time limit for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for the `welcome`: twice as long as an edge waits for a room.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(6);
/// A connection without any message for this long, in spite of pings, is given up.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
const PING_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before refused messages are sent again.
const RESEND_DELAY: Duration = Duration::from_millis(200);
/// Mean delay between two connections.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// One of this many reconnects is by a member without any state.
const RECONNECTS_PER_RESET: u32 = 12;
/// A member reconnects after one of this many answers that the room is unavailable.
const REFUSALS_PER_RECONNECT: u32 = 2;

/// The phases of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
pub enum Phase {
    Publishing,
    /// Nothing new is published.
    Quiet,
    End,
}

/// Shared by all members.
pub struct Shared {
    pub began: Instant,
    /// The WebSocket URL of each edge.
    pub edges: Vec<String>,
    /// Mean time between two messages of a member.
    pub every: Duration,
    pub history: Mutex<Vec<Event>>,
    /// The highest sequence number that was acked to any member.
    pub acked: AtomicU64,
    /// By member.
    pub progress: Vec<Progress>,
}

/// The progress of one member.
#[derive(Default)]
pub struct Progress {
    /// Sequence number of its newest message; `NOT_SETTLED` while it is not joined or waits for an answer.
    seq: AtomicU64,
    pub connections: AtomicU64,
    pub expired: AtomicU64,
    pub log_changes: AtomicU64,
}

impl Shared {
    pub fn now(&self) -> Time {
        Time::from_micros(self.began.elapsed().as_micros() as u64)
    }

    fn record(&self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        for event in &events {
            if let EventKind::Acked { seq, .. } = event.what {
                self.acked.fetch_max(seq, Ordering::Relaxed);
            }
        }
        let mut history = self.history.lock();
        history.extend(events);
    }

    /// Whether all members are joined, have no unanswered messages and have received everything that was acked.
    pub fn is_settled(&self) -> bool {
        let acked = self.acked.load(Ordering::Relaxed);
        let has = |member: &Progress| match member.seq.load(Ordering::Relaxed) {
            NOT_SETTLED => false,
            seq => seq >= acked,
        };
        self.progress.iter().all(has)
    }

    /// How many members have joined at least once.
    pub fn joined(&self) -> usize {
        let is_in = |member: &&Progress| member.connections.load(Ordering::Relaxed) > 0;
        self.progress.iter().filter(is_in).count()
    }
}

const NOT_SETTLED: u64 = u64::MAX;

/// Runs a member until the end. It connects to the edge `first` at first.
pub async fn run(
    shared: Arc<Shared>,
    id: u32,
    first: usize,
    seed: u64,
    mut phase: watch::Receiver<Phase>,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let session = MemberSession::new(id, &mut rng);
    let mut member = Member {
        index: id as usize,
        shared,
        session,
        rng,
        edge: first,
        due: Instant::now(),
        resend_at: None,
    };
    member.report_progress(false);
    while *phase.borrow() < Phase::End {
        let connected = timeout(CONNECT_TIMEOUT, connect(&member.shared.edges[member.edge])).await;
        if let Ok(Ok(socket)) = connected {
            // Whatever the reason for the end, it tries the next edge.
            let _ = member.use_connection(socket, &mut phase).await;
        }
        let now = *phase.borrow();
        if now < Phase::End {
            member.report_progress(false);
            member.switch_edge(now);
            sleep(RECONNECT_DELAY.mul_f64(member.rng.random_range(0.5..2.0))).await;
        }
    }
    let now = member.shared.now();
    member.session.end(now);
    member.record_events();
}

struct Member {
    shared: Arc<Shared>,
    /// Its index in `Shared::progress`.
    index: usize,
    session: MemberSession,
    rng: ChaCha8Rng,
    edge: usize,
    /// When it publishes its next message.
    due: Instant,
    /// When it sends refused messages again.
    resend_at: Option<Instant>,
}

/// The connection has ended.
struct Disconnected;

impl Member {
    /// Chooses another edge for the next connection, and sometimes drops all state.
    fn switch_edge(&mut self, phase: Phase) {
        let edges = self.shared.edges.len();
        self.edge = (self.edge + self.rng.random_range(1..edges.max(2))) % edges;
        // In the end all members must have received everything, so none drops its state.
        if phase == Phase::Publishing && self.rng.random_ratio(1, RECONNECTS_PER_RESET) {
            let now = self.shared.now();
            self.session.reset(now, &mut self.rng);
            self.record_events();
        }
    }

    fn record_events(&mut self) {
        let events = self.session.take_events();
        self.shared.record(events);
    }

    fn report_progress(&self, connected: bool) {
        let progress = &self.shared.progress[self.index];
        let settled = connected && self.session.joined() && !self.session.has_unanswered();
        let seq = if settled {
            self.session.seq()
        } else {
            NOT_SETTLED
        };
        progress.seq.store(seq, Ordering::Relaxed);
        progress
            .expired
            .store(self.session.expired, Ordering::Relaxed);
        progress
            .log_changes
            .store(self.session.log_changes, Ordering::Relaxed);
    }

    /// Uses a connection until it fails, the edge asks the member to leave, or the run ends.
    async fn use_connection(
        &mut self,
        mut socket: Socket,
        phase: &mut watch::Receiver<Phase>,
    ) -> Result<(), Disconnected> {
        let began = Instant::now();
        let hello = self.session.hello(self.shared.now());
        send(&mut socket, hello).await?;
        let (mut last_received, mut last_ping) = (began, began);
        let now = phase.clone();
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                message = socket.next() => {
                    last_received = Instant::now();
                    match message {
                        Some(Ok(Message::Text(text))) => self.receive(&mut socket, &text).await?,
                        Some(Ok(Message::Close(_)) | Err(_)) | None => return Err(Disconnected),
                        Some(Ok(_)) => {}
                    }
                }
                _ = ticks.tick() => {
                    let late = !self.session.joined() && began.elapsed() > WELCOME_TIMEOUT;
                    if last_received.elapsed() > SILENCE_TIMEOUT || late {
                        return Err(Disconnected);
                    }
                    if last_ping.elapsed() > PING_INTERVAL {
                        last_ping = Instant::now();
                        send(&mut socket, r#"{"t":"ping"}"#.to_owned()).await?;
                    }
                    let phase = *now.borrow();
                    self.publish(&mut socket, phase).await?;
                }
                () = ended(phase) => return Ok(()),
            }
            self.report_progress(true);
        }
    }

    async fn receive(&mut self, socket: &mut Socket, text: &str) -> Result<(), Disconnected> {
        let message: Value = serde_json::from_str(text).map_err(|_| Disconnected)?;
        let first = !self.session.joined();
        let next = self
            .session
            .receive(self.shared.now(), &message, &mut self.rng);
        self.record_events();
        if first && self.session.joined() {
            let progress = &self.shared.progress[self.index];
            progress.connections.fetch_add(1, Ordering::Relaxed);
        }
        match next {
            Action::Nothing => {}
            Action::ResendNow => self.resend_at = Some(Instant::now()),
            Action::ResendLater
                if message["error"] == "unavailable"
                    && self.rng.random_ratio(1, REFUSALS_PER_RECONNECT) =>
            {
                return Err(Disconnected);
            }
            Action::ResendLater => {
                self.resend_at.get_or_insert(Instant::now() + RESEND_DELAY);
            }
            Action::Reconnect => return Err(Disconnected),
        }
        self.resend(socket).await
    }

    async fn resend(&mut self, socket: &mut Socket) -> Result<(), Disconnected> {
        if self.resend_at.is_some_and(|at| at <= Instant::now()) {
            self.resend_at = None;
            let messages: Vec<String> = self.session.unanswered().cloned().collect();
            for text in messages {
                send(socket, text).await?;
            }
        }
        Ok(())
    }

    async fn publish(&mut self, socket: &mut Socket, phase: Phase) -> Result<(), Disconnected> {
        self.resend(socket).await?;
        if phase != Phase::Publishing || self.due > Instant::now() {
            return Ok(());
        }
        self.due = Instant::now() + self.shared.every.mul_f64(self.rng.random_range(0.5..1.5));
        let now = self.shared.now();
        if let Some(text) = self.session.publish(now, &mut self.rng) {
            // Recorded before it is sent: no member may receive it earlier.
            self.record_events();
            send(socket, text).await?;
        }
        Ok(())
    }
}

async fn ended(phase: &mut watch::Receiver<Phase>) {
    // The sender lives until the end of the run, so this cannot fail.
    let _ = phase.wait_for(|phase| *phase == Phase::End).await;
}

async fn send(socket: &mut Socket, text: String) -> Result<(), Disconnected> {
    let sent = timeout(SILENCE_TIMEOUT, socket.send(Message::text(text))).await;
    sent.map_err(|_| Disconnected)?.map_err(|_| Disconnected)
}
