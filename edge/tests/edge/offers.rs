//! The limit of WebRTC clients that are about to connect.

use longspan_edge::Limits;

use super::{
    backbone::Backbone,
    client::{Answer, post},
};

/// A browser's, shortened.
const OFFER: &str = "v=0\r\no=- 1 2 IN IP4 127.0.0.1\r\ns=-\r\nt=0 0\r\na=group:BUNDLE 0\r\n\
    m=video 9 UDP/TLS/RTP/SAVPF 96\r\nc=IN IP4 0.0.0.0\r\na=mid:0\r\na=recvonly\r\na=rtcp-mux\r\n\
    a=ice-ufrag:EsAw\r\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1\r\na=setup:actpass\r\n\
    a=fingerprint:sha-256 AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:\
    AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB:AB\r\n\
    a=rtpmap:96 H264/90000\r\n\
    a=fmtp:96 level-asymmetry-allowed=1;packetization-mode=1;profile-level-id=42e01f\r\n";

async fn offer(edge: &Backbone) -> Answer {
    post(edge, "/whep/math/anna", "application/sdp", OFFER).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offer_above_the_limit_is_told_to_come_again() {
    let limits = Limits {
        webrtc_connecting: 2,
        ..Limits::default()
    };
    let edge = Backbone::with(true, limits).await;
    assert_eq!(offer(&edge).await.status, 201);
    assert_eq!(offer(&edge).await.status, 201);
    let refused = offer(&edge).await;
    assert_eq!(refused.status, 503);
    assert_eq!(refused.json()["error"], "too_many_connecting");
    assert!(
        refused.headers.contains("retry-after"),
        "{}",
        refused.headers
    );
}
