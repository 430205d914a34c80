//! What the listeners without TLS serve at an edge that has TLS.

use longspan_edge::{Config, steering::Proxies};
use longspan_tests::{http, within};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    backbone::{Backbone, node_config},
    client::token,
    secure::identity,
};

/// An edge with TLS whose plain listeners are on all addresses, as after `join`.
async fn edge(change: impl FnOnce(&mut Config)) -> Backbone {
    Backbone::on(node_config(), |config| {
        config.http = ([0, 0, 0, 0], 0).into();
        config.rtmp = config.http;
        config.tls = Some(identity().tls());
        change(config);
    })
    .await
}

async fn get(edge: &Backbone, path: &str) -> http::Answer {
    let url = format!("http://127.0.0.1:{}{path}", edge.addresses.http.port());
    let answer = http::get_as(&url, Some(&token("anna", json!({})))).await;
    answer.unwrap()
}

/// Whether plain HTTP accepts a token, and whether plain RTMP answers a handshake.
async fn serves(edge: &Backbone) -> [bool; 2] {
    let rtmp = TcpStream::connect(("127.0.0.1", edge.addresses.rtmp.port())).await;
    let mut rtmp = rtmp.unwrap();
    // C0 and C1.
    rtmp.write_all(&[3; 1 + 1_536]).await.unwrap();
    let handshake = within("an answer or the end", rtmp.read_u8()).await;
    [
        get(edge, "/rooms/math").await.status == 200,
        handshake.is_ok(),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn only_health_checks_are_served_without_tls() {
    let edge = edge(|_| ()).await;
    assert_eq!(serves(&edge).await, [false, false]);
    let https = format!("https://localhost:{}", edge.addresses.https.unwrap().port());
    for path in ["/rooms/math", "/classroom/math", "/go/live/math/anna.flv"] {
        let refusal = get(&edge, path).await;
        assert_eq!(refusal.status, 403);
        assert_eq!(refusal.json()["error"], "tls_required");
        assert!(refusal.text().contains(&https), "{}", refusal.text());
    }
    for path in ["/health", "/go/ping"] {
        assert_eq!(get(&edge, path).await.json()["edge"], "here-edge-1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_keep_each_plain_listener() {
    let served = async |change: fn(&mut Config)| serves(&edge(change).await).await;
    let (http, rtmp) = ([true, false], [false, true]);
    assert_eq!(
        served(|config| config.tls.as_mut().unwrap().allows_plain_http = true).await,
        http
    );
    assert_eq!(
        served(|config| config.tls.as_mut().unwrap().allows_plain_rtmp = true).await,
        rtmp
    );
    assert_eq!(
        served(|config| config.tls.as_mut().unwrap().rtmp = None).await,
        rtmp
    );
    assert_eq!(
        served(|config| config.http = ([127, 0, 0, 1], 0).into()).await,
        http
    );
    assert_eq!(
        served(|config| config.node.http_url = "http://localhost".into()).await,
        http
    );
    assert_eq!(
        served(|config| config.node.rtmp_url = "rtmp://localhost".into()).await,
        rtmp
    );
    let behind_proxy = |config: &mut Config| {
        config.steering.proxies = Proxies::new(&["127.0.0.1".into()], Default::default()).unwrap();
    };
    assert_eq!(served(behind_proxy).await, [true, true]);
}
