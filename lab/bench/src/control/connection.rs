//! How a light node finds the leading controller, and notices its loss.

use std::{sync::Arc, time::Duration};

use longspan_proto::{
    LEADER_METADATA,
    control::{PingRequest, nodes_client::NodesClient},
};
use longspan_relay::control::rotation::Rotation;
use tokio::time::sleep;
use tonic::{Status, transport::Channel};

use super::{Backbone, node::Node, session::Session};

/// As in a real node.
const PING_PAUSE: Duration = Duration::from_millis(500);

/// Keeps a session with one of the controllers.
pub async fn run(node: Arc<Node>, backbone: Arc<Backbone>) {
    let mut rotation = Rotation::<String>::default();
    let mut session = Session::new(&node, &backbone);
    let urls = &backbone.urls;
    loop {
        let leader = rotation.take_leader();
        let url = leader.unwrap_or_else(|| urls[rotation.next_listed() % urls.len()].clone());
        let ended = match node.connect(url).await {
            Ok(channel) => tokio::select! {
                ended = ping(channel.clone(), PING_PAUSE * backbone.stretch) => ended,
                Err(ended) = session.hold(channel) => ended,
            },
            Err(why) => Status::from_error(why.into()),
        };
        let leader = ended.metadata().get(LEADER_METADATA);
        let leader = leader.and_then(|url| Some(url.to_str().ok()?.to_owned()));
        let was_welcomed = {
            let mut state = node.state.lock();
            state.error = ended.message().to_owned();
            state.connection.take().is_some()
        };
        sleep(rotation.ended(was_welcomed, leader, rand::random())).await;
    }
}

/// Returns when the connection breaks.
async fn ping(channel: Channel, pause: Duration) -> Status {
    let mut client = NodesClient::new(channel);
    loop {
        if let Err(why) = client.ping(PingRequest::default()).await {
            return why;
        }
        sleep(pause).await;
    }
}
