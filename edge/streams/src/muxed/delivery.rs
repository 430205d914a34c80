//! Which of a ring's frames one viewer gets: all of them, or the audio while video is off or does not fit.

use std::{sync::Arc, time::Duration};

use longspan_media::Kind;
use longspan_proto::time::Time;

use super::{
    batch::Batch,
    format::{Format, Frame},
    ring::Cursor,
    shared_ring::{Lease, SharedRing},
    video_gate::VideoGate,
    without_video::{Replacement, WithoutVideo},
};

/// How much past audio a new viewer without video gets, to fill its buffer.
const PREROLL: Duration = Duration::from_secs(1);

/// Whether a viewer gets video.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Video {
    /// Always. A viewer that falls behind skips audio and video.
    Always,
    /// While its connection keeps up. Otherwise it gets all audio, and black frames.
    Adaptive,
    /// Never: the stream has only an audio track.
    Off,
}

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Delivery {
    format: Format,
    cursor: Cursor,
    _lease: Lease,
    gate: Option<VideoGate>,
    without_video: Option<Box<WithoutVideo>>,
    /// Older frames are not sent.
    starts_at: Time,
    /// How long its last frames had waited in the ring, and the least such time.
    lag: Duration,
    least_lag: Duration,
}

impl Delivery {
    /// For a new viewer of `ring` that may be `max_lag` behind.
    pub(super) fn new(
        now: Time,
        ring: &SharedRing,
        format: Format,
        video: Video,
        max_lag: Duration,
    ) -> Delivery {
        let is_off = video == Video::Off;
        let preroll_start = now.as_micros().saturating_sub(PREROLL.as_micros() as u64);
        let cursor = ring.newcomer();
        Delivery {
            format,
            cursor: match video {
                Video::Always => cursor,
                Video::Adaptive | Video::Off => cursor.without_skipping(),
            },
            _lease: ring.lease(&cursor),
            gate: (video == Video::Adaptive).then(|| VideoGate::new(max_lag)),
            without_video: is_off
                .then(|| Box::new(WithoutVideo::new(format, Replacement::Nothing))),
            starts_at: Time::from_micros(if is_off { preroll_start } else { 0 }),
            lag: Duration::ZERO,
            least_lag: Duration::MAX,
        }
    }

    /// How far the viewer has fallen behind. A new one starts with the age of the newest key frame, which does not count.
    pub(super) fn behind(&self) -> Duration {
        self.lag.saturating_sub(self.least_lag)
    }

    /// Whether the viewer gets video now.
    pub(super) fn has_video(&self) -> bool {
        self.without_video.is_none()
    }

    /// The viewer's next frames, and how many it has lost by being slow.
    pub(super) fn read(&mut self, now: Time, ring: &SharedRing) -> (Option<Arc<Batch>>, u64) {
        let mut lost = 0;
        loop {
            let (batch, skipped) = ring.read(&mut self.cursor, now);
            lost += skipped;
            let Some(batch) = batch else {
                return (None, lost);
            };
            let frames = batch.frames();
            let lag = now.saturating_since(frames[0].muxed_at);
            (self.lag, self.least_lag) = (lag, lag.min(self.least_lag));
            let key_frame = batch.key_frame();
            let admits = match &mut self.gate {
                Some(gate) => gate.admits(now, lag, skipped > 0, key_frame.is_some()),
                None => self.without_video.is_none(),
            };
            let Some(filter) = &mut self.without_video else {
                let mut refused = frames.iter().filter(|it| !admits && it.kind == Kind::Video);
                let Some(refused) = refused.next() else {
                    self.renew_lease(ring, key_frame);
                    return (Some(batch), lost);
                };
                self.cursor.unread(frames.len());
                let mut filter = Box::new(WithoutVideo::new(self.format, Replacement::Black));
                let lead_in = filter.lead_in(refused);
                self.without_video = Some(filter);
                match Batch::new(lead_in) {
                    Some(batch) => return (Some(Arc::new(batch)), lost),
                    None => continue,
                }
            };
            let taken = match filter.continues_with(batch.header()) {
                true => key_frame.filter(|_| admits).unwrap_or(frames.len()),
                false => 0,
            };
            self.cursor.unread(frames.len() - taken);
            let is_wanted = |frame: &&Frame| frame.muxed_at >= self.starts_at;
            for frame in frames[..taken].iter().filter(is_wanted) {
                lost += u64::from(self.gate.is_some() && frame.kind == Kind::Video);
                filter.push(frame);
            }
            let output = match taken < frames.len() {
                true => filter.flush(),
                false => filter.poll(),
            };
            self.renew_lease(ring, key_frame);
            // Another header begins with a key frame, so the cursor is at one in either case.
            if admits {
                self.without_video = None;
            }
            if let Some(batch) = Batch::new(output) {
                return (Some(Arc::new(batch)), lost);
            }
        }
    }

    /// Releases the earlier groups of pictures once a key frame was read.
    fn renew_lease(&mut self, ring: &SharedRing, key_frame: Option<usize>) {
        if key_frame.is_some() {
            self._lease = ring.lease(&self.cursor);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longspan_media::{Catalog, Sample, VideoCodec, black_frame, fmp4, with_both_tracks};

    use super::*;
    use crate::muxed::{format::Muxer, ring::Limits};

    /// 64 kbit/s in frames of 1,024 samples at 48 kHz.
    const AUDIO_FRAME: [u8; 171] = [7; 171];
    /// TCP, IP, TLS and HTTP/2 headers.
    const WRITE_OVERHEAD: usize = 83;

    /// A minute of a stream with 2.4 Mbit/s of video, read over a link of `kbit_at(second)`. Returns the frames that
    /// were sent, and the number of audio frames published until 2 s before the end.
    fn watch(format: Format, video: Video, kbit_at: impl Fn(u64) -> u64) -> (Vec<Frame>, usize) {
        let limits = Limits::default();
        let ring = SharedRing::new(limits);
        let mut muxer = Muxer::new(format, &Arc::new(with_both_tracks(&Catalog::default())));
        let mut delivery = Delivery::new(Time::ZERO, &ring, format, video, limits.lag);
        let (mut sent, mut busy_until) = (Vec::new(), 0);
        for number in 0..2_812_u64 {
            let micros = number * 64_000 / 3;
            let now = Time::from_micros(micros);
            let sample = |kind, data| Sample {
                kind,
                key: number.is_multiple_of(94),
                data,
                ..black_frame(VideoCodec::H264, micros)
            };
            ring.push(muxer.mux(now, &sample(Kind::Video, vec![0; 6_400].into())));
            ring.push(muxer.mux(now, &sample(Kind::Audio, Bytes::from_static(&AUDIO_FRAME))));
            while busy_until <= micros
                && let (Some(batch), _) = delivery.read(now, &ring)
            {
                let bytes: usize = batch.frames().iter().map(|frame| frame.bytes.len()).sum();
                let bits = 8 * (bytes + WRITE_OVERHEAD) as u64;
                busy_until = busy_until.max(micros.saturating_sub(21_333))
                    + bits * 1_000 / kbit_at(micros / 1_000_000);
                sent.extend_from_slice(batch.frames());
            }
        }
        (sent, 2_718)
    }

    fn audio_frames(format: Format, sent: &[Frame]) -> usize {
        let audio = sent.iter().filter(|frame| frame.kind == Kind::Audio);
        let samples = |frame: &Frame| match format {
            Format::Mp4 => fmp4::runs(&frame.bytes).unwrap()[0].samples.len(),
            _ => 1,
        };
        audio.map(samples).sum()
    }

    #[test]
    fn all_audio_arrives_with_50_kbit_to_spare() {
        for format in [Format::Mp4, Format::Flv, Format::Rtmp] {
            for video in [Video::Adaptive, Video::Off] {
                let (sent, published) = watch(format, video, |_| 114);
                assert!(
                    audio_frames(format, &sent) >= published,
                    "{format:?} {video:?}"
                );
                let has_video = sent.iter().any(|frame| frame.kind == Kind::Video);
                assert_eq!(has_video, video == Video::Adaptive);
                assert_eq!(sent[0].header.catalog.has(Kind::Video), has_video);
            }
            let (sent, published) = watch(format, Video::Always, |_| 114);
            assert!(audio_frames(format, &sent) < published / 2);
        }
    }

    #[test]
    fn video_has_no_gap_and_resumes_at_a_key_frame() {
        let recovers = |second| if second < 20 { 500 } else { 5_000 };
        let (sent, _) = watch(Format::Flv, Video::Adaptive, recovers);
        let video: Vec<_> = sent
            .iter()
            .filter(|frame| frame.kind == Kind::Video)
            .collect();
        let is_black = |frame: &Frame| frame.bytes.len() < 1_000;
        assert!(video.iter().any(|frame| is_black(frame)));
        assert!(!is_black(video[video.len() - 1]));
        for pair in video.windows(2) {
            assert!((1..600_000).contains(&(pair[1].timestamp - pair[0].timestamp)));
            assert!(pair[1].key || Arc::ptr_eq(&pair[0].header, &pair[1].header));
        }
        // mpegts.js needs frames with parameter sets before another header.
        for frames in video.windows(3) {
            let is_same_header = Arc::ptr_eq(&frames[1].header, &frames[2].header);
            assert!(is_same_header || frames[..2].iter().all(|frame| is_black(frame)));
        }
    }

    #[test]
    fn a_first_viewer_gets_video_although_a_burst_has_dropped_frames() {
        for span in [Limits::default().span, Duration::ZERO] {
            let limits = Limits {
                span,
                ..Limits::default()
            };
            let (ring, format) = (SharedRing::new(limits), Format::Flv);
            let mut muxer = Muxer::new(format, &Arc::new(with_both_tracks(&Catalog::default())));
            let mut viewer = Delivery::new(Time::ZERO, &ring, format, Video::Adaptive, limits.lag);
            for micros in [0, 1_000] {
                let key_frame = black_frame(VideoCodec::H264, micros);
                ring.push(muxer.mux(Time::from_micros(micros), &key_frame));
            }
            let (batch, lost) = viewer.read(Time::from_micros(1_000), &ring);
            assert_eq!(batch.unwrap().frames()[0].timestamp, 1_000);
            assert!(lost == 0 && viewer.has_video());
        }
    }
}
