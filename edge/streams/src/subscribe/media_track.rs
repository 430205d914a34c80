//! A media track of a generation, in samples.

use std::time::Duration;

use longspan_media::{GroupStart, Kind, Reassembler, TrackEvent};
use longspan_proto::{
    ids::{NodeId, Position, TrackId},
    wire::EndReason,
};
use longspan_relay::{forward::LocalEvent, node::Handle};

use super::{lateness::Lateness, subscription::TrackSubscription};
use crate::rooms::Origin;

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
    reassembler: Reassembler,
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
    ) -> MediaTrack {
        MediaTrack {
            subscription: TrackSubscription::new(node, track, origin, start, budget),
            lateness: Lateness::default(),
            reassembler: Reassembler::new(kind),
        }
    }

    /// The next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> MediaEvent {
        loop {
            let event = self.subscription.next().await;
            if let Some(event) = self.handle(event) {
                return event;
            }
        }
    }

    fn handle(&mut self, event: LocalEvent) -> Option<MediaEvent> {
        if let LocalEvent::Frame { frame, age_us, .. } = &event
            && !frame.flags.replay
        {
            self.lateness.frame(*age_us);
        }
        let reassembler = &mut self.reassembler;
        let event = match event {
            LocalEvent::Path(path) => return Some(MediaEvent::Path(path)),
            LocalEvent::End { reason, message } => return Some(MediaEvent::End(reason, message)),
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
                    metrics::counter!("longspan_frames_dropped_total", "reason" => "payload")
                        .increment(1);
                    let stream = &self.subscription.id().stream;
                    tracing::warn!(%error, %stream, "dropped an invalid media frame");
                    TrackEvent::Dropped { group }
                }
            },
            LocalEvent::GroupEnd { group } => {
                reassembler.end(group);
                TrackEvent::End { group }
            }
            LocalEvent::GroupDropped { group, .. } => {
                self.lateness.dropped();
                reassembler.end(group);
                TrackEvent::Dropped { group }
            }
        };
        Some(MediaEvent::Track(event))
    }
}
