//! The leader's work for restreams. What fails is found again by the next round, of this leader or the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use longspan_api::{self as api, RestreamState};
use longspan_proto::{
    control::{self, Job, job::Task},
    ids::NodeId,
};
use metrics::{describe_gauge, gauge};
use tokio::time::{Instant, sleep};

use super::{
    registry::Registry,
    restream::{Event, Facts, Restream},
};
use crate::{
    clock::unix_ms,
    platform::{Error, Finally, Platform, jobs::Owner},
    state::State,
};

/// The pause between rounds.
const ROUND: Duration = Duration::from_millis(200);
/// How long edges may take to find a new leader, like the state's grace period. They push on meanwhile.
const NEW_LEADER: Duration = Duration::from_secs(10);

const UNDECRYPTABLE: &str =
    "the controller cannot decrypt the stream key; remove the destination and add it again";

impl Platform {
    /// Runs while this controller leads.
    pub(in super::super) async fn manage_restreams(&self) {
        describe_gauge!(
            "longspan_restreams",
            "Restream destinations at the leader, by state (waiting, connecting, live, retrying)"
        );
        self.restreams.invalidate();
        let _resigned = Finally(|| {
            self.restreams.invalidate();
            set_gauges(&Registry::default());
        });
        let (elected, mut running) = (Instant::now(), BTreeSet::new());
        let (mut deliveries, mut round) = (
            FuturesUnordered::new(),
            self.restream_round(elected).boxed(),
        );
        loop {
            tokio::select! {
                result = &mut round => {
                    round = sleep(ROUND).then(|()| self.restream_round(elected)).boxed();
                    let result = result.inspect_err(|why| tracing::debug!(%why, "a round of restreams has failed"));
                    // Each webhook gets a destination's events in order.
                    for restream in result.unwrap_or_default() {
                        for event in &restream.progress.events {
                            for webhook in &event.waiting {
                                let key = (restream.id.clone(), webhook.clone());
                                if running.insert(key.clone()) {
                                    let delivery = self.deliver_restream_event(restream.clone(), event.clone(), webhook.clone());
                                    deliveries.push(delivery.map(|_| key));
                                }
                            }
                        }
                    }
                }
                Some(key) = deliveries.next() => drop(running.remove(&key)),
            }
        }
    }

    /// Takes the next step of each destination, and sends the jobs. Returns those that have events.
    async fn restream_round(&self, elected: Instant) -> Result<Vec<Arc<Restream>>, Error> {
        let mut registry = self.lock_restreams().await?;
        if !registry.all.is_empty() {
            let changed = self
                .advance_restreams(&registry, elected.elapsed() < NEW_LEADER)
                .await?;
            self.store_restreams(&mut registry, changed).await?;
        }
        self.jobs.send(
            &self.handle,
            Owner::Restreams,
            self.restream_jobs(&registry),
        );
        set_gauges(&registry);
        let with_events = registry
            .all
            .values()
            .filter(|it| !it.progress.events.is_empty());
        Ok(with_events.cloned().collect())
    }

    /// Returns those that have changed.
    async fn advance_restreams(
        &self,
        registry: &Registry,
        is_new_leader: bool,
    ) -> Result<Vec<Restream>, Error> {
        let all: Vec<_> = registry.all.values().cloned().collect();
        let look = move |state: &State| {
            let due = all.into_iter().filter_map(|it| {
                let name = it.name();
                let is_published = state.is_published(&name, &it.stream);
                (is_published || it.is_running())
                    .then(|| (state.room_activity(&name), is_published, it))
            });
            (state.job_edges(), due.collect::<Vec<_>>())
        };
        let (edges, due) = self.inspect(look).await?;
        self.jobs.set_edges(edges);
        let (mut changed, mut webhooks) = (Vec::new(), BTreeMap::new());
        for (room, is_published, before) in due {
            if !webhooks.contains_key(&before.tenant) {
                webhooks.insert(
                    before.tenant.clone(),
                    self.webhook_ids(&before.tenant).await?,
                );
            }
            let facts = Facts {
                now_ms: unix_ms(),
                room: &room,
                is_published,
                is_new_leader,
                fault: registry.reveal(&before).is_none().then_some(UNDECRYPTABLE),
                webhooks: &webhooks[&before.tenant],
            };
            let mut next = Restream::clone(&before);
            self.jobs.with_edges(|edges| next.advance(&facts, edges));
            if next != *before {
                let (edge, error) = (
                    next.progress.edge.as_deref(),
                    next.progress.error.as_deref(),
                );
                tracing::info!(restream = next.id, room = %next.name(), state = %next.state(), edge, error, "a restream has changed");
                changed.push(next);
            }
        }
        Ok(changed)
    }

    fn restream_jobs(&self, registry: &Registry) -> BTreeMap<NodeId, Vec<Job>> {
        let mut jobs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for it in registry.of(None) {
            if let Some(edge) = &it.progress.edge
                && let Some((url, key)) = registry.reveal(it)
            {
                let task = Task::Restream(control::Restream {
                    id: it.id.clone(),
                    tenant: it.tenant.to_string(),
                    room: it.room.to_string(),
                    stream: it.stream.to_string(),
                    url,
                    key,
                    allow: self.outbound.allowed().entries(),
                });
                let (id, task) = (it.job_id(), Some(task));
                jobs.entry(edge.clone()).or_default().push(Job { id, task });
            }
        }
        jobs
    }

    async fn deliver_restream_event(
        &self,
        restream: Arc<Restream>,
        event: Event,
        webhook: String,
    ) -> Result<(), Error> {
        let (id, number) = (&restream.id, event.number);
        let describe = |it: &mut api::RoomEvent| {
            (it.id, it.kind) = (format!("evt_{id}_{number}"), event.kind);
            (it.data.restream, it.data.stream) =
                (Some(id.clone()), Some(restream.stream.to_string()));
            (it.data.edge, it.data.reason) = (event.edge.map(Into::into), event.reason);
        };
        self.send_job_event(&restream.name(), &webhook, event.at_ms, describe)
            .await?;
        let mut registry = self.lock_restreams().await?;
        let mut current = Vec::from_iter(registry.all.get(id).map(|it| Restream::clone(it)));
        current
            .iter_mut()
            .for_each(|it| it.delivered(number, &webhook));
        self.store_restreams(&mut registry, current).await
    }
}

fn set_gauges(registry: &Registry) {
    use RestreamState::*;
    for state in [Waiting, Connecting, Live, Retrying] {
        let count = registry.of(None).filter(|it| it.state() == state).count();
        gauge!("longspan_restreams", "state" => state.to_string()).set(count as f64);
    }
}
