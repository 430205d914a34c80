//! What anybody can do to an edge's WebRTC: offers whose clients never connect.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Full};
use hyper::{Request, StatusCode, header};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use longspan_edge::Limits;
use longspan_tests::eventually;

use crate::kit::{
    backbone::{Backbone, Region},
    process::resident,
    webrtc::rejected,
};

/// More than may be about to connect. A slow machine gives the first up before the last come, and refuses none; the
/// limit itself is among the edge's own tests.
const OFFERS: usize = 1_200;
/// For what takes 15 s.
const BOUND: Duration = Duration::from_secs(90);
/// What a thousand sessions without clients may take, in bytes.
const MAX_GROWTH: u64 = 300 << 20;

/// A browser's, shortened.
pub const OFFER: &str = "v=0\r\no=- 1 2 IN IP4 127.0.0.1\r\ns=-\r\nt=0 0\r\na=group:BUNDLE 0\r\n\
    m=video 9 UDP/TLS/RTP/SAVPF 96\r\nc=IN IP4 0.0.0.0\r\na=mid:0\r\na=recvonly\r\na=rtcp-mux\r\n\
    a=ice-ufrag:EsAw\r\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1\r\na=setup:actpass\r\n\
    a=fingerprint:sha-256 AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:\
    AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB\r\n\
    a=rtpmap:96 H264/90000\r\n\
    a=fmtp:96 level-asymmetry-allowed=1;packetization-mode=1;profile-level-id=42e01f\r\n";

pub struct Answer {
    status: StatusCode,
    pub body: String,
}

type Offers = Client<HttpConnector, Full<Bytes>>;

pub fn client() -> Offers {
    Client::builder(TokioExecutor::new()).build_http()
}

pub async fn offer(client: &Offers, edge: &Region) -> Answer {
    let request = Request::post(format!("{}/whep/math/anna", edge.http))
        .header(header::CONTENT_TYPE, "application/sdp")
        .body(Full::from(OFFER))
        .expect("a request");
    let response = client.request(request).await.expect("the edge answers");
    Answer {
        status: response.status(),
        body: {
            let body = response.into_body().collect().await.expect("a body");
            String::from_utf8_lossy(&body.to_bytes()).into_owned()
        },
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offers_without_clients_are_limited_and_forgotten() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    let edge = backbone.region("sg");
    let pid = backbone.child(&edge.edge);
    let before = resident(pid);
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..2 {
        // Its own connections: the edge closes those that were idle since the last wave.
        let client = client();
        let offers = stream::iter(0..OFFERS).map(|_| offer(&client, &edge));
        let answers: Vec<Answer> = offers.buffer_unordered(32).collect().await;
        let (opened, others): (Vec<_>, Vec<_>) = answers
            .iter()
            .partition(|it| it.status == StatusCode::CREATED);
        assert!(
            opened.len() >= Limits::default().webrtc_connecting,
            "{}",
            opened.len()
        );
        accepted += opened.len();
        refused += others.len();
        assert_eq!(rejected(&edge, "too_many_connecting").await, refused);
        let grown = resident(pid).saturating_sub(before);
        eprintln!(
            "the edge grew by {grown} bytes with {} sessions",
            opened.len()
        );
        assert!(grown < MAX_GROWTH, "{grown} bytes");

        eventually("all are given up", BOUND, async || {
            (rejected(&edge, "webrtc_never_connected").await == accepted).then_some(())
        })
        .await;
    }
}
