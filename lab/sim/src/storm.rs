//! Thousands of nodes reconnect after their leader has died, to a controller with a budget of CPU time.
//!
//! The product's [`Admission`], [`Pace`], [`Rotation`] and timeouts decide. The controller is a model: one queue of work, in which
//! each message has a cost and is handled even if its node has given up.

use std::time::Duration;

use longspan_core::{Limits, admission::Admission};
use longspan_proto::{ids::NodeId, pace::Pace, time::Time, wire::Role};
use longspan_relay::{
    control::rotation::{
        CONNECT_TIMEOUT, PING_INTERVAL, PING_TIMEOUT, Rotation, WELCOME_TIMEOUT,
        heartbeat_interval, retry_pause,
    },
    probe::monitor::REPORT_INTERVAL,
};

use crate::{Rng, queue::Queue};

/// The CPU time of a controller for each kind of work, rounded up from profiles of `longspan-bench control`.
const HANDSHAKE: Duration = Duration::from_micros(800);
const REFUSAL: Duration = Duration::from_micros(200);
const JOIN: Duration = Duration::from_micros(1_000);
const ROOM: Duration = Duration::from_micros(40);
const MESSAGE: Duration = Duration::from_micros(100);
const RELAY_REPORT: Duration = Duration::from_micros(400);

/// The work in a queue with which the controller is behind.
const BACKLOG: Duration = Duration::from_millis(200);

/// When the standby is elected, and when it has read the store.
const ELECTED: Duration = Duration::from_millis(3_500);
const READY: Duration = Duration::from_secs(8);
/// A storm that lasts longer never ends.
const LONGEST: Duration = Duration::from_secs(300);

/// A backbone, and its standby controller.
#[derive(Debug, Clone, Copy)]
pub struct Storm {
    /// The seed of all randomness.
    pub seed: u64,
    /// The number of relays.
    pub relays: usize,
    /// The number of edges.
    pub edges: usize,
    /// The rooms that each edge serves.
    pub rooms_per_edge: u32,
    /// The CPU time that the controller gets, in percent of a core.
    pub cpu_percent: u32,
    /// False: it admits all nodes at once, and sets no pace.
    pub is_paced: bool,
}

/// What became of a storm. Times count from the leader's death.
#[derive(Debug, Default, PartialEq)]
pub struct Outcome {
    /// When the last relay had its first session; none: some never had.
    pub relays_back: Option<Duration>,
    /// When all nodes had a session at once; none: never.
    pub all_back: Option<Duration>,
    /// TLS handshakes that the controller has made.
    pub handshakes: usize,
    /// Attempts and sessions that ended with a timeout.
    pub timeouts: usize,
    /// Nodes whose lease expired before they or their relay were back.
    pub expired_leases: usize,
}

#[derive(Clone, Copy)]
enum Step {
    Connect,
    Handshake,
    Ask,
    NameRooms,
    Joined,
    Ping,
    Report,
    Heartbeat,
    TimedOut,
}

struct Node {
    id: NodeId,
    role: Role,
    rtt: Duration,
    pace: Pace,
    rotation: Rotation<()>,
    /// Counts its connections. Steps of an earlier one are void.
    connection: u32,
    has_session: bool,
    first_session: Option<Duration>,
}

struct Run {
    storm: Storm,
    rng: Rng,
    now: Time,
    steps: Queue<(usize, u32, Step)>,
    nodes: Vec<Node>,
    sessions: usize,
    admission: Admission,
    busy_until: Time,
    outcome: Outcome,
}

/// Plays a storm until all nodes are back.
pub fn run(storm: Storm) -> Outcome {
    let mut run = Run::new(storm);
    while let Some((now, (node, connection, step))) = run.steps.pop(Time::ZERO + LONGEST) {
        run.now = now;
        if connection == run.nodes[node].connection {
            run.step(node, step);
        }
        if run.sessions == run.nodes.len() {
            run.outcome.all_back = Some(run.elapsed());
            break;
        }
    }
    // The new leader renews each lease once. After that, a relay's reports keep those of its edges.
    let expiry = ELECTED + Limits::default().lease_ttl;
    let is_late = |node: usize| run.nodes[node].first_session.is_none_or(|at| at > expiry);
    let expired =
        (0..run.nodes.len()).filter(|node| is_late(*node) && is_late(node % storm.relays));
    let relays = run.nodes[..storm.relays].iter().map(|it| it.first_session);
    Outcome {
        expired_leases: expired.count(),
        relays_back: relays
            .collect::<Option<Vec<_>>>()
            .and_then(|all| all.into_iter().max()),
        ..run.outcome
    }
}

impl Run {
    fn new(storm: Storm) -> Run {
        let (mut rng, count) = (Rng::new(storm.seed), storm.relays + storm.edges);
        let node = |n| {
            let role = if n < storm.relays {
                Role::Relay
            } else {
                Role::Edge
            };
            Node {
                id: NodeId::new(&format!("node-{n}")).expect("a name"),
                role,
                rtt: Duration::from_millis(1 + rng.below(300)),
                pace: Pace::of(role, storm.relays, if storm.is_paced { count } else { 0 }),
                rotation: Rotation::default(),
                connection: 0,
                has_session: false,
                first_session: None,
            }
        };
        let mut run = Run {
            nodes: (0..count).map(node).collect(),
            storm,
            rng,
            now: Time::ZERO,
            steps: Queue::new(),
            sessions: 0,
            admission: Admission::new(storm.cpu_percent.div_ceil(100) as usize),
            busy_until: Time::ZERO,
            outcome: Outcome::default(),
        };
        (0..count).for_each(|node| run.end(node, None));
        run
    }

    fn elapsed(&self) -> Duration {
        self.now.saturating_since(Time::ZERO)
    }

    fn after(&mut self, wait: Duration, node: usize, step: Step) {
        let connection = self.nodes[node].connection;
        self.steps.push(self.now + wait, (node, connection, step));
    }

    /// Queues work at the controller. Returns how long the node waits for the answer.
    fn work(&mut self, node: usize, cost: Duration) -> Duration {
        self.busy_until = self.busy_until.max(self.now) + cost * 100 / self.storm.cpu_percent;
        self.busy_until.saturating_since(self.now) + self.nodes[node].rtt
    }

    /// The same for a request. The next step follows its answer after a pause, unless the node gives up.
    fn request(
        &mut self,
        node: usize,
        (cost, timeout): (Duration, Duration),
        (pause, next): (Duration, Step),
    ) {
        let (waited, timeout) = (
            self.work(node, cost),
            self.nodes[node].pace.timeout(timeout),
        );
        match waited <= timeout {
            true => self.after(waited + pause, node, next),
            false => self.after(timeout, node, Step::TimedOut),
        }
    }

    /// Ends a connection. `leader`: the controller named one.
    fn end(&mut self, node: usize, leader: Option<()>) {
        let (state, random) = (&mut self.nodes[node], self.rng.any());
        let had_session = std::mem::take(&mut state.has_session);
        self.sessions -= usize::from(had_session);
        state.connection += 1;
        let pause = state
            .rotation
            .ended(had_session, leader, state.pace, random)
            + state.rtt;
        self.after(pause, node, Step::Connect);
    }

    fn step(&mut self, node: usize, step: Step) {
        let Node { role, pace, .. } = self.nodes[node];
        let is_relay = role == Role::Relay;
        match step {
            Step::Connect => {
                let rotation = &mut self.nodes[node].rotation;
                // The dead leader is the first of two on the list.
                match rotation.take_leader().is_some() || rotation.next_listed().is_multiple_of(2) {
                    true => self.end(node, None),
                    false => self.after(self.nodes[node].rtt, node, Step::Handshake),
                }
            }
            Step::Handshake => {
                self.outcome.handshakes += 1;
                self.request(
                    node,
                    (HANDSHAKE, CONNECT_TIMEOUT),
                    (Duration::ZERO, Step::Ask),
                );
            }
            Step::Ask => self.ask(node),
            Step::NameRooms => {
                let rooms = if is_relay {
                    0
                } else {
                    self.storm.rooms_per_edge
                };
                let waited = self.work(node, ROOM * rooms + MESSAGE) - self.nodes[node].rtt;
                self.after(waited, node, Step::Joined);
                for step in [Step::Ping, Step::Report, Step::Heartbeat] {
                    self.after(Duration::ZERO, node, step);
                }
            }
            Step::Joined => {
                let (elapsed, state) = (self.elapsed(), &mut self.nodes[node]);
                self.admission.end(&state.id);
                state.first_session.get_or_insert(elapsed);
                state.has_session = true;
                self.sessions += 1;
            }
            Step::Ping => self.request(
                node,
                (MESSAGE, PING_TIMEOUT),
                (pace.interval(PING_INTERVAL), step),
            ),
            Step::Report => {
                // Links and status.
                self.work(
                    node,
                    MESSAGE + if is_relay { RELAY_REPORT } else { MESSAGE },
                );
                self.after(pace.interval(REPORT_INTERVAL), node, step);
            }
            Step::Heartbeat => {
                // With the renewal of its lease, whose TTL is that of the backbone's size when the node first joined.
                self.work(node, 2 * MESSAGE);
                let size = if self.storm.is_paced { node } else { 0 };
                let ttl = Limits::default().lease_ttl_of(role, size);
                self.after(heartbeat_interval(ttl), node, step);
            }
            Step::TimedOut => {
                self.outcome.timeouts += 1;
                self.end(node, None);
            }
        }
    }

    fn ask(&mut self, node: usize) {
        let Node { id, role, .. } = &self.nodes[node];
        let admitted = match (self.elapsed(), self.storm.is_paced) {
            (at, is_paced) if at < ELECTED || (at < READY && !is_paced) => {
                self.work(node, REFUSAL);
                return self.end(node, Some(()));
            }
            (at, _) if at < READY => Err(Duration::from_secs(1)),
            (_, true) => {
                self.admission
                    .begin(self.now, id, *role, self.busy_until > self.now + BACKLOG)
            }
            (_, false) => Ok(()),
        };
        let (cost, next) = match admitted {
            Ok(()) => (JOIN, (Duration::ZERO, Step::NameRooms)),
            Err(told) => (REFUSAL, (retry_pause(told, self.rng.any()), Step::Ask)),
        };
        self.request(node, (cost, WELCOME_TIMEOUT), next);
    }
}
