//! The leader's work for recordings. What fails is found again by the next round, of this leader or the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream, stream::FuturesUnordered};
use longspan_api::{RecordingState, RoomEvent, RoomEventType};
use longspan_proto::{
    control::Job,
    ids::{NodeId, RoomName},
};
use metrics::{counter, describe_counter, describe_gauge, gauge};
use tokio::time::{interval, sleep, timeout};

use super::{
    key,
    policies::Policies,
    recording::{Facts, Recording},
    registry::Registry,
    store_record::StoreRecord,
    view,
};
use crate::{
    clock::unix_ms,
    platform::{Author, Error, Finally, Platform, jobs::Owner, records},
    state::{State, jobs::RoomActivity},
};

/// The pause between rounds: while there are recordings or policies, and without any.
const ROUND: Duration = Duration::from_millis(200);
const IDLE_ROUND: Duration = Duration::from_secs(1);
/// How often retention is applied.
const SWEEP: Duration = Duration::from_secs(5);
/// Concurrent writes to the store.
const WRITES: usize = 32;
/// Concurrent deliveries to webhooks for each tenant, including those that wait for a retry.
const MAX_DELIVERIES: usize = 256;

impl Platform {
    /// Runs while this controller leads.
    pub(in super::super) async fn manage_recordings(&self) {
        describe_gauge!(
            "longspan_recordings",
            "Recordings in progress, at the leader: `healthy`, or `impaired` by a problem that `longspan recording show` names"
        );
        describe_counter!(
            "longspan_recordings_failed_total",
            "Recordings that have failed"
        );
        counter!("longspan_recordings_failed_total").increment(0);
        let _resigned = Finally(|| {
            *self.recordings.registry.lock() = None;
            self.jobs.clear();
            set_gauges(0, 0);
        });
        while let Err(why) = self.load_recordings().await {
            tracing::debug!(%why, "cannot read the recordings");
            sleep(IDLE_ROUND).await;
        }
        let rounds = async {
            loop {
                let pause = self.round().await.unwrap_or(IDLE_ROUND);
                let _ = timeout(pause, self.recordings.changed.notified()).await;
            }
        };
        tokio::join!(
            rounds,
            self.apply_retention(),
            self.deliver_recording_events()
        );
    }

    async fn load_recordings(&self) -> Result<(), Error> {
        let (store, mut registry) = (self.store(), Registry::default());
        registry.policies = Arc::new(Policies::new(
            records::list(store, &key("policies", "")).await?,
        ));
        let stores: Vec<(String, StoreRecord)> = records::list(store, &key("stores", "")).await?;
        let cipher = match stores.is_empty() {
            true => Err(Error::NotFound("the vault".into())),
            false => self.vault.open(store).await,
        };
        for (name, record) in stores {
            let secret = match cipher
                .as_ref()
                .map_err(Error::clone)
                .and_then(|it| it.reveal(&record.secret_key))
            {
                Err(why @ Error::Unavailable(_)) => return Err(why),
                secret => secret.inspect_err(
                    |why| tracing::error!(%why, store = name, "set this recording store again"),
                ),
            };
            let bucket = record.bucket(secret.unwrap_or_default());
            registry.stores.insert(name, (record, bucket));
        }
        for (id, recording) in records::list(store, &key("all", "")).await? {
            registry.set(&id, 0, Some(recording));
        }
        *self.recordings.registry.lock() = Some(registry);
        Ok(())
    }

    /// Takes the next step of each recording, starts those that policies call for, and sends the jobs. Returns the
    /// pause before the next round.
    async fn round(&self) -> Result<Duration, Error> {
        self.jobs.set_edges(self.inspect(State::job_edges).await?);
        let known = self.registry(|it| {
            (
                it.working().cloned().collect::<Vec<_>>(),
                it.policies.clone(),
            )
        });
        let (working, policies) = known.await?;
        let pause = if working.is_empty() && policies.is_empty() {
            IDLE_ROUND
        } else {
            ROUND
        };
        let look = move |state: &State| {
            let is_taken =
                |it: &&Arc<Recording>| it.progress.ended_ms == 0 || it.progress.blocks_policy;
            let taken: BTreeSet<_> = working
                .iter()
                .filter(is_taken)
                .map(|it| it.name())
                .collect();
            let published = state.published_rooms().take_while(|_| !policies.is_empty());
            let due = published.filter(|it| policies.records(it) && !taken.contains(it));
            let with_room = |it: Arc<Recording>| (state.room_activity(&it.name()), it);
            let due: Vec<RoomName> = due.cloned().collect();
            (working.into_iter().map(with_room).collect::<Vec<_>>(), due)
        };
        let (working, due) = self.inspect(look).await?;
        self.report(&working);
        let steps = working
            .into_iter()
            .map(|(room, it)| self.step(it, room).boxed());
        let starts = due
            .into_iter()
            .map(|it| async move { self.try_to_start(&it, None).await.map(drop) }.boxed());
        let all: Vec<_> = steps.chain(starts).collect();
        let mut results = stream::iter(all).buffer_unordered(WRITES);
        while let Some(result) = results.next().await {
            if let Err(why) = result {
                tracing::debug!(%why, "a recording's next step has failed");
            }
        }
        self.jobs.send(
            &self.handle,
            Owner::Recordings,
            self.registry(|it| jobs(it)).await?,
        );
        Ok(pause)
    }

    async fn step(&self, recording: Arc<Recording>, room: RoomActivity) -> Result<(), Error> {
        let name = recording.name();
        // First, so that the recording has work until its users know of its end.
        if (recording.progress.ended_ms == 0) != (room.announced.as_ref() == Some(&recording.id)) {
            self.announce_recording(&name).await?;
        }
        let webhooks = self.webhook_ids(&name.tenant).await?;
        let advance = |it: &mut Recording| {
            let (now_ms, room, webhooks) = (unix_ms(), &room, &webhooks[..]);
            self.jobs.edges(|edges| {
                it.advance(&Facts {
                    now_ms,
                    room,
                    edges,
                    webhooks,
                })
            });
        };
        let mut next = Recording::clone(&recording);
        advance(&mut next);
        if next != *recording {
            self.change_recording(&recording.id, None, advance).await?;
            if next.progress.ended_ms != recording.progress.ended_ms {
                self.announce_recording(&name).await?;
            }
            let state = next.state();
            if state != recording.state() {
                tracing::info!(recording = next.id, room = %name, %state, failure = next.progress.failure, "a recording's state has changed");
                counter!("longspan_recordings_failed_total")
                    .increment((state == RecordingState::Failed).into());
            }
        }
        Ok(())
    }

    fn report(&self, working: &[(RoomActivity, Arc<Recording>)]) {
        let unfinished = [RecordingState::Recording, RecordingState::Finishing];
        let active: Vec<_> = working
            .iter()
            .filter(|it| unfinished.contains(&it.1.state()))
            .collect();
        let impaired = self.jobs.edges(|edges| {
            let problems = active
                .iter()
                .map(|(room, it)| view::problems(it, room, edges));
            problems.filter(|it| !it.is_empty()).count()
        });
        set_gauges(active.len() - impaired, impaired);
    }

    async fn apply_retention(&self) {
        let author = Author {
            owner: format!("controller:{}", self.id),
            reason: "retention".into(),
        };
        loop {
            sleep(SWEEP).await;
            let expired = self.registry(|all| {
                let has_expired =
                    |it: &Recording| all.policies.expiry(it).is_some_and(|at| at <= unix_ms());
                let kept = all.all().take_while(|_| !all.policies.is_empty());
                let expired = kept.filter(|it| it.progress.deleted_ms == 0 && has_expired(it));
                expired.map(|it| it.id.clone()).collect::<Vec<_>>()
            });
            for id in expired.await.unwrap_or_default() {
                if self.delete_recording(&id, None, &author).await.is_err() {
                    break;
                }
            }
            let obsolete = self.registry(|all| all.obsolete_stores());
            for name in obsolete.await.unwrap_or_default() {
                if self.remove_recording_store(&name, &author).await.is_err() {
                    break;
                }
            }
        }
    }

    /// Each webhook gets a recording's events in order.
    async fn deliver_recording_events(&self) {
        let mut running: BTreeMap<_, BTreeSet<(String, String)>> = BTreeMap::new();
        let (mut deliveries, mut rounds) = (FuturesUnordered::new(), interval(ROUND));
        loop {
            tokio::select! {
                _ = rounds.tick() => {}
                Some((tenant, key)) = deliveries.next() => {
                    running.entry(tenant).or_default().remove(&key);
                    continue;
                }
            }
            let registry = self.recordings.registry.lock();
            for recording in registry.iter().flat_map(Registry::working) {
                let events = recording.progress.events.iter().enumerate();
                for (at, webhook) in
                    events.flat_map(|(at, it)| it.waiting.iter().map(move |it| (at, it)))
                {
                    let own = running.entry(recording.tenant.clone()).or_default();
                    let key = (recording.id.clone(), webhook.clone());
                    if own.len() < MAX_DELIVERIES && own.insert(key.clone()) {
                        let tenant = recording.tenant.clone();
                        let delivery =
                            self.deliver_recording_event(recording.clone(), at, webhook.clone());
                        deliveries.push(delivery.map(|_| (tenant, key)));
                    }
                }
            }
        }
    }

    async fn deliver_recording_event(
        &self,
        recording: Arc<Recording>,
        at: usize,
        webhook: String,
    ) -> Result<(), Error> {
        let (event, id) = (&recording.progress.events[at], &recording.id);
        let describe = |it: &mut RoomEvent| {
            let kind = event.kind.clone();
            it.id = format!(
                "evt_{id}_{}",
                kind.as_str().trim_start_matches("recording.")
            );
            let failure = recording.progress.failure.clone();
            it.data.reason = failure.filter(|_| kind == RoomEventType::RecordingFailed);
            (it.kind, it.data.recording) = (kind, Some(id.clone()));
        };
        self.send_job_event(&recording.name(), &webhook, event.at_ms, describe)
            .await?;
        self.change_recording(id, None, |it| {
            let events = &mut it.progress.events;
            let same = events.iter_mut().filter(|it| it.kind == event.kind);
            same.for_each(|it| it.waiting.retain(|it| *it != webhook));
            events.retain(|it| !it.waiting.is_empty());
        })
        .await
    }
}

fn jobs(registry: &Registry) -> BTreeMap<NodeId, Vec<Job>> {
    let mut jobs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for recording in registry.working() {
        let own = registry.bucket(recording).map(|it| recording.jobs(it));
        for (edge, job) in own.unwrap_or_default() {
            jobs.entry(edge).or_default().push(job);
        }
    }
    jobs
}

fn set_gauges(healthy: usize, impaired: usize) {
    gauge!("longspan_recordings", "state" => "healthy").set(healthy as f64);
    gauge!("longspan_recordings", "state" => "impaired").set(impaired as f64);
}
