//! What a viewer is sent of one stream. Pure.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_media::Kind;
use longspan_streams::metrics::dropped;
use str0m::{Rtc, media::Frequency, rtp::RtpWrite};

use crate::{
    audio::AudioSender,
    budget::{Demand, PAUSED, STARTING, View},
    frame::{Ladder, RtcFrame},
    layer_choice::LayerChoice,
    offer::{Lines, reset_resends},
    pacer::Pacer,
    repetitions::Repetitions,
    sequences::Sequences,
};

/// The time between two frames that are sent late, when a viewer joins between two key frames. It sees them at once.
const CATCH_UP_STEP: u64 = 1_000;

/// A viewer's first frame that is older than the first of these is sent as if it had the second age. A browser takes the age of
/// its first frame for the network's delay, and would hold the live ones back by that much.
const FIRST_AGE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(50));

/// The packets of a frame with at most so many bytes leave together, with one system call. Those of larger ones, such as
/// key frames, are spread over time, so that they fit the queues on the way.
const SMALL: usize = 16_000;

/// A track without a frame for this long takes nothing of the budget. A static screen has a frame every 2 s.
const IDLE: Duration = Duration::from_secs(3);

/// So many packets of a pause are always sent, because one may be lost.
const PAUSE_PACKETS: u8 = 2;

/// Video that has waited or would wait this long for its turn is dropped up to the next key frame.
const MAX_QUEUED: Duration = Duration::from_millis(700);
/// The same for a screen, whose key frames can take longer than that.
const MAX_QUEUED_SCREEN: Duration = Duration::from_secs(2);

/// A camera's packets that have waited this long are dropped for its next key frame.
const STALE: Duration = Duration::from_millis(1_500);

/// A layer without a frame for this long has been stopped, in µs.
pub(super) const SILENT: u64 = 700_000;

/// A frame of another layer that is this much older than the newest one is from a cache, in µs.
const OLD: u64 = 100_000;

/// Sends a stream's frames to a viewer. Video begins with a key frame, and again after one that is missing.
pub(super) struct Player {
    lines: Lines,
    view: View,
    /// The view has changed since the last allotment.
    is_view_new: bool,
    ladder: Ladder,
    /// When the newest frame came, by [`Kind`].
    arrivals: [Option<Instant>; 2],
    /// Added to the frames' times, in µs. It keeps the timestamps of a media section continuous when it is reused.
    offset: Option<i64>,
    audio: AudioSender,
    /// How many of the last audio packets had no content.
    pauses: u8,
    position: Option<Position>,
    choice: LayerChoice,
    is_congested: bool,
    /// Its layer fits only without the frames on which no other depends.
    pub(super) skips_discardable: bool,
    needs_key_frame: bool,
    pub(super) repetitions: Repetitions,
    is_still: bool,
}

/// What a viewer gets of a video.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Layers {
    /// The layer that it is allotted, or [`PAUSED`].
    pub(super) wanted: usize,
    /// The layer that it is sent until the wanted one has a key frame, or [`PAUSED`].
    pub(super) shown: usize,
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
    fn precedes(self, frame: &RtcFrame) -> bool {
        (self.layer, self.generation, self.next)
            == (frame.layer, frame.generation, Some(frame.number))
    }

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
            return (!is_sent && (frame.key || known.precedes(frame))).then_some(next);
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

/// The video since the newest key frame, for a viewer that has just connected. Its frames are so close together that the
/// newest one has its own time.
pub(super) fn catch_up(recent: &[Arc<RtcFrame>]) -> Vec<RtcFrame> {
    let count = recent.len() as u64;
    let late = |(position, frame): (u64, &Arc<RtcFrame>)| {
        let newest = recent.last()?;
        let before = (count - position) * CATCH_UP_STEP;
        Some(RtcFrame {
            time: newest.time.saturating_sub(before),
            at: newest.at.checked_sub(Duration::from_micros(before))?,
            payloads: frame.payloads.clone(),
            ladder: newest.ladder,
            ..**frame
        })
    };
    (1..).zip(recent).filter_map(late).collect()
}

impl Player {
    pub(super) fn new(lines: Lines, view: View) -> Player {
        Player {
            lines,
            view,
            is_view_new: true,
            ladder: Ladder::default(),
            arrivals: [None; 2],
            offset: None,
            audio: AudioSender::default(),
            pauses: 0,
            position: None,
            choice: LayerChoice::of_viewer(),
            is_congested: false,
            skips_discardable: false,
            needs_key_frame: false,
            repetitions: Repetitions::default(),
            is_still: false,
        }
    }

    pub(super) fn lines(&self) -> Lines {
        self.lines
    }

    pub(super) fn set_view(&mut self, view: View) {
        self.is_view_new |= view != self.view;
        self.view = view;
    }

    pub(super) fn wants_video(&self) -> bool {
        self.view.height != Some(0)
    }

    pub(super) fn audio_sender(&mut self) -> &mut AudioSender {
        &mut self.audio
    }

    /// The audio's bitrate, and whether the client accepts RED. `None` while there is no audio.
    pub(super) fn audio(&self, now: Instant) -> Option<(u64, bool)> {
        let line = self
            .lines
            .audio
            .filter(|_| self.is_active(Kind::Audio, now) && !self.is_silent())?;
        Some((self.ladder.audio, line.red.is_some()))
    }

    /// Whether the client knows that its audio pauses.
    pub(super) fn is_silent(&self) -> bool {
        self.pauses > PAUSE_PACKETS
    }

    pub(super) fn demand(&self, now: Instant) -> Demand {
        let is_active = self.lines.video.is_some() && self.is_active(Kind::Video, now);
        Demand {
            ladder: match is_active {
                true => self.ladder,
                false => Ladder::of(0, &[(0, 0)]),
            },
            view: self.view,
            current: self.choice.layer(),
        }
    }

    /// Takes its share of the budget: so many copies of audio packets, and the video layer that fits.
    pub(super) fn allot(&mut self, now: Instant, copies: usize, layer: usize, is_congested: bool) {
        (self.audio.copies, self.is_congested) = (copies, is_congested);
        if std::mem::take(&mut self.is_view_new) {
            self.choice.restart(layer);
        }
        self.choice.follow(now, layer);
    }

    /// The next allotment applies at once: what seemed to be too much for the connection was not.
    pub(super) fn forget_failures(&mut self) {
        self.is_view_new = true;
    }

    /// Ends a pause at once, with the smallest layer.
    pub(super) fn resume(&mut self) {
        if let Some(smallest) = self.ladder.layers().len().checked_sub(1) {
            self.choice.raise_to(smallest);
        }
    }

    pub(super) fn layers(&self) -> Layers {
        let wanted = match self.choice.layer() {
            PAUSED if self.sends_stills() => self.ladder.layers().len().saturating_sub(1),
            layer => layer,
        };
        let shown = self.position.filter(|_| wanted != PAUSED);
        let is_starting =
            wanted != PAUSED && self.lines.video.is_some() && self.view.starts_small();
        Layers {
            wanted,
            shown: shown.map_or(if is_starting { STARTING } else { wanted }, |position| {
                position.layer
            }),
        }
    }

    /// Whether a frame since the last call was unusable because an earlier one was not sent.
    pub(super) fn take_key_frame_need(&mut self) -> bool {
        std::mem::take(&mut self.needs_key_frame)
    }

    /// Whether the repetition of a still screen was left out since the last call.
    pub(super) fn take_stillness(&mut self) -> bool {
        std::mem::take(&mut self.is_still)
    }

    /// Notes a frame before the budget is divided. Returns whether it is the first of its kind after a pause.
    pub(super) fn observe(&mut self, frame: &RtcFrame, now: Instant) -> bool {
        let mut is_new = !self.is_active(frame.kind, now);
        if frame.is_pause() {
            self.pauses = self.pauses.saturating_add(1);
        } else if frame.kind == Kind::Audio {
            is_new |= self.is_silent();
            self.pauses = 0;
        }
        self.is_view_new |= is_new && frame.kind == Kind::Video;
        self.arrivals[frame.kind as usize] = Some(now);
        self.ladder = frame.ladder;
        is_new
    }

    /// Sends a frame, unless the viewer cannot use it.
    pub(super) fn write(
        &mut self,
        rtc: &mut Rtc,
        sequences: &mut Sequences,
        pacer: &mut Pacer,
        frame: &RtcFrame,
        now: Instant,
    ) {
        let (line, rate) = match frame.kind {
            Kind::Video => (self.lines.video, Frequency::NINETY_KHZ),
            Kind::Audio => (self.lines.audio, Frequency::FORTY_EIGHT_KHZ),
        };
        let mut api = rtc.direct_api();
        let stream = line.and_then(|line| api.stream_tx_by_mid(line.mid, None));
        let own = line.and_then(|line| if frame.is_vp8 { line.vp8 } else { line.pt });
        let Some(((line, stream), own)) = line.zip(stream).zip(own) else {
            return;
        };
        let is_video = frame.kind == Kind::Video;
        let (mut time, mut payloads) = (frame.time, &frame.payloads[..]);
        let empty;
        if is_video {
            let is_next = self.position.is_some_and(|it| it.precedes(frame));
            if frame.key && !self.view.is_screen && pacer.delay(now) > Some(STALE) {
                pacer.discard(line.mid);
            }
            let Some(next) = self.advance(frame, pacer.delay(now), now) else {
                // Retransmissions of that layer would delay the next one.
                if self.has_left_layer() || self.layers().wanted == PAUSED {
                    pacer.discard(line.mid);
                    reset_resends(stream);
                }
                return;
            };
            time = next;
            if self.repetitions.skips(now, frame, is_next) {
                if !frame.key {
                    return;
                }
                // Its sequence number shows the viewer whether the last packets were lost.
                empty = [Arc::default()];
                (payloads, self.is_still) = (&empty, true);
            }
            stream.set_unpaced(pacer.is_active() || frame.size() <= SMALL);
        }
        let at = frame.at + Duration::from_micros(time - frame.time);
        let offset = *(self.offset).get_or_insert(sequences.time(at) - time as i64);
        let units = i128::from(time as i64 + offset) * i128::from(rate.get()) / 1_000_000;
        let units = units as u32;
        for (count, payload) in (1..).zip(payloads) {
            let number = sequences.next(line.mid);
            let red = line
                .red
                .and_then(|red| Some((red, self.audio.wrap(own, number, units, payload)?.into())));
            let (pt, payload) = red.unwrap_or_else(|| (own, payload.clone()));
            let size = payload.len();
            let packet = RtpWrite::new(pt, number, units, at, payload);
            let is_last = count == payloads.len() && size > 0;
            // str0m pads with packets that it can resend, and would never finish with empty ones.
            let packet = packet
                .marker(is_video && is_last)
                .nackable(is_video && size > 0);
            match is_video && pacer.is_active() {
                true => pacer.push(now, line.mid, packet, size),
                false => stream.write_rtp(packet),
            }
        }
        while !is_video && let Some((timestamp, payload)) = self.audio.poll_late() {
            // The frame may itself have come out of order, and be the older one.
            let age = units.wrapping_sub(timestamp) as i32;
            let distance = Duration::from_secs(age.unsigned_abs().into()) / rate.get();
            let at = match age < 0 {
                true => frame.at + distance,
                false => frame.at.checked_sub(distance).unwrap_or(frame.at),
            };
            stream.write_rtp(
                RtpWrite::new(own, sequences.next(line.mid), timestamp, at, payload)
                    .nackable(false),
            );
        }
    }

    fn is_active(&self, kind: Kind, now: Instant) -> bool {
        self.arrivals[kind as usize].is_some_and(|arrival| now < arrival + IDLE)
    }

    /// A layer that is too large is no longer sent, and the smaller one has not begun.
    fn has_left_layer(&self) -> bool {
        let wanted = self.layers().wanted;
        wanted != PAUSED && (self.position).is_some_and(|it| it.next.is_none() && it.layer < wanted)
    }

    /// A screen that does not fit stays readable by its key frames.
    fn sends_stills(&self) -> bool {
        self.choice.layer() == PAUSED && self.view.is_screen && self.wants_video()
    }

    /// The time with which to send a video frame, if it is to be sent. `queued`: how long unsent packets
    /// wait.
    fn advance(&mut self, frame: &RtcFrame, queued: Option<Duration>, now: Instant) -> Option<u64> {
        let wanted = self.layers().wanted.max(self.ladder.largest);
        let max_queued = if self.view.is_screen {
            MAX_QUEUED_SCREEN
        } else {
            MAX_QUEUED
        };
        let is_withheld = wanted == PAUSED
            || (self.sends_stills() && (!frame.key || queued.is_some()))
            || (self.is_congested && queued.is_some_and(|queued| queued > max_queued))
            // On a congested connection a larger layer does not bridge the time until the wanted one's key frame.
            || (self.is_congested && self.ladder.bitrate(frame.layer) > self.ladder.bitrate(wanted) * 3 / 2);
        if is_withheld {
            let position = self.position.as_mut();
            if let Some(position) = position.filter(|position| position.layer == frame.layer) {
                position.next = None;
            }
            return None;
        }
        let Some(after) = Position::after(self.position, frame, wanted) else {
            self.miss(frame);
            // The key frame for the switch may have been withheld.
            self.needs_key_frame |= self.has_left_layer() && !self.view.is_screen;
            return None;
        };
        let age = now.saturating_duration_since(frame.at);
        let time = match self.position {
            // The clocks of two layers may differ a little, and cached frames follow the first one.
            Some(last) => frame.time.max(last.time + CATCH_UP_STEP),
            None if age > FIRST_AGE.0 => frame.time + (age - FIRST_AGE.1).as_micros() as u64,
            None => frame.time,
        };
        self.position = Some(Position { time, ..after });
        self.needs_key_frame = false;
        (!frame.is_discardable || !self.skips_discardable).then_some(time)
    }

    /// After a missing frame of its layer the viewer can use none before the next key frame.
    fn miss(&mut self, frame: &RtcFrame) {
        if let Some(position) = &mut self.position
            && (position.layer, position.generation) == (frame.layer, frame.generation)
            && position.next.is_none_or(|next| next < frame.number)
        {
            position.next = None;
            self.needs_key_frame = !self.view.is_screen;
            dropped("undecodable", 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_video_from_before_a_pause_does_not_delay_the_live_one() {
        let (began, mut player) = (
            Instant::now(),
            Player::new(Lines::default(), View::default()),
        );
        let at = |ms| began + Duration::from_millis(ms);
        let frames = [(0, 0, 5_000), (1, 100, 5_000), (2, 5_100, 5_100)];
        let times = frames.map(|(number, ms, now_ms)| {
            let frame = RtcFrame {
                number,
                kind: Kind::Video,
                is_vp8: true,
                layer: 0,
                generation: 1,
                key: number == 0,
                is_discardable: false,
                is_repeated: false,
                time: 1_000 * ms,
                at: at(ms),
                arrived: at(now_ms),
                payloads: Vec::new(),
                ladder: Ladder::default(),
            };
            player.advance(&frame, None, at(now_ms))
        });
        assert_eq!(times, [4_950_000, 4_951_000, 5_100_000].map(Some));
    }
}
