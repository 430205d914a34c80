//! Serves the call `object` from this edge's directory (WIRE.md, "Calls").

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use longspan_proto::{
    control::{ObjectRequest, StoredRecording, object_request::Kind},
    ids::{NodeId, RoomName},
    wire::call::Verb,
};
use longspan_relay::node::IncomingCall;
use longspan_streams::Streams;
use prost::Message;
use tokio::time::timeout;

use crate::{
    exchange::{self, SILENCE},
    storage::{self, StoreError, Stores},
};

// limit: calls of other edges for recordings at once | node: none | Further ones wait, and then try another edge
const CALLS: usize = 128;

/// Answers other edges from this one's directory. Never returns.
pub async fn serve(streams: &Streams, stores: &Stores) {
    let mut calls = streams.node.serve(Verb::Object);
    let calls = stream::poll_fn(move |cx| calls.poll_recv(cx)).boxed();
    let served = calls.map(|call| serve_call(stores, call).boxed());
    served.buffer_unordered(CALLS).count().boxed().await;
}

async fn serve_call(stores: &Stores, call: IncomingCall) -> Option<()> {
    let room = call.open().room.clone();
    let mut call = call.accept().await.ok()?;
    loop {
        let request = timeout(SILENCE, call.recv()).await.ok()?.ok()??;
        let found = answer(stores, &room, ObjectRequest::decode(request).ok()?).await;
        let found = storage::found(found).map_err(|why| why.to_string());
        exchange::reply(&mut call, found).await?;
    }
}

async fn answer(
    stores: &Stores,
    room: &RoomName,
    request: ObjectRequest,
) -> Result<Bytes, StoreError> {
    // The ticket is only for this room.
    let id = NodeId::new(&request.id).map_err(|_| StoreError::Missing(request.id.clone()))?;
    let storage = stores.open(&StoredRecording {
        id: id.to_string(),
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        ..StoredRecording::default()
    })?;
    let path = &request.path;
    Ok(match request.kind() {
        Kind::Read => storage.get_range(path, request.start..request.end).await?,
        Kind::Size => storage.size(path).await?.to_string().into(),
        Kind::Hash => storage.hash(path).await?.into(),
        Kind::List => storage.list(path).await?.join("\n").into(),
    })
}
