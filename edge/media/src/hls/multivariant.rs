//! The multivariant playlist (RFC 8216bis §4.4.6).

use std::fmt::Write;

use longspan_proto::ids::Track;

use super::{BitRate, Name};
use crate::{Catalog, Kind, Rendition, TrackInfo};

/// The name of the rendition without video: that of the first audio track.
pub const AUDIO_ONLY: &str = "audio";

/// The bitrate of audio that nobody plays and whose publisher reports none: the default of OBS.
const USUAL_AUDIO_BIT_RATE: u64 = 160_000;

/// What MP4 boxes add to audio, in bit/s.
const AUDIO_OVERHEAD: u64 = 8_000;

/// Lists the first tracks, the smaller resolution, and the audio tracks to choose. Other frames are not listed:
/// players would change to them as the network changes.
///
/// `own` is the bitrate of the first tracks, `bit_rate` that of a rendition, if it is known. `query` is appended to
/// each URI, as in [`PlaylistOptions`](super::PlaylistOptions).
pub fn multivariant(
    catalog: &Catalog,
    own: BitRate,
    bit_rate: impl Fn(&Track) -> Option<BitRate>,
    query: &str,
) -> String {
    let query = match query {
        "" => String::new(),
        query => format!("?{query}"),
    };
    let uri = |track: &Track| format!("{track}/{}{query}", Name::Playlist);
    let mut out = String::from("#EXTM3U\n");
    for (number, audio) in (2..).zip(other_audio(catalog)) {
        if number == 2 {
            // The first one has no URI: it is in the segments with the video.
            out += "#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID=\"sound\",NAME=\"1\",DEFAULT=YES,AUTOSELECT=YES\n";
        }
        put_audio(&mut out, number, audio, &uri(audio.track.name()));
    }
    let playlist = format!("{}{query}", Name::Playlist);
    put_variant(&mut out, catalog, own, &playlist);
    for size in catalog.renditions.iter().filter(|it| it.layer) {
        let name = size.track.name();
        if let Some(chosen) = catalog.choose(name) {
            let limit = chosen
                .video()
                .and_then(|it| it.bitrate)
                .filter(|_| size.transcoded);
            let rate = bit_rate(name).or(limit.map(|limit| with_audio(catalog, limit)));
            let rate = rate.unwrap_or_else(|| estimate(catalog, own, &chosen));
            put_variant(&mut out, &chosen, rate, &uri(name));
        }
    }
    out
}

/// The lines that add the audio-only variant to a [`multivariant`] playlist. `bit_rate` is its measured one.
pub fn audio_variant(catalog: &Catalog, bit_rate: Option<BitRate>, query: &str) -> String {
    let mut audio = catalog.clone();
    audio.tracks.retain(|track| track.kind() == Kind::Audio);
    let rate = bit_rate.unwrap_or(with_audio(catalog, 0));
    let mark = if query.is_empty() { "" } else { "?" };
    let uri = format!("{AUDIO_ONLY}/{}{mark}{query}", Name::Playlist);
    let mut out = String::new();
    put_variant(&mut out, &audio, rate, &uri);
    out
}

/// The other media playlists of the multivariant playlist, relative to that of the rendition `own`, or to the first one.
/// `has_audio`: it has the [`audio_variant`].
pub fn other_playlists(catalog: &Catalog, own: Option<&Track>, has_audio: bool) -> Vec<String> {
    let up = if own.is_some() { "../" } else { "" };
    let renditions = catalog.renditions.iter();
    let listed = renditions.filter(|it| it.layer || it.track.kind() == Kind::Audio);
    let names = listed
        .map(|it| it.track.name().as_str())
        .chain(has_audio.then_some(AUDIO_ONLY))
        .filter(|name| Some(*name) != own.map(Track::as_str));
    let first = own.map(|_| format!("{up}{}", Name::Playlist));
    let others = names.map(|name| format!("{up}{name}/{}", Name::Playlist));
    first.into_iter().chain(others).collect()
}

fn other_audio(catalog: &Catalog) -> impl Iterator<Item = &Rendition> {
    let renditions = catalog.renditions.iter();
    renditions.filter(|rendition| rendition.track.kind() == Kind::Audio)
}

fn put_audio(out: &mut String, number: usize, audio: &Rendition, uri: &str) {
    let label = audio.label.as_deref().unwrap_or_default();
    // Names have to differ.
    let name = quotable(format!("{number} {label}").trim());
    // Writing to a `String` cannot fail.
    let _ = write!(
        out,
        "#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID=\"sound\",NAME=\"{name}\""
    );
    if let Some(language) = &audio.language {
        let _ = write!(out, ",LANGUAGE=\"{}\"", quotable(language));
    }
    let _ = writeln!(out, ",AUTOSELECT=YES,URI=\"{uri}\"");
}

fn put_variant(out: &mut String, catalog: &Catalog, rate: BitRate, uri: &str) {
    let BitRate { peak, average } = rate;
    let (mut codecs, mut group) = (catalog.codecs(), "");
    // Every variant has all audio renditions, and lists their codecs (§6.2.4).
    for rendition in other_audio(catalog) {
        group = ",AUDIO=\"sound\"";
        if let TrackInfo::Audio(audio) = &rendition.track
            && !codecs.split(',').any(|codec| codec == audio.codec)
        {
            let _ = write!(codecs, ",{}", audio.codec);
        }
    }
    let _ = write!(
        out,
        "#EXT-X-STREAM-INF:BANDWIDTH={peak},AVERAGE-BANDWIDTH={average},CODECS=\"{codecs}\""
    );
    if let Some(video) = catalog.video() {
        let _ = write!(out, ",RESOLUTION={}x{}", video.width, video.height);
        if let Some(rate) = video.framerate.filter(|rate| *rate > 0.0) {
            let _ = write!(out, ",FRAME-RATE={rate:.3}");
        }
    }
    let _ = write!(out, "{group}\n{uri}\n");
}

/// The bitrate of a variant that nobody plays, by that of its video.
fn with_audio(catalog: &Catalog, video: u64) -> BitRate {
    let reported = catalog.audio().and_then(|track| track.bitrate);
    let audio = reported.unwrap_or(USUAL_AUDIO_BIT_RATE);
    let sum = audio.saturating_add(AUDIO_OVERHEAD).saturating_add(video);
    BitRate {
        peak: sum,
        average: sum,
    }
}

/// The bitrate of a size that nobody plays, by its number of pixels.
fn estimate(first: &Catalog, own: BitRate, size: &Catalog) -> BitRate {
    let pixels = |catalog: &Catalog| {
        let video = catalog.video();
        video
            .map_or(1, |it| u64::from(it.width) * u64::from(it.height))
            .max(1)
    };
    let (all, part) = (pixels(first), pixels(size).min(pixels(first)));
    BitRate {
        peak: own.peak * part / all,
        average: own.average * part / all,
    }
}

/// Without what ends a quoted string (RFC 8216bis §4.2).
fn quotable(text: &str) -> String {
    text.chars()
        .map(|it| match it {
            '"' => '\'',
            it if it.is_control() => ' ',
            it => it,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AudioTrack, VideoTrack, testing};

    const OWN: BitRate = BitRate {
        peak: 900_000,
        average: 800_000,
    };

    #[test]
    fn one_variant() {
        assert_eq!(
            multivariant(&testing::catalog(), OWN, |_| None, "token=T"),
            "#EXTM3U\n\
             #EXT-X-STREAM-INF:BANDWIDTH=900000,AVERAGE-BANDWIDTH=800000,\
             CODECS=\"avc1.64001e,mp4a.40.2\",RESOLUTION=640x360,FRAME-RATE=25.000\n\
             index.m3u8?token=T\n"
        );
    }

    #[test]
    fn resolutions_and_audio_renditions() {
        let mut catalog = testing::catalog();
        let (video, audio) = (catalog.video().unwrap(), catalog.audio().unwrap());
        let track = |name| Track::new(name).unwrap();
        let small = VideoTrack {
            name: track("video-1"),
            width: 320,
            height: 180,
            ..video.clone()
        };
        let second = AudioTrack {
            name: track("audio-1"),
            codec: "mp4a.40.5".to_owned(),
            ..audio.clone()
        };
        let rendition = |track, layer: bool| Rendition {
            track,
            language: (!layer).then(|| "zh".to_owned()),
            label: (!layer).then(|| "\"中文\"\n".to_owned()),
            layer,
            transcoded: false,
        };
        catalog.renditions = vec![
            rendition(TrackInfo::Video(small), true),
            rendition(TrackInfo::Audio(second), false),
        ];
        let others = |own: Option<&Track>| other_playlists(&catalog, own, false);
        assert_eq!(others(None), ["video-1/index.m3u8", "audio-1/index.m3u8"]);
        let of_layer = ["../index.m3u8", "../audio-1/index.m3u8"];
        assert_eq!(others(Some(&track("video-1"))), of_layer);
        let playlist = multivariant(&catalog, OWN, |_| None, "");
        let lines: Vec<&str> = playlist.lines().skip(1).collect();
        assert!(audio_variant(&catalog, None, "").contains(",AUDIO=\"sound\""));
        let codecs = "CODECS=\"avc1.64001e,mp4a.40.2,mp4a.40.5\"";
        assert_eq!(
            lines,
            [
                "#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID=\"sound\",NAME=\"1\",DEFAULT=YES,AUTOSELECT=YES",
                "#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID=\"sound\",NAME=\"2 '中文'\",LANGUAGE=\"zh\",AUTOSELECT=YES,\
                 URI=\"audio-1/index.m3u8\"",
                &format!(
                    "#EXT-X-STREAM-INF:BANDWIDTH=900000,AVERAGE-BANDWIDTH=800000,{codecs},\
                     RESOLUTION=640x360,FRAME-RATE=25.000,AUDIO=\"sound\""
                ),
                "index.m3u8",
                &format!(
                    "#EXT-X-STREAM-INF:BANDWIDTH=225000,AVERAGE-BANDWIDTH=200000,{codecs},\
                     RESOLUTION=320x180,FRAME-RATE=25.000,AUDIO=\"sound\""
                ),
                "video-1/index.m3u8",
            ]
        );
    }
}
