//! Takes the room actions that edges and relays deliver.

use longspan_core::state::query;
use longspan_platform::Error;
use longspan_proto::{
    control::{RoomActions, room_action::Change},
    ids::NodeId,
};
use tonic::{Request, Status};

use super::{Service, certificate, rejected, services};

impl Service {
    /// Fails only if the node should deliver them again. An action that can never be recorded is dropped.
    pub(super) async fn recorded_actions(
        &self,
        request: Request<RoomActions>,
    ) -> Result<(), Status> {
        let services = services(&self.handle)?;
        let node = NodeId::new(&request.get_ref().node)
            .map_err(|why| rejected("bad_message", &why.to_string()))?;
        let certificates = request.peer_certs();
        let chain = certificates.as_deref().map(Vec::as_slice);
        if let Some(peer) = certificate::identify(chain, &node, None)? {
            // A revoked node still has its certificate, but no session.
            let id = node.clone();
            let has_session = self.inspect(move |state| query::has_session(state, &id, peer.key));
            if !has_session.await? {
                return Err(Status::unavailable("unknown session; join first"));
            }
        }
        let confined = certificate::tenant(&request)?;
        for action in &request.get_ref().actions {
            let recorded = match action.change {
                _ if confined.as_ref().is_some_and(|own| *own != action.tenant) => Err(
                    Error::Refused("the edge is confined to another tenant".into()),
                ),
                Some(Change::StartRecording(_) | Change::StopRecording(_)) => {
                    services.recordings.record_action(action).await
                }
                _ => services.actions.record(action).await,
            };
            match recorded {
                Ok(()) => {}
                Err(Error::Unavailable(why)) => return Err(Status::unavailable(why)),
                Err(why) => {
                    tracing::warn!(%node, tenant = action.tenant, room = action.room, %why, "a room action is dropped");
                    metrics::counter!("longspan_rejected_total", "reason" => "room_action")
                        .increment(1);
                }
            }
        }
        Ok(())
    }
}
