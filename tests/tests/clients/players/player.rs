//! Players that are not ours, and our page: what each has played, and which pictures.

use std::{
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router, extract,
    http::{StatusCode, header},
    routing::get,
};
use longspan_tests::process::Process;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, UnixStream},
    task::JoinHandle,
};

use super::encoder::SHADE;
use crate::clients::chromium::{Browser, Page};

/// What a player has done so far. Counters may begin anew.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// The player's clock, in s.
    pub time: f64,
    /// Pictures decoded.
    pub pictures: u64,
    /// Sound decoded; in units of its own.
    pub sound: u64,
    /// That of the picture shown.
    pub mark: Option<u8>,
    /// What it complained of.
    pub said: String,
}

/// One player, watching one stream.
pub enum Player {
    Browser {
        page: Box<Page>,
        url: String,
        opened: Option<f64>,
    },
    Mpv(Mpv),
}

impl Player {
    /// In a window of its own.
    pub async fn page(browser: &Arc<Browser>, url: String) -> Player {
        let page = Box::new(Page::open_in(browser, &url, [480, 360]).await);
        let opened = None;
        Player::Browser { page, url, opened }
    }

    /// mpv with its defaults, without a screen and a loudspeaker.
    pub fn mpv(url: String) -> Player {
        Player::Mpv(Mpv::start(url))
    }

    /// As a user does who sees nothing any more.
    pub async fn open_again(&mut self) {
        match self {
            Player::Browser { page, url, opened } => {
                page.load(url).await;
                *opened = None;
            }
            Player::Mpv(mpv) => *mpv = Mpv::start(mpv.url.clone()),
        }
    }

    /// What it tells now, if it has begun; an error where it has ended, or is not the one that was opened.
    pub async fn sample(&mut self) -> Result<Option<Sample>, String> {
        match self {
            Player::Browser { page, opened, .. } => {
                let told = page.eval(SAMPLE).await;
                let Some(since) = told["opened"].as_f64() else {
                    return Ok(None);
                };
                if *opened.get_or_insert(since) != since {
                    return Err("the page was loaded again".into());
                }
                // Black is 16, white 235 (BT.601).
                let mark = told["grey"].as_f64().map(|grey| grey * 219.0 / 255.0);
                Ok(Some(Sample {
                    time: told["time"].as_f64().unwrap_or_default(),
                    pictures: told["pictures"].as_u64().unwrap_or_default(),
                    sound: told["sound"].as_u64().unwrap_or_default(),
                    mark: mark.map(|luma| (luma / f64::from(SHADE)).round() as u8),
                    said: told["said"].as_str().unwrap_or_default().to_owned(),
                }))
            }
            Player::Mpv(mpv) => mpv.sample().await,
        }
    }
}

/// The element in front, of which our page has two.
const SAMPLE: &str = "(() => {
    const video = document.querySelector('video.front') ?? document.querySelector('video');
    if (!video) return {};
    const canvas = window.canvas ??= new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true });
    const { videoWidth: width, videoHeight: height } = video;
    if (width) canvas.drawImage(video, width / 8, height / 4, width / 4, height / 2, 0, 0, 1, 1);
    const notice = document.querySelector('#notice:not([hidden])')?.textContent ?? '';
    return {
        opened: performance.timeOrigin, time: video.currentTime, pictures: video.getVideoPlaybackQuality().totalVideoFrames,
        sound: video.webkitAudioDecodedByteCount, grey: width ? canvas.getImageData(0, 0, 1, 1).data[1] : null,
        said: [...(window.said ?? []).slice(-3), notice, video.error?.message ?? ''].filter(Boolean).join('; '),
    };
})()";

/// A running mpv.
pub struct Mpv {
    url: String,
    process: Process,
    files: TempDir,
}

impl Mpv {
    fn start(url: String) -> Mpv {
        let files = tempfile::tempdir().expect("a temporary directory");
        let file = |name: &str| files.path().join(name).display().to_string();
        // Each picture's luma where the encoder put the mark, a line a picture.
        let marks = format!(
            "lavfi=[crop=iw/4:ih/2:iw/8:ih/4,signalstats,\
             metadata=mode=print:key=lavfi.signalstats.YAVG:direct=1:file={}]",
            file("marks")
        );
        let mut command = Command::new("mpv");
        command
            .args(["--no-config", "--no-terminal", "--vo=null", "--ao=null"])
            .arg(format!("--input-ipc-server={}", file("socket")))
            .arg(format!("--log-file={}", file("log")))
            .arg(format!("--vf={marks}"))
            .arg(&url)
            .stdin(Stdio::null());
        let process = Process::spawn("mpv", &mut command);
        Mpv {
            url,
            process,
            files,
        }
    }

    fn read(&self, name: &str) -> String {
        let bytes = std::fs::read(self.files.path().join(name)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    async fn sample(&mut self) -> Result<Option<Sample>, String> {
        let log = self.read("log");
        // `[time][level][module] text`; e and f: errors.
        let is_error = |line: &&str| line.contains("][e][") || line.contains("][f][");
        let errors: Vec<&str> = log.lines().filter(is_error).collect();
        let said = errors[errors.len().saturating_sub(3)..].join("; ");
        if !self.process.is_running() {
            return Err(format!("mpv ended; {said}"));
        }
        let marks = self.read("marks");
        let luma = marks
            .lines()
            .rev()
            .find_map(|line| line.split_once("YAVG=")?.1.parse::<f64>().ok());
        let [time, sound] = match self.properties(["time-pos", "audio-pts"]).await {
            Ok(values) => values,
            Err(_) => return Ok(None), // not there yet, or about to end
        };
        Ok(Some(Sample {
            time: time.unwrap_or_default(),
            pictures: marks.matches("YAVG=").count() as u64,
            sound: (sound.unwrap_or_default().max(0.0) * 1_000.0) as u64,
            mark: luma.map(|luma| ((luma - 16.0) / f64::from(SHADE)).round() as u8),
            said,
        }))
    }

    /// Numbers over its socket (mpv's manual, "JSON IPC"); none where it has none now.
    async fn properties<const N: usize>(&self, names: [&str; N]) -> io::Result<[Option<f64>; N]> {
        let socket = UnixStream::connect(self.files.path().join("socket")).await?;
        let (read, mut write) = socket.into_split();
        let mut lines = BufReader::new(read).lines();
        let mut values = [None; N];
        for (id, name) in names.iter().enumerate() {
            let command = json!({ "command": ["get_property", name], "request_id": id + 1 });
            write.write_all(format!("{command}\n").as_bytes()).await?;
            while let Some(line) = lines.next_line().await? {
                let answer: Value = serde_json::from_str(&line)?;
                if answer["request_id"] == id + 1 {
                    values[id] = answer["data"].as_f64();
                    break;
                }
            }
        }
        Ok(values)
    }
}

/// Serves the pages of tests/players, and the libraries that they load.
pub struct Pages {
    pub url: String,
    task: JoinHandle<()>,
}

impl Pages {
    pub async fn serve() -> Pages {
        let packages = std::env::var("LONGSPAN_TEST_PLAYERS").expect(
            "LONGSPAN_TEST_PLAYERS names the folder that dev/players prints; dev/test sets it",
        );
        let packages = PathBuf::from(packages);
        let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("players");
        let file = move |extract::Path(name): extract::Path<String>| {
            let (path, kind) = match name.as_str() {
                "hls.js" => (packages.join("hls.js/dist/hls.min.js"), "text/javascript"),
                "mpegts.js" => (packages.join("mpegts.js/dist/mpegts.js"), "text/javascript"),
                _ => (pages.join(name), "text/html"),
            };
            async move {
                let bytes = tokio::fs::read(&path).await;
                let bytes = bytes
                    .map_err(|e| (StatusCode::NOT_FOUND, format!("{}: {e}", path.display())))?;
                Ok::<_, (StatusCode, String)>(([(header::CONTENT_TYPE, kind)], bytes))
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let router = Router::new().route("/{file}", get(file));
        let task = tokio::spawn(async move {
            axum::serve(listener, router).await.expect("it serves");
        });
        Pages { url, task }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// How often players are asked.
pub const PACE: Duration = Duration::from_millis(250);
