//! Datagrams of no session arrive while a browser watches.

use std::net::UdpSocket;

use longspan_tests::eventually;

use super::browser::{HEARD, page, sees_and_hears, watch};
use crate::{
    clients::chromium::Browser,
    kit::{
        backbone::Backbone,
        webrtc::{encode, rejected},
    },
    system::webrtc_limits::offer,
};

const DATAGRAMS: u32 = 300_000;

#[tokio::test(flavor = "multi_thread")]
async fn datagrams_of_no_session_disturb_no_viewer() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "sg"]);
    let edge = backbone.region("sg");
    let _encoder = encode(&format!("{}/live/math/anna", edge.rtmp), "0");
    let browser = Browser::start().await;
    let mut student = page(&browser, &edge.http).await;
    let answer = watch(&mut student, &format!("{}/whep/math/anna", edge.http)).await;
    assert_eq!(answer["status"], 201, "{answer}");
    sees_and_hears(&mut student, "video before the datagrams").await;

    let answer = offer(&edge).await.text().into_owned();
    let address = answer.lines().find(|it| it.starts_with("a=candidate:"));
    let mut fields = address.expect("a candidate").split(' ').skip(4);
    let mut field = || fields.next().expect("an address and a port");
    let address = format!("{}:{}", field(), field());
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    let sending = tokio::task::spawn_blocking(move || {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        for number in 0..DATAGRAMS {
            // A full buffer is no failure.
            let _ = socket.send_to(&junk(number), &address);
        }
    });
    sending.await.expect("all are sent");
    eventually("they are counted", async || {
        rejected(&edge, "webrtc_unknown_sender").await > 0
    })
    .await;

    let pictures = student.eval(HEARD).await["pictures"].as_u64().unwrap_or(0);
    eventually("more frames", async || {
        let seen = student.eval(HEARD).await["pictures"].as_u64()?;
        let is_connected = student.eval("pc.connectionState").await == "connected";
        (is_connected && seen > pictures + 30).then_some(())
    })
    .await;
}

/// By turns: a binding request for a session that there is not (RFC 8489 §5), one that is cut off, something like
/// RTP, and bytes without a meaning.
fn junk(number: u32) -> Vec<u8> {
    let mut request = vec![0, 1, 0, 16, 0x21, 0x12, 0xa4, 0x42];
    request.extend(number.to_be_bytes().repeat(3));
    request.extend([0, 6, 0, 12]);
    request.extend(b"nobody:knows");
    match number % 4 {
        0 => request,
        1 => request[..request.len() - 5].to_vec(),
        2 => [&[0x80, 96], &request[..]].concat(),
        _ => number.wrapping_mul(2_654_435_761).to_be_bytes().repeat(4),
    }
}
