//! Moves a deck to another store. An edge copies and checks its pages; then an edge deletes the old ones.

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Bucket, Job, JobStatus, Transfer, job::Task},
    ids::NodeId,
};
use longspan_store::{Author, Resource};

use super::{Decks, deck::Deck, not_found};
use crate::{
    Error,
    jobs::{
        Feature,
        placement::{Edge, Edges, choose},
    },
    stores::moves::{GONE_MS, Move, OVERLAP_MS, Worker},
};

impl Deck {
    /// Whether it has or gets pages in this store; none: in its directory.
    pub fn uses(&self, store: Option<&str>) -> bool {
        self.store.as_deref() == store
            || self
                .moving
                .as_ref()
                .is_some_and(|other| other.store.as_deref() == store)
    }

    /// Its present store cancels a move that is still copying. The error is the reason for a refusal.
    pub fn begin_move(
        &mut self,
        to: &api::RecordingStore,
        room: &RoomActivity,
        now_ms: u64,
    ) -> Result<(), String> {
        let (store, country) = (Some(to.name.clone()), to.country.clone());
        let is_there = self.store == store;
        match &mut self.moving {
            Some(other) if is_there && other.unwanted_ms == 0 => other.unwanted_ms = now_ms,
            _ if is_there => {}
            Some(other) if other.store == store && other.unwanted_ms == 0 => {}
            Some(_) => return Err("it is being moved".into()),
            None if to.tenant.as_ref().is_some_and(|own| **own != *self.tenant) => {
                return Err("that store is another tenant's".into());
            }
            None if !room.allows(&country) => {
                return Err(format!("{country} is outside its room's residency"));
            }
            None => {
                self.moving = Some(Box::new(Move {
                    store,
                    country,
                    unwanted_ms: 0,
                    worker: None,
                }));
                self.move_failure = None;
            }
        }
        Ok(())
    }

    pub fn advance_move(&mut self, room: &RoomActivity, edges: &Edges, now_ms: u64) {
        let (status, has_directory) = (self.move_status(edges), self.uses(None));
        let Some(mut other) = self.moving.take() else {
            return;
        };
        let is_present =
            |worker: &Worker| edges.get(&worker.edge).is_some_and(|edge| !edge.is_lost);
        if self.deleted_ms > 0 && other.unwanted_ms == 0 {
            (other.unwanted_ms, other.worker) = (now_ms, None);
        } else if let Some(status) = status.filter(|status| status.is_done) {
            self.move_failure = Some(status.error.clone()).filter(|why| !why.is_empty());
            if other.unwanted_ms > 0 || self.move_failure.is_some() {
                return;
            }
            std::mem::swap(&mut self.store, &mut other.store);
            std::mem::swap(&mut self.country, &mut other.country);
            (other.unwanted_ms, other.worker) = (now_ms, None);
        } else if now_ms < other.unwanted_ms + OVERLAP_MS {
            other.worker = None;
        } else if !other.worker.as_ref().is_some_and(is_present) {
            // After a change of residency, only an edge outside it may have the directory.
            let mut room = room.clone();
            if has_directory && !room.countries.is_empty() {
                room.countries
                    .extend([self.country.clone(), other.country.clone()]);
            }
            let mut need = self.need(&room);
            need.directory = has_directory.then_some(&self.directory);
            other.worker = choose(edges.values(), need, &[]).map(|edge| Worker::new(edge, now_ms));
        }
        let is_abandoned = (1..now_ms.saturating_sub(GONE_MS)).contains(&other.unwanted_ms);
        self.moving = (!is_abandoned).then_some(other);
    }

    /// Its job, with the buckets of the deck and of its second place.
    pub fn move_job(&self, buckets: [Option<Bucket>; 2]) -> Option<(NodeId, Job)> {
        let (edge, id) = self.moving.as_ref()?.job_id(&self.id)?;
        let [from, to] = buckets.map(|bucket| Some(self.place(bucket)));
        let (deletes, pages) = (self.moving.as_ref()?.unwanted_ms > 0, self.pages);
        let task = Some(Task::Transfer(Transfer {
            from,
            to,
            deletes,
            pages,
        }));
        Some((edge.clone(), Job { id, task }))
    }

    pub fn problem(&self, edges: &Edges) -> Option<String> {
        let has_directory = || {
            edges
                .values()
                .any(|edge| edge.is_present() && edge.directory() == self.directory)
        };
        let is_holder =
            |edge: &Edge| edge.is_present() && self.directories().contains(&edge.directory());
        let why = match &self.moving {
            None if self.store.is_none() && !edges.values().any(is_holder) => {
                return Some("it cannot be shown: no connected edge has its directory".into());
            }
            None => self.move_failure.as_deref()?,
            Some(_) if self.uses(None) && !has_directory() => "no connected edge has its directory",
            Some(_) => &self.move_status(edges)?.error,
        };
        (!why.is_empty()).then(|| format!("it cannot be moved: {why}"))
    }

    fn move_status<'a>(&self, edges: &'a Edges) -> Option<&'a JobStatus> {
        let (edge, id) = self.moving.as_ref()?.job_id(&self.id)?;
        edges.get(edge)?.status(&id)
    }
}

impl Decks {
    /// Begins to move a deck to a store.
    pub async fn move_to(
        &self,
        id: &String,
        to: &String,
        author: &Author,
    ) -> Result<api::Deck, Error> {
        let room = self
            .board
            .settled_activity(&self.cx.backbone, &self.listed(id, None).await?.name())
            .await?;
        let refused =
            |why: &str| Error::Refused(format!("cannot move {id} to {}: {why}", to.escape_debug()));
        let begun = self.cx.change(|tx| {
            let store = self.stores.buckets.get(tx, to)?;
            let store =
                store.ok_or_else(|| Error::NotFound(format!("store {}", to.escape_debug())))?;
            let deck = self.all.get(tx, id)?.filter(Deck::is_listed);
            let mut deck = deck.ok_or_else(|| not_found(id))?;
            deck.begin_move(&store.settings, &room, unix_ms())
                .map_err(|why| refused(&why))?;
            let name = format!("{id} of {}", deck.name());
            tx.audit(author, Deck::KIND, name, &format!("moved to {to}"));
            self.save(tx, &deck)
        });
        begun.await?;
        self.board.wake();
        self.get(id, None).await
    }
}
