//! Serves the files below a recording's link. Playlists are made from the index, so a recording plays while it is in
//! progress, and a segment's URI does not depend on the copy.

use std::{
    collections::{HashMap, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use longspan_media::fmp4;
use longspan_proto::{
    control::{FindRecordingsRequest, StoredRecording},
    ids::RoomName,
};
use longspan_relay::node::{ClaimError, Handle};
use longspan_streams::clock::wall_micros;
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, OnceCell, Semaphore},
    time::Instant,
};

use crate::{
    archive::Archive,
    download::Download,
    index::{Position, Segment},
    manifest::parts,
    pages, playlist,
    recorder::Recorder,
    storage::{StoreError, content_type},
};

/// The controller is asked again after this time: while a recording is in progress, and when it is finished.
const RECHECK: Duration = Duration::from_millis(500);
const RECHECK_FINISHED: Duration = Duration::from_secs(5);
/// Links and recordings that are kept. The one that was used longest ago makes room.
const MAX_LINKS: usize = 4_096;
const MAX_OPEN: usize = 256;
/// A recording's index is kept for this long after its last request.
const IDLE: Duration = Duration::from_secs(300);
/// Downloads whose headers are kept. That of eight hours has 20 MB.
const MAX_DOWNLOADS: usize = 16;
/// Concurrent lookups of unknown links, which anybody can send.
const LOOKUPS: usize = 16;
/// For how many seconds caches may keep a file that may change, or that is final.
const CHANGING_S: u64 = 1;
const FINAL_S: u64 = 3_600;

/// Why a file cannot be served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The controller does not accept the link.
    #[error("{0}")]
    Refused(String),
    /// The link has expired.
    #[error("this link has expired; request a new one")]
    Expired,
    /// No controller or no store responds.
    #[error("{0}")]
    Unavailable(String),
    /// The recording has no such file.
    #[error("the recording has no such file; see its manifest.json")]
    UnknownFile,
    /// No copy of a segment is intact.
    #[error("this segment is missing or damaged in the store; the playlist now omits it")]
    Damaged,
    /// A download would span parts.
    #[error("the stream's codec changes in this time; download the parts that manifest.json lists")]
    SeveralCodecs,
}

impl From<StoreError> for ReplayError {
    fn from(error: StoreError) -> ReplayError {
        match error {
            StoreError::Missing(_) => ReplayError::Damaged,
            StoreError::Failed(why) => ReplayError::Unavailable(why),
        }
    }
}

impl From<ClaimError> for ReplayError {
    fn from(error: ClaimError) -> ReplayError {
        match error {
            ClaimError::Held { .. } => ReplayError::Expired,
            ClaimError::Refused { message } => ReplayError::Refused(message),
            error => ReplayError::Unavailable(error.to_string()),
        }
    }
}

/// The content of a file.
pub enum Content {
    /// All of it.
    Whole(Bytes),
    /// Text of unknown length.
    Text(BoxStream<'static, Result<Bytes, ReplayError>>),
    /// An MP4 file.
    Download(Arc<Download>),
}

/// A file of a recording.
pub struct Replay {
    /// The recording's room.
    pub room: RoomName,
    /// The media type.
    pub content_type: &'static str,
    /// For how many seconds caches may keep it.
    pub lifetime_s: u64,
    /// The content.
    pub content: Content,
}

/// See the [module](self).
pub struct Replays {
    node: Handle,
    recorder: Arc<Recorder>,
    links: Mutex<Recent<String, Link>>,
    lookups: Semaphore,
    open: Mutex<Recent<String, Arc<Open>>>,
    downloads: Mutex<Recent<(String, String, Range<u64>, usize), Arc<OnceCell<Arc<Download>>>>>,
}

#[derive(Clone)]
struct Link {
    recording: StoredRecording,
    expires_ms: u64,
    checked: Instant,
}

struct Open {
    archive: Arc<Archive>,
    /// When the index was last read.
    loaded: AsyncMutex<Option<Instant>>,
    /// The manifest and playlists of the present index, by path.
    rendered: Mutex<HashMap<String, Bytes>>,
}

/// A small cache: the entries in the order of their last use.
struct Recent<K, V>(VecDeque<(K, V, Instant)>);

impl<K: PartialEq, V: Clone> Recent<K, V> {
    fn get(&mut self, key: &K) -> Option<V> {
        let at = self.0.iter().position(|it| it.0 == *key)?;
        let (key, value, _) = self.0.remove(at)?;
        self.0.push_front((key, value.clone(), Instant::now()));
        Some(value)
    }

    fn put(&mut self, key: K, value: V, limit: usize) -> V {
        self.0.retain(|it| it.0 != key);
        self.0.truncate(limit - 1);
        self.0.push_front((key, value.clone(), Instant::now()));
        value
    }

    fn sweep(&mut self) {
        self.0.retain(|it| it.2.elapsed() < IDLE);
    }
}

impl Replays {
    /// Reads the stores of `recorder`.
    pub fn new(node: Handle, recorder: Arc<Recorder>) -> Replays {
        Replays {
            node,
            recorder,
            links: Mutex::new(Recent(VecDeque::new())),
            lookups: Semaphore::new(LOOKUPS),
            open: Mutex::new(Recent(VecDeque::new())),
            downloads: Mutex::new(Recent(VecDeque::new())),
        }
    }

    /// Watches the spools, and forgets what is no longer requested. Never returns.
    pub async fn run(&self) {
        let sweep = async {
            loop {
                tokio::time::sleep(IDLE / 10).await;
                self.open.lock().sweep();
                self.downloads.lock().sweep();
            }
        };
        tokio::join!(self.recorder.run(), sweep);
    }

    /// The file at `path` below a link. `time` selects the segments of a download, in Unix ms.
    pub async fn get(
        &self,
        link: &str,
        path: &str,
        time: Range<u64>,
    ) -> Result<Replay, ReplayError> {
        let recording = self.check(link).await?;
        let room = recording
            .tenant
            .parse()
            .ok()
            .zip(recording.room.parse().ok());
        let (tenant, room) = room.ok_or(ReplayError::UnknownFile)?;
        let is_finished = recording.finished > 0;
        let open = self.open(recording).await?;
        let content = match path.split('/').collect::<Vec<_>>()[..] {
            ["streams", name, "download.mp4"] => Content::Download(
                self.download(&open, name.trim_start_matches('='), time)
                    .await?,
            ),
            _ => open.get(path).await?,
        };
        // A listing changes when a segment turns out to be damaged, or a recorder returns late.
        let is_final = is_finished && (path.ends_with(".m4s") || path.contains("/init-"));
        Ok(Replay {
            room: RoomName { tenant, room },
            content_type: content_type(path),
            lifetime_s: if is_final { FINAL_S } else { CHANGING_S },
            content,
        })
    }

    /// What a link is for. While no controller responds, a link that was valid stays so until it expires.
    async fn check(&self, link: &str) -> Result<StoredRecording, ReplayError> {
        let key = link.to_owned();
        let known = self.links.lock().get(&key);
        if let Some(known) = &known {
            let is_finished = known.recording.finished > 0;
            let recheck = if is_finished {
                RECHECK_FINISHED
            } else {
                RECHECK
            };
            if known.expires_ms <= wall_micros() / 1_000 {
                return Err(ReplayError::Expired);
            } else if known.checked.elapsed() < recheck || !self.node.has_controller() {
                return Ok(known.recording.clone());
            }
            // Other requests need not wait for this one.
            let checked = Instant::now();
            (self.links.lock()).put(
                key.clone(),
                Link {
                    checked,
                    ..known.clone()
                },
                MAX_LINKS,
            );
        }
        let _turn = match known {
            None => self.lookups.acquire().await.ok(),
            Some(_) => None,
        };
        let request = FindRecordingsRequest {
            link: key.clone(),
            ..FindRecordingsRequest::default()
        };
        let found = match (self.node.find_recordings(request).await, known) {
            (Ok(mut found), _) => found.recordings.pop().unwrap_or_default(),
            (Err(ClaimError::Unavailable(_)), Some(known)) => return Ok(known.recording),
            (Err(why), _) => {
                self.links.lock().0.retain(|it| it.0 != key);
                return Err(why.into());
            }
        };
        let link = Link {
            recording: found.recording.unwrap_or_default(),
            expires_ms: found.expires_ms,
            checked: Instant::now(),
        };
        Ok(self.links.lock().put(key, link, MAX_LINKS).recording)
    }

    async fn open(&self, recording: StoredRecording) -> Result<Arc<Open>, ReplayError> {
        let open = {
            let mut all = self.open.lock();
            match all
                .get(&recording.id)
                .filter(|it| it.archive.recording == recording)
            {
                Some(open) => open,
                None => {
                    let (id, storage) =
                        (recording.id.clone(), self.recorder.stores.open(&recording)?);
                    all.put(id, Open::new(Archive::new(recording, storage)), MAX_OPEN)
                }
            }
        };
        open.load().await?;
        Ok(open)
    }

    async fn download(
        &self,
        open: &Open,
        name: &str,
        time: Range<u64>,
    ) -> Result<Arc<Download>, ReplayError> {
        let archive = &open.archive;
        let segments = archive.index.read().playable(name).count();
        let key = (
            archive.recording.id.clone(),
            name.to_owned(),
            time.clone(),
            segments,
        );
        let cell = {
            let mut all = self.downloads.lock();
            (all.get(&key)).unwrap_or_else(|| all.put(key, Arc::default(), MAX_DOWNLOADS))
        };
        let new = || async {
            Download::new(archive.clone(), name, time)
                .await
                .map(Arc::new)
        };
        cell.get_or_try_init(new).await.cloned()
    }
}

impl Open {
    fn new(archive: Archive) -> Arc<Open> {
        Arc::new(Open {
            archive: Arc::new(archive),
            loaded: AsyncMutex::default(),
            rendered: Mutex::default(),
        })
    }

    async fn load(&self) -> Result<(), StoreError> {
        let is_finished = self.archive.recording.finished > 0;
        let mut loaded = self.loaded.lock().await;
        match *loaded {
            Some(at) if is_finished || at.elapsed() < RECHECK => return Ok(()),
            _ if is_finished => self.archive.load_finished().await?,
            _ => self.archive.load_copies().await?,
        }
        self.rendered.lock().clear();
        *loaded = Some(Instant::now());
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<Content, ReplayError> {
        let archive = self.archive.clone();
        let unknown = ReplayError::UnknownFile;
        let bytes = match path.split('/').collect::<Vec<_>>()[..] {
            ["chat.txt"] => {
                let numbers = stream::iter(0..archive.manifest().messages.pages);
                let page = move |number| {
                    let archive = archive.clone();
                    async move { archive.page(number).await }
                };
                let text = numbers
                    .map(page)
                    .buffered(4)
                    .map_ok(|it| pages::chat(&it).into());
                return Ok(Content::Text(text.err_into().boxed()));
            }
            ["messages", name] => {
                let number = name
                    .strip_suffix(".jsonl")
                    .and_then(|it| it.parse::<u16>().ok());
                archive.page(number.ok_or(unknown)?.into()).await?
            }
            ["streams", stream, name] if name.ends_with(".m4s") => {
                let stream = stream.trim_start_matches('=');
                let position = Position::parse(name.trim_end_matches(".m4s"));
                let position =
                    position.filter(|it| archive.index.read().copies(stream, *it).is_some());
                let found = archive.segment(stream, position.ok_or(unknown)?).await?;
                if found.is_none() {
                    self.rendered.lock().clear();
                }
                found.ok_or(ReplayError::Damaged)?.1
            }
            _ => {
                let mut rendered = self.rendered.lock();
                match rendered.get(path) {
                    Some(bytes) => bytes.clone(),
                    None => {
                        let bytes = render(&archive, path).ok_or(unknown)?;
                        rendered.entry(path.into()).or_insert(bytes).clone()
                    }
                }
            }
        };
        Ok(Content::Whole(bytes))
    }
}

/// The manifest, a playlist or an init segment.
fn render(archive: &Archive, path: &str) -> Option<Bytes> {
    if path == "manifest.json" {
        return serde_json::to_vec(&archive.manifest())
            .ok()
            .map(Bytes::from);
    }
    let (folder, name) = path.strip_prefix("streams/")?.split_once('/')?;
    let index = archive.index.read();
    let stream = index
        .streams
        .keys()
        .find(|it| crate::index::folder(it) == folder)?;
    let Some(name) = name.strip_suffix(".m3u8") else {
        let mut formats: Vec<_> = index.best(stream).map(|it| &it.format).collect();
        formats.dedup();
        let format = formats
            .into_iter()
            .find(|it| playlist::init_name(it) == name)?;
        return Some(fmp4::init(&format.catalog()));
    };
    let mut parts = parts(&index, stream);
    let segments = match (0..parts.len()).find(|it| name == format!("part-{it}")) {
        Some(number) => parts.swap_remove(number),
        None => (name == "index").then(|| parts.concat())?,
    };
    let uri = |segment: &Segment| format!("{}.m4s", segment.position);
    Some(playlist::write(&segments, archive.recording.finished > 0, uri).into())
}
