//! The kinds of rooms and tracks, and what each demands of its path.

use std::time::Duration;

use longspan_proto::ids::Track;
use serde::{Deserialize, Serialize};

/// The age at which frames should have arrived, unless nodes are configured otherwise or their room allows more. ITU-T G.114:
/// the longest one-way delay that is acceptable in network planning.
pub const DEADLINE: Duration = Duration::from_millis(400);

/// The kind of room, which sets its latency budget.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// A conversation.
    #[default]
    Interactive,
    /// One speaker and occasional questions.
    Lecture,
    /// No interaction.
    Broadcast,
}

impl Mode {
    /// Paths within this latency are chosen by price; if there is none, the one with the lowest
    /// latency is taken.
    pub fn budget(self) -> Duration {
        match self {
            // ITU-T G.114: up to 150 ms one way does not affect a conversation.
            Mode::Interactive => Duration::from_millis(150),
            // ITU-T G.114: more than 400 ms one way is unacceptable in network planning.
            Mode::Lecture => Duration::from_millis(400),
            // Well below the target latency of low-latency HLS (two to five seconds).
            Mode::Broadcast => Duration::from_secs(2),
        }
    }
}

/// The kinds of tracks that have paths of their own when links have prices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Media {
    /// Video.
    Video,
    /// Audio, messages and all other small tracks.
    Audio,
}

impl Media {
    /// That of a track, which must be known before its first frame (WIRE.md, "Tickets").
    pub fn of_track(track: &Track) -> Media {
        match track.as_str().starts_with("video") {
            true => Media::Video,
            false => Media::Audio,
        }
    }

    /// These tracks in rooms of a mode.
    pub const fn of(self, mode: Mode) -> Traffic {
        Traffic { mode, media: self }
    }
}

/// Tracks with the same demands on their paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Traffic {
    /// The mode of their rooms.
    pub mode: Mode,
    /// Their kind.
    pub media: Media,
}

impl Traffic {
    /// All, in the order of [`Traffic::index`].
    pub const ALL: [Traffic; 6] = [
        Media::Video.of(Mode::Interactive),
        Media::Video.of(Mode::Lecture),
        Media::Video.of(Mode::Broadcast),
        Media::Audio.of(Mode::Interactive),
        Media::Audio.of(Mode::Lecture),
        Media::Audio.of(Mode::Broadcast),
    ];
    /// The number of different [`Traffic::precedence`]s.
    pub const PRECEDENCES: u8 = 4;

    /// Its place in [`Traffic::ALL`].
    pub fn index(self) -> usize {
        3 * self.media as usize + self.mode as usize
    }

    /// The age up to which a frame is on time. Video has as long as repair gives it.
    pub fn deadline(self) -> Duration {
        match self.media {
            Media::Video => self.mode.budget().max(DEADLINE),
            Media::Audio => self.mode.budget(),
        }
    }

    /// The share of frames that may be late. One video frame in a thousand is about a stall a minute.
    pub fn allowed_late(self) -> f64 {
        match (self.media, self.mode) {
            (Media::Video, _) | (Media::Audio, Mode::Interactive) => 0.001,
            (Media::Audio, _) => 0.0001,
        }
    }

    /// Its claim to a scarce net, 0 first: audio, then video by mode.
    pub fn precedence(self) -> u8 {
        match self.media {
            Media::Audio => 0,
            Media::Video => 1 + self.mode as u8,
        }
    }
}
