//! A deck of slides, and the edges that can read it. Pure. Times are Unix ms; 0: not yet.

use longspan_api as api;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{self, Bucket, DeleteDeck, Job, StoredRecording, Transfer, job::Task},
    ids::{NodeId, Room, RoomName, Tenant},
};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use crate::{
    jobs::{
        WORKING,
        placement::{Edge, Edges, Need},
    },
    recordings::copying::Copied,
    stores::{
        copies::{Copies, Original},
        moves::Move,
        places::{Places, remote},
    },
};

pub(super) const DAY_MS: u64 = 24 * 3_600_000;
/// How long a deck is kept after it was added or last shown: longer than any school holiday.
const KEPT_MS: u64 = 180 * DAY_MS;
/// An upload that has not ended by then was abandoned. Its edge gives up earlier.
const UPLOAD_MS: u64 = 2 * 3_600_000;
/// The edges that another one is told to ask.
const HOLDERS: usize = 3;

/// A set of slides. Its pages are the objects `TENANT/ROOM/ID/1` and so on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deck {
    pub id: String,
    pub tenant: Tenant,
    pub room: Room,
    pub title: String,
    /// 0 while it is being uploaded.
    pub pages: u32,
    pub bytes: u64,
    /// The name of its store; none: the directory.
    pub store: Option<String>,
    pub directory: String,
    pub country: String,
    pub created_ms: u64,
    /// When an edge last read it during a class, to within a day.
    pub used_ms: u64,
    pub deleted_ms: u64,
    /// The edge that deletes its pages.
    pub worker: Option<NodeId>,
    /// The other directories that have it.
    #[serde(default, skip_serializing_if = "Copies::is_empty")]
    pub copies: Copies,
    /// Its second place, while it is being moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Box<Move>>,
    /// Why its last move was given up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_failure: Option<String>,
    /// Its pages are gone, and so it is not stored.
    #[serde(skip)]
    pub is_purged: bool,
}

impl Resource for Deck {
    const KIND: &str = "deck";
    const KEYS: &[&str] = &["decks/{}"];
    /// The leader keeps them in memory, about 400 bytes each.
    const LIMIT: Limit = Limit::shared(500_000, "decks of slides", "delete unused ones");
    const VERSION: u32 = 2;
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.tenant.clone())
    }

    fn room(&self, _: &String) -> Option<Room> {
        Some(self.room.clone())
    }

    fn indexes(&self, _: &String) -> Vec<String> {
        match self.deleted_ms {
            0 if self.moving.is_some() || self.copies.has_work() => {
                vec![self.name().to_string(), WORKING.into()]
            }
            0 => vec![self.name().to_string()],
            _ => vec![WORKING.into()],
        }
    }

    fn in_use(&self, id: &String) -> Option<(String, &'static str)> {
        (self.deleted_ms == 0).then(|| (format!("{id} of {}", self.name()), "deleted"))
    }

    /// An edge still has to delete its pages.
    fn without_tenant(mut self, now_ms: u64) -> Option<Deck> {
        self.delete(now_ms);
        Some(self)
    }
}

impl Deck {
    pub fn name(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    pub fn is_listed(&self) -> bool {
        self.pages > 0 && self.deleted_ms == 0
    }

    /// The directories that have its pages. None if it is in a bucket.
    pub fn directories(&self) -> Vec<&str> {
        match self.store {
            Some(_) => Vec::new(),
            None => self.copies.directories(&self.directory, 1),
        }
    }

    pub fn copy_jobs(&self, edges: &Edges) -> Vec<(NodeId, Job)> {
        let (place, pages) = (|| self.place(None), self.pages);
        let write = |room: &RoomActivity, edge: &NodeId| {
            Some(Task::Transfer(Transfer {
                from: Some(remote(place(), &self.directories(), room, edges, edge)?),
                to: Some(place()),
                deletes: false,
                pages,
            }))
        };
        let delete = || {
            let place = Some(place());
            Task::DeleteDeck(DeleteDeck { place, pages })
        };
        self.copies.jobs(&self.id, write, delete)
    }

    pub fn expires_ms(&self) -> u64 {
        match self.pages {
            0 => self.created_ms + UPLOAD_MS,
            _ => self.created_ms.max(self.used_ms) + KEPT_MS,
        }
    }

    pub fn delete(&mut self, now_ms: u64) {
        if self.deleted_ms == 0 {
            self.deleted_ms = now_ms;
            self.title.clear();
        }
    }

    /// What an edge needs to use its store.
    pub fn need<'a>(&'a self, room: &'a RoomActivity) -> Need<'a> {
        Need {
            room,
            directory: self.store.is_none().then_some(&self.directory),
            spools: false,
        }
    }

    /// The edges that read its store: those in its country if there are any, so that the pages travel over the backbone. `asking`
    /// is the first if it is one of them.
    pub fn holders(&self, room: &RoomActivity, edges: &Edges, asking: &NodeId) -> Vec<NodeId> {
        let (directories, need) = (self.directories(), self.need(room));
        let mut able = Vec::from_iter(edges.values().filter(|edge| {
            let own = directories
                .iter()
                .copied()
                .find(|it| *it == edge.directory());
            let directory = own.or(need.directory);
            edge.obstacle(Need { directory, ..need }).is_none()
        }));
        let is_near = |edge: &&Edge| edge.info.country == self.country;
        if self.store.is_some() && able.iter().any(is_near) {
            able.retain(is_near);
        }
        able.sort_by_key(|Edge { info, .. }| {
            (
                info.id != *asking,
                !info.is_free,
                !room.edges.contains(&info.id),
            )
        });
        Vec::from_iter(able.iter().take(HOLDERS).map(|edge| edge.info.id.clone()))
    }

    pub fn place(&self, bucket: Option<Bucket>) -> StoredRecording {
        StoredRecording {
            id: self.id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            bucket,
            ..StoredRecording::default()
        }
    }

    /// For edges.
    pub fn message(&self) -> control::Deck {
        control::Deck {
            id: self.id.clone(),
            title: self.title.clone(),
            pages: self.pages,
            bytes: self.bytes,
            created_ms: self.created_ms,
            expires_ms: self.expires_ms(),
        }
    }

    pub fn view(&self, edges: &Edges) -> api::Deck {
        api::Deck {
            id: self.id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            title: self.title.clone(),
            pages: self.pages,
            bytes: self.bytes,
            store: self.store.clone(),
            country: self.country.clone(),
            created_ms: self.created_ms,
            expires_ms: self.expires_ms(),
            is_moving: self.moving.is_some(),
            problems: (self.problem(edges).into_iter())
                .chain(self.copies.problems(&self.id, edges))
                .collect(),
        }
    }
}

impl Copied for Deck {
    fn copies(&self) -> &Copies {
        &self.copies
    }

    fn advance_copies(&mut self, room: &RoomActivity, places: &Places) {
        let original = Original {
            id: &self.id,
            directory: &mut self.directory,
            country: &mut self.country,
            // Its pages never change.
            version: u64::from(self.pages > 0),
            bytes: self.bytes,
            is_unwanted: self.store.is_some() || self.deleted_ms > 0,
            is_busy: self.moving.as_ref().is_some_and(|it| it.worker.is_some()),
            is_awaited: self.moving.is_some(),
        };
        self.copies.advance(original, room, places);
    }
}
