//! Recordings: the controller decides, and edges do the work as [jobs](crate::jobs). It never reads an object.
//!
//! * [`recording`]: what is stored; `lifecycle`: its phases; `recorders`, `finishing`: the work in them; `tasks`: its jobs.
//! * `lead`: drives these, and sends the events; `retention`: its end.
//! * `publications`: what it must have; `confirmations`: who vouches for that. `moving`: to another store. `recovery`: after a restore.
//! * `rules`: what edges need without a controller. `adoption`, `outage`: what they have done meanwhile.
//! * `sequels`: what recorders have stored of the next class.
//! * `policies`: settings. `only_copies`: which edge has the only copy.
//! * `links`: what replays are requested with. `shares`: lasting links to the replay page. `view`: for the operator API.
//! * `erasing`: removes a participant.
//! * `exporting`: as one file. `egress`: for LiveKit's API.

mod adoption;
mod confirmations;
pub(crate) mod copying;
mod egress;
mod erasing;
mod exporting;
mod finishing;
mod lead;
mod lifecycle;
mod links;
mod moving;
mod only_copies;
mod outage;
mod policies;
mod publications;
mod recorders;
pub mod recording;
mod recovery;
mod residencies;
mod retention;
mod rules;
mod sequels;
mod shares;
mod tasks;
#[cfg(test)]
mod tests;
mod view;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use longspan_api::{self as api, Page};
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::{
    ids::{NodeId, RoomName, Tenant},
    text::hex,
};
use longspan_store::{
    Author, Collection, Resource, Table,
    archive::{Historic, Query, Shelf},
};
use metrics::{counter, describe_counter, describe_gauge};
use parking_lot::Mutex;
use tokio::time::sleep;

use self::{
    adoption::Receipt,
    recording::{Egress, Facts, Progress, Recording},
};
pub use self::{
    links::{LinkError, ReplayRights},
    policies::Policy,
    shares::{NewShare, Share, Subject},
};
use crate::{
    Error,
    classes::Classes,
    context::Context,
    decks::Decks,
    erasures::Erasures,
    jobs::{Board, Feature, WORKING, placement::explain},
    rooms::Rooms,
    secrets::random,
    stores::{self, Store, Stores},
    tenants::Tenants,
    webhooks::Webhooks,
};

/// A request waits this many times this long for a new edge to attach to a relay.
const CHECKS: usize = 30;
const CHECK: Duration = Duration::from_millis(100);

/// What IDs begin with.
const PREFIX: &str = "rec-";
/// The recordings of one room that an audit of its residency covers.
const AUDITED: usize = 10_000;

/// See the [module](self).
#[derive(Clone)]
pub struct Recordings {
    cx: Context,
    tenants: Tenants,
    erasures: Erasures,
    rooms: Rooms,
    webhooks: Webhooks,
    pub(crate) classes: Classes,
    board: Board,
    pub(crate) all: Shelf<Recording>,
    policies: Collection<Policy>,
    pub(crate) stores: Stores,
    pub(crate) decks: Decks,
    receipts: Collection<Receipt>,
    shares: Collection<Share>,
    /// The edges on which exports start in this round, by recording.
    next_exports: Arc<Mutex<BTreeMap<String, NodeId>>>,
}

/// The recordings of a room in the store, also purged ones; the newest first.
fn of_room<'a>(
    all: &'a Table<Recording>,
    room: &RoomName,
) -> impl Iterator<Item = &'a Arc<Recording>> + use<'a> {
    all.find(&room.to_string())
        .rev()
        .map(|(_, recording)| recording)
}

/// Whether a room is being recorded, or must not be recorded by a policy now.
fn is_taken(all: &Table<Recording>, room: &RoomName) -> bool {
    of_room(all, room)
        .any(|recording| recording.progress.ended_ms == 0 || recording.progress.blocks_policy)
}

impl Recordings {
    pub(crate) fn new(
        cx: &Context,
        tenants: &Tenants,
        erasures: &Erasures,
        rooms: &Rooms,
        webhooks: &Webhooks,
        classes: &Classes,
        stores: &Stores,
    ) -> Recordings {
        describe_gauge!(
            "longspan_recordings",
            "Recordings in progress, at the leader: `healthy`, or `impaired` by a problem that `longspan recording show` names"
        );
        describe_counter!(
            "longspan_recordings_failed_total",
            "Recordings that have failed"
        );
        describe_counter!(
            "longspan_recordings_incomplete_total",
            "Recordings that became ready with gaps, or in which damage was found later"
        );
        counter!("longspan_recordings_failed_total").increment(0);
        counter!("longspan_recordings_incomplete_total").increment(0);
        let all: Shelf<Recording> = cx.archive.shelf();
        Recordings {
            decks: Decks::new(cx, tenants, stores, &all),
            cx: cx.clone(),
            tenants: tenants.clone(),
            erasures: erasures.clone(),
            rooms: rooms.clone(),
            webhooks: webhooks.clone(),
            board: stores.board.clone(),
            classes: classes.clone(),
            all,
            policies: cx.leader.collection(),
            stores: stores.clone(),
            receipts: cx.leader.collection(),
            shares: cx.leader.collection(),
            next_exports: Arc::default(),
        }
    }

    /// A recording of this tenant, or of any, whose objects exist.
    async fn find(&self, id: &str, tenant: Option<&Tenant>) -> Result<Arc<Recording>, Error> {
        let found = self
            .all
            .find(id, tenant.map_or("", |tenant| tenant))
            .await?;
        let created_ms = self.created_ms(tenant.map_or("", |tenant| tenant)).await;
        let found = found.filter(|found| is_listed(found, created_ms));
        found.ok_or_else(|| not_found(id))
    }

    /// When a tenant was created; 0 if it never was.
    async fn created_ms(&self, tenant: &str) -> u64 {
        match tenant.parse() {
            Ok(tenant) => (self.tenants.get(&tenant).await).map_or(0, |tenant| tenant.created_ms),
            Err(_) => 0,
        }
    }

    /// One page of recordings, the newest first. `store`: only those in this one; empty: in directories.
    pub async fn list(
        &self,
        mut query: Query,
        store: Option<&str>,
        limit: usize,
    ) -> Result<api::Recordings, Error> {
        let created_ms = self.created_ms(&query.tenant).await;
        query.label = store.unwrap_or_default().into();
        let page = self.all.list(query, limit + 1, |recording| {
            is_listed(recording, created_ms) && (store != Some("") || recording.store.is_none())
        });
        self.page(page.await?, limit).await
    }

    /// The same for those that have work left. They are all in the store.
    pub async fn list_in_progress(
        &self,
        query: Query,
        limit: usize,
    ) -> Result<api::Recordings, Error> {
        let created_ms = self.created_ms(&query.tenant).await;
        let page = (self.all.read().await?.find(WORKING).rev())
            .filter(|(id, recording)| {
                is_listed(recording, created_ms) && matches(&query, id, recording)
            })
            .take(limit + 1)
            .map(|(id, recording)| (id.clone(), recording.clone()))
            .collect();
        self.page(page, limit).await
    }

    async fn page(
        &self,
        found: Vec<(String, Arc<Recording>)>,
        limit: usize,
    ) -> Result<api::Recordings, Error> {
        let Page { items, next } = Page::new(found, limit, false, |(id, _)| id.clone());
        let recordings = self
            .views(items.into_iter().map(|(_, recording)| recording).collect())
            .await?;
        Ok(api::Recordings { recordings, next })
    }

    async fn views(&self, recordings: Vec<Arc<Recording>>) -> Result<Vec<api::Recording>, Error> {
        let names: Vec<_> = recordings
            .iter()
            .map(|recording| recording.name())
            .collect();
        let rooms = (self.cx.backbone).inspect(move |state| {
            Vec::from_iter(names.iter().map(|name| query::room_activity(state, name)))
        });
        let (rooms, mut cipher) = (rooms.await?, None);
        if self.has_secrets()? {
            cipher = self.cx.cipher().await.ok();
        }
        let (policies, stores) = (self.policies.view()?, self.stores.buckets.view()?);
        let view = |(recording, room): (&Arc<Recording>, _)| {
            let retention = policies::room_retention(&policies, &recording.name());
            let expires_ms = retention.expiry(&recording.columns(&recording.id));
            let problem = stores::bucket(&stores, recording.store.as_ref(), cipher.as_ref()).err();
            self.board
                .edges(|edges| view::view(recording, expires_ms, problem, room, edges))
        };
        Ok(recordings.iter().zip(&rooms).map(view).collect())
    }

    /// A recording of this tenant, or of any.
    pub async fn get(&self, id: &str, tenant: Option<&Tenant>) -> Result<api::Recording, Error> {
        let found = self.find(id, tenant).await?;
        Ok(self.views(vec![found]).await?.remove(0))
    }

    /// Starts to record a room, unless it is being recorded.
    pub async fn start(&self, room: &RoomName, author: &Author) -> Result<api::Recording, Error> {
        self.get(&self.start_for(room, author, None).await?, None)
            .await
    }

    async fn start_for(
        &self,
        room: &RoomName,
        author: &Author,
        egress: Option<&Egress>,
    ) -> Result<String, Error> {
        self.board.await_reports(&self.cx.backbone).await?;
        let mut checks = 0;
        let id = loop {
            match self.try_to_start(room, Some(author), egress).await {
                Err(Error::Unavailable(_)) if checks < CHECKS => checks += 1,
                result => break result?,
            }
            sleep(CHECK).await;
        };
        self.board.wake();
        Ok(id)
    }

    /// Returns the ID of the recording in progress. Without an author a policy starts it: then a recording that cannot
    /// start is stored as failed, and one without an edge waits for one.
    async fn try_to_start(
        &self,
        name: &RoomName,
        author: Option<&Author>,
        egress: Option<&Egress>,
    ) -> Result<String, Error> {
        let (room, suffix) = (
            &self.cx.backbone.activity(name).await?,
            hex(&random::<3>()?),
        );
        let started = self.cx.change_state(|tx| {
            // Concurrent starts conflict on the room's control. The cache may have that before it has the recording.
            if let Some(announced) = self
                .rooms
                .tables
                .update(tx, name, |control| control.recording.clone())?
            {
                self.all.get(tx, &announced)?;
            }
            let (all, stores) = (self.all.scan(tx)?, self.stores.buckets.scan(tx)?);
            if let Some(running) = of_room(&all, name)
                .find(|other| other.progress.ended_ms == 0 && !other.progress.is_orphaned)
            {
                if let Some((egress, author)) = egress.zip(author) {
                    let mut running = Recording::clone(running);
                    self.add_egress(&all, &mut running, room, egress)?;
                    tx.audit(
                        author,
                        Recording::KIND,
                        format!("{} of {name}", running.id),
                        "exported",
                    );
                    self.save(tx, &running)?;
                }
                return Ok((running.id.clone(), None));
            }
            let (now_ms, webhooks) = (unix_ms(), &self.webhooks.ids(&name.tenant)?);
            let due_ms = policies::due_ms(&*self.policies.view()?, name, room);
            let mut new = self.board.with_edges(|edges| {
                let facts = Facts {
                    now_ms,
                    room,
                    edges,
                    absent: &Default::default(),
                    webhooks,
                };
                let new = plan(&all, &stores, name, &suffix, author, due_ms, &facts)?;
                // Until the next poll, so that rooms that start together are spread.
                for recorder in &new.progress.recorders {
                    edges
                        .entry(recorder.edge.clone())
                        .and_modify(|edge| _ = edge.jobs.add(&name.tenant, 1));
                }
                Ok::<_, Error>(new)
            })?;
            if let Some(egress) = egress {
                self.add_egress(&all, &mut new, room, egress)?;
            }
            self.name_class(&mut new);
            self.use_policy(tx, name)?;
            if let Some(author) = author {
                tx.audit(
                    author,
                    Recording::KIND,
                    format!("{} of {name}", new.id),
                    "started",
                );
            }
            match self.save(tx, &new) {
                // At a limit. Only the failure is stored, until webhooks have it and the class is over.
                Err(Error::Refused(why)) if author.is_none() => {
                    let failed = new.refused(now_ms, room, webhooks, why);
                    self.all.put_beyond_limit(tx, &failed.id, &failed)?;
                    Ok((failed.id, failed.progress.failure))
                }
                saved => saved.map(|()| (new.id, new.progress.failure)),
            }
        });
        let (id, failure) = started.await?;
        if let Some(why) = failure {
            tracing::warn!(room = %name, why, "cannot record a room");
            counter!("longspan_recordings_failed_total").increment(1);
        }
        Ok(id)
    }

    /// Ends a room's newest recording, unless it has ended. Its policy starts no other one until the room has been empty or ended.
    pub async fn stop(&self, room: &RoomName, author: &Author) -> Result<api::Recording, Error> {
        let newest = of_room(&*self.all.read().await?, room)
            .find(|newest| !newest.progress.is_purged)
            .cloned();
        let newest = match newest {
            Some(newest) => Some(newest),
            None => {
                let is_kept = |recording: &Recording| !recording.progress.is_purged;
                let archived = self
                    .all
                    .list(Query::of(None, Some(room)), 1, is_kept)
                    .await?;
                archived.into_iter().map(|(_, recording)| recording).next()
            }
        };
        let newest =
            newest.ok_or_else(|| Error::Refused(format!("room {room} is not being recorded")))?;
        let unfinished: Vec<_> = of_room(&*self.all.read().await?, room)
            .filter(|recording| recording.progress.ended_ms == 0 || recording.progress.is_displaced)
            .cloned()
            .collect();
        for found in unfinished {
            let stop = |recording: &mut Recording| {
                (
                    recording.progress.blocks_policy,
                    recording.progress.is_displaced,
                ) = (true, false);
                recording.end(unix_ms(), unix_ms());
                Ok(())
            };
            self.change(&found, stop, author, "stopped").await?;
        }
        self.get(&newest.id, None).await
    }

    /// Has a recording's objects and spools deleted. Its links stop working within seconds.
    pub async fn delete(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let (found, state) = (self.find(id, tenant).await?, api::RecordingState::Deleting);
        let view = self.views(vec![found.clone()]).await?.remove(0);
        self.change(&found, delete, author, "deleted").await?;
        Ok(api::Recording { state, ..view })
    }

    /// Has an edge read all of a finished recording, and list its gaps again.
    pub async fn verify(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Recording, Error> {
        let verify = |recording: &mut Recording| {
            if recording.progress.finished == 0 || recording.progress.deleted_ms > 0 {
                let state = recording.state();
                return Err(Error::Refused(format!(
                    "recording {id} cannot be verified: its state is {state}"
                )));
            }
            recording.verify(unix_ms());
            Ok(())
        };
        self.change(&*self.find(id, tenant).await?, verify, author, "verified")
            .await?;
        self.get(id, tenant).await
    }

    /// A recording that was found in the database returns to the store.
    async fn change(
        &self,
        found: &Recording,
        change: impl Fn(&mut Recording) -> Result<(), Error>,
        author: &Author,
        action: &str,
    ) -> Result<(), Error> {
        let id = &found.id;
        let changed = self.cx.change_state(|tx| {
            let mut recording = self.all.get(tx, id)?.unwrap_or_else(|| found.clone());
            change(&mut recording)?;
            tx.audit(
                author,
                Recording::KIND,
                format!("{id} of {}", recording.name()),
                action,
            );
            self.save(tx, &recording)
        });
        changed.await.inspect(|()| self.board.wake())
    }

    /// All recordings of a room, also purged ones.
    pub(crate) async fn of_room(&self, room: &RoomName) -> Result<Vec<Arc<Recording>>, Error> {
        let all = self
            .all
            .list(Query::of(None, Some(room)), AUDITED, Recording::is_left)
            .await?;
        Ok(all.into_iter().map(|(_, recording)| recording).collect())
    }

    /// Whether a recording with jobs left matches.
    pub(crate) fn has_any(&self, query: &Query) -> Result<bool, Error> {
        let all = self.all.view()?;
        Ok(all
            .find(WORKING)
            .any(|(id, recording)| query.matches(&recording.columns(id))))
    }

    /// The number of a tenant's recordings that only the database has.
    pub(crate) async fn archived_of(&self, tenant: &Tenant) -> Result<usize, Error> {
        Ok(self
            .all
            .count_archived(&Query::of(Some(tenant), None))
            .await? as usize)
    }

    /// The size of the finished recordings, as in [`Shelf::sizes`].
    pub(crate) async fn sizes(
        &self,
        rooms: Option<&[(String, String)]>,
    ) -> Result<BTreeMap<(String, String), u64>, Error> {
        Ok(self.all.sizes(rooms).await?)
    }
}

/// A tenant that was created at this time does not see how its predecessor's recordings are deleted.
fn is_listed(recording: &Recording, created_ms: u64) -> bool {
    !recording.progress.is_purged && !(1..=created_ms).contains(&recording.progress.deleted_ms)
}

fn matches(query: &Query, id: &String, recording: &Recording) -> bool {
    query.matches(&recording.columns(id))
}

fn delete(recording: &mut Recording) -> Result<(), Error> {
    recording.delete(unix_ms());
    Ok(())
}

fn not_found(id: &str) -> Error {
    Error::NotFound(format!("recording {}", id.escape_debug()))
}

/// A new recording, with its store and its first recorders.
fn plan(
    all: &Table<Recording>,
    stores: &Table<Store>,
    name: &RoomName,
    suffix: &str,
    author: Option<&Author>,
    due_ms: Option<u64>,
    facts: &Facts,
) -> Result<Recording, Error> {
    let (now_ms, room) = (facts.now_ms, facts.room);
    if !room.exists {
        return Err(Error::NotFound(format!("room {name}")));
    } else if room.is_closed {
        return Err(Error::Refused(format!("room {name} has ended")));
    }
    let earlier = of_room(all, name)
        .next()
        .map_or(0, |it| it.progress.ended_ms)
        .max(room.ended_ms);
    let due_ms = due_ms.filter(|_| author.is_none());
    let near = room.origins.iter().find_map(|it| facts.edges.get(it));
    let near = near.map_or("", |it| &it.info.country);
    let store = stores::choose(stores, &name.tenant, room, near);
    let chosen = store.as_ref().ok().copied().flatten();
    let mut recording = Recording {
        id: longspan_store::archive::time_id(PREFIX, now_ms) + suffix,
        tenant: name.tenant.clone(),
        room: name.room.clone(),
        started_ms: longspan_room::recording::start_ms(now_ms, due_ms, earlier),
        started_by: author.map_or("policy", |it| &it.owner).into(),
        store: chosen.map(|it| it.name.clone()),
        progress: Progress {
            country: chosen.map(|it| it.country.clone()).unwrap_or_default(),
            is_packed: true,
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
