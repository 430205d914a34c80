//! Makes frames for RTP out of samples. Pure.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use longspan_media::{
    Catalog, Kind, Profile, Sample, Timeline, TrackEvent, TrackInfo, VideoCodec, VideoConfig,
    black_frame, opus,
};
use longspan_proto::ids::Track;

use crate::{opus_clock::OpusClock, packetizer};

/// Audio that comes this soon after the first is from a cache, and old. Browsers would play it, and stay late.
const CACHED_AUDIO: Duration = Duration::from_millis(200);

/// Over how much of the video its bitrate is measured, in µs: as long as most groups, since key frames are large.
const RATE_SPAN: u64 = 2_000_000;

/// The most resolutions that viewers get. Browsers send three.
pub(crate) const MAX_LAYERS: usize = 4;

/// The bitrate of audio until it is measured, in bit/s.
const ASSUMED_AUDIO: u64 = 64_000;

/// The bitrates of a stream, among which its viewers choose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ladder {
    /// In bit/s.
    pub audio: u64,
    /// The largest layer that the backbone delivers.
    pub largest: usize,
    pub(crate) rungs: [Rung; MAX_LAYERS],
    count: usize,
}

/// One layer of a [`Ladder`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rung {
    /// In bit/s.
    pub bitrate: u64,
    /// The part of it that frames take on which no other depends: its highest temporal layer.
    pub discardable: u64,
    /// In pixels.
    pub height: u32,
    /// It costs a transcoder, so it is sent only where no larger layer fits.
    pub is_transcoded: bool,
}

impl Ladder {
    /// `layers`: bitrate and height, the largest first.
    pub fn of(audio: u64, layers: &[(u64, u32)]) -> Ladder {
        let mut rungs = [Rung::default(); MAX_LAYERS];
        for (rung, &(bitrate, height)) in rungs.iter_mut().zip(layers) {
            *rung = Rung {
                bitrate,
                height,
                ..Rung::default()
            };
        }
        Ladder {
            audio,
            largest: 0,
            rungs,
            count: layers.len().min(MAX_LAYERS),
        }
    }

    /// The largest first. Empty while their bitrates are unknown.
    pub fn layers(&self) -> &[Rung] {
        &self.rungs[..self.count]
    }

    /// The smallest layer that has this height and needs no transcoder, or else the first.
    pub(crate) fn fitting(&self, height: u32) -> usize {
        let fits = |layer: &Rung| layer.height >= height && !layer.is_transcoded;
        self.layers().iter().rposition(fits).unwrap_or(0)
    }

    /// 0 for an unknown layer.
    pub fn bitrate(&self, layer: usize) -> u64 {
        self.layers().get(layer).map_or(0, |rung| rung.bitrate)
    }
}

/// A frame to send by RTP.
#[derive(Debug)]
pub struct RtcFrame {
    /// Rises by one from each video frame to the next of its layer, and by more where one is missing. 0 for audio.
    pub number: u64,
    /// Video or audio.
    pub kind: Kind,
    /// It is video in VP8, and not in H.264.
    pub is_vp8: bool,
    /// The resolution: 0 is the largest.
    pub layer: usize,
    /// Counts the generations. A new one begins with its largest layer.
    pub generation: u64,
    /// Decodable without earlier frames.
    pub key: bool,
    /// No other frame depends on it.
    pub is_discardable: bool,
    /// It belongs to a copy of the frames that have come since the previous key frame.
    pub is_repeated: bool,
    /// When to present it, in µs. Continuous over all generations.
    pub time: u64,
    /// The same on this process's clock.
    pub at: Instant,
    /// When it came.
    pub arrived: Instant,
    /// The payloads of its packets: H.264 with its parameter sets, VP8 or Opus. All viewers share them, also in their
    /// retransmission buffers.
    pub payloads: Vec<Arc<[u8]>>,
    /// The stream's bitrates when it came.
    pub ladder: Ladder,
}

impl RtcFrame {
    /// Whether it is audio without content.
    pub(crate) fn is_pause(&self) -> bool {
        self.kind == Kind::Audio && self.payloads.iter().all(|it| opus::is_pause(it))
    }

    /// Of all payloads, in bytes.
    pub fn size(&self) -> usize {
        self.payloads.iter().map(|it| it.len()).sum()
    }
}

/// Makes the frames of one stream.
#[derive(Debug, Default)]
pub(super) struct Converter {
    /// The largest first.
    layers: Vec<Layer>,
    timeline: Timeline,
    /// This process's clock when `time` is 0, by the frame that took the least time to come: µs since `epoch`.
    offset: Option<i64>,
    epoch: Option<Instant>,
    /// When the first audio came.
    first_audio: Option<Instant>,
    /// The stream has only just begun, so none of its audio is old.
    pub(super) is_new: bool,
    /// What replaces a stopped camera in an encrypted stream. Clients would fail to decrypt it.
    unencrypted: Option<Bytes>,
    audio_rate: Rate,
    audio_clock: OpusClock,
    generation: u64,
    /// How many layers there have been.
    begun: u64,
}

/// The video in one size.
#[derive(Debug)]
struct Layer {
    track: Track,
    /// Width times height.
    pixels: u64,
    height: u32,
    record: Bytes,
    config: Option<(VideoCodec, Arc<dyn VideoConfig>)>,
    /// The highest bitrate of a transcoded rendition.
    limit: Option<u64>,
    number: u64,
    /// The group and index of the next sample, unless some are missing.
    expected: Option<(u64, u64)>,
    /// How many frames have come since the newest key frame, and since the one before if they are a copy of those.
    since_key: u64,
    original: Option<u64>,
    rate: Rate,
    discardable: Rate,
}

impl Layer {
    fn set_config(&mut self, record: &Bytes) {
        if self.record != *record && !record.is_empty() {
            self.record = record.clone();
            let mut codecs = [VideoCodec::H264, VideoCodec::Vp8].into_iter();
            self.config = codecs.find_map(|codec| Some((codec, codec.parse_config(record).ok()?)));
        }
    }
}

/// The bitrate of a layer, by the times of its frames: cached ones come at once.
#[derive(Debug, Default)]
struct Rate {
    since: Option<u64>,
    bytes: u64,
    bits_per_s: Option<u64>,
}

impl Rate {
    fn add(&mut self, time: u64, bytes: usize) {
        let since = *self.since.get_or_insert(time);
        let span = time.abs_diff(since);
        if span >= RATE_SPAN {
            // After a pause or in a new generation the previous bitrate is the better guess.
            if time > since && (span < 4 * RATE_SPAN || self.bits_per_s.is_none()) {
                self.bits_per_s = Some(self.bytes * 8_000_000 / span);
            }
            self.since = Some(time);
            self.bytes = 0;
        }
        self.bytes += bytes as u64;
    }
}

impl Converter {
    pub(super) fn begin(&mut self, catalog: &Catalog) {
        self.timeline.splice();
        self.audio_clock = OpusClock::default();
        self.generation += 1;
        self.layers.iter_mut().for_each(|it| it.expected = None);
        self.set_catalog(catalog);
    }

    pub(super) fn set_catalog(&mut self, catalog: &Catalog) {
        self.unencrypted = catalog
            .is_encrypted
            .then(|| black_frame(VideoCodec::Vp8, 0).data);
        let Some(first) = catalog.video() else {
            return;
        };
        let renditions = catalog.renditions.iter().filter(|it| it.layer);
        let mut smaller: Vec<_> = renditions
            .filter_map(|it| match &it.track {
                TrackInfo::Video(video) => Some(video),
                _ => None,
            })
            .collect();
        let pixels = |it: &longspan_media::VideoTrack| u64::from(it.width) * u64::from(it.height);
        smaller.sort_by_key(|it| std::cmp::Reverse(pixels(it)));
        let mut known = std::mem::take(&mut self.layers);
        for video in std::iter::once(first).chain(smaller).take(MAX_LAYERS) {
            let at = known.iter().position(|it| it.track == video.name);
            let mut layer = at.map(|at| known.swap_remove(at)).unwrap_or_else(|| {
                self.begun += 1;
                Layer {
                    track: video.name.clone(),
                    pixels: 0,
                    height: 0,
                    record: Bytes::new(),
                    config: None,
                    limit: None,
                    // No viewer takes it for the next frame of another layer.
                    number: self.begun << 32,
                    expected: None,
                    since_key: 0,
                    original: None,
                    rate: Rate::default(),
                    discardable: Rate::default(),
                }
            });
            (layer.pixels, layer.height) = (pixels(video), video.height);
            layer.limit = Profile::from_name(&video.name).and(video.bitrate);
            layer.set_config(&video.config);
            self.layers.push(layer);
        }
    }

    /// How many layers there are.
    pub(super) fn layers(&self) -> usize {
        self.layers.len()
    }

    /// The smallest layer that needs no transcoder.
    pub(super) fn smallest(&self) -> usize {
        self.layers
            .iter()
            .rposition(|it| it.limit.is_none())
            .unwrap_or(0)
    }

    /// The track of a layer after the first.
    pub(super) fn track(&self, layer: usize) -> Option<&Track> {
        self.layers.get(layer).map(|it| &it.track)
    }

    /// Layers that nobody has watched are estimated from their size.
    pub(super) fn ladder(&self) -> Ladder {
        let audio = self.audio_rate.bits_per_s.unwrap_or(ASSUMED_AUDIO);
        let first = self.layers.first();
        let Some((first, rate)) = first.and_then(|it| Some((it, it.rate.bits_per_s?))) else {
            return Ladder::of(audio, &[]);
        };
        let rung = |layer: &Layer| {
            let share = layer.pixels.min(first.pixels) as f64 / first.pixels.max(1) as f64;
            let estimate = layer
                .limit
                .map_or((rate as f64 * share) as u64, |limit| limit.min(rate));
            (layer.rate.bits_per_s.unwrap_or(estimate), layer.height)
        };
        let mut ladder = Ladder::of(audio, &self.layers.iter().map(rung).collect::<Vec<_>>());
        for (rung, layer) in ladder.rungs.iter_mut().zip(&self.layers) {
            rung.is_transcoded = layer.limit.is_some();
            rung.discardable = layer.discardable.bits_per_s.unwrap_or(0);
        }
        ladder
    }

    /// Takes an event of the stream's first video or audio track.
    pub(super) fn convert(
        &mut self,
        kind: Kind,
        event: TrackEvent,
        now: Instant,
    ) -> Option<RtcFrame> {
        match kind {
            Kind::Video => self.convert_video(0, event, now),
            Kind::Audio => self.convert_audio(event, now),
        }
    }

    /// Takes an event of another layer.
    pub(super) fn convert_layer(
        &mut self,
        track: &Track,
        event: TrackEvent,
        now: Instant,
    ) -> Option<RtcFrame> {
        let layer = self.layers.iter().position(|it| it.track == *track)?;
        self.convert_video(layer, event, now)
    }

    fn convert_video(&mut self, at: usize, event: TrackEvent, now: Instant) -> Option<RtcFrame> {
        let TrackEvent::Sample {
            group,
            index,
            sample,
        } = event
        else {
            return None;
        };
        let layer = self
            .layers
            .get_mut(at)
            .filter(|_| self.unencrypted.as_ref() != Some(&sample.data))?;
        if sample.key {
            let follows = layer.expected.is_some_and(|(last, _)| last + 1 >= group);
            let count = std::mem::take(&mut layer.since_key);
            layer.original = (follows && sample.repeated).then_some(count);
        }
        let original = layer.original.filter(|_| sample.repeated);
        // A copy that is longer than its original shows that the end of that was lost.
        let is_longer = original == Some(layer.since_key);
        layer.since_key += 1;
        // Each group begins with a key frame, and frames build on the one before.
        let is_next = (index == 0 || layer.expected == Some((group, index))) && !is_longer;
        layer.expected = Some((group, index + 1));
        layer.number += if is_next { 1 } else { 2 };
        if let Some(record) = &sample.config {
            layer.set_config(record);
        }
        let (codec, config) = layer.config.as_ref()?;
        let (is_vp8, data) = (
            *codec == VideoCodec::Vp8,
            config.bitstream(sample.key, &sample.data)?,
        );
        layer.rate.add(sample.timestamp, data.len());
        layer.discardable.add(
            sample.timestamp,
            usize::from(sample.discardable) * data.len(),
        );
        let payloads = match is_vp8 {
            true => packetizer::vp8_payloads(&data),
            false => packetizer::payloads(&data),
        };
        let number = layer.number;
        Some(RtcFrame {
            is_vp8,
            is_repeated: original.is_some(),
            ..self.frame(at, number, &sample, payloads, now)
        })
    }

    fn convert_audio(&mut self, event: TrackEvent, now: Instant) -> Option<RtcFrame> {
        let TrackEvent::Sample { mut sample, .. } = event else {
            return None;
        };
        sample.timestamp = self.audio_clock.map(sample.timestamp, &sample.data);
        self.audio_rate.add(sample.timestamp, sample.data.len());
        let first = *self.first_audio.get_or_insert(now);
        let is_cached = !self.is_new && now.duration_since(first) < CACHED_AUDIO;
        (!is_cached).then(|| self.frame(0, 0, &sample, vec![Arc::from(&sample.data[..])], now))
    }

    fn frame(
        &mut self,
        layer: usize,
        number: u64,
        sample: &Sample,
        payloads: Vec<Arc<[u8]>>,
        now: Instant,
    ) -> RtcFrame {
        let decoded = self.timeline.map(sample.timestamp);
        let time = decoded.saturating_add_signed(sample.composition);
        RtcFrame {
            number,
            kind: sample.kind,
            is_vp8: false,
            layer,
            generation: self.generation,
            key: sample.key,
            is_discardable: sample.discardable,
            is_repeated: false,
            time,
            at: self.at(time, now),
            arrived: now,
            payloads,
            ladder: self.ladder(),
        }
    }

    /// When to present a frame, on this process's clock. Cached frames come at once, so the latest arrival, compared
    /// with its time, tells most.
    fn at(&mut self, time: u64, now: Instant) -> Instant {
        let epoch = *self.epoch.get_or_insert(now);
        let arrived = now.duration_since(epoch).as_micros() as i64 - time as i64;
        let offset = self.offset.map_or(arrived, |offset| offset.min(arrived));
        self.offset = Some(offset);
        let since = time as i64 + offset;
        let moved = Duration::from_micros(since.unsigned_abs());
        let earlier = epoch.checked_sub(moved).unwrap_or(epoch);
        if since < 0 { earlier } else { epoch + moved }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_counts_as_one_only_if_all_of_its_original_has_come() {
        let mut converter = Converter::default();
        let video = br#"{"kind": "video", "name": "video", "codec": "avc1", "width": 16, "height": 16, "config": ""}"#;
        let catalog = [br#"{"version": 1, "tracks": ["#, &video[..], b"]}"].concat();
        converter.begin(&Catalog::decode(&catalog).unwrap());
        let mut last = 0;
        // `r`: it is marked as a copy. `!`: a frame is missing before it.
        let mut convert = |group, first: u64, repeated, count: u64| {
            let frames = (0..count).map(|at| {
                let sample = Sample {
                    key: at == 0,
                    repeated,
                    ..black_frame(VideoCodec::H264, 0)
                };
                let index = first + at;
                let event = TrackEvent::Sample {
                    group,
                    index,
                    sample,
                };
                let frame = converter
                    .convert(Kind::Video, event, Instant::now())
                    .unwrap();
                let step = frame.number - std::mem::replace(&mut last, frame.number);
                match (step, frame.is_repeated) {
                    (2, _) => '!',
                    (_, true) => 'r',
                    (_, false) => '.',
                }
            });
            String::from_iter(frames)
        };
        assert_eq!(convert(0, 0, false, 3), "...");
        assert_eq!(convert(1, 0, true, 3), "rrr");
        assert_eq!(convert(1, 3, true, 3), "rrr", "within a group");
        assert_eq!(convert(3, 0, true, 3), "...", "after a lost group");
        assert_eq!(convert(4, 0, false, 2), "..");
        assert_eq!(convert(5, 0, true, 4), "rr!r", "after a lost end");
    }
}
