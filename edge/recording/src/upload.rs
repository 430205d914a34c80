//! Moves a spool's entries to the store: appends [packs](crate::pack) and their summaries to the recorder's [chain](crate::chain).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use metrics::counter;

use crate::{
    chain::Chain,
    index::Entry,
    pack,
    spool::Spool,
    storage::{Storage, StoreError},
};

/// A pack is due when its first frame is this old. So at most 30 s are lost with a spool, if an upload takes 5 s.
const BUCKET_AGE: Duration = Duration::from_secs(24);
/// The same for a directory, whose requests cost nothing.
const DIRECTORY_AGE: Duration = Duration::from_secs(4);
/// It is also due with this many entries, or about this many bytes.
pub const PACK_ENTRIES: usize = 1_024;
pub const PACK_BYTES: u64 = 12 << 20;
/// The packs of a backlog that are uploaded at once. One TCP connection may be too slow for a distant store.
const PARALLEL: usize = 8;
/// A summary is due after this many packs, or this many bytes of messages.
const SUMMARIZED: u32 = 32;
const SUMMARY_BYTES: usize = 4 << 20;

/// Entries with their places, and with the data of messages.
type Listed = Vec<(Entry, Option<Bytes>)>;

/// See the [module](self).
pub struct Uploader {
    spool: Arc<Spool>,
    chain: Chain,
    /// The chain has been followed to its end: an earlier run may have begun it.
    has_resumed: bool,
    /// The first pack goes at once, so that a store that fails is reported early.
    has_uploaded: bool,
    /// The spool's files for the next packs, and what those list once they are stored. After a failure the same bytes are
    /// sent again, because the first attempt may still arrive.
    round: Vec<(Vec<u64>, Option<Listed>)>,
    /// For the next summary.
    listed: Listed,
}

impl Uploader {
    pub fn new(spool: Arc<Spool>, edge: &str) -> Uploader {
        Uploader {
            spool,
            chain: Chain::new(edge),
            has_resumed: false,
            has_uploaded: false,
            round: Vec::new(),
            listed: Vec::new(),
        }
    }

    /// Uploads what is due. `is_last`: nothing more comes, so all is due. Returns whether more is due. Cancel-safe.
    pub async fn upload(&mut self, storage: &Storage, is_last: bool) -> Result<bool, StoreError> {
        if !self.has_resumed {
            let listed = &mut self.listed;
            let resume = self
                .chain
                .read(storage, true, |link| match link.is_summary {
                    true => listed.clear(),
                    false => listed.extend(link.entries.into_iter().map(|entry| (entry, None))),
                });
            resume.await?;
            self.has_resumed = true;
        }
        if self.round.is_empty() {
            let messages = self.listed.iter().filter_map(|(_, data)| data.as_ref());
            let is_full = self.chain.packs >= SUMMARIZED
                || messages.map(Bytes::len).sum::<usize>() >= SUMMARY_BYTES;
            if is_full || (is_last && self.chain.packs > 0 && self.spool.bytes() == 0) {
                let summary = pack::write(&self.listed);
                storage.put(&self.chain.summary(), summary).await?;
                self.listed.clear();
                self.chain.close();
            }
            self.round = Vec::from_iter(self.due(storage, is_last).map(|files| (files, None)));
        }
        if self.round.is_empty() {
            return Ok(false);
        }
        self.upload_round(storage).await.map(|()| true)
    }

    /// The files of each pack that is due.
    fn due(&self, storage: &Storage, is_last: bool) -> impl Iterator<Item = Vec<u64>> + use<> {
        let age = match storage.is_bucket() {
            true => BUCKET_AGE,
            false => DIRECTORY_AGE,
        };
        let mut batches = self.spool.batches(PARALLEL + 1, PACK_ENTRIES, PACK_BYTES);
        let is_urgent = is_last || !self.has_uploaded || self.spool.is_tight();
        // Only the last one may have room left.
        if batches.len() > 1 || !(is_urgent || self.spool.age() >= age) {
            batches.pop();
        }
        batches.into_iter()
    }

    async fn upload_round(&mut self, storage: &Storage) -> Result<(), StoreError> {
        let (spool, chain) = (&self.spool, &self.chain);
        let uploads = (0..).zip(&mut self.round).map(|(ahead, (files, listed))| {
            let object = chain.pack(ahead);
            async move {
                if listed.is_none() {
                    *listed = Some(upload_pack(spool, files, storage, &object).await?);
                }
                Ok(())
            }
        });
        let results: Vec<Result<(), StoreError>> = join_all(uploads.collect::<Vec<_>>()).await;
        results.into_iter().collect::<Result<(), _>>()?;
        let mut uploaded = Vec::new();
        for (files, listed) in std::mem::take(&mut self.round) {
            uploaded.extend(files);
            self.listed.extend(listed.into_iter().flatten());
            self.chain.packs += 1;
        }
        self.has_uploaded = true;
        self.spool.remove(uploaded).await.map_err(spool_error)
    }
}

async fn upload_pack(
    spool: &Spool,
    files: &[u64],
    storage: &Storage,
    object: &str,
) -> Result<Listed, StoreError> {
    let _turn = storage.upload_turn().await;
    let mut entries = Listed::new();
    for number in files {
        let file = spool.read(*number).await.map_err(spool_error)?;
        entries.extend(file.map(|(entry, data)| (entry, Some(data))));
    }
    // One request reads all its messages.
    entries.sort_by_key(|(entry, _)| matches!(entry, Entry::Segment(_)));
    let pack = pack::write(&entries);
    let placed = pack::entries(object, &pack).unwrap_or_default().into_iter();
    let listed = placed.zip(entries).map(|(entry, (_, data))| {
        let data = data.filter(|_| matches!(entry, Entry::Messages(_)));
        (entry, data)
    });
    let (listed, bytes) = (listed.collect(), pack.len() as u64);
    storage.put(object, pack).await?;
    counter!("longspan_recording_uploaded_bytes_total").increment(bytes);
    Ok(listed)
}

fn spool_error(why: std::io::Error) -> StoreError {
    StoreError::Failed(format!("cannot read the spool: {why}"))
}
