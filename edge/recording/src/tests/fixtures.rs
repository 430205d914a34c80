//! The stored recordings of each format.

use std::path::PathBuf;

use super::*;

/// Each fixture has messages. Those of formats 1 and 2 were recorded by two edges, with a teacher who reconnects. That of
/// format 3 has VP8, Opus and a further audio track.
#[tokio::test]
async fn each_format_is_read() {
    read_fixture(1).await;
    read_fixture(2).await;
    read_fixture(3).await;
}

/// Its folder, its manifest, and what a controller knows of it.
pub fn fixture(format: u32) -> (PathBuf, Manifest, StoredRecording) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixture-v{format}"));
    let mut stored: Manifest =
        serde_json::from_slice(&fs::read(root.join("manifest.json")).unwrap()).unwrap();
    stored.has_ended = true;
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
        is_packed: format > 1,
        ..StoredRecording::default()
    };
    (root, stored, recording)
}

async fn read_fixture(format: u32) {
    let ((root, stored, recording), directory) = (fixture(format), TempDir::new().unwrap());
    let room = directory.path().join(&stored.tenant).join(&stored.room);
    fs::create_dir_all(&room).unwrap();
    std::os::unix::fs::symlink(&root, room.join(&stored.id)).unwrap();
    let archive = Arc::new(archive(directory.path(), recording));
    archive.load_finished().await.unwrap();
    assert_eq!(archive.manifest(), stored);
    let page = archive.page(0).await.unwrap();
    assert_eq!(lines(&page), lines(&archive.merge_page(0).await.unwrap()));
    assert!(pages::chat(&page).contains("Good morning"));

    assert!(Index::default().read(&fs::read(root.join("index.jsonl")).unwrap()));
    let copies = self::archive(directory.path(), archive.recording.clone());
    copies.load_copies(true).await.unwrap();
    assert_eq!(copies.manifest().streams, stored.streams);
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
