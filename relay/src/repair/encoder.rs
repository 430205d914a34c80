//! Sends records at once, gathers them into blocks, and sends parity until the peer reports each block complete.
//!
//! A block takes the records of all tracks: the longer it is, the smaller the share that one burst takes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::datagram::{Datagram, MAX_BLOCKS, MAX_RECORDS, Report, Symbol},
};

use super::{
    block::{Block, Repairs},
    error::Error,
    policy::{Link, Protection},
};

/// Records from the oldest block on that is not complete at the peer (WIRE.md, "Datagrams"): 18 MB of video. Further ones wait.
pub(super) const MAX_IN_FLIGHT: usize = 16_384;
/// The pause after which a report is asked for. It grows with the pause itself, up to the second value.
const PING: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(200));

/// Indices of `classes`.
const SMALL: usize = 0;
const LARGE: usize = 1;

#[derive(Debug, Default)]
pub(super) struct Encoder {
    classes: [SizeClass; 2],
    /// Bytes of the records that wait in them.
    pub waiting: usize,
    blocks: BTreeMap<u64, Block>,
    /// The records of all these.
    in_flight: usize,
    next_block: u64,
    next_serial: u64,
    /// When a symbol of a block is due.
    repairs: BinaryHeap<Reverse<(Time, u64)>>,
    /// For the second path.
    pub copies: VecDeque<Symbol>,
    last_symbol: Time,
    ping_at: Time,
    /// Bytes of all records so far, and of all other symbols.
    pub record_bytes: u64,
    pub repair_bytes: u64,
    /// Bytes of the small records so far.
    pub small_bytes: u64,
}

/// Records of one size.
#[derive(Debug, Default)]
struct SizeClass {
    /// Each with whether it takes the second path, too.
    queue: VecDeque<(Bytes, Protection, bool)>,
    /// The block that takes them.
    open: Option<u64>,
}

impl Encoder {
    pub fn push(&mut self, record: Bytes, protection: Protection, is_copied: bool) {
        self.waiting += record.len();
        let class = if protection.is_small { SMALL } else { LARGE };
        self.small_bytes += u64::from(protection.is_small) * record.len() as u64;
        self.classes[class]
            .queue
            .push_back((record, protection, is_copied));
    }

    /// The next datagram: sound first, then repairs, for which frames wait, then video.
    pub fn poll(&mut self, now: Time, link: &Link) -> Option<Datagram> {
        self.close_if(now, link, |block| {
            block.close_at <= now || block.records.len() == usize::from(MAX_RECORDS)
        });
        let symbol = self
            .next_record(now, SMALL)
            .or_else(|| self.next_repair(now))
            .or_else(|| self.next_record(now, LARGE));
        let serial = self.next_serial;
        match &symbol {
            Some(symbol) => {
                self.blocks
                    .get_mut(&symbol.block)?
                    .unreported
                    .push_back(serial);
                self.last_symbol = now;
            }
            // Only a later datagram shows that the last ones are lost.
            None if !self.blocks.is_empty() && self.ping_at <= now => {}
            None => return None,
        }
        self.ping_at = now + (now.saturating_since(self.last_symbol) / 4).clamp(PING.0, PING.1);
        self.next_serial += 1;
        Some(Datagram::Data {
            serial,
            floor: self.floor(),
            symbol,
        })
    }

    pub fn poll_timeout(&self) -> Option<Time> {
        let open = self
            .classes
            .iter()
            .filter_map(|class| self.blocks.get(&class.open?));
        let repair = self.repairs.peek().map(|Reverse((at, _))| *at);
        let ping = (!self.blocks.is_empty()).then_some(self.ping_at);
        open.map(|block| block.close_at)
            .chain(repair)
            .chain(ping)
            .min()
    }

    pub fn report(&mut self, now: Time, report: &Report, link: &Link) -> Result<(), Error> {
        if report.next_serial > self.next_serial || report.floor > self.floor() {
            return Err(Error::Contradiction(
                "a report about data that was never sent",
            ));
        }
        for (number, block) in &mut self.blocks {
            let received = report.counts.get((number - report.floor) as usize);
            block.report(report.next_serial, received.copied().unwrap_or(0).into());
        }
        self.close_if(now, link, |block| block.deficit() > 0);
        for (number, block) in self
            .blocks
            .iter_mut()
            .filter(|(_, block)| block.deficit() > 0)
        {
            let answer = block.answer(now, link);
            schedule(&mut self.repairs, now, *number, block, answer);
        }
        while let Some(oldest) = self.blocks.first_entry()
            && oldest.get().missing() == 0
            && self
                .classes
                .iter()
                .all(|class| class.open != Some(*oldest.key()))
        {
            self.in_flight -= oldest.remove().records.len();
        }
        Ok(())
    }

    fn floor(&self) -> u64 {
        self.blocks
            .keys()
            .next()
            .copied()
            .unwrap_or(self.next_block)
    }

    fn close_if(&mut self, now: Time, link: &Link, is_due: impl Fn(&Block) -> bool) {
        for class in &mut self.classes {
            if let Some(number) = class.open
                && let Some(block) = self.blocks.get_mut(&number)
                && is_due(block)
            {
                class.open = None;
                let parity = block.in_advance(link);
                schedule(&mut self.repairs, now, number, block, parity);
            }
        }
    }

    fn next_record(&mut self, now: Time, class: usize) -> Option<Symbol> {
        let number = self.classes[class].open.unwrap_or(self.next_block);
        if self.in_flight >= MAX_IN_FLIGHT || number - self.floor() >= MAX_BLOCKS {
            return None;
        }
        let (data, protection, is_copied) = self.classes[class].queue.pop_front()?;
        self.classes[class].open = Some(number);
        self.next_block = self.next_block.max(number + 1);
        self.waiting -= data.len();
        self.record_bytes += data.len() as u64;
        self.in_flight += 1;
        let block = self
            .blocks
            .entry(number)
            .or_insert_with(|| Block::new(now, protection));
        let index = block.add(now, data.clone(), protection, is_copied);
        let symbol = Symbol {
            block: number,
            parity_of: None,
            index,
            data,
        };
        if is_copied {
            self.copies.push_back(symbol.clone());
        }
        Some(symbol)
    }

    fn next_repair(&mut self, now: Time) -> Option<Symbol> {
        while let Some(&Reverse((at, number))) = self.repairs.peek()
            && at <= now
        {
            self.repairs.pop();
            if let Some(block) = self
                .blocks
                .get_mut(&number)
                .filter(|block| block.missing() > 0)
            {
                block.scheduled -= 1;
                let symbol = block.next_repair(number);
                self.repair_bytes += symbol.data.len() as u64;
                return Some(symbol);
            }
        }
        None
    }
}

fn schedule(
    queue: &mut BinaryHeap<Reverse<(Time, u64)>>,
    now: Time,
    number: u64,
    block: &mut Block,
    repairs: Repairs,
) {
    let Repairs {
        at_once,
        later,
        spread,
    } = repairs;
    block.scheduled += at_once + later;
    let later = (1..=later as u32).map(|n| now + spread * n / later as u32);
    let times = std::iter::repeat_n(now, at_once).chain(later);
    queue.extend(times.map(|at| Reverse((at, number))));
}
