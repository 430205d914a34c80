//! Two recorders' copies in a directory, and the stored fixture.

use std::{fs, path::Path, sync::Arc};

use bytes::Bytes;
use futures_util::TryStreamExt;
use longspan_media::recording as media;
use longspan_proto::{control::StoredRecording, ids::Generation};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    archive::Archive,
    download::Download,
    finish,
    index::{Entry, Index, Position},
    manifest::Manifest,
    pages,
    spool::Spools,
    storage::Stores,
    upload::Uploader,
};

const STARTED_MS: u64 = 1_800_000_000_000;

fn archive(directory: &Path, recording: StoredRecording) -> Archive {
    let stores = Stores::new(Some(&directory.to_owned()));
    Archive::new(recording.clone(), stores.open(&recording).unwrap())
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
        format: serde_json::from_value(format).unwrap(),
        data: format!("{frames} frames of group {group}").into(),
        header: 2,
    };
    (
        Entry::segment(edge, &"teacher".parse().unwrap(), Generation(1), &cut),
        cut.data,
    )
}

/// Uploads each in a batch of its own.
async fn record(archive: &Archive, edge: &str, segments: &[(u64, u32)]) {
    let folder = TempDir::new().unwrap();
    let spools = Spools::open(folder.path().into(), 1 << 20).unwrap();
    let spool = spools.spool("rec-1");
    let mut uploader = Uploader::new(spool.clone(), edge);
    for (group, frames) in segments {
        let (entry, object) = segment(edge, *group, *frames);
        spool.push(entry, object).await.unwrap();
        assert!(!uploader.upload_batch(&archive.storage).await.unwrap());
    }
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

    let summary = finish::publish(&archive).await.unwrap();
    assert_eq!(gaps(&archive.manifest()), [(7_000, 10_000, "lost")]);
    assert_eq!(finish::prune(&archive, summary).await.unwrap().gaps, 2);
    let expected = [(7_000, 10_000, "lost"), (10_000, 12_000, "damaged")];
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
    finish::prune(&again, finish::publish(&again).await.unwrap())
        .await
        .unwrap();
    assert_eq!(gaps(&again.manifest()), expected[1..]);
}

#[tokio::test]
async fn index_files_are_merged_while_a_reader_follows_them() {
    let directory = TempDir::new().unwrap();
    let archive = archive(directory.path(), recording());
    record(&archive, "a", &[(0, 50)]).await;
    archive.load_copies().await.unwrap();
    record(
        &archive,
        "a",
        &Vec::from_iter((1..106).map(|group| (group, 50))),
    )
    .await;
    assert_eq!(
        archive.storage.list("copies/a/index").await.unwrap().len(),
        7
    );
    archive.load_copies().await.unwrap();
    let manifest = archive.manifest();
    assert_eq!(
        (
            manifest.streams[0].duration_ms,
            manifest.streams[0].spans.len()
        ),
        (212_000, 1)
    );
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
        .join(format!("rec-1/{}", spool.oldest(2, 1_000)[1]));
    let bytes = fs::read(&last).unwrap();
    fs::write(&last, &bytes[..bytes.len() - 1]).unwrap();

    let (spools, archive) = (open(), archive(directory.path(), recording()));
    let mut uploader = Uploader::new(spools.spool("rec-1"), "a");
    uploader.upload_batch(&archive.storage).await.unwrap();
    archive.load_copies().await.unwrap();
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

fn lines(page: &[u8]) -> Vec<Value> {
    let lines = std::str::from_utf8(page).unwrap().lines();
    lines.map(|it| serde_json::from_str(it).unwrap()).collect()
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

/// `fixture-v1` was recorded by two edges: a teacher who reconnects, chat and a stroke.
#[tokio::test]
async fn the_first_format_is_read() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixture-v1");
    let stored: Manifest =
        serde_json::from_slice(&fs::read(root.join("manifest.json")).unwrap()).unwrap();
    let directory = TempDir::new().unwrap();
    let room = directory.path().join(&stored.tenant).join(&stored.room);
    fs::create_dir_all(&room).unwrap();
    std::os::unix::fs::symlink(&root, room.join(&stored.id)).unwrap();
    let edges = fs::read_dir(root.join("copies")).unwrap();
    let recording = StoredRecording {
        id: stored.id.clone(),
        tenant: stored.tenant.clone(),
        room: stored.room.clone(),
        started_ms: stored.started_ms,
        ended_ms: stored.ended_ms,
        recorders: edges
            .map(|it| it.unwrap().file_name().into_string().unwrap())
            .collect(),
        finished: 1,
        bucket: None,
    };
    let archive = Arc::new(archive(directory.path(), recording));
    archive.load_finished().await.unwrap();
    assert_eq!(archive.manifest(), stored);
    let page = archive.page(0).await.unwrap();
    assert_eq!(lines(&page), lines(&archive.merge_page(0).await.unwrap()));
    assert!(pages::chat(&page).contains("Good morning"));

    let mut index = Index::default();
    assert!(index.read(&fs::read(root.join("index.jsonl")).unwrap()));
    let download = Download::new(archive, "teacher", 0..u64::MAX)
        .await
        .unwrap();
    let (size, download) = (download.size(), Arc::new(download));
    let read = async |range| {
        download
            .clone()
            .read(range)
            .try_collect::<Vec<_>>()
            .await
            .unwrap()
            .concat()
    };
    let whole = read(0..size).await;
    assert!(whole.len() as u64 == size && size > stored.streams[0].bytes);
    assert_eq!(read(900..size - 900).await, whole[900..whole.len() - 900]);
}
