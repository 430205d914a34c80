//! Gives every viewer a video and an audio track, whatever the publisher sends.
//!
//! Many players look for tracks only when they start, and stall when one of them ends or another
//! begins. So missing audio is replaced by silence, and video before the first frame by a black frame.
//! (The publisher's edge replaces video that stops.) Decoder
//! configs change only at key frames.

use bytes::Bytes;

use super::{
    Catalog, GroupStart, Kind, Sample, Silence, TrackInfo, aac,
    converted::RATE,
    opus, silence,
    video::{black_frame, black_track},
};

/// A longer gap in the audio is filled, in µs. Encoders leave shorter ones.
pub const MAX_AUDIO_GAP: u64 = 400_000;

/// Audio that is this much later than the video, in µs, is missing. Packet loss may delay it by a second,
/// and players still have it in time.
pub const AUDIO_MISSING_AFTER: u64 = 1_500_000;

/// After this much audio without a video frame, in µs, the announced video is replaced by a black frame.
const VIDEO_MISSING_AFTER: u64 = 1_000_000;

/// The catalog with a black video track and a silent audio track where there is none.
pub fn with_both_tracks(catalog: &Catalog) -> Catalog {
    let mut both = catalog.clone();
    if !catalog.has(Kind::Video) {
        let track = TrackInfo::Video(black_track(catalog.video_codec()));
        both.tracks.insert(0, track);
    }
    if !catalog.has(Kind::Audio) {
        both.tracks.push(TrackInfo::Audio(silence::track(catalog)));
    }
    both
}

/// Keeps the audio config that viewers have if the next catalog's config means the same.
pub fn keep_audio_config(next: &mut Catalog, current: &Catalog) {
    let Some(current) = current.audio() else {
        return;
    };
    for track in &mut next.tracks {
        if let TrackInfo::Audio(audio) = track
            && is_same_audio_config(&audio.config, &current.config)
        {
            audio.clone_from(current);
        }
    }
}

/// Whether two audio configs mean the same. Encoders write the same config in different ways.
pub fn is_same_audio_config(one: &[u8], other: &[u8]) -> bool {
    one == other
        || matches!((aac::Config::parse(one), aac::Config::parse(other)),
            (Ok(one), Ok(other)) if one == other)
}

/// Fills what is missing in one generation of a live stream. Times are in µs.
#[derive(Debug)]
pub struct GapFiller {
    /// The audio that viewers can decode.
    audio: Option<AudioFormat>,
    /// The config that came last with the audio itself.
    received_config: Option<Bytes>,
    /// Whether it means the same as `audio.config`; `None`: not compared yet.
    decodable: Option<bool>,
    /// Where the viewers' audio ends; `None` before it began.
    audio_end: Option<u64>,
    /// The timestamp of the newest video frame when audio last came, or that audio's if it is later.
    video_at_last_audio: Option<u64>,
    /// Audio is missing, and replaced by silence.
    silent: bool,
    /// Where the silence ends that viewers have.
    silence_end: u64,
    last_video: Option<u64>,
    first_audio: Option<u64>,
}

#[derive(Debug)]
struct AudioFormat {
    config: Bytes,
    /// `None` for kinds of AAC that [`Silence`] cannot write.
    silence: Option<Silence>,
    /// 0 if the config cannot be read.
    frame_duration: u64,
}

impl GapFiller {
    /// For a generation that begins with this catalog.
    pub fn new(catalog: &Catalog) -> GapFiller {
        GapFiller {
            audio: None,
            received_config: None,
            decodable: None,
            audio_end: None,
            video_at_last_audio: None,
            silent: !catalog.has(Kind::Audio),
            silence_end: 0,
            last_video: None,
            first_audio: None,
        }
    }

    /// The viewers' catalog from the next key frame on. An audio config that came with the audio is
    /// newer than the publisher's catalog, which comes on another track.
    pub fn viewer_catalog(&self, published: &Catalog) -> Catalog {
        // Viewers get a new header whenever their catalog differs.
        let mut catalog = Catalog {
            hls_target: None,
            hls_splits: Vec::new(),
            epoch: None,
            transcoding_limit: None,
            transcoding_error: None,
            renditions: Vec::new(),
            ..with_both_tracks(published)
        };
        if let Some(config) = &self.received_config {
            catalog.set_config(Kind::Audio, config);
        }
        catalog
    }

    /// The publisher's catalog changed.
    pub fn catalog_changed(&mut self, before: &Catalog, now: &Catalog) {
        let config = |catalog: &Catalog| catalog.audio().map(|audio| audio.config.clone());
        if config(before) != config(now) {
            self.received_config = None;
        }
    }

    /// Sets the audio config that viewers have from now on.
    pub fn set_audio_config(&mut self, config: &Bytes) {
        if self.audio.as_ref().is_some_and(|it| it.config == *config) {
            return;
        }
        self.decodable = None;
        let (silence, frame_duration) = match aac::Config::parse(config) {
            Ok(parsed) => (Silence::new(&parsed), parsed.frame_duration()),
            Err(_) if *config == opus::CONFIG => {
                (Some(Silence::opus()), Silence::opus().frame_duration())
            }
            Err(_) => (None, 0),
        };
        self.audio = Some(AudioFormat {
            config: config.clone(),
            silence,
            frame_duration,
        });
    }

    /// Takes the timestamp of a video frame. Returns silence up to it if audio is missing.
    pub fn silence_until_video(&mut self, timestamp: u64) -> Vec<Sample> {
        self.last_video = Some(timestamp);
        let last_audio = *self.video_at_last_audio.get_or_insert(timestamp);
        // Audio that never came cannot be late.
        let wait = match self.first_audio {
            Some(_) => AUDIO_MISSING_AFTER,
            None => MAX_AUDIO_GAP,
        };
        self.silent |= timestamp.saturating_sub(last_audio) > wait;
        self.silence_until(timestamp)
    }

    /// The timestamp of the newest video frame.
    pub fn last_video(&self) -> Option<u64> {
        self.last_video
    }

    /// Returns silence up to `elapsed` after the newest video frame, if audio is missing.
    pub fn silence_after_video(&mut self, elapsed: u64) -> Vec<Sample> {
        let last_video = self.last_video;
        last_video.map_or_else(Vec::new, |last| self.silence_until(last + elapsed))
    }

    fn silence_until(&mut self, timestamp: u64) -> Vec<Sample> {
        let from = *self.audio_end.get_or_insert(timestamp);
        let silence = self.audio.as_ref().and_then(|audio| audio.silence.as_ref());
        let Some(silence) = silence.filter(|_| self.silent) else {
            return Vec::new();
        };
        let samples: Vec<Sample> = silence.between(from, timestamp).collect();
        if let Some(last) = samples.last() {
            self.set_audio_end(last);
            self.silence_end = last.timestamp + self.frame_duration();
        }
        samples
    }

    /// Takes an audio frame. Returns whether to send it: not if it overlaps silence that was sent, nor if
    /// viewers lack its decoder config.
    pub fn accepts_audio(&mut self, sample: &Sample) -> bool {
        self.first_audio.get_or_insert(sample.timestamp);
        if sample.config.is_some() {
            self.received_config.clone_from(&sample.config);
            self.decodable = None;
        }
        if !self.is_decodable() {
            self.silent = true;
            return false;
        }
        let last_video = self.last_video.unwrap_or(sample.timestamp);
        // A screen's frames may be seconds apart.
        self.video_at_last_audio = Some(last_video.max(sample.timestamp));
        // Converted audio is always somewhat later than the video. More silence would stay ahead of it for ever.
        self.silent &= last_video.saturating_sub(sample.timestamp) > AUDIO_MISSING_AFTER;
        if sample.timestamp + self.frame_duration() / 2 < self.silence_end {
            return false;
        }
        self.silent = false;
        self.set_audio_end(sample);
        true
    }

    /// The black frame to send before an audio frame that begins a group, if there is no video yet.
    pub fn black_frame(&self, audio: &Sample, published: &Catalog) -> Option<Sample> {
        let group_start = audio.group_start?;
        let timestamp = audio.timestamp;
        let waited = timestamp.saturating_sub(self.first_audio.unwrap_or(timestamp));
        let missing = !published.has(Kind::Video) || waited >= VIDEO_MISSING_AFTER;
        (missing && self.last_video.is_none()).then(|| Sample {
            group_start: Some(GroupStart {
                timestamp,
                ..group_start
            }),
            ..black_frame(published.video_codec(), timestamp)
        })
    }

    /// Whether viewers can decode the audio that comes.
    fn is_decodable(&mut self) -> bool {
        let (received, audio) = (&self.received_config, &self.audio);
        *self
            .decodable
            .get_or_insert_with(|| match (received, audio) {
                (Some(received), Some(audio)) => is_same_audio_config(received, &audio.config),
                _ => true,
            })
    }

    fn is_opus(&self) -> bool {
        self.audio
            .as_ref()
            .is_some_and(|it| it.config == opus::CONFIG)
    }

    fn frame_duration(&self) -> u64 {
        self.audio.as_ref().map_or(0, |audio| audio.frame_duration)
    }

    fn set_audio_end(&mut self, last: &Sample) {
        let samples = opus::samples(&last.data).filter(|_| self.is_opus());
        let duration = samples.map(|samples| u64::from(samples) * 1_000_000 / u64::from(RATE));
        self.audio_end = Some(last.timestamp + duration.unwrap_or(self.frame_duration()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audio_that_is_always_later_than_the_video_ends_the_silence() {
        let mut filler = GapFiller::new(&Catalog::default());
        filler.set_audio_config(&aac::encode_lc_config(48_000, 2).unwrap());
        let is_heard = (0..90).any(|frame| {
            let video = frame * 33_333;
            filler.silence_until_video(video);
            // It begins after a second.
            let audio = Sample {
                kind: Kind::Audio,
                config: None,
                ..black_frame(
                    super::super::VideoCodec::H264,
                    video.saturating_sub(280_000),
                )
            };
            video > 1_000_000 && filler.accepts_audio(&audio)
        });
        assert!(is_heard);
    }
}
