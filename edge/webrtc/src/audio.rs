//! Sends one Opus track, and repairs its packet loss with redundant copies (RED, RFC 2198). Pure.
//!
//! A packet that the client reports as lost (NACK) also travels as a copy in the next packet. Browsers have no RTX for
//! audio, and resending it under its old sequence number would reuse a nonce of SRTP. One that is too old for RED
//! is sent under a new number: jitter buffers go by timestamps.

use std::{collections::VecDeque, sync::Arc};

use str0m::{
    media::Pt,
    rtp::{RedEncoder, RedundantBlock, SeqNo},
};

/// How many packets are kept: a second, the longest buffer of the client library.
const HISTORY: usize = 50;

/// The largest offset that RED can express, in packets: 320 ms.
const MAX_OFFSET: usize = 16;

/// The most bytes of a payload, as for video.
const MAX_PAYLOAD: usize = 1_120;

/// The bytes of a redundant block's header.
const BLOCK_HEADER: usize = 4;

/// How many requested copies a packet carries at most, so that requests cannot multiply the bitrate.
const MAX_RESENT: usize = 2;

/// From these packet losses on, a packet carries one more copy. Each keeps the remaining loss below about 1 %.
const LOSS_STEPS: [f32; 3] = [0.01, 0.08, 0.19];

/// A copy is kept until the loss is below this share of its step. With few packets the measurement scatters that widely.
const HYSTERESIS: f32 = 2.0 / 3.0;

/// How many previous packets each packet should repeat, if that is `current` so far.
pub(crate) fn copies_for(loss: f32, current: usize) -> usize {
    let steps = LOSS_STEPS.iter().enumerate();
    let is_reached = |(index, step): &(usize, &f32)| {
        loss >= *step * if *index < current { HYSTERESIS } else { 1.0 }
    };
    steps.filter(is_reached).count()
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct AudioSender {
    /// The newest last.
    history: VecDeque<Sent>,
    /// The timestamps and payloads to send by themselves.
    late: VecDeque<(u32, Arc<[u8]>)>,
    /// How many previous packets each packet repeats.
    pub(crate) copies: usize,
}

#[derive(Debug)]
struct Sent {
    number: u16,
    timestamp: u32,
    payload: Arc<[u8]>,
    is_requested: bool,
    /// The age in packets from which it may be requested. The client keeps asking, since the number never arrives.
    due: usize,
}

impl AudioSender {
    /// Takes the next packet. Returns its payload in RED, if it carries copies.
    pub(crate) fn wrap(
        &mut self,
        opus: Pt,
        number: SeqNo,
        timestamp: u32,
        payload: &Arc<[u8]>,
    ) -> Option<Vec<u8>> {
        let requested = self
            .history
            .iter()
            .rev()
            .enumerate()
            .skip(self.copies)
            .filter(|(_, sent)| sent.is_requested);
        // The oldest are played first.
        let youngest_resent = requested
            .rev()
            .take(MAX_RESENT)
            .last()
            .map_or(0, |(age, _)| age);
        let (mut blocks, mut size) = (Vec::new(), 1 + payload.len());
        for (age, sent) in self.history.iter_mut().rev().enumerate() {
            if age >= self.copies && (!sent.is_requested || age < youngest_resent) {
                continue;
            }
            (sent.is_requested, sent.due) = (false, age + age / 2);
            if age >= MAX_OFFSET {
                self.late.push_front((sent.timestamp, sent.payload.clone()));
                continue;
            }
            size += BLOCK_HEADER + sent.payload.len();
            if size > MAX_PAYLOAD {
                continue;
            }
            blocks.push(RedundantBlock {
                pt: *opus,
                timestamp_offset: timestamp.wrapping_sub(sent.timestamp),
                payload: sent.payload.to_vec(),
            });
        }
        if self.history.len() == HISTORY {
            self.history.pop_front();
        }
        self.history.push_back(Sent {
            number: *number as u16,
            timestamp,
            payload: payload.clone(),
            is_requested: false,
            due: 0,
        });
        blocks.retain(RedundantBlock::fits);
        blocks.reverse();
        (!blocks.is_empty()).then(|| RedEncoder::encode(*opus, payload, &blocks))
    }

    /// The timestamp and payload of a requested packet that is too old for RED.
    pub(crate) fn poll_late(&mut self) -> Option<(u32, Arc<[u8]>)> {
        self.late.pop_front()
    }

    /// Takes an entry of a NACK: the packet `first` is lost, and those of the next 16 whose bit is set (RFC 4585 §6.2.1).
    pub(crate) fn request(&mut self, first: u16, following: u16) {
        let lost = u32::from(following) << 1 | 1;
        for (_, sent) in self
            .history
            .iter_mut()
            .rev()
            .enumerate()
            .filter(|(age, sent)| *age >= sent.due)
        {
            let distance = u32::from(sent.number.wrapping_sub(first));
            sent.is_requested |= lost.checked_shr(distance).is_some_and(|bits| bits & 1 == 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use str0m::rtp::RedDecoder;

    use super::*;

    /// Sends a packet whose bytes are its number. Returns the numbers of the copies in it.
    fn send(sender: &mut AudioSender, number: u8, size: usize) -> Vec<u8> {
        let (timestamp, payload) = (u32::from(number) * 960, vec![number; size].into());
        let red = sender.wrap(111.into(), u64::from(number).into(), timestamp, &payload);
        let Some(red) = red else {
            return Vec::new();
        };
        assert!(red.len() <= MAX_PAYLOAD);
        let mut blocks = RedDecoder::decode(&red).unwrap();
        assert_eq!(blocks.pop().unwrap().payload, &payload[..]);
        for block in &blocks {
            assert_eq!(
                block.timestamp_offset,
                u32::from(number - block.payload[0]) * 960
            );
        }
        blocks.iter().map(|block| block.payload[0]).collect()
    }

    #[test]
    fn redundancy_follows_the_loss() {
        assert_eq!(
            [0.0, 0.009, 0.01, 0.15, 0.3, 1.0].map(|loss| copies_for(loss, 0)),
            [0, 0, 1, 2, 3, 3]
        );
        assert_eq!([0.06, 0.05, 0.0].map(|loss| copies_for(loss, 2)), [2, 1, 0]);
        let mut sender = AudioSender::default();
        (0..5).for_each(|number| assert!(send(&mut sender, number, 400).is_empty()));
        sender.copies = 3;
        assert_eq!(send(&mut sender, 5, 80), [3, 4]);
        assert_eq!(send(&mut sender, 6, 80), [3, 4, 5]);
    }

    #[test]
    fn a_requested_packet_is_repeated_once() {
        let mut sender = AudioSender::default();
        (0..30).for_each(|number| drop(send(&mut sender, number, 80)));
        sender.request(2, 0);
        sender.request(20, 0b101);
        assert_eq!(send(&mut sender, 30, 80), [20]);
        assert_eq!(sender.poll_late(), Some((2 * 960, vec![2; 80].into())));
        assert_eq!(send(&mut sender, 31, 80), [21, 23]);
        // These requests have crossed the copies.
        sender.request(2, 0);
        sender.request(20, 0b101);
        assert!(send(&mut sender, 32, 80).is_empty() && sender.poll_late().is_none());
    }
}
