//! A node's usage until the controller has counted it (`usage.proto`). Pure: the time is an argument.
//!
//! Telemetry rows are summed into numbered batches. The controller stores the number of the last batch that it has counted
//! together with the totals, so a batch that is sent again, also after a restart, counts once.

use std::collections::{BTreeMap, VecDeque};

use longspan_proto::control::{BatchId, UsageBacklog, UsageBatch, UsageRow};
use prost::Message;

use crate::{Body, Row};

/// The time that a batch covers, in ms: that of the rates by which carriers bill.
pub const SLOT_MS: u64 = 300_000;
/// An hour in ms.
pub const HOUR_MS: u64 = 3_600_000;
/// An older batch is dropped.
pub const MAX_AGE_MS: u64 = 7 * 24 * HOUR_MS;
/// The rows of all batches, about 5 MB. Beyond it the oldest batch is dropped.
const MAX_ROWS: usize = 100_000;
/// The rows of one batch, and of one reply. With the longest names they stay below the 1 MB of an answer.
const PAGE_ROWS: usize = 3_000;
/// The start of the file; the last byte is the version.
const MAGIC: [u8; 8] = *b"LSPNUSE\x01";

/// The file is damaged, or of a later release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or was written by a newer release")]
pub struct Unreadable;

/// The batches of one node that are not known to be counted.
#[derive(Debug)]
pub struct Backlog {
    boot: u64,
    /// That of the open batch.
    number: u64,
    closed: VecDeque<UsageBatch>,
    open_start_ms: u64,
    /// By tenant, receiver and net.
    open: BTreeMap<[String; 3], UsageRow>,
}

/// The usage in a telemetry row, if it has any.
pub fn row(source: &Row) -> Option<UsageRow> {
    let mut row = UsageRow::default();
    match source.body.as_ref()? {
        Body::Room(it) => {
            (row.participant_ms, row.user_bytes) = (it.participant_ms, it.sent_bytes);
            row.transcoded_ms = it.transcoded_ms;
        }
        Body::Traffic(it) => {
            (row.to, row.net) = (it.to.clone(), it.net.clone());
            (row.backbone_bytes, row.fec_bytes) = (it.bytes, it.fec_bytes);
        }
        _ => return None,
    }
    row.tenant.clone_from(&source.tenant);
    Some(row)
}

/// How many of a node's batches, from the oldest, are counted. They are counted in order.
fn count_done(batches: &VecDeque<UsageBatch>, counted: &[BatchId]) -> usize {
    let is_counted = |batch: &UsageBatch| {
        (counted.iter()).any(|it| it.boot == batch.boot && it.number >= batch.number)
    };
    let done = (1..).zip(batches).filter(|(_, batch)| is_counted(batch));
    done.last().map_or(0, |(count, _)| count)
}

impl Backlog {
    /// An empty one, for the process with this boot ID.
    pub fn new(boot: u64) -> Backlog {
        Backlog {
            boot,
            number: 1,
            closed: VecDeque::new(),
            open_start_ms: 0,
            open: BTreeMap::new(),
        }
    }

    /// Continues with what an earlier process has [encoded](Backlog::encode).
    pub fn decode(boot: u64, file: &[u8]) -> Result<Backlog, Unreadable> {
        let content = file.strip_prefix(&MAGIC).ok_or(Unreadable)?;
        let stored = UsageBacklog::decode(content).map_err(|_| Unreadable)?;
        Ok(Backlog {
            closed: stored.batches.into(),
            ..Backlog::new(boot)
        })
    }

    /// The content of the file. The open batch has its number already: if it grows and is counted before the process
    /// dies, the next process recognizes the stored part of it.
    pub fn encode(&self) -> Vec<u8> {
        let stored = UsageBacklog {
            batches: self.closed.iter().cloned().chain(self.open()).collect(),
            has_more: false,
        };
        [&MAGIC[..], &stored.encode_to_vec()].concat()
    }

    /// Adds the usage in these telemetry rows.
    pub fn add(&mut self, rows: &[Row]) {
        for (source, new) in rows.iter().filter_map(|it| Some((it, row(it)?))) {
            // A span ends just after a multiple of its length, so its middle decides.
            let start_ms = source.at_ms.saturating_sub(source.span_ms / 2) / SLOT_MS * SLOT_MS;
            if start_ms != self.open_start_ms || self.open.len() >= PAGE_ROWS {
                self.close();
                self.open_start_ms = start_ms;
            }
            let key = [new.tenant.clone(), new.to.clone(), new.net.clone()];
            let sum = |row: &mut UsageRow| {
                row.participant_ms += new.participant_ms;
                row.user_bytes += new.user_bytes;
                row.backbone_bytes += new.backbone_bytes;
                row.fec_bytes += new.fec_bytes;
                row.transcoded_ms += new.transcoded_ms;
            };
            self.open.entry(key).and_modify(sum).or_insert(new);
        }
    }

    /// Drops the batches that exceed the limits of age and size, and returns their number.
    pub fn trim(&mut self, now_ms: u64) -> usize {
        let before = self.closed.len();
        (self.closed).retain(|it| now_ms.saturating_sub(it.start_ms) <= MAX_AGE_MS);
        let mut rows: usize = self.closed.iter().map(|it| it.rows.len()).sum();
        while rows > MAX_ROWS
            && let Some(oldest) = self.closed.pop_front()
        {
            rows -= oldest.rows.len();
        }
        before - self.closed.len()
    }

    /// Drops what the controller has counted, and returns the next batches, all of one hour.
    pub fn next_page(&mut self, counted: &[BatchId]) -> UsageBacklog {
        self.closed.drain(..count_done(&self.closed, counted));
        // While the controller cannot store what it gets, the open batch grows instead of their number.
        if self.closed.is_empty() {
            self.close();
        }
        let (hour, mut rows) = (self.closed.front().map(|it| it.start_ms / HOUR_MS), 0);
        let batches = self.closed.iter().take_while(|it| {
            rows += it.rows.len();
            Some(it.start_ms / HOUR_MS) == hour && rows <= PAGE_ROWS
        });
        let batches: Vec<_> = batches.cloned().collect();
        UsageBacklog {
            has_more: batches.len() < self.closed.len() || !self.open.is_empty(),
            batches,
        }
    }

    /// Whether all of it is known to be counted.
    pub fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.open.is_empty()
    }

    fn open(&self) -> Option<UsageBatch> {
        (!self.open.is_empty()).then(|| UsageBatch {
            boot: self.boot,
            number: self.number,
            start_ms: self.open_start_ms,
            rows: self.open.values().cloned().collect(),
        })
    }

    fn close(&mut self) {
        if let Some(batch) = self.open() {
            self.closed.push_back(batch);
            self.open.clear();
            self.number += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(at_ms: u64, tenant: &str, sent_bytes: u64) -> Row {
        let room = crate::Room {
            participant_ms: 10_000,
            sent_bytes,
            received_bytes: 1,
            transcoded_ms: 0,
        };
        Row {
            tenant: tenant.into(),
            ..Row::new(at_ms, 10_000, None, Body::Room(room))
        }
    }

    #[test]
    fn a_file_of_version_1_opens() {
        let file = b"LSPNUSE\x01\x0a\x1e\x09\x07\0\0\0\0\0\0\0\x10\x01\x18\xe0\xa7\x12\
            \x22\x0d\x0a\x05north\x20\x90\x4e\x28\xf4\x03";
        let mut written = Backlog::new(7);
        written.add(&[used(310_000, "north", 500)]);
        let mut read = Backlog::decode(8, file).unwrap();
        assert_eq!(read.next_page(&[]), written.next_page(&[]));
        for damaged in [&file[..20], b"LSPNUSE\x02", b""] {
            assert_eq!(Backlog::decode(8, damaged).err(), Some(Unreadable));
        }
    }

    #[test]
    fn a_long_outage_costs_the_oldest_batches() {
        let mut backlog = Backlog::new(1);
        let many: Vec<_> = (0..MAX_ROWS + 2 * PAGE_ROWS)
            .map(|n| used(10_000, &format!("{n:064}"), u64::MAX))
            .collect();
        backlog.add(&many);
        assert_eq!(backlog.trim(0), 2);
        let page = backlog.next_page(&[]);
        assert_eq!((page.batches[0].number, page.has_more), (3, true));
        assert!(page.encoded_len() < 512 << 10);
        assert_eq!(backlog.trim(MAX_AGE_MS + 1), MAX_ROWS / PAGE_ROWS);
    }

    #[test]
    fn batches_do_not_multiply_while_nothing_is_counted() {
        let mut backlog = Backlog::new(1);
        for tick in 1..=30 {
            backlog.add(&[used(tick * 10_000, "north", 1)]);
            assert_eq!(backlog.next_page(&[]).batches.len(), 1);
        }
        let rest = backlog.next_page(&[BatchId { boot: 1, number: 1 }]);
        assert_eq!(rest.batches[0].rows[0].user_bytes, 29);
    }
}
