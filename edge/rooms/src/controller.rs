//! An edge's requests to the controller about rooms. Its node carries them.

use std::time::Duration;

use futures_util::future::BoxFuture;
use longspan_access::CONTROLLER_WAIT;
use longspan_proto::{
    control::{
        AgentJobs, AgentWorker, ControlRequest, DecksReply, DecksRequest, FindRecordingsRequest,
        FoundRecordings, HttpReply, HttpRequest, RoomServiceReply, RoomServiceRequest,
    },
    ids::RoomName,
};
use longspan_relay::node::{ClaimError, Handle};
use tokio::time::timeout;

use crate::room::Room;

/// How long a controller has for a request that the edge could serve itself. `longspan-client` gives an edge 8 s.
pub(crate) const MODERATION_WAIT: Duration = Duration::from_secs(5);

/// Whether this edge may decide room actions without a controller.
pub fn may_act(node: &Handle) -> bool {
    let known = node.knowledge();
    known.age.is_some() && !known.max_age.is_zero()
}

/// Whether it does so without trying a controller.
pub fn acts_at_once(node: &Handle) -> bool {
    !node.has_controller() && may_act(node)
}

/// The same as [`control_room`], after the controller has learnt of the room and of its earlier actions.
pub fn administer<'a>(
    node: &'a Handle,
    room: &'a Room,
    actor: &'a str,
    request: &'a HttpRequest,
) -> BoxFuture<'a, Result<HttpReply, ClaimError>> {
    Box::pin(async move {
        let sent = control_room(node, room.name(), actor, request);
        if !may_act(node) {
            return sent.await;
        }
        let in_order = async {
            room.known(CONTROLLER_WAIT).await;
            // Otherwise the stop of a recording could overtake its start.
            if request.method != "GET" {
                node.record_actions(room.name(), None).await?;
            }
            sent.await
        };
        let late = |_| ClaimError::Unavailable(format!("no response within {MODERATION_WAIT:?}"));
        timeout(MODERATION_WAIT, Box::pin(in_order))
            .await
            .map_err(late)?
    })
}

/// Whether a reply leaves the request to this edge: no controller has answered, or its store is down.
pub fn is_left_to_edge(node: &Handle, reply: &Result<HttpReply, ClaimError>) -> bool {
    matches!(
        reply,
        Err(ClaimError::Unavailable(_)) | Ok(HttpReply { status: 503, .. })
    ) && may_act(node)
}

/// Sends a request of the room's administrator `actor` to the operator API.
pub fn control_room<'a>(
    node: &'a Handle,
    room: &'a RoomName,
    actor: &'a str,
    request: &'a HttpRequest,
) -> BoxFuture<'a, Result<HttpReply, ClaimError>> {
    Box::pin(async move {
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
    })
}

/// Passes on a call of LiveKit's server API. `request.edge` is set here.
pub fn room_service(
    node: &Handle,
    mut request: RoomServiceRequest,
) -> BoxFuture<'_, Result<RoomServiceReply, ClaimError>> {
    Box::pin(async move {
        request.edge = node.id().to_string();
        let request = &request;
        node.request(
            |mut session| async move { session.client.room_service(request.clone()).await },
        )
        .await
    })
}

/// Reports an agent's worker.
pub fn agents<'a>(
    node: &'a Handle,
    worker: &'a AgentWorker,
) -> BoxFuture<'a, Result<AgentJobs, ClaimError>> {
    Box::pin(async move {
        node.request(|mut session| async move { session.client.agents(worker.clone()).await })
            .await
    })
}

/// Lists, finds, adds or deletes slides. `request.edge` is set here.
pub fn decks(
    node: &Handle,
    mut request: DecksRequest,
) -> BoxFuture<'_, Result<DecksReply, ClaimError>> {
    Box::pin(async move {
        request.edge = node.id().to_string();
        let request = &request;
        node.request(|mut session| async move { session.client.decks(request.clone()).await })
            .await
    })
}

/// Looks up recordings. `request.edge` is set here.
pub fn find_recordings(
    node: &Handle,
    mut request: FindRecordingsRequest,
) -> BoxFuture<'_, Result<FoundRecordings, ClaimError>> {
    Box::pin(async move {
        request.edge = node.id().to_string();
        let request = &request;
        node.request(
            |mut session| async move { session.client.find_recordings(request.clone()).await },
        )
        .await
    })
}
