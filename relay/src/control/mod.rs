//! The node's side of the control plane: one session with some controller, for as long as the
//! node runs. Media and messages go on without one.
//!
//! * `client`: claims and releases streams over the session; [`session`]: what else crosses it; `driver`: runs that.
//! * [`rotation`]: which controller is asked next, and when; `connect`: connections to it; `takeover`: replaces a
//!   silent one; `tunnel`: leads through the mesh where there is no direct one.
//! * `queries`: requests of the controller.
//! * `own_address`: where others reach this node, if its configuration does not say it.
//! * `last_good`: what the node keeps of its session on disk; `status`: what the node reports of itself.

mod advertise;
pub(crate) mod client;
mod connect;
mod driver;
pub(crate) mod last_good;
mod own_address;
pub(crate) mod queries;
pub mod rotation;
pub mod session;
mod status;
mod takeover;
mod tunnel;

use std::sync::Arc;

use crate::{quic, shared::Shared};
use longspan_autonomy::Input;
pub(crate) use own_address::NoAddress;
use rotation::Rotation;
use takeover::AnswerTimeout;
use tunnel::Connection;
pub(crate) use tunnel::{connect, serve as serve_tunnel};

/// Keeps a session with one of the controllers. Returns only if there are none.
pub(crate) async fn run(shared: Arc<Shared>) {
    let client = &shared.control;
    if client.controllers.is_empty() {
        return;
    }
    let mut rotation = Rotation::<String>::default();
    let saved = session::Saved {
        directory: shared.directory.borrow().clone(),
        table: shared.routes.borrow().clone(),
        revoked: shared.revocations.list(),
    };
    let me = (shared.config.node.clone(), shared.config.role);
    let mut session = session::Session::new(me, shared.rooms.clone(), saved);
    let (store, sealed) = client.last_good.load_safeguards();
    session.restore(store, sealed, client.saved_keys.lock().take());
    let mut answer_timeout = AnswerTimeout::default();
    let mut is_known_lost = false;
    let mut is_known_too_old = false;
    loop {
        let leader = rotation.take_leader();
        let url = leader.unwrap_or_else(|| client.controllers.listed(rotation.next_listed()));
        let ended = match connect(&shared, &url).await {
            Ok(connection) => {
                hold_session(&shared, &url, connection, &mut session, &mut answer_timeout).await
            }
            Err(why) => why.into(),
        };
        client.current.send_replace(None);
        shared.autonomy.handle(Input::Session(false));
        // Neighbours would take this node for the one that has the name.
        if ended.name_in_use && !shared.name_in_use.send_replace(true) {
            quic::close_all(&shared, b"another node has the same name");
        }
        let why = format!("{url}: {}", ended.why);
        is_known_too_old &= !ended.was_welcomed;
        // A warning when the session is lost, not for each attempt.
        if ended.is_revoked && shared.set_revoked(true) {
            is_known_lost = true;
            tracing::error!("{why}");
        } else if ended.is_too_old && !is_known_too_old {
            is_known_lost = true;
            is_known_too_old = true;
            tracing::error!("{why}");
        } else if ended.was_welcomed || !is_known_lost {
            is_known_lost = true;
            tracing::warn!("no controller session; existing traffic continues: {why}");
        } else {
            tracing::debug!("no controller session: {why}");
        }
        client.error.send_replace(why);
        let pace = client.controllers.pace();
        let pause = rotation.ended(ended.was_welcomed, ended.leader, pace, rand::random());
        tokio::time::sleep(pause).await;
    }
}

/// Holds a session with one controller. It moves to a new connection when its own falls silent, or is a tunnel and a direct
/// one works again. When the node's addresses change, it joins again with the new ones. A controller that is busy says when
/// to ask again.
async fn hold_session(
    shared: &Arc<Shared>,
    url: &str,
    mut connection: Connection,
    session: &mut session::Session,
    answer_timeout: &mut AnswerTimeout,
) -> driver::Ended {
    let client = &shared.control;
    let mut was_welcomed = false;
    let ended: driver::Ended = loop {
        let Connection { channel, via } = connection.clone();
        client.set_via(via.clone());
        let addresses = advertise::advertised(shared).await;
        let replaced = takeover::replacement(shared, url, channel.clone(), answer_timeout);
        connection = tokio::select! {
            ended = driver::hold(shared, channel, addresses.clone(), session) => {
                let Some(told) = ended.retry_after else {
                    break ended;
                };
                client.error.send_replace(format!("{url}: {}", ended.why));
                tokio::time::sleep(rotation::retry_pause(told, rand::random())).await;
                connection
            }
            replacement = replaced => {
                let Some(replacement) = replacement else {
                    break "the controller does not answer pings".into();
                };
                metrics::counter!("longspan_control_reconnects_total").increment(1);
                tracing::info!(
                    controller = url,
                    "controller connection is unresponsive; moving the session to a new connection"
                );
                replacement
            }
            direct = takeover::direct(&client.controllers, url), if via.is_some() => direct,
            () = advertise::changed(shared, &addresses) => connection,
        };
        was_welcomed |= client.current.send_replace(None).is_some();
        shared.autonomy.handle(Input::Session(false));
    };
    driver::Ended {
        was_welcomed: was_welcomed || client.current.borrow().is_some(),
        ..ended
    }
}
