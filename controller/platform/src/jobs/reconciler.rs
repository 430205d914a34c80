//! The leader's loop for all kinds of jobs. What fails is found again by the next round, of this leader or the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use longspan_api::RoomEvent;
use longspan_clock::unix_ms;
use longspan_core::state::{State, jobs::RoomActivity, query};
use longspan_proto::{
    control::Job,
    ids::{NodeId, RoomName},
    version,
};
use longspan_store::{Collection, Resource, Transaction};
use tokio::time::{Instant, sleep, timeout};

use super::board::Board;
use crate::{
    Error,
    context::Context,
    vault::Cipher,
    webhooks::{Delivery, Sent, Source, Webhooks},
};

/// The [index](Resource::indexes) of the resources that have steps, jobs or events left.
pub const WORKING: &str = "working";

/// The pause between rounds: while there is or may be work, and without any.
const ROUND: Duration = Duration::from_millis(200);
const IDLE_ROUND: Duration = Duration::from_secs(1);
/// How long edges may take to find a new leader, like the state's grace period. Their jobs continue meanwhile.
pub const NEW_LEADER: Duration = Duration::from_secs(10);
/// What an edge has is copied elsewhere when that has been down for this long, in ms.
const OVERDUE_MS: u64 = 24 * 3_600_000;
/// Concurrent steps.
const WRITES: usize = 32;

/// A resource from which jobs follow. It holds its events for webhooks, so they are committed with its steps.
pub trait Work: Resource<Id = String> + PartialEq {
    /// Its room.
    fn room(&self) -> RoomName;
    /// Whether a round has to look at it.
    fn is_due(&self, _state: &State) -> bool {
        true
    }
    /// The undelivered events, the oldest first, each with the IDs of the webhooks that wait for it.
    fn events(&self) -> Vec<(RoomEvent, &[String])>;
    /// A webhook needs one of its [`events`](Work::events) no more.
    fn delivered(&mut self, event: &RoomEvent, webhook: &str);
}

/// A service whose resources are [`Work`].
pub trait Feature: Sync {
    type Work: Work;

    fn collection(&self) -> &Collection<Self::Work>;
    /// Whether its jobs contain secrets from the vault.
    fn has_secrets(&self) -> Result<bool, Error>;
    /// Creates the work that begins without a request. Returns whether any may.
    fn start(&self) -> impl Future<Output = Result<bool, Error>> + Send {
        async { Ok(false) }
    }
    /// Decides what depends on all work, before the steps of a round.
    fn plan(&self, _working: &[(Arc<Self::Work>, Option<RoomActivity>)]) {}
    /// Takes the steps that are due. Returns whether it has to be saved even if it is unchanged.
    fn advance(
        &self,
        work: &mut Self::Work,
        room: &RoomActivity,
        round: &Round,
    ) -> Result<bool, Error>;
    /// Stores it, or deletes it if nothing is left of it.
    fn save(&self, tx: &mut Transaction, work: &Self::Work) -> Result<(), Error>;
    /// Logs a step that has been committed.
    fn log(before: &Self::Work, after: &Self::Work);
    /// The jobs that edges should have for it.
    fn jobs(&self, work: &Self::Work, round: &Round) -> Result<Vec<(NodeId, Job)>, Error>;
    /// Sets the gauges from all work, with the rooms of what is due.
    fn report(&self, working: &[(Arc<Self::Work>, Option<RoomActivity>)]);
}

/// The edges that have stopped or are out of contact.
#[derive(Debug, Default)]
pub struct Absent {
    /// See [`query::down_edges`].
    pub down: BTreeSet<NodeId>,
    /// See [`query::handed_over`].
    pub handed_over: BTreeSet<String>,
    /// Those that have been down for a day.
    pub overdue: BTreeSet<NodeId>,
    /// See [`query::drained_edges`].
    pub drained: BTreeSet<NodeId>,
    /// None of the previous release can return.
    pub is_upgraded: bool,
}

impl Absent {
    /// As of now.
    pub fn of(state: &State) -> Absent {
        Absent {
            down: query::down_edges(state),
            handed_over: query::handed_over(state),
            overdue: query::edges_down_before(state, unix_ms().saturating_sub(OVERDUE_MS)),
            drained: query::drained_edges(state),
            is_upgraded: query::backbone_version(state) >= version::CURRENT,
        }
    }
}

/// What holds for one feature during one round.
pub struct Round {
    /// This controller has just been elected, and edges may not have reached it yet.
    pub is_new_leader: bool,
    /// The edges that take no jobs.
    pub absent: Arc<Absent>,
    /// Present if the feature [has secrets](Feature::has_secrets).
    pub cipher: Option<Cipher>,
}

/// The jobs of a feature, and whether it is busy.
pub type Outcome = (Vec<(NodeId, Job)>, bool);

/// A [`Feature`], whatever its resource.
pub trait AnyFeature: Sync {
    /// Takes all steps that are due.
    fn reconcile<'a>(
        &'a self,
        cx: &'a Context,
        is_new_leader: bool,
        absent: Arc<Absent>,
    ) -> BoxFuture<'a, Result<Outcome, Error>>;
    fn deliveries<'a>(&'a self, cx: &'a Context, webhooks: &'a Webhooks) -> Vec<Delivery<'a>>;
    fn clear_gauges(&self);
}

/// See the [module](self).
pub struct Reconciler<'a> {
    pub cx: &'a Context,
    pub board: &'a Board,
    pub webhooks: &'a Webhooks,
    pub features: &'a [&'a dyn AnyFeature],
}

impl Reconciler<'_> {
    /// Runs until it is dropped.
    pub async fn run(&self) {
        let elected = Instant::now();
        loop {
            let round = self.round(elected.elapsed() < NEW_LEADER).await;
            let round =
                round.inspect_err(|why| tracing::debug!(%why, "a round of jobs has failed"));
            let pause = if round == Ok(false) {
                IDLE_ROUND
            } else {
                ROUND
            };
            let _ = timeout(pause, self.board.woken()).await;
        }
    }

    /// Returns whether a feature is busy. An edge stops every job that it is not sent, so nothing is sent unless all
    /// are known.
    async fn round(&self, is_new_leader: bool) -> Result<bool, Error> {
        let look = |state: &State| (query::job_edges(state), Arc::new(Absent::of(state)));
        let (edges, absent) = self.cx.backbone.inspect(look).await?;
        self.board.set_edges(edges);
        let (mut wanted, mut is_any_busy) = (BTreeMap::<_, Vec<_>>::new(), false);
        for feature in self.features {
            let (jobs, is_busy) = feature
                .reconcile(self.cx, is_new_leader, absent.clone())
                .await?;
            for (edge, job) in jobs {
                wanted.entry(edge).or_default().push(job);
            }
            is_any_busy |= is_busy;
        }
        self.board.send(&self.cx.backbone, wanted, is_new_leader);
        Ok(is_any_busy)
    }

    /// The events of all features, for the dispatcher.
    pub fn deliveries(&self) -> Source<'_> {
        let poll = stream::repeat(()).then(move |()| async move {
            sleep(ROUND).await;
            let features = self.features.iter();
            features
                .flat_map(|feature| feature.deliveries(self.cx, self.webhooks))
                .collect()
        });
        poll.boxed()
    }
}

impl Drop for Reconciler<'_> {
    fn drop(&mut self) {
        self.features
            .iter()
            .for_each(|feature| feature.clear_gauges());
    }
}

impl<F: Feature> AnyFeature for F {
    fn reconcile<'a>(
        &'a self,
        cx: &'a Context,
        is_new_leader: bool,
        absent: Arc<Absent>,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        async move {
            let working = self
                .collection()
                .read()
                .await?
                .find(WORKING)
                .map(|(id, work)| (id.clone(), work.clone()))
                .collect::<Vec<_>>();
            let cipher = match self.has_secrets()? {
                true => Some(cx.cipher().await?),
                false => None,
            };
            let round = Round {
                is_new_leader,
                absent,
                cipher,
            };
            let is_busy = !working.is_empty();
            take_steps(self, cx, working, &round).await?;
            let may_start = self.start().await?;
            let mut jobs = Vec::new();
            for (_, work) in self.collection().view()?.find(WORKING) {
                jobs.extend(self.jobs(work, &round)?);
            }
            Ok((jobs, is_busy || may_start))
        }
        .boxed()
    }

    fn deliveries<'a>(&'a self, cx: &'a Context, webhooks: &'a Webhooks) -> Vec<Delivery<'a>> {
        due_deliveries(
            self.collection(),
            |tx, work| self.save(tx, work),
            cx,
            webhooks,
        )
    }

    fn clear_gauges(&self) {
        self.report(&[]);
    }
}

async fn take_steps<F: Feature>(
    feature: &F,
    cx: &Context,
    working: Vec<(String, Arc<F::Work>)>,
    round: &Round,
) -> Result<(), Error> {
    let (ids, working): (Vec<_>, Vec<_>) = working.into_iter().unzip();
    let look = move |state: &State| {
        let with_room = |work: Arc<F::Work>| {
            let room = work
                .is_due(state)
                .then(|| query::room_activity(state, &Work::room(&*work)));
            (work, room)
        };
        working.into_iter().map(with_room).collect::<Vec<_>>()
    };
    let working = match ids.is_empty() {
        true => Vec::new(),
        false => cx.backbone.inspect(look).await?,
    };
    feature.plan(&working);
    feature.report(&working);
    let due = ids
        .iter()
        .zip(&working)
        .filter_map(|(id, (_, room))| Some((id, room.as_ref()?)));
    let steps: Vec<_> = due
        .map(|(id, room)| step(feature, cx, id, room, round).boxed())
        .collect();
    stream::iter(steps)
        .for_each_concurrent(WRITES, |step| step)
        .await;
    Ok(())
}

async fn step<F: Feature>(
    feature: &F,
    cx: &Context,
    id: &String,
    room: &RoomActivity,
    round: &Round,
) {
    let stepped = cx.change(|tx| {
        let Some(before) = feature.collection().get(tx, id)? else {
            return Ok(None);
        };
        let mut after = before.clone();
        if !feature.advance(&mut after, room, round)? && after == before {
            return Ok(None);
        }
        feature.save(tx, &after).map(|()| Some((before, after)))
    });
    match stepped.await {
        Ok(Some((before, after))) => F::log(&before, &after),
        Ok(None) => {}
        Err(why) => tracing::debug!(id, %why, "a job's next step has failed"),
    }
}

/// The deliveries of the events that a collection's resources hold.
pub(crate) fn due_deliveries<'a, W: Work>(
    all: &'a Collection<W>,
    save: impl Fn(&mut Transaction, &W) -> Result<(), Error> + Copy + Send + Sync + 'a,
    cx: &'a Context,
    webhooks: &'a Webhooks,
) -> Vec<Delivery<'a>> {
    let (table, mut due) = (all.view(), Vec::new());
    for (id, work) in table.iter().flat_map(|table| table.find(WORKING)) {
        for webhook in work.events().into_iter().flat_map(|(_, waiting)| waiting) {
            due.push(Delivery {
                webhook: webhook.clone(),
                subject: id.clone(),
                run: deliver(all, save, cx, webhooks, id.clone(), webhook.clone()).boxed(),
            });
        }
    }
    due
}

/// Sends a webhook the events of a resource until it has all of them.
async fn deliver<W: Work>(
    all: &Collection<W>,
    save: impl Fn(&mut Transaction, &W) -> Result<(), Error> + Sync,
    cx: &Context,
    webhooks: &Webhooks,
    id: String,
    webhook: String,
) -> Result<(), Error> {
    let next = |work: &Arc<W>| {
        let mut events = work.events().into_iter();
        let (event, _) = events.find(|(_, waiting)| waiting.contains(&webhook))?;
        Some((Work::room(&**work), event))
    };
    loop {
        let Some((room, event)) = all.view()?.get(&id).and_then(next) else {
            return Ok(());
        };
        match webhooks.send(&room, &webhook, &event).await {
            // A webhook that was removed needs no events.
            Ok(Sent::Done) | Err(Error::NotFound(_)) => {}
            Ok(Sent::Failed) => webhooks.keep(&room, &webhook, &event).await?,
            Err(why) => return Err(why),
        }
        let noted = cx.change(|tx| match all.get(tx, &id)? {
            Some(mut work) => {
                work.delivered(&event, &webhook);
                save(tx, &work)
            }
            None => Ok(()),
        });
        noted.await?;
    }
}
