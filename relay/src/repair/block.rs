//! An outgoing block: records that share parity, kept until the peer has them all.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use longspan_proto::{time::Time, wire::datagram::Symbol};

use super::{
    Loss, code,
    policy::{ANSWER_SPREAD, LATE_RISK, Link, Protection},
};

#[derive(Debug)]
pub(super) struct Block {
    pub records: Vec<Bytes>,
    /// When it takes no more records.
    pub close_at: Time,
    /// What leaves by then arrives in time.
    send_by: Time,
    /// That of its first record, with the lowest risk of all.
    protection: Protection,
    /// The parity that its records may have in advance.
    allowance: f64,
    /// All of them take the second path as well.
    is_copied: bool,
    /// Computed when the first is needed.
    parity: Vec<Bytes>,
    /// Symbols sent after the records.
    repairs: usize,
    /// Those that wait for their time.
    pub scheduled: usize,
    /// Serial numbers of its symbols whose fate is not known.
    pub unreported: VecDeque<u64>,
    /// Symbols that have arrived.
    received: usize,
}

/// Symbols to send.
pub(super) struct Repairs {
    pub at_once: usize,
    pub later: usize,
    /// The time of the last.
    pub spread: Duration,
}

impl Block {
    pub fn new(now: Time, protection: Protection) -> Block {
        Block {
            records: Vec::new(),
            close_at: now + protection.gather,
            send_by: now + protection.slack,
            protection,
            allowance: 0.0,
            is_copied: true,
            parity: Vec::new(),
            repairs: 0,
            scheduled: 0,
            unreported: VecDeque::new(),
            received: 0,
        }
    }

    /// Returns the record's index.
    pub fn add(
        &mut self,
        now: Time,
        record: Bytes,
        protection: Protection,
        is_copied: bool,
    ) -> u16 {
        self.close_at = self.close_at.min(now + protection.gather);
        self.send_by = self.send_by.min(now + protection.slack);
        self.protection.risk = self.protection.risk.min(protection.risk);
        self.allowance += protection.max_parity;
        self.is_copied &= is_copied;
        self.records.push(record);
        self.records.len() as u16 - 1
    }

    /// The parity that is sent before anything is known to be lost.
    pub fn in_advance(&self, link: &Link) -> Repairs {
        let Protection { spread, risk, .. } = self.protection;
        let records = self.records.len();
        let between = self.protection.packets_between(link, self.allowance);
        let mut needed = link.loss.extra(records, risk, between);
        if self.is_copied {
            let on_both = Loss {
                share: link.loss.share * link.copy_loss,
                ..link.loss
            };
            // Twice, as parity is lost, too.
            needed = needed.min(2 * on_both.extra(records, risk, between));
        }
        Repairs {
            at_once: 0,
            later: needed.min(self.protection.parity_limit(self.allowance)),
            spread,
        }
    }

    /// The peer has `received` symbols, and will get none of the others below `next_serial`.
    pub fn report(&mut self, next_serial: u64, received: usize) {
        self.received = self.received.max(received);
        let known = self
            .unreported
            .partition_point(|serial| *serial < next_serial);
        self.unreported.drain(..known);
    }

    pub fn missing(&self) -> usize {
        self.records.len().saturating_sub(self.received)
    }

    /// Symbols that will be missing even if all on their way arrive.
    pub fn deficit(&self) -> usize {
        self.missing()
            .saturating_sub(self.unreported.len() + self.scheduled)
    }

    /// What makes up for the deficit, and for its own losses: there is rarely time to ask twice.
    pub fn answer(&self, now: Time, link: &Link) -> Repairs {
        let (risk, spread) = match now <= self.send_by + ANSWER_SPREAD {
            true => (
                self.protection.risk,
                self.send_by.saturating_since(now).min(ANSWER_SPREAD),
            ),
            false => (LATE_RISK, ANSWER_SPREAD),
        };
        // Small symbols that leave together share one packet.
        let spread = if self.protection.is_small {
            ANSWER_SPREAD
        } else {
            spread
        };
        let between = link.packets_per_s * spread.as_secs_f64();
        let room = (link.room / 2.0 * self.records.len() as f64) as usize;
        Repairs {
            at_once: self.deficit(),
            later: link.loss.extra(self.missing(), risk, between).min(room),
            spread,
        }
    }

    /// The next symbol after the records: parity, then all symbols again and again.
    pub fn next_repair(&mut self, block: u64) -> Symbol {
        if self.parity.is_empty() {
            self.parity = code::encode(&self.records);
        }
        let at = self.repairs % (self.parity.len() + self.records.len());
        self.repairs += 1;
        let (parity_of, index, data) = match at.checked_sub(self.parity.len()) {
            None => (Some(self.records.len() as u16), at, &self.parity[at]),
            Some(at) => (None, at, &self.records[at]),
        };
        Symbol {
            block,
            parity_of,
            index: index as u16,
            data: data.clone(),
        }
    }
}
