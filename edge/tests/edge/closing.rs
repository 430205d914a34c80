//! The closing handshake of a member's WebSocket.

use tokio_tungstenite::tungstenite::{
    Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};

use super::logs::Logs;

#[tokio::test(flavor = "multi_thread")]
async fn a_close_frame_is_answered_with_its_code() {
    let logs = Logs::new().await;
    let mut member = logs.join(1).await;
    let frame = CloseFrame {
        code: CloseCode::Normal,
        reason: "done".into(),
    };
    member.send_raw(Message::Close(Some(frame))).await;
    assert_eq!(
        member.next_or_close().await,
        Err(Some((1000, "done".into())))
    );
}
