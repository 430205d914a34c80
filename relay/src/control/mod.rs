//! The node's side of the control plane: one session with some controller, for as long as the
//! node runs. Media and messages go on without one.
//!
//! * `client`: claims and releases streams over the session; `session`: what else crosses it.
//! * [`rotation`]: which controller is asked next, and when; `connect`: connections to it; `takeover`: replaces a
//!   silent one.
//! * `own_address`: where others reach this node, if its configuration does not say it.
//! * `last_good`: the table and the directory on disk; `status`: what the node reports of itself.

pub(crate) mod client;
mod connect;
pub(crate) mod last_good;
mod own_address;
pub mod rotation;
mod session;
mod status;
mod takeover;

use std::sync::Arc;

use tonic::transport::Channel;

use crate::{quic, shared::Shared};
pub(crate) use own_address::NoAddress;
use rotation::Rotation;
use takeover::AnswerTimeout;

/// Keeps a session with one of the controllers. Returns only if there are none.
pub(crate) async fn run(shared: Arc<Shared>) {
    let client = &shared.control;
    if client.controllers.is_empty() {
        return;
    }
    let mut rotation = Rotation::<String>::default();
    let mut lease = 0;
    let mut answer_timeout = AnswerTimeout::default();
    let mut is_known_lost = false;
    loop {
        let leader = rotation.take_leader();
        let (url, connecting) = match leader.map(|url| client.controllers.named(&url)) {
            Some(Ok(named)) => named,
            _ => client.controllers.listed(rotation.next_listed()),
        };
        let ended = match connecting.await {
            Ok(channel) => {
                hold_session(&shared, &url, channel, &mut lease, &mut answer_timeout).await
            }
            Err(why) => session::Ended {
                was_welcomed: false,
                why,
                leader: None,
                name_in_use: false,
            },
        };
        client.current.send_replace(None);
        // Neighbours would take this node for the one that has the name.
        if ended.name_in_use && !shared.name_in_use.send_replace(true) {
            quic::close_all(&shared, b"another node has the same name");
        }
        let why = format!("{url}: {}", ended.why);
        // A warning when the session is lost, not for each attempt.
        if ended.was_welcomed || !is_known_lost {
            is_known_lost = true;
            tracing::warn!("no controller session; existing traffic continues: {why}");
        } else {
            tracing::debug!("no controller session: {why}");
        }
        client.error.send_replace(why);
        let pause = rotation.ended(ended.was_welcomed, ended.leader, rand::random());
        tokio::time::sleep(pause).await;
    }
}

/// Holds a session with one controller. When its connection falls silent, a new one takes the session over.
async fn hold_session(
    shared: &Arc<Shared>,
    url: &str,
    mut channel: Channel,
    lease: &mut i64,
    answer_timeout: &mut AnswerTimeout,
) -> session::Ended {
    let client = &shared.control;
    let mut was_welcomed = false;
    loop {
        let replaced =
            takeover::replacement(&client.controllers, url, channel.clone(), answer_timeout);
        channel = tokio::select! {
            ended = session::hold(shared, channel, lease) => return session::Ended {
                was_welcomed: ended.was_welcomed || was_welcomed,
                ..ended
            },
            replacement = replaced => replacement,
        };
        was_welcomed |= client.current.send_replace(None).is_some();
        metrics::counter!("longspan_control_reconnects_total").increment(1);
        tracing::info!(
            controller = url,
            "controller connection is unresponsive; moving the session to a new connection"
        );
    }
}
