//! Rooms' slides, in the stores of recordings. The controller keeps their list; edges write, read and delete the pages.
//!
//! * `deck`: what is stored; `moves`: to another store.

mod deck;
mod moves;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{
        self, DecksReply, DeleteDeck, Job, StoredRecording, decks_request::Action, job::Task,
    },
    deck::{MAX_BYTES, MAX_PAGES, MAX_TITLE, is_id},
    ids::{NodeId, RoomName, Tenant},
};
use longspan_store::{Author, BULK, Collection, Resource, Transaction};

use self::deck::{DAY_MS, Deck};
use crate::{
    Error,
    context::Context,
    jobs::{
        Absent, Board, Feature, Round, WORKING, Work,
        placement::{Edge, Edges, choose, explain},
    },
    recordings::{copying::Copied, recording::Recording},
    stores::{self, Stores, moves::GONE_MS, places::Places},
    tenants::Tenants,
};

/// Enough for three new decks a day until the first ones expire.
// limit: decks of slides | room | A further one is refused
const MAX_PER_ROOM: usize = 600;
/// How often expired decks are looked for.
const EXPIRY_CHECK: Duration = Duration::from_secs(60);

/// See the [module](self).
#[derive(Clone)]
pub struct Decks {
    cx: Context,
    tenants: Tenants,
    board: Board,
    stores: Stores,
    all: Collection<Deck>,
    /// A recording needs the slides of its class until it is finished.
    recordings: Collection<Recording>,
}

impl Decks {
    pub(crate) fn new(
        cx: &Context,
        tenants: &Tenants,
        stores: &Stores,
        recordings: &Collection<Recording>,
    ) -> Decks {
        Decks {
            cx: cx.clone(),
            tenants: tenants.clone(),
            board: stores.board.clone(),
            stores: stores.clone(),
            all: cx.leader.collection(),
            recordings: recordings.clone(),
        }
    }

    /// Whether a room has any.
    pub(crate) async fn has_any(&self, room: &RoomName) -> Result<bool, Error> {
        Ok(self
            .all
            .read()
            .await?
            .find(&room.to_string())
            .next()
            .is_some())
    }

    /// The number of those in a bucket.
    pub(crate) async fn count_in(&self, store: &str) -> Result<usize, Error> {
        let all = self.all.read().await?;
        Ok(all.all().filter(|(_, deck)| deck.uses(Some(store))).count())
    }

    /// The decks of a room, of a tenant, or all; by ID. `only_on`: those whose only copy is on this edge, and
    /// if it is drained, also those on it that still get a copy elsewhere.
    pub async fn list(
        &self,
        tenant: Option<&Tenant>,
        room: Option<&RoomName>,
        only_on: Option<&NodeId>,
    ) -> Result<Vec<api::Deck>, Error> {
        let directory = match only_on {
            Some(edge) => self.stores.own_directory(edge).await?,
            None => None,
        };
        let absent = self.cx.backbone.inspect(Absent::of).await?;
        let edges = self.board.edges(Edges::clone);
        let places = Places::new(&edges, std::iter::empty(), &absent, 0);
        let mut held = Vec::new();
        if let Some(own) = directory.as_deref()
            && only_on.is_some_and(|edge| absent.drained.contains(edge))
        {
            for (id, deck) in self.all.read().await?.all() {
                if deck.directories().contains(&own) {
                    held.push((id.clone(), deck.clone()));
                }
            }
        }
        let pending = self.stores.pending_copies(held).await?;
        let all = self.all.read().await?;
        let found = match room {
            Some(room) => all.find(&room.to_string()),
            None => all.of_tenant(tenant),
        };
        let is_only_on = |deck: &Deck, edge| {
            let all = deck.directories();
            directory
                .as_ref()
                .is_some_and(|it| all.contains(&it.as_str()))
                && (pending.contains(&deck.id) || !places.has_other(&all, edge))
        };
        let is_wanted =
            |deck: &Deck| deck.is_listed() && only_on.is_none_or(|edge| is_only_on(deck, edge));
        let listed = Vec::from_iter(
            found
                .map(|(_, deck)| deck)
                .filter(|deck| is_wanted(deck))
                .cloned(),
        );
        drop(all);
        Ok(listed.iter().map(|deck| self.view(deck)).collect())
    }

    /// A deck of this tenant, or of any.
    pub async fn get(&self, id: &String, tenant: Option<&Tenant>) -> Result<api::Deck, Error> {
        Ok(self.view(&*self.listed(id, tenant).await?))
    }

    async fn listed(&self, id: &String, tenant: Option<&Tenant>) -> Result<Arc<Deck>, Error> {
        let found = self.all.read().await?.get(id).cloned();
        found
            .filter(|deck| deck.is_listed() && tenant.is_none_or(|own| *own == deck.tenant))
            .ok_or_else(|| not_found(id))
    }

    fn view(&self, deck: &Deck) -> api::Deck {
        self.board.edges(|edges| deck.view(edges))
    }

    /// Has the pages of a deck deleted, if `is_own`. Edges refuse them within seconds.
    async fn remove(
        &self,
        id: &String,
        is_own: impl Fn(&Deck) -> bool,
        author: &Author,
    ) -> Result<Deck, Error> {
        let removed = self.cx.change(|tx| {
            let found = self
                .all
                .get(tx, id)?
                .filter(|deck| is_own(deck) && deck.deleted_ms == 0);
            let found = found.ok_or_else(|| not_found(id))?;
            if found.pages > 0 {
                tx.audit(
                    author,
                    Deck::KIND,
                    format!("{id} of {}", found.name()),
                    "deleted",
                );
            }
            let mut deck = found.clone();
            deck.delete(unix_ms());
            self.save(tx, &deck).map(|()| found)
        });
        removed.await.inspect(|_| self.board.wake())
    }

    /// Deletes a deck of this tenant, or of any.
    pub async fn delete(
        &self,
        id: &String,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Deck, Error> {
        let is_own = |deck: &Deck| tenant.is_none_or(|own| *own == deck.tenant);
        Ok(self.view(&self.remove(id, is_own, author).await?))
    }

    /// Answers an edge, which has authorized the user.
    pub async fn serve(
        &self,
        edge: &NodeId,
        room: &RoomName,
        (action, deck): (Action, control::Deck),
        author: &Author,
    ) -> Result<DecksReply, Error> {
        let decks = match action {
            Action::List => {
                let all = self.all.read().await?;
                let listed = all
                    .find(&room.to_string())
                    .filter(|(_, deck)| deck.is_listed());
                let mut decks = Vec::from_iter(listed.map(|(_, deck)| deck.message()));
                decks.sort_by_key(|deck| deck.created_ms);
                decks
            }
            Action::Find => return self.find(edge, room, &deck.id, false).await,
            Action::FindRecorded => return self.find(edge, room, &deck.id, true).await,
            Action::Begin => return self.begin(edge, room, deck).await,
            Action::Finish => vec![self.finish(room, &deck, author).await?.message()],
            Action::Delete => match self
                .remove(&deck.id, |deck| deck.name() == *room, author)
                .await
            {
                Err(Error::NotFound(_)) => Vec::new(),
                removed => vec![removed?.message()],
            },
        };
        Ok(DecksReply {
            decks,
            ..DecksReply::default()
        })
    }

    async fn find(
        &self,
        edge: &NodeId,
        room: &RoomName,
        id: &String,
        is_recorded: bool,
    ) -> Result<DecksReply, Error> {
        let found = self.all.read().await?.get(id).cloned();
        let is_wanted = |deck: &Arc<Deck>| {
            deck.name() == *room && (deck.is_listed() || (is_recorded && deck.pages > 0))
        };
        let Some(deck) = found.filter(is_wanted) else {
            return Ok(DecksReply::default());
        };
        let activity = self.board.settled_activity(&self.cx.backbone, room).await?;
        // A backend that checks its upload does not show it.
        if activity.has_sessions && deck.is_listed() && deck.used_ms + DAY_MS < unix_ms() {
            let used = self.cx.change(|tx| match self.all.get(tx, id)? {
                Some(deck) => self.save(
                    tx,
                    &Deck {
                        used_ms: unix_ms(),
                        ..deck
                    },
                ),
                None => Ok(()),
            });
            // The class continues if the store cannot be written.
            let _ = used.await;
        }
        let holders = self.board.edges(|edges| {
            let holders = deck.holders(&activity, edges, edge);
            match holders.is_empty() {
                true => Err(format!(
                    "no edge can read the slides ({})",
                    explain(edges, deck.need(&activity))
                )),
                false => Ok(holders),
            }
        });
        let holders = holders.map_err(Error::Unavailable)?;
        let mut reply = DecksReply {
            decks: vec![deck.message()],
            ..DecksReply::default()
        };
        match holders.first() == Some(edge) {
            true => reply.place = Some(self.place(&deck).await?),
            false => reply.holders = holders.into_iter().map(Into::into).collect(),
        }
        Ok(reply)
    }

    async fn place(&self, deck: &Deck) -> Result<StoredRecording, Error> {
        let cipher = match deck.store {
            Some(_) => Some(self.cx.cipher().await?),
            None => None,
        };
        let bucket = stores::bucket(
            &*self.stores.buckets.read().await?,
            deck.store.as_ref(),
            cipher.as_ref(),
        );
        Ok(deck.place(bucket.map_err(Error::Unavailable)?))
    }

    async fn begin(
        &self,
        edge: &NodeId,
        room: &RoomName,
        asked: control::Deck,
    ) -> Result<DecksReply, Error> {
        let Decks {
            cx,
            board,
            all: decks,
            ..
        } = self;
        if !is_id(&asked.id) || asked.title.chars().count() > MAX_TITLE {
            return Err(Error::Invalid("the deck's ID or title is invalid".into()));
        }
        let (activity, max_bytes) = (
            self.board.settled_activity(&self.cx.backbone, room).await?,
            self.room_left(&room.tenant).await?,
        );
        let own = board.edges(|edges| edges.get(edge).cloned());
        let near = own.as_ref().map_or("", |own| &own.info.country);
        let store = stores::choose(
            &*self.stores.buckets.read().await?,
            &room.tenant,
            &activity,
            near,
        )
        .map_err(Error::Refused)?
        .cloned();
        let mut deck = Deck {
            id: asked.id,
            tenant: room.tenant.clone(),
            room: room.room.clone(),
            title: asked.title,
            pages: 0,
            bytes: 0,
            country: store
                .as_ref()
                .map_or(near, |store| &store.country)
                .to_owned(),
            store: store.map(|store| store.name),
            directory: String::new(),
            created_ms: unix_ms(),
            used_ms: 0,
            deleted_ms: 0,
            worker: None,
            copies: Default::default(),
            moving: None,
            move_failure: None,
            is_purged: false,
        };
        // The directory of an ephemeral edge goes with its machine.
        let has_safer = |own: &Edge| {
            own.info.is_ephemeral
                && deck.store.is_none()
                && board.edges(|edges| {
                    let best = choose(
                        edges.values().filter(|edge| !edge.info.http.is_empty()),
                        deck.need(&activity),
                        &[],
                    );
                    best.is_some_and(|best| {
                        !best.info.is_ephemeral
                            && best.info.is_free
                            && best.directory() != own.directory()
                    })
                })
        };
        let Some(own) = own
            .as_ref()
            .filter(|own| own.obstacle(deck.need(&activity)).is_none() && !has_safer(own))
        else {
            let need = deck.need(&activity);
            let url = board.edges(|edges| {
                let other = choose(
                    edges.values().filter(|edge| !edge.info.http.is_empty()),
                    need,
                    &[],
                );
                let why = || {
                    Error::Unavailable(format!(
                        "no edge can store slides ({})",
                        explain(edges, need)
                    ))
                };
                other.map(|other| other.info.http.clone()).ok_or_else(why)
            })?;
            return Ok(DecksReply {
                url,
                ..DecksReply::default()
            });
        };
        if deck.store.is_none() {
            deck.directory = own.directory().into();
        }
        let place = Some(self.place(&deck).await?);
        let begun = cx.change(|tx| {
            self.tenants.require(tx, &room.tenant)?;
            // The request may have been sent twice.
            match decks.get(tx, &deck.id)? {
                Some(known) if known.name() == *room && known.pages == 0 => Ok(()),
                Some(_) => Err(Error::Refused("the deck's ID is in use".into())),
                None if decks.view()?.find(&room.to_string()).count() >= MAX_PER_ROOM => Err(Error::Refused(format!(
                    "the limit of {MAX_PER_ROOM} decks of slides per room is reached; delete one"
                ))),
                None => Ok(decks.put(tx, &deck.id, &deck)?),
            }
        });
        begun.await?;
        Ok(DecksReply {
            place,
            max_bytes,
            ..DecksReply::default()
        })
    }

    async fn finish(
        &self,
        room: &RoomName,
        written: &control::Deck,
        author: &Author,
    ) -> Result<Deck, Error> {
        let (id, max_bytes) = (&written.id, self.room_left(&room.tenant).await?);
        let activity = self.cx.backbone.activity(room).await?;
        let absent = self.cx.backbone.inspect(Absent::of).await?;
        let finished = self.cx.change(|tx| {
            let deck = self
                .all
                .get(tx, id)?
                .filter(|deck| deck.name() == *room && deck.deleted_ms == 0);
            let mut deck = deck.ok_or_else(|| {
                Error::Refused("the slides were deleted during their upload".into())
            })?;
            if deck.pages > 0 {
                return Ok(deck);
            } else if written.bytes > max_bytes || !(1..=MAX_PAGES).contains(&written.pages) {
                return Err(Error::Refused(
                    "the slides exceed the tenant's quota (slides_mb)".into(),
                ));
            }
            (deck.pages, deck.bytes) = (written.pages, written.bytes);
            (self.stores).places(&absent, |places| deck.advance_copies(&activity, places))?;
            tx.audit(author, Deck::KIND, format!("{id} of {room}"), "added");
            self.save(tx, &deck).map(|()| deck)
        });
        finished.await
    }

    /// The size of the largest deck that a tenant may add.
    async fn room_left(&self, tenant: &Tenant) -> Result<u64, Error> {
        let Some(quota_mb) = self.tenants.get(tenant).await?.quotas.slides_mb else {
            return Ok(MAX_BYTES);
        };
        let all = self.all.read().await?;
        let listed = all
            .of_tenant(Some(tenant))
            .filter(|(_, deck)| deck.is_listed());
        let used = listed.map(|(_, deck)| deck.bytes).sum();
        Ok((u64::from(quota_mb) * 1_000_000)
            .saturating_sub(used)
            .min(MAX_BYTES))
    }

    /// Whether pages of a tenant, or of one of its rooms, still have to be deleted.
    pub(crate) fn is_deleting(&self, tenant: &str, room: &str) -> Result<bool, Error> {
        let all = self.all.view()?;
        let mut deleted = all.find(WORKING).filter(|(_, deck)| deck.deleted_ms > 0);
        Ok(deleted
            .any(|(_, deck)| *deck.tenant == *tenant && (room.is_empty() || *deck.room == *room)))
    }

    /// Deletes the decks that have expired. Never returns.
    pub(crate) async fn expire(&self) {
        loop {
            tokio::time::sleep(EXPIRY_CHECK).await;
            let failed = |why: &Error| tracing::debug!(%why, "cannot delete expired slides");
            while let Ok(BULK) = self.delete_expired().await.inspect_err(failed) {}
        }
    }

    async fn delete_expired(&self) -> Result<usize, Error> {
        let now_ms = self.cx.retention_ms().await?;
        let is_due = |deck: &Deck| deck.deleted_ms == 0 && deck.expires_ms() < now_ms;
        let due: Vec<String> = (self.all.read().await?.all())
            .filter(|(_, deck)| is_due(deck))
            .take(BULK)
            .map(|(id, _)| id.clone())
            .collect();
        let deleted = self.cx.change(|tx| {
            for id in &due {
                if let Some(mut deck) = self.all.get(tx, id)?.filter(is_due) {
                    deck.delete(unix_ms());
                    self.save(tx, &deck)?;
                }
            }
            Ok(due.len())
        });
        deleted.await
    }
}

fn not_found(id: &str) -> Error {
    Error::NotFound(format!("deck {}", id.escape_debug()))
}

impl Work for Deck {
    fn room(&self) -> RoomName {
        self.name()
    }

    fn events(&self) -> Vec<(api::RoomEvent, &[String])> {
        Vec::new()
    }

    fn delivered(&mut self, _: &api::RoomEvent, _: &str) {}
}

/// The work is to move and delete pages.
impl Feature for Decks {
    type Work = Deck;

    fn collection(&self) -> &Collection<Deck> {
        &self.all
    }

    fn has_secrets(&self) -> Result<bool, Error> {
        Ok(self.stores.buckets.view()?.count(None) > 0)
    }

    fn advance(&self, deck: &mut Deck, room: &RoomActivity, round: &Round) -> Result<bool, Error> {
        self.stores.places(&round.absent, |places| {
            deck.advance_move(room, places.edges, places.now_ms);
            deck.advance_copies(room, places);
        })?;
        if deck.deleted_ms == 0 {
            return Ok(false);
        }
        // A recording copies the slides that it shows when it is finished.
        let is_needed =
            (self.recordings.view()?.find(&deck.name().to_string())).any(|(_, recording)| {
                let progress = &recording.progress;
                let is_unfinished = progress.finished == 0
                    && progress.deleted_ms == 0
                    && progress.failure.is_none();
                is_unfinished && deck.pages > 0 && recording.started_ms <= deck.deleted_ms
            });
        // Pages stay where they are after a change of residency, and must still be deleted.
        let room = RoomActivity {
            countries: Default::default(),
            ..room.clone()
        };
        self.board.edges(|edges| {
            let worker = deck.worker.as_ref().and_then(|edge| edges.get(edge));
            let worker = worker.filter(|edge| !edge.is_lost);
            let status = worker.and_then(|edge| edge.status(&deck.id));
            deck.is_purged = (status.is_some_and(|status| status.is_done)
                && deck.moving.is_none()
                && deck.copies.is_empty())
                || unix_ms() > deck.deleted_ms + GONE_MS;
            if worker.is_none() && !is_needed {
                deck.worker =
                    choose(edges.values(), deck.need(&room), &[]).map(|edge| edge.info.id.clone());
            }
        });
        Ok(false)
    }

    fn save(&self, tx: &mut Transaction, deck: &Deck) -> Result<(), Error> {
        match deck.is_purged {
            true => drop(self.all.delete(tx, &deck.id)?),
            false => self.all.put_beyond_limit(tx, &deck.id, deck)?,
        }
        Ok(())
    }

    fn log(_: &Deck, after: &Deck) {
        tracing::debug!(
            deck = after.id,
            is_purged = after.is_purged,
            "moving or deleting slides"
        );
    }

    fn jobs(&self, deck: &Deck, round: &Round) -> Result<Vec<(NodeId, Job)>, Error> {
        let all = self.stores.buckets.view()?;
        let bucket = |store: &Option<String>| {
            stores::bucket(&all, store.as_ref(), round.cipher.as_ref()).ok()
        };
        let moving = deck.moving.as_ref();
        let transfer =
            moving.and_then(|other| deck.move_job([bucket(&deck.store)?, bucket(&other.store)?]));
        let bucket = bucket(&deck.store);
        let job = deck.worker.clone().zip(bucket).map(|(edge, bucket)| {
            let (id, place, pages) = (deck.id.clone(), Some(deck.place(bucket)), deck.pages);
            let task = Some(Task::DeleteDeck(DeleteDeck { place, pages }));
            (edge, Job { id, task })
        });
        drop(all);
        let copies = self.board.edges(|edges| deck.copy_jobs(edges));
        Ok(job.into_iter().chain(transfer).chain(copies).collect())
    }

    fn report(&self, _: &[(Arc<Deck>, Option<RoomActivity>)]) {}
}
