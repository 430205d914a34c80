//! Turns the recorders' copies into a recording that plays from any web server. It can be repeated at any point.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_media::fmp4;
use longspan_proto::control::RecordingSummary;

use crate::{
    archive::{Archive, INDEX, page_path},
    index::{Index, Segment, folder},
    manifest::{parts, placed},
    playlist,
    storage::{CONCURRENCY, StoreError},
};

/// Pages that are merged at once. Each has its own concurrent requests.
const PAGES: usize = 4;
/// Segments that are verified at once. Nobody waits for it.
const VERIFIED: usize = 2;

/// Writes the pages of messages and the [`listings`].
pub async fn publish(archive: &Archive) -> Result<RecordingSummary, StoreError> {
    archive.load_copies().await?;
    let page = |number| async move {
        let page = archive.merge_page(number).await?;
        let bytes = page.len() as u64;
        archive.storage.put(&page_path(number), page).await?;
        Ok::<_, StoreError>(bytes)
    };
    let pages = stream::iter(0..archive.manifest().messages.pages).map(page);
    let sizes: Vec<u64> = pages.buffer_unordered(PAGES).try_collect().await?;
    let mut summary = write_listings(archive).await?;
    summary.bytes += sizes.iter().sum::<u64>();
    Ok(summary)
}

/// Verifies the hash of each segment's best copy, and deletes the others. `summary` is that of [`publish`].
pub async fn prune(
    archive: &Archive,
    summary: RecordingSummary,
) -> Result<RecordingSummary, StoreError> {
    let (before, positions) = {
        let index = archive.index.read();
        let all = index.streams.iter();
        let all = all.flat_map(|(name, it)| it.keys().map(|it| (name.clone(), *it)));
        (index.bytes(), all.collect::<Vec<_>>())
    };
    let verify = |(name, position): (longspan_proto::ids::Stream, _)| async move {
        Ok::<_, StoreError>(archive.segment(&name, position).await?.map(|it| it.0))
    };
    let mut verified = stream::iter(positions).map(verify).buffered(VERIFIED);
    let mut duplicates = Vec::new();
    while let Some(kept) = verified.try_next().await? {
        let Some(kept) = kept else { continue };
        archive.index.write().change(&kept, |copies| {
            let others = copies.extract_if(.., |it| it.path != kept.path);
            duplicates.extend(others.map(|it| it.path));
        });
    }
    // First, so that nothing refers to what is deleted.
    let mut pruned = write_listings(archive).await?;
    archive.storage.delete(duplicates).await?;
    pruned.bytes += summary.bytes.saturating_sub(before);
    Ok(pruned)
}

/// The manifest is written last.
async fn write_listings(archive: &Archive) -> Result<RecordingSummary, StoreError> {
    let (storage, manifest) = (&archive.storage, archive.manifest());
    let (files, bytes, has_messages) = {
        let index = archive.index.read();
        let has_messages = index.messages.iter().any(|it| !it.is_state);
        (listings(&index), index.bytes(), has_messages)
    };
    let put = |(path, bytes): (String, Vec<u8>)| async move { storage.put(&path, bytes).await };
    let writes = stream::iter(files).map(put).buffer_unordered(CONCURRENCY);
    writes.try_collect::<()>().await?;
    let json = serde_json::to_vec(&manifest).expect("all keys are text");
    storage.put("manifest.json", json).await?;
    Ok(RecordingSummary {
        bytes,
        streams: manifest.streams.len() as u32,
        gaps: manifest.gaps.len() as u32,
        is_empty: manifest.streams.is_empty() && !has_messages,
    })
}

/// The merged index, the playlists and the init segments, by path.
fn listings(index: &Index) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::from([(INDEX.to_owned(), index.write())]);
    for stream in index.streams.keys() {
        let mut add =
            |name: &str, bytes| files.insert(format!("streams/{}/{name}", folder(stream)), bytes);
        let uri = |segment: &Segment| format!("../../{}", segment.path);
        let all = placed(index, stream);
        let parts = parts(&all);
        add("index.m3u8", playlist::write(&all, true, uri).into());
        for (number, part) in parts.iter().enumerate().filter(|_| parts.len() > 1) {
            add(
                &format!("part-{number}.m3u8"),
                playlist::write(part, true, uri).into(),
            );
        }
        for format in all.iter().map(|it| &it.1.format).collect::<BTreeSet<_>>() {
            add(
                &playlist::init_name(format),
                fmp4::init(&format.catalog()).into(),
            );
        }
    }
    files
}
