//! What a participant of a meeting sends.

use super::media::{Source, Voice};

/// A participant of a class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) number: u32,
    pub(super) has_camera: bool,
    pub(super) has_noise: bool,
}

impl Member {
    pub(super) fn speaks(self) -> bool {
        self.number == 0
    }

    pub(super) fn source(self) -> Source {
        let voice = match self.has_noise {
            _ if self.speaks() => Voice::SPEECH,
            true => Voice::NOISE,
            false => Voice::SILENCE,
        };
        Source::participant(self.has_camera, voice)
    }

    pub(super) fn others(self, all: &[Member]) -> impl Iterator<Item = Member> {
        all.iter().copied().filter(move |other| *other != self)
    }
}
