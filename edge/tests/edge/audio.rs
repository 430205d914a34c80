//! Viewers that do not take the audio that the publisher sends: it is converted for them.

use std::{path::Path, time::Duration};

use longspan_access::auth::Verb;
use longspan_edge::Limits;
use longspan_media::{
    AudioCodec, Codec, Content, Kind, Packet, Sample,
    flv::{Demuxer, Loop},
};
use longspan_proto::{
    ids::{Generation, Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::Start,
};
use longspan_relay::{forward::LocalEvent, node::Subscription};
use longspan_rooms::{Permit, Protocol};
use longspan_streams::publish::{Options, Publisher};
use longspan_tests::{TIMEOUT, eventually, within};
use opus::{Application, Channels, Decoder as OpusDecoder, Encoder as OpusEncoder};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::{
    backbone::Backbone,
    client::{LESSON, get, get_once_there, publish, run, spawn},
    webrtc::offer,
};

/// The type of FLV tags with video.
const VIDEO: u8 = 9;

fn room() -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new("math").unwrap(),
    }
}

fn stream() -> Stream {
    Stream::new("teacher").unwrap()
}

/// The next sample of a track, with the number of its group.
async fn next_sample(track: &mut Subscription) -> Option<(u64, Sample)> {
    loop {
        match within("an event", track.next()).await? {
            LocalEvent::Frame { group, frame, .. } => {
                return Some((group, Sample::from_frame(Kind::Audio, &frame).unwrap()));
            }
            LocalEvent::End { .. } => return None,
            _ => {}
        }
    }
}

/// A track of the first generation and its first sample, once it is published.
async fn subscribe(edge: &Backbone, name: &str) -> (Subscription, (u64, Sample)) {
    let node = edge.edge.node();
    let id = TrackId {
        room: room(),
        stream: stream(),
        track: Track::new(name).unwrap(),
        generation: Generation::new(0, 1),
    };
    eventually("a sample", async || {
        let mut track =
            node.subscribe(id.clone(), node.id().clone(), Start::Latest, Duration::ZERO);
        let first = next_sample(&mut track).await?;
        Some((track, first))
    })
    .await
}

/// The pitch of a tone in Hz, by how often it crosses zero.
fn pitch(audio: &[f32]) -> usize {
    let crosses = |pair: &&[f32]| pair[0] < 0.0 && pair[1] >= 0.0;
    audio.windows(2).filter(crosses).count() * 48_000 / audio.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn browsers_hear_encoders_that_send_aac() {
    let edge = Backbone::open().await;
    let url = edge.rtmp("math/teacher");
    let tone = "sine=frequency=440:sample_rate=44100";
    let _encoder = spawn(&[
        "-re", "-f", "lavfi", "-i", tone, "-c:a", "aac", "-f", "flv", &url,
    ]);
    let (mut aac, first) = subscribe(&edge, "audio").await;
    let (mut opus, mut next) = subscribe(&edge, "opus").await;
    let mut decoder = OpusDecoder::new(48_000, Channels::Mono).unwrap();
    let mut buffer = vec![0.0; 960];
    let (mut heard, mut groups) = (Vec::new(), Vec::new());
    while heard.len() < 3 * 48_000 {
        let (group, sample) = next;
        if groups.last().is_none_or(|(last, _)| *last != group) {
            groups.push((group, sample.timestamp));
        }
        let frames = decoder.decode_float(&sample.data, &mut buffer, false);
        heard.extend_from_slice(&buffer[..frames.unwrap()]);
        next = next_sample(&mut opus).await.expect("the stream goes on");
    }
    let pitch = pitch(&heard[48_000..]);
    assert!((437..=443).contains(&pitch), "{pitch} Hz");
    // The groups are those of the source.
    let mut source = vec![(first.0, first.1.timestamp)];
    while source.last().unwrap().0 < groups.last().unwrap().0 {
        let (group, sample) = next_sample(&mut aac).await.expect("the stream goes on");
        if source.last().unwrap().0 != group {
            source.push((group, sample.timestamp));
        }
    }
    for (group, begin) in &groups[1..] {
        let (_, expected) = source.iter().find(|(number, _)| number == group).unwrap();
        assert!(begin.abs_diff(*expected) <= 20_000, "{groups:?} {source:?}");
    }
}

/// Publishes the frames of the sample lesson, and a tone of 440 Hz in Opus.
pub async fn publish_opus(mut publisher: Publisher) {
    let mut tags = Loop::new(&std::fs::read(LESSON).unwrap(), None).unwrap();
    let mut encoder = OpusEncoder::new(48_000, Channels::Mono, Application::Audio).unwrap();
    let started = Instant::now();
    let mut demuxer = Demuxer::default();
    let mut packets = 0;
    loop {
        let (due, tag) = tags.next_tag();
        tokio::select! {
            () = sleep_until(started + due) => {}
            end = publisher.ended() => panic!("{end}"),
        }
        publisher.received(tag.body.len());
        while Duration::from_millis(20 * packets) <= due {
            let tone = |n: u64| (n as f32 * 440.0 * std::f32::consts::TAU / 48_000.0).sin() / 2.0;
            let frame: Vec<f32> = (packets * 960..(packets + 1) * 960).map(tone).collect();
            let packet = encoder.encode_vec_float(&frame, 1_500).unwrap();
            let packet = Packet {
                track: 0,
                timestamp: packets as i64 * 20_000,
                codec: Codec::Audio(AudioCodec::Opus),
                content: Content::Media {
                    key: true,
                    composition: 0,
                    data: packet.into(),
                },
            };
            publisher.write(packet).unwrap();
            packets += 1;
        }
        if tag.tag_type == VIDEO {
            for packet in demuxer.demux(Kind::Video, tag.timestamp, tag.body).unwrap() {
                publisher.write(packet).unwrap();
            }
        }
    }
}

/// Publishes a stream in the room `math` as a browser does, until dropped.
async fn browser(edge: &Backbone, stream: &str) -> AbortOnDropHandle<()> {
    let stream = Stream::new(stream).unwrap();
    let permit = Permit::internal(Protocol::http("whip"), Verb::Publish, room(), stream, "");
    let publisher = edge
        .edge
        .streams()
        .publish(permit, Options::default())
        .await;
    AbortOnDropHandle::new(tokio::spawn(publish_opus(publisher.unwrap())))
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_the_transcoding_limit_players_are_told_why_or_take_opus() {
    let mut limits = Limits::default();
    limits.streams.transcodes = 1;
    let edge = Backbone::with(true, limits).await;
    let first = browser(&edge, "ben").await;
    let _second = browser(&edge, "teacher").await;
    let _encoder = publish(&edge.rtmp("math/anna"));
    get_once_there(&edge, "/hls/math/ben/index.m3u8").await;
    for path in [
        "/live/math/teacher.flv",
        "/live/math/teacher.mp4",
        "/hls/math/teacher/index.m3u8",
    ] {
        let refused = get(&edge, path).await;
        let error = refused.json();
        assert_eq!(
            (refused.status, &error["error"]),
            (503, &json!("too_many_transcodes")),
            "{path}"
        );
        assert!(
            error["message"]
                .as_str()
                .unwrap()
                .contains("limits.transcodes")
        );
    }
    let (_, _, complaints) = run(&["-i", &edge.rtmp("math/teacher"), "-f", "null", "-"]).await;
    assert!(complaints.contains("limits.transcodes"), "{complaints}");

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("opus");
    listen(&edge.http("/live/math/teacher.mp4?audio=opus"), &file).await;
    let pitches = pitches(&file);
    assert!(
        pitches
            .iter()
            .filter(|hertz| (430..450).contains(*hertz))
            .count()
            >= 12,
        "{pitches:?}"
    );
    // A stream in AAC stays as it is.
    listen(&edge.http("/live/math/anna.mp4?audio=opus"), &file).await;
    assert_eq!(
        get(&edge, "/live/math/teacher.flv?audio=opus").await.status,
        400
    );

    drop(first);
    get_once_there(&edge, "/hls/math/teacher/index.m3u8").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_the_transcoding_limit_webrtc_viewers_are_told_why() {
    let mut limits = Limits::default();
    limits.streams.transcodes = 0;
    let edge = Backbone::with(true, limits).await;
    let _encoder = spawn(&[
        "-re",
        "-f",
        "lavfi",
        "-i",
        "sine",
        "-c:a",
        "aac",
        "-f",
        "flv",
        &edge.rtmp("math/anna"),
    ]);
    get_once_there(&edge, "/hls/math/anna/index.m3u8").await;
    let refused = offer(&edge).await;
    assert_eq!(
        (refused.status, &refused.json()["error"]),
        (503, &json!("too_many_transcodes"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn players_hear_browsers_that_send_opus() {
    let edge = Backbone::open().await;
    let _publisher = browser(&edge, "teacher").await;
    let folder = tempfile::tempdir().unwrap();
    for (n, url) in [
        edge.http("/live/math/teacher.flv"),
        edge.rtmp("math/teacher"),
        edge.http("/hls/math/teacher/index.m3u8"),
    ]
    .iter()
    .enumerate()
    {
        let file = folder.path().join(n.to_string());
        // Audio that a busy machine converts too late is replaced by silence, as it should be.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            listen(url, &file).await;
            let pitches = pitches(&file);
            // The first viewer may come before the first audio.
            if pitches.len() > 12 && pitches[8..].iter().all(|hertz| (430..450).contains(hertz)) {
                break;
            }
            assert!(Instant::now() < deadline, "{url}: {pitches:?}");
        }
    }
}

/// Of each quarter of a second in a file.
fn pitches(file: &Path) -> Vec<usize> {
    let heard: Vec<f32> = std::fs::read(file)
        .unwrap()
        .as_chunks()
        .0
        .iter()
        .map(|sample| f32::from_le_bytes(*sample))
        .collect();
    heard
        .as_chunks::<12_000>()
        .0
        .iter()
        .map(|it| pitch(it))
        .collect()
}

/// Writes four seconds of a stream's audio to a file.
async fn listen(url: &str, file: &Path) {
    let file = file.to_str().unwrap();
    let format = ["-ac", "1", "-ar", "48000", "-f", "f32le", "-y", file];
    // The segments that a first request finds are older than its audio.
    let newest: &[_] = match url.ends_with(".m3u8") {
        true => &["-live_start_index", "-1"],
        false => &[],
    };
    let input = ["-i", url, "-map", "0:a", "-t", "4"];
    let (played, _, complaints) = run(&[newest, &input, &format].concat()).await;
    assert!(played, "{url}: {complaints}");
}
