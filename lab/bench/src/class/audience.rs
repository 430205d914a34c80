//! Viewers that behave like players: they retry when they are refused or disconnected, and stall when a frame is late.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use longspan_clock::unix_micros;
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    report::Distribution,
    viewers::{Arrival, Protocol, Server},
};

/// An edge's `Retry-After`: usually, and while it is overloaded. A viewer waits up to twice as long. It follows no
/// redirect, so that its load stays at its edge.
const RETRY: Duration = Duration::from_secs(2);
const RETRY_OVERLOADED: Duration = Duration::from_secs(10);

/// What the viewers have experienced.
#[derive(Default)]
pub struct Counts {
    /// From the publisher's write to the viewer's read, of the frames that were published while their viewer was
    /// connected. Earlier ones only fill its buffer.
    pub video: Distribution,
    /// From a viewer's first attempt to its first video frame.
    pub first_frame: Distribution,
    /// The durations of stalls.
    pub stalls: Distribution,
    /// Viewers whose first stall is among them.
    pub stalled_viewers: u64,
    /// Video frames that were skipped within a connection.
    pub lost_frames: u64,
    /// Attempts that ended without a frame, by the error's code.
    pub refused: BTreeMap<String, u64>,
    /// Connections that ended later.
    pub disconnected: u64,
}

/// Viewers of one protocol. Dropping it disconnects them.
pub struct Audience {
    protocol: Protocol,
    buffer: Duration,
    counts: Arc<Mutex<Counts>>,
    viewers: JoinSet<()>,
}

impl Audience {
    /// Its viewers play each frame `buffer` after it was published.
    pub fn new(protocol: Protocol, buffer: Duration) -> Audience {
        Audience {
            protocol,
            buffer,
            counts: Arc::default(),
            viewers: JoinSet::new(),
        }
    }

    pub fn count(&self) -> usize {
        self.viewers.len()
    }

    /// Adds a viewer of `ROOM/STREAM`.
    pub fn add(&mut self, server: Server, stream: String) {
        let (protocol, counts) = (self.protocol, self.counts.clone());
        let mut player = Player::new(unix_micros(), self.buffer);
        self.viewers.spawn(async move {
            loop {
                let arrived = |arrival| player.arrived(unix_micros(), arrival, &mut counts.lock());
                let ended = protocol.play(&server, &stream, arrived).await;
                let why = ended.err().map(|it| it.to_string()).unwrap_or_default();
                player.ended(&why, &mut counts.lock());
                let retry = if why.contains("overloaded") {
                    RETRY_OVERLOADED
                } else {
                    RETRY
                };
                sleep(retry.mul_f64(rand::random_range(1.0..2.0))).await;
                player.connected_us = unix_micros();
            }
        });
    }

    /// Returns the counts and resets them.
    pub fn take(&self) -> Counts {
        std::mem::take(&mut self.counts.lock())
    }
}

/// One viewer. Times are in µs since the Unix epoch.
struct Player {
    /// How long after its publication a frame is played. Each stall adds to it.
    delay_us: u64,
    /// Until the first video frame: when it first connected.
    waiting_since_us: Option<u64>,
    connected_us: u64,
    has_frames: bool,
    next_video: Option<u64>,
    has_stalled: bool,
}

impl Player {
    fn new(now_us: u64, buffer: Duration) -> Player {
        Player {
            delay_us: buffer.as_micros() as u64,
            waiting_since_us: Some(now_us),
            connected_us: now_us,
            has_frames: false,
            next_video: None,
            has_stalled: false,
        }
    }

    fn arrived(&mut self, now_us: u64, arrival: Arrival, counts: &mut Counts) {
        self.has_frames = true;
        let Some(stamp) = arrival.stamp else {
            return;
        };
        let expected = self.next_video.replace(stamp.number + 1);
        counts.lost_frames += stamp.number.saturating_sub(expected.unwrap_or(u64::MAX));
        if let Some(since_us) = self.waiting_since_us.take() {
            counts
                .first_frame
                .record_us(now_us.saturating_sub(since_us));
            // Playback begins now.
            self.connected_us = now_us;
        }
        if stamp.sent_us < self.connected_us {
            return;
        }
        let latency_us = now_us.saturating_sub(stamp.sent_us);
        counts.video.record_us(latency_us);
        if latency_us > self.delay_us {
            counts.stalls.record_us(latency_us - self.delay_us);
            counts.stalled_viewers += u64::from(!std::mem::replace(&mut self.has_stalled, true));
            self.delay_us = latency_us;
        }
    }

    fn ended(&mut self, why: &str, counts: &mut Counts) {
        self.next_video = None;
        if std::mem::take(&mut self.has_frames) {
            counts.disconnected += 1;
            return;
        }
        let code = why
            .split_once(r#""error":""#)
            .and_then(|it| it.1.split('"').next());
        *counts
            .refused
            .entry(code.unwrap_or(why).to_owned())
            .or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::viewers::Stamp;

    #[test]
    fn a_frame_later_than_the_buffer_is_a_stall_that_delays_playback() {
        let mut player = Player::new(2_000, Duration::from_millis(1));
        let mut counts = Counts::default();
        player.ended(r#"503 {"error":"overloaded","message":""}"#, &mut counts);
        // The first is from the cache, and the third is lost.
        for (number, sent_us, now_us) in [
            (0, 0, 2_500),
            (1, 3_000, 4_000),
            (3, 4_000, 5_600),
            (4, 5_000, 6_500),
        ] {
            let arrival = Arrival {
                bytes: 10,
                stamp: Some(Stamp { number, sent_us }),
            };
            player.arrived(now_us, arrival, &mut counts);
        }
        player.ended("closed", &mut counts);
        assert_eq!(counts.video.count(), 3);
        assert_eq!(counts.first_frame.max(), Duration::from_micros(500));
        assert_eq!(counts.stalls.max(), Duration::from_micros(600));
        assert_eq!((counts.stalls.count(), counts.stalled_viewers), (1, 1));
        assert_eq!((counts.lost_frames, counts.disconnected), (1, 1));
        assert_eq!(counts.refused["overloaded"], 1);
    }
}
