//! The files of one recording that is being read. They are made from its index, so they exist while it is in progress.

use std::{collections::HashMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use longspan_media::{
    VideoCodec,
    captions::{is_language, spoken_cues, webvtt},
    fmp4,
    recording::Format,
};
use longspan_streams::transcoding::Converter;
use parking_lot::Mutex;
use tokio::{sync::Mutex as AsyncMutex, time::Instant};

use crate::{
    archive::Archive,
    compatible::{BLACK_PREFIX, Compatible, PREFIX},
    decks::DeckError,
    download::Download,
    index::Position,
    lesson::{Lesson, OUTLINE, parse_slide},
    manifest::{Conversion, MANIFEST, RecordedStream},
    pages, playlist, public,
    replay_error::ReplayError,
    spool::Spool,
    storage::{StoreError, found},
    timeline::{parts, placed},
};

/// The path of its export.
pub const EXPORT: &str = "lesson.mp4";
/// The index of a recording in progress is read again after this time.
pub const RECHECK: Duration = Duration::from_millis(500);
/// The same for all its messages.
const REREAD: Duration = Duration::from_secs(30);
/// The same if they have not shown a slide that is requested.
const REREAD_FOR_SLIDE: Duration = Duration::from_secs(5);
/// The key of the manifest of links among the rendered files. It is no path.
const PUBLIC_MANIFEST: &str = "/";
/// How often a bucket is asked for new packs while a recording is in progress: by an edge that has no spool of it, and by
/// one that needs them only to fill holes.
const POLL_BUCKET: Duration = Duration::from_secs(5);
const POLL_BUCKET_BESIDE_SPOOL: Duration = Duration::from_secs(20);
/// How long one request for a download converts. Proxies wait 30 s or more for a response.
const CONVERTING: Duration = Duration::from_secs(15);

/// The stream, the time, and the number of the stream's segments.
type DownloadKey = (String, Range<u64>, usize);

/// The content of a file.
pub enum Content {
    /// All of it.
    Whole(Bytes),
    /// Text of unknown length.
    Text(BoxStream<'static, Result<Bytes, ReplayError>>),
    /// An MP4 file.
    Download(Arc<Download>),
}

pub struct Open {
    pub archive: Arc<Archive>,
    /// When the index was last read, and when the store was last asked for it.
    loaded: AsyncMutex<Option<(Instant, Instant)>>,
    /// The manifest and playlists of the present index, by path.
    pub rendered: Mutex<HashMap<String, Bytes>>,
    /// What its messages say, and when they were read.
    lesson: AsyncMutex<Option<(Instant, Arc<Lesson>)>>,
    compatible: Arc<Compatible>,
    black: Arc<Compatible>,
    /// The last converted download, whose ranges a player requests one after another.
    converted: Mutex<Option<(DownloadKey, Arc<Download>)>>,
}

impl Open {
    /// It converts no video.
    pub fn new(archive: Archive) -> Arc<Open> {
        Open::with_converter(archive, Arc::default())
    }

    pub fn with_converter(archive: Archive, converter: Arc<Converter>) -> Arc<Open> {
        let archive = Arc::new(archive);
        Arc::new(Open {
            compatible: Compatible::new(archive.clone(), converter.clone(), false),
            black: Compatible::new(archive.clone(), converter, true),
            converted: Mutex::default(),
            archive,
            loaded: AsyncMutex::default(),
            rendered: Mutex::default(),
            lesson: AsyncMutex::default(),
        })
    }

    /// `spool`: that of this `edge`, if it is a recorder.
    pub async fn load(&self, edge: &str, spool: Option<Arc<Spool>>) -> Result<(), ReplayError> {
        let (archive, recording) = (&self.archive, &self.archive.recording);
        let mut loaded = self.loaded.lock().await;
        if loaded.is_some_and(|(at, _)| recording.finished > 0 || at.elapsed() < RECHECK) {
            return Ok(());
        }
        let spool = spool.filter(|_| recording.is_packed && recording.finished == 0);
        let is_slow = recording.is_packed && recording.ended_ms == 0 && archive.storage.is_bucket();
        let pause = match (is_slow, &spool) {
            (false, _) => Duration::ZERO,
            (true, None) => POLL_BUCKET,
            (true, Some(_)) => POLL_BUCKET_BESIDE_SPOOL,
        };
        let polled = loaded.map(|(_, at)| at).filter(|at| at.elapsed() < pause);
        if recording.finished > 0 {
            archive.load_finished().await?;
            if archive.index.read().is_empty() {
                return Err(ReplayError::Missing);
            }
        } else if polled.is_none() {
            archive.load_copies(false).await?;
        }
        if let Some(spool) = spool {
            archive.follow_spool(edge, spool).await;
        }
        archive.load_spool().await?;
        self.rendered.lock().clear();
        *loaded = Some((Instant::now(), polled.unwrap_or_else(Instant::now)));
        Ok(())
    }

    /// The manifest for those who have a link.
    pub fn public_manifest(&self) -> Bytes {
        let render = || {
            let mut manifest = public::manifest(self.archive.manifest());
            (manifest.streams.iter_mut()).for_each(|stream| self.offer_conversion(stream));
            Bytes::from(serde_json::to_vec(&manifest).expect("all keys are text"))
        };
        let mut rendered = self.rendered.lock();
        let known = rendered.entry(PUBLIC_MANIFEST.into());
        known.or_insert_with(render).clone()
    }

    fn offer_conversion(&self, stream: &mut RecordedStream) {
        let ability = (self.compatible).ability(&self.archive.index.read(), &stream.stream);
        stream.compatible = ability.map(|ability| Conversion {
            playlist: stream.playlist.replace("/index.m3u8", "/compatible.m3u8"),
            problem: ability.err(),
        });
    }

    /// What makes a converted file, and the name of its source.
    fn conversion<'a>(&self, name: &'a str) -> Option<(&Compatible, &'a str)> {
        match name.strip_prefix(BLACK_PREFIX) {
            Some(source) => Some((&self.black, source)),
            None => Some((&self.compatible, name.strip_prefix(PREFIX)?)),
        }
    }

    /// `compatible.mp4` of a stream. `time` selects its segments, in Unix ms.
    pub async fn converted_download(
        &self,
        folder: &str,
        time: Range<u64>,
    ) -> Result<Content, ReplayError> {
        let name = folder.trim_start_matches('=');
        let segments = self.archive.index.read().playable(name).count();
        let key = (name.to_owned(), time.clone(), segments);
        let known = self.converted.lock().clone();
        if let Some((_, download)) = known.filter(|(known, _)| *known == key) {
            return Ok(Content::Download(download));
        }
        let (archive, compatible) = (self.archive.clone(), self.compatible.clone());
        let download = Download::converted(archive, compatible, (name, time), CONVERTING).await?;
        let download = Arc::new(download);
        *self.converted.lock() = Some((key, download.clone()));
        Ok(Content::Download(download))
    }

    /// Whether a link may lead to a slide. A finished recording has only those that were shown, but one in progress reads
    /// from the decks.
    pub async fn has_shown(&self, deck: &str, page: &str) -> Result<bool, ReplayError> {
        let slide = Some(format!("{deck}/{page}"));
        let shows = |lesson: Arc<Lesson>| lesson.turns.iter().any(|turn| turn.slide == slide);
        Ok(self.archive.recording.finished > 0
            || shows(self.lesson(Duration::MAX).await?)
            || shows(self.lesson(REREAD_FOR_SLIDE).await?))
    }

    /// `max_age`: what was read earlier of a recording in progress is read again.
    async fn lesson(&self, max_age: Duration) -> Result<Arc<Lesson>, ReplayError> {
        let mut known = self.lesson.lock().await;
        known.take_if(|(read, _)| self.archive.recording.finished == 0 && read.elapsed() > max_age);
        if let Some((_, lesson)) = &*known {
            return Ok(lesson.clone());
        }
        let lesson = Arc::new(self.archive.lesson().await?);
        Ok(known.insert((Instant::now(), lesson)).1.clone())
    }

    pub async fn get(&self, path: &str) -> Result<Content, ReplayError> {
        let archive = self.archive.clone();
        let unknown = ReplayError::UnknownFile;
        let bytes = match path.split('/').collect::<Vec<_>>()[..] {
            ["chat.txt"] => {
                let numbers = stream::iter(0..archive.manifest().messages.pages);
                let page = move |number| {
                    let archive = archive.clone();
                    async move { archive.page(number).await }
                };
                let text = numbers.map(page).buffered(4).and_then(async |page| {
                    let text = tokio::task::spawn_blocking(move || pages::chat(&page).into()).await;
                    text.map_err(|why| StoreError::Failed(why.to_string()))
                });
                return Ok(Content::Text(text.err_into().boxed()));
            }
            [EXPORT] => {
                return Ok(Content::Download(Arc::new(
                    Download::export(archive).ok_or(ReplayError::NotExported)?,
                )));
            }
            [OUTLINE] => {
                let stored = archive.outline.read().clone();
                let outline = match stored {
                    Some(stored) => stored,
                    None => self
                        .lesson(REREAD)
                        .await?
                        .outline(archive.manifest().ended_ms),
                };
                serde_json::to_vec(&outline)
                    .expect("all keys are text")
                    .into()
            }
            ["captions", name] => {
                let language = name
                    .strip_suffix(".vtt")
                    .filter(|language| is_language(language));
                let language = language.ok_or(ReplayError::UnknownFile)?;
                if let Some(stored) = found(archive.storage.get(path).await)? {
                    return Ok(Content::Whole(stored));
                }
                let lesson = self.lesson(REREAD).await?;
                let captions = lesson.captions.get(language).ok_or(unknown)?;
                webvtt("", &spoken_cues(captions, archive.manifest().zero_ms())).into()
            }
            ["slides", ..] => {
                let slide = path
                    .strip_prefix("slides/")
                    .filter(|slide| parse_slide(slide).is_some());
                match (slide, archive.recording.finished) {
                    (None, _) => return Err(unknown),
                    (Some(slide), 0) => {
                        archive
                            .live_slide(slide)
                            .await
                            .map_err(|error| match error {
                                DeckError::Unknown => unknown,
                                error => ReplayError::Unavailable(error.to_string()),
                            })?
                    }
                    _ => found(archive.cached(path).await)?.ok_or(unknown)?,
                }
            }
            ["streams", stream, name] if name.ends_with(".m4s") => {
                let stream = stream.trim_start_matches('=');
                let (compatible, source) = self.conversion(name).unzip();
                let position = Position::parse(source.unwrap_or(name).trim_end_matches(".m4s"));
                let position =
                    position.filter(|it| archive.index.read().copies(stream, *it).is_some());
                let position = position.ok_or(unknown)?;
                let found = match compatible {
                    Some(compatible) => compatible.segment(stream, position).await?,
                    None => archive.segment(stream, position).await?,
                };
                if found.is_none() {
                    self.rendered.lock().clear();
                }
                found.ok_or(ReplayError::Damaged)?.1
            }
            ["streams", stream, name] if let Some((compatible, source)) = self.conversion(name) => {
                compatible
                    .init(stream.trim_start_matches('='), source)
                    .await?
            }
            _ => {
                let mut rendered = self.rendered.lock();
                match rendered.get(path) {
                    Some(bytes) => bytes.clone(),
                    None => {
                        let bytes = render(&archive, &self.compatible, path).ok_or(unknown)?;
                        rendered.entry(path.into()).or_insert(bytes).clone()
                    }
                }
            }
        };
        Ok(Content::Whole(bytes))
    }
}

/// The manifest, a playlist or an init segment.
fn render(archive: &Archive, compatible: &Compatible, path: &str) -> Option<Bytes> {
    if path == MANIFEST {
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
    let all = placed(&index, stream);
    let mut parts = parts(&all).into_iter().enumerate();
    let part = parts.find(|(number, _)| name == format!("part-{number}"));
    let is_whole = ["index", "compatible", "published"].contains(&name);
    let segments = part.map(|it| it.1).or(is_whole.then_some(&all))?;
    // No browser plays VP8 in MP4.
    let has_vp8 = (segments.iter()).any(|(_, it)| it.format.codec() == VideoCodec::Vp8);
    let is_converted = name == "compatible" || (has_vp8 && name != "published");
    let prefix = |format: &Format| match is_converted.then(|| compatible.check(format)) {
        None => "",
        Some(Ok(())) => PREFIX,
        Some(Err(_)) => BLACK_PREFIX,
    };
    let text = playlist::write_with(
        segments,
        archive.recording.finished > 0,
        |format| prefix(format).to_owned() + &playlist::init_name(format),
        |segment| format!("{}{}.m4s", prefix(&segment.format), segment.position),
    );
    Some(text.into())
}
