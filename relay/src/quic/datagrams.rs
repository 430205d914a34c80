//! Sends and receives the datagrams of one connection: the driver of [`crate::repair`].

use std::{
    pin::pin,
    sync::{Arc, LazyLock, atomic::Ordering},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use longspan_proto::wire::{
    Role,
    datagram::{Datagram, RecordCopy, Symbol},
};
use quinn::SendDatagramError;
use tokio::time::sleep_until;

use super::limits::IN_HAND;
use crate::{
    peer::Peer,
    probe::other_net,
    repair::{Error, policy::SecondPath},
    shared::Shared,
};

/// Datagrams read before their frames go to the core and other tasks have a turn.
const READ_AT_ONCE: usize = 256;

/// Runs until the connection is gone. `writer` is woken when there is room for more frames.
pub(super) async fn run(shared: Arc<Shared>, peer: Arc<Peer>, writer: Waker) {
    let broken = tokio::select! {
        biased;
        read = read(&shared, &peer) => read.err().map(|error| error.to_string()),
        error = write(&shared, &peer, &writer) => Some(error.to_string()),
    };
    if let Some(why) = broken {
        peer.disconnect(&format!("invalid datagram: {why}"));
    }
}

async fn write(shared: &Shared, peer: &Peer, writer: &Waker) -> SendDatagramError {
    let clock = shared.engine.clock();
    // Most links never need it, and should not have its series.
    let parity_bytes = LazyLock::new(|| shared.link_bytes(peer, "parity"));
    loop {
        // The pacer notifies it.
        while !peer
            .flow
            .takes_datagram(peer.conn.datagram_send_buffer_space())
        {
            peer.repair.outgoing.notified().await;
        }
        let (datagram, copy, due) = {
            let mut repair = peer.repair.lock();
            let waited = repair.waiting();
            let datagram = repair.poll_datagram(clock.now());
            if waited >= IN_HAND && repair.waiting() < IN_HAND {
                writer.wake_by_ref();
            }
            (datagram, repair.poll_copy(), repair.poll_timeout())
        };
        if let Some(symbol) = copy {
            send_copy(shared, peer, symbol);
        }
        match (datagram, due) {
            (Some(datagram), _) => {
                let bytes = datagram.encode();
                if let Datagram::Data {
                    symbol:
                        Some(Symbol {
                            parity_of: Some(_), ..
                        }),
                    ..
                } = datagram
                {
                    parity_bytes.increment(bytes.len() as u64);
                }
                if let Err(error) = peer.conn.send_datagram_wait(bytes).await {
                    return error;
                }
            }
            (None, None) => peer.repair.outgoing.notified().await,
            (None, Some(due)) => tokio::select! {
                () = peer.repair.outgoing.notified() => {}
                () = sleep_until(clock.instant(due)) => {}
            },
        }
    }
}

/// Only this task gives the events to the core, which keeps them in order.
async fn read(shared: &Shared, peer: &Peer) -> Result<(), Error> {
    let restored = metrics::counter!("longspan_fragments_restored_total");
    let mut counted = 0;
    loop {
        let first = tokio::select! {
            datagram = peer.conn.read_datagram() => match datagram {
                Ok(datagram) => Some(datagram),
                Err(_) => return Ok(()),
            },
            () = peer.repair.incoming.notified() => None,
        };
        let now = shared.engine.clock().now();
        let others = std::iter::from_fn(|| waiting(peer)).take(READ_AT_ONCE);
        for datagram in first.into_iter().chain(others) {
            let len = datagram.len() as u64;
            match Datagram::decode(datagram)? {
                None => drop(peer.padding[0].fetch_add(len, Ordering::Relaxed)),
                Some(Datagram::Copy(copy)) => copy_arrived(shared, peer, copy)?,
                Some(datagram) => peer.repair.lock().receive(now, datagram)?,
            }
        }
        let (events, fragments, pieces, total) = {
            let mut repair = peer.repair.lock();
            (
                repair.take_events(),
                repair.take_fragments(),
                repair.take_pieces(),
                repair.stats().restored,
            )
        };
        restored.increment(total - std::mem::replace(&mut counted, total));
        for piece in pieces {
            peer.repair.pieces.arrived(piece);
        }
        if !events.is_empty() || !fragments.is_empty() {
            peer.set_receiving(now);
            let age_us = |stamp| peer.age_us(now, stamp);
            let inputs = events
                .into_iter()
                .map(|event| event.into_input(peer.key, age_us));
            let fragments = fragments.into_iter().map(|it| (age_us(it.stamp), it));
            shared.engine.fragments_arrived(
                peer.key,
                inputs.collect(),
                &fragments.collect::<Vec<_>>(),
            );
        }
        peer.repair.outgoing.notify_one();
        tokio::task::consume_budget().await;
    }
}

/// A datagram that has arrived already.
fn waiting(peer: &Peer) -> Option<Bytes> {
    match pin!(peer.conn.read_datagram()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(datagram) => datagram.ok(),
        Poll::Pending => None,
    }
}

fn send_copy(shared: &Shared, to: &Peer, symbol: Symbol) {
    let copy = |path| RecordCopy {
        from: shared.config.node.clone(),
        path,
        connection: to.repair.connection,
        symbol,
    };
    let routes = shared.routes.borrow().clone();
    if let Some(other) = other_net(shared, to) {
        send_if_room(shared, &other, copy(Vec::new()));
    } else if let Some((_, path)) = SecondPath::find(&routes, &to.node) {
        pass_on(
            shared,
            copy(path.hops.iter().map(|hop| hop.node.clone()).collect()),
        );
    }
}

fn copy_arrived(shared: &Shared, over: &Peer, copy: RecordCopy) -> Result<(), Error> {
    if over.role != Role::Relay || shared.config.role != Role::Relay {
        return Err(Error::Contradiction("only relays may exchange duplicates"));
    }
    if !copy.path.is_empty() {
        pass_on(shared, copy);
    } else if let Some(sender) = (shared.peers.to(&copy.from).into_iter())
        .find(|sender| sender.repair.connection == copy.connection)
    {
        let received = sender
            .repair
            .lock()
            .receive(shared.engine.clock().now(), Datagram::Copy(copy));
        match received {
            Ok(()) => sender.repair.incoming.notify_one(),
            Err(why) => sender.disconnect(&format!("invalid duplicate via {}: {why}", over.node)),
        }
    }
    Ok(())
}

/// Sends a copy to the first node of its path if that is possible now. Its sender learns how many arrive.
fn pass_on(shared: &Shared, mut copy: RecordCopy) {
    let next = shared.peers.get(&copy.path.remove(0));
    if let Some(next) = next.filter(|next| next.role == Role::Relay) {
        send_if_room(shared, &next, copy);
    }
}

fn send_if_room(shared: &Shared, next: &Peer, copy: RecordCopy) {
    let bytes = Datagram::Copy(copy).encode();
    let len = bytes.len();
    if next.conn.datagram_send_buffer_space() >= len && next.conn.send_datagram(bytes).is_ok() {
        shared.link_bytes(next, "copy").increment(len as u64);
        next.repair
            .copied_bytes
            .fetch_add(len as u64, Ordering::Relaxed);
    }
}
