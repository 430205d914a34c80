//! The objects of one recording, in a bucket or in the edge's directory.

use std::{
    error::Error,
    fs, io,
    ops::Range,
    path::{Path as FilePath, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_proto::control::{Bucket, StoredRecording};
use metrics::counter;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectStore, ObjectStoreExt, PutOptions,
    local::LocalFileSystem, path::Path,
};
use parking_lot::Mutex;

use crate::{index::folder, s3};

/// Concurrent requests of one job or user.
pub const CONCURRENCY: usize = 16;
/// Buckets with open connections. One more replaces the oldest.
const MAX_BUCKETS: usize = 64;
/// Edges that see the same file share the directory.
const MARKER: &str = "longspan-store-id";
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

/// The stores that an edge uses.
pub struct Stores {
    directory: Result<Directory, String>,
    buckets: Mutex<Vec<(Bucket, Arc<dyn ObjectStore>)>>,
}

struct Directory {
    id: String,
    store: Arc<dyn ObjectStore>,
}

/// See the [module](self). Paths are relative to the recording.
#[derive(Clone)]
pub struct Storage {
    store: Arc<dyn ObjectStore>,
    prefix: String,
    is_bucket: bool,
}

impl Stores {
    /// Creates the directory if necessary.
    pub fn new(directory: Option<&PathBuf>) -> Stores {
        let open = |path: &PathBuf| {
            let opened = Directory::open(path);
            opened
                .map_err(|why| format!("cannot use recording.directory {}: {why}", path.display()))
        };
        let unset = || Err("neither recording.directory nor data.dir is set".into());
        Stores {
            directory: directory.map_or_else(unset, open),
            buckets: Mutex::default(),
        }
    }

    /// What identifies the directory, or why there is none.
    pub fn directory_id(&self) -> Result<&str, &str> {
        match &self.directory {
            Ok(directory) => Ok(&directory.id),
            Err(why) => Err(why),
        }
    }

    pub fn open(&self, recording: &StoredRecording) -> Result<Storage, StoreError> {
        let (store, prefix) = match &recording.bucket {
            Some(bucket) => (self.bucket(bucket), bucket.prefix.as_str()),
            None => (
                self.directory
                    .as_ref()
                    .map(|it| it.store.clone())
                    .map_err(String::clone),
                "",
            ),
        };
        let names = [&recording.tenant, &recording.room, &recording.id];
        Ok(Storage {
            store: store.map_err(StoreError::Failed)?,
            prefix: format!("{prefix}/{}", names.map(|it| folder(it)).join("/")),
            is_bucket: recording.bucket.is_some(),
        })
    }

    fn bucket(&self, bucket: &Bucket) -> Result<Arc<dyn ObjectStore>, String> {
        let mut open = self.buckets.lock();
        if let Some((_, store)) = open.iter().find(|it| it.0 == *bucket) {
            return Ok(store.clone());
        }
        let store = s3::open(bucket)?;
        open.insert(0, (bucket.clone(), store.clone()));
        open.truncate(MAX_BUCKETS);
        Ok(store)
    }
}

impl Directory {
    fn open(path: &FilePath) -> io::Result<Directory> {
        fs::create_dir_all(path)?;
        let marker = path.join(MARKER);
        if !marker.exists() {
            // Of edges that start together, the first one names it.
            let id = format!("{:032x}", rand::random::<u128>());
            let own = path.join(&id);
            fs::write(&own, &id)?;
            if fs::hard_link(&own, &marker).is_err() && !marker.exists() {
                fs::copy(&own, &marker)?;
            }
            fs::remove_file(own)?;
        }
        let store = LocalFileSystem::new_with_prefix(path)?;
        Ok(Directory {
            id: fs::read_to_string(marker)?
                .trim()
                .chars()
                .take(64)
                .collect(),
            store: Arc::new(store.with_automatic_cleanup(true).with_fsync(true)),
        })
    }
}

/// The media type of a file in a recording.
pub fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("m3u8") => "application/vnd.apple.mpegurl",
        Some("m4s" | "mp4") => "video/mp4",
        Some("json") => "application/json",
        Some("jsonl") => "application/jsonl",
        _ => "text/plain; charset=utf-8",
    }
}

impl Storage {
    fn path(&self, path: &str) -> Result<Path, StoreError> {
        let whole = format!("{}/{path}", self.prefix);
        Path::parse(whole).map_err(|_| StoreError::Missing(path.into()))
    }

    pub async fn put(&self, path: &str, bytes: impl Into<Bytes>) -> Result<(), StoreError> {
        let kind = self
            .is_bucket
            .then(|| (Attribute::ContentType, content_type(path)));
        let options = PutOptions::from(Attributes::from_iter(kind));
        let location = self.path(path)?;
        let put = self.store.put_opts(&location, bytes.into().into(), options);
        put.await.map(drop).map_err(|why| failed("write", &why))
    }

    pub async fn get(&self, path: &str) -> Result<Bytes, StoreError> {
        Ok(self.get_range(path, None).await?.0)
    }

    /// A part of an object, and the object's size.
    pub async fn get_range(
        &self,
        path: &str,
        range: Option<Range<u64>>,
    ) -> Result<(Bytes, u64), StoreError> {
        let location = self.path(path)?;
        let get = async {
            let options = GetOptions::new().with_range(range);
            let found = self.store.get_opts(&location, options).await?;
            let size = found.meta.size;
            Ok((found.bytes().await?, size))
        };
        get.await.map_err(|why| match why {
            object_store::Error::NotFound { .. } if !lacks_bucket(&why) => {
                StoreError::Missing(path.into())
            }
            why => failed("read", &why),
        })
    }

    /// The paths of the objects below a folder; the empty one is the recording.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let skipped = self.path("")?.as_ref().len() + 1;
        let objects = self.store.list(Some(&self.path(folder)?));
        let paths = objects.map_ok(|it| {
            it.location
                .as_ref()
                .get(skipped..)
                .unwrap_or_default()
                .into()
        });
        paths
            .try_collect()
            .await
            .map_err(|why| failed("list", &why))
    }

    /// Deletes objects one by one. Those that are missing are no error.
    pub async fn delete(&self, paths: Vec<String>) -> Result<(), StoreError> {
        let delete = |path: String| async move {
            match self.store.delete(&self.path(&path)?).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(why) => Err(failed("delete", &why)),
            }
        };
        let deletions = stream::iter(paths).map(delete);
        deletions.buffer_unordered(CONCURRENCY).try_collect().await
    }
}

fn lacks_bucket(error: &object_store::Error) -> bool {
    error.to_string().contains("NoSuchBucket")
}

fn failed(operation: &'static str, error: &object_store::Error) -> StoreError {
    counter!("longspan_recording_errors_total", "operation" => operation).increment(1);
    let causes = std::iter::successors(Some(error as &dyn Error), |it| (*it).source());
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
