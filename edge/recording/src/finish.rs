//! Turns the recorders' copies into a recording that plays from any web server. It can be repeated at any point.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_clock::unix_ms;
use longspan_media::{
    captions::{spoken_cues, webvtt},
    fmp4,
};
use longspan_proto::control::{RecordingSummary, StoredRecording};

use crate::{
    archive::{Archive, INDEX, page_path, read_page},
    decks::DeckError,
    erasure,
    index::{Index, Segment, folder},
    lesson::{Lesson, OUTLINE, captions_path, slide_path},
    manifest::MANIFEST,
    people, playlist, sequel,
    storage::{CONCURRENCY, StoreError, found},
    timeline::{parts, placed},
};

/// Pages that are merged at once. Each has its own concurrent requests.
const PAGES: usize = 4;
/// Segments whose hashes are checked at once. Nobody waits for it.
const VERIFIED: usize = 2;
/// Slides that are copied at once.
const SLIDES: usize = 4;
// limit: different slides in a recording | room | Further ones are gaps
const MAX_SLIDES: usize = 2_000;
/// Slides that are unavailable are tried again until this long after the recording's end, in ms. Then they are gaps.
const SLIDES_AWAITED_MS: u64 = 60_000;

/// Checks the copies, and writes the pages of messages and the [`listings`]. Returns the summary, and the objects that
/// are duplicates. `is_repeated`: it was finished before.
pub async fn finish(
    archive: &Archive,
    is_repeated: bool,
) -> Result<(RecordingSummary, Vec<String>), StoreError> {
    // It may name recorders and publications that a restored controller has forgotten.
    archive.load_merged().await?;
    archive.index.write().forget_damage();
    archive.load_copies(true).await?;
    if is_repeated && archive.index.read().is_empty() {
        // The store may only be the wrong one.
        let is_empty = true;
        let summary = RecordingSummary {
            is_empty,
            ..RecordingSummary::default()
        };
        return Ok((summary, Vec::new()));
    }
    for publication in &archive.recording.published {
        archive.index.write().add_publication(publication.clone());
    }
    let lacks_export = erasure::apply(archive).await?;
    check(archive).await?;
    sequel::write(archive).await?;
    let page = |number| async move {
        let page = archive.merge_page(number).await?;
        // The earlier page has what is damaged now.
        if is_repeated && archive.sources(number).iter().any(|entry| entry.damaged) {
            return archive.page(number).await;
        }
        archive
            .storage
            .put(&page_path(number), archive.page_to_store(number, &page))
            .await?;
        Ok::<_, StoreError>(page)
    };
    let mut bytes = 0;
    let pages = stream::iter(0..archive.manifest().messages.pages)
        .map(page)
        .buffered(PAGES);
    let pages = pages.zip(stream::iter(0..)).map(|(page, number)| {
        page.inspect(|page| bytes += archive.page_to_store(number, page).len() as u64)
    });
    let lesson = pages.try_fold(Lesson::default(), read_page).await?;
    bytes += write_lesson(archive, &lesson).await?;
    let is_needed = |object: &str| archive.is_in_open_chain(object);
    let duplicates = archive.index.write().remove_duplicates(is_needed);
    let mut summary = write_listings(archive).await?;
    summary.bytes += bytes;
    summary.people = people::of(&archive.index.read(), &lesson.members);
    summary.erased = Vec::from_iter(archive.recording.erasures.iter().map(|it| it.id.clone()));
    summary.lacks_export = lacks_export;
    Ok((summary, duplicates))
}

/// Copies the slides that were shown, and writes the captions and the outline. Returns the size of the slides.
async fn write_lesson(archive: &Archive, lesson: &Lesson) -> Result<u64, StoreError> {
    let (storage, manifest) = (&archive.storage, archive.manifest());
    let mut outline = lesson.outline(manifest.ended_ms);
    if outline == Lesson::default().outline(0) {
        return Ok(0);
    }
    let copy = |slide: String| async move {
        let path = slide_path(&slide);
        if let Some(size) = found(storage.size(&path).await)? {
            return Ok((slide, Some(size)));
        }
        match archive.live_slide(&slide).await {
            Ok(image) => storage
                .put(&path, image.clone())
                .await
                .map(|_| (slide, Some(image.len() as u64))),
            Err(DeckError::Unavailable(why))
                if unix_ms() < archive.recording.ended_ms + SLIDES_AWAITED_MS =>
            {
                Err(StoreError::Failed(why))
            }
            Err(_) => Ok((slide, None)),
        }
    };
    outline.lost = outline
        .slides
        .iter()
        .map(|shown| shown.slide.clone())
        .collect();
    let wanted = Vec::from_iter(outline.lost.iter().take(MAX_SLIDES).cloned());
    let mut copied: Vec<_> = stream::iter(wanted)
        .map(copy)
        .buffer_unordered(SLIDES)
        .try_collect()
        .await?;
    copied.retain(|(slide, size)| size.is_some() && outline.lost.remove(slide));
    for (language, captions) in &lesson.captions {
        let file = webvtt("", &spoken_cues(captions, manifest.zero_ms()));
        storage.put(&captions_path(language), file).await?;
    }
    storage
        .put(
            OUTLINE,
            serde_json::to_vec(&outline).expect("all keys are text"),
        )
        .await?;
    *archive.outline.write() = Some(outline);
    Ok(copied.iter().filter_map(|(_, size)| *size).sum())
}

/// Marks copies as damaged until the best one of each segment is intact. The store has checked the hash of each upload,
/// so the size of an object is enough, unless the controller asks for more.
async fn check(archive: &Archive) -> Result<(), StoreError> {
    let (mut checked, mut sizes) = (BTreeSet::new(), BTreeMap::new());
    loop {
        let best: Vec<Segment> = {
            let index = archive.index.read();
            let all = index.streams.keys().flat_map(|name| index.playable(name));
            let new = all.filter(|copy| checked.insert(copy.path.clone()));
            new.cloned().collect()
        };
        if best.is_empty() {
            return Ok(());
        }
        let objects = BTreeSet::from_iter(best.iter().map(|copy| copy.place().0.to_owned()));
        let objects = Vec::from_iter(objects.into_iter().filter(|it| !sizes.contains_key(it)));
        let size = |object: String| async move {
            let size = found(archive.storage.size(&object).await)?;
            Ok::<_, StoreError>((object, size.unwrap_or(0)))
        };
        let new = stream::iter(objects)
            .map(size)
            .buffer_unordered(CONCURRENCY);
        sizes.extend(new.try_collect::<Vec<_>>().await?);
        let sizes = &sizes;
        let check = |copy: Segment| async move {
            let (object, range) = copy.place();
            let is_intact = sizes[object] >= range.end
                && !(archive.recording.verifies
                    && found(archive.read_checked(&copy).await)?.is_none());
            if !is_intact {
                archive.mark_damaged(&copy);
            }
            Ok::<_, StoreError>(())
        };
        let checks = stream::iter(best).map(check).buffer_unordered(VERIFIED);
        checks.try_collect::<()>().await?;
    }
}

/// The manifest is written last.
async fn write_listings(archive: &Archive) -> Result<RecordingSummary, StoreError> {
    let (storage, manifest) = (&archive.storage, archive.manifest());
    let (files, bytes, has_messages) = {
        let index = archive.index.read();
        let mut messages = index.messages.values();
        let has_messages = messages.any(|it| !it.is_state && !it.is_mark() && !it.damaged);
        (listings(&index), index.bytes(), has_messages)
    };
    let put = |(path, bytes): (String, Vec<u8>)| async move { storage.put(&path, bytes).await };
    let writes = stream::iter(files).map(put).buffer_unordered(CONCURRENCY);
    writes.map_ok(drop).try_collect::<()>().await?;
    let json = serde_json::to_vec(&manifest).expect("all keys are text");
    storage.put(MANIFEST, json).await?;
    let sequels = archive.index.read().sequels.clone().into_iter();
    let sequels = sequels.map(|it| StoredRecording {
        id: it.id,
        started_ms: it.started_ms,
        ended_ms: it.ended_ms,
        ..StoredRecording::default()
    });
    Ok(RecordingSummary {
        bytes,
        sequels: sequels.collect(),
        streams: manifest.streams.len() as u32,
        gaps: manifest.gaps.len() as u32,
        missing_ms: manifest.missing_ms(),
        is_empty: manifest.streams.is_empty() && !has_messages,
        ..RecordingSummary::default()
    })
}

/// The merged index, the playlists and the init segments, by path.
pub fn listings(index: &Index) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::from([(INDEX.to_owned(), index.write())]);
    for stream in index.streams.keys() {
        let mut add =
            |name: &str, bytes| files.insert(format!("streams/{}/{name}", folder(stream)), bytes);
        let uri = |segment: &Segment| match (segment.place(), &segment.pack) {
            ((object, range), Some(_)) => {
                format!(
                    "#EXT-X-BYTERANGE:{}@{}\n../../{object}",
                    segment.bytes, range.start
                )
            }
            ((object, _), None) => format!("../../{object}"),
        };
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
