//! Recordings with VP8, Opus and further audio tracks, and their conversion.

use std::time::Duration;

use longspan_media::{Catalog, OpusTrack, TrackInfo, converted, fmp4};

use super::*;
use crate::{
    compatible::Compatible,
    open::{Content, Open},
};

/// Half a second of a stream.
#[derive(Clone, Copy)]
enum Video {
    Missing,
    Black(VideoCodec),
    /// A frame in VP8 of this width and this many bytes.
    Vp8(u16, usize),
}

const GROUP: u64 = 500_000;

fn frame(video: Video, timestamp: u64) -> Option<Sample> {
    match video {
        Video::Missing => None,
        Video::Black(codec) => Some(black_frame(codec, timestamp)),
        Video::Vp8(width, bytes) => {
            let black = black_frame(VideoCodec::Vp8, timestamp);
            let mut data = black.data.to_vec();
            data[6..8].copy_from_slice(&width.to_le_bytes());
            data.resize(bytes, 0);
            Some(Sample {
                config: Some(Bytes::copy_from_slice(&data[3..10])),
                data: data.into(),
                ..black
            })
        }
    }
}

/// The segments of a stream with Opus.
fn entries(name: &str, groups: &[Video]) -> Vec<(Entry, Bytes)> {
    let catalog = Catalog {
        tracks: vec![TrackInfo::Audio(converted::aac_track())],
        opus: Some(OpusTrack { published: true }),
        ..Catalog::default()
    };
    let mut cutter = media::Cutter::new(Arc::new(catalog), 0);
    for (group, video) in (0..).zip(groups) {
        let timestamp = (group + 2) * GROUP;
        let start = GroupStart {
            group,
            first_index: 0,
            timestamp,
            origin_time: STARTED_MS * 1_000 + group * GROUP,
        };
        let audio = Vec::from_iter(Silence::opus().between(timestamp, timestamp + GROUP));
        let video = Vec::from_iter(frame(*video, timestamp));
        for (kind, samples) in Kind::ALL.into_iter().zip([video, audio]) {
            let mut push = |event| cutter.push(Time::ZERO, kind, event);
            if !samples.is_empty() {
                push(TrackEvent::Group(start));
                for (index, sample) in (0..).zip(samples) {
                    push(TrackEvent::Sample {
                        group,
                        index,
                        sample,
                    });
                }
                push(TrackEvent::End { group });
            }
        }
    }
    let name = name.parse().unwrap();
    let entry = |cut: media::Segment| (Entry::segment("a", &name, Generation(1), &cut), cut.data);
    cutter.finish(None).map(entry).collect()
}

fn finished() -> StoredRecording {
    StoredRecording {
        room: "math".into(),
        recorders: vec!["a".into()],
        finished: 1,
        ..packed()
    }
}

async fn store(directory: &TempDir, entries: Vec<(Entry, Bytes)>) -> Arc<Open> {
    let archive = archive(directory.path(), finished());
    upload(&archive, "a", entries.into_iter()).await;
    finish(&archive).await;
    Open::new(archive)
}

async fn get(open: &Open, path: &str) -> Result<Bytes, ReplayError> {
    match open.get(&format!("streams/{path}")).await? {
        Content::Whole(bytes) => Ok(bytes),
        _ => panic!("{path} is streamed"),
    }
}

async fn bytes_of(download: Download) -> Vec<u8> {
    let size = download.size();
    let file: Vec<Bytes> = (Arc::new(download).read(0..size).try_collect().await).unwrap();
    assert_eq!(file.concat().len() as u64, size);
    file.concat()
}

/// The 16-bit numbers at this distance from each box with this name.
fn fields(file: &[u8], name: &[u8; 4], distance: usize) -> Vec<u16> {
    let boxes = (0..file.len()).filter(|at| file[*at..].starts_with(name));
    let field = |at: usize| u16::from_be_bytes([file[at + distance], file[at + distance + 1]]);
    boxes.map(field).collect()
}

#[tokio::test]
async fn a_download_has_the_size_of_most_of_its_video_and_begins_with_no_black() {
    use Video::*;
    let (wide, narrow) = (Vp8(960, 900), Vp8(600, 500));
    for (groups, widths) in [
        (&[wide, narrow, wide][..], &[960, 600, 960][..]),
        (&[narrow, wide], &[600, 960]),
        (&[Missing, Black(VideoCodec::H264), wide], &[960]),
    ] {
        let directory = TempDir::new().unwrap();
        let open = store(&directory, entries("teacher", groups)).await;
        let download = Download::new(open.archive.clone(), "teacher", 0..u64::MAX).await;
        let file = bytes_of(download.unwrap()).await;
        assert_eq!(fields(&file, b"vp08", 28), widths);
        assert_eq!(fields(&file, b"tkhd", 80), [960, 0]);
        assert_eq!(fields(&file, b"avcC", 0), [0; 0]);
    }
}

#[tokio::test]
async fn opus_is_converted_once_and_again_if_the_result_is_damaged() {
    let directory = TempDir::new().unwrap();
    let groups = [Video::Black(VideoCodec::H264); 3];
    let open = store(&directory, entries("teacher", &groups)).await;
    let manifest: Manifest = serde_json::from_slice(&open.public_manifest()).unwrap();
    let conversion = manifest.streams[0].compatible.clone().unwrap();
    assert_eq!(conversion.playlist, "streams/teacher/compatible.m3u8");
    assert_eq!((manifest.format, conversion.problem), (2, None));
    let published = get(&open, "teacher/index.m3u8").await.unwrap();
    let playlist = get(&open, "teacher/compatible.m3u8").await.unwrap();
    let playlist = std::str::from_utf8(&playlist).unwrap();
    assert_eq!(playlist.replace("compatible-", ""), published);

    let init = playlist.split('"').nth(1).unwrap();
    let init = get(&open, &format!("teacher/{init}")).await.unwrap();
    assert_eq!(fields(&init, b"mp4a", 20), [2]);
    let (mut audio_end, mut segments) = (None, Vec::new());
    for name in playlist.lines().filter(|line| !line.starts_with('#')) {
        let path = format!("teacher/{name}");
        let segment = get(&open, &path).await.unwrap();
        let source = get(&open, &path.replace("compatible-", "")).await.unwrap();
        let video = |segment| fmp4::samples(segment, Kind::Video);
        assert_eq!(video(&segment), video(&source));
        let (audio, end) = fmp4::samples(&segment, Kind::Audio).unwrap().unwrap();
        assert!(
            audio_end
                .replace(end)
                .is_none_or(|it| it == audio[0].timestamp)
        );
        segments.push(segment);
    }

    let storage = &open.archive.storage;
    let mut stored = storage.list("streams/teacher/converted-1").await.unwrap();
    stored.sort();
    assert_eq!(stored.len(), 3);
    let intact = storage.get(&stored[0]).await.unwrap();
    let truncated = intact.slice(..intact.len() - 1);
    storage.put(&stored[0], truncated).await.unwrap();
    let other = Arc::new(archive(directory.path(), finished()));
    other.load_finished().await.unwrap();
    let compatible = Compatible::new(other.clone(), Arc::default(), false);
    let download = |patience| {
        let wanted = ("teacher", 0..u64::MAX);
        Download::converted(other.clone(), compatible.clone(), wanted, patience)
    };
    let hurried = download(Duration::ZERO).await;
    assert_eq!(hurried.err(), Some(ReplayError::Converting(33)));
    let file = bytes_of(download(Duration::MAX).await.unwrap()).await;
    assert!(file.ends_with(&segments.concat()));
    assert_eq!(storage.get(&stored[0]).await.unwrap(), intact);
}

#[tokio::test]
async fn a_conversion_leaves_nothing_of_a_deleted_stream() {
    let directory = TempDir::new().unwrap();
    let open = store(&directory, entries("teacher", &[Video::Missing])).await;
    let storage = &open.archive.storage;
    let listed = storage.list("streams").await.unwrap();
    storage.delete(listed).await.unwrap();
    get(&open, "teacher/compatible-1-0-0.m4s").await.unwrap();
    assert_eq!(storage.list("streams").await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn vp8_and_further_audio_tracks_are_stored_and_play_without_ffmpeg_but_for_the_video() {
    let directory = TempDir::new().unwrap();
    let mut all = entries("teacher", &[Video::Black(VideoCodec::Vp8); 4]);
    for stream in ["teacher", "anna~g1"] {
        let name = index::track_name(&stream.parse().unwrap(), &"audio-1".parse().unwrap());
        all.extend(entries(&name.unwrap(), &[Video::Missing; 2]));
    }
    assert_eq!(
        longspan_rooms::groups::group_of("@audio-1@anna~g1"),
        Some(1)
    );
    all.extend(entries("anna~g1", &[Video::Missing]));
    let line = json!({"t": "ev", "seq": 1, "from": "li", "at": STARTED_MS, "class": "log", "topic": "chat", "body": "Good morning"});
    let data = Bytes::from(format!("{line}\n"));
    let messages = index::Messages {
        seqs: Some((1, 1)),
        path: "copies/a/messages/1.jsonl".into(),
        bytes: data.len() as u64,
        ..index::Messages::mark("a", STARTED_MS)
    };
    all.push((Entry::Messages(messages), data));
    for at_ms in [STARTED_MS, finished().ended_ms] {
        all.push((
            Entry::Messages(index::Messages::mark("a", at_ms)),
            Bytes::new(),
        ));
    }
    let open = store(&directory, all).await;

    let manifest: Manifest = serde_json::from_slice(&open.public_manifest()).unwrap();
    assert_eq!((manifest.format, manifest.is_complete), (3, true));
    let [teacher] = &manifest.streams[..] else {
        panic!("{:?}", manifest.streams);
    };
    assert_eq!(teacher.parts[0].codecs, "vp08.00.10.08,opus");
    let track = &teacher.audio_tracks["audio-1"];
    assert_eq!(track.playlist, "streams/@audio-1@teacher/index.m3u8");
    assert_eq!((track.duration_ms, track.has_video), (1_000, false));
    let problem = teacher.compatible.clone().unwrap().problem.unwrap();
    assert!(problem.contains("VP8"), "{problem}");
    let refused = open.converted_download("teacher", 0..u64::MAX).await;
    assert_eq!(refused.err(), Some(ReplayError::NotConvertible(problem)));
    for (name, segment, codec) in [
        ("published", "1-3-0.m4s", b"vp08"),
        ("index", "compatible-black-1-3-0.m4s", b"avcC"),
        ("compatible", "compatible-black-1-3-0.m4s", b"avcC"),
    ] {
        let playlist = get(&open, &format!("teacher/{name}.m3u8")).await.unwrap();
        let playlist = std::str::from_utf8(&playlist).unwrap();
        assert_eq!(playlist.lines().nth_back(1), Some(segment));
        let init = playlist.split('"').nth(1).unwrap();
        let init = get(&open, &format!("teacher/{init}")).await.unwrap();
        assert_eq!(fields(&init, codec, 0).len(), 1);
        let segment = get(&open, &format!("teacher/{segment}")).await.unwrap();
        let (audio, _) = fmp4::samples(&segment, Kind::Audio).unwrap().unwrap();
        assert!(audio.len() > 20);
    }
}
