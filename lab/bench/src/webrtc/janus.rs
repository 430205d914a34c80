//! Janus (Debian's package `janus`) with its streaming and video room plug-ins, as another server for the same load. It takes viewers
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
    connection::{Connection, Offer, Offered},
    media::{OPUS, Packet, Source, VIDEO},
    member::Member,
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
    /// The address at which it takes clients.
    ip: Ipv4Addr,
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
        let (url, info) = (
            format!("http://{api}/janus"),
            format!("http://{api}/janus/info"),
        );
        let request = async || http::request(Method::GET, &info, None, None, START_TIMEOUT).await;
        let about = wait::retry(START_TIMEOUT, POLL_INTERVAL, "janus responds", request).await?;
        let ip = parse(&info, &about.body)?["local-ip"]
            .as_str()
            .and_then(|ip| ip.parse().ok());
        Ok(Janus {
            process,
            url,
            ip: ip.unwrap_or(Ipv4Addr::LOCALHOST),
            video,
            audio,
            _processes: processes,
        })
    }

    pub(super) fn usage(&self) -> Outcome<Usage> {
        Usage::of_child(&self.process)
    }

    /// Sends the stream to it, until the runtime ends.
    pub(super) fn publish(&self, mut source: Source) -> Outcome {
        let feed = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(Failure::failed)?;
        let (video, audio) = (self.video, self.audio);
        tokio::spawn(async move {
            loop {
                for packet in source.next().await {
                    let _ = match packet.kind {
                        MediaKind::Video => feed.send_to(&datagram(&packet, VIDEO), video),
                        MediaKind::Audio => feed.send_to(&datagram(&packet, OPUS), audio),
                    };
                }
            }
        });
        Ok(())
    }

    /// Watches the stream.
    pub(super) async fn watch(&self) -> Outcome<Connection> {
        let handle = self.attach("streaming").await?;
        handle
            .subscribe(json!({ "request": "watch", "id": STREAM }))
            .await
    }

    /// Creates a video room.
    pub(super) async fn create_room(&self, room: u32, size: usize) -> Outcome {
        let create = json!({
            "request": "create", "room": room + 1, "publishers": size, "videocodec": "h264", "opus_dtx": true,
        });
        self.attach("videoroom").await?.send(create, None).await
    }

    /// Publishes in a video room.
    pub(super) async fn join(&self, room: u32, member: Member) -> Outcome<Connection> {
        let stream = Offered {
            is_published: true,
            has_video: member.has_camera,
            has_layers: true,
        };
        let (handle, offer) = (
            self.attach("videoroom").await?,
            Offer::new(self.ip, &[stream]).await?,
        );
        let join = json!({
            "request": "joinandconfigure", "ptype": "publisher", "room": room + 1, "id": member.number + 1,
        });
        let jsep =
            json!({ "type": "offer", "sdp": offer.sdp, "trickle": false, "rid_order": "lmh" });
        handle.send(join, Some(jsep)).await?;
        offer.accept(&handle.description().await?)
    }

    /// Receives these members of a video room on one connection: the speaker's largest layer, and the others' smallest.
    pub(super) async fn subscribe(&self, room: u32, members: &[Member]) -> Outcome<Connection> {
        let streams = members.iter().map(|member| {
            json!({ "feed": member.number + 1, "substream": if member.speaks() { 2 } else { 0 } })
        });
        let join = json!({
            "request": "join", "ptype": "subscriber", "room": room + 1, "streams": Vec::from_iter(streams),
        });
        self.attach("videoroom").await?.subscribe(join).await
    }

    async fn attach(&self, plugin: &str) -> Outcome<Handle> {
        let create = json!({ "janus": "create" });
        let session = format!("{}/{}", self.url, id(&call(&self.url, create).await?)?);
        let attach = json!({ "janus": "attach", "plugin": format!("janus.plugin.{plugin}") });
        let url = format!("{session}/{}", id(&call(&session, attach).await?)?);
        Ok(Handle { session, url })
    }
}

/// The URLs of a session with one plug-in.
struct Handle {
    session: String,
    url: String,
}

impl Handle {
    async fn send(&self, body: Value, jsep: Option<Value>) -> Outcome {
        let mut message = json!({ "janus": "message", "body": body });
        if let Some(jsep) = jsep {
            message["jsep"] = jsep;
        }
        call(&self.url, message).await.map(drop)
    }

    /// Sends a request that brings an offer, and answers that.
    async fn subscribe(&self, request: Value) -> Outcome<Connection> {
        self.send(request, None).await?;
        let (connection, answer) = Connection::accept(&self.description().await?).await?;
        let jsep = json!({ "type": "answer", "sdp": answer, "trickle": false });
        self.send(json!({ "request": "start" }), Some(jsep)).await?;
        Ok(connection)
    }

    /// Waits for the offer or answer among the session's events.
    async fn description(&self) -> Outcome<String> {
        for _ in 0..MAX_EVENTS {
            let event = http::request(Method::GET, &self.session, None, None, REQUEST_TIMEOUT);
            let event = parse(&self.session, &event.await?.body)?;
            if let Some(sdp) = event["jsep"]["sdp"].as_str() {
                return Ok(sdp.to_owned());
            }
        }
        Err(Failure::failed("janus: no session description"))
    }
}

/// RFC 3550 §5.1; the number of the source is the payload type.
fn datagram(packet: &Packet, pt: u8) -> Vec<u8> {
    let mut datagram = vec![0x80, pt | u8::from(packet.marker) << 7];
    datagram.extend((packet.number as u16).to_be_bytes());
    datagram.extend(packet.time.to_be_bytes());
    datagram.extend(u32::from(pt).to_be_bytes());
    datagram.extend(&*packet.payload);
    datagram
}

/// Writes its configuration: HTTP and the two plug-ins.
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
plugins: {{ disable = "libjanus_audiobridge.so,libjanus_duktape.so,libjanus_echotest.so,libjanus_lua.so,libjanus_nosip.so,libjanus_recordplay.so,libjanus_sip.so,libjanus_textroom.so,libjanus_videocall.so,libjanus_voicemail.so" }}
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
