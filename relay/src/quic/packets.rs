//! Carries packets of the room log between two neighbours (WIRE.md, "Room log"): small ones in order on one stream in each
//! direction, each large one on a stream of its own.

use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use longspan_proto::wire::{
    Writer,
    call::MessageReader,
    room::{PACKET_STREAM, PACKETS_STREAM},
};
use quinn::{RecvStream, WriteError};

use super::{
    limits::{self, stream},
    packet_queue::CHUNK,
    protected::{Receiver, Sender},
};
use crate::{
    confinement::is_confined,
    peer::Peer,
    room_log::{MAX_PACKET, RoomLog, SMALL_PACKET, count_lost_packet},
    shared::Shared,
};

/// Small packets have priority over everything but the control stream: an election must not wait for media.
const SMALL_PRIORITY: i32 = i32::MAX - 1;
/// Large packets come after everything else: a new member can wait.
const LARGE_PRIORITY: i32 = -1;

/// Writes until the connection is gone or the neighbour takes no packets.
pub(super) async fn write(shared: &Shared, peer: &Peer) {
    if is_confined(peer) {
        return peer.packets.close();
    }
    let ended = tokio::select! {
        ended = write_small(shared, peer) => ended,
        ended = write_large(peer) => ended,
    };
    let Err(error) = ended;
    tracing::debug!(peer = %peer.node, %error, "cannot send placement group packets any longer");
    peer.packets.close();
}

type Never = std::convert::Infallible;

async fn write_small(shared: &Shared, peer: &Peer) -> Result<Never, WriteError> {
    let mut stream = None;
    loop {
        let Some(written) = peer.packets.take_small() else {
            peer.packets.small.notified().await;
            continue;
        };
        let stream = match &mut stream {
            Some(stream) => stream,
            none => none.insert(open(peer, PACKETS_STREAM, SMALL_PRIORITY).await?),
        };
        stream.is_confined = shared.has_confined_group.load(Ordering::Relaxed);
        stream.write(written).await?;
    }
}

async fn write_large(peer: &Peer) -> Result<Never, WriteError> {
    loop {
        let Some(mut packet) = peer.packets.take_large() else {
            peer.packets.large.notified().await;
            continue;
        };
        let mut stream = open(peer, PACKET_STREAM, LARGE_PRIORITY).await?;
        while !packet.is_empty() {
            let chunk = packet.split_to(packet.len().min(CHUNK));
            match stream.write(chunk).await {
                Ok(()) => {}
                // The neighbour refuses this packet.
                Err(WriteError::Stopped(_)) => {
                    count_lost_packet("refused");
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        stream.finish();
    }
}

async fn open(peer: &Peer, kind: u64, priority: i32) -> Result<Sender, WriteError> {
    let stream = peer.conn.open_uni().await?;
    let _ = stream.set_priority(priority);
    let repair = (kind == PACKETS_STREAM).then(|| peer.repair.clone());
    let mut stream = Sender::new(stream, repair);
    let mut head = BytesMut::new();
    head.varint(kind);
    stream.write(head.freeze()).await?;
    Ok(stream)
}

/// Reads a stream whose type and `front` have been read. Stops it if the type is unknown or this node hosts no room
/// log.
pub(super) async fn read(
    shared: &Shared,
    peer: &Peer,
    (kind, kind_len): (u64, usize),
    mut recv: RecvStream,
    front: Vec<Bytes>,
) {
    let known = (kind == PACKETS_STREAM || kind == PACKET_STREAM) && !is_confined(peer);
    let Some(room_log) = shared.room_log.get().filter(|_| known) else {
        // A type that only newer nodes know (WIRE.md, "Streams"), or packets that this node has no use for.
        let _ = recv.stop(stream::UNKNOWN.into());
        return;
    };
    if kind == PACKET_STREAM {
        return read_large(&**room_log, peer, recv, front).await;
    }
    if peer.packets.is_reading.swap(true, Ordering::Relaxed) {
        return peer.disconnect("duplicate stream for small packets");
    }
    let mut reader = MessageReader::new("placement group packet", SMALL_PACKET);
    let read = kind_len + front.iter().map(Bytes::len).sum::<usize>();
    let mut recv = Receiver::new(recv, peer.repair.clone(), read as u64);
    let mut front = front.into_iter();
    loop {
        let chunk = match front.next() {
            Some(chunk) => chunk,
            None => match recv.read(CHUNK).await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return peer.disconnect("it closed the stream for small packets"),
                // The connection is gone, which its own task handles.
                Err(_) => return,
            },
        };
        reader.push(&chunk);
        loop {
            let received = match reader.poll() {
                Ok(None) => break,
                // It has waited out an outage. Its delay would lengthen the next election by seconds.
                Ok(Some(_)) if peer.link.is_down() => {
                    count_lost_packet("unreachable");
                    continue;
                }
                Ok(Some(packet)) => room_log.receive(&peer.node, packet, None),
                Err(error) => Err(error),
            };
            if let Err(error) = received {
                return peer.disconnect(&format!("invalid placement group packet: {error}"));
            }
        }
    }
}

async fn read_large(room_log: &dyn RoomLog, peer: &Peer, mut recv: RecvStream, front: Vec<Bytes>) {
    let mut packet = BytesMut::new();
    front
        .iter()
        .for_each(|chunk| packet.extend_from_slice(chunk));
    // The rest is read only from members of the group: a packet may take 512 MB of memory.
    let is_known = loop {
        if let Some(is_known) = room_log.knows_sender(&peer.node, &packet) {
            break is_known;
        }
        match recv.read_chunk(CHUNK, true).await {
            Ok(Some(chunk)) => packet.extend_from_slice(&chunk.bytes),
            Ok(None) => {
                return peer.disconnect("a large placement group packet has a truncated header");
            }
            Err(_) => return,
        }
    };
    if !is_known {
        count_lost_packet("stranger");
        let _ = recv.stop(stream::UNWANTED.into());
        return;
    }
    let Ok(permit) = peer.packets.large_permits.clone().acquire_owned().await else {
        return;
    };
    loop {
        let read = recv.read_chunk(usize::MAX, true);
        match tokio::time::timeout(limits::LARGE_PACKET_STALL, read).await {
            Ok(Ok(Some(chunk))) => packet.extend_from_slice(&chunk.bytes),
            Ok(Ok(None)) => break,
            Ok(Err(_)) => return,
            Err(_) => {
                count_lost_packet("stalled");
                let _ = recv.stop(stream::UNWANTED.into());
                return;
            }
        }
        if packet.len() > MAX_PACKET {
            let _ = recv.stop(stream::MALFORMED.into());
            return peer.disconnect(&format!(
                "a placement group packet exceeds {MAX_PACKET} bytes"
            ));
        }
    }
    if let Err(error) = room_log.receive(&peer.node, packet.freeze(), Some(permit)) {
        peer.disconnect(&format!("invalid large placement group packet: {error}"));
    }
}
