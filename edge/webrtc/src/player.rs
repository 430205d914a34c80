//! What one viewer is sent.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_media::Kind;
use longspan_streams::metrics::dropped;
use str0m::{
    Rtc,
    bwe::Bitrate,
    media::Frequency,
    rtp::{RtpWrite, SeqNo},
};

use super::offer::Line;
use crate::{feed::RtcViewer, frame::RtcFrame, layer_choice::LayerChoice};

/// The time between two frames that are sent late, when a viewer joins between two key frames. It sees them at once.
const CATCH_UP_STEP: u64 = 1_000;

/// The packets of a frame with at most so many bytes leave together, with one system call. Those of larger ones, such as
/// key frames, are spread over time, so that they fit the queues on the way.
const SMALL: usize = 16_000;

/// How often to look whether another layer fits better.
const REVIEW: Duration = Duration::from_millis(200);

/// A layer without a frame for this long has been stopped, in µs.
const SILENT: u64 = 700_000;

/// A frame of another layer that is this much older than the newest one is from a cache, in µs.
const OLD: u64 = 100_000;

/// Sends a stream's frames to a viewer. Video begins with a key frame, and again after one that is missing.
pub(super) struct Player {
    viewer: RtcViewer,
    video: Option<Line>,
    audio: Option<Line>,
    /// The sequence number of the next packet, by [`Kind`].
    sequences: [SeqNo; 2],
    position: Option<Position>,
    choice: LayerChoice,
    /// Bits per second that the connection carries.
    estimate: Option<u64>,
    reviewed: Option<Instant>,
    /// What the connection is asked to make room for.
    desired: u64,
}

/// Where a viewer is in the video.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Position {
    layer: usize,
    generation: u64,
    /// The number of the next frame; `None`: waits for a key frame.
    next: Option<u64>,
    /// Of the last frame.
    time: u64,
}

impl Position {
    /// Where the viewer is after this frame. `None` if it cannot use it, or wants another layer.
    fn after(known: Option<Position>, frame: &RtcFrame, wanted: usize) -> Option<Position> {
        let next = Position {
            layer: frame.layer,
            generation: frame.generation,
            next: Some(frame.number + 1),
            time: frame.time,
        };
        let Some(known) = known else {
            return frame.key.then_some(next);
        };
        if known.layer == frame.layer && known.generation == frame.generation {
            let is_sent = known.next.is_some_and(|next| frame.number < next);
            let is_next = known.next == Some(frame.number);
            return (!is_sent && (frame.key || is_next)).then_some(next);
        }
        let is_new = frame.time + OLD >= known.time;
        let is_stopped = frame.time > known.time + SILENT;
        let begins = frame.generation > known.generation
            || (frame.layer == wanted && is_new)
            || is_stopped
            || (known.next.is_none() && is_new);
        (frame.key && begins).then_some(next)
    }
}

impl Player {
    pub(super) fn new(viewer: RtcViewer, video: Option<Line>, audio: Option<Line>) -> Player {
        Player {
            viewer,
            video,
            audio,
            // Random, as RFC 3550 §5.1 asks.
            sequences: Default::default(),
            position: None,
            choice: LayerChoice::of_viewer(),
            estimate: None,
            reviewed: None,
            desired: 0,
        }
    }

    pub(super) fn viewer(&self) -> &RtcViewer {
        &self.viewer
    }

    /// The video since the newest key frame, for a viewer that has just connected. Its frames are so close together
    /// that the newest one has its own time.
    pub(super) fn catch_up(&self) -> Vec<RtcFrame> {
        let recent = self.viewer.feed().recent();
        let count = recent.len() as u64;
        let frames = (1..).zip(&recent);
        let late = |(position, frame): (u64, &Arc<RtcFrame>)| {
            let newest = recent.last()?;
            let before = (count - position) * CATCH_UP_STEP;
            Some(RtcFrame {
                time: newest.time.saturating_sub(before),
                at: newest.at.checked_sub(Duration::from_micros(before))?,
                payloads: frame.payloads.clone(),
                ..**frame
            })
        };
        frames.filter_map(late).collect()
    }

    /// The connection carries this many bits per second.
    pub(super) fn set_estimate(&mut self, estimate: u64) {
        self.estimate = Some(estimate);
    }

    /// Chooses the layer that fits the connection. Returns whether the viewer needs a key frame for that.
    pub(super) fn choose_layer(&mut self, rtc: &mut Rtc, now: Instant) -> bool {
        let is_early = |last: Instant| now.duration_since(last) < REVIEW;
        let Some(estimate) = self.estimate else {
            return false;
        };
        if self.reviewed.is_some_and(is_early) {
            return false;
        }
        self.reviewed = Some(now);
        let rates = self.viewer.feed().rates();
        // str0m finds out by itself whether the connection carries more than it does now, up to this.
        let largest = rates.first().map_or(0, |rate| rate * 3 / 2);
        if largest.abs_diff(self.desired) > self.desired / 8 {
            self.desired = largest;
            rtc.bwe().set_bitrate(Bitrate::ZERO, Bitrate::from(largest));
        }
        let before = self.viewer.layer();
        let layer = self.choice.by_rate(now, estimate, &rates);
        if layer != before {
            tracing::debug!(
                estimate,
                ?rates,
                layer,
                "a WebRTC viewer switches to another simulcast layer"
            );
            self.viewer.set_layer(layer);
        }
        layer > before
    }

    /// Sends a frame, unless the viewer cannot use it.
    pub(super) fn write(&mut self, rtc: &mut Rtc, frame: &RtcFrame) {
        let (line, rate) = match frame.kind {
            Kind::Video => (self.video, Frequency::NINETY_KHZ),
            Kind::Audio => (self.audio, Frequency::FORTY_EIGHT_KHZ),
        };
        let Some(line) = line else {
            return;
        };
        let mut time = frame.time;
        if frame.kind == Kind::Video {
            let wanted = self.viewer.layer().max(self.viewer.feed().largest());
            match Position::after(self.position, frame, wanted) {
                Some(after) => {
                    // The clocks of two layers may differ a little.
                    let last = self.position.map_or(0, |position| position.time);
                    time = time.max(last + 1);
                    self.position = Some(Position { time, ..after });
                    self.viewer.set_shown(after.layer);
                }
                None => {
                    self.miss(frame);
                    return;
                }
            }
        }
        let mut api = rtc.direct_api();
        let Some(stream) = api.stream_tx_by_mid(line.mid, None) else {
            return;
        };
        let is_video = frame.kind == Kind::Video;
        if is_video {
            stream.set_unpaced(frame.size() <= SMALL);
        }
        let units = (u128::from(time) * u128::from(rate.get()) / 1_000_000) as u32;
        for (count, payload) in (1..).zip(&frame.payloads) {
            let number = self.sequences[frame.kind as usize].inc();
            let packet = RtpWrite::new(line.pt, number, units, frame.at, payload.clone());
            let is_last = count == frame.payloads.len();
            stream.write_rtp(packet.marker(is_video && is_last).nackable(is_video));
        }
    }

    /// After a missing frame of its layer the viewer can use none before the next key frame.
    fn miss(&mut self, frame: &RtcFrame) {
        if let Some(position) = &mut self.position
            && (position.layer, position.generation) == (frame.layer, frame.generation)
            && position.next.is_none_or(|next| next < frame.number)
        {
            position.next = None;
            dropped("undecodable", 1);
        }
    }
}
