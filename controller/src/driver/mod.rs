//! Runs the pure [`State`]: wins the election, then passes events to the state and carries out its outputs.
//! It decides nothing.

pub mod announce;

mod commits;
mod election;

mod events;
mod metrics;
mod outputs;
pub mod pushes;
mod queries;
mod renewals;
mod term;
#[cfg(test)]
mod tests;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_platform::{
    Services, Settings,
    backbone::{self, Backbone},
    enrolment,
    feed::Feed,
};
use longspan_proto::backoff::Backoff;
use longspan_proto::{
    ids::{Generation, RoomName, Stream},
    safeguards::Seal,
    wire::ticket::Signer,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use election::Candidate;
pub use metrics::show_certificate;

use longspan_core::{
    limits::Limits,
    state::{
        Claim, ClaimError, CloseReason, Conn, Granted, Join, MembershipRequest, MoveRequest,
        MoveStarted, NodeMessage, RecoveryRequest, RequestError, RoomTrace, State, resource,
    },
};
use longspan_store::{Error, LeaseId, Revision, Store};

/// Messages waiting for the loop; further senders wait.
// limit: requests waiting for the controller's loop | backbone: none | Further ones wait
const QUEUE: usize = 4_096;
/// How often the same reason is logged while no election can be held.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Which controller leads.
#[derive(Debug, Clone, PartialEq)]
pub enum Leadership {
    /// It is not known; the reason.
    Unknown(Arc<str>),
    /// Another one.
    Other(resource::Election),
    /// This one.
    Own,
}

impl Leadership {
    /// This controller was elected, and reads the store of a large backbone.
    pub fn taking_over() -> Leadership {
        Leadership::Unknown("this controller was elected and is reading the store".into())
    }
}

/// How the loop reaches a node's session.
#[derive(Debug)]
pub struct Session {
    /// Its bounded queue.
    pub pushes: pushes::Sender,
    /// Ends it; dropped: ended because this controller no longer leads.
    pub close: oneshot::Sender<SessionEnd>,
}

/// Why the controller ended a session.
#[derive(Debug, thiserror::Error)]
pub enum SessionEnd {
    /// The state's reason.
    #[error("{0}")]
    Closed(#[from] CloseReason),
    /// The node does not read its messages.
    #[error("the node is not reading its session: {0} updates are queued, which is the limit")]
    Slow(usize),
}

/// A message to the loop. Requests carry the sender of their answer.
pub enum Message {
    /// A node opens its session.
    Join {
        /// Its first message.
        join: Box<Join>,
        /// How to reach it.
        to: Session,
        /// The connection's number.
        reply: oneshot::Sender<Result<Conn, ClaimError>>,
    },
    /// A session's connection ended.
    Disconnected(Conn),
    /// A node sent a message.
    Received(Conn, NodeMessage),
    /// A publisher requests a stream.
    Claim(Claim, oneshot::Sender<Result<Granted, ClaimError>>),
    /// A publisher gives up a stream.
    Release {
        /// The session of its edge.
        session: LeaseId,
        /// The room.
        room: RoomName,
        /// The stream.
        stream: Stream,
        /// The generation it was granted.
        generation: Generation,
        /// Answered when it is done.
        reply: oneshot::Sender<()>,
    },
    /// An operator revokes or removes a node, or takes that back. `false`: it was so already.
    Membership(
        MembershipRequest,
        oneshot::Sender<Result<bool, RequestError>>,
    ),
    /// An operator gives up what a failure has lost.
    Recover(RecoveryRequest, oneshot::Sender<Result<bool, RequestError>>),
    /// An operator requests the paths of a room's tracks.
    Trace(RoomName, oneshot::Sender<Option<RoomTrace>>),
    /// An operator moves a room's log to another placement group.
    MoveRoom(
        MoveRequest,
        oneshot::Sender<Result<MoveStarted, RequestError>>,
    ),
    /// A service reads the state, or asks a node.
    Platform(backbone::Request),
}

impl From<backbone::Request> for Message {
    fn from(request: backbone::Request) -> Message {
        Message::Platform(request)
    }
}

/// How the gRPC and HTTP services reach the loop.
#[derive(Clone)]
pub struct Handle {
    /// To the loop.
    pub messages: mpsc::Sender<Message>,
    /// Which controller leads.
    pub leadership: watch::Receiver<Leadership>,
    /// Why the store accepts no writes from the leader, or does not respond to a follower.
    pub store_lost: watch::Receiver<Option<Arc<str>>>,
    /// The state and the events.
    pub backbone: Backbone,
    /// Present while this controller leads.
    services: watch::Receiver<Option<Arc<Services>>>,
    /// The store, for what followers read too.
    pub store: Arc<dyn Store>,
}

impl Handle {
    /// Reads the state. `None`: this controller does not lead (any more).
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Option<T> {
        self.backbone.inspect(read).await.ok()
    }

    /// Whether a quarter of the loop's queue is taken, so that a join would wait long in it.
    pub fn is_behind(&self) -> bool {
        QUEUE - self.messages.capacity() > QUEUE / 4
    }

    /// The services of the present term. `None`: this controller does not lead.
    pub fn services(&self) -> Option<Arc<Services>> {
        self.services.borrow().clone()
    }

    /// Sends a request to the loop. `None`: this controller does not lead (any more).
    pub async fn request<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Option<T> {
        if *self.leadership.borrow() != Leadership::Own {
            return None;
        }
        let (reply, answer) = oneshot::channel();
        self.messages.send(message(reply)).await.ok()?;
        answer.await.ok()
    }
}

/// Campaigns for the election, leads, and campaigns again when another controller leads.
pub struct Driver {
    candidate: Candidate,
    limits: Limits,
    store: Arc<dyn Store>,
    messages: mpsc::Receiver<Message>,
    leadership: watch::Sender<Leadership>,
    store_lost: watch::Sender<Option<Arc<str>>>,
    watched: watch::Sender<Option<Revision>>,
    backbone: Backbone,
    /// What the services of each term are created with.
    platform: Option<(Arc<Settings>, enrolment::Shared)>,
    services: watch::Sender<Option<Arc<Services>>>,
    ticket_signer: Option<Arc<Signer>>,
    seal: Option<Arc<Seal>>,
}

impl Driver {
    /// A loop that does not run yet, and its handle.
    pub fn new(candidate: Candidate, limits: Limits, store: Arc<dyn Store>) -> (Driver, Handle) {
        metrics::describe();
        metrics::follow();
        let (send, messages) = mpsc::channel(QUEUE);
        let starting = Leadership::Unknown("starting".into());
        let (leadership, leadership_changes) = watch::channel(starting);
        let (store_lost, store_lost_changes) = watch::channel(None);
        let (watched, services) = (watch::Sender::new(None), watch::Sender::new(None));
        let backbone = Backbone::new(send.clone(), watched.subscribe(), Feed::new(limits.events));
        let handle = Handle {
            services: services.subscribe(),
            messages: send,
            leadership: leadership_changes,
            store_lost: store_lost_changes,
            backbone: backbone.clone(),
            store: store.clone(),
        };
        let driver = Driver {
            candidate,
            limits,
            store,
            messages,
            leadership,
            store_lost,
            watched,
            backbone,
            platform: None,
            services,
            ticket_signer: None,
            seal: None,
        };
        (driver, handle)
    }

    /// Gives edges tickets for their rooms, signed with this secret, and has relays demand them.
    pub fn sign_tickets(&mut self, secret: &[u8]) {
        self.ticket_signer = Signer::from_secret(secret).map(Arc::new);
    }

    /// Gives relays sealed copies of what restricts somebody.
    pub fn seal_safeguards(&mut self, seal: Seal) {
        self.seal = Some(Arc::new(seal));
    }

    /// Runs the platform's services during each term.
    pub fn serve(&mut self, settings: Arc<Settings>, enrolment: enrolment::Shared) {
        self.platform = Some((settings, enrolment));
    }

    /// Runs until `shutdown`. `clear`: see [`Config::clear_leases`](crate::Config::clear_leases).
    ///
    /// With a large store or mesh it computes for seconds, so it has its own thread: on a shared worker it
    /// would hold up other tasks and the runtime's timers.
    pub async fn run(self, clear: bool, shutdown: CancellationToken) {
        let (runtime, dropped) = (tokio::runtime::Handle::current(), CancellationToken::new());
        let _cancels_when_dropped = dropped.clone().drop_guard();
        let leading = move || {
            let leading = dropped.run_until_cancelled(self.lead(clear, shutdown));
            runtime.block_on(leading);
        };
        if let Err(failed) = tokio::task::spawn_blocking(leading).await
            && let Ok(panic) = failed.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }

    async fn lead(mut self, mut clear: bool, shutdown: CancellationToken) {
        let mut backoff = Backoff::default();
        let mut logged: Option<(Error, Instant)> = None;
        while !shutdown.is_cancelled() {
            let result = {
                let store = self.store.clone();
                let ttl = self.limits.election_ttl;
                let campaign = election::campaign(
                    &store,
                    &self.candidate,
                    ttl,
                    clear,
                    &self.leadership,
                    &self.store_lost,
                );
                tokio::pin!(campaign);
                loop {
                    tokio::select! {
                        () = shutdown.cancelled() => return,
                        result = &mut campaign => break result,
                        // Dropping a request answers it: this controller does not lead.
                        _ = self.messages.recv() => {}
                    }
                }
            };
            match result {
                Ok(elected) => {
                    clear = false;
                    backoff.reset();
                    term::lead(&mut self, elected, &shutdown).await;
                }
                Err(why) => {
                    let is_logged =
                        |(last, at): &(Error, Instant)| *last == why && at.elapsed() < WARN_EVERY;
                    if !logged.as_ref().is_some_and(is_logged) {
                        tracing::warn!(%why, "leader election failed; retrying");
                        logged = Some((why.clone(), Instant::now()));
                    }
                    let why = why.to_string();
                    self.leadership
                        .send_replace(Leadership::Unknown(why.into()));
                    tokio::select! {
                        () = shutdown.cancelled() => return,
                        () = tokio::time::sleep(backoff.next(longspan_store::RETRY_PAUSE, rand::random())) => {}
                    }
                }
            }
        }
    }
}
