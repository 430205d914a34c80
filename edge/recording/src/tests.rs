//! Two recorders' copies in a directory.

use std::{fs, path::Path, sync::Arc};

use bytes::Bytes;
use futures_util::TryStreamExt;
use longspan_media::{
    GroupStart, Kind, Sample, Silence, TrackEvent, VideoCodec, aac, black_frame, recording as media,
};
use longspan_proto::{
    control::{
        Publication, RecordingSummary, StoredRecording, StoredRecordings, store_query::Request,
    },
    ids::Generation,
    time::Time,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    archive::Archive,
    cache::Cache,
    directory::Directory,
    download::Download,
    finish,
    index::{self, Entry, Index, Position},
    manifest::Manifest,
    pages,
    replay_error::ReplayError,
    spool::Spools,
    storage::{Storage, Stores},
    survey, transfer,
    upload::Uploader,
};

mod board;
mod codecs;
mod erasure;
mod fixtures;

pub const STARTED_MS: u64 = 1_800_000_000_000;

pub fn archive(directory: &Path, recording: StoredRecording) -> Archive {
    Archive::new(
        recording.clone(),
        root(directory).of(&recording),
        Cache::new(1 << 20),
    )
}

fn root(directory: &Path) -> Storage {
    let stores = Stores::new(Some(Directory::new(directory.into(), None)));
    stores.root(None).unwrap()
}

/// Finishes it and deletes the duplicates.
async fn finish(archive: &Archive) -> RecordingSummary {
    let (summary, duplicates) = finish::finish(archive, false).await.unwrap();
    archive.storage.delete(duplicates).await.unwrap();
    summary
}

fn packed() -> StoredRecording {
    StoredRecording {
        is_packed: true,
        ..recording()
    }
}

fn recording() -> StoredRecording {
    StoredRecording {
        id: "rec-1".into(),
        tenant: "school".into(),
        // Not a step up in the path.
        room: "..".into(),
        started_ms: STARTED_MS,
        ended_ms: STARTED_MS + 10_000,
        recorders: vec!["a".into(), "b".into()],
        ..StoredRecording::default()
    }
}

/// Two seconds with this many of its 50 frames.
fn segment(edge: &str, group: u64, frames: u32) -> (Entry, Bytes) {
    let format = json!({"codec": "avc1", "video": "", "audio": ""});
    let cut = media::Segment {
        group,
        piece: 0,
        at: STARTED_MS * 1_000 + group * 2_000_000,
        duration: 2_000_000,
        frames: [frames, 0],
        lost_after: (frames < 50).then_some(u64::from(frames) * 40_000),
        continues: false,
        format: serde_json::from_value(format).unwrap(),
        data: format!("{frames} frames of group {group}").into(),
        header: 2,
    };
    (
        Entry::segment(edge, &"teacher".parse().unwrap(), Generation(1), &cut),
        cut.data,
    )
}

/// Stores each in a batch of its own, in the recording's format.
async fn record(archive: &Archive, edge: &str, segments: &[(u64, u32)]) {
    let segments = segments
        .iter()
        .map(|(group, frames)| segment(edge, *group, *frames));
    if archive.recording.is_packed {
        return upload(archive, edge, segments).await;
    }
    for (entry, object) in segments {
        let file = format!("copies/{edge}/index/{}.jsonl", index::sha256(&entry.line()));
        archive.storage.put(entry.path(), object).await.unwrap();
        archive
            .storage
            .put(&file, index::file(entry.line()))
            .await
            .unwrap();
    }
}

async fn upload(archive: &Archive, edge: &str, segments: impl Iterator<Item = (Entry, Bytes)>) {
    let folder = TempDir::new().unwrap();
    let spools = Spools::open(folder.path().into(), 1 << 20).unwrap();
    let spool = spools.spool("rec-1");
    let mut uploader = Uploader::new(spool.clone(), edge);
    for (entry, object) in segments {
        spool.push(entry, object).await.unwrap();
        uploader.upload(&archive.storage, true).await.unwrap();
    }
    assert!(!uploader.upload(&archive.storage, true).await.unwrap());
    assert_eq!(spools.used(), 0);
}

fn gaps(manifest: &Manifest) -> Vec<(u64, u64, &str)> {
    let gaps = manifest.gaps.iter();
    gaps.map(|it| {
        (
            it.start_ms - STARTED_MS,
            it.end_ms - STARTED_MS,
            &*it.reason,
        )
    })
    .collect()
}

#[tokio::test]
async fn each_segment_comes_from_its_best_intact_copy_and_the_others_are_pruned() {
    let directory = TempDir::new().unwrap();
    let archive = archive(directory.path(), recording());
    record(
        &archive,
        "a",
        &[(0, 50), (1, 20), (2, 50), (5, 50), (6, 50)],
    )
    .await;
    record(
        &archive,
        "b",
        &[(0, 50), (1, 50), (2, 50), (3, 25), (6, 50)],
    )
    .await;
    let path = |edge, group| segment(edge, group, 50).0.path().to_owned();
    archive
        .storage
        .put(&path("a", 2), "50 frames of")
        .await
        .unwrap();
    archive.storage.delete(vec![path("a", 5)]).await.unwrap();

    assert_eq!(finish(&archive).await.gaps, 2);
    let expected = [(7_001, 10_000, "lost"), (10_000, 12_000, "damaged")];
    assert_eq!(gaps(&archive.manifest()), expected);

    let mut left = archive.storage.list("copies").await.unwrap();
    left.retain(|it| it.ends_with(".m4s"));
    left.sort_by_key(|it| it.rsplit('/').next().map(str::to_owned));
    let partial = segment("b", 3, 25).0.path().to_owned();
    assert_eq!(
        left,
        [
            path("a", 0),
            path("b", 1),
            path("b", 2),
            partial,
            path("a", 6)
        ]
    );
    let root = directory.path().join("school/=../rec-1");
    let playlist = fs::read_to_string(root.join("streams/teacher/index.m3u8")).unwrap();
    let listed = playlist.lines().filter_map(|it| it.strip_prefix("../../"));
    assert_eq!(Vec::from_iter(listed), left);
    assert_eq!(playlist.matches("#EXT-X-DISCONTINUITY\n").count(), 1);

    // A recorder that returns late fills the hole.
    record(&archive, "a", &[(3, 50), (4, 50)]).await;
    let again = self::archive(directory.path(), recording());
    finish(&again).await;
    assert_eq!(gaps(&again.manifest()), expected[1..]);
}

#[tokio::test]
async fn what_a_late_recorder_has_stored_of_the_next_class_becomes_another_recording() {
    for (groups, expected) in [(5, 0), (9, 1)] {
        let directory = TempDir::new().unwrap();
        let recording = StoredRecording {
            class_ended_ms: STARTED_MS + 3_000,
            ..packed()
        };
        let first = archive(directory.path(), recording.clone());
        let segments = (0..groups).map(|group| {
            let (mut entry, data) = segment("b", group, 50);
            if let (Entry::Segment(later), 3..) = (&mut entry, group) {
                later.position.0 = Generation(2);
            }
            (entry, data)
        });
        upload(&first, "b", segments).await;
        let sequels = finish(&first).await.sequels;
        assert_eq!(sequels.len(), expected);
        // A stream that began before the end stays whole.
        assert_eq!(first.manifest().streams[0].duration_ms, 6_000);
        let mut packs = first.storage.list("copies/b").await.unwrap();
        packs.retain(|it| it.ends_with(".m4s"));
        assert_eq!(packs.len(), 3);

        let again = archive(directory.path(), recording);
        assert_eq!(finish(&again).await.sequels, sequels);
        assert_eq!(again.manifest().streams, first.manifest().streams);
        for sequel in sequels {
            let next = StoredRecording {
                id: sequel.id,
                started_ms: sequel.started_ms,
                ended_ms: sequel.ended_ms,
                finished: 1,
                ..packed()
            };
            let next = archive(directory.path(), next);
            assert_eq!(finish(&next).await.gaps, 0);
            for group in 3..groups {
                let position = Position(Generation(2), group, 0);
                let (_, data) = next.segment("teacher", position).await.unwrap().unwrap();
                assert_eq!(data, segment("b", group, 50).1);
            }
            assert_eq!(next.manifest().streams[0].duration_ms, 12_000);
        }
    }
}

#[tokio::test]
async fn packs_are_pruned_whole_and_play_by_byte_ranges() {
    let directory = TempDir::new().unwrap();
    let archive = archive(directory.path(), packed());
    // More than one summary takes.
    let all = Vec::from_iter((0..40).map(|group| (group, 50)));
    record(&archive, "a", &[&all[..3], &all[4..]].concat()).await;
    record(&archive, "b", &all).await;
    let summary = finish(&archive).await;
    assert_eq!((summary.streams, summary.gaps), (1, 0));
    let mut left = archive.storage.list("copies/b").await.unwrap();
    left.sort();
    assert_eq!(
        left,
        ["0-3.m4s", "0.index", "1.index"].map(|it| format!("copies/b/packs/{it}"))
    );

    let folder = directory.path().join("school/=../rec-1/streams/teacher");
    let playlist = fs::read_to_string(folder.join("index.m3u8")).unwrap();
    let played = playlist.split("#EXT-X-BYTERANGE:").skip(1).map(|rest| {
        let mut words = rest.split(['@', '\n']);
        let [length, offset] = [(); 2].map(|()| words.next().unwrap().parse::<usize>().unwrap());
        fs::read(folder.join(words.next().unwrap())).unwrap()[offset..offset + length].to_vec()
    });
    assert!(played.eq((0..40).map(|group| segment("a", group, 50).1)));
}

#[tokio::test]
async fn a_recorder_replays_its_spool_and_follows_it_into_the_store() {
    let (directory, folder) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let archive = archive(directory.path(), packed());
    let spool = Spools::open(folder.path().into(), 1 << 20)
        .unwrap()
        .spool("rec-1");
    for group in 0..2 {
        let (entry, data) = segment("a", group, 50);
        spool.push(entry, data).await.unwrap();
    }
    archive.follow_spool("a", spool.clone()).await;
    archive.load_spool().await.unwrap();
    let read = async |group| {
        let found = archive
            .segment("teacher", Position(Generation(1), group, 0))
            .await;
        let (copy, data) = found.unwrap().unwrap();
        assert_eq!(data, segment("a", group, 50).1);
        copy.pack.is_some()
    };
    assert!(!read(0).await);
    let mut uploader = Uploader::new(spool, "a");
    uploader.upload(&archive.storage, true).await.unwrap();
    assert!(read(1).await);
    // The cache has them now.
    fs::remove_dir_all(directory.path().join("school")).unwrap();
    assert!(read(0).await && read(1).await);
    assert!(
        !archive
            .is_damaged
            .load(std::sync::atomic::Ordering::Relaxed)
    );
}

#[test]
fn a_manifest_without_gaps_is_not_complete_if_the_controller_doubts_it() {
    for is_in_doubt in [false, true] {
        let recording = StoredRecording {
            finished: 1,
            is_in_doubt,
            ..recording()
        };
        let manifest = Manifest::new(&recording, &Index::default());
        assert_eq!(manifest.gaps, []);
        assert_eq!(manifest.is_complete, !is_in_doubt);
    }
}

#[test]
fn video_is_not_missing_before_its_first_frame() {
    for (audio_groups, expected) in [(2, &[][..]), (1, &[(2_000, 4_000, "lost")])] {
        let mut index = Index::default();
        for (group, frames) in [(0, 0), (1, 0), (2, 50)] {
            index.add(segment("a", group, frames).0);
        }
        index.add_publication(Publication {
            stream: "teacher".into(),
            generation: 1,
            start_ms: STARTED_MS,
            end_ms: STARTED_MS + 6_000,
            audio_groups,
            ..Publication::default()
        });
        assert_eq!(gaps(&Manifest::new(&recording(), &index)), expected);
    }
}

#[test]
fn a_claim_alone_shows_what_is_missing_beyond_a_few_seconds() {
    let mut index = Index::default();
    (3..5).for_each(|group| index.add(segment("a", group, 50).0));
    let gaps_with = |claims: &[(&str, u64, u64)]| {
        let mut index = index.clone();
        for (stream, start_ms, end_ms) in claims {
            index.add_publication(Publication {
                stream: stream.to_string(),
                generation: 1,
                start_ms: STARTED_MS + start_ms,
                end_ms: STARTED_MS + end_ms,
                ..Publication::default()
            });
        }
        let ended_ms = STARTED_MS + 30_000;
        let manifest = Manifest::new(
            &StoredRecording {
                ended_ms,
                ..recording()
            },
            &index,
        );
        Vec::from_iter(
            gaps(&manifest)
                .into_iter()
                .map(|(start, end, _)| (start, end)),
        )
    };
    assert_eq!(gaps_with(&[("teacher", 0, 12_000)]), [(0, 6_000)]);
    assert_eq!(gaps_with(&[("teacher", 6_000, 40_000)]), [(10_000, 30_000)]);
    assert_eq!(
        gaps_with(&[("anna", 0, 2_000), ("ben", 1_000, 9_000)]),
        [(1_000, 9_001)]
    );
}

#[tokio::test]
async fn a_recording_is_copied_found_by_a_scan_and_deleted() {
    let (from, to) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let source = archive(from.path(), packed());
    record(&source, "a", &[(0, 50), (1, 50)]).await;
    finish(&source).await;
    let copy = archive(to.path(), packed());
    assert!(
        transfer::is_same_place(&source.storage, &source.storage)
            .await
            .unwrap()
    );
    assert!(
        !transfer::is_same_place(&source.storage, &copy.storage)
            .await
            .unwrap()
    );
    transfer::copy(&source, &copy.storage).await.unwrap();
    transfer::delete(&archive(from.path(), packed()))
        .await
        .unwrap();
    assert_eq!(fs::read_dir(from.path()).unwrap().count(), 1);
    assert_eq!(finish(&copy).await.gaps, 0);

    // Names sort differently with the slash after them.
    let mut expected = vec!["school/../rec-1".to_owned()];
    for name in (0..150).map(|n| format!("{}/room-{}/rec-{n}", ["a", "a-b", "z"][n % 3], n % 70)) {
        fs::create_dir_all(to.path().join(&name)).unwrap();
        expected.push(name);
    }
    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let reply = survey::answer(&root(to.path()), Request::ListAfter(after))
            .await
            .unwrap();
        found.extend(
            reply
                .recordings
                .iter()
                .map(|it| format!("{}/{}/{}", it.tenant, it.room, it.id)),
        );
        after = reply.next;
        if after.is_empty() {
            break;
        }
    }
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn an_unfinished_recording_of_format_1_gets_the_rest_of_its_spool_in_packs() {
    let directory = TempDir::new().unwrap();
    let archive = archive(directory.path(), recording());
    record(&archive, "a", &[(0, 50), (1, 50)]).await;
    let message = |seq: u64| {
        let at_ms = STARTED_MS + seq;
        let line = json!({"t": "ev", "seq": seq, "from": "li", "at": at_ms, "class": "log", "topic": "chat", "body": "hello"});
        let data = Bytes::from(format!("{line}\n"));
        let entry = index::Messages {
            from_ms: at_ms,
            to_ms: at_ms,
            seqs: Some((seq, seq)),
            path: format!("copies/a/messages/{seq}.jsonl"),
            bytes: data.len() as u64,
            ..Default::default()
        };
        (Entry::Messages(entry), data)
    };
    let folder = TempDir::new().unwrap();
    let spool = Spools::open(folder.path().into(), 1 << 20)
        .unwrap()
        .spool("rec-1");
    for (entry, data) in [segment("a", 2, 50), message(1), message(2)] {
        spool.push(entry, data).await.unwrap();
    }
    let mut uploader = Uploader::new(spool, "a");
    uploader.upload(&archive.storage, true).await.unwrap();

    let scan = survey::answer(
        &root(directory.path()),
        Request::Describe(StoredRecordings {
            recordings: vec![recording()],
        }),
    )
    .await;
    assert!(!scan.unwrap().recordings[0].is_packed);
    assert_eq!(finish(&archive).await.gaps, 0);
    for group in 0..3 {
        let found = archive
            .segment("teacher", Position(Generation(1), group, 0))
            .await;
        assert_eq!(found.unwrap().unwrap().1, segment("a", group, 50).1);
    }
    let chat = pages::chat(&archive.page(0).await.unwrap());
    assert_eq!(chat.matches("hello").count(), 2);
}

#[tokio::test]
async fn a_spool_outlasts_a_restart_without_its_truncated_file_and_has_a_limit() {
    let (directory, folder) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (entry, object) = segment("a", 0, 50);
    let limit = (entry.line().len() + object.len()) as u64 * 5 / 2;
    let open = || Spools::open(folder.path().into(), limit).unwrap();
    let spool = open().spool("rec-1");
    let mut pushed = Vec::new();
    for group in 0..4 {
        let (entry, object) = segment("a", group, 50);
        pushed.push(spool.push(entry, object).await.is_ok());
    }
    assert_eq!(pushed, [true, true, false, false]);
    let last = folder
        .path()
        .join(format!("rec-1/{}", spool.batches(1, 2, 1_000)[0][1]));
    let bytes = fs::read(&last).unwrap();
    fs::write(&last, &bytes[..bytes.len() - 1]).unwrap();

    let (spools, archive) = (open(), archive(directory.path(), packed()));
    let mut uploader = Uploader::new(spools.spool("rec-1"), "a");
    uploader.upload(&archive.storage, false).await.unwrap();
    archive.load_copies(false).await.unwrap();
    let positions = Vec::from_iter(
        archive
            .index
            .read()
            .playable("teacher")
            .map(|it| it.position),
    );
    assert_eq!(
        (positions, spools.used()),
        (vec![Position(Generation(1), 0, 0)], 0)
    );
}

#[test]
fn late_key_frames_split_no_span_and_a_lasting_shift_does() {
    let (mut index, late_ms) = (
        Index::default(),
        [400, 0, 330, 90, 0, 0, 700, 900, 700, 700, 700, 990],
    );
    for (group, late_ms) in (0..).zip(late_ms) {
        let Entry::Segment(mut segment) = segment("a", group, 50).0 else {
            unreachable!()
        };
        segment.at += late_ms * 1_000;
        index.add(Entry::Segment(segment));
    }
    let spans = Manifest::new(&recording(), &index).streams.remove(0).spans;
    let starts = spans
        .iter()
        .map(|it| (it.start_ms - STARTED_MS, it.position_ms));
    assert_eq!(Vec::from_iter(starts), [(0, 0), (12_700, 12_000)]);
}

/// Two seconds of black for each AAC config, with audio unless that is empty.
fn cut(configs: &[&'static [u8]]) -> Vec<media::Segment> {
    let mut cutter = media::Cutter::new(Arc::default(), 0);
    for (group, config) in (0..).zip(configs) {
        let timestamp = group * 2_000_000;
        let silence = aac::Config::parse(config)
            .ok()
            .and_then(|config| Silence::new(&config));
        let audio = silence
            .iter()
            .flat_map(|silence| silence.between(timestamp, timestamp + 2_000_000));
        let audio = audio.map(|sample| Sample {
            config: Some(Bytes::from_static(config)),
            ..sample
        });
        let start = GroupStart {
            group,
            first_index: 0,
            timestamp,
            origin_time: STARTED_MS * 1_000 + timestamp,
        };
        cutter.push(Time::ZERO, Kind::Video, TrackEvent::Group(start));
        for (index, sample) in (0..)
            .zip(audio)
            .chain([(0, black_frame(VideoCodec::H264, timestamp))])
        {
            cutter.push(
                Time::ZERO,
                sample.kind,
                TrackEvent::Sample {
                    group,
                    index,
                    sample,
                },
            );
        }
    }
    cutter.finish(None).collect()
}

#[tokio::test]
async fn a_download_spans_the_start_of_the_audio_but_no_change_of_its_config() {
    let segments = cut(&[&[], &[], &[0x12, 0x08], &[0x11, 0x90]]);
    let directory = TempDir::new().unwrap();
    let archive = Arc::new(archive(directory.path(), packed()));
    let stream = "teacher".parse().unwrap();
    let entries = segments.iter().map(|cut| {
        (
            Entry::segment("a", &stream, Generation(1), cut),
            cut.data.clone(),
        )
    });
    upload(&archive, "a", entries).await;
    finish(&archive).await;
    let until = |ms| Download::new(archive.clone(), "teacher", 0..STARTED_MS + ms);
    assert!(matches!(
        until(8_000).await,
        Err(ReplayError::SeveralCodecs)
    ));
    let download = Arc::new(until(6_000).await.unwrap());
    let size = download.size();
    let file: Vec<Bytes> = download.read(0..size).try_collect().await.unwrap();
    assert_eq!(file.concat().len() as u64, size);
    assert!(file.concat().ends_with(&segments[2].data));
}

fn lines(page: &[u8]) -> Vec<Value> {
    let lines = std::str::from_utf8(page).unwrap().lines();
    lines.map(|it| serde_json::from_str(it).unwrap()).collect()
}

#[test]
fn a_board_from_before_the_recording_is_whole_from_its_start() {
    let bundle = json!({"at": 5, "body": {"order": 1, "strokes": vec!["AwCoGwMUV"; 25]}});
    let mut state = Value::from_iter(
        (0..2_000).map(|n| (format!("board/ink/{}/{n}", n % 200 + 1), bundle.clone())),
    );
    state["board/page"] = json!({"at": 30, "body": {"page": 2}});
    let snapshot = json!({"t": "state", "at": 30, "state": state}).to_string();
    let mut lesson = crate::lesson::Lesson::with_strokes();
    lesson.read(&pages::page(&[snapshot], &(10..100)));
    let strokes =
        Vec::from_iter((1..=200).flat_map(|sheet| lesson.ink.strokes(&sheet.to_string())));
    assert_eq!((strokes.len(), lesson.turns[0].at_ms), (50_000, 30));
    assert!(strokes.iter().all(|stroke| stroke.time == (0..u64::MAX)));
}

#[test]
fn a_page_begins_with_the_state_and_has_each_message_once() {
    let message = |seq: u64, class: &str, key: Option<&str>, body: Value| json!({"t": "ev", "seq": seq, "from": "li", "at": seq * 10, "class": class, "topic": "chat", "key": key, "body": body});
    let hello = message(2, "log", None, json!({"text": "one\nline", "name": "Li"}));
    let [set, unset] = [(3, json!(7)), (5, Value::Null)]
        .map(|(seq, body)| message(seq, "state", Some("slide"), body));
    let aside = message(4, "log", None, json!({"text": "aside", "group": "g1"}));
    let after_gap =
        json!({"t": "state", "at": 90, "seq": 9, "state": {"poll": {"body": 1}}, "history": []});
    let one = format!("{hello}\n{set}\n{aside}\n{{\"trunc");
    let other = format!(
        "{aside}\n{unset}\n{after_gap}\n{}\n",
        message(10, "log", None, "late".into())
    );
    let page = lines(&pages::page(&[&one, &other], &(35..100)));
    assert_eq!(
        (&page[0]["at"], &page[0]["state"]["slide"]["body"]),
        (&json!(35), &json!(7))
    );
    assert_eq!(page[0]["history"][0]["body"], hello["body"]);
    assert_eq!(page[1..3], [aside, unset]);
    assert_eq!((&page[3]["state"], page.len()), (&after_gap["state"], 4));
    let chat = pages::chat(&pages::page(&[&one, &other], &(0..101)));
    assert_eq!(
        chat,
        "1970-01-01T00:00:00Z li (Li): one line\n1970-01-01T00:00:00Z li: late\n"
    );
}
