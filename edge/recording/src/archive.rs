//! Reads one recording: merges its index files, and finds an intact copy of each object.

use std::{collections::BTreeSet, ops::Range};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use longspan_proto::control::StoredRecording;
use metrics::counter;
use parking_lot::{Mutex, RwLock};

use crate::{
    index::{Index, Position, Segment, sha256},
    manifest::{Manifest, PAGE_MS},
    pages,
    storage::{CONCURRENCY, Storage, StoreError},
    upload::index_folder,
};

/// The merged index of a finished recording.
pub const INDEX: &str = "index.jsonl";

/// See the [module](self).
pub struct Archive {
    pub recording: StoredRecording,
    pub storage: Storage,
    pub index: RwLock<Index>,
    /// The recorders' index files that have been read.
    read: Mutex<BTreeSet<String>>,
}

/// None if the object is missing.
fn found<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(StoreError::Missing(_)) => Ok(None),
        result => result.map(Some),
    }
}

impl Archive {
    /// Its index is empty.
    pub fn new(recording: StoredRecording, storage: Storage) -> Archive {
        Archive {
            recording,
            storage,
            index: RwLock::default(),
            read: Mutex::default(),
        }
    }

    /// Reads the merged index, or the recorders' own if that is damaged.
    pub async fn load_finished(&self) -> Result<(), StoreError> {
        let file = found(self.storage.get(INDEX).await)?.unwrap_or_default();
        let parse = move || {
            let mut index = Index::default();
            index.read(&file).then_some(index)
        };
        match tokio::task::spawn_blocking(parse).await {
            Ok(Some(index)) => *self.index.write() = index,
            _ => self.load_copies().await?,
        }
        Ok(())
    }

    /// Reads the recorders' index files that are new.
    pub async fn load_copies(&self) -> Result<(), StoreError> {
        let folders: Vec<_> = self
            .recording
            .recorders
            .iter()
            .map(|it| index_folder(it))
            .collect();
        // A file that is gone has been merged into a newer one, which the second pass finds.
        for _ in 0..2 {
            let listed = try_join_all(folders.iter().map(|it| self.storage.list(it))).await?;
            let mut paths = listed.concat();
            let mut read = self.read.lock().clone();
            read.retain(|it| paths.contains(it));
            paths.retain(|it| !read.contains(it));
            let get = |path: String| async { Ok((found(self.storage.get(&path).await)?, path)) };
            let mut files = stream::iter(paths).map(get).buffer_unordered(CONCURRENCY);
            let mut is_complete = true;
            while let Some((file, path)) = files.try_next().await? {
                is_complete &= file.is_some();
                self.index.write().read(&file.unwrap_or_default());
                read.insert(path);
            }
            *self.read.lock() = read;
            if is_complete {
                break;
            }
        }
        Ok(())
    }

    pub fn manifest(&self) -> Manifest {
        Manifest::new(&self.recording, &self.index.read())
    }

    /// The best copy of a segment whose hash is right; none if all are damaged.
    pub async fn segment(
        &self,
        stream: &str,
        position: Position,
    ) -> Result<Option<(Segment, Bytes)>, StoreError> {
        let copies = self.index.read().copies(stream, position);
        for copy in copies.unwrap_or_default() {
            match found(self.storage.get(&copy.path).await)? {
                Some(bytes) if sha256(&bytes) == copy.sha256 => return Ok(Some((copy, bytes))),
                _ => self.mark_damaged(&copy),
            }
        }
        Ok(None)
    }

    /// The header of the best copy of a segment whose size is right.
    pub async fn header(
        &self,
        stream: &str,
        position: Position,
    ) -> Result<Option<(Segment, Bytes)>, StoreError> {
        let copies = self.index.read().copies(stream, position);
        for copy in copies.unwrap_or_default() {
            match found(
                self.storage
                    .get_range(&copy.path, Some(0..copy.header))
                    .await,
            ) {
                Ok(Some((bytes, size))) if size == copy.bytes => return Ok(Some((copy, bytes))),
                Ok(_) => self.mark_damaged(&copy),
                // An empty object has no range at all.
                Err(_) => {
                    let whole = self.segment(stream, position).await?;
                    return Ok(whole.map(|(copy, bytes)| {
                        (
                            copy.clone(),
                            bytes.slice(..bytes.len().min(copy.header as usize)),
                        )
                    }));
                }
            }
        }
        Ok(None)
    }

    fn mark_damaged(&self, copy: &Segment) {
        let (recording, object) = (&self.recording.id, &copy.path);
        tracing::warn!(
            recording,
            object,
            "a recorded segment is missing or damaged"
        );
        counter!("longspan_recording_errors_total", "operation" => "verify").increment(1);
        self.index.write().change(copy, |copies| {
            let same = copies.iter_mut().filter(|it| it.path == copy.path);
            same.for_each(|it| it.damaged = true);
        });
    }

    /// The time that a page of messages covers.
    fn page_time(&self, number: u64) -> Range<u64> {
        let start = self.recording.started_ms + number * PAGE_MS;
        match self.recording.ended_ms {
            0 => start..start + PAGE_MS,
            ended_ms => start..(start + PAGE_MS).min(ended_ms + 1),
        }
    }

    /// The objects that a page of messages is made of.
    pub fn sources(&self, number: u64) -> Vec<String> {
        pages::sources(&self.index.read(), &self.page_time(number))
    }

    /// Makes a page of messages of the recorders' objects.
    pub async fn merge_page(&self, number: u64) -> Result<Bytes, StoreError> {
        let (time, paths) = (self.page_time(number), self.sources(number));
        let get = |path: String| async move { found(self.storage.get(&path).await) };
        let objects = stream::iter(paths).map(get).buffer_unordered(CONCURRENCY);
        let objects: Vec<_> = objects
            .map_ok(Option::unwrap_or_default)
            .try_collect()
            .await?;
        let page = tokio::task::spawn_blocking(move || pages::page(&objects, &time)).await;
        Ok(page
            .map_err(|why| StoreError::Failed(why.to_string()))?
            .into())
    }

    /// A page of messages.
    pub async fn page(&self, number: u64) -> Result<Bytes, StoreError> {
        if self.recording.finished > 0
            && let Some(page) = found(self.storage.get(&page_path(number)).await)?
            && page.ends_with(b"\n")
        {
            return Ok(page);
        }
        self.merge_page(number).await
    }
}

pub fn page_path(number: u64) -> String {
    format!("messages/{number}.jsonl")
}
