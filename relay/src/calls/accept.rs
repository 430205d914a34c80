//! Calls of neighbours: served here, or passed on.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use longspan_proto::wire::{
    MAX_PATH, Role, Writer,
    call::{CALL_STREAM, MAX_OPEN, MessageReader, Open, Reply, Status, Verb},
    peek_varint,
    ticket::{self, Terms},
    tunnel::{TUNNEL_STREAM, Tunnel},
};
use quinn::{ReadError, RecvStream, SendStream, WriteError};
use tokio_util::task::TaskTracker;

use super::{
    call::{Ends, FirstLink, IncomingCall},
    dial::{open_stream, reachable, sender},
};
use crate::{
    confinement, control,
    peer::Peer,
    quic::{
        allowance::{Allowance, Counted},
        limits::{CALLS_AT_FIRST, stream},
        protected::{Receiver, Sender},
        transport::bidi_streams,
    },
    shared::Shared,
};

/// The opening comes with the stream's first packets; a call without it is reset after this.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes read at once while a call is passed on. Nothing more is read until the other side has accepted them.
const CHUNK: usize = 16 << 10;

/// Accepts a neighbour's calls until the connection is gone. Their number is bounded by the streams it may open.
pub(crate) async fn accept(shared: &Arc<Shared>, tasks: &TaskTracker, peer: &Arc<Peer>) {
    let mut allowance = Allowance::new(CALLS_AT_FIRST, shared.config.limits.calls_per_peer);
    while let Ok((send, recv)) = peer.conn.accept_bi().await {
        let (shared, peer) = (shared.clone(), peer.clone());
        let (counted, grown) = allowance.open();
        if let Some(allowed) = grown {
            peer.conn
                .set_max_concurrent_bi_streams(bidi_streams(allowed));
        }
        tasks.spawn(async move {
            handle(&shared, &peer, send, recv, Arc::new(counted)).await;
        });
    }
}

async fn handle(
    shared: &Shared,
    peer: &Arc<Peer>,
    mut send: SendStream,
    recv: RecvStream,
    counted: Arc<Counted>,
) {
    let mut recv = Receiver::new(recv, peer.repair.clone(), 0);
    let opening = tokio::time::timeout(OPENING_TIMEOUT, read_opening(&mut recv));
    let refused = match opening.await {
        Ok(Ok((CALL_STREAM, body, reader))) => match Open::decode(body) {
            Ok(open) => return serve(shared, peer, open, (send, recv, reader), counted).await,
            Err(_) => stream::MALFORMED,
        },
        Ok(Ok((_, body, _))) => match Tunnel::decode(body) {
            Ok(tunnel) => return control::serve_tunnel(shared, peer, tunnel, send, recv).await,
            Err(_) => stream::MALFORMED,
        },
        Ok(Err(code)) => code,
        Err(_) => stream::MALFORMED,
    };
    metrics::counter!("longspan_rejected_total", "reason" => "call").increment(1);
    let _ = send.reset(refused.into());
    recv.stop(refused);
}

async fn serve(
    shared: &Shared,
    peer: &Arc<Peer>,
    open: Open,
    (send, recv, reader): (SendStream, Receiver, MessageReader),
    counted: Arc<Counted>,
) {
    let send = sender(send, peer, &open);
    if let Err((status, message)) = check(shared, peer, &open) {
        return refuse(send, status, message).await;
    }
    if open.path.is_empty() {
        let link = FirstLink::new(peer, shared.engine.clock()).counted(counted);
        let ends = Ends::resumed(send, recv, reader, link);
        let call = IncomingCall::new(open, ends);
        if let Err(unserved) = shared.served.dispatch(call) {
            unserved
                .call
                .refuse(unserved.status, &unserved.message)
                .await;
        }
        return;
    }
    pass_on(shared, peer, open, (send, recv, reader)).await;
}

/// Reads the stream's type and the opening. Error: the code to reset the stream with.
async fn read_opening(recv: &mut Receiver) -> Result<(u64, Bytes, MessageReader), u32> {
    let mut front = BytesMut::new();
    let (kind, len) = loop {
        if let Some(kind) = peek_varint(&front) {
            break kind;
        }
        match recv.read(CHUNK).await {
            Ok(Some(chunk)) => front.extend_from_slice(&chunk),
            _ => return Err(stream::MALFORMED),
        }
    };
    if kind != CALL_STREAM && kind != TUNNEL_STREAM {
        return Err(stream::UNKNOWN);
    }
    let mut reader = MessageReader::new("opening", MAX_OPEN);
    reader.push(&front[len..]);
    loop {
        match reader.poll() {
            Ok(Some(body)) => return Ok((kind, body, reader)),
            Ok(None) => {}
            Err(_) => return Err(stream::MALFORMED),
        }
        match recv.read(CHUNK).await {
            Ok(Some(chunk)) => reader.push(&chunk),
            _ => return Err(stream::MALFORMED),
        }
    }
}

fn check(shared: &Shared, peer: &Peer, open: &Open) -> Result<(), (Status, String)> {
    let me = &shared.config.node;
    let bad = |why: String| Err((Status::BadPath, why));
    if open.crossed.last() != Some(&peer.node) {
        return bad(format!("the last node crossed is not {}", peer.node));
    }
    if open.crossed.contains(me) || open.path.contains(me) {
        return bad(format!("{me} would be crossed twice"));
    }
    if open.crossed.len() + open.path.len() >= MAX_PATH {
        return bad(format!("more than {MAX_PATH} nodes would be crossed"));
    }
    // A registry checks each room itself.
    if open.verb == Verb::Register {
        if peer.role == Role::Edge && open.crossed.len() > 1 {
            return bad(format!("{} registers for another edge", peer.node));
        }
        let checked = confinement::check_room(peer, &open.room)
            .and_then(|()| confinement::check_call(peer, open));
        return checked.map_err(|why| (Status::Forbidden, why));
    }
    shared
        .permit(peer, &open.room, ticket::CALL, &open.ticket, false)
        .and_then(|()| confinement::check_call(peer, open))
        .and_then(|()| check_residency(shared, open))
        .map_err(|why| (Status::Forbidden, why))
}

/// Checks the nodes that a call has crossed, by its ticket or by a newer policy that this node knows. A caller outside
/// may deliver something, such as a room's log or the last leaves of its users, but not read the room's state.
fn check_residency(shared: &Shared, open: &Open) -> Result<(), String> {
    let known = shared.rooms.policy(&open.room).unwrap_or_default();
    let both = [&known.messages, &open.ticket].into_iter();
    let both = both.filter_map(|ticket| Terms::read(ticket).ok());
    let newest = both.max_by_key(|terms| terms.version);
    let Some(terms) = newest.filter(|terms| terms.binds_all) else {
        return Ok(());
    };
    let routes = shared.derived_routes.borrow().clone();
    let reads = matches!(
        open.verb,
        Verb::State | Verb::Meeting | Verb::Slide | Verb::Participants | Verb::Object
    );
    let crossed = open.crossed.iter().skip((!reads).into());
    let mut nodes = crossed.chain([&shared.config.node]);
    match nodes.find(|node| !terms.allow(routes.country(node))) {
        Some(node) => Err(format!("{node} is outside the residency of {}", open.room)),
        None => Ok(()),
    }
}

async fn refuse(mut send: Sender, status: Status, message: String) {
    let mut reply = BytesMut::new();
    Reply::Refused { status, message }.encode(&mut reply);
    let mut out = BytesMut::new();
    out.prefixed(&reply);
    // If this fails, the caller is gone.
    if send.write(out.freeze()).await.is_ok() {
        send.finish();
    }
}

/// Passes a call on to the next node of its path, in both directions.
async fn pass_on(
    shared: &Shared,
    from: &Arc<Peer>,
    mut open: Open,
    (mut send, mut recv, mut reader): (Sender, Receiver, MessageReader),
) {
    let next = open.path.remove(0);
    open.crossed.push(shared.config.node.clone());
    let onward = async {
        let peer = reachable(shared, &next)?;
        let streams = open_stream(&peer, &open).await;
        Ok::<_, String>((peer, streams.map_err(|e| e.to_string())?))
    };
    let (to, (mut up, mut down)) = match onward.await {
        Ok(onward) => onward,
        Err(why) => return refuse(send, Status::Unreachable, why).await,
    };
    let early = reader.take_rest();
    let count = |to: &Peer, bytes| {
        if open.verb != Verb::Register {
            shared.passed_on.add(&open.room, to, bytes);
        }
    };
    count(&to, early.len());
    if !early.is_empty() && up.write(early).await.is_err() {
        send.reset(stream::UNWANTED);
        return;
    }
    let broken = {
        // Messages of both directions cross both links.
        let links = [from, &to].map(|peer| FirstLink::new(peer, shared.engine.clock()));
        let both = async {
            tokio::join!(
                copy(&mut recv, &mut up, &links, |bytes| count(&to, bytes)),
                copy(&mut down, &mut send, &links, |bytes| count(from, bytes))
            )
        };
        tokio::select! {
            _ = both => false,
            () = from.link.down() => true,
            () = to.link.down() => true,
        }
    };
    if broken {
        // Tells both ends at once, so that they call again over another path.
        for stream in [&mut send, &mut up] {
            stream.reset(stream::UNWANTED);
        }
        for stream in [&mut recv, &mut down] {
            stream.stop(stream::UNWANTED);
        }
    }
}

/// Copies bytes until one side ends, and ends the other side alike: finished, reset or stopped with the same code.
async fn copy(from: &mut Receiver, to: &mut Sender, links: &[FirstLink], count: impl Fn(usize)) {
    loop {
        let read = tokio::select! {
            read = from.read(CHUNK) => read,
            code = to.stopped() => return from.stop(code.unwrap_or(stream::UNWANTED.into())),
        };
        links.iter().for_each(FirstLink::set_active);
        if let Ok(Some(chunk)) = &read {
            count(chunk.len());
        }
        match read {
            Ok(Some(chunk)) => match to.write(chunk).await {
                Ok(()) => {}
                Err(WriteError::Stopped(code)) => {
                    from.stop(code);
                    return;
                }
                Err(_) => {
                    from.stop(stream::UNWANTED);
                    return;
                }
            },
            Ok(None) => {
                to.finish();
                return;
            }
            Err(ReadError::Reset(code)) => {
                to.reset(code);
                return;
            }
            Err(_) => {
                to.reset(stream::UNWANTED);
                return;
            }
        }
    }
}
