//! One ffmpeg process in the sandbox.

use std::{env, io, path::PathBuf, process::Stdio, time::Duration};

use longspan_media::{Profile, Sample, VideoCodec, black_frame};
use longspan_sandbox::Devices;
use longspan_telemetry::{ChildCpu, ChildWork};
use longspan_transcode::video::{Encoder, Pipe, Settings};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    time::timeout,
};

/// How long a stored frame may take on a busy machine.
const FRAME_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a process may take to exit after it has closed its output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How much of the end of its standard error is kept, in bytes.
const KEPT_ERRORS: usize = 1_024;
/// How many characters of that are shown.
const SHOWN_ERRORS: usize = 160;

/// The program and its encoder.
#[derive(Debug, Clone, Default)]
pub struct Ffmpeg {
    /// `None`: the first `ffmpeg` in `PATH`.
    pub program: Option<PathBuf>,
    /// The H.264 encoder.
    pub encoder: Encoder,
}

/// Killed when dropped.
pub struct Process {
    /// Converts samples to its input, and its output to samples.
    pub pipe: Pipe,
    child: Child,
    cpu: ChildCpu,
    /// `None` once it is closed.
    stdin: Option<ChildStdin>,
    stdout: ChildStdout,
    stderr: Option<ChildStderr>,
    is_closing: bool,
    buffer: Vec<u8>,
    errors: Vec<u8>,
}

impl Ffmpeg {
    /// Starts a process that transcodes from this key frame on.
    pub fn start(&self, settings: Settings, key_frame: &Sample) -> Result<Process, String> {
        self.spawn(settings, key_frame, ChildWork::Live)
    }

    /// Transcodes stored frames, of which the first is a key frame with its decoder config. That is no load of the edge.
    pub async fn convert(
        &self,
        settings: Settings,
        frames: &[Sample],
    ) -> Result<Vec<Sample>, String> {
        let (key_frame, others) = frames.split_first().ok_or("there are no frames")?;
        let mut process = self.spawn(settings, key_frame, ChildWork::Batch)?;
        others.iter().for_each(|frame| process.pipe.write(frame));
        process.close();
        let mut converted = Vec::with_capacity(frames.len());
        loop {
            match timeout(FRAME_TIMEOUT, process.next()).await {
                Ok(Ok(Some(frame))) => converted.push(frame),
                Ok(Ok(None)) => break,
                Ok(Err(why)) => return Err(why),
                Err(_) => return Err(process.explain("ffmpeg does not respond")),
            }
        }
        let exit = timeout(FRAME_TIMEOUT, process.child.wait()).await;
        match exit.is_ok_and(|exit| exit.is_ok_and(|status| status.success())) {
            true if !converted.is_empty() => Ok(converted),
            _ => Err(process.exit_reason().await),
        }
    }

    fn spawn(
        &self,
        settings: Settings,
        key_frame: &Sample,
        work: ChildWork,
    ) -> Result<Process, String> {
        let pipe = Pipe::new(settings, key_frame).map_err(|why| why.to_string())?;
        let devices = match self.encoder.is_hardware() {
            true => Devices::Gpus,
            false => Devices::None,
        };
        let mut command = Command::from(longspan_sandbox::command(&self.find()?, devices));
        command.args(pipe.arguments()).kill_on_drop(true);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command
            .spawn()
            .map_err(|why| format!("cannot start ffmpeg: {why}"))?;
        Ok(Process {
            pipe,
            stdin: child.stdin.take(),
            stdout: child.stdout.take().expect("it is piped"),
            stderr: child.stderr.take(),
            cpu: ChildCpu::new(child.id().unwrap_or_default(), work),
            child,
            is_closing: false,
            buffer: vec![0; 64 << 10],
            errors: Vec::new(),
        })
    }

    /// Transcodes one frame.
    pub async fn test(&self) -> Result<(), String> {
        let settings = Settings {
            profile: Profile::Low,
            encoder: self.encoder,
            framerate: 25,
            codec: VideoCodec::H264,
            from: 0,
        };
        let frame = black_frame(VideoCodec::H264, 0);
        self.convert(settings, &[frame]).await.map(drop)
    }

    /// The absolute path of the program.
    pub fn find(&self) -> Result<PathBuf, String> {
        let path = env::var_os("PATH").unwrap_or_default();
        let found = match &self.program {
            Some(program) => Some(program.clone()),
            None => env::split_paths(&path)
                .map(|it| it.join("ffmpeg"))
                .find(|it| it.is_file()),
        };
        let found =
            found.ok_or("ffmpeg is not installed; install it, or set transcoding.ffmpeg")?;
        std::path::absolute(found).map_err(|why| format!("cannot find ffmpeg: {why}"))
    }
}

impl Process {
    /// Ends its input after what has been written.
    pub fn close(&mut self) {
        self.is_closing = true;
    }

    /// Feeds it until it has another frame. `None` at the end of its output. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Sample>, String> {
        let mut errors = [0; KEPT_ERRORS];
        loop {
            if let Some(sample) = self.pipe.poll().map_err(|why| why.to_string())? {
                self.cpu.sample();
                return Ok(Some(sample));
            }
            let input = self.pipe.input();
            if self.is_closing && input.is_empty() {
                self.stdin = None;
            }
            let stdin = self.stdin.as_mut().filter(|_| !input.is_empty());
            tokio::select! {
                read = self.stdout.read(&mut self.buffer) => match read {
                    Ok(length @ 1..) => self.pipe.read(&self.buffer[..length]),
                    _ => return Ok(None),
                },
                written = if_open(stdin.map(|stdin| stdin.write_buf(input))) => if written.is_err() {
                    self.stdin = None;
                },
                read = if_open(self.stderr.as_mut().map(|stderr| stderr.read(&mut errors))) => match read {
                    Ok(length @ 1..) => self.keep_errors(&errors[..length]),
                    _ => self.stderr = None,
                },
            }
        }
    }

    /// Why its output has ended.
    pub async fn exit_reason(mut self) -> String {
        let exited = async {
            let mut errors = [0; KEPT_ERRORS];
            while let Some(stderr) = &mut self.stderr
                && let Ok(length @ 1..) = stderr.read(&mut errors).await
            {
                self.keep_errors(&errors[..length]);
            }
            self.child.wait().await
        };
        match timeout(EXIT_TIMEOUT, exited).await {
            Ok(Ok(status)) => self.explain(&format!("ffmpeg has ended ({status})")),
            _ => self.explain("ffmpeg has closed its output"),
        }
    }

    /// `what`, and its last error message.
    pub fn explain(&self, what: &str) -> String {
        let errors = String::from_utf8_lossy(&self.errors);
        let mut lines = errors.lines().map(str::trim);
        match lines.rfind(|line| !line.is_empty() && !line.starts_with("Last message repeated")) {
            Some(line) => {
                let printable = line.chars().filter(|it| !it.is_control());
                format!(
                    "{what}: {}",
                    String::from_iter(printable.take(SHOWN_ERRORS))
                )
            }
            None => what.to_owned(),
        }
    }

    fn keep_errors(&mut self, bytes: &[u8]) {
        self.errors.extend_from_slice(bytes);
        self.errors
            .drain(..self.errors.len().saturating_sub(KEPT_ERRORS));
    }
}

async fn if_open(operation: Option<impl Future<Output = io::Result<usize>>>) -> io::Result<usize> {
    match operation {
        Some(operation) => operation.await,
        None => std::future::pending().await,
    }
}
