//! Drives [`webrtc`](crate::webrtc) inside an edge: its sessions end with a drain, and what browsers publish gets into
//! the backbone.

mod publisher;
mod track_clock;

use std::{sync::Arc, time::Duration};

use longspan_relay::node::Verb;
use tokio::time::{sleep, timeout};

pub(crate) use self::publisher::run as publish;
use crate::{live::key_frame, shared::Shared};

/// How long clients have to leave an edge that stops before their sessions are ended.
const LEAVE: Duration = Duration::from_secs(3);

/// How long another edge may take to say whose key frame it wants.
const CALL: Duration = Duration::from_secs(2);

/// Serves all sessions until the edge stops.
pub(crate) async fn serve(shared: Arc<Shared>) {
    let Some(server) = &shared.webrtc else {
        return;
    };
    let leave = async {
        shared.admission.wait_for_handover().await;
        sleep(LEAVE).await;
        server.close_all(true).await;
        std::future::pending::<()>().await;
    };
    let drain = async {
        loop {
            shared.admission.wait_until_drain_expired().await;
            server.close_all(false).await;
            shared.admission.wait_until_open().await;
        }
    };
    let key_frames = async {
        let mut calls = shared.node.serve(Verb::KeyFrame);
        while let Some(call) = calls.recv().await {
            if let Ok(Some(stream)) = timeout(CALL, key_frame::accept(call)).await {
                server.need_key_frame(&stream);
            }
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = server.run(&shared.stop) => {}
        () = leave => {}
        () = drain => {}
        () = key_frames => {}
    }
}
