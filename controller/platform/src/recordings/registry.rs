//! The leader's copy of the records below `recordings/`, which only it changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_proto::{control::Bucket, ids::RoomName};

use super::{policies::Policies, recording::Recording, store_record::StoreRecord};
use crate::store::Revision;

/// See the [module](self).
#[derive(Default)]
pub struct Registry {
    by_id: BTreeMap<String, (Revision, Arc<Recording>)>,
    by_room: BTreeSet<(RoomName, String)>,
    /// Those that [have work](Recording::has_work).
    working: BTreeSet<String>,
    /// By name.
    pub stores: BTreeMap<String, (StoreRecord, Bucket)>,
    /// Shared with the state's loop while that looks for rooms to record.
    pub policies: Arc<Policies>,
}

impl Registry {
    /// Takes a record as of a revision; none: it was deleted. Changes may be reported out of order.
    pub fn set(&mut self, id: &str, revision: Revision, recording: Option<Recording>) {
        if self.by_id.get(id).is_some_and(|it| it.0 > revision) {
            return;
        }
        self.working.remove(id);
        if let Some((_, before)) = self.by_id.remove(id) {
            self.by_room.remove(&(before.name(), id.into()));
        }
        if let Some(recording) = recording {
            self.working
                .extend(recording.has_work().then(|| id.to_owned()));
            self.by_room.insert((recording.name(), id.into()));
            self.by_id
                .insert(id.into(), (revision, Arc::new(recording)));
        }
    }

    /// The revision of a record.
    pub fn revision(&self, id: &str) -> Revision {
        self.by_id.get(id).map_or(0, |it| it.0)
    }

    /// The number of records.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// A recording whose objects exist.
    pub fn get(&self, id: &str) -> Option<&Arc<Recording>> {
        Some(&self.by_id.get(id)?.1).filter(|it| !it.progress.is_purged)
    }

    /// The recordings whose objects exist, the newest first.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Recording>> {
        let all = self.by_id.values().rev().map(|it| &it.1);
        all.filter(|it| !it.progress.is_purged)
    }

    /// All records of a room, the newest first.
    pub fn of_room(&self, room: &RoomName) -> impl Iterator<Item = &Arc<Recording>> + use<'_> {
        // IDs consist of letters, digits and `-`.
        let range = (room.clone(), String::new())..(room.clone(), "~".into());
        let ids = self.by_room.range(range).rev();
        ids.filter_map(|(_, id)| Some(&self.by_id.get(id)?.1))
    }

    /// A room's recording in progress.
    pub fn in_progress(&self, room: &RoomName) -> Option<Arc<Recording>> {
        self.of_room(room)
            .find(|it| it.progress.ended_ms == 0)
            .cloned()
    }

    /// The records with work left.
    pub fn working(&self) -> impl Iterator<Item = &Arc<Recording>> {
        self.working
            .iter()
            .filter_map(|id| Some(&self.by_id.get(id)?.1))
    }

    /// The bucket of a recording: none for a directory, an error if its store's record is gone.
    pub fn bucket(&self, recording: &Recording) -> Result<Option<&Bucket>, String> {
        let find = |name: &String| match self.stores.get(name) {
            Some((_, bucket)) => Ok(bucket),
            None => Err(format!("its store {name} is not defined")),
        };
        recording.store.as_ref().map(find).transpose()
    }
}
