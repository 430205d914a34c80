//! The events that a webhook has not accepted within a day, which are kept for a redelivery (docs/decisions/events.md).
//!
//! Those of a journal name people, so they stay there, within the room's residency. The store has only their numbers.

use std::{collections::BTreeMap, ops::RangeInclusive};

use base64::{Engine, engine::general_purpose::STANDARD};
use longspan_api::{self as api, RoomEvent};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::Erasure,
    ids::{Room, RoomName, Tenant},
};
use longspan_store::{self as store, Author, BULK, Limit, Resource};
use serde::{Deserialize, Serialize};

use super::{Endpoints, Webhooks, count, delivery::is_erased, dispatch::MAX_DELIVERIES, not_found};
use crate::Error;

/// How long a room's events are kept after the last of them has failed, in ms.
pub(crate) const KEPT_MS: u64 = 30 * 24 * 3_600_000;
// limit: runs of undelivered events, for each webhook | room | The oldest two are joined, so the events between them are redelivered too
const MAX_RUNS: usize = 64;
// limit: undelivered events of recordings and restreams, for each webhook | room | The oldest is dropped
const MAX_JOB_EVENTS: usize = 64;

/// A room, and a webhook's ID.
type Id = (RoomName, String);

/// The events of one room that one webhook has not accepted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Undelivered {
    /// The first and last `seq` of each run of events in the room's journal, the oldest first.
    runs: Vec<(u64, u64)>,
    /// The events of jobs, which are in no journal. The oldest first.
    job_events: Vec<JobEvent>,
    /// When the last event was added, Unix ms.
    failed_ms: u64,
    /// The request for a redelivery that has been carried out, by its time.
    redelivered_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct JobEvent {
    event: RoomEvent,
    /// The event's `data.livekit` in Base64, which its own JSON leaves out.
    livekit: String,
}

impl Resource for Undelivered {
    const KIND: &str = "undelivered events";
    const KEYS: &[&str] = &["undelivered/{}/{}/{}"];
    const LIMIT: Limit = Limit::shared(
        50_000,
        "rooms with undelivered events",
        "redeliver them, or remove their webhook",
    );
    type Id = Id;

    fn tenant(&self, (room, _): &Id) -> Option<Tenant> {
        Some(room.tenant.clone())
    }

    fn room(&self, (room, _): &Id) -> Option<Room> {
        Some(room.room.clone())
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.failed_ms + KEPT_MS
    }
}

impl Undelivered {
    /// The numbers of the events in the journal, the oldest first.
    pub fn runs(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        self.runs.iter().map(|&(first, last)| first..=last)
    }

    /// The events of jobs, the oldest first.
    pub fn job_events(&self) -> impl Iterator<Item = RoomEvent> {
        self.job_events.iter().map(|JobEvent { event, livekit }| {
            let mut event = event.clone();
            event.data.livekit = STANDARD.decode(livekit).unwrap_or_default();
            event
        })
    }

    pub fn remove_job_event(&mut self, id: &str) {
        self.job_events.retain(|kept| kept.event.id != id);
    }

    pub fn remove_run(&mut self, run: &RangeInclusive<u64>) {
        let parts = self.runs.iter().flat_map(|&(first, last)| {
            let before = (first, last.min(run.start().saturating_sub(1)));
            [before, (first.max(run.end() + 1), last)]
        });
        self.set_runs(parts.filter(|(first, last)| first <= last).collect());
    }

    /// Notes that each event has had its attempt for this request.
    pub fn finish(&mut self, requested_ms: u64) {
        self.redelivered_ms = Some(requested_ms);
    }

    /// Adding an event again changes nothing. Returns whether an older one was dropped for it.
    fn add(&mut self, event: &RoomEvent, now_ms: u64) -> bool {
        self.failed_ms = now_ms;
        if event.seq > 0 {
            let runs = self.runs.iter().copied().chain([(event.seq, event.seq)]);
            self.set_runs(runs.collect());
        } else if self.job_events.iter().all(|kept| kept.event.id != event.id) {
            self.job_events.push(JobEvent {
                event: event.clone(),
                livekit: STANDARD.encode(&event.data.livekit),
            });
        }
        let excess = self.job_events.len().saturating_sub(MAX_JOB_EVENTS);
        self.job_events.drain(..excess).count() > 0
    }

    /// Joins the runs that touch, and the oldest ones while there are too many.
    fn set_runs(&mut self, mut runs: Vec<(u64, u64)>) {
        runs.sort_unstable();
        runs.dedup_by(|next, run| {
            let touches = next.0 <= run.1 + 1;
            if touches {
                run.1 = run.1.max(next.1);
            }
            touches
        });
        while runs.len() > MAX_RUNS {
            runs[1].0 = runs[0].0;
            runs.remove(0);
        }
        self.runs = runs;
    }

    fn count(&self) -> u64 {
        let numbered: u64 = self.runs.iter().map(|(first, last)| last - first + 1).sum();
        numbered + self.job_events.len() as u64
    }
}

impl Webhooks {
    /// Keeps an event that has [failed](super::Sent::Failed). The caller keeps its journal, if it has one.
    pub(crate) async fn keep(
        &self,
        room: &RoomName,
        webhook: &str,
        event: &RoomEvent,
    ) -> Result<(), Error> {
        let id = (room.clone(), webhook.to_owned());
        let kept = self.cx.change(|tx| {
            let mut undelivered = self.undelivered.get(tx, &id)?.unwrap_or_default();
            let has_dropped = undelivered.add(event, unix_ms());
            // It waits for the next request, unless an earlier one is still to be carried out.
            if undelivered.count() == 1 {
                undelivered.redelivered_ms = Some(undelivered.failed_ms);
            }
            match self.undelivered.put(tx, &id, &undelivered) {
                Err(store::Error::Limit(_)) => Ok((false, true)),
                put => Ok(put.map(|()| (true, has_dropped))?),
            }
        });
        let (is_kept, has_dropped) = kept.await?;
        if is_kept {
            count("kept", 1);
        }
        if has_dropped {
            tracing::warn!(%room, webhook.id = webhook, "a limit of undelivered events is reached, so one is dropped");
            count("dropped", 1);
        }
        Ok(())
    }

    /// The rooms whose events a webhook has not accepted, by name.
    pub async fn undelivered(
        &self,
        tenant: Option<&Tenant>,
        id: &str,
    ) -> Result<Vec<api::UndeliveredEvents>, Error> {
        let (tenant, webhook) = self.find(tenant, id).await?;
        let all = self.undelivered.read().await?;
        let own = all.of_tenant(Some(&tenant)).filter(|((_, of), _)| of == id);
        let views = own.map(|((room, _), undelivered)| api::UndeliveredEvents {
            room: room.room.to_string(),
            events: undelivered.count(),
            failed_ms: undelivered.failed_ms,
            expires_ms: undelivered.failed_ms + KEPT_MS,
            redelivering: undelivered.redelivered_ms < webhook.redeliver_ms,
        });
        Ok(views.collect())
    }

    /// Has all of them sent again, by this leader or the next.
    pub async fn redeliver_all(
        &self,
        tenant: Option<&Tenant>,
        id: &str,
        author: &Author,
    ) -> Result<Vec<api::UndeliveredEvents>, Error> {
        let (tenant, _) = self.find(tenant, id).await?;
        let requested = self.cx.change(|tx| {
            let mut own = self.endpoints.get(tx, &tenant)?.unwrap_or_default();
            let webhook = own.webhooks.iter_mut().find(|webhook| webhook.id == id);
            let webhook = webhook.ok_or_else(|| not_found(id))?;
            if webhook.is_disabled {
                let why = format!("webhook {id} is disabled; run longspan webhook enable {id}");
                return Err(Error::Refused(why));
            }
            webhook.redeliver_ms = Some(unix_ms());
            tx.audit(author, Endpoints::KIND, id, "redelivery requested");
            Ok(self.endpoints.put(tx, &tenant, &own)?)
        });
        requested.await?;
        self.undelivered(Some(&tenant), id).await
    }

    /// The number of undelivered events by webhook, for one tenant or for all.
    pub(super) async fn count_undelivered(
        &self,
        tenant: Option<&Tenant>,
    ) -> Result<BTreeMap<String, u64>, Error> {
        let mut counts = BTreeMap::new();
        for ((_, webhook), undelivered) in self.undelivered.read().await?.of_tenant(tenant) {
            *counts.entry(webhook.clone()).or_default() += undelivered.count();
        }
        Ok(counts)
    }

    /// The redeliveries that can start, each with the time of its request. Deletes what was kept for removed webhooks.
    pub(crate) async fn due_redeliveries(&self) -> Result<Vec<(Id, u64)>, Error> {
        let (mut due, mut orphaned) = (BTreeMap::<String, Vec<_>>::new(), Vec::new());
        {
            let (endpoints, all) = (self.endpoints.view()?, self.undelivered.view()?);
            for (id @ (room, of), undelivered) in all.all() {
                let mut webhooks = endpoints
                    .get(&room.tenant)
                    .into_iter()
                    .flat_map(|own| &own.webhooks);
                match webhooks.find(|webhook| webhook.id == *of) {
                    None if orphaned.len() < BULK => orphaned.push(id.clone()),
                    Some(webhook)
                        if !webhook.is_disabled
                            && undelivered.redelivered_ms < webhook.redeliver_ms =>
                    {
                        let own = due.entry(of.clone()).or_default();
                        let requested = webhook
                            .redeliver_ms
                            .filter(|_| own.len() < MAX_DELIVERIES / 2);
                        own.extend(requested.map(|requested_ms| (id.clone(), requested_ms)));
                    }
                    _ => {}
                }
            }
        }
        if !orphaned.is_empty() {
            let deleted = self.cx.change(|tx| {
                for id in &orphaned {
                    self.undelivered.delete(tx, id)?;
                }
                Ok(())
            });
            deleted.await?;
        }
        Ok(due.into_values().flatten().collect())
    }

    /// What is kept of a room for a webhook now.
    pub(crate) fn undelivered_of(&self, id: &Id) -> Result<Undelivered, Error> {
        let all = self.undelivered.view()?;
        Ok(all.get(id).map(|kept| (**kept).clone()).unwrap_or_default())
    }

    /// Changes it, and deletes it once no event is left.
    pub(crate) async fn update_undelivered(
        &self,
        id: &Id,
        change: impl Fn(&mut Undelivered),
    ) -> Result<(), Error> {
        let changed = self.cx.change(|tx| {
            if let Some(mut undelivered) = self.undelivered.get(tx, id)? {
                change(&mut undelivered);
                match undelivered.count() {
                    0 => drop(self.undelivered.delete(tx, id)?),
                    _ => self.undelivered.put(tx, id, &undelivered)?,
                }
            }
            Ok(())
        });
        changed.await
    }

    /// Deletes the events of jobs that an erasure covers. Those of journals are erased there.
    pub(crate) async fn erase_undelivered(&self, erasure: &Erasure) -> Result<(), Error> {
        let is_covered = |kept: &JobEvent| is_erased(erasure, &kept.event);
        let covered = Vec::from_iter(
            (self.undelivered.read().await?.all())
                .filter(|(_, undelivered)| undelivered.job_events.iter().any(is_covered))
                .map(|(id, _)| id.clone()),
        );
        for id in covered {
            let erase = |undelivered: &mut Undelivered| {
                undelivered.job_events.retain(|kept| !is_covered(kept));
            };
            self.update_undelivered(&id, erase).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> Undelivered {
        store::decode(include_str!("undelivered-v1.json")).unwrap()
    }

    #[test]
    fn version_1_is_read_with_what_only_livekit_gets() {
        let undelivered = stored();
        assert!(undelivered.runs().eq(std::iter::once(11..=14)));
        let event = undelivered.job_events().next().unwrap();
        assert_eq!(
            (&*event.id, &*event.data.livekit),
            ("evt_rec-1_2", &[1, 2][..])
        );
        assert_eq!(undelivered.count(), 5);
    }

    #[test]
    fn runs_are_joined_split_and_bounded_without_losing_an_event() {
        let mut undelivered = stored();
        let mut event = undelivered.job_events().next().unwrap();
        for seq in [15, 12, 17] {
            event.seq = seq;
            undelivered.add(&event, 1);
        }
        undelivered.remove_run(&(12..=13));
        assert_eq!(undelivered.runs, [(11, 11), (14, 15), (17, 17)]);
        let failed = (10..200).map(|number| number * 2);
        for seq in failed.clone() {
            event.seq = seq;
            assert!(!undelivered.add(&event, 1));
        }
        assert_eq!(undelivered.runs.len(), MAX_RUNS);
        for seq in failed.chain([11]) {
            assert!(undelivered.runs().any(|run| run.contains(&seq)), "{seq}");
        }
    }

    #[test]
    fn an_event_of_a_job_is_kept_once_and_the_oldest_gives_way() {
        let mut undelivered = stored();
        let mut event = undelivered.job_events().next().unwrap();
        assert!(!undelivered.add(&event, 1));
        for number in 1..=MAX_JOB_EVENTS {
            event.id = number.to_string();
            assert_eq!(undelivered.add(&event, 1), number == MAX_JOB_EVENTS);
        }
        assert_eq!(undelivered.job_events[0].event.id, "1");
    }
}
