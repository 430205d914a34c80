//! Viewers of a stream whose publisher's edge is lost: the old generation does not end, it only falls silent.

use std::time::Duration;

use bytes::Bytes;
use longspan_edge::Handle;
use longspan_media::{AudioTrack, Catalog, Kind, Sample, TrackInfo, VideoTrack, flv};
use longspan_proto::{
    ids::{Generation, Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::Frame,
};
use longspan_relay::node::Publisher;
use longspan_tests::{eventually, within};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::interval,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    backbone::Backbone,
    client::{get, get_until},
};

/// Publishes a stream sample by sample.
struct ManualPublisher {
    catalog_track: Publisher,
    video_track: Publisher,
    audio_track: Publisher,
    /// The number of the next video group.
    next_group: u64,
}

impl ManualPublisher {
    /// Claims the stream. Publishes nothing yet.
    async fn claim(edge: &Handle) -> ManualPublisher {
        let (room, stream) = teacher();
        let claim = edge.node().claim(&room, &stream, "").await.unwrap();
        let track = |name: &str| edge.node().publish(id(name, claim.generation));
        ManualPublisher {
            catalog_track: track("catalog"),
            video_track: track("video"),
            audio_track: track("audio"),
            next_group: 0,
        }
    }

    /// Publishes a catalog with a video track.
    fn video_catalog(&self) {
        self.catalog(0, vec![video()]);
    }

    fn catalog(&self, group: u64, tracks: Vec<TrackInfo>) {
        let catalog = Catalog {
            tracks,
            ..Catalog::default()
        };
        self.catalog_track.group(group, 0, 0);
        self.catalog_track.frame(Frame {
            payload: catalog.encode().unwrap(),
            ..sample(0, true).to_frame().unwrap()
        });
    }

    /// Publishes a video frame. A key frame begins a group.
    fn video_frame(&mut self, ms: u64, key: bool) {
        if key {
            self.video_track.group(self.next_group, ms * 1_000, 0);
            self.next_group += 1;
        }
        self.video_track.frame(sample(ms, key).to_frame().unwrap());
    }

    /// Publishes an audio frame, in a group with the number of the current video group.
    fn audio_frame(&self, ms: u64) {
        self.audio_frame_in(self.next_group - 1, ms);
    }

    fn audio_frame_in(&self, group: u64, ms: u64) {
        let frame = Sample {
            kind: Kind::Audio,
            config: Some(ASC),
            ..sample(ms, true)
        };
        self.audio_track.group(group, ms * 1_000, 0);
        self.audio_track.frame(frame.to_frame().unwrap());
    }
}

/// AAC, 44.1 kHz, stereo.
const ASC: Bytes = Bytes::from_static(&[0x12, 0x10]);

fn video() -> TrackInfo {
    TrackInfo::Video(VideoTrack {
        name: Kind::Video.track(),
        codec: "avc1.42c00a".to_owned(),
        config: config(),
        width: 64,
        height: 64,
        framerate: None,
        bitrate: None,
        b_frames: false,
    })
}

fn audio() -> TrackInfo {
    TrackInfo::Audio(AudioTrack {
        name: Kind::Audio.track(),
        codec: "mp4a.40.2".to_owned(),
        config: ASC,
        sample_rate: 44_100,
        channels: 2,
        bitrate: None,
    })
}

fn teacher() -> (RoomName, Stream) {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new("math").unwrap(),
    };
    (room, Stream::new("teacher").unwrap())
}

fn id(track: &str, generation: Generation) -> TrackId {
    let (room, stream) = teacher();
    TrackId {
        room,
        stream,
        track: Track::new(track).unwrap(),
        generation,
    }
}

fn config() -> Bytes {
    Bytes::from_static(&[
        1, 0x42, 0xc0, 0x0a, 0xff, 0xe1, 0, 9, 0x67, 0x42, 0xc0, 0x0a, 0xd9, 0x08, 0x8c, 0x8d,
        0x40, 1, 0, 4, 0x68, 0xce, 0x3c, 0x80,
    ])
}

fn sample(ms: u64, key: bool) -> Sample {
    Sample {
        kind: Kind::Video,
        timestamp: ms * 1_000,
        composition: 0,
        key,
        discardable: false,
        repeated: false,
        config: key.then(config),
        group_start: None,
        data: vec![0; 100].into(),
    }
}

/// A viewer over HTTP-FLV.
struct Viewer {
    tcp: TcpStream,
    tags: flv::Reader,
    /// The response's header is complete.
    has_header: bool,
    header: Vec<u8>,
}

impl Viewer {
    async fn open(edge: &Backbone) -> Viewer {
        let mut tcp = TcpStream::connect(edge.addresses.http).await.unwrap();
        // Without chunked encoding, which HTTP 1.0 does not have, the file follows the header.
        let request = b"GET /live/math/teacher.flv HTTP/1.0\r\n\r\n";
        tcp.write_all(request).await.unwrap();
        Viewer {
            tcp,
            tags: flv::Reader::new(),
            has_header: false,
            header: Vec::new(),
        }
    }

    /// The next video frame: its timestamp in ms, and whether it is a key frame.
    async fn video_frame(&mut self) -> (u32, bool) {
        within("a video frame", self.next()).await
    }

    async fn next(&mut self) -> (u32, bool) {
        loop {
            while let Some(tag) = self.tags.next_tag().unwrap() {
                if tag.tag_type == 9 && !flv::is_config(Kind::Video, &tag.body) {
                    return (tag.timestamp, flv::is_key(&tag.body));
                }
            }
            let mut bytes = vec![0; 4_096];
            let read = self.tcp.read(&mut bytes).await.unwrap();
            assert!(read > 0, "the viewer was closed");
            if self.has_header {
                self.tags.push(&bytes[..read]);
                continue;
            }
            self.header.extend_from_slice(&bytes[..read]);
            let end = self.header.windows(4).position(|four| four == b"\r\n\r\n");
            if let Some(end) = end {
                assert!(
                    self.header.starts_with(b"HTTP/1.0 200"),
                    "{:?}",
                    self.header
                );
                self.tags.push(&self.header[end + 4..]);
                self.has_header = true;
            }
        }
    }
}

/// The number of subscribers of a track at this edge.
fn receivers(edge: &Backbone, track: &str) -> u64 {
    let debug = edge.edge.node().debug();
    let tracks = debug["tracks"].as_array().cloned().unwrap_or_default();
    let named = |t: &&serde_json::Value| t["track"].as_str().is_some_and(|t| t.contains(track));
    let found = tracks.iter().find(named);
    found.map_or(0, |track| track["receivers"].as_u64().unwrap_or(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn media_tracks_are_subscribed_before_the_catalog_is_known() {
    let backbone = Backbone::open().await;
    let mut publisher = ManualPublisher::claim(&backbone.edge).await;
    let mut viewer = Viewer::open(&backbone).await;
    eventually("the video's subscription", async || {
        receivers(&backbone, "/video") == 1
    })
    .await;
    publisher.video_catalog();
    publisher.video_frame(1_000, true);
    publisher.video_frame(1_040, false);
    assert_eq!(viewer.video_frame().await, (1_000, true));
    assert_eq!(viewer.video_frame().await, (1_040, false));
    // Tracks that are not in the catalog are unsubscribed.
    eventually("no audio", async || receivers(&backbone, "/audio") == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_generation_replaces_a_silent_one_at_its_first_key_frame_for_good() {
    let backbone = Backbone::open().await;
    let mut lost = ManualPublisher::claim(&backbone.edge).await;
    lost.video_catalog();
    let mut viewer = Viewer::open(&backbone).await;
    lost.video_frame(5_000, true);
    lost.video_frame(5_040, false);
    assert_eq!(viewer.video_frame().await, (5_000, true));
    assert_eq!(viewer.video_frame().await, (5_040, false));
    // Its edge is lost. The publisher reconnects, and its clock restarts.
    let mut next = ManualPublisher::claim(&backbone.edge).await;
    next.video_catalog();
    eventually("the next generation's subscription", async || {
        receivers(&backbone, "/video@0.2") == 1
    })
    .await;
    next.video_frame(0, true);
    next.video_frame(40, false);
    assert_eq!(viewer.video_frame().await, (5_080, true));
    assert_eq!(viewer.video_frame().await, (5_120, false));
    // The lost generation returns too late.
    lost.video_frame(5_160, true);
    lost.video_frame(5_200, false);
    next.video_frame(80, true);
    assert_eq!(viewer.video_frame().await, (5_160, true));
    next.video_frame(120, false);
    assert_eq!(viewer.video_frame().await, (5_200, false));
    next.video_frame(160, false);
    assert_eq!(viewer.video_frame().await, (5_240, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_the_controllers_forget_is_available_while_its_frames_arrive() {
    let backbone = Backbone::open().await;
    let mut publisher = ManualPublisher::claim(&backbone.edge).await;
    publisher.video_catalog();
    publisher.video_frame(0, true);
    let mut first = Viewer::open(&backbone).await;
    first.video_frame().await;
    let generation = publisher.catalog_track.id().generation;
    let publishing = AbortOnDropHandle::new(tokio::spawn(async move {
        let mut ticks = interval(Duration::from_millis(10));
        for second in 1..u64::MAX {
            ticks.tick().await;
            publisher.video_frame(second * 1_000, true);
        }
    }));
    // An edge shows the streams that it holds itself, so this makes it one that only receives the frames.
    let (room, stream) = teacher();
    (backbone.edge.node().release(&room, &stream, generation))
        .await
        .unwrap();
    backbone.controller.fail();
    let mut state = backbone
        .edge
        .streams()
        .rooms
        .get(&teacher().0)
        .unwrap()
        .state();
    let is_forgotten = state.wait_for(|it| it.as_ref().is_some_and(|it| it.streams.is_empty()));
    drop(
        within("the stream is forgotten", is_forgotten)
            .await
            .unwrap(),
    );

    Viewer::open(&backbone).await.video_frame().await;
    // HLS has a subscription of its own.
    assert_eq!(
        get(&backbone, "/hls/math/teacher/index.m3u8").await.status,
        200
    );
    let room = get(&backbone, "/rooms/math").await.json();
    assert_eq!(room["streams"][0]["stream"], "teacher");

    drop(publishing);
    get_until(&backbone, "/rooms/math", |room| {
        room.json()["streams"][0].is_null()
    })
    .await;
    assert_eq!(get(&backbone, "/live/math/teacher.flv").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_starts_with_the_audio_if_no_video_arrives() {
    let backbone = Backbone::open().await;
    let publisher = ManualPublisher::claim(&backbone.edge).await;
    publisher.catalog(0, vec![video(), audio()]);
    let _publishing = AbortOnDropHandle::new(tokio::spawn(async move {
        let mut ticks = interval(Duration::from_millis(100));
        for group in 0..u64::MAX {
            ticks.tick().await;
            publisher.audio_frame_in(group, group * 100);
        }
    }));
    let (_, is_key) = Viewer::open(&backbone).await.video_frame().await;
    assert!(is_key, "a black frame");
}

#[tokio::test(flavor = "multi_thread")]
async fn audio_that_is_added_later_is_in_hls_segments() {
    let backbone = Backbone::open().await;
    let mut publisher = ManualPublisher::claim(&backbone.edge).await;
    publisher.video_catalog();
    let playlist = "/hls/math/teacher/index.m3u8";
    let first = async {
        get_until(&backbone, playlist, |answer| answer.status == 200).await;
    };
    let publishing = async {
        eventually("the video's subscription", async || {
            receivers(&backbone, "/video") == 1
        })
        .await;
        publisher.video_frame(0, true);
        publisher.video_frame(2_000, true);
    };
    tokio::join!(first, publishing);
    publisher.catalog(1, vec![video(), audio()]);
    publisher.audio_frame(3_000);
    eventually("the audio's subscription", async || {
        receivers(&backbone, "/audio") == 1
    })
    .await;
    for second in 2..9 {
        publisher.video_frame(second * 2_000, true);
        publisher.audio_frame(second * 2_000);
    }
    let last = |playlist: &str, start: &str| {
        let line = playlist.lines().rev().find(|line| line.contains(start));
        line.unwrap_or_default().to_owned()
    };
    let listed = get_until(&backbone, playlist, |answer| {
        answer.text().contains("-7.m4s\n")
    })
    .await;
    let map = last(listed.text(), "#EXT-X-MAP");
    let init = map.split('"').nth(1).expect("a name");
    let init = get(&backbone, &format!("/hls/math/teacher/{init}")).await;
    let tracks = init.body.windows(4).filter(|four| four == b"trak").count();
    assert_eq!(tracks, 2);
}
