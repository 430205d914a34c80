//! The packets that wait for a client's TCP connection. Audio overtakes video, and late packets are dropped.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Audio and control packets. Browsers conceal audio that is later than this, and 64 KB are a second of it at most.
const URGENT: Bound = Bound {
    bytes: 64 << 10,
    age: Duration::from_millis(500),
};

/// A key frame must get through a connection in slow start, which takes three long round trips.
const VIDEO: Bound = Bound {
    bytes: 512 << 10,
    age: Duration::from_secs(1),
};

/// Beyond either limit the oldest packets are lost, as on a network.
#[derive(Debug, Clone, Copy)]
struct Bound {
    bytes: usize,
    age: Duration,
}

/// Which packets are sent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    /// Audio, RTCP, DTLS and STUN.
    Urgent,
    Video,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    urgent: Lane,
    video: Lane,
}

#[derive(Debug, Default)]
struct Lane {
    packets: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl SendQueue {
    pub(super) fn push(&mut self, now: Instant, priority: Priority, packet: Vec<u8>) {
        let (lane, bound) = match priority {
            Priority::Urgent => (&mut self.urgent, URGENT),
            Priority::Video => (&mut self.video, VIDEO),
        };
        lane.bytes += packet.len();
        lane.packets.push_back((now, packet));
        while lane.bytes > bound.bytes {
            lane.pop();
        }
    }

    /// The next packet that is not late.
    pub(super) fn pop(&mut self, now: Instant) -> Option<Vec<u8>> {
        for (lane, bound) in [(&mut self.urgent, URGENT), (&mut self.video, VIDEO)] {
            while let Some((queued, packet)) = lane.pop() {
                if now.duration_since(queued) <= bound.age {
                    return Some(packet);
                }
            }
        }
        None
    }

    pub(super) fn is_empty(&self) -> bool {
        self.urgent.packets.is_empty() && self.video.packets.is_empty()
    }
}

impl Lane {
    fn pop(&mut self) -> Option<(Instant, Vec<u8>)> {
        let (queued, packet) = self.packets.pop_front()?;
        self.bytes -= packet.len();
        Some((queued, packet))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audio_overtakes_video_and_is_not_displaced_by_it() {
        let (mut queue, now) = (SendQueue::default(), Instant::now());
        queue.push(now, Priority::Video, vec![0; 1024]);
        queue.push(now, Priority::Urgent, vec![1]);
        for _ in 0..1_000 {
            queue.push(now, Priority::Video, vec![2; 1024]);
        }
        assert_eq!(queue.pop(now), Some(vec![1]));
        let video: Vec<u8> = std::iter::from_fn(|| queue.pop(now)).flatten().collect();
        assert!(video == vec![2; VIDEO.bytes] && queue.is_empty());
    }

    #[test]
    fn late_packets_are_dropped() {
        let (mut queue, now) = (SendQueue::default(), Instant::now());
        for (priority, bound) in [(Priority::Urgent, URGENT), (Priority::Video, VIDEO)] {
            queue.push(now, priority, vec![1]);
            queue.push(now, priority, vec![2]);
            assert_eq!(queue.pop(now + bound.age), Some(vec![1]));
            assert_eq!(queue.pop(now + bound.age + Duration::from_millis(1)), None);
        }
    }
}
