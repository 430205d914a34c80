//! How a light node finds the leading controller, and notices its loss.

use std::{sync::Arc, time::Duration};

use longspan_proto::{
    LEADER_METADATA, RETRY_METADATA,
    control::{PingRequest, nodes_client::NodesClient},
};
use longspan_relay::control::rotation::{PING_INTERVAL, PING_TIMEOUT, Rotation, retry_pause};
use tokio::time::{sleep, timeout};
use tonic::{Status, transport::Channel};

use super::{Backbone, node::Node, session::Session};

/// Keeps a session with one of the controllers.
pub async fn run(node: Arc<Node>, backbone: Arc<Backbone>) {
    let mut rotation = Rotation::<String>::default();
    let mut session = Session::new(&node, &backbone);
    let urls = &backbone.urls;
    loop {
        let leader = rotation.take_leader();
        let url = leader.unwrap_or_else(|| urls[rotation.next_listed() % urls.len()].clone());
        let ended = match node.connect(url).await {
            Ok(channel) => loop {
                let ended = tokio::select! {
                    ended = ping(channel.clone(), &node, backbone.stretch) => ended,
                    Err(ended) = session.hold(channel.clone()) => ended,
                };
                let told = ended.metadata().get(RETRY_METADATA);
                let Some(ms) = told.and_then(|ms| ms.to_str().ok()?.parse().ok()) else {
                    break ended;
                };
                sleep(retry_pause(Duration::from_millis(ms), rand::random())).await;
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
        sleep(rotation.ended(was_welcomed, leader, node.pace(), rand::random())).await;
    }
}

/// Returns when the connection breaks.
async fn ping(channel: Channel, node: &Node, stretch: u32) -> Status {
    let mut client = NodesClient::new(channel);
    loop {
        let answer = client.ping(PingRequest::default());
        match timeout(node.pace().timeout(PING_TIMEOUT), answer).await {
            Ok(Ok(_)) => sleep(node.pace().interval(PING_INTERVAL) * stretch).await,
            Ok(Err(why)) => return why,
            Err(_) => return Status::deadline_exceeded("no answer to a ping in time"),
        }
    }
}
