//! A participant is removed from every object of a recording.

use longspan_proto::{control::RecordingErasure, own_stream::fingerprint};

use super::*;

/// Every stored byte, with the names of the objects.
async fn everything(archive: &Archive) -> String {
    let mut all = String::new();
    for path in archive.storage.list("").await.unwrap() {
        all += &String::from_utf8_lossy(&archive.storage.get(&path).await.unwrap());
        all += &path;
    }
    all
}

async fn erase(
    directory: &Path,
    recording: &StoredRecording,
    identity: &str,
    streams: bool,
) -> (Archive, RecordingSummary) {
    let erasure = RecordingErasure {
        id: "er-1".into(),
        identity: identity.into(),
        before_ms: recording.ended_ms + 1,
        streams,
    };
    let recording = StoredRecording {
        erasures: vec![erasure],
        ..recording.clone()
    };
    let archive = archive(directory, recording);
    let (summary, duplicates) = finish::finish(&archive, true).await.unwrap();
    archive.storage.delete(duplicates).await.unwrap();
    (archive, summary)
}

/// The teacher speaks for 10 s, and anna for 2 s.
fn class(edge: &str) -> Vec<(Entry, Bytes)> {
    let at = STARTED_MS + 1;
    let set = |from, key, body| json!({"t": "ev", "at": at, "from": from, "class": "state", "key": key, "body": body});
    let chat = |from, text| json!({"t": "ev", "at": at, "from": from, "class": "log", "topic": "chat", "body": {"text": text}});
    let lines = [
        json!({"t": "state", "at": STARTED_MS, "history": [chat("anna", "secret")], "state": {
            "longspan.name/anna": {"at": 1, "from": "anna", "body": {"name": "Secret Name"}},
            "presence/anna": {"at": 1, "from": "", "body": {"member": "anna"}},
            "board/page": {"at": 1, "from": "teacher", "body": {"page": 2}},
        }}),
        chat("anna", "my secret"),
        chat("ben", "Good morning"),
        set("teacher", "stage/anna", json!({"audio": true})),
        set("teacher", "room/mute", json!({"except": ["anna", "ben"]})),
        set(
            "agent",
            "caption/en",
            json!({"speaker": "Secret Name", "text": "a spoken secret"}),
        ),
    ];
    let mut entries = Vec::new();
    for (number, line) in lines.into_iter().enumerate() {
        let data = format!("{line}\n");
        let messages = index::Messages {
            is_state: number == 0,
            bytes: data.len() as u64,
            path: format!("copies/{edge}/messages/{number}.jsonl"),
            ..index::Messages::mark(edge, STARTED_MS)
        };
        entries.push((Entry::Messages(messages), data.into()));
    }
    for stream in ["anna", "@audio-1@anna~g1"] {
        let Entry::Segment(template) = segment(edge, 0, 50).0 else {
            unreachable!()
        };
        let (data, stream) = (Bytes::from("her secret voice"), stream.parse().unwrap());
        let own = index::Segment {
            path: format!("copies/{edge}/media/{stream}/1-0-0.m4s"),
            stream,
            bytes: data.len() as u64,
            sha256: index::sha256(&data),
            ..template
        };
        entries.push((Entry::Segment(own), data));
    }
    entries.extend((0..5).map(|group| segment(edge, group, 50)));
    entries
}

#[tokio::test]
async fn nothing_of_a_student_is_left_and_the_rest_is_intact() {
    let directory = TempDir::new().unwrap();
    let recording = StoredRecording {
        finished: 1,
        verifies: true,
        export: Some(longspan_proto::control::StoredExport {
            number: 7,
            bytes: 6,
        }),
        ..packed()
    };
    let first = archive(directory.path(), recording.clone());
    for edge in ["a", "b"] {
        // One pack has all of it, so the teacher's segments follow the erased ones.
        let folder = TempDir::new().unwrap();
        let spool = Spools::open(folder.path().into(), 1 << 20)
            .unwrap()
            .spool("rec-1");
        for (entry, data) in class(edge) {
            spool.push(entry, data).await.unwrap();
        }
        let mut uploader = Uploader::new(spool, edge);
        while uploader.upload(&first.storage, true).await.unwrap() {}
    }
    let before = finish(&first).await;
    first.storage.put("export/7-0", "secret").await.unwrap();
    let people = before.people.unwrap();
    assert!(people.speakers.contains(&fingerprint("anna")));
    assert_eq!(people.teachers, [fingerprint("teacher")]);

    let (_, other) = erase(directory.path(), &recording, "cy", true).await;
    assert!(!other.lacks_export && other.erased == ["er-1"]);
    for _ in 0..2 {
        let (archive, summary) = erase(directory.path(), &recording, "anna", false).await;
        let stored = everything(&archive).await.to_lowercase();
        assert!(
            !stored.contains("anna") && !stored.contains("secret"),
            "{stored}"
        );
        assert_eq!((summary.streams, summary.gaps), (1, before.gaps));
        assert!(
            summary.lacks_export && !summary.people.unwrap().all.contains(&fingerprint("anna"))
        );
        let page = lines(&archive.page(0).await.unwrap());
        let bodies = Vec::from_iter(page.iter().filter_map(|line| line.get("body")));
        assert_eq!(bodies.len(), 2);
        assert!(bodies.contains(&&json!({"except": ["ben"]})));
        assert_eq!(page[0]["state"]["board/page"]["body"]["page"], 2);
        let pack = "copies/a/packs/0-0.m4s";
        let head = crate::pack::entries(pack, &archive.storage.get(pack).await.unwrap());
        for entry in head.unwrap() {
            if let Entry::Segment(segment) = entry {
                archive.read_checked(&segment).await.unwrap();
            }
        }
    }
    for (streams, left) in [(false, 1), (true, 0)] {
        let (_, summary) = erase(directory.path(), &recording, "teacher", streams).await;
        assert_eq!(summary.streams, left);
    }
}

#[tokio::test]
async fn a_teacher_is_erased_from_each_format() {
    for format in 1..=3 {
        let (root, _, mut recording) = fixtures::fixture(format);
        recording.verifies = true;
        let directory = TempDir::new().unwrap();
        let own = directory
            .path()
            .join(&recording.tenant)
            .join(&recording.room);
        fs::create_dir_all(&own).unwrap();
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg("-r")
                .arg(&root)
                .arg(own.join(&recording.id))
                .status()
                .unwrap()
                .success()
        );

        let (archive, summary) = erase(directory.path(), &recording, "teacher", false).await;
        assert!(
            summary
                .people
                .unwrap()
                .teachers
                .contains(&fingerprint("teacher"))
        );
        assert!(archive.index.read().playable("teacher").count() > 0);
        let (archive, _) = erase(directory.path(), &recording, "teacher", true).await;
        let stored = everything(&archive).await;
        assert!(
            !stored.contains("teacher") && stored.contains("Good morning"),
            "{format}"
        );
    }
}
