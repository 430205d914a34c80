//! One term of this controller as the leader: connects the pure state with the store, nodes, publishers and
//! operators.

use std::{
    collections::{HashMap, VecDeque},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use longspan_platform::{
    Services,
    backbone::{Replier, Request, View},
};
use longspan_proto::backoff::Backoff;
use longspan_proto::time::Time;
use longspan_store::{Leader, Write};
use longspan_task::essential;
use tokio::{
    sync::{Semaphore, oneshot},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Driver, Leadership, Message, Session,
    election::{self, Elected},
    events,
    renewals::Renewals,
};
use longspan_clock::unix_ms;
use longspan_core::state::{
    CallId, ClaimError, Computation, Conn, Granted, Input, MoveStarted, NodeMessage, Now,
    RequestError, RequestId, RoomTrace, State, StoreReply, key::Key, query,
};
use longspan_store::{Error, LeaseId, Revision, Store, Txn, Watch};

/// Calls on the store at once; further ones wait. etcd commits some hundreds together.
// limit: calls to the store at once | backbone: none | Further ones wait
const MAX_CALLS: usize = 128;
/// A timeout waits for queued inputs, which may make it needless. But a busy leader must still send routes and snapshots.
const TIMEOUT_DEFERRAL: Duration = Duration::from_millis(250);
/// How often gauges are set.
const GAUGES_EVERY: Duration = Duration::from_secs(1);

type Committed = (PendingCall, Result<Revision, Error>);

/// Requests that wait for their answer.
type Requests<T> = HashMap<RequestId, oneshot::Sender<T>>;

pub(super) struct Term<'a> {
    pub(super) driver: &'a mut Driver,
    /// Time zero of the state.
    pub(super) started: Instant,
    pub(super) state: State,
    pub(super) election: (LeaseId, Revision),
    /// Numbers the audit records, and commits for the services.
    pub(super) leader: Leader,

    pub(super) sessions: HashMap<Conn, Session>,
    /// The last number of a connection or request.
    pub(super) last_id: u64,
    pub(super) claims: Requests<Result<Granted, ClaimError>>,
    pub(super) changes: Requests<Result<bool, RequestError>>,
    pub(super) traces: Requests<Option<RoomTrace>>,
    pub(super) moves: Requests<Result<MoveStarted, RequestError>>,
    /// Queries that nodes have not answered yet.
    pub(super) queries: HashMap<RequestId, (Conn, Replier)>,

    /// The computation of routes, while one runs.
    pub(super) computing: JoinSet<Box<Computation>>,
    /// Views that wait for it.
    views: Vec<View>,

    /// None while the store is lost.
    pub(super) watch: Option<Watch>,
    /// None while the store is lost.
    pub(super) renewals: Option<Renewals>,
    pub(super) calls: JoinSet<(PendingCall, Result<StoreReply, Error>)>,
    /// Transactions that wait for one of `committing` to end.
    pub(super) commits: VecDeque<(PendingCall, Txn)>,
    pub(super) committing: JoinSet<Vec<Committed>>,
    pub(super) permits: Arc<Semaphore>,
    /// Attempts to raise the store's era.
    pub(super) eras: JoinSet<Result<u16, Error>>,
    pub(super) recovery: Option<BoxFuture<'static, Option<Elected>>>,
    /// Between recoveries. It is reset by a successful write: a full store can still be read.
    pub(super) backoff: Backoff,

    /// Audit records of observations. The first may be in the store already.
    pub(super) audit: VecDeque<Write>,
    pub(super) auditing: JoinSet<(Write, Result<Revision, Error>)>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PendingCall {
    pub(super) id: CallId,
    /// It writes a value. Deletions alone also succeed in a full store.
    pub(super) puts: bool,
}

/// Leads until another controller does, or until `shutdown`.
pub async fn lead(driver: &mut Driver, elected: Elected, shutdown: &CancellationToken) {
    let mut limits = driver.limits.clone();
    if let Some((settings, _)) = &driver.platform {
        // The last known ones apply if the store does not answer.
        let _ = settings.share(&*driver.store).await;
        let shared = settings.shared();
        let rules = shared.link_capacities.unwrap_or_default();
        if shared.link_capacity_mbps.is_some() || !rules.is_empty() {
            let capacities = longspan_routing::Capacities::read(shared.link_capacity_mbps, &rules);
            limits.capacities = capacities.unwrap_or(limits.capacities);
        }
    }
    let mut state = State::new(limits);
    if let Some(signer) = &driver.ticket_signer {
        state.sign_tickets(signer.clone());
    }
    if let Some(seal) = &driver.seal {
        state.seal_safeguards(seal.clone());
    }
    let feed = driver.backbone.events.clone();
    let leader = Leader::new(driver.store.clone(), move |event| {
        events::publish(&feed, event)
    });
    let mut term = Term {
        leader,
        started: Instant::now(),
        state,
        election: (elected.lease, elected.revision),
        sessions: HashMap::new(),
        last_id: 0,
        claims: HashMap::new(),
        changes: HashMap::new(),
        traces: HashMap::new(),
        moves: HashMap::new(),
        queries: HashMap::new(),
        computing: JoinSet::new(),
        views: Vec::new(),
        watch: None,
        renewals: None,
        calls: JoinSet::new(),
        commits: VecDeque::new(),
        committing: JoinSet::new(),
        permits: Arc::new(Semaphore::new(MAX_CALLS)),
        eras: JoinSet::new(),
        recovery: None,
        backoff: Backoff::default(),
        audit: VecDeque::new(),

        auditing: JoinSet::new(),
        driver,
    };
    term.begin(elected);
    let mut services = term.start_services();
    term.driver.leadership.send_replace(Leadership::Own);
    metrics::gauge!("longspan_leader").set(1.0);
    let store = term.driver.store.clone();
    let history = term.driver.limits.store_history;
    tokio::select! {
        () = term.run(shutdown) => {}
        never = compact(&*store, history) => match never {},
    }
    term.leader.set_campaigning(false);
    services.shutdown().await;
    term.driver.services.send_replace(None);
    term.driver.watched.send_replace(None);
    super::metrics::follow();
    let ended = "this controller is no longer the leader";
    let leadership = Leadership::Unknown(ended.into());
    term.driver.leadership.send_replace(leadership);
    term.driver.store_lost.send_replace(None);
    if shutdown.is_cancelled() {
        // The next leader then need not wait for the lease to expire.
        let _ = election::end_lease(&*term.driver.store, term.election.0).await;
    }
}

impl Term<'_> {
    /// They run until the result is shut down.
    fn start_services(&self) -> JoinSet<()> {
        let mut running = JoinSet::new();
        if let Some((settings, enrolment)) = self.driver.platform.clone() {
            let (leader, backbone) = (self.leader.clone(), self.driver.backbone.clone());
            let services = Arc::new(Services::new(settings, enrolment, leader, backbone));
            self.driver.services.send_replace(Some(services.clone()));
            running.spawn(essential("platform", async move { services.run().await }));
        }
        running
    }

    async fn run(&mut self, shutdown: &CancellationToken) {
        let mut gauges = tokio::time::interval(GAUGES_EVERY);
        gauges.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut due_since = None;
        loop {
            self.carry_out_outputs();
            let timeout = self.state.poll_timeout();
            let timeout = timeout.map(|at| self.started + at.saturating_since(Time::ZERO));
            let now = Instant::now();
            due_since = timeout.filter(|at| *at <= now).and(due_since.or(Some(now)));
            if due_since
                .take_if(|since| *since + TIMEOUT_DEFERRAL <= now)
                .is_some()
            {
                self.state.handle_timeout(self.now());
                continue;
            }
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                recovered = optional(self.recovery.as_mut()) => {
                    self.recovery = None;
                    match recovered {
                        Some(elected) => {
                            // The store may have been restored from a backup, which no watch reports.
                            self.leader.reload();
                            self.begin(elected);
                        }
                        None => return,
                    }
                }
                // Before everything that may come without a pause.
                (at, result) = optional(self.renewals.as_mut().map(Renewals::next)) => self.election_renewed(at, result),
                Some(computed) = self.computing.join_next() => match computed {
                    Ok(computation) => self.computed(computation),
                    Err(failed) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
                    // The runtime stops.
                    Err(_) => return,
                },
                _ = gauges.tick() => {
                    self.set_gauges();
                    self.queries.retain(|_, (_, reply)| !reply.is_closed());
                }
                why = self.leader.restored() => self.recover(&why),
                Some(Ok((call, result))) = self.calls.join_next() => self.replied(call, result),
                Some(Ok(results)) = self.committing.join_next() => for (call, result) in results {
                    self.replied(call, result.map(StoreReply::Committed));
                },
                Some(Ok(result)) = self.eras.join_next() => match result {
                    Ok(era) => {
                        self.leader.invalidate();
                        self.input(Input::EraRaised(era));
                    }
                    // Requested again when the next node joins.
                    Err(why) => tracing::warn!(%why, "cannot increment the store's era"),
                },
                Some(Ok((record, result))) = self.auditing.join_next() => match result {
                    Ok(_) => self.store_accepts_writes(),
                    Err(why @ (Error::Unavailable(_) | Error::Deposed)) => {
                        self.audit.push_front(record);
                        self.recover(&why);
                    }
                    Err(why) => tracing::warn!(%why, "cannot write audit record; dropping it"),
                },
                batch = optional(self.watch.as_mut().map(Watch::next)) => match batch {
                    Ok(batch) => {
                        let revision = batch.revision;
                        self.input(Input::StoreChanged(batch));
                        self.driver.watched.send_replace(Some(revision));
                    }
                    // The watch is too far behind, or closed: everything is read again.
                    Err(why) => self.recover(&why),
                },
                message = self.driver.messages.recv() => match message {
                    Some(message) => self.message(message),
                    None => return,
                },
                () = optional(timeout.map(sleep_until)) => {
                    due_since = None;
                    self.state.handle_timeout(self.now());
                }
            }
        }
    }

    pub(super) fn now(&self) -> Now {
        Now {
            time: self.time(Instant::now()),
            unix_ms: unix_ms(),
        }
    }

    fn time(&self, at: Instant) -> Time {
        Time::ZERO + at.saturating_duration_since(self.started)
    }

    pub(super) fn input(&mut self, input: Input) {
        let now = self.now();
        self.state.handle(now, input);
    }

    fn computed(&mut self, computation: Box<Computation>) {
        self.input(Input::Computed(computation));
        for read in self.views.drain(..) {
            read(&self.state);
        }
    }

    /// Begins to lead, or continues after the store was lost.
    fn begin(&mut self, elected: Elected) {
        // The snapshot shows what earlier calls did. Their late timeouts would look like another loss.
        (self.calls, self.committing) = (JoinSet::new(), JoinSet::new());
        self.commits.clear();
        self.election = (elected.lease, elected.revision);
        self.renewals = Some(elected.renewals);
        let contents = elected.contents;
        self.watch = Some(contents.watch);
        self.leader.elected(elected.revision, contents.last_audit);
        self.driver
            .watched
            .send_replace(Some(contents.snapshot.revision));
        let at = self.time(elected.renewed);
        self.input(Input::ElectionRenewed(at));
        self.input(Input::Leading {
            election: elected.revision,
            era: contents.era,
            last_audit: contents.last_audit,
            snapshot: contents.snapshot,
        });
    }

    fn election_renewed(&mut self, at: Instant, result: Result<(), Error>) {
        match result {
            Ok(()) => {
                let at = self.time(at);
                self.input(Input::ElectionRenewed(at));
            }
            Err(why) => self.recover(&why),
        }
    }

    /// Passes a call's result on, and notices by it whether the store is available.
    fn replied(&mut self, call: PendingCall, result: Result<StoreReply, Error>) {
        match &result {
            Err(why @ Error::Unavailable(_)) => self.recover(why),
            Ok(_) if call.puts => {
                self.backoff.reset();
                self.store_accepts_writes();
            }
            _ => {}
        }
        self.input(Input::StoreReplied(call.id, result));
    }

    fn store_accepts_writes(&self) {
        let lost = &self.driver.store_lost;
        lost.send_if_modified(|lost| lost.take().is_some());
    }

    /// Asks the store with backoff whether it is available again, and who leads.
    fn recover(&mut self, why: &Error) {
        self.watch = None;
        self.renewals = None;
        // No change is in effect before the store has been read again, whose revisions may be lower then.
        self.driver.watched.send_replace(Some(0));
        if self.recovery.is_some() {
            return;
        }
        let why: Arc<str> = why.reason().into();
        if self.driver.store_lost.borrow().is_none() {
            tracing::warn!(%why, "store unavailable; existing traffic continues, retrying with backoff");
        }
        let lost = self.driver.store_lost.clone();
        lost.send_replace(Some(why.clone()));
        self.leader.set_campaigning(true);
        self.input(Input::StoreLost(why));
        let (store, candidate) = (self.driver.store.clone(), self.driver.candidate.clone());
        let (ttl, election) = (self.driver.limits.election_ttl, self.election);
        // Recovery also renews the election's lease, which must not expire before.
        let first_pause = self
            .backoff
            .next(longspan_store::RETRY_PAUSE, rand::random())
            .min(ttl / 3);
        self.recovery = Some(Box::pin(async move {
            tokio::time::sleep(first_pause).await;
            let mut backoff = Backoff::default();
            loop {
                match election::resume(&store, &candidate, ttl, election).await {
                    Ok(elected) => return elected,
                    Err(why) => {
                        tracing::debug!(%why, "store is still unavailable");
                        lost.send_replace(Some(why.reason().into()));
                    }
                }
                tokio::time::sleep(backoff.next(longspan_store::RETRY_PAUSE, rand::random())).await;
            }
        }));
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn message(&mut self, message: Message) {
        match message {
            Message::Join { join, to, reply } => {
                let limit = self.driver.limits.sessions;
                if self.sessions.len() >= limit {
                    let what = "sessions per controller";
                    let _ = reply.send(Err(ClaimError::Limit { what, limit }));
                    return;
                }
                let conn = self.next_id();
                if reply.send(Ok(conn)).is_err() {
                    return;
                }
                to.pushes
                    .resume(|it| query::recent_directory(&self.state, it));
                self.sessions.insert(conn, to);
                self.input(Input::Joined {
                    conn,
                    fresh: election::random_lease(),
                    join,
                });
            }
            Message::Disconnected(conn) => {
                self.sessions.remove(&conn);
                self.input(Input::Disconnected(conn));
            }

            Message::Received(conn, NodeMessage::Answer(answer)) => self.answered(conn, *answer),
            Message::Received(conn, message) => self.input(Input::Received(conn, message)),
            Message::Claim(claim, reply) => {
                let id = self.next_id();
                self.claims.insert(id, reply);
                self.input(Input::Claim(id, claim));
            }
            Message::Release {
                session,
                room,
                stream,
                generation,
                reply,
            } => {
                self.input(Input::Release {
                    session,
                    room,
                    stream,
                    generation,
                });
                let _ = reply.send(());
            }
            Message::Membership(request, reply) => {
                let id = self.next_id();
                self.changes.insert(id, reply);
                self.input(Input::Membership(id, request));
            }
            Message::Recover(request, reply) => {
                let id = self.next_id();
                self.changes.insert(id, reply);
                self.input(Input::Recover(id, request));
            }
            Message::Trace(room, reply) => {
                let id = self.next_id();
                self.traces.insert(id, reply);
                self.input(Input::Trace(id, room));
            }
            Message::MoveRoom(request, reply) => {
                let id = self.next_id();
                self.moves.insert(id, reply);
                self.input(Input::MoveRoom(id, request));
            }
            Message::Platform(Request::Query(node, request, reply)) => {
                self.query(&node, *request, reply)
            }
            Message::Platform(Request::UserKeys(keys)) => self.input(Input::UserKeys(*keys)),
            Message::Platform(Request::SnapshotEntries(prefix, entries)) => {
                self.input(Input::SnapshotEntries(prefix, entries));
            }
            Message::Platform(Request::InspectRoutes(read)) if query::is_computing(&self.state) => {
                self.views.push(read)
            }
            Message::Platform(Request::Inspect(read) | Request::InspectRoutes(read)) => {
                self.input(Input::Time);
                read(&self.state);
            }
        }
    }
}

/// Deletes the store's history that is older than `history`, or up to twice that.
async fn compact(store: &dyn Store, history: Duration) -> Infallible {
    let mut before: Option<Revision> = None;
    loop {
        let compacting = async {
            if let Some(before) = before {
                store.compact(before).await?;
            }
            store.read(&Key::Election.to_string(), None).await
        };
        match compacting.await {
            Ok(now) => before = Some(now.revision),
            Err(why) => {
                tracing::debug!(%why, "cannot compact the store's history");
                // The store was restored from a backup with a lower revision.
                if why == Error::Future {
                    before = None;
                }
            }
        }
        tokio::time::sleep(history).await;
    }
}

/// Waits forever if there is no future.
async fn optional<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
