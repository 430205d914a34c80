//! Reads one recording: merges its recorders' indexes, and finds an intact copy of each segment and message.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use longspan_proto::{control::StoredRecording, ids::RoomName};
use metrics::counter;
use parking_lot::{Mutex, RwLock};

use crate::{
    cache::Cache,
    chain::Chain,
    decks::{DeckError, Decks, MAX_IMAGE_BYTES},
    index::{Index, Messages, Position, Segment, sha256},
    lesson::{Lesson, OUTLINE, Outline},
    manifest::{Manifest, PAGE_MS},
    pages,
    spool::Spool,
    storage::{CONCURRENCY, Storage, StoreError, found},
};

/// The merged index of a finished recording.
pub const INDEX: &str = "index.jsonl";

/// See the [module](self).
pub struct Archive {
    pub recording: StoredRecording,
    pub storage: Storage,
    pub index: RwLock<Index>,
    /// Something was found to be missing or different.
    pub is_damaged: AtomicBool,
    /// That of a finished recording, if it has a stored one.
    pub outline: RwLock<Option<Outline>>,
    /// Where its slides come from.
    pub decks: Option<Arc<Decks>>,
    /// Every edge reads pages that have only [changes](pages::changes).
    pub stores_changes: bool,
    pub cache: Arc<Cache>,
    /// The objects with the recorders' indexes that have been read.
    read: Mutex<BTreeSet<String>>,
    /// How far each recorder's packs have been read.
    chains: Mutex<BTreeMap<String, Chain>>,
    /// This edge's name and spool if it is a recorder, and how many of its uploads have been read.
    own: tokio::sync::Mutex<Option<(String, Arc<Spool>, u64)>>,
}

impl Archive {
    /// Its index is empty.
    pub fn new(recording: StoredRecording, storage: Storage, cache: Arc<Cache>) -> Archive {
        Archive {
            recording,
            storage,
            cache,
            index: RwLock::default(),
            is_damaged: AtomicBool::new(false),
            outline: RwLock::default(),
            decks: None,
            stores_changes: false,
            read: Mutex::default(),
            chains: Mutex::default(),
            own: Default::default(),
        }
    }

    /// Reads the merged index. Returns whether it is there and whole.
    pub async fn load_merged(&self) -> Result<bool, StoreError> {
        let file = found(self.storage.get(INDEX).await)?.unwrap_or_default();
        let parse = move || {
            let mut index = Index::default();
            index.read(&file).then_some(index)
        };
        let index = tokio::task::spawn_blocking(parse).await.ok().flatten();
        Ok(index.map(|index| *self.index.write() = index).is_some())
    }

    /// Reads the merged index, or the recorders' own if that is damaged.
    pub async fn load_finished(&self) -> Result<(), StoreError> {
        let (is_whole, ()) = tokio::try_join!(self.load_merged(), self.load_outline())?;
        if !is_whole {
            self.is_damaged.store(true, Relaxed);
            self.load_copies(true).await?;
        }
        Ok(())
    }

    pub async fn load_outline(&self) -> Result<(), StoreError> {
        let file = found(self.storage.get(OUTLINE).await)?;
        *self.outline.write() = file.and_then(|file| serde_json::from_slice(&file).ok());
        Ok(())
    }

    pub fn room(&self) -> Option<RoomName> {
        Some(RoomName {
            tenant: self.recording.tenant.parse().ok()?,
            room: self.recording.room.parse().ok()?,
        })
    }

    /// An object of at most the size of a slide.
    pub async fn cached(&self, path: &str) -> Result<Bytes, StoreError> {
        let key = (
            self.recording.id.clone(),
            path.to_owned(),
            0..MAX_IMAGE_BYTES as u64,
        );
        self.cache.get(key, self.storage.get(path)).await
    }

    /// A slide from its deck.
    pub async fn live_slide(&self, slide: &str) -> Result<Bytes, DeckError> {
        let (decks, room) = self
            .decks
            .as_ref()
            .zip(self.room())
            .ok_or(DeckError::Unknown)?;
        decks.page(&room, slide, true).await
    }

    /// Reads all pages of messages.
    pub async fn lesson(&self) -> Result<Lesson, StoreError> {
        let pages = stream::iter(0..self.manifest().messages.pages).map(|number| self.page(number));
        pages
            .buffered(4)
            .try_fold(Lesson::default(), read_page)
            .await
    }

    /// Reads what is new in the recorders' indexes. `is_thorough`: see [`Chain::read`].
    pub async fn load_copies(&self, is_thorough: bool) -> Result<(), StoreError> {
        if !self.recording.is_packed {
            // The rest of one that was unfinished at an upgrade is in packs.
            self.load_index_files().await?;
        }
        let recorders = self.recording.recorders.iter();
        let chains = recorders.map(|edge| self.load_chain(edge, is_thorough));
        let loaded = try_join_all(chains.collect::<Vec<_>>()).await;
        self.separate_next_class();
        loaded.map(drop)
    }

    fn separate_next_class(&self) {
        if self.recording.class_ended_ms > 0 {
            (self.index.write()).separate_later(self.recording.class_ended_ms);
        }
    }

    async fn load_chain(&self, edge: &str, is_thorough: bool) -> Result<(), StoreError> {
        let known = self.chains.lock().get(edge).cloned();
        let mut chain = known.unwrap_or_else(|| Chain::new(edge));
        let read = chain.read(&self.storage, is_thorough, |link| {
            self.index.write().extend(link.entries);
            self.read.lock().insert(link.object);
        });
        let read = read.await;
        self.chains.lock().insert(edge.to_owned(), chain);
        read
    }

    /// Reads the index files of format 1, which only a listing finds.
    async fn load_index_files(&self) -> Result<(), StoreError> {
        let recorders = self.recording.recorders.iter();
        let folders: Vec<_> = recorders
            .map(|edge| format!("copies/{edge}/index"))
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

    /// Also reads this edge's spool from now on, which has what is not uploaded yet.
    pub async fn follow_spool(&self, edge: &str, spool: Arc<Spool>) {
        let mut own = self.own.lock().await;
        if !(own.as_ref()).is_some_and(|(_, known, _)| Arc::ptr_eq(known, &spool)) {
            *own = Some((edge.to_owned(), spool, u64::MAX));
        }
    }

    /// Reads what is new in that spool, and what has left it.
    pub async fn load_spool(&self) -> Result<(), StoreError> {
        if let Some((edge, spool, known)) = &mut *self.own.lock().await {
            let (entries, uploads) = spool.entries();
            if uploads != *known {
                self.load_chain(edge, false).await?;
                *known = uploads;
            }
            self.index.write().extend(entries);
            self.separate_next_class();
        }
        Ok(())
    }

    /// None if it has left the spool. Then the index has its new place.
    async fn read_spooled(&self, path: &str) -> Result<Option<Bytes>, StoreError> {
        let spool = self.own.lock().await.as_ref().map(|own| own.1.clone());
        if let Some(spool) = spool
            && let Some(data) = spool.find(path).await
        {
            return Ok(Some(data));
        }
        self.load_spool().await.map(|()| None)
    }

    pub fn manifest(&self) -> Manifest {
        let manifest = Manifest::new(&self.recording, &self.index.read());
        self.outline
            .read()
            .iter()
            .fold(manifest, Manifest::with_lost_slides)
    }

    /// The objects that hold the recorders' indexes.
    pub fn index_objects(&self) -> BTreeSet<String> {
        self.read.lock().clone()
    }

    /// Whether a reader of a recorder's index needs this object to find later ones.
    pub fn is_in_open_chain(&self, object: &str) -> bool {
        let chains = self.chains.lock();
        (chains.values()).any(|chain| object.starts_with(&chain.open_prefix()))
    }

    fn best(&self, stream: &str, position: Position) -> Option<Segment> {
        let index = self.index.read();
        index.copies(stream, position)?.into_iter().next()
    }

    /// The first bytes of a copy. Fewer if it is truncated.
    async fn read(&self, copy: &Segment, bytes: u64) -> Result<Bytes, StoreError> {
        if self.recording.is_packed && copy.pack.is_none() {
            let data = self.read_spooled(&copy.path).await?.unwrap_or_default();
            return Ok(data.slice(..data.len().min(bytes as usize)));
        }
        let (object, range) = copy.place();
        let range = range.start..range.start + bytes;
        self.storage.get_range(object, range).await
    }

    /// A copy whose hash is right, without the cache.
    pub async fn read_checked(&self, copy: &Segment) -> Result<Bytes, StoreError> {
        let bytes = self.read(copy, copy.bytes).await?;
        match sha256(&bytes) == copy.sha256 {
            true => Ok(bytes),
            false => Err(StoreError::Missing(copy.path.clone())),
        }
    }

    /// The best copy of a segment whose hash is right; none if all are damaged.
    pub async fn segment(
        &self,
        stream: &str,
        position: Position,
    ) -> Result<Option<(Segment, Bytes)>, StoreError> {
        while let Some(copy) = self.best(stream, position) {
            let key = (self.recording.id.clone(), copy.path.clone(), 0..copy.bytes);
            match found(self.cache.get(key, self.read_checked(&copy)).await)? {
                Some(bytes) => return Ok(Some((copy, bytes))),
                None => self.mark_damaged(&copy),
            }
        }
        Ok(None)
    }

    /// The header of the best copy of a segment that has one.
    pub async fn header(
        &self,
        stream: &str,
        position: Position,
    ) -> Result<Option<(Segment, Bytes)>, StoreError> {
        while let Some(copy) = self.best(stream, position) {
            match found(self.read(&copy, copy.header).await)? {
                Some(bytes) if bytes.len() as u64 == copy.header => return Ok(Some((copy, bytes))),
                _ => self.mark_damaged(&copy),
            }
        }
        Ok(None)
    }

    /// Does nothing if the copy has moved from the spool to a pack.
    pub fn mark_damaged(&self, copy: &Segment) {
        self.index.write().change(copy, |copies| {
            if let Some(known) = copies.iter_mut().find(|known| *known == copy) {
                known.damaged = true;
                self.report_damage(copy.place().0);
            }
        });
    }

    fn report_damage(&self, object: &str) {
        if !self.is_damaged.swap(true, Relaxed) {
            let recording = &self.recording.id;
            tracing::warn!(recording, object, "a recorded object is missing or damaged");
        }
        counter!("longspan_recording_errors_total", "operation" => "verify").increment(1);
    }

    /// The time that a page of messages covers.
    fn page_time(&self, number: u64) -> Range<u64> {
        let start = self.recording.started_ms + number * PAGE_MS;
        match self.recording.ended_ms {
            0 => start..start + PAGE_MS,
            ended_ms => start..(start + PAGE_MS).min(ended_ms + 1),
        }
    }

    /// The entries that a page of messages is made of.
    pub fn sources(&self, number: u64) -> Vec<Messages> {
        pages::sources(&self.index.read(), &self.page_time(number))
    }

    /// The data of entries that are in one object; empty for those that are damaged. None if they have left the spool.
    pub async fn read_messages(
        &self,
        entries: Vec<Messages>,
    ) -> Result<Option<Vec<Bytes>>, StoreError> {
        let (object, mut range) = entries[0].place();
        if self.recording.is_packed && entries[0].pack.is_none() {
            return Ok(self.read_spooled(object).await?.map(|data| vec![data]));
        } else if entries[0].pack.is_some() {
            // All pages ask for the same part, so it is read once.
            range = self.index.read().messages_in(object).unwrap_or(range);
        }
        let key = (self.recording.id.clone(), object.to_owned(), range.clone());
        let read = self.storage.get_range(object, range.clone());
        let bytes = found(self.cache.get(key, read).await)?.unwrap_or_default();
        let data = |entry: &Messages| {
            let own = entry.place().1;
            let own = (own.start - range.start) as usize..(own.end - range.start) as usize;
            if bytes
                .get(own.clone())
                .is_some_and(|own| own.ends_with(b"\n"))
            {
                return bytes.slice(own);
            }
            self.index.write().mark_damaged(entry);
            self.report_damage(object);
            Bytes::new()
        };
        Ok(Some(entries.iter().map(data).collect()))
    }

    /// Makes a page of the recorders' messages.
    pub async fn merge_page(&self, number: u64) -> Result<Bytes, StoreError> {
        let (time, mut parts) = (self.page_time(number), Vec::new());
        // The second pass finds what has just been uploaded.
        for _ in 0..2 {
            let mut objects = BTreeMap::<String, Vec<_>>::new();
            for entry in self.sources(number).into_iter().filter(|it| !it.damaged) {
                let object = entry.place().0.to_owned();
                objects.entry(object).or_default().push(entry);
            }
            let reads = stream::iter(objects.into_values()).map(|all| self.read_messages(all));
            let read: Vec<_> = reads.buffer_unordered(CONCURRENCY).try_collect().await?;
            let is_whole = read.iter().all(Option::is_some);
            parts.extend(read.into_iter().flatten().flatten());
            if is_whole {
                break;
            }
        }
        let page = tokio::task::spawn_blocking(move || pages::page(&parts, &time)).await;
        Ok(page
            .map_err(|why| StoreError::Failed(why.to_string()))?
            .into())
    }

    /// A page of messages.
    pub async fn page(&self, number: u64) -> Result<Bytes, StoreError> {
        if self.recording.finished > 0
            && let Some(page) = self.read_stored_page(number).await?
        {
            let Some(before) = pages::needed_before(number, &page) else {
                return Ok(page);
            };
            let before = try_join_all(before.map(|number| self.read_stored_page(number))).await?;
            if let Some(all) = before
                .into_iter()
                .chain([Some(page)])
                .collect::<Option<Vec<_>>>()
            {
                let time = self.page_time(number);
                let page = tokio::task::spawn_blocking(move || pages::page(&all, &time).into());
                return (page.await).map_err(|why| StoreError::Failed(why.to_string()));
            }
        }
        self.merge_page(number).await
    }

    async fn read_stored_page(&self, number: u64) -> Result<Option<Bytes>, StoreError> {
        let page = found(self.storage.get(&page_path(number)).await)?;
        Ok(page.filter(|page| page.ends_with(b"\n")))
    }

    /// What is stored of a page.
    pub fn page_to_store(&self, number: u64, page: &Bytes) -> Bytes {
        let is_large = self.stores_changes && pages::has_large_state(&self.index.read());
        let changes = is_large.then(|| pages::changes(number, page)).flatten();
        changes.map_or_else(|| page.clone(), Bytes::from)
    }
}

/// Has a lesson read its next page, where that delays no user.
pub async fn read_page(mut lesson: Lesson, page: Bytes) -> Result<Lesson, StoreError> {
    let read = tokio::task::spawn_blocking(move || {
        lesson.read(&page);
        lesson
    });
    read.await
        .map_err(|why| StoreError::Failed(why.to_string()))
}

pub fn page_path(number: u64) -> String {
    format!("messages/{number}.jsonl")
}
