use std::error::Error;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{
    MAX_RENDITIONS,
    flv::Demuxer,
    video::{av1, h264, hevc},
};

impl Ingest {
    /// Takes an FLV tag body.
    fn media(
        &mut self,
        kind: Kind,
        ms: u32,
        body: Bytes,
        wall: u64,
    ) -> Result<Vec<Ingested>, Box<dyn Error>> {
        let mut ingested = Vec::new();
        for packet in Demuxer::default().demux(kind, ms, body)? {
            ingested.extend(self.push(packet, wall)?);
        }
        Ok(ingested)
    }
}

/// x264, 640x360, high profile, with B-frames (see `h264`'s tests).
const AVCC: &[u8] = h264::tests::HIGH_640X360;
const ASC: &[u8] = &[0x12, 0x10];

fn body(header: &[u8], rest: &[u8]) -> Bytes {
    [header, rest].concat().into()
}

fn video_config() -> Bytes {
    body(&[0x17, 0, 0, 0, 0], AVCC)
}

fn video_frame(key: bool) -> Bytes {
    let nal = if key { 0x65 } else { 0x41 };
    body(
        &[if key { 0x17 } else { 0x27 }, 1, 0, 0, 80],
        &[0, 0, 0, 1, nal],
    )
}

fn audio_config() -> Bytes {
    body(&[0xaf, 0], ASC)
}

fn audio_frame() -> Bytes {
    body(&[0xaf, 1], &[7])
}

fn object(json: Json) -> Map<String, Json> {
    json.as_object().unwrap().clone()
}

/// `C` and the codecs for a catalog; `v` or `a` and the timestamp in ms for a sample.
fn summary(ingested: Vec<Ingested>) -> Vec<String> {
    let summarize = |item| match item {
        Ingested::Catalog(catalog) => format!("C {}", catalog.codecs()),
        Ingested::Sample(s) => format!("{}{}", &s.kind.name()[..1], s.timestamp / 1_000),
        Ingested::Rendition(name, s) => format!("{name} {}", s.timestamp / 1_000),
    };
    ingested.into_iter().map(summarize).collect()
}

fn push(ingest: &mut Ingest, kind: Kind, ms: u32, body: Bytes) -> Vec<String> {
    summary(ingest.media(kind, ms, body, WALL).unwrap())
}

/// The wall clock in µs.
const WALL: u64 = 1_795_527_420_000_000;

const BOTH: &str = "C avc1.64001e,mp4a.40.2";
const NONE: [&str; 0] = [];

#[test]
fn only_its_frames_show_that_a_stream_has_b_frames() {
    // Without composition times. A slice begins with its first macroblock and its type.
    let [key, p, b] = [(0x17, 0x65, 0x88), (0x27, 0x41, 0x98), (0x27, 0x01, 0x9c)]
        .map(|(tag, nal, slice)| body(&[tag, 1, 0, 0, 0], &[0, 0, 0, 2, nal, slice]));
    for is_refused in [false, true] {
        let mut ingest = Ingest::new();
        ingest.set_prompt();
        if is_refused {
            ingest.refuse_b_frames();
        }
        push(&mut ingest, Kind::Video, 0, video_config());
        let mut announced = |ms, frame: &Bytes| {
            let ingested = ingest.media(Kind::Video, ms, frame.clone(), WALL).ok()?;
            Some(match &ingested[0] {
                Ingested::Catalog(catalog) => Some(catalog.video()?.b_frames),
                _ => None,
            })
        };
        assert_eq!(announced(0, &key), Some(Some(false)));
        assert_eq!(announced(40, &p), Some(None));
        assert_eq!(announced(80, &b), (!is_refused).then_some(Some(true)));
    }
}

#[test]
fn packets_of_a_simulcast_layer_stay_out_of_the_first_track() {
    let mut ingest = Ingest::new();
    ingest.metadata(object(json!({"videocodecid": 7})));
    push(&mut ingest, Kind::Video, 0, video_config());
    push(&mut ingest, Kind::Video, 0, video_frame(true));
    let mut layer = |body| {
        let packet = Demuxer::default()
            .demux(Kind::Video, 0, body)
            .unwrap()
            .into_iter()
            .next();
        let packet = Packet {
            track: 1,
            ..packet.unwrap()
        };
        summary(ingest.push(packet, WALL).unwrap())
    };
    assert_eq!(layer(video_config()), NONE);
    assert_eq!(layer(video_frame(true)), ["video-1 0"]);
}

#[test]
fn holds_samples_until_the_announced_configs_are_there() {
    let mut ingest = Ingest::new();
    ingest.metadata(object(json!({"videocodecid": 7, "audiocodecid": 10})));
    assert_eq!(push(&mut ingest, Kind::Video, 0, video_config()), NONE);
    assert_eq!(push(&mut ingest, Kind::Video, 0, video_frame(true)), NONE);
    assert_eq!(push(&mut ingest, Kind::Audio, 0, audio_config()), NONE);
    assert_eq!(
        push(&mut ingest, Kind::Audio, 5, audio_frame()),
        [BOTH, "v0", "a5"]
    );
    assert_eq!(push(&mut ingest, Kind::Audio, 28, audio_frame()), ["a28"]);
    // Repeated configs change nothing.
    assert_eq!(push(&mut ingest, Kind::Video, 40, video_config()), NONE);
    assert_eq!(
        push(&mut ingest, Kind::Video, 40, video_frame(false)),
        ["v40"]
    );
}

#[test]
fn does_not_wait_for_tracks_that_the_metadata_does_not_announce() {
    let mut ingest = Ingest::new();
    ingest.metadata(object(
        json!({"videocodecid": "avc1", "audiocodecid": null}),
    ));
    push(&mut ingest, Kind::Video, 0, video_config());
    assert_eq!(
        push(&mut ingest, Kind::Video, 0, video_frame(true)),
        ["C avc1.64001e", "v0"]
    );
    // Audio comes nevertheless.
    assert_eq!(push(&mut ingest, Kind::Audio, 10, audio_config()), NONE);
    assert_eq!(
        push(&mut ingest, Kind::Audio, 10, audio_frame()),
        [BOTH, "a10"]
    );
}

#[test]
fn without_metadata_the_wait_is_bounded() {
    let mut ingest = Ingest::new();
    push(&mut ingest, Kind::Audio, 0, audio_config());
    assert_eq!(push(&mut ingest, Kind::Audio, 0, audio_frame()), NONE);
    assert_eq!(
        push(
            &mut ingest,
            Kind::Audio,
            MAX_HOLD_MS as u32 - 1,
            audio_frame()
        ),
        NONE
    );
    assert_eq!(
        push(&mut ingest, Kind::Audio, MAX_HOLD_MS as u32, audio_frame()),
        ["C mp4a.40.2", "a0", "a249", "a272"]
    );
    let mut ingest = Ingest::new();
    push(&mut ingest, Kind::Audio, 0, audio_config());
    for _ in 1..MAX_HELD {
        assert_eq!(push(&mut ingest, Kind::Audio, 0, audio_frame()), NONE);
    }
    assert_eq!(
        push(&mut ingest, Kind::Audio, 0, audio_frame()).len(),
        MAX_HELD + 1
    );
}

#[test]
fn drops_samples_without_a_decoder_config() {
    let mut ingest = Ingest::new();
    assert_eq!(push(&mut ingest, Kind::Video, 0, video_frame(true)), NONE);
    assert_eq!(push(&mut ingest, Kind::Video, 0, Bytes::new()), NONE);
    assert!(ingest.held.is_empty());
}

#[test]
fn the_catalog_combines_metadata_and_configs() {
    let mut ingest = Ingest::new();
    let metadata = object(json!({
        "videocodecid": 7, "framerate": 25, "videodatarate": 2_500.5, "encoder": "Lavf59"
    }));
    ingest.metadata(metadata.clone());
    push(&mut ingest, Kind::Video, 0, video_config());
    let ingested = ingest
        .media(Kind::Video, 0, video_frame(true), WALL)
        .unwrap();
    let Ingested::Catalog(catalog) = &ingested[0] else {
        panic!("{ingested:?}");
    };
    let video = catalog.video().unwrap();
    assert_eq!(
        (video.width, video.height, video.b_frames),
        (640, 360, true)
    );
    assert_eq!(
        (video.framerate, video.bitrate),
        (Some(25.0), Some(2_500_500))
    );
    assert_eq!(catalog.encoder.as_deref(), Some("Lavf59"));
    assert_eq!(catalog.metadata, metadata);
    let Ingested::Sample(sample) = &ingested[1] else {
        panic!("{ingested:?}");
    };
    assert_eq!(sample.composition, 80_000);
    assert_eq!(video.config, AVCC);
}

#[test]
fn adts_headers_replace_the_decoder_config() {
    // An AAC frame by ffmpeg, 44,100 Hz.
    let frame = b"\xff\xf1\x50\x80\x01\xbf\xfc\x21\x10\x04\x60\x8c\x1c";
    let tag = || body(&[0xaf, 1], &frame.repeat(2));
    let mut ingest = Ingest::new();
    ingest.metadata(object(json!({"audiocodecid": 10})));
    let ingested = ingest.media(Kind::Audio, 100, tag(), WALL).unwrap();
    let [Ingested::Catalog(catalog), Ingested::Sample(sample), _] = &ingested[..] else {
        panic!("{ingested:?}");
    };
    assert_eq!(catalog.audio().unwrap().config, ASC);
    assert_eq!(sample.data, frame[7..]);
    assert_eq!(summary(ingested), ["C mp4a.40.2", "a100", "a123"]);
    assert_eq!(push(&mut ingest, Kind::Audio, 146, tag()), ["a146", "a169"]);
    // The encoder's own config takes precedence.
    let he_aac = body(&[0xaf, 0], &[0x2a, 0x10, 0x08, 0]);
    assert_eq!(push(&mut ingest, Kind::Audio, 192, he_aac), NONE);
    assert_eq!(
        push(&mut ingest, Kind::Audio, 192, tag()),
        ["C mp4a.40.5", "a192", "a215"]
    );
}

#[test]
fn a_new_config_makes_a_new_catalog() {
    let mut ingest = Ingest::new();
    ingest.metadata(object(json!({"audiocodecid": 10})));
    push(&mut ingest, Kind::Audio, 0, audio_config());
    assert_eq!(
        push(&mut ingest, Kind::Audio, 0, audio_frame()),
        ["C mp4a.40.2", "a0"]
    );
    push(
        &mut ingest,
        Kind::Audio,
        9,
        body(&[0xaf, 0], &[0x2b, 0x11, 0x88, 0]),
    );
    assert_eq!(
        push(&mut ingest, Kind::Audio, 9, audio_frame()),
        ["C mp4a.40.5", "a9"]
    );
}

#[test]
fn sei_in_its_own_tag_is_joined_to_its_frame() {
    let mut ingest = Ingest::new();
    ingest.metadata(object(json!({"videocodecid": 7})));
    push(&mut ingest, Kind::Video, 0, video_config());
    let sei = [0, 0, 0, 2, 6, 5];
    let alone = body(&[0x27, 1, 0, 0, 0], &sei);
    for (ms, key) in [(0, true), (40, false)] {
        assert_eq!(push(&mut ingest, Kind::Video, ms, alone.clone()), NONE);
        let ingested = ingest
            .media(Kind::Video, ms, video_frame(key), WALL)
            .unwrap();
        let Some(Ingested::Sample(sample)) = ingested.last() else {
            panic!("{ingested:?}");
        };
        assert_eq!((sample.key, sample.timestamp), (key, u64::from(ms) * 1_000));
        assert_eq!(sample.data[..], [&sei[..], &video_frame(key)[5..]].concat());
    }
    // Without a frame it is dropped.
    for _ in 0..MAX_PREFIX {
        push(&mut ingest, Kind::Video, 80, alone.clone());
    }
    assert!(ingest.prefix.len() <= MAX_PREFIX);
}

#[test]
fn black_replaces_a_camera_that_is_off() {
    let mut ingest = Ingest::new();
    push(&mut ingest, Kind::Video, 0, video_config());
    push(&mut ingest, Kind::Audio, 0, audio_config());
    assert_eq!(ingest.repeat_at(), None);
    let media = |ingest: &mut Ingest, kind, ms: u32, body| {
        let wall = WALL + u64::from(ms) * 1_000;
        summary(ingest.media(kind, ms, body, wall).unwrap())
    };
    media(&mut ingest, Kind::Video, 0, video_frame(true));
    let mut repeated = vec![];
    let black = crate::black_frame(VideoCodec::H264, 0);
    for ms in (0..2_100).step_by(10) {
        media(&mut ingest, Kind::Audio, ms, audio_frame());
        let ingested = ingest.repeat_video(WALL + u64::from(ms) * 1_000);
        if let Some(Ingested::Sample(frame)) = ingested.last() {
            assert!(frame.key && frame.data == black.data);
        }
        repeated.extend(summary(ingested));
    }
    let catalog = "C avc1.4d4016,mp4a.40.2";
    assert_eq!(repeated, [catalog, "v1250", "v1500", "v1750", "v2000"]);
    // Frames that depend on replaced ones are dropped until the next key frame.
    assert_eq!(
        media(&mut ingest, Kind::Video, 4_990, video_frame(false)),
        NONE
    );
    assert_eq!(
        media(&mut ingest, Kind::Video, 5_030, video_frame(true)),
        [BOTH, "v5030"]
    );
    assert_eq!(
        media(&mut ingest, Kind::Video, 5_070, video_frame(false)),
        ["v5070"]
    );
}

#[test]
fn a_restarted_clock_leaves_no_gap_and_timestamps_of_configs_are_ignored() {
    let mut ingest = Ingest::new();
    ingest.metadata(object(json!({"videocodecid": 7, "audiocodecid": 10})));
    push(&mut ingest, Kind::Video, 0, video_config());
    push(&mut ingest, Kind::Audio, 0, audio_config());
    assert_eq!(
        push(&mut ingest, Kind::Video, 300_000, video_frame(true)),
        [BOTH, "v300000"]
    );
    assert_eq!(push(&mut ingest, Kind::Video, 0, video_config()), NONE);
    assert_eq!(
        push(&mut ingest, Kind::Audio, 300_005, audio_frame()),
        ["a300005"]
    );
    assert_eq!(
        push(&mut ingest, Kind::Video, 0, video_frame(true)),
        ["v300045"]
    );
    assert_eq!(
        push(&mut ingest, Kind::Audio, 5, audio_frame()),
        ["a300050"]
    );
}

#[test]
fn hevc_av1_and_opus_by_enhanced_rtmp() {
    let catalog = |fourcc: &[u8], config: &[u8], frame: &[u8]| {
        let mut ingest = Ingest::new();
        // The FourCC as a number.
        ingest.metadata(object(json!({"videocodecid": 1_752_589_105})));
        let start = body(&[&[0x90], fourcc].concat(), config);
        push(&mut ingest, Kind::Video, 0, start);
        let frame = body(&[&[0x91], fourcc].concat(), frame);
        push(&mut ingest, Kind::Video, 0, frame)
    };
    assert_eq!(
        catalog(
            b"hvc1",
            hevc::tests::MAIN_640X360,
            &[0, 0, 0, 0, 0, 0, 2, 40, 1]
        ),
        ["C hvc1.1.6.L63.90", "v0"]
    );
    assert_eq!(
        catalog(b"av01", av1::tests::MAIN_640X360, &[0x12, 0, 0x32, 1, 7]),
        ["C av01.0.01M.08", "v0"]
    );
    let mut ingest = Ingest::new();
    let header = *b"OpusHead\x01\x02\x38\x01\x80\xbb\0\0\0\0\0";
    push(&mut ingest, Kind::Audio, 0, body(b"\x90Opus", &header));
    push(&mut ingest, Kind::Video, 0, video_config());
    push(&mut ingest, Kind::Video, 0, video_frame(true));
    let ingested = ingest.media(Kind::Audio, 7, body(b"\x91Opus", &[0xf8]), WALL);
    let ingested = ingested.unwrap();
    let Ingested::Catalog(catalog) = &ingested[0] else {
        panic!("{ingested:?}");
    };
    // Players without Opus get AAC, which the publisher's edge makes of it.
    assert_eq!(catalog.opus, Some(OpusTrack { published: true }));
    assert_eq!(summary(ingested), [BOTH, "v0", "a7"]);
    let surround = body(b"\x90Opus", b"OpusHead\x01\x06\0\0\0\0\0\0\0\0\x01");
    let refused = ingest.media(Kind::Audio, 9, surround, WALL).unwrap_err();
    assert!(refused.to_string().contains("6 channels"), "{refused}");
}

#[test]
fn further_tracks_are_renditions() {
    let mut ingest = Ingest::new();
    let said = json!({
        "audiocodecid": 10, "audioTrackIdInfoMap": {"1": {"language": "zh", "audiodatarate": 64}}
    });
    ingest.metadata(object(said));
    push(&mut ingest, Kind::Audio, 0, audio_config());
    let second = |data: &[u8]| body(b"\x95\x01mp4a\x01", data);
    push(&mut ingest, Kind::Audio, 0, body(b"\x95\x00mp4a\x01", ASC));
    // Nothing of it comes before the first track.
    assert_eq!(push(&mut ingest, Kind::Audio, 0, second(&[7])), NONE);
    let ingested = ingest.media(Kind::Audio, 0, audio_frame(), WALL).unwrap();
    let Ingested::Catalog(catalog) = &ingested[0] else {
        panic!("{ingested:?}");
    };
    let [rendition] = &catalog.renditions[..] else {
        panic!("{catalog:?}");
    };
    assert_eq!(rendition.track.name().as_str(), "audio-1");
    assert_eq!(rendition.language.as_deref(), Some("zh"));
    assert_eq!(
        push(&mut ingest, Kind::Audio, 23, second(&[7])),
        ["audio-1 23"]
    );
    let opus = body(b"\x95\x00Opus\x02", b"OpusHead");
    let refused = ingest.media(Kind::Audio, 30, opus, WALL).unwrap_err();
    assert_eq!(refused.downcast_ref(), Some(&IngestError::SecondOpus));
    for track in 2..=MAX_RENDITIONS as u8 {
        push(
            &mut ingest,
            Kind::Audio,
            40,
            body(&[0x95, 0, b'm', b'p', b'4', b'a', track], ASC),
        );
    }
    let more = body(b"\x95\x00mp4a\x63", ASC);
    let refused = ingest.media(Kind::Audio, 50, more, WALL).unwrap_err();
    assert_eq!(refused.downcast_ref(), Some(&IngestError::TooManyTracks));
}

#[test]
fn rejects_with_the_reason() {
    let mut ingest = Ingest::new();
    let error = |ingest: &mut Ingest, kind, body: &'static [u8]| {
        let result = ingest.media(kind, 0, Bytes::from_static(body), WALL);
        result.unwrap_err().to_string()
    };
    assert_eq!(
        error(
            &mut ingest,
            Kind::Video,
            &[0x17, 0, 0, 0, 0, 0, 0, 0, 1, 0x67, 0]
        ),
        "H.264 decoder config: version 0 of the record is not 1"
    );
    assert_eq!(
        error(&mut ingest, Kind::Audio, &[0xaf, 0, 0x02, 0x10]),
        "AAC decoder config: audio object type 0 is not AAC"
    );
    assert_eq!(
        error(&mut ingest, Kind::Audio, &[0x2f, 0]),
        "audio codec MP3 is not supported; publish H.264, HEVC or AV1 video and AAC or Opus audio"
    );
}

proptest! {
    #[test]
    fn garbage_never_panics(
        tags in proptest::collection::vec(
            (any::<bool>(), any::<u32>(), proptest::collection::vec(any::<u8>(), 0..30)), 0..40)
    ) {
        let mut ingest = Ingest::new();
        let _ = ingest.media(Kind::Video, 0, video_config(), WALL);
        for (video, ms, body) in tags {
            let kind = if video { Kind::Video } else { Kind::Audio };
            let _ = ingest.media(kind, ms, body.into(), WALL);
        }
    }
}

#[test]
fn only_a_screen_with_an_image_may_send_nothing() {
    for source in [VideoSource::Camera, VideoSource::Screen] {
        let mut ingest = Ingest::new();
        ingest.set_video_source(source);
        push(&mut ingest, Kind::Video, 0, video_config());
        assert!(!ingest.shows_screen());
        push(&mut ingest, Kind::Video, 0, video_frame(true));
        push(&mut ingest, Kind::Video, 300, video_frame(false));
        assert_eq!(ingest.shows_screen(), source == VideoSource::Screen);
    }
}
