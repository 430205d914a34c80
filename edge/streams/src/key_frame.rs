//! Requests for key frames, from another edge to the publisher's (WIRE.md, "Calls"). A request may also ask whether the
//! publisher has a given identity.

use bytes::Bytes;
use longspan_proto::{
    ids::{RoomName, Stream},
    wire::call::{Open, Verb},
};
use longspan_relay::node::{Call, CallError, Handle, IncomingCall};
use longspan_rooms::Origin;

/// Asks the publisher's edge.
pub(crate) async fn request(
    node: &Handle,
    room: &RoomName,
    stream: &Stream,
    origin: &Origin,
) -> Result<(), CallError> {
    call(node, room, stream, origin).await?.finish();
    Ok(())
}

/// Whether the publisher's edge confirms that `identity` publishes the stream.
pub(crate) async fn is_published_by(
    node: &Handle,
    (room, stream): &(RoomName, Stream),
    origin: &Origin,
    identity: &str,
) -> Result<bool, CallError> {
    let mut call = call(node, room, stream, origin).await?;
    call.send(Bytes::copy_from_slice(identity.as_bytes()))
        .await?;
    call.finish();
    Ok(call.recv().await?.is_some_and(|reply| *reply == [1]))
}

async fn call(
    node: &Handle,
    room: &RoomName,
    stream: &Stream,
    origin: &Origin,
) -> Result<Call, CallError> {
    let open = Open {
        verb: Verb::KeyFrame,
        path: Vec::new(),
        crossed: Vec::new(),
        room: room.clone(),
        generation: origin.generation,
        ticket: Bytes::new(),
        group: 0,
    };
    let mut call = node.call(&origin.node, open).await?;
    call.send(Bytes::copy_from_slice(stream.as_str().as_bytes()))
        .await?;
    Ok(call)
}

/// Serves such a request. `None` if it ends before a reply.
pub(crate) async fn serve(
    call: IncomingCall,
    request_key_frame: impl FnOnce(&(RoomName, Stream)),
    is_published_by: impl FnOnce(&(RoomName, Stream), &str) -> bool,
) -> Option<()> {
    let room = call.open().room.clone();
    let mut call = call.accept().await.ok()?;
    let name = call.recv().await.ok()??;
    let stream = (room, Stream::new(std::str::from_utf8(&name).ok()?).ok()?);
    request_key_frame(&stream);
    let identity = call.recv().await.ok()??;
    let is_same = is_published_by(&stream, std::str::from_utf8(&identity).ok()?);
    call.send(vec![u8::from(is_same)].into()).await.ok()
}
