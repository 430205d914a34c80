//! Detects tracks without a decoder config. No viewer gets them, and the encoder does not notice.

use bytes::Bytes;
use longspan_media::{Kind, flv};

/// How long media may come before its decoder config, in ms of media time.
const TIMEOUT: u32 = 1_000;

/// Checks the tracks of one publisher.
#[derive(Debug, Default)]
pub(super) struct MissingConfigDetector {
    /// Indexed by [`Kind`].
    tracks: [Track; 2],
}

#[derive(Debug, Default, Clone, Copy)]
enum Track {
    /// No media yet.
    #[default]
    Empty,
    /// Media since this timestamp, without a config.
    Waiting(u32),
    /// The config came, or was reported missing.
    Done,
}

impl MissingConfigDetector {
    /// Takes a tag. Returns `true` once per track, if its config is overdue.
    pub(super) fn is_overdue(&mut self, kind: Kind, timestamp: u32, body: &Bytes) -> bool {
        let track = &mut self.tracks[kind as usize];
        if let Track::Done = track {
            return false;
        }
        match (flv::carries_config(kind, body), *track) {
            (None, _) => false,
            (Some(true), _) => {
                *track = Track::Done;
                false
            }
            (Some(false), Track::Waiting(first)) => {
                let overdue = timestamp.wrapping_sub(first) >= TIMEOUT;
                if overdue {
                    *track = Track::Done;
                }
                overdue
            }
            (Some(false), _) => {
                *track = Track::Waiting(timestamp);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overdue(
        detector: &mut MissingConfigDetector,
        kind: Kind,
        timestamp: u32,
        body: &'static [u8],
    ) -> bool {
        detector.is_overdue(kind, timestamp, &Bytes::from_static(body))
    }

    const AUDIO: &[u8] = &[0xaf, 1, 0x21, 0x10];
    const VIDEO: &[u8] = &[0x27, 1, 0, 0, 0, 0, 0, 0, 1, 0x41];

    #[test]
    fn reports_each_track_once_after_a_second() {
        let mut detector = MissingConfigDetector::default();
        assert!(!overdue(&mut detector, Kind::Audio, 5_000, AUDIO));
        assert!(!overdue(&mut detector, Kind::Video, 5_500, VIDEO));
        // An empty config (OBS without audio) and an empty tag do not count.
        assert!(!overdue(&mut detector, Kind::Audio, 5_900, &[0xaf, 0]));
        assert!(!overdue(&mut detector, Kind::Audio, 6_100, &[]));
        assert!(!overdue(&mut detector, Kind::Audio, 5_999, AUDIO));
        assert!(overdue(&mut detector, Kind::Audio, 6_000, AUDIO));
        assert!(!overdue(&mut detector, Kind::Audio, 9_000, AUDIO));
        assert!(!overdue(&mut detector, Kind::Video, 6_499, VIDEO));
        assert!(overdue(&mut detector, Kind::Video, 6_500, VIDEO));
        assert!(!overdue(&mut detector, Kind::Video, 9_000, VIDEO));
    }

    #[test]
    fn reports_nothing_after_a_config_or_adts_headers() {
        let adts = b"\xaf\x01\xff\xf1\x50\x80\x01\xbf\xfc\x21\x10\x04\x60\x8c\x1c";
        for config in [&[0xaf, 0, 0x12, 0x10][..], b"\x90mp4a\x12\x10", adts] {
            let mut detector = MissingConfigDetector::default();
            assert!(!overdue(&mut detector, Kind::Audio, 0, AUDIO));
            assert!(!overdue(&mut detector, Kind::Audio, 999, config));
            assert!(!overdue(&mut detector, Kind::Audio, 5_000, AUDIO));
        }
    }
}
