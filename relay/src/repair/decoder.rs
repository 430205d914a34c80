//! Passes on each record once, whether it arrives or is restored from parity, and reports what has arrived.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::datagram::{MAX_BLOCKS, MAX_SYMBOL, Report, Symbol},
};

use super::{code, encoder::MAX_IN_FLIGHT, error::Error};

/// Reports that only let the sender forget are this far apart.
const CALM_INTERVAL: Duration = Duration::from_millis(50);
/// After a gap the sender is told at once, and so often again: reports are lost in bursts, too.
const URGENT_REPORTS: u32 = 8;
const URGENT_INTERVAL: Duration = Duration::from_millis(4);
/// Restoring takes about as long for a tiny block as for a full one. A link of 2 Gbit/s has no more full ones in a
/// second; beyond that symbols are treated as lost.
const MAX_DECODES_PER_S: u32 = 512;
/// Symbols held at once. Twice what a sender may have in flight: copies may overtake the news that blocks can go.
const MAX_HELD: usize = 2 * MAX_IN_FLIGHT;

#[derive(Debug, Default)]
pub(super) struct Decoder {
    /// The next report, without its counts.
    seen: Report,
    blocks: BTreeMap<u64, Block>,
    /// The symbols of all these.
    held: usize,
    report_at: Option<Time>,
    last_report: Time,
    urgent: u32,
    /// The present second, and how many blocks were restored in it.
    decodes: (u64, u32),
    /// Records restored so far.
    pub restored: u64,
}

#[derive(Debug, Default)]
struct Block {
    records: BTreeMap<u16, Bytes>,
    parity: BTreeMap<u16, Bytes>,
    /// How many records it has; only parity says so.
    size: Option<u16>,
    /// Different symbols so far. The block is complete when it equals `size`.
    count: u16,
}

impl Decoder {
    /// A datagram with these numbers has arrived.
    pub fn arrived(&mut self, now: Time, serial: u64, floor: u64) {
        if serial > self.seen.next_serial {
            self.seen.gaps += 1;
            self.seen.skipped += serial - self.seen.next_serial;
            self.urgent = URGENT_REPORTS;
        }
        self.seen.late += u64::from(serial < self.seen.next_serial);
        self.seen.next_serial = self.seen.next_serial.max(serial + 1);
        self.seen.floor = self.seen.floor.max(floor);
        while let Some(oldest) = self.blocks.first_entry().filter(|it| *it.key() < floor) {
            self.held -= usize::from(oldest.remove().count);
        }
        let interval = if self.urgent > 0 {
            URGENT_INTERVAL
        } else {
            CALM_INTERVAL
        };
        self.report_at = Some(now.max(self.last_report + interval));
    }

    /// Records that came over a second path.
    pub fn copies(&self) -> u64 {
        self.seen.copies
    }

    pub fn copy_arrived(&mut self) {
        self.seen.copies += 1;
    }

    /// Takes a symbol, and returns the records that are new with it.
    pub fn symbol(&mut self, now: Time, symbol: Symbol) -> Result<Vec<Bytes>, Error> {
        let mut new = Vec::new();
        if !(self.seen.floor..self.seen.floor + MAX_BLOCKS).contains(&symbol.block) {
            return Ok(new);
        }
        let block = self.blocks.entry(symbol.block).or_default();
        if let Some(size) = symbol.parity_of
            && (*block.size.get_or_insert(size) != size || block.count > size)
        {
            return Err(Error::Contradiction("conflicting sizes for one FEC block"));
        }
        let symbols = if symbol.parity_of.is_some() {
            &mut block.parity
        } else {
            &mut block.records
        };
        if block.size == Some(block.count) || symbols.contains_key(&symbol.index) {
            return Ok(new);
        }
        let is_last = block.size == Some(block.count + 1);
        if is_last && !may_decode(&mut self.decodes, now) {
            return Ok(new);
        }
        if self.held == MAX_HELD {
            return Err(Error::TooMuch {
                what: "blocks",
                limit: MAX_HELD * MAX_SYMBOL,
            });
        }
        // It may be a slice of a much larger receive buffer.
        let data = Bytes::copy_from_slice(&symbol.data);
        symbols.insert(symbol.index, data.clone());
        block.count += 1;
        self.held += 1;
        new.extend(symbol.parity_of.is_none().then_some(data));
        if is_last && !block.parity.is_empty() {
            let (records, parity) = (
                std::mem::take(&mut block.records),
                std::mem::take(&mut block.parity),
            );
            let restored = code::decode(block.count, &records, &parity);
            new.extend(restored.ok_or(Error::Contradiction(
                "a parity symbol does not match its FEC block",
            ))?);
            self.restored += parity.len() as u64;
        }
        Ok(new)
    }

    pub fn poll_report(&mut self, now: Time) -> Option<Report> {
        self.report_at.take_if(|at| *at <= now)?;
        self.last_report = now;
        self.urgent = self.urgent.saturating_sub(1);
        self.report_at = (self.urgent > 0).then(|| now + URGENT_INTERVAL);
        let end = self.blocks.keys().next_back().map_or(0, |last| last + 1);
        let count = |number| self.blocks.get(&number).map_or(0, |block| block.count);
        Some(Report {
            counts: (self.seen.floor..end).map(count).collect(),
            ..self.seen
        })
    }

    pub fn poll_timeout(&self) -> Option<Time> {
        self.report_at
    }
}

fn may_decode(decodes: &mut (u64, u32), now: Time) -> bool {
    let second = now.as_micros() / 1_000_000;
    if decodes.0 != second {
        *decodes = (second, 0);
    }
    decodes.1 += 1;
    decodes.1 <= MAX_DECODES_PER_S
}
