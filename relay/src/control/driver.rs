//! Drives the [`Session`] over a stream of messages in each direction with one controller.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_autonomy::{Input, directory::NodeInfo};
use longspan_proto::{
    LEADER_METADATA, RETRY_METADATA,
    control::{
        FromNode, HandedOver, Join, ToNode, Traced, from_node, nodes_client::NodesClient, to_node,
    },
    ids::NodeId,
    patch::Patches,
    wire::Role,
};
use longspan_tls::explain;
use prost::Message;
use tokio::{sync::mpsc, time::sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, transport::Channel};

use super::{
    advertise::Advertised,
    client, queries,
    rotation::{ADMISSION_TIMEOUT, WELCOME_TIMEOUT},
    session::{MAX_MESSAGE, Output, Session},
    status,
};
use crate::{quic, shared::Shared};

/// Messages that wait to be sent. A controller that takes none for [`SEND_TIMEOUT`] while the queue is full is left.
const QUEUE: usize = 256;
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Claimed streams sent in a Join: as many as a controller accepts. An edge publishes far fewer.
const MAX_STREAMS: usize = 4_096;

/// How a session ended.
#[derive(Default)]
pub(super) struct Ended {
    /// The controller had sent a Welcome.
    pub was_welcomed: bool,
    pub why: String,
    /// The URL of the leading controller, if this one does not lead and knows who does.
    pub leader: Option<String>,
    /// The controller is busy, and shall be asked again after this time.
    pub retry_after: Option<Duration>,
    /// Another node has this node's name.
    pub name_in_use: bool,
    /// An operator has revoked this node.
    pub is_revoked: bool,
    /// The node's release is older than the backbone's version.
    pub is_too_old: bool,
}

impl From<String> for Ended {
    fn from(why: String) -> Ended {
        Ended {
            why,
            ..Ended::default()
        }
    }
}

impl From<&str> for Ended {
    fn from(why: &str) -> Ended {
        why.to_owned().into()
    }
}

impl From<tonic::Status> for Ended {
    fn from(status: tonic::Status) -> Ended {
        let leader = status.metadata().get(LEADER_METADATA);
        let leader = leader.and_then(|url| url.to_str().ok()).map(str::to_owned);
        // An error that the controller did not send has a cause, and a message that hides it.
        let why = match std::error::Error::source(&status) {
            Some(cause) => explain(cause),
            None if status.message().is_empty() => status.to_string(),
            None => status.message().to_owned(),
        };
        Ended {
            why,
            leader,
            retry_after: (status.metadata().get(RETRY_METADATA))
                .and_then(|ms| ms.to_str().ok()?.parse().ok())
                .map(Duration::from_millis),
            name_in_use: status.code() == Code::AlreadyExists,
            // Controllers say it in these words, and use the code for other faults of a certificate, too.
            is_revoked: status.code() == Code::PermissionDenied
                && status.message().contains(" is revoked: "),
            is_too_old: status.code() == Code::FailedPrecondition,
            was_welcomed: false,
        }
    }
}

/// Holds a session until it breaks.
pub(super) async fn hold(
    shared: &Arc<Shared>,
    channel: Channel,
    addresses: Advertised,
    session: &mut Session,
) -> Ended {
    let ended = run(shared, channel, addresses, session).await;
    (ended.err()).unwrap_or_else(|| "the controller closed the session".into())
}

async fn run(
    shared: &Arc<Shared>,
    channel: Channel,
    addresses: Advertised,
    session: &mut Session,
) -> Result<(), Ended> {
    let mut client = NodesClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
    let (sender, outgoing) = mpsc::channel(QUEUE);
    let mut join = session.join(own_part(shared, addresses));
    shared
        .autonomy
        .view(|core, _| core.complete_join(&mut join));
    join.streams.truncate(MAX_STREAMS);
    send(&sender, from_node::Message::Join(join)).await?;
    let opened = client.session(ReceiverStream::new(outgoing));
    let limit = shared.control.controllers.pace().timeout(WELCOME_TIMEOUT);
    let mut incoming = tokio::time::timeout(limit, opened)
        .await
        .map_err(|_| format!("no response within {limit:?}"))??
        .into_inner();
    let first = tokio::time::timeout(ADMISSION_TIMEOUT, incoming.message())
        .await
        .map_err(|_| format!("no welcome message within {ADMISSION_TIMEOUT:?}"))??;
    let Some(to_node::Message::Welcome(welcome)) = first.and_then(|first| first.message) else {
        return Err("its first message is not a welcome".into());
    };
    let clock = shared.engine.clock();
    session.handle_welcome(clock.now(), &welcome);
    shared.name_in_use.send_replace(false);
    shared.set_revoked(false);
    // Through a tunnel the controller sees a relay.
    if shared.config.detect_address && shared.control.via().is_none() {
        shared.control.own_address.set_seen(&welcome.address);
    }
    tracing::info!(session = welcome.session, "controller session established");
    shared.control.current.send_replace(Some(client::Session {
        client,
        id: welcome.session,
        connection: welcome.connection,
    }));
    let store = welcome.store.unwrap_or_default();
    shared.autonomy.handle(Input::Store(store));
    shared.autonomy.handle(Input::Session(true));

    let (mut reports, mut peers) = (shared.reports.subscribe(), shared.peers.changes());
    let is_linked = |node: &NodeId| {
        (shared.peers.get(node)).is_some_and(|peer| peer.works() && !peer.is_leaving())
    };
    session.report_attached(|| shared.attached());
    // A new leader ends its grace period with the last relay's links, and must know by then who leads its groups.
    session.report_status(clock.now(), || status::status(shared));
    session.report_links(clock.now(), reports.borrow_and_update().clone());
    session.handle_timeout(clock.now(), is_linked);
    let mut patches = Patches::default();
    loop {
        for message in carry_out(shared, session, &sender) {
            send(&sender, message).await?;
        }
        tokio::select! {
            received = incoming.message() => match received?.map(|it| unpatched(&mut patches, it)).transpose()? {
                Some(ToNode { message: Some(message) }) => session.handle(clock.now(), message, is_linked)?,
                // A message that only newer nodes know.
                Some(_) => {}
                None => return Ok(()),
            },
            Ok(()) = reports.changed() => session.report_links(clock.now(), reports.borrow_and_update().clone()),
            Ok(()) = peers.changed() => session.report_attached(|| shared.attached()),
            () = shared.rooms.changed.notified() => session.report_rooms(clock.now()),
            () = sleep_until(clock.instant(session.poll_timeout())) => session.handle_timeout(clock.now(), is_linked),
            () = shared.handed_over.notified() => send(&sender, from_node::Message::HandedOver(HandedOver {})).await?,
            () = shared.stop.cancelled() => return Err("this node is shutting down".into()),
        }
    }
}

fn unpatched(patches: &mut Patches, received: ToNode) -> Result<ToNode, String> {
    let Some(to_node::Message::Patch(patch)) = &received.message else {
        return Ok(received);
    };
    let whole = patches.apply(patch, MAX_MESSAGE);
    let whole = whole.and_then(|whole| Ok(ToNode::decode(whole)?));
    whole.map_err(|why| format!("invalid patch: {why}"))
}

/// What a Join says of this process.
fn own_part(shared: &Shared, addresses: Advertised) -> Join {
    let node = NodeInfo {
        quic: addresses.quic,
        nets: addresses.nets,
        attached: match shared.config.role {
            Role::Edge => shared.attached(),
            Role::Relay => Vec::new(),
        },
        ..shared.config.node_info()
    };
    let room_log = shared.room_log.get();
    Join {
        node: Some(node.to_control()),
        disk: room_log.map_or(0, |log| log.disk()),
        groups: room_log.map_or_else(Vec::new, |log| log.records()),
        carries: shared.engine.view(|core| core.stats().tracks) > 0,
        ..Join::default()
    }
}

async fn send(sender: &mpsc::Sender<FromNode>, message: from_node::Message) -> Result<(), String> {
    if let from_node::Message::TableNack(nack) = &message {
        tracing::warn!(version = ?nack.version, reason = nack.reason, "route table rejected; keeping the current one");
        metrics::counter!("longspan_config_nacks_total").increment(1);
    }
    let message = Some(message);
    match sender
        .send_timeout(FromNode { message }, SEND_TIMEOUT)
        .await
    {
        // If the stream is closed, the incoming side ends too, and only it has the controller's reason.
        Ok(()) | Err(mpsc::error::SendTimeoutError::Closed(_)) => Ok(()),
        Err(mpsc::error::SendTimeoutError::Timeout(_)) => {
            Err(format!("sending timed out after {SEND_TIMEOUT:?}"))
        }
    }
}

/// Applies all outputs, and returns the messages to send. It does not wait, so a takeover leaves none behind.
fn carry_out(
    shared: &Shared,
    session: &mut Session,
    sender: &mpsc::Sender<FromNode>,
) -> Vec<from_node::Message> {
    let mut messages = Vec::new();
    while let Some(output) = session.poll_output() {
        match output {
            Output::Send(message) => messages.push(*message),
            Output::Directory(message, directory) => {
                shared.control.controllers.set_told(&message.controllers);
                shared.revocations.replace(&message);
                quic::close_revoked(shared);
                shared.control.last_good.keep_directory(&message);
                shared.directory.send_replace(directory);
                // The order of attached relays depends on which of them drain.
                session.report_attached(|| shared.attached());
            }
            Output::Table(table) => {
                shared.control.has_table.store(true, Ordering::Relaxed);
                shared.control.last_good.keep_table(&table);
                shared.routes.send_replace(table);
            }
            Output::SaveStore(store) => shared.control.last_good.keep_store(&store),
            Output::SaveSealed(parts) => shared.control.last_good.keep_sealed(&parts),
            Output::Warning(subject, warning) => shared.set_warning(subject, warning),
            Output::StatusDue => {
                session.report_status(shared.engine.clock().now(), || status::status(shared))
            }
            Output::Apply(message) => messages.extend(apply(shared, *message, sender)),
        }
    }
    messages
}

/// Passes a message to the part of the node that it concerns. Returns an immediate answer.
fn apply(
    shared: &Shared,
    message: to_node::Message,
    sender: &mpsc::Sender<FromNode>,
) -> Option<from_node::Message> {
    match message {
        to_node::Message::Pace(pace) => shared.control.controllers.set_pace(pace.into()),
        to_node::Message::Room(room) => {
            // The paths to its origins may have come just before.
            shared.update_routes();
            shared.set_room(room);
        }
        to_node::Message::Snapshot(change) => shared.autonomy.handle(Input::Snapshot(change)),
        to_node::Message::Store(store) => shared.autonomy.handle(Input::Store(store)),
        to_node::Message::Ticket(ticket) => shared.rooms.give(ticket),
        to_node::Message::Groups(groups) => shared.set_groups(groups),
        to_node::Message::Tenancy(tenancy) => shared.pools.set_tenancy(tenancy),
        to_node::Message::Moves(moves) => {
            if let Some(log) = shared.room_log.get() {
                log.set_moves(moves);
            }
        }
        to_node::Message::Policies(policies) => {
            for room in shared.rooms.set_hosted(&policies) {
                shared.apply_policy(&room);
            }
            if let Some(log) = shared.room_log.get() {
                log.set_policies(policies);
            }
        }
        // Only a leader of 0.9.0 sends it (`release_0_9`), beside the keyring.
        to_node::Message::UserKeys(_) => {}
        to_node::Message::Keyring(_) => {
            if let Some(handler) = shared.message_handler.get() {
                handler(message);
            }
        }
        to_node::Message::Query(query) => {
            let Shared { rooms, queries, .. } = shared;
            let special = shared.special_queries.lock();
            let special = special
                .iter()
                .find(|(wants, _)| query.request.as_ref().is_some_and(wants));
            let service = special.map(|(_, service)| service).or(queries.get());
            queries::receive(query, rooms, service, sender);
        }
        to_node::Message::Trace(asked) => {
            let (id, tracks) = (asked.id, status::traced(shared, &asked));
            return Some(from_node::Message::Traced(Traced { id, tracks }));
        }
        // The session has used these.
        to_node::Message::Welcome(_)
        | to_node::Message::Patch(_)
        | to_node::Message::Sealed(_)
        | to_node::Message::Table(_)
        | to_node::Message::Directory(_)
        | to_node::Message::DirectoryPart(_)
        | to_node::Message::DirectoryChange(_)
        | to_node::Message::EncodedDirectory(_) => {}
    }
    None
}
