//! What anybody can do to an edge's WebRTC: offers whose clients never connect.

use futures_util::{StreamExt, stream};
use longspan_edge::Limits;
use longspan_tests::{
    eventually,
    http::{self, Answer},
    process::resident,
};

use crate::kit::{
    backbone::{Backbone, Region},
    webrtc::rejected,
};

/// More than may be about to connect. A slow machine gives the first up before the last come, and refuses none; the
/// limit itself is among the edge's own tests.
const OFFERS: usize = 1_200;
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

pub async fn offer(edge: &Region) -> Answer {
    let request = http::Request::new("POST", &format!("{}/whep/math/anna", edge.http));
    let request = request.header("content-type", "application/sdp");
    request.body(OFFER).send().await.expect("the edge answers")
}

#[tokio::test(flavor = "multi_thread")]
async fn offers_without_clients_are_limited_and_forgotten() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    let edge = backbone.region("sg");
    let pid = backbone.child(&edge.edge);
    let before = resident(pid);
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..2 {
        let offers = stream::iter(0..OFFERS).map(|_| offer(&edge));
        let answers: Vec<Answer> = offers.buffer_unordered(32).collect().await;
        let (opened, others): (Vec<_>, Vec<_>) = answers.iter().partition(|it| it.status == 201);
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

        eventually("all are given up", async || {
            rejected(&edge, "webrtc_never_connected").await == accepted
        })
        .await;
    }
}
