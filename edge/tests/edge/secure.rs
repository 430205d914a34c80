//! Users who come with TLS: HTTPS with HTTP/1.1 and HTTP/2, secure WebSockets, RTMPS.

use std::{process::Stdio, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http::{Method, Request};
use http_body_util::Empty;
use hyper::{client::conn::http2, ext::Protocol};
use hyper_util::rt::{TokioExecutor, TokioIo};
use longspan_edge::{Limits, Tls};
use longspan_tests::within;
use longspan_tls::Certificate;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::TcpStream,
    process::Command,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, protocol::Role},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    backbone::{Backbone, CLOSE_DEADLINE},
    client::{LESSON, get_once_there, publish, run},
};

/// A certificate for `localhost`, which signs itself.
pub struct Identity {
    certificate: Arc<Certificate>,
    pem: String,
}

impl Identity {
    /// Listeners on free ports.
    pub fn tls(&self) -> Tls {
        let any = Some(([127, 0, 0, 1], 0).into());
        Tls {
            certificate: self.certificate.clone(),
            http: any,
            rtmp: any,
            allows_plain_http: false,
            allows_plain_rtmp: false,
        }
    }
}

pub fn identity() -> Identity {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let pem = params.self_signed(&key).unwrap().pem();
    let certificate = Certificate::new(pem.as_bytes(), key.serialize_pem().as_bytes());
    Identity {
        certificate: certificate.unwrap(),
        pem,
    }
}

/// An edge with TLS, and the folder with the certificate that clients trust.
async fn edge(identity: &Identity) -> (Backbone, TempDir) {
    edge_with(identity, Limits::default()).await
}

pub async fn edge_with(identity: &Identity, limits: Limits) -> (Backbone, TempDir) {
    let edge = Backbone::secure(identity.tls(), limits).await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("ca.pem"), &identity.pem).unwrap();
    (edge, folder)
}

/// Runs curl, which trusts the edge's certificate; returns what it wrote.
async fn curl(folder: &TempDir, args: &[&str]) -> String {
    let output = Command::new("curl")
        .args(["--silent", "--show-error", "--cacert"])
        .arg(folder.path().join("ca.pem"))
        .args(args)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .expect("curl runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{args:?}: {}",
        text(&output.stderr)
    );
    text(&output.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wall_of_eight_streams_plays_over_one_connection() {
    let (edge, folder) = edge(&identity()).await;
    let _publisher = publish(&edge.rtmp("math/teacher"));
    get_once_there(&edge, "/hls/math/teacher/index.m3u8").await;
    let port = edge.addresses.https.unwrap().port();
    let url = format!("https://localhost:{port}");
    // An endless answer never ends by itself. curl stops after this time and reports what it got.
    let mut args = vec![
        "--http2",
        "--parallel",
        "--parallel-max",
        "8",
        "--max-time",
        "5",
    ];
    let report = "%{http_version} %{http_code} %{num_connects} %{size_download}\n";
    args.extend(["--write-out", report]);
    let live = format!("{url}/live/math/teacher.mp4");
    for _ in 0..8 {
        args.extend(["--output", "/dev/null", &live]);
    }
    let said = curl_until_it_stops(&folder, &args).await;
    let lines: Vec<Vec<&str>> = said.lines().map(|line| line.split(' ').collect()).collect();
    assert_eq!(lines.len(), 8, "{said}");
    let connections: u32 = lines
        .iter()
        .map(|line| line[2].parse::<u32>().unwrap())
        .sum();
    assert_eq!(connections, 1, "{said}");
    for line in lines {
        assert_eq!(line[..2], ["2", "200"], "{said}");
        assert!(line[3].parse::<u64>().unwrap() > 10_000, "{said}");
    }
}

/// The same for requests that end with `--max-time`.
async fn curl_until_it_stops(folder: &TempDir, args: &[&str]) -> String {
    let output = Command::new("curl")
        .args(["--silent", "--cacert"])
        .arg(folder.path().join("ca.pem"))
        .args(args)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    String::from_utf8_lossy(&output.await.expect("curl runs").stdout).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn ffmpeg_publishes_and_plays_over_rtmps() {
    let (edge, folder) = edge(&identity()).await;
    let url = format!(
        "rtmps://localhost:{}/live/math/teacher",
        edge.addresses.rtmps.unwrap().port()
    );
    let ca = folder.path().join("ca.pem");
    let trust = ["-tls_verify", "1", "-ca_file", ca.to_str().unwrap()];
    let mut publishing = vec![
        "-re",
        "-stream_loop",
        "-1",
        "-i",
        LESSON,
        "-c",
        "copy",
        "-f",
        "flv",
    ];
    publishing.extend(trust);
    publishing.push(&url);
    let _publisher = super::client::spawn(&publishing);
    get_once_there(&edge, "/hls/math/teacher/index.m3u8").await;
    let mut playing = trust.to_vec();
    playing.extend(["-i", &url, "-frames:v", "10", "-f", "null", "-"]);
    let (played, _, said) = run(&playing).await;
    assert!(played, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn http_1_and_a_new_certificate_are_served() {
    let first = identity();
    let (edge, folder) = edge(&first).await;
    let port = edge.addresses.https.unwrap().port();
    let url = format!("https://localhost:{port}/edges");
    let edges: Value = serde_json::from_str(&curl(&folder, &["--http1.1", &url]).await).unwrap();
    // Others are told the URLs with TLS, under the certificate's name.
    assert_eq!(edges[0]["http"], format!("https://localhost:{port}"));
    let rtmps = edge.addresses.rtmps.unwrap().port();
    assert_eq!(edges[0]["rtmp"], format!("rtmps://localhost:{rtmps}"));

    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let pem = params.self_signed(&key).unwrap().pem();
    std::fs::write(folder.path().join("ca.pem"), &pem).unwrap();
    let replaced = first
        .certificate
        .replace(pem.as_bytes(), key.serialize_pem().as_bytes());
    replaced.unwrap();
    curl(&folder, &[&url]).await;
}

/// A TLS connection to the edge that offers one protocol.
pub async fn connect(edge: &Backbone, identity: &Identity, protocol: &str) -> TlsStream<TcpStream> {
    let tcp = TcpStream::connect(edge.addresses.https.unwrap()).await;
    handshake(tcp.unwrap(), identity, protocol).await
}

pub async fn handshake(
    tcp: TcpStream,
    identity: &Identity,
    protocol: &str,
) -> TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    let certificate = CertificateDer::from_pem_slice(identity.pem.as_bytes()).unwrap();
    roots.add(certificate).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let mut config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    let host = ServerName::try_from("localhost").unwrap();
    TlsConnector::from(Arc::new(config))
        .connect(host, tcp)
        .await
        .unwrap()
}

/// The edge answers what is no message with an error.
async fn is_answered<S: AsyncRead + AsyncWrite + Unpin>(mut socket: WebSocketStream<S>) {
    socket.send(Message::text("?")).await.unwrap();
    let answer = within("a message", socket.next()).await.unwrap();
    let answer: Value = serde_json::from_str(answer.unwrap().to_text().unwrap()).unwrap();
    assert_eq!(answer["error"], "invalid", "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn secure_websockets_work_over_http_1_and_http_2() {
    let identity = identity();
    let (edge, _folder) = edge(&identity).await;
    let tls = connect(&edge, &identity, "http/1.1").await;
    let url = "wss://localhost/rooms/math/messages";
    let (socket, _) = tokio_tungstenite::client_async(url, tls).await.unwrap();
    is_answered(socket).await;

    // RFC 8441, as browsers do it where they have a connection already.
    let tls = TokioIo::new(connect(&edge, &identity, "h2").await);
    let (mut requests, connection) = http2::handshake(TokioExecutor::new(), tls).await.unwrap();
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = |method: Method, path: &str| {
        let request = Request::builder().method(method);
        request.uri(format!("https://localhost{path}"))
    };
    let edges = request(Method::GET, "/edges").body(Empty::<Bytes>::new());
    let answer = requests.send_request(edges.unwrap()).await.unwrap();
    assert_eq!(answer.status(), 200);
    let open = request(Method::CONNECT, "/rooms/math/messages")
        .extension(Protocol::from_static("websocket"))
        .header("sec-websocket-version", "13")
        .body(Empty::new());
    let answer = requests.send_request(open.unwrap()).await.unwrap();
    assert_eq!(answer.status(), 200);
    let stream = TokioIo::new(hyper::upgrade::on(answer).await.unwrap());
    is_answered(WebSocketStream::from_raw_socket(stream, Role::Client, None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_are_closed() {
    let identity = identity();
    let mut limits = Limits::default();
    limits.streams.setup = Duration::from_millis(200);
    limits.streams.stall = Duration::from_millis(200);
    let (edge, _folder) = edge_with(&identity, limits).await;
    let mut plain = TcpStream::connect(edge.addresses.http).await.unwrap();
    let closed = timeout(CLOSE_DEADLINE, plain.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "HTTP without TLS stays open");
    for protocol in ["http/1.1", "h2"] {
        let mut tls = connect(&edge, &identity, protocol).await;
        let closed = timeout(CLOSE_DEADLINE, tls.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "{protocol} stays open");
    }
}
