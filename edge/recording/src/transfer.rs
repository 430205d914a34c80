//! Copies and deletes all objects of a recording, and copies those of a deck.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{
    archive::{Archive, INDEX, page_path},
    download::export_objects,
    finish::listings,
    lesson::{OUTLINE, captions_path, slide_path},
    manifest::MANIFEST,
    storage::{Storage, StoreError, found},
};

/// Objects that are copied at once.
const COPIED: usize = 4;

/// Those that its indexes name, which a listing may still lack, and those that a listing has.
async fn objects(archive: &Archive) -> Result<BTreeSet<String>, StoreError> {
    let mut objects = BTreeSet::from_iter(archive.storage.list("").await?);
    let is_finished = archive.load_merged().await?;
    if is_finished {
        objects.extend((0..archive.manifest().messages.pages).map(page_path));
        objects.extend(listings(&archive.index.read()).into_keys());
        objects.insert(MANIFEST.into());
        objects.extend(archive.index.read().objects());
        objects.extend(
            archive
                .recording
                .export
                .iter()
                .flat_map(export_objects)
                .map(|(path, _)| path),
        );
        archive.load_outline().await?;
        if let Some(outline) = &*archive.outline.read() {
            objects.insert(OUTLINE.into());
            objects.extend(outline.slides.iter().map(|shown| slide_path(&shown.slide)));
            objects.extend(
                outline
                    .languages
                    .iter()
                    .map(|language| captions_path(language)),
            );
        }
    }
    if archive.recording.is_packed {
        archive.load_copies(true).await?;
        objects.extend(archive.index_objects());
        if !is_finished {
            objects.extend(archive.index.read().objects());
        }
    }
    Ok(objects)
}

pub async fn delete(archive: &Archive) -> Result<(), StoreError> {
    let objects = objects(archive).await?;
    archive.storage.delete(Vec::from_iter(objects)).await
}

/// Whether two stores are one place, under different names.
pub async fn is_same_place(from: &Storage, to: &Storage) -> Result<bool, StoreError> {
    let probe = format!("probe-{:016x}", rand::random::<u64>());
    to.put(&probe, "probe").await?;
    let seen = found(from.size(&probe).await);
    to.delete(vec![probe]).await?;
    Ok(seen?.is_some())
}

/// Copies a finished recording, and checks the size of each copy. Objects that are missing stay so. The manifest is last.
pub async fn copy(from: &Archive, to: &Storage) -> Result<(), StoreError> {
    copy_objects(from, to, objects(from).await?, &BTreeSet::new()).await
}

/// The same to a directory that may have an earlier version of it. What the recording no longer has is deleted there.
pub async fn mirror(from: &Archive, to: &Storage) -> Result<(), StoreError> {
    let (objects, present) = (
        objects(from).await?,
        BTreeSet::from_iter(to.list("").await?),
    );
    let surplus = present.difference(&objects).cloned().collect();
    copy_objects(from, to, objects, &present).await?;
    to.delete(surplus).await
}

/// Those that are `present` are copied only if they differ.
async fn copy_objects(
    from: &Archive,
    to: &Storage,
    mut objects: BTreeSet<String>,
    present: &BTreeSet<String>,
) -> Result<(), StoreError> {
    if !objects.contains(INDEX) {
        return Err(StoreError::Missing(INDEX.into()));
    }
    // The others are what interrupted writes have left.
    objects.retain(|object| object != MANIFEST && !object.contains('#'));
    let copy = |object: String| async move {
        let _turn = to.upload_turn().await;
        if present.contains(&object)
            && found(from.storage.hash(&object).await)? == Some(to.hash(&object).await?)
        {
            return Ok(());
        }
        let Some(bytes) = found(from.storage.get(&object).await)? else {
            return Ok(());
        };
        put_checked(to, &object, bytes).await
    };
    let copies = stream::iter(objects).map(copy).buffer_unordered(COPIED);
    copies.try_collect::<()>().await?;
    copy(MANIFEST.into()).await
}

/// Copies all pages of a deck, and checks the size of each copy.
pub async fn copy_pages(from: &Storage, to: &Storage, pages: u32) -> Result<(), StoreError> {
    let copy = |page: u32| async move {
        let (page, _turn) = (page.to_string(), to.upload_turn().await);
        put_checked(to, &page, from.get(&page).await?).await
    };
    let copies = stream::iter(1..=pages).map(copy).buffer_unordered(COPIED);
    copies.try_collect().await
}

/// Writes a copy, and checks its size.
async fn put_checked(to: &Storage, object: &str, bytes: Bytes) -> Result<(), StoreError> {
    let size = bytes.len() as u64;
    to.put(object, bytes).await?;
    match to.size(object).await? == size {
        true => Ok(()),
        false => Err(StoreError::Failed(format!("the copy of {object} differs"))),
    }
}
