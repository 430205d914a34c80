//! Controllers: the real [`State`]. Its driver (`controller/src/driver`: the election, one term of leading) is replaced.

mod election;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use longspan_core::{
    Limits,
    state::{
        self, CallId, Granted, Input, Join, NodeMessage, Now, Output, OverrideAction,
        OverrideRequest, RequestId, State, StoreCall, StoreReply,
        key::{Key, READ_TO_LEAD, Target},
        plan::Collections,
        query, resource,
    },
};
use longspan_proto::{
    control::{RoomAction, to_node},
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
};
use longspan_relay::control::rotation::{PING_INTERVAL, PING_TIMEOUT};
use longspan_store::{Error, LeaseId, ROOT, Revision, Snapshot, embedded::engine::Engine};

use crate::{
    Layout, Rng,
    hub::Requester,
    world::{self, Setup, Tables, World},
};

/// How often a controller that does not lead checks whether anybody does. The real one watches the store's key.
const CAMPAIGN_EVERY: Duration = Duration::from_millis(300);
/// The wall clock at the start of the world: 2026-01-01.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// A message between a node and a controller.
pub(crate) enum ControlMessage {
    FromNode {
        node: usize,
        controller: usize,
        conn: u64,
        message: FromNode,
    },
    ToNode {
        node: usize,
        conn: u64,
        message: ToNode,
    },
}

pub(crate) enum FromNode {
    /// With a random lease for a new session.
    Join(Box<Join>, LeaseId),
    Message(Box<NodeMessage>),
    Claim(Requester, state::Claim),
    Release {
        session: LeaseId,
        room: RoomName,
        stream: Stream,
        generation: Generation,
    },
    /// A delivery with its number.
    Actions(u64, Vec<RoomAction>),
    /// The answer to the query with this number.
    Confirmed(u64),
    /// The connection broke.
    Left,
}

pub(crate) enum ToNode {
    Message(Box<to_node::Message>),
    Claimed(Requester, Result<Granted, state::ClaimError>),
    /// A delivery is recorded, and these edges are unreached; none: it has failed.
    Recorded(u64, Option<BTreeSet<usize>>),
    /// The controller closed the session, or does not lead: then with the leader, if it knows it.
    Broken(Option<usize>),
}

/// An event of the control plane. The second number is the controller's boot.
pub(crate) enum Event {
    Campaign(usize, u64),
    Renew(usize, u64),
    Recover(usize, u64),
    Wake(usize, u64),
    /// A call arrives at the store, with the term in which it was made.
    Call(usize, u64, CallId, StoreCall),
    /// Its answer arrives.
    Called(usize, u64, CallId, Result<StoreReply, Error>),
    Changes(usize, u64),
    PingTimeout(usize, u64),
    Expire,
    Claim(usize),
    /// The controllers may have lost a stream of this generation.
    ClaimLost(usize, Generation),
    WelcomeTimeout(usize, u64),
}

pub(crate) struct Controller {
    pub id: NodeId,
    /// The delay to each node.
    pub one_way: Vec<Duration>,
    pub up: bool,
    pub stopped: bool,
    deferred: Vec<world::Event>,
    pub boot: u64,
    state: Option<State>,
    /// Incremented each time it begins, resumes or ceases to lead.
    term: u64,
    recovering: bool,
    lease: LeaseId,
    election: Revision,
    wake: Option<Time>,
    pub watch_from: Option<Revision>,
    pub changes_due: bool,
    conns: BTreeMap<u64, usize>,
    tickets: HashMap<RequestId, (u64, Requester)>,
}

/// The controllers and their store.
pub(crate) struct ControlPlane {
    pub engine: Engine,
    pub store_up: bool,
    pub leases: BTreeMap<LeaseId, Duration>,
    pub era: u16,
    /// The number of the store's newest audit record.
    pub audit: u64,
    /// The store, its era and that number at some earlier time.
    pub backup: Option<(Snapshot, u16, u64)>,
    /// The store has been emptied or restored.
    pub was_replaced: bool,
    pub controllers: Vec<Controller>,
    pub next_conn: u64,
    next_ticket: u64,
    pub limits: Limits,
    pub expire_due: bool,
    /// The generations assigned to each stream.
    generations: BTreeMap<(RoomName, Stream), BTreeSet<Generation>>,
    /// How often a table gave a pair of nodes another primary path.
    pub switches: u64,
    /// When a controller last began to lead or resumed, or the store came back.
    pub led_since: Time,
}

impl ControlPlane {
    pub fn new(setup: &Setup, layout: &Layout, rng: &mut Rng) -> ControlPlane {
        let count = match setup.tables {
            Tables::Static => 0,
            Tables::Controllers(count) => count,
        };
        let controllers = (0..count).map(|n| {
            // Each is at the place of another relay.
            let place = (n * 5 + rng.below(3) as usize) % layout.relays;
            let one_way = |node: usize| {
                let ends = |l: &&crate::Link| {
                    (l.a == place && l.b == node) || (l.b == place && l.a == node)
                };
                let link = layout.links.iter().find(ends);
                let far = Duration::from_millis(80);
                link.map_or(
                    if node == place {
                        Duration::from_micros(100)
                    } else {
                        far
                    },
                    |l| (l.delay[0] + l.delay[1]) / 2,
                )
            };
            Controller {
                id: NodeId::new(&format!("controller-{n}")).expect("a slug"),
                one_way: (0..layout.nodes.len()).map(one_way).collect(),
                up: false,
                stopped: false,
                deferred: Vec::new(),
                boot: 0,
                state: None,
                term: 0,
                recovering: false,
                lease: 0,
                election: 0,
                wake: None,
                watch_from: None,
                changes_due: false,
                conns: BTreeMap::new(),
                tickets: HashMap::new(),
            }
        });
        ControlPlane {
            engine: Engine::new(Time::ZERO, 0, 0, [], [], []),
            store_up: true,
            leases: BTreeMap::new(),
            era: 1,
            audit: 0,
            backup: None,
            was_replaced: false,
            controllers: controllers.collect(),
            next_conn: 0,
            next_ticket: 0,
            limits: Limits {
                recompute_every: setup.recompute_every,
                snapshot_max_age: match setup.has_logs {
                    true => setup.snapshot_max_age,
                    false => Duration::ZERO,
                },
                large_backbone: if setup.has_subsets { 0 } else { usize::MAX },
                ..Limits::default()
            },
            expire_due: false,
            generations: BTreeMap::new(),
            switches: 0,
            led_since: Time::ZERO,
        }
    }

    pub fn new_lease(&self, rng: &mut Rng) -> LeaseId {
        1 + rng.below((1 << 53) - 1) as LeaseId
    }

    /// The leader according to the store.
    pub fn leader(&self) -> Option<(resource::Election, Revision, Option<LeaseId>)> {
        let key = Key::Election.to_string();
        let snapshot = self.engine.read(&key, None).ok()?;
        let entry = snapshot.entries.into_iter().find(|e| *e.key == *key)?;
        Some((
            longspan_store::decode(&entry.value)?,
            entry.revision,
            entry.lease,
        ))
    }

    fn snapshot(&self) -> Snapshot {
        let read = |below: &str| {
            let prefix = format!("{ROOT}{below}");
            self.engine
                .read(&prefix, None)
                .expect("the newest revision")
        };
        let [first, rest @ ..] = READ_TO_LEAD;
        let mut snapshot = read(first);
        for below in rest {
            snapshot.entries.extend(read(below).entries);
        }
        snapshot
    }
}

impl World {
    pub(crate) fn control_time(&self) -> Now {
        Now {
            time: self.now,
            unix_ms: EPOCH_MS + self.now.as_micros() / 1_000,
        }
    }

    pub(crate) fn start_controllers(&mut self) {
        for c in 0..self.control_plane.controllers.len() {
            self.start_controller(c);
        }
    }

    /// Starts a controller's process.
    pub fn start_controller(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        if std::mem::replace(&mut controller.up, true) {
            return;
        }
        controller.boot += 1;
        // Timers of the process before are void.
        controller.wake = None;
        controller.changes_due = false;
        let event = Event::Campaign(c, controller.boot);
        self.log(format_args!("controller {c} starts"));
        self.after(Duration::ZERO, world::Event::ControlPlane(event));
    }

    /// Kills a controller: its nodes see their connections reset.
    pub fn kill_controller(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        if !std::mem::take(&mut controller.up) {
            return;
        }
        controller.stopped = false;
        controller.deferred.clear();
        self.log(format_args!("controller {c} dies"));
        self.step_down(c);
    }

    /// Stops a controller's process (SIGSTOP).
    pub fn stop_controller(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        controller.stopped = controller.up;
        let event = Event::PingTimeout(c, controller.boot);
        self.log(format_args!("controller {c} is stopped"));
        self.after(
            PING_INTERVAL + PING_TIMEOUT,
            world::Event::ControlPlane(event),
        );
    }

    /// Continues a stopped controller (SIGCONT).
    pub fn continue_controller(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        if !std::mem::take(&mut controller.stopped) {
            return;
        }
        let deferred = std::mem::take(&mut controller.deferred);
        self.control_plane.led_since = self.now;
        self.log(format_args!("controller {c} goes on"));
        for event in deferred {
            self.after(Duration::ZERO, event);
        }
    }

    /// An operator drains a relay for so long. Without a leading controller nothing happens.
    pub fn ask_to_drain(&mut self, relay: usize, for_: Duration) {
        let change = OverrideRequest {
            target: Target::Node(self.layout.name(relay).clone()),
            action: OverrideAction::Set(resource::OverrideKind::Drain { deadline_ms: 0 }),
            reason: "it is taken away".into(),
            owner: "operator".into(),
            ttl: Some(for_),
            force: false,
            both: false,
        };
        self.ask_for_override(&change);
    }

    /// Returns whether the leader has accepted it.
    pub(crate) fn ask_for_override(&mut self, change: &OverrideRequest) -> bool {
        let plan = self
            .leader_state()
            .map(|state| query::plan_override(state, change));
        let Some(Ok(Some(plan))) = plan else {
            return false;
        };
        self.transact(|tx| Collections::detached().write(tx, &plan))
            .expect("a valid plan");
        true
    }

    /// The controller that leads and can work.
    pub(crate) fn leading(&self) -> Option<usize> {
        let leads = |c: &Controller| c.state.is_some() && c.up && !c.stopped && !c.recovering;
        let leading = self.control_plane.controllers.iter().position(leads);
        leading.filter(|_| self.control_plane.store_up)
    }

    /// Its state.
    pub(crate) fn leader_state(&self) -> Option<&State> {
        self.control_plane.controllers[self.leading()?]
            .state
            .as_ref()
    }

    /// Whether some controller leads and can work.
    pub fn is_led(&self) -> bool {
        self.leading().is_some()
    }

    /// Whether one has done so for all nodes, for this long without a break.
    pub(crate) fn has_been_led(&self, for_: Duration) -> bool {
        let since = self.control_plane.led_since;
        self.is_led()
            && !self.nodes.iter().any(|node| node.is_cut_off)
            && self.now.saturating_since(since) >= for_
    }

    /// How often tables gave a pair of nodes another primary path so far.
    pub fn switches(&self) -> u64 {
        self.control_plane.switches
    }

    fn step_down(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        controller.state = None;
        controller.term += 1;
        controller.watch_from = None;
        controller.recovering = false;
        controller.tickets.clear();
        let conns = std::mem::take(&mut controller.conns);
        for (conn, node) in conns {
            self.send_to_node(node, conn, ToNode::Broken(None));
        }
    }

    pub(crate) fn handle_control_event(&mut self, event: Event) {
        let whose = match &event {
            Event::Campaign(c, boot)
            | Event::Renew(c, boot)
            | Event::Recover(c, boot)
            | Event::Wake(c, boot)
            | Event::Changes(c, boot) => Some((*c, Some(*boot))),
            Event::Called(c, ..) => Some((*c, None)),
            _ => None,
        };
        if let Some((c, boot)) = whose {
            let controller = &mut self.control_plane.controllers[c];
            if !controller.up || boot.is_some_and(|boot| boot != controller.boot) {
                return;
            }
            if controller.stopped {
                controller.deferred.push(world::Event::ControlPlane(event));
                return;
            }
        }
        match event {
            Event::Campaign(c, boot) => self.campaign(c, boot),
            Event::Renew(c, boot) => self.renew(c, boot),
            Event::Recover(c, boot) => self.recover(c, boot),
            Event::Wake(c, _) => {
                let now = self.now;
                let controller = &mut self.control_plane.controllers[c];
                if controller.wake.is_none_or(|at| at > now) {
                    return;
                }
                controller.wake = None;
                let now = self.control_time();
                if let Some(state) = &mut self.control_plane.controllers[c].state {
                    state.handle_timeout(now);
                    self.drain_controller(c);
                }
            }
            Event::Call(c, term, id, call) => self.call_store(c, term, id, call),
            Event::Called(c, term, id, result) => {
                if self.control_plane.controllers[c].term == term {
                    let lost = matches!(result, Err(Error::Unavailable(_)));
                    if lost {
                        self.lost(c);
                    }
                    self.control(c, Input::StoreReplied(id, result));
                }
            }
            Event::Changes(c, _) => self.send_changes(c),
            Event::PingTimeout(c, boot) => {
                let controller = &self.control_plane.controllers[c];
                if controller.boot == boot && controller.stopped {
                    let nodes: Vec<_> = controller.conns.iter().map(|(c, n)| (*c, *n)).collect();
                    for (conn, node) in nodes {
                        if self.nodes[node].control.conn == conn {
                            self.session_ended(node, None);
                        }
                    }
                }
            }
            Event::Expire => {
                self.control_plane.expire_due = false;
                if self.control_plane.store_up {
                    self.control_plane.engine.expire(self.now);
                    self.store_changed();
                }
                self.schedule_expiry();
            }
            Event::Claim(stream) => self.claim(stream),
            Event::ClaimLost(stream, generation) => self.claim_lost(stream, generation),
            Event::WelcomeTimeout(node, conn) => self.welcome_timeout(node, conn),
        }
    }

    /// Passes an input to a leading controller and carries out its outputs.
    pub(crate) fn control(&mut self, c: usize, input: Input) {
        let now = self.control_time();
        if let Some(state) = &mut self.control_plane.controllers[c].state {
            state.handle(now, input);
            self.drain_controller(c);
        }
    }

    fn drain_controller(&mut self, c: usize) {
        loop {
            let controller = &mut self.control_plane.controllers[c];
            let Some(state) = &mut controller.state else {
                return;
            };
            let Some(output) = state.poll_output() else {
                break;
            };
            let term = controller.term;
            match output {
                Output::Call(id, call) => {
                    let wait = self.store_delay();
                    let event = Event::Call(c, term, id, call);
                    self.after(wait, world::Event::ControlPlane(event));
                }
                Output::RaiseEra(era) => {
                    let (id, own) = (controller.id.clone(), controller.election);
                    self.checker
                        .loss_noticed(&id, self.control_plane.was_replaced);
                    // The store refuses a deposed leader.
                    if self
                        .control_plane
                        .leader()
                        .is_none_or(|(_, election, _)| election != own)
                    {
                        continue;
                    }
                    self.control_plane.era = self.control_plane.era.max(era);
                    let era = self.control_plane.era;
                    self.control(c, Input::EraRaised(era));
                    self.supply_snapshot(c);
                }
                Output::Compute(mut computation) => {
                    computation.run();
                    self.control(c, Input::Computed(computation));
                }
                Output::Push(conn, message) => {
                    if let (Some(node), Some(message)) =
                        (controller.conns.get(&conn).copied(), message.message)
                    {
                        self.send_to_node(node, conn, ToNode::Message(Box::new(message)));
                    }
                }
                Output::Directory(conn, directory) => {
                    if let Some(node) = controller.conns.get(&conn).copied() {
                        let message = to_node::Message::Directory(directory.whole());
                        self.send_to_node(node, conn, ToNode::Message(Box::new(message)));
                    }
                }
                Output::Close(conn, why) => {
                    if let Some(node) = controller.conns.remove(&conn) {
                        self.log(format_args!("controller {c} closes {conn}: {why}"));
                        self.send_to_node(node, conn, ToNode::Broken(None));
                    }
                }
                Output::AnswerClaim(ticket, answer) => {
                    if let Some((conn, requester)) = controller.tickets.remove(&ticket) {
                        self.claim_answered(c, conn, requester, answer);
                    }
                }
                // Answers to operators, who ask for nothing here.
                Output::AnswerChange(..) | Output::AnswerTrace(..) | Output::AnswerMove(..) => {}
                Output::Event(event) => {
                    self.control_plane.switches +=
                        u64::from(matches!(event, state::Event::RouteSwitched(_)));
                    self.log(format_args!("controller {c}: {event:?}"));
                }
            }
        }
        let now = self.now;
        let controller = &mut self.control_plane.controllers[c];
        let boot = controller.boot;
        if let Some(due) = controller.state.as_ref().and_then(State::poll_timeout) {
            let at = due.max(now);
            if controller.wake.is_none_or(|wake| at < wake) {
                controller.wake = Some(at);
                self.schedule(at, world::Event::ControlPlane(Event::Wake(c, boot)));
            }
        }
    }

    fn claim_answered(
        &mut self,
        c: usize,
        conn: u64,
        requester: Requester,
        answer: Result<Granted, state::ClaimError>,
    ) {
        if let (Ok(granted), Requester::Publisher(stream)) = (&answer, requester) {
            // If another one leads by now, this is a late answer to a claim from this one's term.
            let leader = self.control_plane.leader();
            let own = &self.control_plane.controllers[c].id;
            let is_late = leader.is_some_and(|(leader, ..)| leader.id != *own);
            let name = (
                self.streams[stream].room.clone(),
                self.streams[stream].name.clone(),
            );
            let generations = self.control_plane.generations.entry(name).or_default();
            self.checker
                .generation(stream, generations, granted.generation, is_late);
            generations.insert(granted.generation);
        }
        let Some(node) = self.control_plane.controllers[c].conns.get(&conn).copied() else {
            return;
        };
        self.send_to_node(node, conn, ToNode::Claimed(requester, answer));
    }

    pub(crate) fn controller_receives(
        &mut self,
        c: usize,
        node: usize,
        conn: u64,
        message: FromNode,
    ) {
        let controller = &mut self.control_plane.controllers[c];
        if controller.stopped {
            let message = ControlMessage::FromNode {
                node,
                controller: c,
                conn,
                message,
            };
            controller
                .deferred
                .push(world::Event::Control(Box::new(message)));
            return;
        }
        if controller.state.is_none() || !controller.up {
            // Refused: it does not lead, or its port is closed.
            let runs = controller.up;
            let leads = |other: &Controller| other.up && other.state.is_some();
            let leader = self.control_plane.controllers.iter().position(leads);
            if !matches!(message, FromNode::Left) {
                let leader = leader.filter(|_| runs);
                self.send_to_node(node, conn, ToNode::Broken(leader));
            }
            return;
        }
        match message {
            FromNode::Join(join, fresh) => {
                controller.conns.insert(conn, node);
                self.control(c, Input::Joined { conn, join, fresh });
            }
            FromNode::Message(message) => self.control(c, Input::Received(conn, *message)),
            FromNode::Claim(requester, claim) => {
                self.control_plane.next_ticket += 1;
                let ticket = self.control_plane.next_ticket;
                self.control_plane.controllers[c]
                    .tickets
                    .insert(ticket, (conn, requester));
                self.control(c, Input::Claim(ticket, claim));
            }
            FromNode::Release {
                session,
                room,
                stream,
                generation,
            } => {
                if let Some(hub) = &mut self.nodes[node].hub {
                    hub.releases
                        .remove(&(room.clone(), stream.clone(), generation));
                }
                let input = Input::Release {
                    session,
                    room,
                    stream,
                    generation,
                };
                self.control(c, input);
            }
            FromNode::Actions(number, actions) => self.record_actions(c, node, number, &actions),
            FromNode::Confirmed(number) => self.confirmed(node, number),
            FromNode::Left => {
                if controller.conns.remove(&conn).is_some() {
                    self.control(c, Input::Disconnected(conn));
                }
            }
        }
    }
}
