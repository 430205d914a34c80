//! The claim `video.canPublishSources`: what a user's streams may consist of. Pure.

use serde::Deserialize;

/// Which of LiveKit's four sources a token allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sources {
    /// A microphone and a camera.
    pub devices: Media,
    /// A shared screen.
    pub screen: Media,
}

/// What one stream may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Media {
    /// Audio.
    pub audio: bool,
    /// Video.
    pub video: bool,
}

impl Media {
    /// Both.
    pub const ALL: Media = Media {
        audio: true,
        video: true,
    };
}

impl Sources {
    /// Those of a token without the claim.
    pub const ALL: Sources = Sources {
        devices: Media::ALL,
        screen: Media::ALL,
    };

    /// As in LiveKit, an empty list allows all. A misspelt name allows nothing.
    pub(crate) fn read(claim: &serde_json::Value) -> Result<Sources, String> {
        let names = Option::<Vec<String>>::deserialize(claim)
            .map_err(|why| format!("video.canPublishSources: {why}"))?
            .unwrap_or_default();
        let has = |source: &str| {
            names.is_empty() || names.iter().any(|name| name.eq_ignore_ascii_case(source))
        };
        Ok(Sources {
            devices: Media {
                audio: has("microphone") || has("unknown"),
                video: has("camera") || has("unknown"),
            },
            screen: Media {
                audio: has("screen_share_audio"),
                video: has("screen_share"),
            },
        })
    }
}
