//! What a [`Peer`](crate::Peer) and its session tell each other.

use longspan_media::{Kind, VideoSource};

/// What happens in a peer's session. The events end with the session.
#[derive(Debug, Clone, PartialEq)]
pub enum PeerEvent {
    /// The client has connected for the first time.
    Connected,
    /// A message on a data channel, and whether that is the reliable one.
    Data(Vec<u8>, bool),
    /// The client reads reliable data too slowly, and has lost some.
    Overrun,
    /// Whether the video in this section is paused for lack of bandwidth.
    Paused(String, bool),
    /// The amplitude of the speech in this section, from 0 to 1; 0: none.
    Level(String, f32),
    /// The packet loss of the last seconds in the worse direction, from 0 to 1.
    Loss(f32),
}

/// What an offer of the edge changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerOffer {
    /// The sections of earlier offers, and whether the edge sends in each.
    pub existing: Vec<(String, bool)>,
    /// Further sections in which it sends.
    pub new: Vec<Kind>,
    /// The client's network may have changed.
    pub restarts_ice: bool,
}

/// The media sections of one stream, by `a=mid`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sections {
    /// That of its audio.
    pub audio: Option<String>,
    /// That of its video.
    pub video: Option<String>,
    /// The clients encrypt its frames.
    pub is_encrypted: bool,
    /// Only certain users may watch it.
    pub is_private: bool,
    /// The client chooses whom it hears, so louder voices that it does not get must not displace this one.
    pub is_chosen: bool,
}

/// How a client's stream is published.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Publishing {
    /// A section can be added later, but not replaced.
    pub sections: Sections,
    /// What its video shows.
    pub source: VideoSource,
    /// Its audio is dropped.
    pub is_audio_muted: bool,
    /// Its video is dropped.
    pub is_video_muted: bool,
    /// The simulcast layers that the client is about to stop, by `a=rid`.
    pub paused_layers: Vec<&'static str>,
    /// The client reconnects even after it was replaced.
    pub reconnects: bool,
}

impl Publishing {
    pub(crate) fn of(source: VideoSource) -> Publishing {
        Publishing {
            source,
            ..Publishing::default()
        }
    }
}
