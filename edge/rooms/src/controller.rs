//! An edge's requests to the controller about rooms. Its node carries them.

use longspan_proto::{
    control::{
        ControlRequest, DecksReply, DecksRequest, FindRecordingsRequest, FoundRecordings,
        HttpReply, HttpRequest, RoomServiceReply, RoomServiceRequest,
    },
    ids::RoomName,
};
use longspan_relay::node::{ClaimError, Handle};

/// Sends a request of the room's administrator `actor` to the operator API.
pub async fn control_room(
    node: &Handle,
    room: &RoomName,
    actor: &str,
    request: &HttpRequest,
) -> Result<HttpReply, ClaimError> {
    node.request(|mut session| async move {
        let request = ControlRequest {
            session: session.id,
            edge: node.id().to_string(),
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            actor: actor.into(),
            request: Some(request.clone()),
        };
        session.client.control_room(request).await
    })
    .await
}

/// Passes on a call of LiveKit's server API. `request.edge` is set here.
pub async fn room_service(
    node: &Handle,
    mut request: RoomServiceRequest,
) -> Result<RoomServiceReply, ClaimError> {
    request.edge = node.id().to_string();
    let request = &request;
    node.request(|mut session| async move { session.client.room_service(request.clone()).await })
        .await
}

/// Lists, finds, adds or deletes slides. `request.edge` is set here.
pub async fn decks(node: &Handle, mut request: DecksRequest) -> Result<DecksReply, ClaimError> {
    request.edge = node.id().to_string();
    let request = &request;
    node.request(|mut session| async move { session.client.decks(request.clone()).await })
        .await
}

/// Looks up recordings. `request.edge` is set here.
pub async fn find_recordings(
    node: &Handle,
    mut request: FindRecordingsRequest,
) -> Result<FoundRecordings, ClaimError> {
    request.edge = node.id().to_string();
    let request = &request;
    node.request(|mut session| async move { session.client.find_recordings(request.clone()).await })
        .await
}
