//! Composes a recording into one MP4 file, from the files of its replay (docs/decisions/export.md).
//!
//! ffmpeg encodes one scene at a time from the segments that it covers, and then joins them.

mod arguments;
pub mod clips;
mod drawing;
mod fonts;
mod problems;
mod scenes;
mod shapes;
mod text;
mod viewport;

use std::{
    fmt::Write,
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use longspan_jobs::batch;
use longspan_media::{
    captions::{spoken_cues, webvtt},
    fmp4,
};
use tempfile::TempDir;
use tokio::{io::AsyncReadExt, process::Command, time::timeout};

use self::{
    arguments::{Files, MOVING, OUTPUT, SCENES, SLIDE, STILL},
    drawing::Drawing,
    problems::Problems,
    scenes::{FRAME, Scene, Timeline},
    text::Font,
    viewport::Area,
};
use crate::{
    archive::{page_path, read_page},
    decks::Format,
    lesson::{Lesson, slide_path},
    manifest::{MANIFEST, Manifest, RecordedStream, VERSION},
    spool::blocking,
};

// limit: streams at once in an export | room | The export fails
const MAX_INPUTS: usize = 40;
// limit: changes of the layout in an export | room | The export fails
const MAX_SCENES: usize = 20_000;
/// Files that are read at once.
const READS: usize = 4;
/// The largest file of a scene, in bytes: 60 Mbit/s.
const SCENE_BYTES: u64 = 256 << 20;
/// What is left to the disk's other users.
const RESERVE: u64 = 512 << 20;
/// How long ffmpeg may take for a scene, or to join an hour. It gets only the CPU time that live work leaves.
const STEP_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The part of the progress that the scenes are.
const SCENES_PERCENT: u64 = 95;

/// Reads a file below a recording's link; none if there is no such file.
pub type Read<'a> = dyn Fn(String) -> BoxFuture<'a, Result<Option<Bytes>, String>> + Sync + 'a;

/// How to compose.
pub struct Options {
    /// The program.
    pub ffmpeg: PathBuf,
    /// Whether it runs in the sandbox, and yields to live work.
    pub is_sandboxed: bool,
    /// Instead of x264.
    pub uses_openh264: bool,
    /// Of the 16:9 video.
    pub height: u32,
    /// The only stream whose video is shown.
    pub stream: Option<String>,
    /// Where a temporary folder is made.
    pub folder: PathBuf,
}

/// Why there is no file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// [`Options::stream`] is not in the recording.
    #[error("the recording has no stream {0:?}; it has: {1}")]
    UnknownStream(String, String),
    /// The recording is empty, or exceeds a limit.
    #[error("{0}")]
    Refused(String),
    /// The store, the disk or ffmpeg has failed.
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for Error {
    fn from(why: io::Error) -> Error {
        Error::Failed(format!("cannot write temporary files: {why}"))
    }
}

/// The result. Its file is deleted with it.
pub struct Composed {
    folder: TempDir,
    /// Its length.
    pub duration_ms: u64,
    /// Its size.
    pub bytes: u64,
    /// How much of the recording is missing, which it cannot show either.
    pub missing_ms: u64,
    /// What else it lacks, as sentences: characters, slides and strokes.
    pub problems: Vec<String>,
}

impl Composed {
    /// The file.
    pub fn path(&self) -> PathBuf {
        self.folder.path().join(OUTPUT)
    }
}

struct Work<'a, 'b> {
    read: &'b Read<'a>,
    options: &'b Options,
    folder: &'b Path,
    canvas: Area,
    fonts: Arc<[Font]>,
    problems: Problems,
}

/// Composes a recording. `progress` gets percentages.
pub fn run<'a>(
    read: &'a Read<'a>,
    options: &'a Options,
    progress: &'a (dyn Fn(u32) + Sync),
) -> BoxFuture<'a, Result<Composed, Error>> {
    Box::pin(async move {
        fs::create_dir_all(&options.folder)?;
        let folder = tempfile::Builder::new()
            .prefix(".longspan-export-")
            .tempdir_in(&options.folder)?;
        let mut work = Work {
            read,
            options,
            folder: folder.path(),
            canvas: Area::canvas(options.height),
            fonts: Arc::default(),
            problems: Problems::default(),
        };
        let manifest = serde_json::from_slice::<Manifest>(&work.get(MANIFEST.into()).await?).ok();
        let manifest = manifest.filter(|manifest| manifest.version == VERSION);
        let manifest = manifest.ok_or_else(|| {
            Error::Failed("the recording has a newer format; upgrade longspan".into())
        })?;
        let (streams, mut clips) = (streams(&manifest, options.stream.as_deref())?, Vec::new());
        for (index, stream) in streams.iter().enumerate() {
            // An edge of the previous release has only the other one (`release_0_9`).
            let published = stream.playlist.replace("/index.m3u8", "/published.m3u8");
            let playlist = match read(published).await {
                Ok(Some(playlist)) => playlist,
                _ => work.get(stream.playlist.clone()).await?,
            };
            clips.extend(clips::clips(
                index,
                stream,
                &String::from_utf8_lossy(&playlist),
            ));
        }
        let pages =
            stream::iter(0..manifest.messages.pages).map(|number| work.get(page_path(number)));
        let read_page = async |lesson, page| {
            read_page(lesson, page)
                .await
                .map_err(|why| Error::Failed(why.to_string()))
        };
        let lesson = pages
            .buffered(READS)
            .try_fold(Lesson::with_strokes(), read_page)
            .await?;
        let names = lesson.names.values().map(String::as_str);
        let characters = lesson
            .ink
            .texts()
            .chain(names)
            .flat_map(str::chars)
            .collect();
        work.fonts = blocking(|| Ok(fonts::load(characters))).await?.into();
        work.problems.lacks_strokes = lesson.ink.is_full();
        let timeline = Timeline {
            streams: &streams,
            clips: &clips,
            lesson: &lesson,
            zero: manifest.zero_ms() * 1_000,
            canvas: work.canvas,
            only: options.stream.as_deref(),
        };
        let cuts = timeline.cuts();
        let frames = match cuts[..] {
            [] | [_] => return Err(Error::Refused("the recording has no video or audio".into())),
            [.., end] if cuts.len() <= MAX_SCENES => end,
            _ => {
                return Err(Error::Refused(format!(
                    "its streams and its board change more than {MAX_SCENES} times"
                )));
            }
        };
        let (mut list, mut bytes) = (String::from("ffconcat version 1.0\n"), 0);
        for (number, cut) in cuts.windows(2).enumerate() {
            // Joining needs as much again.
            work.check_space(bytes + SCENE_BYTES)?;
            let file = arguments::scene_file(number);
            bytes += work
                .encode(&timeline.scene(cut[0]..cut[1]), &lesson, &file)
                .await?;
            let _ = writeln!(
                list,
                "file {file}\nduration {}us",
                (cut[1] - cut[0]) * FRAME
            );
            progress((cut[1] * SCENES_PERCENT / frames) as u32);
        }
        let (duration_ms, mut languages) = (frames * FRAME / 1_000, Vec::new());
        work.write(SCENES, list.into()).await?;
        for (language, captions) in &lesson.captions {
            let mut cues = spoken_cues(captions, manifest.zero_ms());
            cues.retain(|cue| cue.start_ms < duration_ms);
            for cue in &mut cues {
                cue.end_ms = cue.end_ms.min(duration_ms);
                // ffmpeg passes subtitles on as ASS, in which these begin commands.
                cue.text = cue
                    .text
                    .replace('{', "｛")
                    .replace('}', "｝")
                    .replace('\\', "＼");
            }
            if !cues.is_empty() {
                work.write(
                    &arguments::captions_file(languages.len()),
                    webvtt("", &cues).into(),
                )
                .await?;
                languages.push(language.as_str());
            }
        }
        let patience = STEP_TIMEOUT * (duration_ms / 3_600_000 + 1) as u32;
        let bytes = work
            .ffmpeg(
                &arguments::join(languages.into_iter()),
                OUTPUT,
                2 * bytes + SCENE_BYTES,
                patience,
            )
            .await?;
        Ok(Composed {
            problems: work.problems.sentences(),
            folder,
            duration_ms,
            bytes,
            missing_ms: manifest.missing_ms(),
        })
    })
}

/// Those of the main room and the chosen one. The longest video is first.
fn streams<'a>(
    manifest: &'a Manifest,
    chosen: Option<&str>,
) -> Result<Vec<&'a RecordedStream>, Error> {
    let is_chosen = |stream: &RecordedStream| chosen == Some(&stream.stream);
    if let Some(name) = chosen.filter(|_| !manifest.streams.iter().any(is_chosen)) {
        let known = Vec::from_iter(manifest.streams.iter().map(|stream| &*stream.stream));
        return Err(Error::UnknownStream(name.into(), known.join(", ")));
    }
    let mut streams = Vec::from_iter(
        manifest
            .streams
            .iter()
            .filter(|stream| !stream.is_of_breakout_room() || is_chosen(stream)),
    );
    streams.sort_by_key(|stream| (!stream.has_video, u64::MAX - stream.duration_ms));
    Ok(streams)
}

impl Work<'_, '_> {
    async fn get(&self, path: String) -> Result<Bytes, Error> {
        let read = (self.read)(path.clone()).await;
        let read = read.and_then(|found| found.ok_or("it does not exist".into()));
        read.map_err(|why| Error::Failed(format!("cannot read {path} of the recording: {why}")))
    }

    async fn write(&self, name: &str, content: Vec<u8>) -> io::Result<()> {
        let path = self.folder.join(name);
        blocking(move || fs::write(path, content)).await
    }

    fn check_space(&self, bytes: u64) -> Result<(), Error> {
        let disk = rustix::fs::statvfs(self.folder).map_err(io::Error::from)?;
        match disk.f_bavail.saturating_mul(disk.f_frsize) >= bytes + RESERVE {
            true => Ok(()),
            false => Err(Error::Failed(format!(
                "the disk of {} is too full",
                self.options.folder.display()
            ))),
        }
    }

    /// Returns the size of the scene's file.
    async fn encode(
        &mut self,
        scene: &Scene<'_>,
        lesson: &Lesson,
        output: &str,
    ) -> Result<u64, Error> {
        if scene.inputs.len() > MAX_INPUTS {
            return Err(Error::Refused(format!(
                "it has more than {MAX_INPUTS} streams at once"
            )));
        }
        let (drawing, fonts) = (
            Drawing::new(scene, self.canvas, &lesson.names),
            self.fonts.clone(),
        );
        let scripts = blocking(move || Ok(drawing.scripts(&fonts))).await?;
        self.problems.characters.extend(scripts.missing);
        self.problems.lacks_strokes |= scripts.lacks_strokes;
        let mut shifts = Vec::new();
        for (at, input) in scene.inputs.iter().enumerate() {
            let segments = input.clip.covering(&scene.time);
            let paths = Vec::from_iter(
                [&input.clip.init]
                    .into_iter()
                    .chain(segments.iter().map(|(_, path)| path))
                    .cloned(),
            );
            let files: Vec<Bytes> = stream::iter(paths)
                .map(|path| self.get(path))
                .buffered(READS)
                .try_collect()
                .await?;
            let ((time, path), first) = (&segments[0], &files[1]);
            let timestamp = fmp4::start_time(first)
                .ok_or_else(|| Error::Failed(format!("{path} is damaged")))?;
            shifts.push(time.start as i64 - scene.time.start as i64 - timestamp as i64);
            self.write(&arguments::clip_file(at), files.concat())
                .await?;
        }
        let mut files = Files {
            shifts,
            slide: None,
            has_still: scripts.still.is_some(),
            has_moving: scripts.moving.is_some(),
        };
        for (name, script) in [(STILL, scripts.still), (MOVING, scripts.moving)] {
            self.write(name, script.unwrap_or_default().into()).await?;
        }
        let slide = scene.board.as_ref().and_then(|board| board.slide);
        if let Some(slide) = slide
            && let Some(image) = (self.read)(slide_path(slide))
                .await
                .map_err(Error::Failed)?
        {
            files.slide = Format::of(&image).ok();
            self.write(SLIDE, image.into()).await?;
        }
        loop {
            let arguments = arguments::scene(
                scene,
                &files,
                self.canvas,
                self.options.uses_openh264,
                output,
            );
            match self
                .ffmpeg(&arguments, output, SCENE_BYTES, STEP_TIMEOUT)
                .await
            {
                // Browsers could not decode it either.
                Err(why) if files.slide.take().is_some() => {
                    tracing::warn!(%why, "exporting a scene without its slide")
                }
                result => {
                    let missing = slide.filter(|_| files.slide.is_none());
                    self.problems.slides.extend(missing.map(String::from));
                    return result;
                }
            }
        }
    }

    /// Returns the size of its output.
    async fn ffmpeg(
        &self,
        arguments: &str,
        output: &str,
        max_bytes: u64,
        patience: Duration,
    ) -> Result<u64, Error> {
        /// How much of its errors is kept, in bytes.
        const KEPT: u64 = 4_096;
        self.write(output, Vec::new()).await?;
        let program = &self.options.ffmpeg;
        let mut command = match self.options.is_sandboxed {
            true => Command::from(longspan_sandbox::batch_command(
                program,
                self.folder,
                output,
                max_bytes,
            )),
            false => Command::new(program),
        };
        command
            .args(arguments.split_whitespace())
            .current_dir(self.folder)
            .kill_on_drop(true);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut errors = Vec::new();
        let run = async {
            let mut child = command.spawn()?;
            let mut stderr = child.stderr.take().expect("it is piped");
            let read = async {
                let mut chunk = [0; KEPT as usize];
                while let length @ 1.. = stderr.read(&mut chunk).await? {
                    errors.extend(&chunk[..length]);
                    errors.drain(..errors.len().saturating_sub(KEPT as usize));
                }
                io::Result::Ok(())
            };
            let exit = async {
                match self.options.is_sandboxed {
                    true => batch::wait(&mut child).await,
                    false => child.wait().await,
                }
            };
            tokio::try_join!(read, exit).map(|((), status)| status)
        };
        let why = match timeout(patience, run).await {
            Ok(Ok(status)) if status.success() => {
                match fs::metadata(self.folder.join(output))?.len() {
                    0 => "ffmpeg has written nothing".into(),
                    bytes => return Ok(bytes),
                }
            }
            Ok(Ok(status)) => format!("ffmpeg has failed ({status})"),
            Ok(Err(why)) if why.kind() == io::ErrorKind::NotFound => {
                format!("{} is not installed", program.display())
            }
            Ok(Err(why)) => format!("cannot run {}: {why}", program.display()),
            Err(_) => format!(
                "ffmpeg has not ended within {} minutes",
                patience.as_secs() / 60
            ),
        };
        let errors = String::from_utf8_lossy(&errors);
        let last = errors
            .lines()
            .rev()
            .take(2)
            .flat_map(|line| [':', ' '].into_iter().chain(line.chars().take(160)));
        Err(Error::Failed(
            why + &String::from_iter(last.filter(|c| !c.is_control())),
        ))
    }
}
