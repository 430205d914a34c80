//! Packets of the room log that wait for one neighbour.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::AtomicBool},
};

use bytes::{Bytes, BytesMut};
use longspan_proto::wire::Writer;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};

use super::limits;
use crate::room_log::{SMALL_PACKET, count_lost_packet};

/// Small packets are given to QUIC in chunks of about this size.
pub(super) const CHUNK: usize = 16 << 10;

/// The packets between this node and one neighbour.
pub(crate) struct PacketQueue {
    outgoing: Mutex<Outgoing>,
    /// Notified when a small packet waits.
    pub(super) small: Notify,
    /// Notified when a large packet waits.
    pub(super) large: Notify,
    /// The neighbour has its stream of small packets open.
    pub(super) is_reading: AtomicBool,
    /// Permits for the neighbour's large packets in memory.
    pub(super) large_permits: Arc<Semaphore>,
}

#[derive(Default)]
struct Outgoing {
    small: VecDeque<Bytes>,
    /// Bytes in `small`.
    bytes: usize,
    large: Option<Bytes>,
    /// The neighbour accepts no packets.
    closed: bool,
}

impl Default for PacketQueue {
    fn default() -> PacketQueue {
        PacketQueue {
            outgoing: Mutex::default(),
            small: Notify::new(),
            large: Notify::new(),
            is_reading: AtomicBool::new(false),
            large_permits: Arc::new(Semaphore::new(limits::LARGE_PACKETS)),
        }
    }
}

impl PacketQueue {
    fn outgoing(&self) -> MutexGuard<'_, Outgoing> {
        self.outgoing.lock()
    }

    /// Queues a packet. If too many small ones wait it is lost; a large one replaces one that still waits.
    pub fn push(&self, packet: Bytes) {
        let mut outgoing = self.outgoing();
        if outgoing.closed {
            return count_lost_packet("refused");
        }
        if packet.len() > SMALL_PACKET {
            if outgoing.large.replace(packet).is_some() {
                count_lost_packet("full");
            }
            return self.large.notify_one();
        }
        let is_full = outgoing.small.len() >= limits::PACKETS
            || outgoing.bytes + packet.len() > limits::PACKET_BYTES;
        if is_full {
            return count_lost_packet("full");
        }
        outgoing.bytes += packet.len();
        outgoing.small.push_back(packet);
        self.small.notify_one();
    }

    /// Small packets as they are written, each after its length.
    pub(super) fn take_small(&self) -> Option<Bytes> {
        let mut outgoing = self.outgoing();
        let mut written = BytesMut::new();
        while written.len() < CHUNK
            && let Some(next) = outgoing.small.pop_front()
        {
            outgoing.bytes -= next.len();
            written.prefixed(&next);
        }
        (!written.is_empty()).then(|| written.freeze())
    }

    pub(super) fn take_large(&self) -> Option<Bytes> {
        self.outgoing().large.take()
    }

    /// Drops all packets, and those that follow.
    pub(super) fn close(&self) {
        *self.outgoing() = Outgoing {
            closed: true,
            ..Outgoing::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(len: usize) -> Bytes {
        vec![7; len].into()
    }

    #[test]
    fn packets_beyond_the_limits_are_lost() {
        let packets = PacketQueue::default();
        for _ in 0..2 * limits::PACKETS {
            packets.push(packet(20));
        }
        assert_eq!(packets.outgoing().small.len(), limits::PACKETS);
        let mut taken = 0;
        while let Some(written) = packets.take_small() {
            taken += written.len();
        }
        // Each after its length, which takes one byte.
        assert_eq!(taken, limits::PACKETS * 21);
        for _ in 0..1_000 {
            packets.push(packet(32 << 10));
        }
        assert!(packets.outgoing().bytes <= limits::PACKET_BYTES);
        assert!(packets.outgoing().small.len() > 200);
        // Of large ones only the newest waits.
        packets.push(packet(80 << 10));
        packets.push(packet(96 << 10));
        assert_eq!(packets.take_large(), Some(packet(96 << 10)));
        assert_eq!(packets.take_large(), None);
        packets.close();
        packets.push(packet(20));
        assert_eq!(packets.take_small(), None);
    }
}
