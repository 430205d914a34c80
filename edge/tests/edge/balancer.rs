//! An edge behind a load balancer: idle connections, the health check, the PROXY protocol.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use longspan_edge::{Balancer, Config, steering::Proxies};
use longspan_rtmp::client::Connection;
use longspan_tests::{eventually, within};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};
use tokio_util::either::Either;

use super::{
    application::Application,
    backbone::{Backbone, node_config},
    client::{ask, get, get_until, publish, token},
    logs::{JSON, Logs},
    secure::{self, identity},
};

const TRUSTED: &str = "127.0.0.2";
const STRANGER: &str = "127.0.0.3";
const V1: &[u8] = b"PROXY TCP6 2001:db8::7 2001:db8::1 4711 443\r\n";
/// From 192.0.2.7, with an extension of one byte.
const V2: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xc0\0\x02\x07\xc0\0\x02\x01\x12\x67\x01\xbb\x04\0\x01\0";
const V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
const PING: &[u8] = b"GET /go/ping HTTP/1.1\r\nHost: edge\r\n\r\n";
const LONG: Duration = Duration::from_secs(600);

async fn edge(change: impl FnOnce(&mut Config)) -> Backbone {
    Backbone::on(node_config(), |config| {
        config.steering.proxies = Proxies::new(&[TRUSTED.into()], Default::default()).unwrap();
        change(config);
    })
    .await
}

async fn connect(from: &str, to: SocketAddr, first: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket
        .bind(SocketAddr::new(from.parse().unwrap(), 0))
        .unwrap();
    let mut tcp = socket.connect(to).await.unwrap();
    tcp.set_nodelay(true).unwrap();
    tcp.write_all(first).await.unwrap();
    tcp
}

/// A request that does not ask to close its connection.
async fn request(
    io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    path: &str,
) -> Response<Bytes> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get(path).body(Empty::<Bytes>::new()).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    Response::from_parts(head, body.collect().await.unwrap().to_bytes())
}

/// How many requests have succeeded when the edge closes the connection.
async fn successes(mut tcp: TcpStream) -> usize {
    let mut all = Vec::new();
    let _ = within("the connection ends", tcp.read_to_end(&mut all)).await;
    String::from_utf8_lossy(&all).matches("200 OK").count()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_balancer_may_be_idle_for_long_and_nobody_slow() {
    let edge = edge(|config| config.limits.streams.setup = Duration::from_secs(1)).await;
    let open = async |from, first| connect(from, edge.addresses.http, first).await;
    let (mut idle, mut slow) = (open(TRUSTED, PING).await, open(TRUSTED, PING).await);
    assert_eq!(successes(open(STRANGER, PING).await).await, 1);
    assert_eq!(successes(open(TRUSTED, b"GET /").await).await, 0);
    slow.write_all(b"GET /").await.unwrap();
    assert_eq!(successes(slow).await, 1);
    idle.write_all(b"GET /go/ping HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    assert_eq!(successes(idle).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balancers_idle_connection_is_closed_in_the_end() {
    let edge = edge(|config| config.balancer.idle = Duration::from_millis(100)).await;
    let idle = connect(TRUSTED, edge.addresses.http, PING).await;
    assert_eq!(successes(idle).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_listener_takes_the_client_from_a_proxy_header() {
    let (application, identity) = (Application::start().await, identity());
    let edge = edge(|config| {
        (config.webhook, config.tls) = (Some(application.config()), Some(identity.tls()));
        config.balancer.proxy_protocol = Balancer::LISTENERS.map(String::from).into();
    })
    .await;
    let at = edge.addresses;
    let (https, rtmps) = (at.https.unwrap(), at.rtmps.unwrap());
    for (from, header, client) in [
        (TRUSTED, V1, "2001:db8::7"),
        (TRUSTED, V2, "192.0.2.7"),
        (TRUSTED, V2_LOCAL, TRUSTED),
        (STRANGER, &[][..], STRANGER),
    ] {
        for to in [at.http, https, at.rtmp, rtmps] {
            let mut tcp = connect(from, to, b"").await;
            for part in header.chunks(5) {
                tcp.write_all(part).await.unwrap();
            }
            let io = match [https, rtmps].contains(&to) {
                true => Either::Left(secure::handshake(tcp, &identity, "http/1.1").await),
                false => Either::Right(tcp),
            };
            let user = format!("user{}", application.asked().len());
            let token = token(&user, json!({}));
            if [at.http, https].contains(&to) {
                request(io, &format!("/rooms/math?token={token}")).await;
            } else {
                let key = format!("math/{user}?token={token}");
                let mut encoder = Connection::publisher(io, "rtmp://edge/live", &key).unwrap();
                within("a status", encoder.status()).await.unwrap();
            }
            let asked = application.asked().pop().unwrap();
            assert_eq!(
                [&asked["identity"], &asked["address"]],
                [user.as_str(), client]
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_header_is_required_of_trusted_addresses_and_refused_from_others() {
    let edge = edge(|config| {
        config.limits.streams.setup = Duration::from_secs(1);
        config.balancer.proxy_protocol = vec!["http".into()];
    })
    .await;
    let too_long = [&V2[..14], &[0x20, 0], &[0; 0x2000]].concat();
    for (from, header, served) in [
        (TRUSTED, V1, 1),
        (TRUSTED, &[][..], 0),
        (TRUSTED, &b"PROXY TCP4 nobody 192.0.2.1 1 2\r\n"[..], 0),
        (TRUSTED, &too_long[..], 0),
        (TRUSTED, &too_long[..20], 0),
        (STRANGER, V1, 0),
        (STRANGER, V2, 0),
    ] {
        let tcp = connect(from, edge.addresses.http, &[header, PING].concat()).await;
        assert_eq!(successes(tcp).await, served, "{from} {header:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_check_fails_while_a_leaving_edge_still_admits_users() {
    let logs = Logs::with(2, true, Default::default()).await;
    for (index, edge) in logs.edges.iter().enumerate() {
        let address = edge.url().replace("http://", "").parse().unwrap();
        let get = async |path| request(connect(STRANGER, address, b"").await, path).await;
        eventually("it is healthy", async || {
            get("/health").await.status() == 200
        })
        .await;
        assert_eq!(get("/edges").await.headers().get("connection"), None);
        match index {
            0 => logs.drain(index, Some(LONG)),
            _ => edge.stop(),
        }
        eventually("it is leaving", async || {
            get("/health").await.status() == 503
        })
        .await;
        assert_eq!(get("/go/ping").await.status(), 503);
        assert_eq!(get("/edges").await.headers()["connection"], "close");
        assert!(logs.try_connect(index, None, JSON).await.is_ok());
        if index == 0 {
            logs.drain(index, None);
            eventually("it is back", async || get("/health").await.status() == 200).await;
        } else {
            let others = async || {
                let edges = get("/edges").await.into_body();
                let edges: Vec<serde_json::Value> = serde_json::from_slice(&edges).unwrap();
                edges.len() == 1 && edges[0]["http"] == logs.edges[0].url()
            };
            eventually("it lists only the other edge", others).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_without_relays_is_not_healthy_and_a_draining_one_still_names_itself() {
    let edge = edge(|_| {}).await;
    assert_eq!(get(&edge, "/health").await.json()["error"], "not_ready");
    edge.controller.drain(Some(LONG));
    let pong = get_until(&edge, "/go/ping", |it| it.status == 503).await;
    assert_eq!(pong.json()["edge"], "here-edge-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_a_viewer_waits_for_the_encoder_to_reconnect() {
    let edge = Backbone::open().await;
    let path = "/hls/math/teacher/index.m3u8";
    get_until(&edge, path, |it| it.status == 404).await;
    edge.edge.streams().rooms.admission.check_health(LONG);
    let mut viewer = ask(&edge, "GET", path, "").await;
    let _encoder = publish(&edge.rtmp("math/teacher"));
    let mut status = [0; 12];
    let read = within("a response", viewer.read_exact(&mut status)).await;
    assert_eq!((read.unwrap(), &status), (12, b"HTTP/1.1 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn http_2_clients_are_sent_back_to_the_balancer() {
    let identity = identity();
    let edge = edge(|config| {
        (config.tls, config.limits.streams.stall) = (Some(identity.tls()), LONG);
    })
    .await;
    let tls = TokioIo::new(secure::connect(&edge, &identity, "h2").await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), tls).await.unwrap();
    let connection = tokio::spawn(connection);
    let ping = Request::get("https://localhost/go/ping").body(Empty::<Bytes>::new());
    sender.send_request(ping.unwrap()).await.unwrap();
    edge.edge
        .streams()
        .rooms
        .admission
        .check_health(Duration::ZERO);
    edge.controller.drain(Some(LONG));
    let _ = within("the connection ends", connection).await;
}
