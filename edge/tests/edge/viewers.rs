//! Viewers over FLV, MP4, RTMP and HLS.

use std::time::Duration;

use bytes::Bytes;
use longspan_edge::{Handle, Limits, sample};
use longspan_media::{Catalog, Kind, Sample, TrackInfo, VideoTrack};
use longspan_proto::{
    control::RoomControl,
    ids::{Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::Frame,
};
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;

use super::{
    backbone::Backbone,
    client::{Answer, LESSON, ask, get, get_once_there, get_until, packets, publish, request, run},
};

/// Whether `played` is a part of `published`, which is repeated endlessly.
fn is_part_of(played: &[String], published: &[String]) -> bool {
    let first = published.iter().position(|packet| *packet == played[0]);
    first.is_some_and(|first| {
        let expected = published.iter().cycle().skip(first);
        played.iter().zip(expected).all(|(a, b)| a == b)
    })
}

fn teacher() -> (RoomName, Stream) {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new("math").unwrap(),
    };
    (room, Stream::new("teacher").unwrap())
}

/// An edge that publishes the sample lesson itself.
async fn with_lesson(limits: Limits) -> Backbone {
    let backbone = Backbone::with(true, limits).await;
    let lesson = std::fs::read(LESSON).unwrap().into();
    let (room, stream) = teacher();
    let stop = CancellationToken::new();
    tokio::spawn(sample::run(
        backbone.edge.clone(),
        room,
        stream,
        lesson,
        stop,
    ));
    let is_published =
        |room: &Answer| room.json()["streams"][0]["tracks"][1]["codec"] == "mp4a.40.2";
    get_until(&backbone, "/rooms/math", is_published).await;
    backbone
}

#[tokio::test(flavor = "multi_thread")]
async fn every_format_has_the_published_packets() {
    let backbone = Backbone::open().await;
    let published = packets(LESSON, 10_000).await;
    let _publisher = publish(&backbone.rtmp("math/teacher"));
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    for url in [
        backbone.http("/live/math/teacher.flv"),
        backbone.rtmp("math/teacher"),
        backbone.http("/live/math/teacher.mp4"),
        backbone.http("/hls/math/teacher/index.m3u8"),
    ] {
        let played = packets(&url, 60).await;
        assert_eq!(played.len(), 60, "{url}");
        assert!(is_part_of(&played, &published), "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_room_shows_streams_with_their_origin_and_path() {
    let backbone = with_lesson(Limits::default()).await;
    let room = get(&backbone, "/rooms/math").await.json();
    let stream = &room["streams"][0];
    assert_eq!(room["edge"], "here-edge-1");
    assert_eq!(stream["origin"], "here-edge-1");
    assert_eq!(stream["generation"], "0.1");
    assert_eq!(stream["tracks"][1]["codec"], "mp4a.40.2");
    assert!(stream["path"].is_null());
    let mut viewer = ask(&backbone, "GET", "/live/math/teacher.flv", "").await;
    let mut head = [0; 12];
    viewer.read_exact(&mut head).await.unwrap();
    assert_eq!(&head, b"HTTP/1.1 200");
    let room = get(&backbone, "/rooms/math").await.json();
    let stream = &room["streams"][0];
    assert_eq!(stream["viewers"], 1);
    assert_eq!(stream["path"][0]["node"], "here-edge-1");
    assert_eq!(stream["path"][0]["region"], "here");
    let edges = get(&backbone, "/edges").await.json();
    assert_eq!(edges[0]["http"], backbone.http(""));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_segments_of_a_playlist_exist() {
    let backbone = with_lesson(Limits::default()).await;
    let playlist = get(&backbone, "/hls/math/teacher/index.m3u8?x=1").await;
    let text = playlist.text();
    assert!(text.starts_with("#EXTM3U"), "{text}");
    assert!(text.contains("#EXT-X-MEDIA-SEQUENCE:1"), "{text}");
    for file in text.lines().filter(|line| !line.starts_with('#')) {
        let segment = get(&backbone, &format!("/hls/math/teacher/{file}")).await;
        assert_eq!(segment.status, 200);
        assert_eq!(&segment.body[4..8], b"styp");
    }
    let room = get(&backbone, "/rooms/math").await.json();
    assert_eq!(room["streams"][0]["path"][0]["node"], "here-edge-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_http_format_has_an_audio_only_variant() {
    let backbone = with_lesson(Limits::default()).await;
    let master = get(&backbone, "/hls/math/teacher/master.m3u8").await;
    let variant = "CODECS=\"mp4a.40.2\"\naudio/index.m3u8\n";
    assert!(master.text().ends_with(variant), "{}", master.text());
    for path in [
        "/live/math/teacher.flv?video=off",
        "/live/math/teacher.mp4?video=off",
        "/hls/math/teacher/audio/index.m3u8",
    ] {
        let url = backbone.http(path);
        let (played, frames, log) = run(&["-i", &url, "-t", "0.5", "-f", "framecrc", "-"]).await;
        assert!(played, "{path}: {log}");
        assert!(frames.contains("#media_type 0: audio"), "{path}: {frames}");
        assert!(!frames.contains("video"), "{path}: {frames}");
    }
    let invalid = get(&backbone, "/live/math/teacher.mp4?video=no").await;
    assert_eq!(invalid.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bandwidth_probe_has_the_requested_size_up_to_a_limit() {
    let backbone = Backbone::open().await;
    let probe = get(&backbone, "/playback/math/teacher?bytes=5000").await;
    assert_eq!((probe.status, probe.body.len()), (200, 5_000));
    let too_large = get(&backbone, "/playback/math/teacher?bytes=1048577").await;
    assert_eq!(too_large.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_audience_is_offered_webrtc_below_the_cpu_limit() {
    for (percent, is_preferred) in [(0, false), (u32::MAX, true)] {
        let mut limits = Limits::default();
        limits.streams.webrtc_audience_cpu_percent = percent;
        let backbone = Backbone::with(true, limits).await;
        let room = get(&backbone, "/rooms/math").await.json();
        assert_eq!(room["prefers_webrtc"], is_preferred);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_request_for_a_live_file_has_no_content_length() {
    let backbone = with_lesson(Limits::default()).await;
    for file in ["teacher.flv", "teacher.mp4"] {
        let head = request(&backbone, "HEAD", &format!("/live/math/{file}"), "").await;
        assert_eq!((head.status, head.body.len()), (200, 0));
        assert!(head.headers.contains("content-type: video/"));
        assert!(!head.headers.contains("content-length"), "{}", head.headers);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_that_does_not_read_is_closed_and_others_continue() {
    let mut limits = Limits::default();
    limits.streams.stall = Duration::from_secs(1);
    let backbone = Backbone::with(true, limits).await;
    let _flood = tokio::spawn(flood(backbone.edge.clone(), teacher()));
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    let path = "/live/math/teacher.flv";
    let _stalled = ask(&backbone, "GET", path, "").await;
    let mut other = ask(&backbone, "GET", path, "").await;
    let watching =
        |count| move |room: &Answer| room.json()["streams"][0]["viewers"].as_u64() == Some(count);
    get_until(&backbone, "/rooms/math", watching(2)).await;
    let reading = async {
        let mut buffer = vec![0; 1 << 20];
        while other.read(&mut buffer).await.unwrap() > 0 {}
        panic!("the reading viewer was closed");
    };
    tokio::select! {
        () = reading => {}
        _ = get_until(&backbone, "/rooms/math", watching(1)) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_that_does_not_read_is_closed_at_the_deadline_of_a_drain() {
    let mut limits = Limits::default();
    limits.streams.stall = Duration::from_secs(3_600);
    let backbone = Backbone::with(true, limits).await;
    let _flood = tokio::spawn(flood(backbone.edge.clone(), teacher()));
    get_once_there(&backbone, "/hls/math/teacher/index.m3u8").await;
    let path = "/live/math/teacher.flv";
    let _stalled = ask(&backbone, "GET", path, "").await;
    let watching = |count: u64| move |room: &Answer| room.json()["viewers"] == count;
    get_until(&backbone, "/rooms/math", watching(1)).await;
    // Its buffers are full once another viewer has read this much.
    let mut other = ask(&backbone, "GET", path, "").await;
    other.read_exact(&mut vec![0; 10 << 20]).await.unwrap();

    backbone.controller.drain(Some(Duration::ZERO));
    get_until(&backbone, "/rooms/math", watching(0)).await;
}

/// Publishes more than a socket's buffers hold: 10 MB a second, all key frames.
async fn flood(edge: Handle, (room, stream): (RoomName, Stream)) {
    let config = Bytes::from_static(&[
        1, 0x42, 0xc0, 0x0a, 0xff, 0xe1, 0, 9, 0x67, 0x42, 0xc0, 0x0a, 0xd9, 0x08, 0x8c, 0x8d,
        0x40, 1, 0, 4, 0x68, 0xce, 0x3c, 0x80,
    ]);
    let node = edge.node();
    let claim = node.claim(&room, &stream, "").await.unwrap();
    let track = |name: &str| {
        node.publish(TrackId {
            room: room.clone(),
            stream: stream.clone(),
            track: Track::new(name).unwrap(),
            generation: claim.generation,
        })
    };
    let description = Catalog {
        tracks: vec![TrackInfo::Video(VideoTrack {
            name: Kind::Video.track(),
            codec: "avc1.42c00a".to_owned(),
            config: config.clone(),
            width: 64,
            height: 64,
            framerate: None,
            bitrate: None,
            b_frames: false,
        })],
        ..Catalog::default()
    };
    let (catalog, video) = (track("catalog"), track("video"));
    let mut sample = Sample {
        kind: Kind::Video,
        timestamp: 0,
        composition: 0,
        key: true,
        discardable: false,
        repeated: false,
        config: None,
        group_start: None,
        data: description.encode().unwrap(),
    };
    catalog.group(0, 0, 0);
    catalog.frame(Frame {
        payload: description.encode().unwrap(),
        ..sample.to_frame().unwrap()
    });
    sample.config = Some(config);
    sample.data = vec![0; 200_000].into();
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    for group in 0..u64::MAX {
        ticks.tick().await;
        sample.timestamp = group * 20_000;
        video.group(group, sample.timestamp, 0);
        video.frame(sample.to_frame().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_waits_for_a_new_leader_and_is_checked_against_its_state() {
    let edge = Backbone::open().await;
    edge.controller.withhold_rooms();
    let (viewer, ()) = tokio::join!(biased; get(&edge, "/live/math/teacher.flv"), async {
        assert_eq!(get(&edge, "/rooms/math").await.status, 503);
        edge.controller.send_control(RoomControl {
            closed_until_ms: u64::MAX,
            ..RoomControl::default()
        });
    });
    assert_eq!(viewer.json()["error"], "room_ended");
}
