//! The tracks that a client publishes, and the streams that they form. Pure.
//!
//! A client announces a track, and offers a section for it, in either order. Camera and microphone become the stream
//! `IDENTITY`, a screen and its audio `IDENTITY-screen`, and further tracks `IDENTITY~t2` and `IDENTITY~t3`.

use std::{collections::BTreeMap, time::Instant};

use livekit_protocol::{
    AddTrackRequest, AudioTrackFeature, SimulcastCodecInfo, TrackInfo, TrackSource, TrackType,
    video_layer::Mode,
};
use longspan_media::{Kind, VideoSource};
use longspan_proto::own_stream::{FURTHER, stream_with};
use longspan_webrtc::Publishing;

use crate::{
    dynacast::Dynacast,
    sdp::{Direction, Section},
};

/// What follows the identity in the name of a shared screen.
const SCREEN: &str = "-screen";

/// Tracks that are announced and have no section. Beyond it the oldest is forgotten: a client may give one up silently.
const MAX_PENDING: usize = 8;

/// A track's name and its client's ID for it, in bytes.
const MAX_NAME: usize = 256;

/// A track of the client.
#[derive(Debug)]
pub(crate) struct Track {
    cid: String,
    /// With `mid` and `stream` once it has a section.
    pub info: TrackInfo,
    pub dynacast: Dynacast,
    /// The client was told that somebody receives it.
    pub has_subscriber: bool,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Publications {
    identity: String,
    tracks: Vec<Track>,
    /// The sections in which the client sends, and whether each has had its track.
    sections: Vec<(Section, bool)>,
}

/// Audio or video.
pub(crate) fn kind_of(track: &TrackInfo) -> Kind {
    if track.r#type() == TrackType::Video {
        Kind::Video
    } else {
        Kind::Audio
    }
}

/// Whether clients encrypt its frames.
pub(crate) fn is_encrypted(track: &TrackInfo) -> bool {
    track.encryption != 0
}

fn is_screen(track: &TrackInfo) -> bool {
    matches!(
        track.source(),
        TrackSource::ScreenShare | TrackSource::ScreenShareAudio
    )
}

impl Publications {
    pub fn new(identity: &str) -> Publications {
        Publications {
            identity: identity.to_owned(),
            tracks: Vec::new(),
            sections: Vec::new(),
        }
    }

    /// Takes the announcement of a track; the error says why it is refused.
    pub fn add(
        &mut self,
        request: &AddTrackRequest,
        sid: String,
        now: Instant,
    ) -> Result<TrackInfo, String> {
        if !request.sid.is_empty() || request.r#type() == TrackType::Data {
            return Err(
                "Longspan supports only audio and video tracks, each in one codec".to_owned(),
            );
        } else if request.name.len().max(request.cid.len()) > MAX_NAME {
            return Err(format!(
                "the track's name or ID has more than {MAX_NAME} bytes"
            ));
        }
        let mut info = describe(request, sid);
        self.tracks
            .retain(|track| !track.info.mid.is_empty() || track.cid != request.cid);
        let streams = match info.source() {
            _ if is_screen(&info) => [SCREEN, FURTHER[0], FURTHER[1]],
            _ => ["", FURTHER[0], FURTHER[1]],
        };
        // A track that is published again replaces itself before its old section has ended.
        let others = || {
            self.tracks
                .iter()
                .filter(|it| it.cid != request.cid && it.info.r#type == info.r#type)
        };
        let is_free = |stream: &String| {
            others().all(|it| it.info.stream != *stream || it.info.mid.is_empty())
        };
        let streams = streams.map(|suffix| stream_with(&self.identity, suffix));
        if !streams.iter().any(is_free) {
            return Err(format!(
                "a participant can publish {} such tracks",
                streams.len()
            ));
        }
        info.stream.clone_from(&streams[0]);
        let pending = Vec::from_iter(
            (0..self.tracks.len()).filter(|at| self.tracks[*at].info.mid.is_empty()),
        );
        if pending.len() >= MAX_PENDING {
            self.tracks.remove(pending[0]);
        }
        self.tracks.push(Track {
            cid: request.cid.clone(),
            info: info.clone(),
            dynacast: Dynacast::new(now),
            has_subscriber: false,
        });
        self.bind();
        Ok(info)
    }

    /// Takes the sections of the client's newest offer. A track whose section no longer sends is unpublished.
    pub fn set_sections(&mut self, offered: &[Section]) {
        let is_taken = |section: &Section| {
            self.sections.iter().any(|(it, is_taken)| {
                (&it.mid, &it.track) == (&section.mid, &section.track) && *is_taken
            })
        };
        let sending = offered
            .iter()
            .filter(|section| section.direction == Direction::Sends);
        self.sections = sending
            .map(|section| (section.clone(), is_taken(section)))
            .collect();
        let lasts = |mid: &str| {
            self.sections
                .iter()
                .any(|(it, is_taken)| it.mid == mid && *is_taken)
        };
        self.tracks
            .retain(|track| track.info.mid.is_empty() || lasts(&track.info.mid));
        self.bind();
    }

    /// Pairs tracks and sections by the client's ID, and the rest by their kind: Firefox offers other IDs.
    fn bind(&mut self) {
        for needs_id in [true, false] {
            for (section, is_taken) in self.sections.iter_mut().filter(|(_, is_taken)| !*is_taken) {
                let fits = |track: &Track| {
                    let is_same = !needs_id || track.cid == section.track;
                    is_same && track.info.mid.is_empty() && kind_of(&track.info) == section.kind
                };
                let Some(at) = self.tracks.iter().position(fits) else {
                    continue;
                };
                let further = FURTHER.map(|suffix| stream_with(&self.identity, suffix));
                let is_free = |stream: &String| {
                    let mut bound = self
                        .tracks
                        .iter()
                        .map(|it| &it.info)
                        .filter(|it| !it.mid.is_empty());
                    bound.all(|it| it.stream != *stream || kind_of(it) != section.kind)
                };
                let mut streams = [self.tracks[at].info.stream.clone()]
                    .into_iter()
                    .chain(further);
                if let Some(stream) = streams.find(is_free) {
                    let info = &mut self.tracks[at].info;
                    (info.stream, info.mid, *is_taken) = (stream, section.mid.clone(), true);
                    let is_offered = section.codecs.contains(&info.mime_type.as_str());
                    if let Some(preferred) = section.codecs.first().filter(|_| !is_offered) {
                        info.mime_type = (*preferred).to_owned();
                        info.codecs
                            .iter_mut()
                            .for_each(|it| it.mime_type = (*preferred).to_owned());
                    }
                }
            }
        }
    }

    /// The tracks that have a section.
    pub fn published(&self) -> impl Iterator<Item = &TrackInfo> {
        self.tracks
            .iter()
            .map(|track| &track.info)
            .filter(|info| !info.mid.is_empty())
    }

    pub fn published_mut(&mut self) -> impl Iterator<Item = &mut Track> {
        self.tracks
            .iter_mut()
            .filter(|track| !track.info.mid.is_empty())
    }

    pub fn get_mut(&mut self, sid: &str) -> Option<&mut TrackInfo> {
        self.tracks
            .iter_mut()
            .map(|track| &mut track.info)
            .find(|info| info.sid == sid)
    }

    /// Unpublishes tracks, and returns their IDs.
    pub fn remove(&mut self, is_removed: impl Fn(&TrackInfo) -> bool) -> Vec<String> {
        let removed = self.tracks.extract_if(.., |track| is_removed(&track.info));
        removed.map(|track| track.info.sid).collect()
    }

    /// The codec that the client is to send in a section, as `a=rtpmap` names it.
    pub fn codec(&self, mid: &str) -> &'static str {
        match self.published().find(|it| it.mid == mid) {
            Some(track) if track.mime_type == "video/VP8" => "VP8",
            // The edge could not take RED apart.
            Some(track) if is_encrypted(track) => "opus",
            _ => "H264",
        }
    }

    /// Whether a section's track may pause during silence. So may one that is not announced yet.
    pub fn wants_dtx(&self, mid: &str) -> bool {
        let mut own = self.published().filter(|it| it.mid == mid);
        own.all(|it| {
            !it.audio_features
                .contains(&AudioTrackFeature::TfNoDtx.into())
        })
    }

    /// The streams to publish.
    pub fn streams(&self) -> BTreeMap<String, Publishing> {
        let mut streams: BTreeMap<String, Publishing> = BTreeMap::new();
        for Track { info, dynacast, .. } in self.tracks.iter().filter(|it| !it.info.mid.is_empty())
        {
            let stream = streams.entry(info.stream.clone()).or_default();
            stream.sections.is_encrypted |= is_encrypted(info);
            if is_screen(info) {
                stream.source = VideoSource::Screen;
            }
            if kind_of(info) == Kind::Audio {
                (stream.sections.audio, stream.is_audio_muted) =
                    (Some(info.mid.clone()), info.muted);
            } else {
                (stream.sections.video, stream.is_video_muted) =
                    (Some(info.mid.clone()), info.muted);
                stream.paused_layers = dynacast.paused();
            }
        }
        streams
    }
}

/// A client that asks for another video codec is told to send VP8. If it names none, its offer decides.
#[expect(deprecated, reason = "older SDKs read these fields")]
fn describe(request: &AddTrackRequest, sid: String) -> TrackInfo {
    let codec = request.simulcast_codecs.first();
    let mime_type = match (request.r#type(), codec.map(|it| it.codec.to_lowercase())) {
        (TrackType::Video, _) if request.encryption != 0 => "video/VP8",
        (TrackType::Video, Some(name)) if name.ends_with("h264") => "video/H264",
        (TrackType::Video, Some(name)) if !name.is_empty() => "video/VP8",
        (TrackType::Video, _) => "",
        _ => "audio/opus",
    };
    let layers = codec
        .map(|it| &it.layers)
        .filter(|it| !it.is_empty())
        .unwrap_or(&request.layers);
    let layers = layers
        .iter()
        .take(3)
        .map(|it| livekit_protocol::VideoLayer {
            rid: String::new(),
            ..it.clone()
        });
    let layers = Vec::from_iter(layers);
    let mut audio_features = Vec::from_iter(request.audio_features.iter().take(16).copied());
    let no_dtx = AudioTrackFeature::TfNoDtx.into();
    if request.disable_dtx && !audio_features.contains(&no_dtx) {
        audio_features.push(no_dtx);
    }
    TrackInfo {
        sid,
        r#type: request.r#type,
        name: request.name.clone(),
        muted: request.muted,
        width: request.width,
        height: request.height,
        source: request.source,
        simulcast: layers.len() > 1,
        codecs: vec![SimulcastCodecInfo {
            mime_type: mime_type.to_owned(),
            cid: request.cid.clone(),
            layers: layers.clone(),
            video_layer_mode: Mode::OneSpatialLayerPerStream.into(),
            ..SimulcastCodecInfo::default()
        }],
        layers,
        mime_type: mime_type.to_owned(),
        stereo: request.stereo,
        audio_features,
        encryption: request.encryption,
        ..TrackInfo::default()
    }
}

/// The track for its publisher, which always learns a codec: the Swift SDK sends the one that is named.
pub(crate) fn with_codec(mut track: TrackInfo) -> TrackInfo {
    let codecs = track.codecs.iter_mut().map(|it| &mut it.mime_type);
    for mime_type in codecs.chain([&mut track.mime_type]) {
        if mime_type.is_empty() {
            *mime_type = "video/VP8".to_owned();
        }
    }
    track
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_names_no_codec_is_told_one() {
        let all = &mut Publications::new("anna");
        let track = with_codec(add(all, "a", TrackType::Video, TrackSource::Camera).unwrap());
        assert_eq!(
            [&track.mime_type, &track.codecs[0].mime_type],
            ["video/VP8"; 2]
        );
    }

    fn add(
        all: &mut Publications,
        cid: &str,
        kind: TrackType,
        source: TrackSource,
    ) -> Result<TrackInfo, String> {
        let request = AddTrackRequest {
            cid: cid.into(),
            r#type: kind.into(),
            source: source.into(),
            ..Default::default()
        };
        all.add(&request, format!("TR_{cid}"), Instant::now())
    }

    fn section(mid: &str, kind: Kind, track: &str) -> Section {
        Section {
            mid: mid.into(),
            kind,
            direction: Direction::Sends,
            track: track.into(),
            codecs: Vec::new(),
        }
    }

    fn streams(all: &Publications) -> Vec<String> {
        let text = |(name, it): (String, Publishing)| {
            format!(
                "{name} {}+{}",
                it.sections.audio.unwrap_or_default(),
                it.sections.video.unwrap_or_default()
            )
        };
        all.streams().into_iter().map(text).collect()
    }

    #[test]
    fn camera_and_microphone_are_one_stream_whichever_comes_first() {
        let mut all = Publications::new("anna b");
        add(
            &mut all,
            "screen",
            TrackType::Video,
            TrackSource::ScreenShare,
        )
        .unwrap();
        add(&mut all, "camera", TrackType::Video, TrackSource::Camera).unwrap();
        let offer = [
            section("0", Kind::Video, "camera"),
            section("1", Kind::Video, "{firefox}"),
            section("2", Kind::Audio, "mic"),
        ];
        all.set_sections(&offer);
        add(&mut all, "mic", TrackType::Audio, TrackSource::Unknown).unwrap();
        assert_eq!(streams(&all), ["anna~20b 2+0", "anna~20b-screen +1"]);
        all.set_sections(&offer[1..]);
        assert_eq!(streams(&all), ["anna~20b 2+", "anna~20b-screen +1"]);
    }

    #[test]
    fn the_section_of_a_removed_track_gets_no_other() {
        let mut all = Publications::new("anna");
        all.set_sections(&[section("0", Kind::Audio, "mic")]);
        add(&mut all, "mic", TrackType::Audio, TrackSource::Microphone).unwrap();
        assert_eq!(all.remove(|_| true), ["TR_mic"]);
        add(&mut all, "mic", TrackType::Audio, TrackSource::Microphone).unwrap();
        all.set_sections(&[
            section("0", Kind::Audio, "mic"),
            section("1", Kind::Audio, "mic"),
        ]);
        assert_eq!(streams(&all), ["anna 1+"]);
    }

    #[test]
    fn further_tracks_get_streams_of_their_own_up_to_a_limit() {
        let mut all = Publications::new("bot");
        all.set_sections(&["0", "1", "2", "3"].map(|mid| section(mid, Kind::Audio, mid)));
        let added = ["0", "1", "2", "3"]
            .map(|cid| add(&mut all, cid, TrackType::Audio, TrackSource::Unknown).is_ok());
        assert_eq!(added, [true, true, true, false]);
        assert_eq!(streams(&all), ["bot 0+", "bot~t2 1+", "bot~t3 2+"]);
    }
}
