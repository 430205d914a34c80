//! Requests for key frames, from a viewer's edge to the publisher's (WIRE.md, "Calls").

use bytes::Bytes;
use longspan_proto::{
    ids::{RoomName, Stream},
    wire::call::{Open, Verb},
};
use longspan_relay::node::{CallError, Handle, IncomingCall};

use crate::rooms::Origin;

/// Asks the publisher's edge.
pub(crate) async fn request(
    node: &Handle,
    room: &RoomName,
    stream: &Stream,
    origin: &Origin,
) -> Result<(), CallError> {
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
    call.finish();
    Ok(())
}

/// Takes such a request. `None` if it names no stream.
pub(crate) async fn accept(call: IncomingCall) -> Option<(RoomName, Stream)> {
    let room = call.open().room.clone();
    let mut call = call.accept().await.ok()?;
    let name = call.recv().await.ok()??;
    let stream = Stream::new(std::str::from_utf8(&name).ok()?).ok()?;
    Some((room, stream))
}
