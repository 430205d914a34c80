//! When new messages are written to a room's members: at once while they are rare, in batches where
//! that would cost too much. Pure.

use std::time::Duration;

use longspan_proto::time::Time;

/// Members of one room written to a second by one edge, in the long run. At about 10 µs for each
/// write that is a quarter of a core; in a large room it is a twentieth. In between it falls with
/// the square of the room's size, as the cost of everybody talking to everybody grows.
const WRITES: u64 = 25_000;
const WRITES_IN_LARGE_ROOM: u64 = 5_000;

/// Batches in a row that are not delayed, if there was silence for as many intervals before.
const BURST: u32 = 5;

const NANOS: u64 = 1_000_000_000;

/// The longest delay: in a room where members talk to each other, and in a large one.
const LONGEST: Duration = Duration::from_millis(50);
const LONGEST_IN_LARGE_ROOM: Duration = Duration::from_millis(200);

/// In a room with more members the longer delay is not noticed.
pub const LARGE_ROOM: u64 = 1_000;

/// See the [module](self). The algorithm of `rate`, but it gives the time instead of refusing.
#[derive(Debug, Default)]
pub struct Batching {
    due: Time,
}

impl Batching {
    /// When to write what is new now to the `here` members at this edge, of `in_room` at all edges;
    /// counts it.
    pub fn schedule(&mut self, now: Time, here: usize, in_room: u64) -> Time {
        let longest = match in_room > LARGE_ROOM {
            true => LONGEST_IN_LARGE_ROOM,
            false => LONGEST,
        };
        let interval = Duration::from_nanos(NANOS / writes(in_room))
            .saturating_mul(u32::try_from(here).unwrap_or(u32::MAX))
            .min(longest);
        let burst = interval * (BURST - 1);
        // What was counted while the room was larger delays nobody longer than its present size
        // asks for.
        let at = now.max(self.due - burst).min(now + longest);
        self.due = self.due.min(at + burst).max(at) + interval;
        at
    }
}

/// Members written to a second in a room of this size.
fn writes(in_room: u64) -> u64 {
    let size = in_room.clamp(LARGE_ROOM, 10 * LARGE_ROOM);
    (WRITES * LARGE_ROOM * LARGE_ROOM / (size * size)).max(WRITES_IN_LARGE_ROOM)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn rare_messages_are_not_delayed() {
        // Twenty messages a second to 500 members, two at a time.
        let mut batching = Batching::default();
        for n in 0..200 {
            let now = at(n / 2 * 100);
            assert_eq!(batching.schedule(now, 500, 1_000), now);
        }
    }

    #[test]
    fn frequent_messages_are_batched() {
        let batches = |here, room| {
            let (mut batching, mut now, mut batches) = (Batching::default(), at(0), 0);
            while now < at(10_000) {
                now = batching.schedule(now, here, room);
                batches += 1;
            }
            batches
        };
        assert_eq!(
            batches(500, 500),
            10 * 50 + 5,
            "25,000 members written to a second"
        );
        assert_eq!(batches(5_000, 1_000), 10 * 20 + 5, "every 50 ms");
        assert_eq!(batches(5_000, 1_001), 10 * 5 + 5, "every 200 ms");
        assert_eq!(batches(100, 5_000), 10 * 50 + 5, "a few of a large room");
        // There is no step at the limit.
        assert_eq!(batches(500, 1_000), batches(500, 1_001));
        assert_eq!(
            batches(500, 2_000),
            10 * 12 + 10,
            "6,250 members written to a second"
        );
    }

    proptest! {
        #[test]
        fn the_delay_is_bounded(news in prop::collection::vec((0u64..300, 0usize..20_000, 0u64..20_000), 1..200)) {
            let (mut batching, mut now) = (Batching::default(), at(5_000));
            for (later, here, room) in news {
                now = now + Duration::from_millis(later);
                let due = batching.schedule(now, here, room);
                let longest = if room > LARGE_ROOM { LONGEST_IN_LARGE_ROOM } else { LONGEST };
                prop_assert!(due >= now);
                prop_assert!(due.saturating_since(now) <= longest);
                now = due;
            }
        }
    }
}
