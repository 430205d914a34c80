//! Answers the controller's questions about a whole store: whether it works, and which recordings it has.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_proto::control::{StoreReply, StoredRecording, store_query::Request};
use tokio::time::{Instant, timeout};

use crate::{
    archive::Archive,
    cache::Cache,
    manifest::{MANIFEST, Manifest},
    storage::{CONCURRENCY, Storage, StoreError, found},
};

/// One listing ends with this many recordings, or after this time.
const LISTED: usize = 64;
const LISTING_TIME: Duration = Duration::from_millis(1_500);
/// How long the indexes of a recording that was never finished are read.
const INDEX_TIME: Duration = Duration::from_secs(3);
/// The folders above a recording's files: its tenant, its room and its ID.
const DEPTH: usize = 3;

pub async fn answer(root: &Storage, request: Request) -> Result<StoreReply, StoreError> {
    match request {
        Request::Test(_) => test(root).await,
        Request::ListAfter(after) => list(root, &after).await,
        Request::Describe(wanted) => {
            let all = stream::iter(wanted.recordings).map(|recording| describe(root, recording));
            Ok(StoreReply {
                recordings: all.buffered(CONCURRENCY).try_collect().await?,
                ..StoreReply::default()
            })
        }
    }
}

/// Makes each kind of request that recordings need.
async fn test(root: &Storage) -> Result<StoreReply, StoreError> {
    let object = format!("longspan-test-{:016x}", rand::random::<u64>());
    let is_versioned = root.put(&object, "a test by longspan").await?;
    let read = root.get_range(&object, 2..6).await;
    let listed = root.list(&object).await;
    root.delete(vec![object.clone()]).await?;
    listed?;
    if read? != "test" {
        let why = "the store has returned other bytes than were written";
        return Err(StoreError::Failed(why.into()));
    }
    // Without the right to list, S3 answers this with 403.
    found(root.get(&format!("{object}-missing")).await)?;
    Ok(StoreReply {
        is_versioned,
        ..StoreReply::default()
    })
}

/// Walks the folders in order. `after` is the path of the last one that was visited with all below it.
async fn list(root: &Storage, after: &str) -> Result<StoreReply, StoreError> {
    let (began, mut reply) = (Instant::now(), StoreReply::default());
    let mut path: Vec<String> = after.split('/').take(DEPTH).map(str::to_owned).collect();
    // For each level of `path`, the folders that are known to follow it, the next one last.
    let mut following = vec![Vec::<String>::new(); DEPTH];
    while let Some(last) = path.pop() {
        let level = &mut following[path.len()];
        if level.is_empty() {
            *level = root.folders(&path.join("/"), &last).await?;
            level.reverse();
        }
        let name = level.pop();
        let is_new = name.is_some();
        path.extend(name);
        match &path[..] {
            [tenant, room, id] => reply.recordings.push(StoredRecording {
                tenant: tenant.trim_start_matches('=').into(),
                room: room.trim_start_matches('=').into(),
                id: id.clone(),
                ..StoredRecording::default()
            }),
            _ if is_new => path.push(String::new()),
            _ => {}
        }
        if reply.recordings.len() >= LISTED || began.elapsed() >= LISTING_TIME {
            break;
        }
    }
    reply.next = path.join("/");
    Ok(reply)
}

/// Adds its recorders, its format and its times.
async fn describe(
    root: &Storage,
    mut recording: StoredRecording,
) -> Result<StoredRecording, StoreError> {
    let storage = root.of(&recording);
    recording.recorders = storage.folders("copies", "").await?;
    let manifest = found(storage.get(MANIFEST).await)?.unwrap_or_default();
    if let Ok(manifest) = serde_json::from_slice::<Manifest>(&manifest) {
        (recording.started_ms, recording.ended_ms) = (manifest.started_ms, manifest.ended_ms);
        (recording.is_packed, recording.finished) = (manifest.format > 1, 1);
    } else if !recording.recorders.is_empty() {
        recording.is_packed = true;
        for edge in &recording.recorders {
            let folders = storage.folders(&format!("copies/{edge}"), "").await?;
            recording.is_packed &= folders.iter().all(|folder| folder != "index");
        }
        let archive = Archive::new(recording.clone(), storage, Cache::new(0));
        // A very long one ends a little early, rather than stopping the scan.
        let loaded = timeout(INDEX_TIME, archive.load_copies(true)).await;
        loaded.unwrap_or(Ok(()))?;
        recording.ended_ms = archive.manifest().ended_ms;
    }
    Ok(recording)
}
