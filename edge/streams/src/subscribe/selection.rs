//! What a reader receives of a stream.

use longspan_media::{AudioCodec, Catalog, Player};
use longspan_proto::ids::{RoomName, Stream, Track};

use super::error::WatchError;

/// A stream, and which of its tracks to receive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// The stream's room.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// When its viewers' class began, Unix ms; 0: it is the room's first. A feed serves one class, because it holds past media.
    pub class_ms: u64,
    /// Replaces the first track of its kind, if the publisher has it.
    pub rendition: Option<Track>,
    /// An audio rendition comes without video.
    pub audio_alone: bool,
    /// The audio codec, to which the publisher's edge transcodes if necessary. `None`: the publisher's own.
    pub audio: Option<AudioCodec>,
    /// Decides between the published video and the compatible rendition.
    pub player: Player,
    /// Wait for a publisher indefinitely, instead of ending without one.
    pub waits: bool,
    /// Its clients can decrypt an end-to-end encrypted stream.
    pub decrypts: bool,
    /// Opus is wanted only while it is [among the loudest](longspan_media::voices) of its room.
    pub only_loudest: bool,
    /// Who gets what it receives. A private stream has feeds of its own, so shared ones never have it.
    pub viewers: Viewers,
}

/// Who gets what a reader receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Viewers {
    /// Any user of the room, as with a recording, a restream or a CDN.
    Anybody,
    /// One identity, for as long as it is in the stream's audience.
    Only(String),
    /// LiveKit's clients, whose sessions check the audience of each track.
    Checked,
}

impl Selection {
    /// The first video track and AAC audio, for as long as the stream is published.
    pub fn new(room: RoomName, stream: Stream) -> Selection {
        Selection {
            room,
            stream,
            class_ms: 0,
            rendition: None,
            audio_alone: false,
            audio: Some(AudioCodec::Aac),
            player: Player::Container,
            waits: false,
            decrypts: false,
            only_loudest: false,
            viewers: Viewers::Anybody,
        }
    }

    /// Whether its viewers put audio in order themselves, as the jitter buffers of WebRTC do.
    pub(super) fn reorders_audio(&self) -> bool {
        matches!(self.player, Player::WebRtc { .. })
    }

    /// Whether it reads Opus from the [track](longspan_media::voices::track) on which no packet waits for another.
    pub(super) fn reads_voice(&self, catalog: &Catalog) -> bool {
        catalog.has_voice
            && self.reorders_audio()
            && (self.only_loudest || catalog.is_voice_complete)
    }

    /// Whether the audio of a stream with this catalog has to be transcoded.
    pub fn needs_transcoding(&self, catalog: &Catalog) -> bool {
        catalog.audio().is_some() && self.audio.is_some_and(|it| it != catalog.source_audio())
    }

    /// Fails if that is needed, and the publisher's edge is at its limit; or if its viewers cannot or may not watch the stream.
    pub fn check(&self, catalog: &Catalog) -> Result<(), WatchError> {
        self.check_access(catalog)?;
        match catalog.transcoding_limit {
            Some(limit) if self.needs_transcoding(catalog) => {
                Err(WatchError::TooManyTranscodes { limit })
            }
            _ => Ok(()),
        }
    }

    /// The part of [`check`](Selection::check) that needs no media.
    pub fn check_access(&self, catalog: &Catalog) -> Result<(), WatchError> {
        match (&catalog.audience, &self.viewers) {
            (Some(_), Viewers::Anybody) => Err(WatchError::Private),
            (Some(audience), Viewers::Only(viewer)) if !audience.contains(viewer) => {
                Err(WatchError::Private)
            }
            _ if catalog.is_encrypted && !self.decrypts => Err(WatchError::Encrypted),
            _ => Ok(()),
        }
    }
}

/// Where a reader starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartAt {
    /// At the newest group.
    Newest,
    /// At the oldest group in the nearest cache: some seconds ago.
    Oldest,
}

/// The simulcast layers to receive.
#[derive(Debug)]
pub struct Layers {
    /// Whether the highest, the stream's first video track, is among them.
    pub first: bool,
    /// The others, the highest resolution first.
    pub smaller: Vec<Track>,
}
