//! `longspan recording export`: ffmpeg reads the streams from an edge, and places them on the recording's timeline.

use std::{
    fmt::Write,
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use clap::Args;
use hyper::Method;
use longspan_api::{RecordingLink, RecordingRequest};
use longspan_command::{Context, Failure, Outcome, http, output};
use longspan_edge::recording::manifest::{Manifest, RecordedStream, VERSION};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use super::{super::overrides::Owner, clock, megabytes, path};

/// A clip ends where its stream pauses or drifts by more than this, in ms.
const MAX_OFFSET_MS: u64 = 200;
/// Each clip is an input of ffmpeg, with a connection and a decoder.
const MAX_CLIPS: usize = 600;
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The characters of the progress bar.
const BAR: usize = 40;

/// Make one MP4 file of a whole lesson with ffmpeg: the main video, and all voices mixed
#[derive(Debug, Args)]
pub struct Options {
    /// The ID, as listed by `longspan recording ls`
    id: String,
    /// The file to write [default: ID.mp4]
    file: Option<PathBuf>,
    /// Show only this stream's video [default: the longest, and shared screens while they last]
    #[arg(long)]
    stream: Option<String>,
    /// The height of the 16:9 video, in pixels
    #[arg(long, value_name = "PIXELS", default_value_t = 720, value_parser = clap::value_parser!(u32).range(90..=2160))]
    height: u32,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// The ffmpeg program: version 5.1 or later, with libx264
    #[arg(long, value_name = "FILE", default_value = "ffmpeg")]
    ffmpeg: PathBuf,
    #[command(flatten)]
    owner: Owner,
}

/// A stretch of one stream without a pause. Times are Unix ms.
#[derive(Debug, PartialEq)]
struct Clip {
    /// Relative to the link.
    path: String,
    start_ms: u64,
    end_ms: u64,
    is_shown: bool,
    has_audio: bool,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let file = options
        .file
        .clone()
        .unwrap_or_else(|| format!("{}.mp4", options.id).into());
    if file.exists() && !options.force {
        return Err(Failure::refused(format!(
            "{} exists; replace it with --force",
            file.display()
        )));
    }
    let request = RecordingRequest {
        reason: Some("export".into()),
        owner: options.owner.name(),
    };
    let link = context
        .api()?
        .send(&path(&options.id, "/link"), &request)
        .await?;
    let RecordingLink { url, .. } = output::decode(&link)?;
    let clips = clips(&manifest(&url).await?, options.stream.as_deref())?;
    let start_ms = clips.iter().map(|it| it.start_ms).min().unwrap_or(0);
    let length_ms = clips
        .iter()
        .map(|it| it.end_ms)
        .max()
        .unwrap_or(0)
        .saturating_sub(start_ms);
    let mut partial = file.clone().into_os_string();
    partial.push(".part");
    let mut ffmpeg = Command::new(&options.ffmpeg);
    ffmpeg.args("-nostdin -y -loglevel error -progress pipe:1".split(' '));
    for clip in &clips {
        // An edge closes the connection of a clip that waits for its turn. Its video may change size.
        ffmpeg.args("-reconnect 1 -reinit_filter 0 -i".split(' '));
        ffmpeg.arg(format!("{url}{}", clip.path));
    }
    ffmpeg.args([
        "-filter_complex",
        &filters(&clips, start_ms, length_ms, options.height),
    ]);
    ffmpeg.args(
        "-map [video] -map [audio] -c:v libx264 -preset veryfast -pix_fmt yuv420p".split(' '),
    );
    ffmpeg.args("-c:a aac -movflags +faststart -f mp4".split(' '));
    // So that no name is taken for an option or a protocol.
    ffmpeg.arg(Path::new(".").join(&partial));
    let made = tokio::select! {
        made = encode(ffmpeg, &options.ffmpeg, length_ms) => made,
        _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
    };
    made.inspect_err(|_| drop(fs::remove_file(&partial)))?;
    let bytes = fs::rename(&partial, &file).and_then(|()| Ok(fs::metadata(&file)?.len()));
    let bytes = bytes.map_err(|why| Failure::failed(format!("{}: {why}", file.display())))?;
    let made = json!({"file": file.to_string_lossy(), "duration_ms": length_ms, "bytes": bytes});
    let text = format!(
        "{}: {}, {}\n",
        file.display(),
        clock(length_ms),
        megabytes(bytes)
    );
    output::show(context.format, &made, |_: Value| text)
}

async fn manifest(link: &str) -> Outcome<Manifest> {
    let url = format!("{link}manifest.json");
    let answer = http::request(Method::GET, &url, None, None, MANIFEST_TIMEOUT).await?;
    let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    if !answer.status.is_success() {
        let why = json["message"]
            .as_str()
            .map_or(answer.status.to_string(), str::to_owned);
        return Err(Failure::failed(format!(
            "the edge cannot read the recording: {why}"
        )));
    } else if json["version"] != VERSION {
        return Err(Failure::failed(
            "the recording has a newer format; upgrade longspan",
        ));
    }
    output::decode(&json)
}

/// In the order in which their video is layered.
fn clips(manifest: &Manifest, chosen: Option<&str>) -> Outcome<Vec<Clip>> {
    let is_chosen = |it: &RecordedStream| chosen == Some(&it.stream);
    let streams = manifest.streams.iter();
    let mut streams: Vec<_> = streams
        .filter(|it| !is_of_breakout_room(&it.stream) || is_chosen(it))
        .collect();
    if let Some(name) = chosen.filter(|_| !streams.iter().any(|it| is_chosen(it))) {
        let known = output::join(manifest.streams.iter().map(|it| &it.stream), ", ");
        return Err(Failure::not_found(format!(
            "the recording has no stream {name:?}; it has: {known}"
        )));
    }
    let is_screen = |it: &RecordedStream| it.stream.ends_with("-screen");
    streams.sort_by_key(|it| (is_screen(it), !it.has_video, u64::MAX - it.duration_ms));
    let mut clips: Vec<Clip> = Vec::new();
    for (rank, stream) in streams.into_iter().enumerate() {
        let is_shown = chosen.map_or(rank == 0 || is_screen(stream), |_| is_chosen(stream));
        let folder = stream.playlist.trim_end_matches("index.m3u8");
        let stretches = stretches(stream);
        let ends = stretches.iter().skip(1).map(|it| format!("&to={}", it.0));
        for (&(start_ms, end_ms), to) in stretches.iter().zip(ends.chain([String::new()])) {
            clips.push(Clip {
                path: format!("{folder}download.mp4?from={start_ms}{to}"),
                start_ms,
                end_ms,
                is_shown: is_shown && stream.has_video,
                has_audio: stream.has_audio,
            });
        }
    }
    clips.retain(|it| it.is_shown || it.has_audio);
    match clips.len() {
        0 => Err(Failure::refused("the recording has no video or audio")),
        1..=MAX_CLIPS => Ok(clips),
        count => Err(Failure::refused(format!(
            "its streams have {count} separate stretches; the limit is {MAX_CLIPS}"
        ))),
    }
}

/// The beginning and end of each stretch that one MP4 file has at the right pace.
fn stretches(stream: &RecordedStream) -> Vec<(u64, u64)> {
    let (mut merged, mut zero) = (Vec::<(u64, u64)>::new(), 0);
    for span in &stream.spans {
        let own_zero = span.start_ms.saturating_sub(span.position_ms);
        match merged
            .last_mut()
            .filter(|_| own_zero.abs_diff(zero) <= MAX_OFFSET_MS)
        {
            Some(last) => last.1 = span.end_ms,
            None => {
                zero = own_zero;
                merged.push((span.start_ms, span.end_ms));
            }
        }
    }
    for change in stream.parts.iter().map(|it| it.start_ms) {
        if let Some(at) = merged
            .iter()
            .rposition(|it| it.0 <= change)
            .filter(|at| merged[*at].0 < change)
        {
            let end = std::mem::replace(&mut merged[at].1, change);
            merged.insert(at + 1, (change, end));
        }
    }
    merged
}

/// As the classroom page names them: `NAME~g2` and `NAME~g2-screen`.
fn is_of_breakout_room(stream: &str) -> bool {
    let suffix = stream.trim_end_matches("-screen").rsplit_once("~g");
    suffix.is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}

/// A filter graph with the outputs `video` and `audio`.
fn filters(clips: &[Clip], start_ms: u64, length_ms: u64, height: u32) -> String {
    let (width, height) = (height * 8 / 9 * 2, height / 2 * 2);
    let mut graph = format!("anullsrc=r=48000:cl=stereo:d={length_ms}ms[silence];");
    let (mut video, mut voices, mut count) = (
        format!("color=black:s={width}x{height}:r=25:d={length_ms}ms"),
        String::new(),
        1,
    );
    for (input, clip) in clips.iter().enumerate() {
        let delay_ms = clip.start_ms - start_ms;
        if clip.is_shown {
            let fit = format!(
                "scale={width}:{height}:force_original_aspect_ratio=decrease:force_divisible_by=2:eval=frame,pad={width}:{height}:-1:-1:eval=frame,setsar=1"
            );
            let _ = write!(
                graph,
                "[{input}:v]{fit},setpts=PTS+{delay_ms}/1000/TB[v{input}];{video}[below{input}];"
            );
            video = format!("[below{input}][v{input}]overlay=eof_action=pass");
        }
        if clip.has_audio {
            let _ = write!(
                graph,
                "[{input}:a]aresample=48000:async=1:first_pts=0,aformat=channel_layouts=stereo,adelay={delay_ms}:all=1[a{input}];"
            );
            let _ = write!(voices, "[a{input}]");
            count += 1;
        }
    }
    format!(
        "{graph}{video}[video];[silence]{voices}amix=inputs={count}:duration=first:normalize=0[audio]"
    )
}

/// Runs ffmpeg, whose errors go to the terminal, and shows its progress.
async fn encode(mut ffmpeg: Command, program: &Path, length_ms: u64) -> Outcome {
    let failed = |why: io::Error| match why.kind() {
        io::ErrorKind::NotFound => Failure::failed(format!(
            "{} is not installed; install it, or name it with --ffmpeg",
            program.display()
        )),
        _ => Failure::failed(format!("cannot run {}: {why}", program.display())),
    };
    let mut child = ffmpeg
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let (is_terminal, mut shown) = (io::stderr().is_terminal(), None);
    while let Some(line) = lines.next_line().await.map_err(failed)? {
        let done_us = line
            .strip_prefix("out_time_us=")
            .and_then(|it| it.parse::<u64>().ok());
        let done_ms = if line == "progress=end" {
            Some(length_ms)
        } else {
            done_us.map(|it| it / 1_000)
        };
        let Some(percent) = done_ms.map(|it| (it * 100 / length_ms.max(1)).min(100) as usize)
        else {
            continue;
        };
        let filled = "#".repeat(percent * BAR / 100);
        if is_terminal {
            eprint!("\r[{filled:BAR$}] {percent:3} % of {}", clock(length_ms));
        } else if shown.replace(percent / 10) != Some(percent / 10) {
            eprintln!("[{filled:BAR$}] {percent:3} %");
        }
    }
    if is_terminal {
        eprintln!();
    }
    match child.wait().await.map_err(failed)? {
        status if status.success() => Ok(()),
        status => Err(Failure::failed(format!("ffmpeg has failed ({status})"))),
    }
}
