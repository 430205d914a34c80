//! `longspan recording export`: composes a recording on this machine, from the files that an edge serves; or has an edge do it.

use std::{
    fs,
    io::{self, IsTerminal},
    path::{self, Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use clap::Args;
use hyper::{Method, StatusCode, body::Bytes};
use longspan_api::{Recording, RecordingLink, RecordingRequest};
use longspan_command::{Context, Failure, Outcome, http, output};
use longspan_edge::recording::compose;
use serde_json::{Value, json};

use super::{super::overrides::Owner, clock, megabytes, path};

const FILE_TIMEOUT: Duration = Duration::from_secs(60);
/// A file is requested this often before the export fails, with these pauses.
const ATTEMPTS: usize = 5;
const PAUSE: Duration = Duration::from_secs(2);
/// The characters of the progress bar.
const BAR: usize = 40;

/// Make one MP4 file of a whole lesson with ffmpeg: the screen or the board, the speakers, all voices, and captions
#[derive(Debug, Args)]
pub struct Options {
    /// The ID, as listed by `longspan recording ls`
    id: String,
    /// The file to write [default: ID.mp4]
    file: Option<PathBuf>,
    /// Have an edge make the file, and store it with the recording; `longspan recording show` has the progress
    #[arg(long, conflicts_with_all = ["file", "stream", "height", "force", "ffmpeg"])]
    at_edge: bool,
    /// Show only this stream's video
    #[arg(long)]
    stream: Option<String>,
    /// The height of the 16:9 video, in pixels
    #[arg(long, value_name = "PIXELS", default_value_t = 720, value_parser = clap::value_parser!(u32).range(90..=2160))]
    height: u32,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// The ffmpeg program: version 5.1 or later, with libx264 and libass
    #[arg(long, value_name = "FILE", default_value = "ffmpeg")]
    ffmpeg: PathBuf,
    #[command(flatten)]
    owner: Owner,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let request = RecordingRequest {
        reason: Some("export".into()),
        owner: options.owner.name(),
    };
    if options.at_edge {
        let json = context
            .api()?
            .send(&path(&options.id, "/export"), &request)
            .await?;
        return output::show(context.format, &json, |recording: Recording| {
            format!("{}: {}\n", recording.id, super::export_state(&recording))
        });
    }
    let file = options
        .file
        .unwrap_or_else(|| format!("{}.mp4", options.id).into());
    if file.exists() && !options.force {
        return Err(Failure::refused(format!(
            "{} exists; replace it with --force",
            file.display()
        )));
    }
    let link = context
        .api()?
        .send(&path(&options.id, "/link"), &request)
        .await?;
    let RecordingLink { url, .. } = output::decode(&link)?;
    let failed = |why: io::Error| Failure::failed(format!("{}: {why}", file.display()));
    let folder = path::absolute(&file)
        .map_err(failed)?
        .parent()
        .map(Path::to_owned)
        .unwrap_or_default();
    fs::metadata(&folder).map_err(failed)?;
    let settings = compose::Options {
        // It runs in another directory.
        ffmpeg: match options.ffmpeg.components().count() {
            1 => options.ffmpeg,
            _ => path::absolute(options.ffmpeg).map_err(failed)?,
        },
        is_sandboxed: false,
        uses_openh264: false,
        height: options.height,
        stream: options.stream,
        folder,
    };
    let read: &compose::Read = &|file| Box::pin(read(format!("{url}{file}")));
    let shown = AtomicU32::new(u32::MAX);
    let progress = |percent| show_progress(percent, &shown);
    let composed = tokio::select! {
        composed = compose::run(read, &settings, &progress) => composed.map_err(|error| match error {
            compose::Error::UnknownStream(..) => Failure::not_found(error.to_string()),
            compose::Error::Refused(why) => Failure::refused(why),
            compose::Error::Failed(why) if why.ends_with("is not installed") => {
                Failure::failed(format!("{why}; install it, or name it with --ffmpeg"))
            }
            compose::Error::Failed(why) => Failure::failed(why),
        })?,
        _ = tokio::signal::ctrl_c() => return Err(Failure::failed("interrupted")),
    };
    fs::rename(composed.path(), &file).map_err(failed)?;
    progress(100);
    if composed.missing_ms > 0 {
        eprintln!(
            "longspan: warning: the recording has gaps of {:.1} s, and so has the file",
            composed.missing_ms as f64 / 1e3
        );
    }
    for problem in &composed.problems {
        eprintln!("longspan: warning: {problem}");
    }
    let made = json!({"file": file.to_string_lossy(), "duration_ms": composed.duration_ms, "bytes": composed.bytes, "problems": composed.problems});
    let text = format!(
        "{}: {}, {}\n",
        file.display(),
        clock(composed.duration_ms),
        megabytes(composed.bytes)
    );
    output::show(context.format, &made, |_: Value| text)
}

/// None if the recording has no such file.
async fn read(url: String) -> Result<Option<Bytes>, String> {
    let mut attempts = 0;
    loop {
        let (why, may_pass) = match http::request(Method::GET, &url, None, None, FILE_TIMEOUT).await
        {
            Ok(answer) if answer.status.is_success() => return Ok(Some(answer.body)),
            Ok(answer) => {
                let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                if json["error"] == "unknown_file" {
                    return Ok(None);
                }
                let why = json["message"]
                    .as_str()
                    .map_or(answer.status.to_string(), str::to_owned);
                (why, answer.status == StatusCode::SERVICE_UNAVAILABLE)
            }
            Err(failure) => (failure.to_string(), true),
        };
        attempts += 1;
        if !may_pass || attempts == ATTEMPTS {
            return Err(why);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// `shown`: the tenth that was printed last, where there is no terminal.
fn show_progress(percent: u32, shown: &AtomicU32) {
    let filled = "#".repeat(percent as usize * BAR / 100);
    if io::stderr().is_terminal() {
        eprint!(
            "\r[{filled:BAR$}] {percent:3} %{}",
            if percent == 100 { "\n" } else { "" }
        );
    } else if shown.swap(percent / 10, Relaxed) != percent / 10 {
        eprintln!("[{filled:BAR$}] {percent:3} %");
    }
}
