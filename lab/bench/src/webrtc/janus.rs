//! Janus (Debian's package `janus`) with its streaming plug-in, as another server for the same load. It takes viewers
//! only at the address of an interface other than `lo`: `dev/peers` runs this in a network that has one.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
    process::Command,
    time::Duration,
};

use hyper::Method;
use longspan_command::{Failure, Outcome, http, local::child::Child};
use serde_json::{Value, json};
use str0m::media::MediaKind;

use super::{
    connection::Connection,
    media::{OPUS, Packet, VIDEO},
};
use crate::{node_process::Processes, usage::Usage, wait};

/// Time limit until its API answers.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for a request. Events may take long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of the stream.
const STREAM: u32 = 1;
/// Events of a request until its answer is there: "preparing", and that a connection is up.
const MAX_EVENTS: usize = 5;

/// The running process. Dropping this ends it.
pub(super) struct Janus {
    process: Child,
    url: String,
    feed: UdpSocket,
    video: SocketAddr,
    audio: SocketAddr,
    _processes: Processes,
}

impl Janus {
    /// Starts it with a stream that comes by RTP. With `threads` all viewers share so many; otherwise each has its
    /// own, which is Janus's default.
    pub(super) async fn start(threads: Option<u32>) -> Outcome<Janus> {
        let mut processes = Processes::new()?;
        let (ports, folder) = (&mut processes.ports, processes.folder.path());
        let (api, video, audio) = (ports.take()?, ports.take()?, ports.take()?);
        configure(folder, api, video, audio, threads).map_err(Failure::failed)?;
        let mut command = Command::new("janus");
        command.arg("--configs-folder").arg(folder);
        let process = processes.start_peer("janus", &command, api).await?;
        let janus = Janus {
            process,
            url: format!("http://{api}/janus"),
            feed: UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(Failure::failed)?,
            video,
            audio,
            _processes: processes,
        };
        let info = format!("{}/info", janus.url);
        let request = async || http::request(Method::GET, &info, None, None, START_TIMEOUT).await;
        wait::retry(START_TIMEOUT, POLL_INTERVAL, "janus responds", request).await?;
        Ok(janus)
    }

    pub(super) fn usage(&self) -> Outcome<Usage> {
        Usage::of_child(&self.process)
    }

    /// Sends a packet of the stream to it.
    pub(super) fn publish(&self, packet: &Packet) {
        let (to, pt) = match packet.kind {
            MediaKind::Video => (self.video, VIDEO),
            MediaKind::Audio => (self.audio, OPUS),
        };
        // RFC 3550 §5.1; the number of the source is the payload type.
        let mut datagram = vec![0x80, pt | u8::from(packet.marker) << 7];
        datagram.extend((packet.number as u16).to_be_bytes());
        datagram.extend(packet.time.to_be_bytes());
        datagram.extend(u32::from(pt).to_be_bytes());
        datagram.extend(&*packet.payload);
        let _ = self.feed.send_to(&datagram, to);
    }

    /// Watches the stream.
    pub(super) async fn watch(&self) -> Outcome<Connection> {
        let create = json!({ "janus": "create" });
        let session = format!("{}/{}", self.url, id(&call(&self.url, create).await?)?);
        let attach = json!({ "janus": "attach", "plugin": "janus.plugin.streaming" });
        let handle = format!("{session}/{}", id(&call(&session, attach).await?)?);
        let message = |body: Value| json!({ "janus": "message", "body": body });
        let watch = json!({ "request": "watch", "id": STREAM });
        call(&handle, message(watch)).await?;
        let offer = offer(&session).await?;
        let (connection, answer) = Connection::accept(&offer).await?;
        let mut start = message(json!({ "request": "start" }));
        start["jsep"] = json!({ "type": "answer", "sdp": answer, "trickle": false });
        call(&handle, start).await?;
        Ok(connection)
    }
}

/// Writes its configuration: HTTP and the streaming plug-in.
fn configure(
    folder: &Path,
    api: SocketAddr,
    video: SocketAddr,
    audio: SocketAddr,
    threads: Option<u32>,
) -> std::io::Result<()> {
    const LIBRARIES: &str = "/usr/lib/x86_64-linux-gnu/janus";
    let event_loops = threads.map_or(String::new(), |count| format!("event_loops = {count}"));
    let main = format!(
        r#"general: {{
  plugins_folder = "{LIBRARIES}/plugins"
  transports_folder = "{LIBRARIES}/transports"
  debug_level = 3
  session_timeout = 0
  {event_loops}
}}
nat: {{ ice_lite = true }}
plugins: {{ disable = "libjanus_audiobridge.so,libjanus_duktape.so,libjanus_echotest.so,libjanus_lua.so,libjanus_nosip.so,libjanus_recordplay.so,libjanus_sip.so,libjanus_textroom.so,libjanus_videocall.so,libjanus_videoroom.so,libjanus_voicemail.so" }}
transports: {{ disable = "libjanus_mqtt.so,libjanus_nanomsg.so,libjanus_pfunix.so,libjanus_rabbitmq.so,libjanus_websockets.so" }}
"#
    );
    let http = format!(
        r#"general: {{ json = "compact" base_path = "/janus" http = true ip = "{}" port = {} }}"#,
        api.ip(),
        api.port()
    );
    let stream = format!(
        r#"lesson: {{
  type = "rtp"
  id = {STREAM}
  media = (
    {{ type = "video" mid = "v" iface = "127.0.0.1" port = {} pt = {VIDEO} codec = "h264" fmtp = "profile-level-id=42e01f;packetization-mode=1" }},
    {{ type = "audio" mid = "a" iface = "127.0.0.1" port = {} pt = {OPUS} codec = "opus" }}
  )
}}
"#,
        video.port(),
        audio.port()
    );
    fs::write(folder.join("janus.jcfg"), main)?;
    fs::write(folder.join("janus.transport.http.jcfg"), http)?;
    fs::write(folder.join("janus.plugin.streaming.jcfg"), stream)
}

/// Makes a request and returns its answer.
async fn call(url: &str, mut request: Value) -> Outcome<Value> {
    request["transaction"] = "bench".into();
    let answer = http::request(Method::POST, url, None, Some(&request), REQUEST_TIMEOUT).await?;
    parse(url, &answer.body)
}

fn parse(url: &str, body: &[u8]) -> Outcome<Value> {
    let answer: Value = serde_json::from_slice(body).map_err(Failure::failed)?;
    let error = answer
        .get("error")
        .or(answer["plugindata"]["data"].get("error"));
    match error {
        Some(error) => Err(Failure::failed(format!("{url}: {error}"))),
        None => Ok(answer),
    }
}

fn id(answer: &Value) -> Outcome<u64> {
    let id = answer["data"]["id"].as_u64();
    id.ok_or_else(|| Failure::failed(format!("janus: no id in {answer}")))
}

/// Waits for the offer among a session's events.
async fn offer(session: &str) -> Outcome<String> {
    for _ in 0..MAX_EVENTS {
        let event = http::request(Method::GET, session, None, None, REQUEST_TIMEOUT).await?;
        let event = parse(session, &event.body)?;
        if let Some(offer) = event["jsep"]["sdp"].as_str() {
            return Ok(offer.to_owned());
        }
    }
    Err(Failure::failed("janus: no offer"))
}
