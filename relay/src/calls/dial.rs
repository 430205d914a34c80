//! Calls of this node's own.

use std::{sync::Arc, time::Duration};

use bytes::BytesMut;
use longspan_proto::{
    ids::NodeId,
    wire::{
        Priority,
        call::{Open, Status, Verb},
        ticket::Terms,
    },
};
use longspan_topology::link::LinkState;
use quinn::SendStream;

use super::call::{Call, CallError, Ends, FirstLink};
use crate::{
    confinement,
    forward::urgency,
    peer::Peer,
    quic::protected::{Receiver, Sender},
    shared::Shared,
};

/// A neighbour that allows no further stream for so long takes no more calls.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens a call over the first of `paths` that works.
pub(crate) async fn open(
    shared: &Shared,
    to: &NodeId,
    open: Open,
    paths: Vec<Vec<NodeId>>,
) -> Result<Call, CallError> {
    let mut last_error = CallError::Unreachable {
        node: to.clone(),
        why: "no route".into(),
    };
    for path in suspected_last(shared, paths) {
        let Some((first, rest)) = path.split_first() else {
            continue;
        };
        let peer = match reachable(shared, first) {
            Ok(peer) => peer,
            Err(why) => {
                let node = to.clone();
                last_error = CallError::Unreachable { node, why };
                continue;
            }
        };
        let open = Open {
            path: rest.to_vec(),
            crossed: vec![shared.config.node.clone()],
            ..open.clone()
        };
        let attempt = async {
            let (send, recv) = open_stream(&peer, &open).await?;
            let link = FirstLink::new(&peer, shared.engine.clock());
            Call::accepted(to, Ends::quic(send, recv, link)).await
        };
        match attempt.await {
            Err(
                error @ (CallError::Unreachable { .. }
                | CallError::Broken(_)
                | CallError::Timeout { .. }
                | CallError::Refused {
                    status: Status::Unreachable,
                    ..
                }),
            ) => last_error = error,
            done => return done,
        }
    }
    Err(last_error)
}

/// The connection to a neighbour, if its link is not down; else why not.
pub(super) fn reachable(shared: &Shared, node: &NodeId) -> Result<Arc<Peer>, String> {
    match shared.peers.get(node) {
        None => Err(format!("{} is not connected to {node}", shared.config.node)),
        Some(peer) if peer.link.is_down() => Err(format!("the link to {node} is down")),
        Some(peer) => Ok(peer),
    }
}

/// Moves paths over suspected links to the end.
fn suspected_last(shared: &Shared, mut paths: Vec<Vec<NodeId>>) -> Vec<Vec<NodeId>> {
    let is_suspected = |path: &Vec<NodeId>| {
        let peer = path.first().and_then(|first| shared.peers.get(first));
        peer.is_some_and(|peer| peer.link.measured().life != LinkState::Up)
    };
    paths.sort_by_cached_key(is_suspected);
    paths
}

/// Opens a stream to a neighbour and sends the opening on it.
pub(super) async fn open_stream(peer: &Peer, open: &Open) -> Result<(Sender, Receiver), CallError> {
    let broken = |e: &dyn std::fmt::Display| CallError::Broken(e.to_string());
    confinement::check_room(peer, &open.room).map_err(CallError::Broken)?;
    let opening = tokio::time::timeout(OPEN_TIMEOUT, peer.conn.open_bi());
    let opened = tokio::select! {
        opened = opening => opened,
        () = peer.link.down() => {
            return Err(CallError::Broken(format!("the link to {} is down", peer.node)));
        }
    };
    let (send, recv) = opened
        .map_err(|_| CallError::Broken(format!("{} is not accepting more calls", peer.node)))?
        .map_err(|e| broken(&e))?;
    let mut out = BytesMut::new();
    open.encode(&mut out);
    let mut send = sender(send, peer, open);
    send.write(out.freeze()).await.map_err(|e| broken(&e))?;
    Ok((send, Receiver::new(recv, peer.repair.clone(), 0)))
}

/// Calls come before video, except for the move of a room and stored objects. Only members' messages are worth sending twice: other calls are short, or carry a whole room.
pub(super) fn sender(stream: SendStream, peer: &Peer, open: &Open) -> Sender {
    let verb = open.verb;
    let priority = match verb {
        Verb::Move => 0,
        Verb::Object => -1,
        Verb::State | Verb::Meeting | Verb::Slide | Verb::Register | Verb::Participants => {
            urgency(Priority::State, 0)
        }
        _ => urgency(Priority::Realtime, 0),
    };
    let _ = stream.set_priority(priority);
    let mut sender = Sender::new(stream, (verb == Verb::Publish).then(|| peer.repair.clone()));
    sender.is_confined =
        verb == Verb::Object || Terms::read(&open.ticket).is_ok_and(|terms| terms.binds_all);
    sender
}
