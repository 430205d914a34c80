//! The share of audio and video that reaches this edge on time: the backbone's service level.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

use longspan_proto::{
    control::{Delivery, ImpairedStream},
    ids::RoomName,
};
use longspan_telemetry::Feed;
use metrics::counter;

/// The controller is told of so many intervals of rows: a minute.
const INTERVALS: usize = 6;

/// A stream is impaired in an interval if so much of its audio or video is late or lost, or if it stalls for so long.
const IMPAIRED_MS: u32 = 500;
/// The controller is told of so many of them.
const MAX_IMPAIRED: usize = 1_024;

/// Playing time in ms of audio and of video: on time, late and lost.
type Times = [[u64; 3]; 2];

#[derive(Default)]
pub(super) struct Deliveries {
    recent: VecDeque<Times>,
    total: Times,
    impaired: Vec<ImpairedStream>,
    /// The path of each room's streams at the end of the last interval.
    paths: BTreeMap<(RoomName, String), Vec<String>>,
}

impl Deliveries {
    /// Counts the rows of an interval.
    pub fn add<'a>(&mut self, feeds: impl Iterator<Item = (&'a RoomName, &'a Feed)>) {
        let mut sums = Times::default();
        self.impaired.clear();
        let mut paths = std::mem::take(&mut self.paths);
        for (room, feed) in feeds {
            let key = (room.clone(), feed.stream.clone());
            if let Some(stream) = impaired(room, feed) {
                let earlier = paths.remove(&key).filter(|path| *path != feed.path);
                self.impaired.extend(earlier.map(|path| ImpairedStream {
                    path,
                    ..stream.clone()
                }));
                self.impaired.push(stream);
            }
            self.paths.insert(key, feed.path.clone());
            let times = feed.playtimes().into_iter().flatten();
            for (sum, ms) in sums.iter_mut().flatten().zip(times) {
                *sum += u64::from(ms);
            }
        }
        self.impaired
            .sort_by_key(|it| Reverse(it.late_ms.max(it.stalled_ms)));
        self.impaired.truncate(MAX_IMPAIRED);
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
            impaired: self.impaired.clone(),
        }
    }
}

fn impaired(room: &RoomName, feed: &Feed) -> Option<ImpairedStream> {
    let [audio, video] = feed
        .playtimes()
        .map(|[_, late, lost]| late.saturating_add(lost));
    let late_ms = audio.max(video);
    (late_ms.max(feed.stalled_ms) >= IMPAIRED_MS).then(|| ImpairedStream {
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        path: feed.path.clone(),
        viewers: feed.viewers,
        late_ms,
        stalled_ms: feed.stalled_ms,
    })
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
        let room = RoomName {
            tenant: "north".parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        deliveries.add([(&room, &feed), (&room, &Feed::default()), (&room, &feed)].into_iter());
        let impaired = deliveries.recent().impaired;
        assert_eq!(
            Vec::from_iter(impaired.iter().map(|it| it.late_ms)),
            [3_000; 2]
        );
        (1..INTERVALS).for_each(|_| deliveries.add([].into_iter()));
        let expected = Delivery {
            audio_ms: 20_000,
            audio_on_time_ms: 20_000,
            video_ms: 20_000,
            video_on_time_ms: 14_000,
            ..Delivery::default()
        };
        assert_eq!(deliveries.recent(), expected);
        deliveries.add([].into_iter());
        assert_eq!(deliveries.recent(), Delivery::default());
    }
}
