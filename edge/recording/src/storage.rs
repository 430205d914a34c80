//! The objects of one recording, in a bucket, in the edge's directory, or in that of other edges.

use std::{error::Error, io, ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_proto::control::{Bucket, ObjectRequest, StoredRecording, object_request::Kind};
use metrics::counter;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectStore, ObjectStoreExt, PutOptions,
    aws::AmazonS3,
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    directory::Directory,
    index::{folder, sha256},
    remote::Remote,
};

/// Concurrent requests of one job or user.
pub const CONCURRENCY: usize = 16;
/// The packs that are in memory for one store, of about 12 MB each.
// limit: packs uploaded to one store at once | node: none | Further ones wait in their spools
const UPLOADS: usize = 16;
/// Buckets with open connections. One more replaces the oldest.
const MAX_BUCKETS: usize = 64;
/// The longest error message, in bytes. Servers may answer with a whole page.
const MAX_MESSAGE: usize = 400;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("{0} is missing in the store")]
    Missing(String),
    #[error("{0}")]
    Failed(String),
}

/// None if the object is missing.
pub fn found<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(StoreError::Missing(_)) => Ok(None),
        result => result.map(Some),
    }
}

/// The stores that an edge uses.
pub struct Stores {
    directory: Option<Arc<Store>>,
    buckets: Mutex<Vec<(Bucket, Arc<Store>)>>,
}

struct Store {
    backend: Backend,
    uploads: Semaphore,
}

enum Backend {
    Bucket(AmazonS3),
    Directory(Directory),
    /// It is only read.
    Remote(Box<Remote>),
}

/// See the [module](self). Paths are relative to the recording.
#[derive(Clone)]
pub struct Storage {
    store: Arc<Store>,
    prefix: String,
}

impl Store {
    fn new(backend: Backend) -> Arc<Store> {
        let uploads = Semaphore::new(UPLOADS);
        Arc::new(Store { backend, uploads })
    }
}

impl Stores {
    pub fn new(directory: Option<Directory>) -> Stores {
        Stores {
            directory: directory.map(Backend::Directory).map(Store::new),
            buckets: Mutex::default(),
        }
    }

    pub fn directory(&self) -> Option<&Directory> {
        match &self.directory.as_ref()?.backend {
            Backend::Directory(directory) => Some(directory),
            _ => None,
        }
    }

    pub fn open(&self, recording: &StoredRecording) -> Result<Storage, StoreError> {
        Ok(self.root(recording.bucket.as_ref())?.of(recording))
    }

    /// All of a bucket below its prefix, or of the directory.
    pub fn root(&self, bucket: Option<&Bucket>) -> Result<Storage, StoreError> {
        let unset = || "neither recording.directory nor data.dir is set".into();
        let store = match bucket {
            Some(bucket) => self.bucket(bucket),
            None => self.directory.clone().ok_or_else(unset),
        };
        Ok(Storage {
            store: store.map_err(StoreError::Failed)?,
            prefix: bucket.map_or("", |bucket| &bucket.prefix).into(),
        })
    }

    fn bucket(&self, bucket: &Bucket) -> Result<Arc<Store>, String> {
        let mut open = self.buckets.lock();
        if let Some((_, store)) = open.iter().find(|it| it.0 == *bucket) {
            return Ok(store.clone());
        }
        let store = Store::new(Backend::Bucket(longspan_bucket::open(bucket, None)?));
        open.insert(0, (bucket.clone(), store.clone()));
        open.truncate(MAX_BUCKETS);
        Ok(store)
    }
}

/// The media type of a file in a recording.
pub fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("m3u8") => "application/vnd.apple.mpegurl",
        Some("m4s" | "mp4") => "video/mp4",
        Some("json") => "application/json",
        Some("jsonl") => "application/jsonl",
        Some("vtt") => "text/vtt; charset=utf-8",
        Some("txt") => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}

impl Storage {
    /// A recording at other edges.
    pub fn remote(remote: Remote) -> Storage {
        Storage {
            store: Store::new(Backend::Remote(remote.into())),
            prefix: String::new(),
        }
    }

    /// A recording below this root.
    pub fn of(&self, recording: &StoredRecording) -> Storage {
        let names = [&recording.tenant, &recording.room, &recording.id].map(|name| folder(name));
        Storage {
            store: self.store.clone(),
            prefix: format!("{}/{}", self.prefix, names.join("/")),
        }
    }

    /// Another recording of this one's room.
    pub fn beside(&self, id: &str) -> Storage {
        let (room, _) = self.prefix.rsplit_once('/').unwrap_or_default();
        Storage {
            store: self.store.clone(),
            prefix: format!("{room}/{}", folder(id)),
        }
    }

    pub fn is_bucket(&self) -> bool {
        matches!(self.store.backend, Backend::Bucket(_))
    }

    /// Waits until a pack may be read into memory.
    pub async fn upload_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.store.uploads.acquire().await.ok()
    }

    /// Counts a request, and returns its key. A path that leads out of the recording does not exist.
    fn request(&self, operation: &'static str, path: &str) -> Result<Path, StoreError> {
        counter!("longspan_recording_requests_total", "operation" => operation).increment(1);
        let key = Path::parse(format!("{}/{path}", self.prefix));
        key.map_err(|_| StoreError::Missing(path.into()))
    }

    /// Returns whether the bucket keeps versions.
    pub async fn put(&self, path: &str, bytes: impl Into<Bytes>) -> Result<bool, StoreError> {
        let (key, bytes) = (self.request("write", path)?, bytes.into());
        match &self.store.backend {
            Backend::Bucket(bucket) => {
                let kind = [(Attribute::ContentType, content_type(path))];
                let options = PutOptions::from(Attributes::from_iter(kind));
                let put = bucket.put_opts(&key, bytes.into(), options).await;
                let version = put.map_err(|why| failed("write", &why))?.version;
                Ok(version.is_some_and(|version| version != "null"))
            }
            Backend::Directory(directory) => {
                let put = directory.put(key.as_ref(), bytes).await;
                put.map(|()| false).map_err(|why| failed("write", &why))
            }
            Backend::Remote(_) => Err(read_only()),
        }
    }

    pub async fn get(&self, path: &str) -> Result<Bytes, StoreError> {
        self.get_range(path, 0..u64::MAX).await
    }

    /// As much of the range as the object has.
    pub async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let key = self.request("read", path)?;
        match &self.store.backend {
            Backend::Bucket(bucket) => {
                let range = Some(range).filter(|range| range.end < u64::MAX);
                let options = GetOptions::new().with_range(range);
                let get = async { bucket.get_opts(&key, options).await?.bytes().await };
                match get.await {
                    Err(why) if why.to_string().contains("InvalidRange") => Ok(Bytes::new()),
                    result => result.map_err(|why| bucket_error("read", path, why)),
                }
            }
            Backend::Directory(directory) => {
                let bytes = directory.get(key.as_ref(), range).await.map(Bytes::from);
                bytes.map_err(|why| file_error("read", path, why))
            }
            Backend::Remote(remote) => ask(remote, Kind::Read, path, range).await,
        }
    }

    pub async fn size(&self, path: &str) -> Result<u64, StoreError> {
        let key = self.request("read", path)?;
        match &self.store.backend {
            Backend::Bucket(bucket) => {
                let size = bucket.head(&key).await.map(|found| found.size);
                size.map_err(|why| bucket_error("read", path, why))
            }
            Backend::Directory(directory) => {
                let size = directory.size(key.as_ref()).await;
                size.map_err(|why| file_error("read", path, why))
            }
            Backend::Remote(remote) => {
                let size = remote_text(remote, Kind::Size, path).await?.parse::<u64>();
                size.map_err(|why| failed("read", &why))
            }
        }
    }

    /// The SHA-256 hash of an object, in hex.
    pub async fn hash(&self, path: &str) -> Result<String, StoreError> {
        match &self.store.backend {
            Backend::Remote(remote) => remote_text(remote, Kind::Hash, path).await,
            _ => Ok(sha256(&self.get(path).await?)),
        }
    }

    /// The paths of the objects below a folder; the empty one is the recording. The newest may be missing.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let key = self.request("list", folder)?;
        let skipped = self.prefix.trim_start_matches('/').len() + 1;
        let relative = |key: &str| key.get(skipped..).unwrap_or_default().to_owned();
        let directory = match &self.store.backend {
            Backend::Bucket(bucket) => {
                let objects = bucket.list(Some(&key));
                let paths = objects.map_ok(|object| relative(object.location.as_ref()));
                let paths = paths.try_collect().await;
                return paths.map_err(|why| failed("list", &why));
            }
            Backend::Remote(remote) => {
                let lines = remote_text(remote, Kind::List, folder).await?;
                return Ok(lines.lines().map(str::to_owned).collect());
            }
            Backend::Directory(directory) => directory,
        };
        let (mut folders, mut paths) = (vec![key.to_string()], Vec::new());
        while let Some(folder) = folders.pop() {
            let children = directory.children(&folder).await;
            for (name, is_folder) in children.map_err(|why| failed("list", &why))? {
                match is_folder {
                    true => folders.push(format!("{folder}/{name}")),
                    false => paths.push(relative(&format!("{folder}/{name}"))),
                }
            }
        }
        Ok(paths)
    }

    /// Some of the folders in a folder, the first ones after `after` in the order of S3. Empty: there are no more.
    pub async fn folders(&self, folder: &str, after: &str) -> Result<Vec<String>, StoreError> {
        let key = self.request("list", folder)?;
        let order = |name: &str| format!("{name}/");
        let mut names = Vec::new();
        match &self.store.backend {
            Backend::Bucket(bucket) => {
                let prefix = Some(order(key.as_ref())).filter(|prefix| prefix != "/");
                let start = format!("{}{after}/~", prefix.as_deref().unwrap_or_default());
                let mut options = PaginatedListOptions {
                    offset: (!after.is_empty()).then_some(start),
                    delimiter: Some("/".into()),
                    ..PaginatedListOptions::default()
                };
                while names.is_empty() {
                    let page = bucket.list_paginated(prefix.as_deref(), options.clone());
                    let page = page.await.map_err(|why| failed("list", &why))?;
                    let found = page.result.common_prefixes.iter();
                    let found = found.filter_map(|path| path.filename());
                    names.extend(found.filter(|name| *name != after).map(str::to_owned));
                    options.page_token = page.page_token;
                    if options.page_token.is_none() {
                        break;
                    }
                }
            }
            Backend::Directory(directory) => {
                let children = directory.children(key.as_ref()).await;
                let children = children.map_err(|why| failed("list", &why))?.into_iter();
                names.extend(children.filter_map(|(name, is_folder)| is_folder.then_some(name)));
                names.retain(|name| name != "lost+found");
            }
            Backend::Remote(_) => return Err(read_only()),
        }
        names.retain(|name| after.is_empty() || order(name) > order(after));
        names.sort_by_cached_key(|name| order(name));
        Ok(names)
    }

    /// Deletes objects one by one. Those that are missing are no error.
    pub async fn delete(&self, paths: Vec<String>) -> Result<(), StoreError> {
        let delete = |path: String| async move {
            let key = self.request("delete", &path)?;
            match &self.store.backend {
                Backend::Bucket(bucket) => match bucket.delete(&key).await {
                    // Also if the bucket itself is gone.
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                    Err(why) => Err(failed("delete", &why)),
                },
                Backend::Directory(directory) => {
                    let deleted = directory.delete(key.as_ref()).await;
                    deleted.map_err(|why| file_error("delete", &path, why))
                }
                Backend::Remote(_) => Err(read_only()),
            }
        };
        let deletions = stream::iter(paths).map(delete);
        let deletions = deletions.buffer_unordered(CONCURRENCY);
        deletions
            .map(|deleted| found(deleted).map(drop))
            .try_collect()
            .await
    }
}

async fn ask(
    remote: &Remote,
    kind: Kind,
    path: &str,
    range: Range<u64>,
) -> Result<Bytes, StoreError> {
    let request = ObjectRequest {
        id: String::new(),
        path: path.into(),
        kind: kind.into(),
        start: range.start,
        end: range.end,
    };
    let reply = remote.ask(request).await.map_err(StoreError::Failed)?;
    reply.ok_or_else(|| StoreError::Missing(path.into()))
}

async fn remote_text(remote: &Remote, kind: Kind, path: &str) -> Result<String, StoreError> {
    let text = ask(remote, kind, path, 0..0).await?;
    Ok(String::from_utf8_lossy(&text).into())
}

fn read_only() -> StoreError {
    StoreError::Failed("another edge's directory is only read".into())
}

fn bucket_error(operation: &'static str, path: &str, error: object_store::Error) -> StoreError {
    match error {
        object_store::Error::NotFound { .. } if !error.to_string().contains("NoSuchBucket") => {
            StoreError::Missing(path.into())
        }
        error => failed(operation, &error),
    }
}

fn file_error(operation: &'static str, path: &str, error: io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::NotFound => StoreError::Missing(path.into()),
        _ => failed(operation, &error),
    }
}

pub fn failed(operation: &'static str, error: &(dyn Error + 'static)) -> StoreError {
    counter!("longspan_recording_errors_total", "operation" => operation).increment(1);
    let causes = std::iter::successors(Some(error), |it| (*it).source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    let element = |name: &str| {
        let rest = cause.split_once(&format!("<{name}>"))?.1;
        Some(rest.split_once('<')?.0)
    };
    let why = match element("Code").zip(element("Message")) {
        Some((code, message)) => format!("{code}: {message}"),
        None => cause.clone(),
    };
    let why = why[..why.floor_char_boundary(MAX_MESSAGE)].replace(char::is_control, " ");
    StoreError::Failed(format!("the store failed to {operation}: {why}"))
}
