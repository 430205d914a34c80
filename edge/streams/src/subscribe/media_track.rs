//! A media track of a generation, in samples.

use std::{collections::BTreeSet, time::Duration};

use longspan_media::{GroupStart, Kind, Reassembler, Sample, TrackEvent};
use longspan_proto::{
    ids::{NodeId, Position, TrackId},
    wire::{EndReason, Frame},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Arrival, Handle},
};
use longspan_rooms::Origin;

use super::{lateness::Lateness, subscription::TrackSubscription};
use crate::{
    metrics::dropped,
    quality::{FeedLog, TrackLog},
};

/// The most unfinished groups that are remembered. When full, the oldest is forgotten.
const MAX_OPEN: usize = 64;
/// The most frames that are remembered to have come ahead of their turn: 5 s of speech. A forgotten one is passed on twice.
const MAX_AHEAD: usize = 256;

/// What comes of a track.
#[derive(Debug)]
pub(super) enum MediaEvent {
    Track(TrackEvent),
    /// From the publisher's edge to this node.
    Path(Vec<NodeId>),
    /// The subscription ended. Unless the track has finished, it is made again.
    End(EndReason, String),
}

/// A subscription whose frames are put together.
pub(super) struct MediaTrack {
    pub(super) subscription: TrackSubscription,
    pub(super) lateness: Lateness,
    /// It is video that a full link has refused, and none came since.
    pub(super) is_refused: bool,
    /// The least time that a frame took on the current path.
    pub(super) transit: Option<Duration>,
    /// The age of the last frame, until it is taken. The cached frames with which a subscription begins have none.
    pub(super) age_us: u64,
    is_live: bool,
    kind: Kind,
    pub(super) log: TrackLog,
    /// Groups that have begun and not ended.
    pub(super) open: BTreeSet<u64>,
    reassembler: Reassembler,
    /// Frames that were passed on ahead of their turn, and are skipped in it.
    ahead: BTreeSet<Position>,
}

impl MediaTrack {
    /// Arguments are as for [`TrackSubscription::new`].
    pub(super) fn new(
        kind: Kind,
        node: &Handle,
        track: TrackId,
        origin: &Origin,
        start: Option<Position>,
        budget: Duration,
        log: &FeedLog,
    ) -> MediaTrack {
        MediaTrack {
            subscription: TrackSubscription::new(node, track, origin, start, budget),
            lateness: Lateness::default(),
            is_refused: false,
            transit: None,
            age_us: 0,
            is_live: false,
            kind,
            log: log.track(kind, origin.deadline()),
            open: BTreeSet::new(),
            reassembler: Reassembler::new(kind),
            ahead: BTreeSet::new(),
        }
    }

    /// The next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> MediaEvent {
        loop {
            if self.is_refused
                && let Some(group) = self.open.pop_first()
            {
                self.reassembler.end(group);
                return MediaEvent::Track(TrackEvent::Dropped { group });
            }
            let event = match self.subscription.next_arrival().await {
                Arrival::InTurn(event) => self.handle(event),
                Arrival::Ahead(position, frame) => self.handle_ahead(position, &frame),
            };
            if let Some(event) = event {
                return event;
            }
        }
    }

    /// Its punctuality is counted when its turn comes.
    fn handle_ahead(&mut self, position: Position, frame: &Frame) -> Option<MediaEvent> {
        let sample = Sample::from_frame(self.kind, frame).ok()?;
        if self.ahead.len() == MAX_AHEAD {
            self.ahead.pop_first();
        }
        let event = TrackEvent::Sample {
            group: position.group,
            index: position.frame,
            sample,
        };
        self.ahead
            .insert(position)
            .then_some(MediaEvent::Track(event))
    }

    /// Follows how the backbone delivers the track.
    fn observe(&mut self, event: &LocalEvent) {
        self.log.handle(event);
        self.is_live &= !matches!(event, LocalEvent::End { .. });
        match event {
            LocalEvent::Path(_) => self.transit = None,
            LocalEvent::Group(header) => {
                self.is_refused = false;
                self.open.insert(header.group);
                if self.open.len() > MAX_OPEN {
                    self.open.pop_first();
                }
            }
            LocalEvent::Frame { frame, age_us, .. } if !frame.flags.replay => {
                self.lateness.frame(*age_us);
                (self.age_us, self.is_live) = (*age_us, true);
                let age = Duration::from_micros(*age_us);
                self.transit = Some(self.transit.map_or(age, |it| it.min(age)));
            }
            // Another upstream sends what was missed.
            LocalEvent::Frame { age_us, .. } if self.is_live => self.age_us = *age_us,
            LocalEvent::GroupEnd { group } => {
                self.open.remove(group);
                self.lateness.complete();
            }
            LocalEvent::GroupDropped { group, .. } => {
                self.open.remove(group);
                self.lateness.dropped();
            }
            LocalEvent::End {
                reason: EndReason::OverCapacity,
                ..
            } if self.kind == Kind::Video => {
                self.is_refused = true;
                self.subscription.pause();
            }
            LocalEvent::Frame { .. } | LocalEvent::End { .. } => {}
        }
    }

    fn handle(&mut self, event: LocalEvent) -> Option<MediaEvent> {
        self.observe(&event);
        match event {
            LocalEvent::Frame {
                group,
                index: frame,
                ..
            } if self.ahead.remove(&Position { group, frame }) => None,
            LocalEvent::Path(path) => Some(MediaEvent::Path(path)),
            LocalEvent::End { reason, message } => Some(MediaEvent::End(reason, message)),
            event => track_event(&mut self.reassembler, self.subscription.id(), event)
                .map(MediaEvent::Track),
        }
    }
}

/// What an event of a subscription means for the track's samples, if anything.
pub(super) fn track_event(
    reassembler: &mut Reassembler,
    track: &TrackId,
    event: LocalEvent,
) -> Option<TrackEvent> {
    Some(match event {
        LocalEvent::Path(_) | LocalEvent::End { .. } => return None,
        LocalEvent::Group(header) => TrackEvent::Group(GroupStart {
            group: header.group,
            first_index: reassembler.sample_index(header.group, header.first_frame),
            timestamp: header.timestamp,
            origin_time: header.origin_time,
        }),
        LocalEvent::Frame {
            group,
            index,
            frame,
            ..
        } => match reassembler.push(group, index, frame) {
            Ok(Some((index, sample))) => TrackEvent::Sample {
                group,
                index,
                sample,
            },
            Ok(None) => return None,
            Err(error) => {
                dropped("payload", 1);
                let stream = &track.stream;
                tracing::warn!(%error, %stream, "dropped an invalid media frame");
                TrackEvent::Dropped { group }
            }
        },
        LocalEvent::GroupEnd { group } => {
            reassembler.end(group);
            TrackEvent::End { group }
        }
        LocalEvent::GroupDropped { group, .. } => {
            reassembler.end(group);
            TrackEvent::Dropped { group }
        }
    })
}
