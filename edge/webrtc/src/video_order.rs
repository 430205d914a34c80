//! Puts each layer's frames in order. The end of a group may arrive after the next key frame, and a player that got it
//! then would freeze until the key frame after that.

use std::{collections::HashMap, time::Duration};

use longspan_media::{Kind, TrackQueue};
use longspan_proto::{ids::Track, time::Time};
use longspan_streams::{
    metrics::dropped_by_feed,
    subscribe::{Event, Layers},
};

/// A queue for each layer that is received; `None` is the first one.
#[derive(Debug, Default)]
pub(super) struct VideoOrder(HashMap<Option<Track>, TrackQueue>);

impl VideoOrder {
    /// Takes the events of video, and returns all others. A frame is waited for until the room's `deadline`.
    pub(super) fn handle(&mut self, now: Time, event: Event, deadline: Duration) -> Option<Event> {
        let (layer, event) = match event {
            Event::Track(Kind::Video, event) => (None, event),
            Event::Layer(track, event) => (Some(track), event),
            Event::Begin { .. } => {
                self.0.clear();
                return Some(event);
            }
            Event::Track(Kind::Audio, _) | Event::Catalog(_) => return Some(event),
        };
        let queue = self
            .0
            .entry(layer)
            .or_insert_with(|| TrackQueue::new(Kind::Video));
        queue.set_max_delay(deadline);
        queue.handle(now, event);
        None
    }

    /// Forgets the layers that are no longer received.
    pub(super) fn set_layers(&mut self, layers: &Layers) {
        self.0.retain(|layer, _| {
            layer
                .as_ref()
                .map_or(layers.first, |it| layers.smaller.contains(it))
        });
    }

    /// The next frame of any layer, unless all have to wait.
    pub(super) fn poll(&mut self, now: Time) -> Option<Event> {
        self.0.iter_mut().find_map(|(layer, queue)| {
            let frame = queue.poll(now);
            dropped_by_feed(queue.take_dropped());
            frame.map(|frame| match layer {
                None => Event::Track(Kind::Video, frame),
                Some(track) => Event::Layer(track.clone(), frame),
            })
        })
    }

    /// When to poll again if no event comes before.
    pub(super) fn poll_timeout(&self) -> Option<Time> {
        self.0.values().filter_map(TrackQueue::poll_timeout).min()
    }
}

#[cfg(test)]
mod tests {
    use longspan_media::{Sample, TrackEvent, VideoCodec, black_frame};

    use super::*;

    #[test]
    fn the_end_of_a_group_comes_before_the_next_key_frame_or_never() {
        for (tail_ms, expected) in [(300, &[0, 40, 80][..]), (500, &[0, 80])] {
            let (mut order, mut sent) = (VideoOrder::default(), Vec::new());
            for (ms, group, index) in [(0, 0, 0), (80, 1, 0), (tail_ms, 0, 1), (900, 0, 9)] {
                let now = Time::from_micros(ms * 1_000);
                while let Some(Event::Track(_, TrackEvent::Sample { sample, .. })) = order.poll(now)
                {
                    sent.push(sample.timestamp / 1_000);
                }
                let frame = black_frame(VideoCodec::H264, group * 80_000 + index * 40_000);
                let sample = Sample {
                    key: index == 0,
                    ..frame
                };
                let event = Event::Track(
                    Kind::Video,
                    TrackEvent::Sample {
                        group,
                        index,
                        sample,
                    },
                );
                assert!(
                    order
                        .handle(now, event, Duration::from_millis(400))
                        .is_none()
                );
            }
            assert_eq!(sent, expected);
        }
    }
}
