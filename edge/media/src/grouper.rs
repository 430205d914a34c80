//! Divides a stream's samples into groups, at the publisher's edge.

use bytes::Bytes;
use longspan_proto::wire::Frame;

use super::{AudioCodec, Catalog, Kind, PayloadError, Sample, split};

/// The shortest video group, in µs of media time. Without this bound a publisher that sends only key
/// frames would make one QUIC stream per frame.
pub const MIN_VIDEO_GROUP: u64 = 1_000_000;

/// How long a group of a stream without video lasts, in µs of media time.
pub const AUDIO_GROUP: u64 = 1_000_000;

/// The first video group takes the number of the open audio group if the two begin at most this far
/// apart, in µs: encoders start both tracks at nearly the same time.
const SAME_START: u64 = 500_000;

/// A group also ends after this many times its shortest length by the wall clock, because a publisher's
/// timestamps may stand still. Above 1, so that frames delayed on the network make no short groups.
const WALL_CLOCK_FACTOR: u64 = 2;

/// How far a timestamp may be from its group's first one, in µs. Frame headers encode the difference as
/// a zigzag varint of at most 4 bytes: 29 bits and a sign (WIRE.md, "Frames").
pub const MAX_GROUP_SPAN: u64 = (1 << 29) - 1;

/// What to publish next on a track.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrouperOutput {
    /// Begin a group. The track's previous group is complete.
    Group {
        /// The track.
        kind: Kind,
        /// The group's number. The first is 0; later ones rise.
        group: u64,
        /// Decode time of the first frame, in µs.
        timestamp: u64,
        /// Wall clock when the first frame arrived, in µs since the Unix epoch.
        origin_time: u64,
        /// A decoder config changed since the group with the previous number.
        config_changed: bool,
    },
    /// The next frame of the track's group.
    Frame {
        /// The track.
        kind: Kind,
        /// The frame.
        frame: Frame,
    },
}

/// Divides samples into groups:
///
/// * A video group ends at a key frame once it has lasted [`MIN_VIDEO_GROUP`], and at any key frame
///   with another decoder config. The first group begins at the first key frame; earlier samples
///   are dropped.
/// * An audio group ends with the video group. It has the same number.
/// * Without video, an audio group ends after [`AUDIO_GROUP`] and where the decoder config changes.
/// * Where timestamps stand still, the wall clock decides, after twice the time.
/// * A group ends before a timestamp further than [`MAX_GROUP_SPAN`] from its first one. The new group
///   takes a new number for both tracks, so that equal numbers stay at the same media time.
#[derive(Debug, Default)]
pub struct Grouper {
    /// The highest number so far.
    newest: Option<u64>,
    tracks: [Option<OpenGroup>; 2],
    configs: [Option<Bytes>; 2],
    /// No frame carried the track's current config yet.
    config_unsent: [bool; 2],
    /// The configs when `newest` began.
    newest_configs: [Option<Bytes>; 2],
}

#[derive(Debug, Clone, Copy)]
struct OpenGroup {
    group: u64,
    /// Decode time of the first sample, in µs.
    timestamp: u64,
    /// Wall clock when it began, in µs.
    since: u64,
}

impl Grouper {
    /// For a new stream.
    pub fn new() -> Grouper {
        Grouper::default()
    }

    /// Sets the decoder configs. The first frame of each group carries its track's config, and so does
    /// the first audio frame with another config. Another video config begins at a key frame.
    pub fn set_configs(&mut self, catalog: &Catalog) {
        let video = catalog.video().map(|video| &video.config);
        // Opus packets need no config.
        let audio = catalog
            .audio()
            .filter(|_| catalog.published_audio() == AudioCodec::Aac)
            .map(|audio| &audio.config);
        for (kind, config) in Kind::ALL.into_iter().zip([video, audio]) {
            let current = &mut self.configs[kind as usize];
            if config.is_some() && current.as_ref() != config {
                *current = config.cloned();
                self.config_unsent[kind as usize] = true;
            }
        }
    }

    /// Takes the next sample in order of arrival. `wall` is the wall clock in µs since the Unix epoch.
    /// Returns the sample's frame, or several if it is large, after the group they begin if any. Returns
    /// nothing for video before the first key frame.
    pub fn push(
        &mut self,
        mut sample: Sample,
        wall: u64,
    ) -> Result<Vec<GrouperOutput>, PayloadError> {
        let kind = sample.kind;
        let track = kind as usize;
        let new_group = self.new_group(&sample, wall);
        if new_group.is_none() && self.tracks[track].is_none() {
            return Ok(Vec::new());
        }
        let new_audio_config = kind == Kind::Audio && self.config_unsent[track];
        if new_group.is_some() || new_audio_config {
            sample.config = self.configs[track].clone();
            self.config_unsent[track] = false;
        }
        let timestamp = sample.timestamp;
        let frames = split(sample.to_frame()?).into_iter();
        let mut outputs: Vec<GrouperOutput> = frames
            .map(|frame| GrouperOutput::Frame { kind, frame })
            .collect();
        if let Some(group) = new_group {
            let config_changed = self.advance_number(group);
            self.tracks[track] = Some(OpenGroup {
                group,
                timestamp,
                since: wall,
            });
            let begin = GrouperOutput::Group {
                kind,
                group,
                timestamp,
                origin_time: wall,
                config_changed,
            };
            outputs.insert(0, begin);
        }
        Ok(outputs)
    }

    /// Returns whether a config changed since the previous number; `false` if the other track has begun
    /// this number already.
    fn advance_number(&mut self, number: u64) -> bool {
        if self.newest.is_some_and(|newest| number <= newest) {
            return false;
        }
        let first = self.newest.replace(number).is_none();
        let before = std::mem::replace(&mut self.newest_configs, self.configs.clone());
        !first && before != self.newest_configs
    }

    /// The number of the group that begins with this sample, if one does.
    fn new_group(&self, sample: &Sample, wall: u64) -> Option<u64> {
        let next = self.newest.map_or(0, |newest| newest + 1);
        let newest = self.newest.unwrap_or(0);
        let [video, audio] = &self.tracks;
        let Some(open) = self.tracks[sample.kind as usize] else {
            let same_start =
                audio.is_some_and(|audio| audio.timestamp.abs_diff(sample.timestamp) <= SAME_START);
            return match sample.kind {
                Kind::Audio => Some(newest),
                Kind::Video if !sample.key => None,
                Kind::Video => Some(if same_start { newest } else { next }),
            };
        };
        if sample.timestamp.abs_diff(open.timestamp) > MAX_GROUP_SPAN {
            return Some(next);
        }
        let by_timestamp = sample.timestamp.saturating_sub(open.timestamp);
        let by_wall_clock = wall.saturating_sub(open.since) / WALL_CLOCK_FACTOR;
        let lasted = by_timestamp.max(by_wall_clock);
        let config_changed = self.config_unsent[sample.kind as usize];
        let ends = match sample.kind {
            Kind::Video => sample.key && (config_changed || lasted >= MIN_VIDEO_GROUP),
            Kind::Audio if open.group < newest => return Some(newest),
            Kind::Audio => video.is_none() && (config_changed || lasted >= AUDIO_GROUP),
        };
        ends.then_some(next)
    }
}

#[cfg(test)]
mod tests;
