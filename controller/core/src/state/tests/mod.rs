//! The state with the embedded store's pure engine, in virtual time.

mod capacity;
mod cases;
mod edge_drain;
mod generations;
mod groups;
mod homes;
mod impact;
mod lifecycle;
mod membership;
mod moves;
mod overrides;
mod path_policies;
mod policies;
mod proposals;
mod residency;
mod scale;
mod shares;
mod snapshots;
mod store_loss;
mod subsets;
mod takeover;
mod tenants;
mod tickets;
mod traces;
mod unheard;
mod version;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use longspan_api as api;
use longspan_proto::{
    control::{self, to_node},
    ids::{BootId, Generation, Net, NodeId, Region, Room, RoomName, Stream, Tenant},
    time::Time,
    wire::Role,
};

use longspan_routing::Report;
use longspan_topology::{
    encoding,
    graph::{Link, Metrics},
    routes::Routes,
};

use super::{
    key::Target,
    plan::{Collections, Plan},
    *,
};
use longspan_store::{
    self as store, Error, LeaseId, Revision, Transaction, Txn, Write, embedded::engine::Engine,
};

pub fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub fn room(name: &str) -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new(name).unwrap(),
    }
}

pub fn stream(name: &str) -> Stream {
    Stream::new(name).unwrap()
}

/// `hk-relay-1` is a relay in `hk`, `hk-edge-1` an edge there.
pub fn info(id: &str, boot: u64) -> resource::Node {
    let region = id.split('-').next().unwrap();
    let (lat, lon) = match region {
        "bj" => (40.0, 116.0),
        "hk" => (22.0, 114.0),
        "sg" => (1.0, 104.0),
        _ => (50.0, 8.0),
    };
    resource::Node {
        id: node(id),
        role: if id.contains("relay") {
            Role::Relay
        } else {
            Role::Edge
        },
        boot: BootId(boot),
        region: region.parse().unwrap(),
        zone: "a".parse().unwrap(),
        country: String::new(),
        city: String::new(),
        lat,
        lon,
        quic: Vec::new(),
        nets: Vec::new(),
        http: String::new(),
        rtmp: String::new(),
        admin: String::new(),
        version: longspan_proto::version::RELEASE.into(),
        features: resource::AllFeatures,
        attached: Vec::new(),
        tenant_edge: None,
    }
}

/// A working link with this one-way delay in ms.
pub fn report(from: &str, ms: u64) -> Report {
    Report {
        from: node(from),
        link: Link {
            net: Net::internet(),
            up: true,
            metrics: Metrics {
                raw_delay_us: (ms * 1_000) as i64,
                rtt_us: ms * 2_000,
                jitter_p95_us: 0,
                loss: 0.0,
            },
        },
        rate_bps: 0,
        sends: None,
        condition: Default::default(),
    }
}

/// The join of a node without any state.
pub fn join(id: &str, boot: u64, session: LeaseId) -> Join {
    Join {
        node: info(id, boot),
        session,
        ttl: Duration::ZERO,
        highest: Generation(0),
        revision: 0,
        table: None,
        held: None,
        streams: Vec::new(),
        carries: false,
        sealed: Vec::new(),
        snapshot: 0,
        store: None,
        disk: 0,
        groups: Vec::new(),
        caller: Caller::default(),
    }
}

/// One controller and its outputs.
pub struct Controller {
    pub state: State,
    /// Has the router until the test returns it.
    pub computation: Option<Box<Computation>>,
    election: LeaseId,
    calls: VecDeque<(CallId, StoreCall)>,
    /// Results that have not been delivered.
    results: VecDeque<(CallId, Result<StoreReply, Error>)>,
    /// The last revision that its watch has delivered.
    watched: Revision,
    pub claim_answers: BTreeMap<RequestId, Result<Granted, ClaimError>>,
    pub change_answers: BTreeMap<RequestId, Result<bool, RequestError>>,
    pub trace_answers: BTreeMap<RequestId, Option<RoomTrace>>,
    pub move_answers: BTreeMap<RequestId, Result<MoveStarted, RequestError>>,
    pub audit: Vec<serde_json::Value>,
    pub pushed: BTreeMap<Conn, Vec<to_node::Message>>,
    pub closed: BTreeMap<Conn, CloseReason>,
    pub events: Vec<Event>,
    /// The eras that it requested.
    pub eras: Vec<u16>,
}

/// The store, the clock and controllers.
pub struct World {
    pub engine: Engine,
    pub at: Duration,
    pub controllers: Vec<Controller>,
    /// Those of every controller.
    limits: Limits,
    last_id: u64,
    /// The store cannot be reached.
    pub store_cut: bool,
    /// The store's era, and its newest audit record.
    pub era: u16,
    pub last_audit: u64,
}

impl World {
    /// A new store, and one controller that leads.
    pub fn new() -> World {
        World::with(Limits::default())
    }

    /// The same with autonomy off, so that a stream's generations count from 1.
    pub fn without_autonomy() -> World {
        World::with(Limits {
            snapshot_max_age: Duration::ZERO,
            ..Limits::default()
        })
    }

    fn with(limits: Limits) -> World {
        let mut world = World {
            limits,
            engine: Engine::new(Time::ZERO, 0, 0, [], [], []),
            at: Duration::from_secs(1),
            controllers: Vec::new(),
            last_id: 0,
            store_cut: false,
            era: 0,
            last_audit: 0,
        };
        world.elect();
        world
    }

    pub fn now(&self) -> Now {
        Now {
            time: Time::ZERO + self.at,
            unix_ms: 1_000_000_000 + self.at.as_millis() as u64,
        }
    }

    /// A new controller takes the election from the present leader, which does not notice.
    pub fn elect(&mut self) -> usize {
        let lease = 1_000_000 + self.next_id() as LeaseId;
        self.controllers.push(Controller {
            state: State::new(self.limits.clone()),
            election: lease,
            computation: None,
            calls: VecDeque::new(),
            results: VecDeque::new(),
            watched: 0,
            claim_answers: BTreeMap::new(),
            change_answers: BTreeMap::new(),
            trace_answers: BTreeMap::new(),
            move_answers: BTreeMap::new(),
            audit: Vec::new(),
            pushed: BTreeMap::new(),
            closed: BTreeMap::new(),
            events: Vec::new(),
            eras: Vec::new(),
        });
        let index = self.controllers.len() - 1;
        self.lead(index, true);
        index
    }

    /// The controller reads all resources. It keeps its election, or wins a new one if `campaign`.
    pub fn lead(&mut self, index: usize, campaign: bool) {
        let now = self.now();
        let key = key::Key::Election.to_string();
        let lease = self.controllers[index].election;
        if campaign {
            let granted = self
                .engine
                .grant(now.time, lease, Duration::from_secs(1_000_000));
            assert!(matches!(granted, Ok(()) | Err(Error::LeaseExists(_))));
            let put = Write::Put {
                key: key.clone(),
                value: "{}".into(),
                lease: Some(lease),
            };
            let txn = Txn {
                compares: vec![],
                writes: vec![put],
            };
            self.engine.commit(&txn).unwrap();
        }
        let resource = self.engine.read(&key, None).unwrap().entries.remove(0);
        let election = if campaign {
            resource.revision
        } else {
            self.controllers[index].state.store.election()
        };
        let snapshot = self.engine.read(longspan_store::ROOT, None).unwrap();
        let controller = &mut self.controllers[index];
        controller.watched = snapshot.revision;
        controller.calls.clear();
        controller.results.clear();
        controller
            .state
            .handle(now, Input::ElectionRenewed(now.time));
        let leading = Input::Leading {
            last_audit: self.last_audit,
            election,
            era: self.era,
            snapshot,
        };
        controller.input(now, leading);
    }

    pub fn input(&mut self, index: usize, input: Input) {
        if let Input::EraRaised(era) = input {
            self.era = era;
        }
        let now = self.now();
        self.controllers[index].input(now, input);
    }

    /// A number for a connection or request.
    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// A node joins the first controller.
    pub fn join(&mut self, id: &str, boot: u64, session: LeaseId) -> Conn {
        self.join_at(0, id, boot, session)
    }

    pub fn join_at(&mut self, index: usize, id: &str, boot: u64, session: LeaseId) -> Conn {
        self.join_with(index, join(id, boot, session))
    }

    /// A process that was started anew has ended the connection of the one before.
    pub fn join_with(&mut self, index: usize, join: Join) -> Conn {
        let known = self.controllers[index].state.nodes.get(&join.node.id);
        let known = known.filter(|known| known.info.boot != join.node.boot);
        if let Some(ended) = known.and_then(|known| known.conn) {
            self.input(index, Input::Disconnected(ended));
        }
        self.join_beside(index, join)
    }

    /// The same without that.
    pub fn join_beside(&mut self, index: usize, join: Join) -> Conn {
        let conn = self.next_id();
        let joined = Input::Joined {
            conn,
            fresh: conn as LeaseId,
            join: Box::new(join),
        };
        self.input(index, joined);
        conn
    }

    /// The first controller receives a message.
    pub fn receive(&mut self, conn: Conn, message: NodeMessage) {
        self.input(0, Input::Received(conn, message));
    }

    pub fn watch(&mut self, conn: Conn, name: &str) {
        let (viewers, members) = (0, 0);
        let room = room(name);
        let watch = NodeMessage::Watch {
            room,
            viewers,
            members,
            held: None,
        };
        self.receive(conn, watch);
    }

    /// Requests a stream from the first controller, without waiting for the answer.
    pub fn start_claim(&mut self, edge: &str, name: (&str, &str), identity: &str) -> RequestId {
        self.start_claim_at(0, edge, name, identity)
    }

    pub fn start_claim_at(
        &mut self,
        index: usize,
        edge: &str,
        name: (&str, &str),
        identity: &str,
    ) -> RequestId {
        let id = self.next_id();
        let known = self.controllers[index].state.nodes.get(&node(edge));
        let claim = Claim {
            proposal: Default::default(),
            session: known.map_or(0, |n| n.lease),
            conn: known.and_then(|n| n.conn),
            edge: node(edge),
            room: room(name.0),
            stream: stream(name.1),
            identity: identity.into(),
        };
        self.input(index, Input::Claim(id, claim));
        id
    }

    /// Requests a stream and waits for the answer.
    pub fn claim(
        &mut self,
        id: &str,
        name: (&str, &str),
        identity: &str,
    ) -> Result<Granted, ClaimError> {
        let id = self.start_claim(id, name, identity);
        self.settle();
        let answer = self.controllers[0].claim_answers.remove(&id);
        answer.expect("the claim is answered")
    }

    /// The store processes the oldest call. Its result is not delivered yet.
    pub fn step(&mut self, index: usize) -> bool {
        let Some((id, call)) = self.controllers[index].calls.pop_front() else {
            return false;
        };
        let audit = match &call {
            StoreCall::Audited(_, actor, what) => {
                Some(serde_json::json!({"actor": actor, "what": what}))
            }
            _ => None,
        };
        let result = self.make(call);
        if result.is_ok() {
            self.controllers[index].audit.extend(audit);
        }
        self.controllers[index].results.push_back((id, result));
        true
    }

    /// The oldest call is lost, or only its answer if `happens`.
    pub fn lose(&mut self, index: usize, happens: bool) -> bool {
        let Some((id, call)) = self.controllers[index].calls.pop_front() else {
            return false;
        };
        if happens {
            let _ = self.make(call);
        }
        let lost = Err(Error::Unavailable("cut".into()));
        self.controllers[index].results.push_back((id, lost));
        true
    }

    fn make(&mut self, call: StoreCall) -> Result<StoreReply, Error> {
        let now = self.now().time;
        if self.store_cut {
            return Err(Error::Unavailable("cut".into()));
        }
        match call {
            StoreCall::Read(key) => {
                let found = self.engine.read(&key, None)?.entries;
                Ok(StoreReply::Entry(
                    found.into_iter().find(|e| *e.key == *key),
                ))
            }
            StoreCall::Commit(txn) | StoreCall::Audited(txn, ..) => {
                self.engine.commit(&txn).map(StoreReply::Committed)
            }
            StoreCall::Grant(id, ttl) => {
                self.engine.grant(now, id, ttl).map(|()| StoreReply::Lease)
            }
            StoreCall::KeepAlive(id) => self.engine.keep_alive(now, id).map(|()| StoreReply::Lease),
            StoreCall::Revoke(id) => self.engine.revoke(id).map(|()| StoreReply::Lease),
        }
    }

    /// Delivers the oldest result.
    pub fn answer(&mut self, index: usize) -> bool {
        let Some((id, result)) = self.controllers[index].results.pop_front() else {
            return false;
        };
        self.input(index, Input::StoreReplied(id, result));
        true
    }

    /// The watch delivers the next change of the store.
    pub fn deliver_watch(&mut self, index: usize) -> bool {
        if self.store_cut {
            return false;
        }
        let from = self.controllers[index].watched + 1;
        let Some(batch) = self
            .engine
            .since(longspan_store::ROOT, from)
            .ok()
            .and_then(|batches| batches.into_iter().next())
        else {
            return false;
        };
        self.controllers[index].watched = batch.revision;
        self.input(index, Input::StoreChanged(batch));
        true
    }

    /// Processes all calls, answers and watch events.
    pub fn settle(&mut self) {
        for index in 0..self.controllers.len() {
            while self.step(index) || self.answer(index) || self.deliver_watch(index) {}
        }
    }

    /// Advances the time. Leases expire.
    pub fn advance(&mut self, time: Duration) {
        self.at += time;
        let now = self.now();
        if !self.store_cut {
            self.engine.expire(now.time);
        }
        self.fire_timers();
    }

    /// Lets the controllers do what is due, without ending leases.
    fn fire_timers(&mut self) {
        let now = self.now();
        for controller in &mut self.controllers {
            let mut timeouts = 0;
            while controller
                .state
                .poll_timeout()
                .is_some_and(|t| t <= now.time)
            {
                timeouts += 1;
                assert!(timeouts < 1_000, "a busy loop");
                controller.state.handle_timeout(now);
                controller.drain();
            }
        }
        self.settle();
    }

    /// Advances the time while these nodes send heartbeats.
    pub fn advance_with_heartbeats(&mut self, conns: &[Conn], seconds: u64) {
        for _ in 0..seconds {
            for conn in conns {
                self.receive(*conn, NodeMessage::Heartbeat);
            }
            self.settle();
            let now = self.now().time;
            for controller in &mut self.controllers {
                controller.state.handle(
                    Now {
                        time: now,
                        unix_ms: 0,
                    },
                    Input::ElectionRenewed(now),
                );
            }
            self.advance(Duration::from_secs(1));
        }
    }

    /// The keys in the store below the root, without the election and the list of nodes that were here once.
    pub fn keys(&self) -> Vec<String> {
        let snapshot = self.engine.read(longspan_store::ROOT, None).unwrap();
        let keys = snapshot.entries.iter();
        keys.map(|e| e.key.strip_prefix(longspan_store::ROOT).unwrap().to_owned())
            .filter(|key| !key.starts_with("election") && !key.starts_with("known/"))
            .collect()
    }

    /// Commits a controller's plan, as the platform does.
    pub fn commit(&mut self, index: usize, plan: &Plan) -> Result<(), RequestError> {
        let mut tx = Transaction::default();
        Collections::detached().write(&mut tx, plan).unwrap();
        let Txn { compares, writes } = tx.take();
        let txn = self.controllers[index].state.store.fenced(compares, writes);
        self.make(StoreCall::Commit(txn))
            .map_err(|why| refusal(why, "it", "was changed"))?;
        let record = plan.record.iter();
        let record = record.map(|(actor, what)| serde_json::json!({"actor": actor, "what": what}));
        self.controllers[index].audit.extend(record);
        self.settle();
        self.fire_timers();
        Ok(())
    }

    /// Returns whether it was a change.
    pub fn set_override(
        &mut self,
        index: usize,
        request: &OverrideRequest,
    ) -> Result<bool, RequestError> {
        self.input(index, Input::Time);
        match query::plan_override(&self.controllers[index].state, request)? {
            Some(plan) => self.commit(index, &plan).map(|()| true),
            None => Ok(false),
        }
    }

    pub fn set_policy(
        &mut self,
        index: usize,
        request: &PolicyRequest,
    ) -> Result<RoomPolicy, RequestError> {
        self.input(index, Input::Time);
        let plan = query::plan_policy(&self.controllers[index].state, request)?;
        self.commit(index, &plan)?;
        query::view_policy(&self.controllers[index].state, &request.room)
    }

    /// Removes the room policies of the default tenant.
    pub fn remove_policies(&mut self) {
        let tenant = Tenant::default_tenant();
        let plan = query::plan_policy_removal(self.state(), &tenant).expect("a policy");
        self.commit(0, &plan).unwrap();
        assert!(query::plan_policy_removal(self.state(), &tenant).is_none());
    }

    pub fn state(&self) -> &State {
        &self.controllers[0].state
    }

    /// The routes of a node that accepted all tables pushed on a connection.
    pub fn table(&self, conn: Conn) -> Option<Routes> {
        self.table_at(0, conn)
    }

    pub fn table_at(&self, index: usize, conn: Conn) -> Option<Routes> {
        let pushed = self.controllers[index].pushed.get(&conn)?;
        let tables = pushed.iter().filter_map(|m| match m {
            to_node::Message::Table(table) => Some(table),
            _ => None,
        });
        tables.fold(None, |routes, table| {
            let routes = routes.unwrap_or_default();
            Some(encoding::decode(table, &routes).expect("a difference to the last table"))
        })
    }

    /// The newest state of a room that was sent on a connection.
    pub fn room_sent(&self, conn: Conn, name: &str) -> Option<&control::RoomState> {
        let pushed = self.controllers[0].pushed.get(&conn)?;
        pushed.iter().rev().find_map(|m| match m {
            to_node::Message::Room(state) if state.room == name => Some(state),
            _ => None,
        })
    }
}

impl Controller {
    fn input(&mut self, now: Now, input: Input) {
        self.state.handle(now, input);
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(output) = self.state.poll_output() {
            match output {
                Output::Call(id, call) => self.calls.push_back((id, call)),
                Output::Compute(computation) => self.computation = Some(computation),
                Output::RaiseEra(era) => self.eras.push(era),
                Output::Push(conn, message) => {
                    let message = message.message.expect("a message");
                    self.pushed.entry(conn).or_default().push(message);
                }
                Output::Directory(conn, directory) => {
                    let message = to_node::Message::Directory(directory.whole());
                    self.pushed.entry(conn).or_default().push(message);
                }
                Output::Close(conn, why) => {
                    self.closed.insert(conn, why);
                }
                Output::AnswerClaim(id, answer) => {
                    let before = self.claim_answers.insert(id, answer);
                    assert!(before.is_none(), "one answer per claim");
                }
                Output::AnswerChange(id, answer) => {
                    self.change_answers.insert(id, answer);
                }
                Output::AnswerTrace(id, answer) => {
                    self.trace_answers.insert(id, answer.map(|trace| *trace));
                }
                Output::AnswerMove(id, answer) => {
                    let before = self.move_answers.insert(id, answer);
                    assert!(before.is_none(), "one answer per request");
                }
                Output::Event(event) => self.events.push(event),
            }
        }
    }
}

/// All generations that were ever committed, by key, from the store's history.
pub fn issued(engine: &Engine) -> BTreeMap<String, Vec<(Generation, String)>> {
    let mut issued: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for batch in engine.since(longspan_store::ROOT, engine.oldest()).unwrap() {
        for event in batch.events {
            let store::Event::Put(entry) = event else {
                continue;
            };
            if let Some(key::Key::Generation(..)) = key::Key::parse(&entry.key) {
                let resource: resource::Issued = longspan_store::decode(&entry.value).unwrap();
                let list = issued.entry(entry.key.to_string()).or_default();
                list.push((resource.generation, entry.value.to_string()));
            }
        }
    }
    issued
}
