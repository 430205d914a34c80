//! Recorders that learn of a class's end late may have stored the next class, and may have its only copy. That part becomes a
//! recording of its own, the *sequel*.

use std::collections::BTreeMap;

use bytes::Bytes;
use longspan_room::recording::CACHED_MS;

use crate::{
    archive::Archive,
    chain::Chain,
    index::{Entry, Index, Messages, Sequel},
    outage::new_id,
    pack,
    storage::{Storage, StoreError, found},
    upload::{PACK_BYTES, PACK_ENTRIES},
};

/// Copies what no sequel has yet, and notes the new one in the index. A repetition writes the same objects.
pub async fn write(archive: &Archive) -> Result<(), StoreError> {
    let planned = plan(&archive.index.read());
    let (Some((sequel, later)), Some(edge)) = (planned, archive.recording.recorders.first()) else {
        return Ok(());
    };
    let mut packs = Packs {
        storage: archive.storage.beside(&sequel.id),
        chain: Chain::new(edge),
        entries: Vec::new(),
    };
    for at_ms in [sequel.started_ms, sequel.ended_ms] {
        let mark = Entry::Messages(Messages::mark(edge, at_ms));
        packs.add(mark, Bytes::new()).await?;
    }
    for messages in later.messages.into_values() {
        let read = archive.read_messages(vec![messages.clone()]).await?;
        if let Some(data) = read.into_iter().flatten().find(|data| !data.is_empty()) {
            packs.add(Entry::Messages(messages), data).await?;
        }
    }
    for copies in later.streams.into_values().flat_map(BTreeMap::into_values) {
        for copy in copies {
            if let Some(data) = found(archive.read_checked(&copy).await)? {
                packs.add(Entry::Segment(copy), data).await?;
                break;
            }
        }
    }
    packs.flush().await?;
    archive.index.write().sequels.push(sequel);
    Ok(())
}

/// The next sequel and its entries. There is none if the next class's own recording finds all of it in the caches.
fn plan(index: &Index) -> Option<(Sequel, Index)> {
    let mut later = Index::default();
    for segment in index.later.values() {
        let generation = (segment.stream.clone(), segment.position.0);
        if !(index.sequels.iter()).any(|it| it.generations.contains(&generation)) {
            later.add(Entry::Segment(segment.clone()));
        }
    }
    let started_ms = later.segments().map(|it| it.at / 1_000).min()?;
    let ends = later.segments().map(|it| (it.at + it.duration) / 1_000);
    let ended_ms = ends.max().filter(|ms| *ms > started_ms + CACHED_MS)?;
    for messages in index.messages.values() {
        if (started_ms..=ended_ms).contains(&messages.to_ms) {
            later.add(Entry::Messages(messages.clone()));
        }
    }
    let generations = later
        .segments()
        .map(|it| (it.stream.clone(), it.position.0));
    let sequel = Sequel {
        id: new_id(started_ms, (ended_ms as u32) << 8),
        started_ms,
        ended_ms,
        generations: generations.collect(),
    };
    Some((sequel, later))
}

/// Writes one chain.
struct Packs {
    storage: Storage,
    chain: Chain,
    entries: Vec<(Entry, Option<Bytes>)>,
}

impl Packs {
    async fn add(&mut self, entry: Entry, data: Bytes) -> Result<(), StoreError> {
        let bytes: u64 = self.entries.iter().map(|it| it.0.size()).sum();
        if bytes >= PACK_BYTES || self.entries.len() >= PACK_ENTRIES {
            self.flush().await?;
        }
        self.entries.push((entry, Some(data)));
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), StoreError> {
        let pack = pack::write(&std::mem::take(&mut self.entries));
        self.storage.put(&self.chain.pack(0), pack).await?;
        self.chain.packs += 1;
        Ok(())
    }
}
