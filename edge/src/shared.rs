//! The state of the HTTP routes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_messages::Messages;
use longspan_proto::ids::Region;
use longspan_rooms::Rooms;
use longspan_streams::Streams;

/// One for each edge.
pub(crate) struct Shared {
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) messages: Arc<Messages>,
    pub(crate) replays: longspan_recording::Replays,
    pub(crate) recorder: Arc<longspan_recording::Recorder>,
    pub(crate) decks: Arc<longspan_recording::decks::Decks>,
    pub(crate) captions: crate::captions::Captions,
    pub(crate) webrtc: Option<Arc<longspan_webrtc::Server>>,
    pub(crate) ice: Arc<longspan_webrtc::IceServers>,
    pub(crate) livekit: Arc<longspan_livekit::Service>,
    pub(crate) check_budget: parking_lot::Mutex<crate::check_budget::CheckBudget>,
    pub(crate) probe_budget: parking_lot::Mutex<crate::check_budget::CheckBudget>,
    pub(crate) swarms: crate::swarms::Swarms,
    pub(crate) balancer: crate::config::Balancer,
    pub(crate) region: Region,
    pub(crate) http_url: String,
    /// The same if the operator or a certificate names it, so that it is valid for all clients.
    pub(crate) session_url: Option<String>,
    pub(crate) rtmp_url: String,
}

impl Shared {
    /// Keeps the use of the budgets in the node's status up to date. Never returns.
    pub(crate) async fn report_budgets(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let (pools, now) = (self.streams.node.pools(), Instant::now());
            let checks = self.check_budget.lock().report(now, "bytes of checks");
            let probes = self.probe_budget.lock().report(now, "bytes of probes");
            pools.set_uses([checks, probes]);
        }
    }
}
