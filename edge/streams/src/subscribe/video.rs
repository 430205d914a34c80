//! One video track of one generation, in order and however late: for transcoding, which needs every frame.

use std::{collections::BTreeSet, time::Duration};

use longspan_media::{Kind, Reassembler, Sample, TrackEvent, TrackQueue};
use longspan_proto::{
    ids::{Position, TrackId},
    wire::EndReason,
};
use longspan_relay::{forward::LocalEvent, node::Handle};
use longspan_rooms::{
    Origin,
    clock::{Clock, sleep_until_some},
};
use tokio::time::Instant;

use super::{media_track::track_event, subscription::TrackSubscription};

/// How long the rest of a group is waited for: nearly as long as caches keep it.
const REST_OF_GROUP: Duration = Duration::from_secs(8);
/// How long a group is waited for after a later one has begun. A cache sends its newest group first.
const START_OF_GROUP: Duration = Duration::from_secs(2);

pub(crate) struct VideoSubscription {
    subscription: TrackSubscription,
    reassembler: Reassembler,
    queue: TrackQueue,
    clock: Clock,
    /// The first group that has not begun, those after it that have, and until when they wait.
    expected: u64,
    early: BTreeSet<u64>,
    held_until: Option<Instant>,
}

impl VideoSubscription {
    /// From this group on, or from the oldest one in the cache.
    pub(crate) fn new(
        node: &Handle,
        track: TrackId,
        origin: &Origin,
        group: u64,
    ) -> VideoSubscription {
        let start = Some(Position { group, frame: 0 });
        let mut subscription = TrackSubscription::new(node, track, origin, start, Duration::ZERO);
        subscription.subscribe();
        let mut queue = TrackQueue::new(Kind::Video);
        queue.set_max_delay(REST_OF_GROUP);
        VideoSubscription {
            subscription,
            reassembler: Reassembler::new(Kind::Video),
            queue,
            clock: Clock::default(),
            expected: group,
            early: BTreeSet::new(),
            held_until: None,
        }
    }

    /// The next decodable frame; `None` when the track has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<Sample> {
        loop {
            if self
                .held_until
                .take_if(|until| *until <= Instant::now())
                .is_some()
            {
                self.expected = std::mem::take(&mut self.early)
                    .last()
                    .map_or(self.expected, |last| last + 1);
            }
            if self.held_until.is_none()
                && let Some(TrackEvent::Sample { sample, .. }) = self.queue.poll(self.clock.now())
            {
                return Some(sample);
            }
            let due = self
                .held_until
                .or(self.queue.poll_timeout().map(|at| self.clock.instant(at)));
            if self.subscription.finished && due.is_none() {
                return None;
            }
            let event = tokio::select! {
                event = self.subscription.next() => event,
                () = sleep_until_some(due) => continue,
            };
            if let LocalEvent::End { reason, .. } = event {
                self.subscription.finished =
                    matches!(reason, EndReason::Finished | EndReason::Superseded);
            } else if let Some(event) =
                track_event(&mut self.reassembler, self.subscription.id(), event)
            {
                if !matches!(event, TrackEvent::Group(_)) {
                    self.has_begun(event.group());
                }
                self.queue.handle(self.clock.now(), event);
            }
        }
    }

    fn has_begun(&mut self, group: u64) {
        if group >= self.expected {
            self.early.insert(group);
            while self.early.remove(&self.expected) {
                self.expected += 1;
            }
            let until = self.held_until.unwrap_or(Instant::now() + START_OF_GROUP);
            self.held_until = (!self.early.is_empty()).then_some(until);
        }
    }
}
