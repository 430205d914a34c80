//! A request and its reply in the calls `slide` and `object` (WIRE.md, "Calls").

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use longspan_proto::{
    ids::{Generation, NodeId, RoomName},
    wire::call::{Open, Verb},
};
use longspan_relay::node::Call;
use longspan_streams::Streams;
use tokio::time::timeout;

/// How long either end waits for the other's next message.
pub const SILENCE: Duration = Duration::from_secs(8);
/// The bytes of a reply in one message: four seconds at 64 kbit/s.
const PIECE: usize = 32_000;

const FOUND: u8 = 0;
const UNKNOWN: u8 = 1;
const FAILED: u8 = 2;

/// Calls another edge. `countries`: see [`call_within`](longspan_relay::node::Handle::call_within).
pub async fn dial(
    streams: &Streams,
    edge: &NodeId,
    verb: Verb,
    room: &RoomName,
    countries: Vec<[u8; 2]>,
) -> Result<Call, String> {
    // A call needs the room's ticket.
    let held = streams.rooms.get(room).map_err(|why| why.to_string())?;
    held.known(SILENCE).await;
    let open = Open {
        verb,
        path: Vec::new(),
        crossed: Vec::new(),
        room: room.clone(),
        generation: Generation(0),
        ticket: Bytes::new(),
        group: 0,
    };
    let call = streams.node.call_within(edge, open, countries).await;
    call.map_err(|why| why.to_string())
}

/// Returns the reply, of at most `limit` bytes. None: the other edge has no such thing.
pub async fn ask(call: &mut Call, request: Bytes, limit: usize) -> Result<Option<Bytes>, String> {
    call.send(request).await.map_err(|why| why.to_string())?;
    let mut next = async || match timeout(SILENCE, call.recv()).await {
        Ok(Ok(Some(message))) => Ok(message),
        Ok(Err(why)) => Err(why.to_string()),
        _ => Err("it does not respond".to_owned()),
    };
    let mut head = next().await?;
    let size = match head.try_get_u8() {
        Ok(FOUND) => head.try_get_u32().ok().map(|size| size as usize),
        Ok(UNKNOWN) => return Ok(None),
        _ => return Err(String::from_utf8_lossy(&head).into()),
    };
    let size = (size.filter(|size| *size <= limit)).ok_or("its reply is invalid")?;
    let mut reply = BytesMut::with_capacity(size);
    while reply.len() < size {
        reply.put(next().await?);
    }
    Ok(Some(reply.freeze()))
}

/// Sends the reply. None if the caller is gone.
pub async fn reply(call: &mut Call, found: Result<Option<Bytes>, String>) -> Option<()> {
    let head = match &found {
        Ok(Some(bytes)) => [&[FOUND][..], &(bytes.len() as u32).to_be_bytes()].concat(),
        Ok(None) => vec![UNKNOWN],
        Err(why) => [&[FAILED], why.as_bytes()].concat(),
    };
    let (mut message, mut rest) = (Bytes::from(head), found.ok().flatten().unwrap_or_default());
    while !message.is_empty() {
        timeout(SILENCE, call.send(message)).await.ok()?.ok()?;
        message = rest.split_to(rest.len().min(PIECE));
    }
    Some(())
}
