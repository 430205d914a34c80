//! Test clients: ffmpeg and plain HTTP; and tokens.

use std::{process::Stdio, time::SystemTime};

use longspan_tests::{eventually, within};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

use super::backbone::{Backbone, CLOSE_DEADLINE};

pub const SECRET: &str = "0123456789abcdef0123456789abcdef";

pub const LESSON: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../lab/sample/sample-lesson.flv"
);

/// A token for the room `math` that is valid for longer than any test.
pub fn token(identity: &str, grants: Value) -> String {
    let mut claims = claims(identity);
    for (name, value) in grants.as_object().unwrap() {
        claims["video"][name] = value.clone();
    }
    sign(&claims)
}

/// The claims of such a token.
pub fn claims(identity: &str) -> Value {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let exp = now.unwrap().as_secs() + 3_600;
    let video = json!({"room": "math", "roomJoin": true});
    json!({"iss": "school", "sub": identity, "exp": exp, "video": video})
}

pub fn sign(claims: &Value) -> String {
    longspan_tests::token::sign(None, SECRET, claims)
}

fn ffmpeg(args: &[&str]) -> Command {
    let mut command = Command::new("ffmpeg");
    command
        .args(["-hide_banner", "-nostdin", "-loglevel", "warning"])
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Starts ffmpeg, which publishes the sample lesson in a loop, in real time.
pub fn publish(url: &str) -> Child {
    let args = [
        "-re",
        "-stream_loop",
        "-1",
        "-i",
        LESSON,
        "-c",
        "copy",
        "-f",
        "flv",
        url,
    ];
    spawn(&args)
}

/// Starts ffmpeg.
pub fn spawn(args: &[&str]) -> Child {
    ffmpeg(args).spawn().unwrap()
}

/// Runs ffmpeg until it exits; returns whether it succeeded, its output, and its log.
pub async fn run(args: &[&str]) -> (bool, String, String) {
    let output = within("ffmpeg ends", ffmpeg(args).output()).await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.success(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

/// Waits until ffmpeg exits by itself; returns its log.
pub async fn last_words(child: Child) -> String {
    let output = timeout(CLOSE_DEADLINE, child.wait_with_output());
    let output = output.await.expect("ffmpeg ends in time").unwrap();
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The MD5 of each video packet of what ffmpeg reads from `input`, at most `frames` of them.
pub async fn packets(input: &str, frames: usize) -> Vec<String> {
    let frames = frames.to_string();
    let args = [
        "-i",
        input,
        "-map",
        "0:v",
        "-c",
        "copy",
        // Key frames in MP4 repeat the parameter sets.
        "-bsf:v",
        "filter_units=remove_types=7|8",
        "-frames:v",
        &frames,
        "-f",
        "framemd5",
        "-",
    ];
    let (content, output, complaints) = run(&args).await;
    assert!(content, "{complaints}");
    output
        .lines()
        .filter(|line| !line.starts_with('#'))
        // The fields are stream, times, duration, size and MD5; a new decoder config adds some of
        // its own.
        .filter_map(|line| line.split(',').nth(5))
        .map(|md5| md5.trim().to_owned())
        .collect()
}

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// In lower case.
    pub headers: String,
    pub head: String,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {self:?}"))
    }

    pub fn location(&self) -> String {
        let mut lines = self.head.lines();
        lines
            .find_map(|line| line.strip_prefix("location: "))
            .unwrap()
            .to_owned()
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }
}

/// Sends a request for `path` and returns the connection.
pub async fn ask(edge: &Backbone, method: &str, path: &str, header: &str) -> TcpStream {
    let mut tcp = TcpStream::connect(edge.addresses.http).await.unwrap();
    let request =
        format!("{method} {path} HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n{header}\r\n");
    tcp.write_all(request.as_bytes()).await.unwrap();
    tcp
}

pub async fn request(edge: &Backbone, method: &str, path: &str, header: &str) -> Answer {
    answer(ask(edge, method, path, header).await).await
}

pub async fn post(edge: &Backbone, path: &str, content_type: &str, body: &str) -> Answer {
    send(edge, "POST", path, content_type, body).await
}

pub async fn send(
    edge: &Backbone,
    method: &str,
    path: &str,
    content_type: &str,
    body: &str,
) -> Answer {
    let length = body.len();
    let header = format!("Content-Type: {content_type}\r\nContent-Length: {length}\r\n");
    let mut tcp = ask(edge, method, path, &header).await;
    tcp.write_all(body.as_bytes()).await.unwrap();
    answer(tcp).await
}

async fn answer(mut tcp: TcpStream) -> Answer {
    let mut bytes = vec![];
    let read = within("an answer", tcp.read_to_end(&mut bytes)).await;
    if let Err(error) = read {
        // So a live stream is aborted.
        let is_stream = bytes.windows(6).any(|six| six == b"video/");
        assert!(
            is_stream && error.kind() == std::io::ErrorKind::ConnectionReset,
            "{error}"
        );
    }
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n");
    let body = bytes.split_off(end.expect("a head") + 4);
    longspan_tests::hls::check_response(&body);
    let head = String::from_utf8(bytes).unwrap();
    let headers = head.to_lowercase();
    Answer {
        status: headers[9..12].parse().unwrap(),
        headers,
        head,
        body,
    }
}

pub async fn get(edge: &Backbone, path: &str) -> Answer {
    request(edge, "GET", path, "").await
}

/// Repeats a request until it succeeds.
pub async fn get_once_there(edge: &Backbone, path: &str) -> Answer {
    get_until(edge, path, |answer| answer.status == 200).await
}

/// Repeats a request until the response matches.
pub async fn get_until(edge: &Backbone, path: &str, wanted: impl Fn(&Answer) -> bool) -> Answer {
    eventually(path, async || Some(get(edge, path).await).filter(&wanted)).await
}
