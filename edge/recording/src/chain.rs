//! The [packs](crate::pack) of one recorder. Their names are numbered, so they are found without a listing, which some
//! stores update late.
//!
//! `K-0.m4s`, `K-1.m4s` and so on are followed by the summary `K.index`, and then by `K+1-0.m4s`. A summary lists all
//! entries of its packs, and has a copy of their messages. From then on any of these packs may be deleted.

use crate::{
    index::Entry,
    pack,
    storage::{Storage, StoreError, found},
};

/// So many bytes are read of a pack or a summary, in the hope that its head is no longer.
const PACK_HEAD: u64 = 32 << 10;
const SUMMARY_HEAD: u64 = 512 << 10;

/// The place of a recorder's next pack.
#[derive(Debug, Clone)]
pub struct Chain {
    folder: String,
    /// The number of summaries.
    summaries: u32,
    /// The number of packs after the last one.
    pub packs: u32,
}

/// An object of a chain.
pub struct Link {
    pub object: String,
    pub is_summary: bool,
    /// Empty if it is damaged.
    pub entries: Vec<Entry>,
}

impl Chain {
    /// Its beginning.
    pub fn new(edge: &str) -> Chain {
        Chain {
            folder: format!("copies/{edge}/packs"),
            summaries: 0,
            packs: 0,
        }
    }

    /// The pack that comes this many after the next one.
    pub fn pack(&self, ahead: u32) -> String {
        format!("{}{}.m4s", self.open_prefix(), self.packs + ahead)
    }

    /// The next summary.
    pub fn summary(&self) -> String {
        format!("{}/{}.index", self.folder, self.summaries)
    }

    /// What the packs without a summary begin with. None of them may be deleted: that would hide the later ones.
    pub fn open_prefix(&self) -> String {
        format!("{}/{}-", self.folder, self.summaries)
    }

    /// Moves behind the next summary.
    pub fn close(&mut self) {
        (self.summaries, self.packs) = (self.summaries + 1, 0);
    }

    /// Reads the objects from here to the end. `is_thorough`: also look beyond a summary that has been lost.
    pub async fn read(
        &mut self,
        storage: &Storage,
        is_thorough: bool,
        mut take: impl FnMut(Link),
    ) -> Result<(), StoreError> {
        loop {
            let summary = head(storage, self.summary(), true).await?;
            if summary.as_ref().is_none_or(|link| link.entries.is_empty()) {
                while let Some(link) = head(storage, self.pack(0), false).await? {
                    take(link);
                    self.packs += 1;
                }
            }
            let mut next = self.clone();
            next.close();
            match summary {
                Some(link) => take(link),
                None if is_thorough && found(storage.size(&next.summary()).await)?.is_some() => {}
                None => return Ok(()),
            }
            *self = next;
        }
    }
}

/// None if the object does not exist.
pub async fn head(
    storage: &Storage,
    object: String,
    is_summary: bool,
) -> Result<Option<Link>, StoreError> {
    let guess = if is_summary { SUMMARY_HEAD } else { PACK_HEAD };
    let Some(mut start) = found(storage.get_range(&object, 0..guess).await)? else {
        return Ok(None);
    };
    if let Some(size) = pack::head_size(&start).filter(|size| *size > guess) {
        let rest = storage.get_range(&object, guess..size).await?;
        start = [start, rest].concat().into();
    }
    Ok(Some(Link {
        entries: pack::entries(&object, &start).unwrap_or_default(),
        object,
        is_summary,
    }))
}
