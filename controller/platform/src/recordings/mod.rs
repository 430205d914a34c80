//! Recordings: the controller decides, and edges do the work as [jobs](super::jobs). It never reads an object.
//!
//! The records are below `recordings/`, apart from what the state mirrors, because there may be very many.
//!
//! * `recording`: one recording and its next step; `lead`: takes those steps; `registry`: the leader's copy.
//! * `policies`, `stores`: settings. `links`: what replays are requested with. `view`: for the operator API.

mod lead;
mod links;
mod policies;
pub mod recording;
mod registry;
mod store_record;
mod stores;
#[cfg(test)]
mod tests;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use aws_lc_rs::hmac;
use longspan_api as api;
use longspan_proto::{
    ids::{RoomName, Tenant},
    text::hex,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, OnceCell},
    time::sleep,
};

pub use self::{links::LinkError, policies::Policy};
use self::{
    recording::{Facts, Progress, Recording},
    registry::Registry,
};
use super::{Author, Error, Finally, Platform, jobs::placement::explain, random, records};
use crate::{
    clock::unix_ms,
    state::{jobs::RoomActivity, key::ROOT},
};

/// The leader keeps them in memory, about 1 kB each.
const MAX_RECORDINGS: usize = 500_000;
/// A request waits this many times this long for a new leader to read the records, or to hear from edges.
const CHECKS: usize = 30;
const CHECK: Duration = Duration::from_millis(100);

/// What one controller has of recordings.
#[derive(Default)]
pub struct Recordings {
    /// While it leads, once it has read the records.
    registry: Mutex<Option<Registry>>,
    /// Held while a policy or store is changed.
    settings: AsyncMutex<()>,
    /// The rooms in which a recording is being started.
    starting: Mutex<BTreeSet<RoomName>>,
    /// A record has been changed on request.
    changed: Notify,
    link_key: OnceCell<hmac::Key>,
}

fn key(kind: &str, name: &str) -> String {
    format!("{ROOT}recordings/{kind}/{name}")
}

impl Platform {
    async fn registry<T>(&self, read: impl FnOnce(&mut Registry) -> T) -> Result<T, Error> {
        for _ in 0..CHECKS {
            if let Some(registry) = &mut *self.recordings.registry.lock() {
                return Ok(read(registry));
            }
            sleep(CHECK).await;
        }
        Err(Error::Unavailable(
            "the leader has not read the recordings yet".into(),
        ))
    }

    async fn activity(&self, room: &RoomName) -> Result<RoomActivity, Error> {
        let name = room.clone();
        self.inspect(move |state| state.room_activity(&name)).await
    }

    /// A recording of this tenant, or of any.
    async fn find_recording(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
    ) -> Result<Arc<Recording>, Error> {
        let found = self.registry(|it| it.get(id).cloned()).await?;
        let found = found.filter(|it| tenant.is_none_or(|own| *own == it.tenant));
        found.ok_or_else(|| Error::NotFound(format!("recording {}", id.escape_debug())))
    }

    /// Changes a record, or creates it of `new`. Deletes it once nothing is left of the recording.
    async fn change_recording(
        &self,
        id: &str,
        new: Option<&Recording>,
        mut change: impl FnMut(&mut Recording),
    ) -> Result<(), Error> {
        let (known, mut after) = (self.registry(|it| it.revision(id)).await?, None);
        let key = key("all", id);
        let revision = records::update(self.store(), &key, |before: Option<Recording>| {
            after = before.or(new.cloned());
            after.iter_mut().for_each(&mut change);
            after.take_if(|it| it.progress.is_purged && !it.has_work());
            Ok(after.clone())
        });
        let revision = revision.await?.max(known);
        self.registry(|it| it.set(id, revision, after)).await
    }

    /// Tells a room's users which recording is in progress.
    async fn announce_recording(&self, room: &RoomName) -> Result<(), Error> {
        let id = self
            .registry(|it| Some(it.in_progress(room)?.id.clone()))
            .await?;
        let revision = self.update_room(room, |control| {
            control.recording.clone_from(&id);
            Ok(())
        });
        self.mirrored(revision.await?).await
    }

    /// One page of recordings: of a room, of a tenant, or all.
    pub async fn list_recordings(
        &self,
        (tenant, room): (Option<Tenant>, Option<RoomName>),
        after: Option<&str>,
        limit: usize,
    ) -> Result<api::Recordings, Error> {
        let is_wanted = |it: &&Arc<Recording>| {
            let is_own = tenant.as_ref().is_none_or(|own| *own == it.tenant);
            is_own && !it.progress.is_purged && after.is_none_or(|after| *it.id < *after)
        };
        let mut page: Vec<_> = self
            .registry(|all| match &room {
                Some(room) => all
                    .of_room(room)
                    .filter(is_wanted)
                    .take(limit + 1)
                    .cloned()
                    .collect(),
                None => all
                    .all()
                    .filter(is_wanted)
                    .take(limit + 1)
                    .cloned()
                    .collect(),
            })
            .await?;
        let has_more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().filter(|_| has_more).map(|it| it.id.clone());
        let recordings = self.view_recordings(page).await?;
        Ok(api::Recordings { recordings, next })
    }

    async fn view_recordings(
        &self,
        recordings: Vec<Arc<Recording>>,
    ) -> Result<Vec<api::Recording>, Error> {
        let names: Vec<_> = recordings.iter().map(|it| it.name()).collect();
        let rooms =
            self.inspect(move |state| names.iter().map(|it| state.room_activity(it)).collect());
        let rooms: Vec<_> = rooms.await?;
        self.registry(|all| {
            let pairs = recordings.iter().zip(&rooms);
            self.jobs.edges(|edges| {
                pairs
                    .map(|(it, room)| view::view(it, all, room, edges))
                    .collect()
            })
        })
        .await
    }

    /// A recording of this tenant, or of any.
    pub async fn recording(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
    ) -> Result<api::Recording, Error> {
        let found = self.find_recording(id, tenant).await?;
        Ok(self.view_recordings(vec![found]).await?.remove(0))
    }

    /// Starts to record a room, unless it is being recorded.
    pub async fn start_recording(
        &self,
        room: &RoomName,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let mut checks = 0;
        let id = loop {
            match self.try_to_start(room, Some(author)).await {
                Err(Error::Unavailable(_)) if checks < CHECKS => checks += 1,
                result => break result?,
            }
            sleep(CHECK).await;
        };
        self.announce_recording(room).await?;
        self.recordings.changed.notify_one();
        self.recording(&id, None).await
    }

    /// Returns the ID of the recording in progress. Without an author a policy starts it: then a recording that cannot
    /// start is stored as failed, and one without an edge waits for one.
    async fn try_to_start(
        &self,
        name: &RoomName,
        author: Option<&Author>,
    ) -> Result<String, Error> {
        if !self.recordings.starting.lock().insert(name.clone()) {
            return Err(Error::Unavailable(format!(
                "a recording of {name} is being started"
            )));
        }
        let _started = Finally(|| {
            self.recordings.starting.lock().remove(name);
        });
        let (room, webhooks) = (
            self.activity(name).await?,
            self.webhook_ids(&name.tenant).await?,
        );
        let (now_ms, suffix) = (unix_ms(), hex(&random::<3>()?));
        let planned = self.registry(|all| {
            match all.in_progress(name) {
                Some(running) => Ok((running.id.clone(), None)),
                None => self.jobs.with_edges(|edges| {
                    let facts = Facts {
                        now_ms,
                        room: &room,
                        edges,
                        webhooks: &webhooks,
                    };
                    let new = plan(all, name, &suffix, author, &facts)?;
                    // Until the next poll, so that rooms that start together are spread.
                    for recorder in &new.progress.recorders {
                        edges
                            .entry(recorder.edge.clone())
                            .and_modify(|it| it.jobs += 1);
                    }
                    Ok::<_, Error>((new.id.clone(), Some(new)))
                }),
            }
        });
        let (id, new) = planned.await??;
        if let Some(new) = new {
            self.change_recording(&id, Some(&new), |_| {}).await?;
            if let Some(why) = &new.progress.failure {
                tracing::warn!(room = %name, why, "cannot record a room");
                metrics::counter!("longspan_recordings_failed_total").increment(1);
            }
            if let Some(author) = author {
                self.audit(author, "recording", format!("{id} of {name}"), "started")
                    .await;
            }
        }
        Ok(id)
    }

    /// Ends a room's newest recording, unless it has ended. Its policy starts no other one until the room has been empty or ended.
    pub async fn stop_recording(
        &self,
        room: &RoomName,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let newest =
            self.registry(|it| it.of_room(room).find(|it| !it.progress.is_purged).cloned());
        let newest = newest
            .await?
            .ok_or_else(|| Error::Refused(format!("room {room} is not being recorded")))?;
        let id = &newest.id;
        if newest.progress.ended_ms > 0 {
            return self.recording(id, None).await;
        }
        self.change_recording(id, None, |it| {
            it.progress.blocks_policy = true;
            it.end(unix_ms(), unix_ms());
        })
        .await?;
        self.recordings.changed.notify_one();
        self.audit(author, "recording", format!("{id} of {room}"), "stopped")
            .await;
        self.announce_recording(room).await?;
        self.recording(id, None).await
    }

    /// Has a recording's objects and spools deleted. Its links stop working within seconds.
    pub async fn delete_recording(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let room = self.find_recording(id, tenant).await?.name();
        let mut view = self.recording(id, tenant).await?;
        self.change_recording(id, None, |it| it.delete(unix_ms()))
            .await?;
        self.recordings.changed.notify_one();
        self.audit(author, "recording", format!("{id} of {room}"), "deleted")
            .await;
        if view.ended_ms.is_none() {
            self.announce_recording(&room).await?;
        }
        view.state = api::RecordingState::Deleting;
        Ok(view)
    }

    /// The IDs of a tenant's recordings.
    pub(super) async fn recordings_of(&self, tenant: &Tenant) -> Result<Vec<String>, Error> {
        let is_own = |it: &&Arc<Recording>| it.tenant == *tenant && it.progress.deleted_ms == 0;
        self.registry(|it| it.all().filter(is_own).map(|it| it.id.clone()).collect())
            .await
    }

    /// Deletes a tenant's recordings, policies and stores.
    pub(super) async fn remove_recordings(
        &self,
        tenant: &Tenant,
        author: &Author,
    ) -> Result<(), Error> {
        self.remove_recording_policies(tenant).await?;
        self.retire_recording_stores(tenant).await?;
        for id in self.recordings_of(tenant).await? {
            self.delete_recording(&id, None, author).await?;
        }
        Ok(())
    }

    /// The records of a room's recordings.
    pub(super) async fn recordings_in(
        &self,
        room: &RoomName,
    ) -> Result<Vec<Arc<Recording>>, Error> {
        self.registry(|it| it.of_room(room).cloned().collect())
            .await
    }

    /// The size of the finished recordings, by room.
    pub(super) async fn recording_sizes(&self) -> Result<BTreeMap<RoomName, u64>, Error> {
        let mut sums = BTreeMap::new();
        let add = |it: &Arc<Recording>| *sums.entry(it.name()).or_default() += it.progress.bytes;
        self.registry(|it| it.all().for_each(add)).await?;
        Ok(sums)
    }
}

/// A new recording, with its store and its first recorders.
fn plan(
    all: &Registry,
    name: &RoomName,
    suffix: &str,
    author: Option<&Author>,
    facts: &Facts,
) -> Result<Recording, Error> {
    /// A policy's recording begins with a stream that is at most this old, and so still in the caches.
    const CACHED_MS: u64 = 8_000;
    let (now_ms, room) = (facts.now_ms, facts.room);
    if !room.exists {
        return Err(Error::NotFound(format!("room {name}")));
    } else if room.is_closed {
        return Err(Error::Refused(format!("room {name} has ended")));
    } else if all.count() >= MAX_RECORDINGS {
        return Err(Error::Refused(format!(
            "the limit of {MAX_RECORDINGS} recordings is reached; delete old ones"
        )));
    }
    let earlier = all
        .of_room(name)
        .next()
        .map_or(0, |it| it.progress.ended_ms)
        .max(room.ended_ms);
    let published_ms = room
        .published_ms
        .filter(|it| author.is_none() && *it + CACHED_MS >= now_ms);
    let near = room.origins.iter().find_map(|it| facts.edges.get(it));
    let store = match &room.older_edges[..] {
        [] => all.choose_store(&name.tenant, room, near.map_or("", |it| &it.info.country)),
        [edge, ..] => Err(format!(
            "{edge} serves the room with an older release, and cannot tell users that it is recorded"
        )),
    };
    let chosen = store.as_ref().ok().copied().flatten();
    let mut recording = Recording {
        id: format!("rec-{now_ms:011x}{suffix}"),
        tenant: name.tenant.clone(),
        room: name.room.clone(),
        started_ms: published_ms.unwrap_or(now_ms).max(earlier),
        started_by: author.map_or("policy", |it| &it.owner).into(),
        store: chosen.map(|it| it.name.clone()),
        progress: Progress {
            country: chosen.map(|it| it.country.clone()).unwrap_or_default(),
            ..Progress::default()
        },
    };
    match store {
        Err(why) if author.is_some() => return Err(Error::Refused(why)),
        Err(why) => {
            recording.progress.blocks_policy = true;
            recording.end(now_ms, now_ms);
            recording.fail(facts, why);
        }
        Ok(_) => recording.advance(facts),
    }
    if author.is_some() && recording.progress.recorders.is_empty() {
        let why = explain(facts.edges, recording.need(room, true));
        return Err(Error::Unavailable(format!(
            "no edge can record {name} ({why})"
        )));
    }
    Ok(recording)
}
