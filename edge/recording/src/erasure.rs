//! Removes participants from the objects of a finished recording (docs/decisions/erasure.md). It can be repeated at any point.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{
    archive::{Archive, page_path},
    chain,
    download::export_objects,
    eraser::Eraser,
    index::{Entry, folder},
    lesson::OUTLINE,
    pack,
    storage::{Storage, StoreError, found},
};

/// Objects that are examined at once.
const EXAMINED: usize = 4;

/// What has to be looked at in one object.
#[derive(Clone, Default)]
struct Object {
    path: String,
    /// The beginnings and ends of its lines of messages, and of the segments that go.
    messages: BTreeSet<(u64, u64)>,
    segments: BTreeSet<(u64, u64)>,
    /// It is a pack whose head lists such a segment.
    lists_erased: bool,
}

/// Applies the recording's erasures to its objects and its index. The finish that follows writes everything that is made of
/// them. Returns whether its export is gone.
pub async fn apply(archive: &Archive) -> Result<bool, StoreError> {
    let (storage, recording) = (&archive.storage, &archive.recording);
    if recording.erasures.is_empty() {
        return Ok(false);
    }
    let mut eraser = Eraser::new(&recording.erasures, &archive.index.read());
    let pages = 0..archive.manifest().messages.pages;
    for number in pages.clone() {
        let page = archive.page(number).await?;
        eraser = blocking(move || {
            eraser.learn_names(&page);
            eraser
        })
        .await?;
    }
    let (eraser, listed) = (Arc::new(eraser), storage.list("").await?);
    // The pages come last, because a repetition needs their names.
    let mut objects = copies(archive, &eraser, &listed);
    objects.extend(pages.map(|number| Object {
        path: page_path(number),
        messages: [(0, u64::MAX)].into(),
        ..Object::default()
    }));
    let examined = stream::iter(objects).map(|object| examine(storage, eraser.clone(), object));
    let affected: Vec<_> = examined.buffered(EXAMINED).try_collect().await?;
    let affected = Vec::from_iter(affected.into_iter().flatten());

    let export = recording.export.iter().flat_map(export_objects);
    let export = Vec::from_iter(export.map(|(path, _)| path));
    let intact = forget_streams(archive, &eraser);
    // Earlier attempts, and moves, may have left some of these.
    let mut outdated = BTreeSet::from_iter(listed.iter().chain(&export).cloned());
    outdated.retain(|path| match path.split('/').collect::<Vec<_>>()[..] {
        ["streams", name, ..] => !intact.contains(name),
        ["export", ..] => !affected.is_empty() || !export.contains(path),
        _ if affected.is_empty() => false,
        ["captions", ..] | [OUTLINE] => true,
        // An interrupted write.
        _ => path.contains('#'),
    });
    storage.delete(Vec::from_iter(outdated)).await?;
    for object in affected {
        overwrite(storage, eraser.clone(), object).await?;
    }
    archive.cache.sweep(Duration::ZERO);
    match export.first() {
        Some(piece) => Ok(found(storage.size(piece).await)?.is_none()),
        None => Ok(false),
    }
}

/// Removes the erased generations from the index. Returns the folders of the streams that have lost nothing.
fn forget_streams(archive: &Archive, eraser: &Eraser) -> BTreeSet<String> {
    let mut index = archive.index.write();
    let is_intact = |name: &str| !index.best(name).any(|it| eraser.erases_segment(it));
    let intact = index.streams.keys().filter(|name| is_intact(name));
    let intact = intact.map(|name| folder(name)).collect();
    index.remove_generations(|stream, generation| eraser.erases(stream, generation));
    intact
}

/// The recorders' objects, with what the index knows of them.
fn copies(archive: &Archive, eraser: &Eraser, listed: &[String]) -> Vec<Object> {
    let index = archive.index.read();
    let mut all = BTreeMap::<String, Object>::new();
    for path in listed.iter().cloned().chain(archive.index_objects()) {
        all.entry(path).or_default();
    }
    let segments = index.segments().chain(index.later.values());
    let segments = segments.cloned().map(Entry::Segment);
    for entry in segments.chain(index.messages.values().cloned().map(Entry::Messages)) {
        let object = all.entry(entry.place().0.into()).or_default();
        object.add(eraser, &entry);
    }
    all.retain(|path, _| path.starts_with("copies/") && !path.contains('#'));
    Vec::from_iter(all.into_iter().map(|(path, it)| Object { path, ..it }))
}

impl Object {
    fn add(&mut self, eraser: &Eraser, entry: &Entry) {
        let Range { start, end } = entry.place().1;
        match entry {
            Entry::Messages(it) if !it.is_mark() => self.messages.insert((start, end)),
            Entry::Segment(it) if eraser.erases_segment(it) => self.segments.insert((start, end)),
            _ => false,
        };
    }

    /// Its folder below that of its recorder.
    fn kind(&self) -> &str {
        self.path.split('/').nth(2).unwrap_or_default()
    }

    /// Changes the part of its bytes that begins at `offset`. Returns whether any line has changed.
    fn erase_lines(&self, eraser: &Eraser, offset: u64, bytes: &mut [u8]) -> bool {
        let mut has_changed = self.kind() == "index" && eraser.listing(bytes);
        for (start, end) in &self.messages {
            has_changed |= eraser.messages(part(bytes, start - offset, end - offset));
        }
        has_changed
    }
}

/// None if the object stays as it is. It reads no media.
async fn examine(
    storage: &Storage,
    eraser: Arc<Eraser>,
    mut object: Object,
) -> Result<Option<Object>, StoreError> {
    if object.kind() == "packs" {
        // The index has a summary's copy of its messages, and not its own.
        let head = chain::head(storage, object.path.clone(), false).await?;
        for entry in head.into_iter().flat_map(|head| head.entries) {
            object.lists_erased |=
                matches!(&entry, Entry::Segment(it) if eraser.erases_segment(it));
            if entry.place().0 == object.path {
                object.add(&eraser, &entry);
            }
        }
    }
    let range = match object.messages.first().zip(object.messages.last()) {
        _ if object.lists_erased || !object.segments.is_empty() => return Ok(Some(object)),
        _ if object.kind() == "index" => 0..u64::MAX,
        Some((first, last)) => first.0..last.1,
        None => return Ok(None),
    };
    let read = storage.get_range(&object.path, range.clone());
    let mut bytes = Vec::from(found(read.await)?.unwrap_or_default());
    blocking(move || (object.erase_lines(&eraser, range.start, &mut bytes)).then_some(object)).await
}

async fn overwrite(
    storage: &Storage,
    eraser: Arc<Eraser>,
    object: Object,
) -> Result<(), StoreError> {
    let path = object.path.clone();
    if object.kind() == "media" {
        return storage.delete(vec![path]).await;
    }
    let Some(mut bytes) = found(storage.get(&path).await)?.map(Vec::from) else {
        return Ok(());
    };
    let erase = move || {
        object.erase_lines(&eraser, 0, &mut bytes);
        for (start, end) in object.segments {
            part(&mut bytes, start, end).fill(0);
        }
        if let Some(lines) = pack::lines_mut(&mut bytes) {
            eraser.listing(lines);
        }
        bytes
    };
    storage.put(&path, blocking(erase).await?).await.map(drop)
}

/// As much of a range as a truncated object has.
fn part(bytes: &mut [u8], start: u64, end: u64) -> &mut [u8] {
    let [start, end] = [start, end].map(|at| at.min(bytes.len() as u64) as usize);
    &mut bytes[start..end]
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StoreError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|why| StoreError::Failed(why.to_string()))
}
