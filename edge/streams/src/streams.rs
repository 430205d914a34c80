//! The streams of an edge, which all its protocols share, and their background work.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use longspan_clock::unix_ms;
use longspan_jobs::Jobs;
use longspan_proto::control::{Publication, Witness, answer::Reply, job::Task, query::Request};
use longspan_relay::{
    forward::Gate,
    node::{Handle, Verb},
    pools::Pool,
};
use longspan_rooms::{Room, Rooms, clock::Clock, drain::AdmissionState};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    key_frame,
    limits::Limits,
    publish::{Publications, Rivals},
    quality::Quality,
    registry::Registry,
    subscribe::CatalogCache,
    transcoding::Converter,
};

/// How long another edge may take to send a key frame request.
const KEY_FRAME_CALL: Duration = Duration::from_secs(2);
/// How long an edge that stops waits to be asked about its recorded streams. The controller does so within a second.
const WITNESS_WAIT: Duration = Duration::from_secs(3);
const WITNESS_CHECK: Duration = Duration::from_millis(250);

/// How long viewers have to request again after a handover has ended their stream. They are redirected then.
const REDIRECTS: Duration = Duration::from_secs(1);

/// The streams of one edge. See the [crate](crate).
pub struct Streams {
    /// The embedded forwarding node.
    pub node: Handle,
    /// Limits and timeouts.
    pub limits: Limits,
    /// The rooms in use, which admit publishers and viewers.
    pub rooms: Arc<Rooms>,
    /// What the controller has assigned to this edge.
    pub jobs: Jobs,
    /// [`Rooms::tasks`].
    pub tasks: TaskTracker,
    /// [`Rooms::stop`].
    pub stop: CancellationToken,
    /// The telemetry of arriving streams.
    pub quality: Quality,
    /// Converts recorded media.
    pub converter: Arc<Converter>,
    pub(crate) clock: Clock,
    pub(crate) publications: Arc<Publications>,
    pub(crate) rivals: Arc<Rivals>,
    pub(crate) registry: Registry,
    pub(crate) catalogs: CatalogCache,
    pub(crate) viewers: Pool,
    /// Knows recent viewers by what ends their permits.
    pub(crate) gate: parking_lot::Mutex<Gate<Weak<CancellationToken>>>,
}

impl Streams {
    /// Whether the edge has ended its viewers because it stops or is drained. Their streams continue elsewhere.
    pub fn has_dismissed_viewers(&self) -> bool {
        let state = *self.rooms.admission.watch().borrow();
        self.stop.is_cancelled()
            || matches!(
                state,
                AdmissionState::Stopping | AdmissionState::DrainExpired
            )
    }

    /// Nothing happens in the background until [`run`](Streams::run).
    pub fn new(rooms: Arc<Rooms>, limits: Limits) -> Streams {
        crate::metrics::describe();
        let node = rooms.node.clone();
        Streams {
            limits,
            quality: Quality::default(),
            jobs: Jobs::default(),
            converter: Arc::default(),
            tasks: rooms.tasks.clone(),
            stop: rooms.stop.clone(),
            rooms,
            clock: Clock::default(),
            publications: Arc::new(Publications::new(node.pools(), &limits)),
            rivals: Arc::default(),
            registry: Registry::new(node.pools().add("watched streams", limits.streams)),
            catalogs: CatalogCache::default(),
            viewers: node.pools().add("viewers", limits.viewers),
            gate: Default::default(),
            node,
        }
    }

    /// Forwards key frame requests and demands to publishers, until the edge stops.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let key_frames = async {
                let mut calls = self.node.serve(Verb::KeyFrame);
                while let Some(call) = calls.recv().await {
                    let served = key_frame::serve(
                        call,
                        |stream| self.publications.request_key_frame(stream),
                        |stream, identity| self.publications.is_published_by(stream, identity),
                    );
                    let _ = timeout(KEY_FRAME_CALL, served).await;
                }
            };
            let all = async { tokio::join!(key_frames, self.publications.demands.run(&self.node)) };
            self.stop.run_until_cancelled(all).await;
        })
    }

    /// Answers the controller, until it is dropped. Once the edge stops, it only says what it has published.
    pub fn answer_controller(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut queries = self.node.queries();
            while let Some(query) = queries.recv().await {
                let is_stopped = self.stop.is_cancelled();
                query.responder.reply(match query.request {
                    Request::Jobs(mut jobs) => {
                        jobs.jobs
                            .retain(|it| !is_stopped || matches!(it.task, Some(Task::Witness(_))));
                        let published = |witness: &_| self.published(witness);
                        Reply::Jobs(self.jobs.assign(jobs, &self.tasks, published))
                    }
                    _ if is_stopped => Reply::Error("it is stopping".into()),
                    request => self.rooms.answer(request),
                });
            }
        })
    }

    /// To be called before the edge stops. The result waits until the controller has learnt where its recorded streams have
    /// ended, and says whether it has. The controller would otherwise take them for cut off, and keep their recordings open.
    pub fn witnessed(&self) -> impl Future<Output = bool> + use<'_> {
        let is_recorded = |room: Arc<Room>| room.with_control(|it| !it.recording.is_empty());
        let mut rooms = self.rooms.names();
        rooms.retain(|name| self.rooms.find(name).is_some_and(is_recorded));
        let since_ms = unix_ms().saturating_sub(WITNESS_WAIT.as_millis() as u64);
        let is_due = move || self.publications.history.awaits_witness(&rooms, since_ms);
        async move {
            let deadline = Instant::now() + WITNESS_WAIT;
            while is_due() && self.node.has_controller() && Instant::now() < deadline {
                sleep(WITNESS_CHECK).await;
            }
            !is_due()
        }
    }

    /// How far the wanted generations have come that were published here.
    pub fn published(&self, witness: &Witness) -> Vec<Publication> {
        self.publications.history.report(witness)
    }

    /// For an edge that stops: waits at most `limit` until viewers, and publishers that can, have moved to other
    /// edges. Other publishers are disconnected last, so that their outage is short. An ephemeral edge also waits for its jobs.
    pub async fn hand_over(&self, limit: Duration) {
        if !self.rooms.admission.hands_over() {
            return self.jobs.hand_over(false).await;
        }
        let (is_watched, mut viewers) = (self.viewers.used() > 0, self.viewers.changes());
        let viewers_gone = async { drop(viewers.wait_for(|tally| tally.total() == 0).await) };
        self.rooms.movable.close();
        let _ = timeout(limit, async {
            tokio::join!(viewers_gone, self.rooms.movable.wait())
        })
        .await;
        if is_watched {
            sleep(REDIRECTS.min(limit)).await;
        }
        self.jobs.hand_over(true).await;
    }
}
