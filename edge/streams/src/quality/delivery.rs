//! The share of audio and video that reaches this edge on time: the backbone's service level.

use std::collections::VecDeque;

use longspan_proto::control::Delivery;
use longspan_telemetry::Feed;
use metrics::counter;

/// The controller is told of so many intervals of rows: a minute.
const INTERVALS: usize = 6;

/// Playing time in ms of audio and of video: on time, late and lost.
type Times = [[u64; 3]; 2];

#[derive(Default)]
pub(super) struct Deliveries {
    recent: VecDeque<Times>,
    total: Times,
}

impl Deliveries {
    /// Counts the rows of an interval.
    pub fn add<'a>(&mut self, feeds: impl Iterator<Item = &'a Feed>) {
        let mut sums = Times::default();
        for feed in feeds {
            let times = feed.playtimes().into_iter().flatten();
            for (sum, ms) in sums.iter_mut().flatten().zip(times) {
                *sum += u64::from(ms);
            }
        }
        for (media, kind) in ["audio", "video"].into_iter().enumerate() {
            for (at, result) in ["on_time", "late", "lost"].into_iter().enumerate() {
                let total = &mut self.total[media][at];
                let before = std::mem::replace(total, *total + sums[media][at]);
                counter!("longspan_delivery_seconds_total", "kind" => kind, "result" => result)
                    .increment(*total / 1_000 - before / 1_000);
            }
        }
        if self.recent.len() == INTERVALS {
            self.recent.pop_front();
        }
        self.recent.push_back(sums);
    }

    /// The last minute.
    pub fn recent(&self) -> Delivery {
        let sum = |media: usize, results: usize| {
            let times = self.recent.iter();
            times.flat_map(|times| &times[media][..results]).sum()
        };
        Delivery {
            audio_ms: sum(0, 3),
            audio_on_time_ms: sum(0, 1),
            video_ms: sum(1, 3),
            video_on_time_ms: sum(1, 1),
            views: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_controller_is_told_of_all_streams_in_the_last_minute() {
        let feed = Feed {
            audio_on_time_ms: 10_000,
            video_on_time_ms: 7_000,
            video_late_ms: 1_000,
            video_lost_ms: 2_000,
            ..Feed::default()
        };
        let mut deliveries = Deliveries::default();
        deliveries.add([&feed, &feed].into_iter());
        (1..INTERVALS).for_each(|_| deliveries.add([].into_iter()));
        let expected = Delivery {
            audio_ms: 20_000,
            audio_on_time_ms: 20_000,
            video_ms: 20_000,
            video_on_time_ms: 14_000,
            views: Vec::new(),
        };
        assert_eq!(deliveries.recent(), expected);
        deliveries.add([].into_iter());
        assert_eq!(deliveries.recent(), Delivery::default());
    }
}
