//! The video renditions that are transcoded on demand, and which video each kind of player gets. Catalogs announce these
//! renditions before anything is transcoded.

use bytes::Bytes;
use longspan_proto::ids::Track;

use crate::{Catalog, Kind, Rendition, TrackInfo, VideoCodec, VideoTrack};

/// The largest video that is transcoded, in pixels: 4096x2304.
pub const MAX_TRANSCODED_PIXELS: u64 = 9_437_184;

/// A larger video is scaled down for the compatible rendition.
const FULL_HD: (u32, u32) = (1_920, 1_080);

/// The bitrate of the compatible rendition for each pixel, in bit/s: 2.5 Mbit/s for 720p.
const BITRATE_PER_PIXEL: f64 = 2.7;

/// High 10, High 4:2:2 and High 4:4:4, which phones do not decode.
const RARE_PROFILES: [&str; 3] = ["avc1.6e", "avc1.7a", "avc1.f4"];

/// A rendition in H.264 Constrained Baseline, whose key frames are those of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// In the source's resolution, for players that cannot decode the source.
    Compatible,
    /// 360p.
    Medium,
    /// 180p. With audio it fits into 500 kbit/s.
    Low,
}

impl Profile {
    /// The highest resolution first.
    pub const ALL: [Profile; 3] = [Profile::Compatible, Profile::Medium, Profile::Low];

    /// The name of its track.
    pub const fn name(self) -> &'static str {
        match self {
            Profile::Compatible => "h264",
            Profile::Medium => "360p",
            Profile::Low => "180p",
        }
    }

    /// Its track.
    pub fn track(self) -> Track {
        Track::new(self.name()).expect("a constant of letters and digits")
    }

    /// The profile with this name.
    pub fn from_name(name: &str) -> Option<Profile> {
        Profile::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Whether a stream benefits from it. `is_known`: it did earlier, so it still does while black frames of another size
    /// replace the camera.
    pub fn suits(self, catalog: &Catalog, is_known: bool) -> bool {
        let Some(source) = catalog.video() else {
            return false;
        };
        if self == Profile::Compatible {
            return is_known || source.b_frames || !source.is_usual();
        }
        let lower = self.describe(source);
        // It has to be a fifth smaller.
        let is_smaller = lower.height * 5 <= source.height * 4
            && (source.bitrate.zip(lower.bitrate)).is_none_or(|(own, lower)| lower * 5 <= own * 4);
        let has_layers = catalog
            .published_layers()
            .any(|it| it.codec() == VideoCodec::H264);
        // Text on a screen would be unreadable.
        (is_known || is_smaller) && !has_layers && !catalog.is_screen
    }

    /// Its track for this source. The decoder config is empty: each group brings its own.
    pub fn describe(self, source: &VideoTrack) -> VideoTrack {
        let (long, short) = (
            source.width.max(source.height),
            source.width.min(source.height),
        );
        let (max_long, max_short) = match self {
            Profile::Compatible => FULL_HD,
            Profile::Medium => (720, 360),
            Profile::Low => (360, 180),
        };
        let ratio = |limit: u32, side: u32| f64::from(limit) / f64::from(side.max(1));
        let scale = ratio(max_long, long).min(ratio(max_short, short)).min(1.0);
        // 4:2:0 needs even sides.
        let side = |side: u32| ((f64::from(side) * scale).round() as u32 & !1).max(2);
        let (width, height) = (side(source.width), side(source.height));
        let bitrate = match self {
            Profile::Compatible => {
                (f64::from(width * height) * BITRATE_PER_PIXEL).max(300e3) as u64
            }
            Profile::Medium => 500_000,
            Profile::Low => 120_000,
        };
        let level = if width * height <= 1_280 * 720 {
            "1f"
        } else {
            "28"
        };
        VideoTrack {
            name: self.track(),
            codec: format!("avc1.42c0{level}"),
            config: Bytes::new(),
            width,
            height,
            framerate: source.framerate,
            bitrate: Some(bitrate),
            b_frames: false,
        }
    }

    /// Its entry in the catalog.
    pub fn rendition(self, source: &VideoTrack) -> Rendition {
        Rendition {
            track: TrackInfo::Video(self.describe(source)),
            language: None,
            label: None,
            layer: self != Profile::Compatible,
            transcoded: true,
        }
    }
}

impl VideoTrack {
    /// Whether it is H.264 in a profile that phones decode.
    pub(crate) fn is_usual(&self) -> bool {
        self.codec() == VideoCodec::H264
            && !RARE_PROFILES.iter().any(|it| self.codec.starts_with(it))
    }
}

/// Which video a viewer can decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Player {
    /// Of FLV, MP4 or HLS: all but VP8.
    Container,
    /// A recorder, which stores what is published.
    Recorder,
    /// Of WebRTC: the negotiated codecs, without B-frames. With neither it gets only audio.
    WebRtc {
        /// It has negotiated H.264.
        h264: bool,
        /// It has negotiated VP8.
        vp8: bool,
    },
}

impl Player {
    /// Whether it can decode a track.
    pub fn decodes(self, video: &VideoTrack) -> bool {
        match (self, video.codec()) {
            (Player::Container, codec) => codec != VideoCodec::Vp8,
            (Player::Recorder, _) => true,
            (Player::WebRtc { h264, .. }, VideoCodec::H264) => h264 && !video.b_frames,
            (Player::WebRtc { vp8, .. }, VideoCodec::Vp8) => vp8,
            (Player::WebRtc { .. }, _) => false,
        }
    }
}

impl Catalog {
    /// The catalog for a player: with the compatible rendition as its video if it needs that, and with the layers that it
    /// decodes. Containers never get VP8: without a transcoder their video is a track that is not [listed](Catalog::lists).
    pub fn for_player(&self, player: Player) -> Catalog {
        let mut catalog = self.clone();
        let Some(source) = self.video() else {
            return catalog;
        };
        let compatible = Profile::Compatible.describe(source);
        let is_listed = self.lists(&compatible.name);
        let needs_compatible = match player {
            Player::Container | Player::Recorder => !player.decodes(source),
            Player::WebRtc { h264, vp8 } => {
                if !h264 && !vp8 {
                    catalog.tracks.retain(|track| track.kind() != Kind::Video);
                }
                // H.264 has that rendition only for its B-frames or its profile, which return after black frames.
                h264 && is_listed && !(vp8 && source.codec() == VideoCodec::Vp8)
            }
        };
        let video = catalog
            .tracks
            .iter_mut()
            .find(|it| it.kind() == Kind::Video);
        if let Some(video) = video.filter(|_| needs_compatible) {
            *video = TrackInfo::Video(compatible);
        }
        let has_own_layers = self.published_layers().any(|layer| player.decodes(layer));
        catalog.renditions.retain(|it| match &it.track {
            TrackInfo::Video(video) if it.layer => {
                player.decodes(video) && !(it.transcoded && has_own_layers)
            }
            _ => true,
        });
        catalog
    }

    /// Whether it has a track or rendition with this name.
    pub fn lists(&self, name: &Track) -> bool {
        let renditions = self.renditions.iter().map(|it| &it.track);
        self.tracks
            .iter()
            .chain(renditions)
            .any(|it| it.name() == name)
    }

    fn published_layers(&self) -> impl Iterator<Item = &VideoTrack> {
        self.renditions.iter().filter_map(|it| match &it.track {
            TrackInfo::Video(video) if it.layer && !it.transcoded => Some(video),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::video::black_track;

    const BROWSER: Player = Player::WebRtc {
        h264: true,
        vp8: true,
    };

    fn video(codec: VideoCodec, width: u32, height: u32) -> VideoTrack {
        VideoTrack {
            width,
            height,
            ..black_track(codec)
        }
    }

    /// With all renditions that suit it.
    fn offered(source: VideoTrack, layer: Option<VideoTrack>) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.tracks.push(TrackInfo::Video(source.clone()));
        catalog.renditions.extend(layer.map(|layer| Rendition {
            track: TrackInfo::Video(VideoTrack {
                name: Track::new("video-1").unwrap(),
                ..layer
            }),
            transcoded: false,
            ..Profile::Low.rendition(&source)
        }));
        let suited = Profile::ALL
            .into_iter()
            .filter(|it| it.suits(&catalog, false));
        let suited: Vec<_> = suited.map(|it| it.rendition(&source)).collect();
        catalog.renditions.extend(suited);
        catalog
    }

    /// The player's video and layers.
    fn ladder(catalog: &Catalog, player: Player) -> String {
        let own = catalog.for_player(player);
        let layers = own
            .renditions
            .iter()
            .filter(|it| it.layer)
            .map(|it| &it.track);
        Vec::from_iter(own.tracks.iter().chain(layers).map(|it| it.name().as_str())).join(" ")
    }

    #[test]
    fn renditions_keep_the_aspect_ratio_and_never_enlarge() {
        let size = |profile: Profile, width, height| {
            let track = profile.describe(&video(VideoCodec::H264, width, height));
            (track.width, track.height)
        };
        assert_eq!(size(Profile::Medium, 1_280, 720), (640, 360));
        assert_eq!(size(Profile::Low, 1_080, 1_920), (180, 320));
        assert_eq!(size(Profile::Low, 16_000, 16), (360, 2));
        assert_eq!(size(Profile::Compatible, 3_840, 2_160), (1_920, 1_080));
        assert_eq!(size(Profile::Compatible, 853, 481), (852, 480));
    }

    #[test]
    fn only_useful_renditions_are_offered() {
        let source = video(VideoCodec::H264, 1_280, 720);
        let names = |source, layer| ladder(&offered(source, layer), BROWSER);
        assert_eq!(names(source.clone(), None), "video 360p 180p");
        assert_eq!(names(video(VideoCodec::H264, 640, 360), None), "video 180p");
        let layer = video(VideoCodec::H264, 320, 180);
        assert_eq!(names(source.clone(), Some(layer)), "video video-1");
        let slides = VideoTrack {
            bitrate: Some(400_000),
            ..source.clone()
        };
        assert_eq!(names(slides, None), "video 180p");
        let screen = Catalog {
            is_screen: true,
            ..offered(source, None)
        };
        assert!(!Profile::Low.suits(&screen, true));
    }

    #[test]
    fn each_player_gets_video_that_it_decodes() {
        let obs = VideoTrack {
            b_frames: true,
            ..video(VideoCodec::H264, 1_280, 720)
        };
        let obs = offered(obs, None);
        assert_eq!(ladder(&obs, Player::Container), "video 360p 180p");
        assert_eq!(ladder(&obs, BROWSER), "h264 360p 180p");
        let rtc = |h264, vp8| Player::WebRtc { h264, vp8 };
        assert_eq!(ladder(&obs, rtc(false, false)), "");
        let ten_bits = VideoTrack {
            codec: "avc1.6e0015".into(),
            ..video(VideoCodec::H264, 320, 180)
        };
        assert_eq!(ladder(&offered(ten_bits, None), BROWSER), "h264");

        let layer = video(VideoCodec::Vp8, 320, 180);
        let mut vp8 = offered(video(VideoCodec::Vp8, 640, 360), Some(layer));
        assert_eq!(ladder(&vp8, BROWSER), "video video-1");
        assert_eq!(ladder(&vp8, rtc(false, true)), "video video-1");
        assert_eq!(ladder(&vp8, rtc(true, false)), "h264 180p");
        assert_eq!(ladder(&vp8, Player::Container), "h264 180p");
        assert!(ladder(&vp8, Player::Recorder).starts_with("video "));
        vp8.renditions.retain(|it| !it.transcoded);
        assert_eq!(ladder(&vp8, Player::Container), "h264");
        assert!(!vp8.lists(&Profile::Compatible.track()));
    }
}
