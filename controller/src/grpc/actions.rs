//! Takes the room actions that edges and relays deliver.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use longspan_core::{parse, state::query};
use longspan_platform::{Error, Services};
use longspan_proto::{
    control::{ActionsRecorded, RoomAction, RoomActions, room_action::Change},
    ids::NodeId,
};
use tonic::{Request, Status};

use super::{Service, certificate, rejected, services};

/// The rooms of one delivery that are recorded at once.
const CONCURRENT: usize = 64;

impl Service {
    /// Fails only if the node should deliver them again. An action that can never be recorded is dropped.
    pub(super) async fn recorded_actions(
        &self,
        request: Request<RoomActions>,
    ) -> Result<ActionsRecorded, Status> {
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
        let RoomActions {
            actions,
            is_awaited,
            ..
        } = request.get_ref();
        let mut by_room = BTreeMap::<_, Vec<_>>::new();
        for action in actions {
            by_room
                .entry((&action.tenant, &action.room))
                .or_default()
                .push(action);
        }
        let mut rooms = Vec::new();
        for actions in by_room.into_values() {
            rooms.push(record(&services, &node, confined.as_deref(), actions));
        }
        // A room that fails holds up no other.
        let results: Vec<_> = stream::iter(rooms)
            .buffer_unordered(CONCURRENT)
            .collect()
            .await;
        let refusal = results
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?
            .pop()
            .unwrap_or_default();
        let mut reply = ActionsRecorded::default();
        if let Some(action) = actions.last().filter(|_| *is_awaited) {
            (reply.is_checked, reply.refusal) = (true, refusal);
            if let (Ok(room), "") = (
                parse::room("action", &action.tenant, &action.room),
                &*reply.refusal,
            ) {
                let applied = services.rooms.confirm_action(&room, action).await;
                let applied = applied.map_err(|why| Status::unavailable(why.to_string()))?;
                reply
                    .unreached
                    .extend(applied.unreached.into_iter().map(|it| (it.edge, it.reason)));
            }
        }
        Ok(reply)
    }
}

/// Records one room's actions in order. Returns why the last one does not apply; empty: it does.
async fn record(
    services: &Services,
    node: &NodeId,
    confined: Option<&str>,
    actions: Vec<&RoomAction>,
) -> Result<String, Status> {
    let mut refusal = String::new();
    for action in actions {
        let recorded = match action.change {
            _ if confined.is_some_and(|own| own != action.tenant) => Err(Error::Refused(
                "the edge is confined to another tenant".into(),
            )),
            Some(Change::StartRecording(_) | Change::StopRecording(_)) => services
                .recordings
                .record_action(action)
                .await
                .map(|()| true),
            _ => services.actions.record(action).await,
        };
        refusal = match recorded {
            Ok(true) => String::new(),
            Ok(false) => "the class that it was meant for is over".to_owned(),
            Err(Error::Unavailable(why)) => return Err(Status::unavailable(why)),
            Err(why) => {
                tracing::warn!(%node, tenant = action.tenant, room = action.room, %why, "a room action is dropped");
                metrics::counter!("longspan_rejected_total", "reason" => "room_action")
                    .increment(1);
                why.to_string()
            }
        };
    }
    Ok(refusal)
}
