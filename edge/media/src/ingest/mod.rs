//! Converts a publisher's packets to samples on one timeline, and describes them in a catalog.

mod audio_clock;
mod description;
mod error;
mod frame_repeater;
mod renditions;
mod timestamps;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use longspan_proto::ids::Track;
use serde_json::{Map, Value as Json};

pub(crate) use self::frame_repeater::REPEAT_STEP;
use self::{
    audio_clock::AudioClock,
    description::{aac_track, video_track},
    frame_repeater::FrameRepeater,
    renditions::{Renditions, Taken},
    timestamps::Timestamps,
};
pub use self::{
    error::IngestError,
    frame_repeater::{STOPPED_AFTER, UnknownVideoSource, VideoSource},
};
use crate::{
    Adts, AudioCodec, Catalog, Codec, Content, Kind, OpusTrack, Packet, Sample, TrackInfo,
    VideoCodec, VideoConfig, VideoTrack, aac, converted, opus, video::black_track,
};

/// How long the first samples wait for a decoder config, in ms of media time: one that the metadata
/// announces, or any if there is no metadata. A track whose config comes later is added then.
const MAX_HOLD_MS: u64 = 250;

/// The most samples that wait for a decoder config.
const MAX_HELD: usize = 256;

/// The most bytes of NAL units that wait for their frame's slices. Beyond it they are dropped.
const MAX_PREFIX: usize = 64 << 10;

/// A lower frame rate in the metadata is ignored.
const MIN_FRAME_RATE: f64 = 0.1;

/// The result of a packet.
#[derive(Debug, Clone, PartialEq)]
pub enum Ingested {
    /// The stream's catalog: before the first sample, and when a decoder config or the metadata has changed.
    /// The publisher's edge sets its `hls_base`.
    Catalog(Catalog),
    /// A sample, without its decoder config.
    Sample(Sample),
    /// A sample of the rendition with this name, with its decoder config.
    Rendition(Track, Sample),
}

/// The publisher's audio.
#[derive(Debug)]
enum Audio {
    Aac(Bytes, aac::Config),
    Opus,
}

/// Converts one publisher's packets.
#[derive(Debug, Default)]
pub struct Ingest {
    metadata: Option<Map<String, Json>>,
    video: Option<(Bytes, Arc<dyn VideoConfig>)>,
    /// The codec of `video`.
    video_codec: Option<VideoCodec>,
    /// Frames have been reordered since `video` was set.
    has_b_frames: bool,
    /// The protocol has only one time for a frame.
    refuses_b_frames: bool,
    audio: Option<Audio>,
    renditions: Renditions,
    /// The first catalog was returned.
    has_catalog: bool,
    /// The catalog has changed since it was returned.
    changed: bool,
    /// Samples before the first catalog.
    held: Vec<Sample>,
    timestamps: Timestamps,
    audio_clock: AudioClock,
    repeater: FrameRepeater,
    /// The earliest timestamp of the next video frame, in µs: after the last repeated one.
    next_video_from: u64,
    has_skipped: bool,
    is_encrypted: bool,
    /// No sample waits for another track.
    is_prompt: bool,
    /// NAL units that came in a packet without slices. They belong to the next frame.
    prefix: BytesMut,
}

impl Ingest {
    /// For a new publisher.
    pub fn new() -> Ingest {
        Ingest::default()
    }

    /// The video tracks after the first are its simulcast layers, at lower resolutions.
    pub fn set_simulcast(&mut self) {
        self.renditions.simulcast = true;
    }

    /// Of its frames only the first bytes can be read.
    pub fn set_encrypted(&mut self) {
        self.is_encrypted = true;
    }

    /// The publisher begins with one track, so its first samples need not wait for another.
    pub fn set_prompt(&mut self) {
        self.is_prompt = true;
    }

    /// The publisher's protocol cannot say that a frame is presented later than it is decoded.
    pub fn refuse_b_frames(&mut self) {
        self.refuses_b_frames = true;
    }

    /// The publisher sends its queue after a stall, and takes no requests for key frames.
    pub fn set_queueing(&mut self) {
        self.repeater.queues = true;
    }

    /// Whether such a publisher's frame was dropped since the last call, because its group was too long to be repeated.
    pub fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.has_skipped)
    }

    /// Decides what replaces the video when it stops.
    pub fn set_video_source(&mut self, source: VideoSource) {
        let was_black = self.repeater.is_black();
        self.repeater.source = source;
        self.changed |= self.repeater.is_black() != was_black;
    }

    /// Takes the publisher's `onMetaData`. The next sample comes with a catalog if it has changed.
    pub fn metadata(&mut self, metadata: Map<String, Json>) {
        self.changed |= self.has_catalog && self.metadata.as_ref() != Some(&metadata);
        let rate = metadata.get("framerate").and_then(Json::as_f64);
        let rate = rate.filter(|rate| *rate >= MIN_FRAME_RATE);
        self.repeater.announced_interval = rate.map_or(0, |rate| (1e6 / rate) as u64);
        self.metadata = Some(metadata);
    }

    /// Takes a packet of any track. `wall` is the wall clock in µs.
    pub fn push(&mut self, packet: Packet, wall: u64) -> Result<Vec<Ingested>, IngestError> {
        if packet.track == 0 {
            return self.first_track(packet, wall);
        }
        let timestamp = self
            .timestamps
            .follow(packet.codec.kind(), packet.timestamp);
        match self
            .renditions
            .take(packet, timestamp, self.repeater.is_black())?
        {
            Taken::Changed => self.changed = self.has_catalog,
            Taken::Sample(name, mut sample) => {
                sample.discardable &= !self.is_encrypted;
                return Ok(vec![Ingested::Rendition(name, sample)]);
            }
            Taken::Nothing => {}
        }
        Ok(Vec::new())
    }

    fn first_track(&mut self, packet: Packet, wall: u64) -> Result<Vec<Ingested>, IngestError> {
        let (key, composition, data) = match packet.content {
            Content::Config(config) => {
                match packet.codec {
                    Codec::Video(codec) => self.set_video_config(codec, config)?,
                    Codec::Audio(AudioCodec::Aac) => self.set_aac_config(config)?,
                    Codec::Audio(AudioCodec::Opus) => opus::check_id_header(&config)?,
                }
                return Ok(Vec::new());
            }
            Content::Media {
                key,
                composition,
                data,
            } => (key, composition, data),
        };
        let timestamp = self
            .timestamps
            .map(packet.codec.kind(), packet.timestamp, wall);
        let sample = match packet.codec {
            Codec::Video(_) => {
                self.note_order(composition, &data)?;
                let mut ingested = self.resume_video(timestamp, key, &data);
                let sample = self.video_sample(timestamp, key, composition, data, wall);
                ingested.extend(sample.into_iter().flat_map(|sample| self.output(sample)));
                return Ok(ingested);
            }
            Codec::Audio(AudioCodec::Aac) => match Adts::parse(data.clone()) {
                Some(adts) => return self.adts(timestamp, adts, wall),
                None => self.audio_sample(timestamp, data, wall),
            },
            Codec::Audio(AudioCodec::Opus) => {
                self.set_opus();
                self.audio_sample(timestamp, data, wall)
            }
        };
        Ok(sample.map_or_else(Vec::new, |sample| self.output(sample)))
    }

    /// The time in µs that an audio packet with this timestamp would get now. `None` before the first packet.
    pub fn audio_time(&self, timestamp: i64) -> Option<u64> {
        self.timestamps.follow(Kind::Audio, timestamp)
    }

    /// Whether viewers have a screen's image, which stays valid for as long as no packet comes.
    pub fn shows_screen(&self) -> bool {
        self.has_catalog && self.repeater.shows_screen()
    }

    /// When to call [`repeat_video`](Ingest::repeat_video) if no packet comes before, by the wall clock in µs.
    pub fn repeat_at(&self) -> Option<u64> {
        self.repeater.due().filter(|_| self.has_catalog)
    }

    /// What replaces video that has stopped, if it is time for that.
    pub fn repeat_video(&mut self, wall: u64) -> Vec<Ingested> {
        let is_due = self.repeat_at().is_some_and(|due| due <= wall);
        let Some(((_, config), codec)) =
            self.video.clone().zip(self.video_codec).filter(|_| is_due)
        else {
            return Vec::new();
        };
        let has_audio = self.repeater.has_recent_audio(wall);
        let timestamp = self.timestamps.insert(has_audio, wall);
        let timestamp = timestamp.max(self.next_video_from);
        let was_black = self.repeater.is_black();
        let frames = self.repeater.repeat(codec, wall, timestamp);
        self.next_video_from = timestamp + REPEAT_STEP * frames.len() as u64;
        let is_black = self.repeater.is_black();
        self.changed |= is_black != was_black;
        let mut ingested = Vec::new();
        for mut frame in frames {
            if !is_black {
                frame.data = config.spliced(frame.data);
            }
            let layers = is_black.then(|| self.renditions.black_layers(&frame));
            ingested.extend(self.output(Sample {
                config: None,
                ..frame
            }));
            ingested.extend(layers.into_iter().flatten());
        }
        ingested
    }

    /// Only the frames tell whether an encoder reorders them.
    fn note_order(&mut self, composition: i64, frame: &[u8]) -> Result<(), IngestError> {
        let is_reordered = |(_, config): &(_, Arc<dyn VideoConfig>)| {
            config.b_frames()
                && (composition != 0 || (!self.is_encrypted && config.is_b_frame(frame)))
        };
        if !self.has_b_frames && self.video.as_ref().is_some_and(is_reordered) {
            if self.refuses_b_frames {
                return Err(IngestError::BFrames);
            }
            (self.has_b_frames, self.changed) = (true, self.has_catalog);
        }
        Ok(())
    }

    /// What must come before a frame that follows black video, so that it can be decoded.
    fn resume_video(&mut self, timestamp: u64, key: bool, data: &Bytes) -> Vec<Ingested> {
        let config = match &self.video {
            Some((_, config)) if !key && self.repeater.is_black() && config.has_picture(data) => {
                config.clone()
            }
            _ => return Vec::new(),
        };
        let timestamp = timestamp.max(self.next_video_from);
        let frames = self.repeater.resume(timestamp);
        if !frames.is_empty() {
            self.next_video_from = timestamp + REPEAT_STEP * frames.len() as u64;
            self.changed = true;
        }
        let output = |frame: Sample| {
            let data = config.spliced(frame.data.clone());
            self.output(Sample { data, ..frame })
        };
        frames.into_iter().flat_map(output).collect()
    }

    fn set_video_config(&mut self, codec: VideoCodec, config: Bytes) -> Result<(), IngestError> {
        let current = self.video.as_ref().map(|(bytes, _)| bytes);
        // Encoders repeat it. ffmpeg sends an empty one for AV1 before it knows the real one.
        if current != Some(&config) && !config.is_empty() {
            let parsed = codec.parse_config(&config)?;
            (self.video, self.video_codec) = (Some((config, parsed)), Some(codec));
            self.has_b_frames = false;
            self.repeater.forget_image();
            self.changed = self.has_catalog;
        }
        Ok(())
    }

    fn set_aac_config(&mut self, config: Bytes) -> Result<(), IngestError> {
        let is_current = matches!(&self.audio, Some(Audio::Aac(bytes, _)) if *bytes == config);
        // Encoders repeat it. OBS without audio sends an empty one.
        if !is_current && !config.is_empty() {
            let parsed = aac::Config::parse(&config)?;
            self.audio = Some(Audio::Aac(config, parsed));
            self.changed = self.has_catalog;
        }
        Ok(())
    }

    fn set_opus(&mut self) {
        if !matches!(self.audio, Some(Audio::Opus)) {
            self.audio = Some(Audio::Opus);
            self.changed = self.has_catalog;
        }
    }

    /// Takes AAC frames with ADTS headers.
    fn adts(
        &mut self,
        timestamp: u64,
        adts: Adts,
        wall: u64,
    ) -> Result<Vec<Ingested>, IngestError> {
        let implied = aac::Config::parse(&adts.config)?;
        // A config from the encoder itself may be more precise (SBR).
        let is_known = matches!(&self.audio, Some(Audio::Aac(_, config)) if config.core_rate == implied.core_rate);
        if !is_known {
            self.set_aac_config(adts.config)?;
        }
        let mut ingested = Vec::new();
        for (n, frame) in (0..).zip(adts.frames) {
            let timestamp = timestamp + n * implied.frame_duration();
            if let Some(sample) = self.audio_sample(timestamp, frame, wall) {
                ingested.extend(self.output(sample));
            }
        }
        Ok(ingested)
    }

    /// `None` without a decoder config, and where viewers could not decode the frame.
    fn video_sample(
        &mut self,
        timestamp: u64,
        key: bool,
        composition: i64,
        data: Bytes,
        wall: u64,
    ) -> Option<Sample> {
        let (_, config) = self.video.as_ref()?;
        if !config.has_picture(&data) {
            // Drones send SEI in a tag of its own, but players expect complete frames.
            if self.prefix.len() + data.len() <= MAX_PREFIX {
                self.prefix.extend_from_slice(&data);
            }
            return None;
        }
        let data = if self.prefix.is_empty() {
            data
        } else {
            self.prefix.extend_from_slice(&data);
            self.prefix.split().freeze()
        };
        let mut data = config.for_container(data);
        if key && self.repeater.is_repeating() {
            data = config.spliced(data);
        }
        let sample = Sample {
            kind: Kind::Video,
            timestamp: timestamp.max(self.next_video_from),
            composition,
            key,
            discardable: !key && !self.is_encrypted && config.is_discardable(&data),
            repeated: false,
            config: None,
            group_start: None,
            data,
        };
        let was_black = self.repeater.is_black();
        let is_decodable = self.repeater.video(&sample, wall);
        self.changed |= self.repeater.is_black() != was_black;
        self.has_skipped |= !is_decodable && self.repeater.queues;
        if is_decodable && timestamp < self.next_video_from {
            self.next_video_from += REPEAT_STEP;
        }
        is_decodable.then_some(sample)
    }

    /// `None` without a decoder config.
    fn audio_sample(&mut self, timestamp: u64, data: Bytes, wall: u64) -> Option<Sample> {
        let timestamp = match self.audio.as_ref()? {
            Audio::Aac(_, config) => self.audio_clock.map(config, timestamp / 1_000),
            Audio::Opus => timestamp,
        };
        self.repeater.audio(wall);
        Some(Sample::audio(timestamp, data))
    }

    /// Returns the sample, after a catalog if that has changed. Holds the first samples until the decoder
    /// configs are known.
    fn output(&mut self, sample: Sample) -> Vec<Ingested> {
        if self.has_catalog {
            let catalog = std::mem::take(&mut self.changed).then(|| self.catalog());
            let catalog = catalog.map(Ingested::Catalog);
            return catalog
                .into_iter()
                .chain([Ingested::Sample(sample)])
                .collect();
        }
        let newest = sample.timestamp;
        self.held.push(sample);
        if !self.is_ready(newest) {
            return Vec::new();
        }
        self.has_catalog = true;
        let held = std::mem::take(&mut self.held);
        [Ingested::Catalog(self.catalog())]
            .into_iter()
            .chain(held.into_iter().map(Ingested::Sample))
            .collect()
    }

    /// Whether all expected decoder configs have come, or the samples have waited long enough.
    fn is_ready(&self, newest: u64) -> bool {
        let expected = |codec: &str| match &self.metadata {
            None => true,
            Some(metadata) => match metadata.get(codec) {
                None | Some(Json::Null) => false,
                Some(codec) => codec.as_f64() != Some(0.0),
            },
        };
        let complete = (self.video.is_some() || !expected("videocodecid"))
            && (self.audio.is_some() || !expected("audiocodecid"));
        let waited = self
            .held
            .first()
            .map_or(0, |first| newest.saturating_sub(first.timestamp));
        self.is_prompt || complete || waited >= MAX_HOLD_MS * 1_000 || self.held.len() >= MAX_HELD
    }

    fn catalog(&self) -> Catalog {
        let metadata = self.metadata.clone().unwrap_or_default();
        let mut tracks = Vec::new();
        if let Some(((bytes, config), codec)) = self.video.as_ref().zip(self.video_codec) {
            tracks.push(TrackInfo::Video(match self.repeater.is_black() {
                true => black_track(codec),
                false => VideoTrack {
                    b_frames: self.has_b_frames,
                    ..video_track(Kind::Video.track(), bytes.clone(), &**config, &metadata)
                },
            }));
        }
        let mut opus = None;
        match &self.audio {
            Some(Audio::Aac(bytes, config)) => {
                let track = aac_track(Kind::Audio.track(), bytes.clone(), config, &metadata);
                tracks.push(TrackInfo::Audio(track));
            }
            Some(Audio::Opus) => {
                opus = Some(OpusTrack { published: true });
                tracks.push(TrackInfo::Audio(converted::aac_track()));
            }
            None => {}
        }
        Catalog {
            tracks,
            encoder: metadata
                .get("encoder")
                .and_then(Json::as_str)
                .map(str::to_owned),
            renditions: self.renditions.describe(&metadata),
            metadata,
            opus,
            is_encrypted: self.is_encrypted,
            is_screen: self.repeater.source == VideoSource::Screen,
            ..Catalog::default()
        }
    }
}

#[cfg(test)]
mod tests;
