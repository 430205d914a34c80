//! Serves the files below a recording's link. Playlists are made from the index, so a recording plays while it is in
//! progress, and a segment's URI does not depend on the copy.

use std::{
    ops::Range,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{FindRecordingsRequest, FoundRecordings, ShareTerms, StoredRecording},
    ids::RoomName,
};
use longspan_relay::node::{ClaimError, Handle};
use longspan_rooms::{controller::find_recordings, groups::group_of};
use tokio::{
    sync::{OnceCell, Semaphore},
    time::Instant,
};

use crate::{
    archive::Archive,
    decks::Format,
    download::Download,
    manifest::MANIFEST,
    open::{Content, EXPORT, Open, RECHECK},
    public,
    recent::Recent,
    recorder::Recorder,
    replay_error::ReplayError,
    storage::{StoreError, content_type},
};

/// The controller is asked again after this time once a recording is finished.
const RECHECK_FINISHED: Duration = Duration::from_secs(5);
/// Links and recordings that are kept. The one that was used longest ago makes room.
const MAX_LINKS: usize = 4_096;
const MAX_OPEN: usize = 256;
/// A recording's index is kept for this long after its last request.
const IDLE: Duration = Duration::from_secs(300);
/// Downloads whose headers are kept. That of eight hours has 20 MB.
const MAX_DOWNLOADS: usize = 16;
/// Those that are made at once.
// limit: MP4 downloads prepared at once | node: none | Further ones wait
const HEADERS: usize = 4;
/// Pages of messages that are kept. One of a recording in progress is made of up to a few hundred objects.
const MAX_PAGES: usize = 64;
/// A page counts once for each this many bytes.
const PAGE_BYTES: usize = 2 << 20;
/// Concurrent lookups of unknown links, which anybody can send.
// limit: lookups of unknown replay links at once | node: none | Further ones wait
const LOOKUPS: usize = 16;
/// For how many seconds caches may keep a file that may change, or that is final.
const CHANGING_S: u64 = 1;
const FINAL_S: u64 = 3_600;
/// The same for a final file below the link of a share, which can be revoked.
const SHARED_S: u64 = 50;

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

/// Serves the files of recordings to holders of a link.
pub struct Replays {
    node: Handle,
    recorder: Arc<Recorder>,
    links: Recent<String, Link>,
    lookups: Semaphore,
    open: Recent<String, Arc<Open>>,
    pages: Recent<PageKey, Shared<Bytes>>,
    downloads: Recent<DownloadKey, Shared<Arc<Download>>>,
    headers: Semaphore,
}

#[derive(Clone, PartialEq)]
struct PageKey {
    recording: String,
    finished: u32,
    number: u64,
    sources: usize,
    has_chat: bool,
}

/// The recording, the stream, the time, and the number of the stream's segments.
type DownloadKey = (String, String, Range<u64>, usize);

/// Made once for all who request it meanwhile.
type Shared<T> = Arc<OnceCell<T>>;

#[derive(Clone)]
struct Link {
    recording: StoredRecording,
    share: Option<ShareTerms>,
    expires_ms: u64,
    checked: Instant,
}

impl Replays {
    /// Reads the stores of `recorder`.
    pub fn new(node: Handle, recorder: Arc<Recorder>) -> Replays {
        Replays {
            node,
            recorder,
            links: Recent::new(MAX_LINKS),
            lookups: Semaphore::new(LOOKUPS),
            open: Recent::new(MAX_OPEN),
            pages: Recent::new(MAX_PAGES),
            downloads: Recent::new(MAX_DOWNLOADS),
            headers: Semaphore::new(HEADERS),
        }
    }

    /// Watches the spools, and forgets what is no longer requested. Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let sweep = async {
                loop {
                    tokio::time::sleep(IDLE / 10).await;
                    self.open.sweep(IDLE);
                    self.pages.sweep(IDLE);
                    self.downloads.sweep(IDLE);
                    self.recorder.cache.sweep(IDLE);
                }
            };
            tokio::join!(self.recorder.run(), sweep);
        })
    }

    /// The recordings that a share leads to. Anybody can ask.
    pub fn shared(
        &self,
        request: FindRecordingsRequest,
    ) -> BoxFuture<'_, Result<FoundRecordings, ReplayError>> {
        Box::pin(async move {
            let _turn = self.lookups.acquire().await;
            Ok(find_recordings(&self.node, request).await?)
        })
    }

    /// The file at `path` below a link. `time` selects the segments of a download, in Unix ms.
    pub fn get<'a>(
        &'a self,
        link: &'a str,
        path: &'a str,
        time: Range<u64>,
    ) -> BoxFuture<'a, Result<Replay, ReplayError>> {
        Box::pin(async move {
            let Link {
                recording, share, ..
            } = self.check(link, path == EXPORT).await?;
            if let Some(withheld) = share.as_ref().and_then(|share| withheld(share, path)) {
                return Err(ReplayError::NotShared(withheld));
            }
            let has_chat = share.as_ref().is_none_or(|share| share.chat);
            let is_finished = recording.finished > 0;
            let open = self.open(recording)?;
            let room = open.archive.room().ok_or(ReplayError::UnknownFile)?;
            let content = async {
                let spool = self
                    .recorder
                    .live
                    .lock()
                    .get(&open.archive.recording.id)
                    .and_then(Weak::upgrade);
                open.load(self.node.id(), spool).await?;
                Ok::<_, ReplayError>(match path.split('/').collect::<Vec<_>>()[..] {
                    [MANIFEST] => Content::Whole(open.public_manifest()),
                    ["streams", name, ..] if group_of(name).is_some() => {
                        return Err(ReplayError::UnknownFile);
                    }
                    ["slides", deck, page] if !open.has_shown(deck, page).await? => {
                        return Err(ReplayError::UnknownFile);
                    }
                    ["streams", name, "download.mp4"] => Content::Download(
                        self.download(&open, name.trim_start_matches('='), time)
                            .await?,
                    ),
                    ["streams", name, "compatible.mp4"] => {
                        open.converted_download(name, time).await?
                    }
                    ["messages", name] => {
                        Content::Whole(self.page(&open.archive, name, has_chat).await?)
                    }
                    _ => open.get(path).await?,
                })
            };
            let content = content.await;
            if is_finished && open.archive.is_damaged.swap(false, Relaxed) {
                open.rendered.lock().clear();
                self.report_damage(link);
            }
            let content = content?;
            // A listing changes when a segment turns out to be damaged, or a recorder returns late.
            let is_final = is_finished
                && (path.ends_with(".m4s")
                    || path.contains("/init-")
                    || path.starts_with("slides/"));
            let content_type = match &content {
                Content::Whole(image) if path.starts_with("slides/") => Format::of(image)
                    .map_err(|_| ReplayError::Damaged)?
                    .content_type(),
                _ => content_type(path),
            };
            Ok(Replay {
                room,
                content_type,
                lifetime_s: match (is_final, share) {
                    (false, _) => CHANGING_S,
                    (true, None) => FINAL_S,
                    (true, Some(_)) => SHARED_S,
                },
                content,
            })
        })
    }

    /// What a link is for. While no controller responds, a link that was valid stays so until it expires.
    /// `needs_export`: it may have become ready a moment ago.
    async fn check(&self, link: &str, needs_export: bool) -> Result<Link, ReplayError> {
        let mut is_due = true;
        let known = self.links.update(link.into(), |known| {
            let mut known = known?;
            let is_finished = known.recording.finished > 0;
            is_due = known.checked.elapsed()
                >= if is_finished {
                    RECHECK_FINISHED
                } else {
                    RECHECK
                };
            is_due |= needs_export && known.recording.export.is_none();
            if is_due {
                // Other requests need not wait for this one.
                known.checked = Instant::now();
            }
            Some(known)
        });
        let _turn = match &known {
            Some(known) if known.expires_ms <= unix_ms() => {
                return Err(ReplayError::Expired);
            }
            Some(known) if !is_due || !self.node.has_controller() => {
                return Ok(known.clone());
            }
            Some(_) if !needs_export => None,
            _ => self.lookups.acquire().await.ok(),
        };
        let request = FindRecordingsRequest {
            link: link.into(),
            ..FindRecordingsRequest::default()
        };
        let found = match (find_recordings(&self.node, request).await, known) {
            (Err(ClaimError::Unavailable(_)), Some(known)) => return Ok(known),
            (found, _) => found,
        };
        let checked = found.map(|mut all| {
            let found = all.recordings.pop().unwrap_or_default();
            Link {
                recording: found.recording.unwrap_or_default(),
                share: all.share,
                expires_ms: found.expires_ms,
                checked: Instant::now(),
            }
        });
        self.links
            .update(link.into(), |_| checked.as_ref().ok().cloned());
        Ok(checked?)
    }

    /// The controller then has the recording verified, so that its gaps are known everywhere.
    fn report_damage(&self, link: &str) {
        let node = self.node.clone();
        let request = FindRecordingsRequest {
            link: link.into(),
            is_damaged: true,
            ..FindRecordingsRequest::default()
        };
        tokio::spawn(async move { find_recordings(&node, request).await });
    }

    fn open(&self, recording: StoredRecording) -> Result<Arc<Open>, ReplayError> {
        let archive = self.recorder.archive(recording)?;
        let open = self.open.update(archive.recording.id.clone(), |known| {
            let known = known.filter(|it| it.archive.recording == archive.recording);
            let converter = self.recorder.streams.converter.clone();
            known.or_else(|| Some(Open::with_converter(archive, converter)))
        });
        open.ok_or(ReplayError::UnknownFile)
    }

    async fn page(
        &self,
        archive: &Archive,
        name: &str,
        has_chat: bool,
    ) -> Result<Bytes, ReplayError> {
        let number = name
            .strip_suffix(".jsonl")
            .and_then(|it| it.parse::<u16>().ok());
        let number = number.ok_or(ReplayError::UnknownFile)?.into();
        let key = PageKey {
            recording: archive.recording.id.clone(),
            finished: archive.recording.finished,
            number,
            sources: archive.sources(number).len(),
            has_chat,
        };
        let cell = self.pages.get_or_default(key.clone());
        let read = || async {
            let page = archive.page(number).await?;
            let public =
                tokio::task::spawn_blocking(move || Bytes::from(public::page(&page, has_chat)));
            (public.await).map_err(|why| StoreError::Failed(why.to_string()))
        };
        let page = cell.get_or_try_init(read).await?.clone();
        self.pages
            .update_weighing(key, page.len().div_ceil(PAGE_BYTES), |_| Some(cell));
        Ok(page)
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
        let new = || async {
            let _turn = self.headers.acquire().await;
            Download::new(archive.clone(), name, time)
                .await
                .map(Arc::new)
        };
        self.downloads
            .get_or_default(key)
            .get_or_try_init(new)
            .await
            .cloned()
    }
}

/// What a file is part of, if a share does not include that.
fn withheld(share: &ShareTerms, path: &str) -> Option<&'static str> {
    match path.rsplit('/').next()? {
        "chat.txt" if !share.chat => Some("the chat"),
        "download.mp4" | "compatible.mp4" | EXPORT if !share.download => Some("downloads"),
        _ => None,
    }
}
