//! The calls of `Egress` and `AgentDispatchService`, which a controller performs alone.

use livekit_protocol::{
    AgentDispatch, CreateAgentDispatchRequest, DeleteAgentDispatchRequest, EgressInfo,
    ListAgentDispatchRequest, ListAgentDispatchResponse, ListEgressRequest, ListEgressResponse,
    RoomCompositeEgressRequest, StopEgressRequest,
};
use longspan_proto::control::RoomServiceRequest;
use prost::Message;
use serde::{Serialize, de::DeserializeOwned};

use super::{Call, TwirpError, about, unsupported};
use crate::Service;

const EGRESS: &str = "livekit.Egress";
const DISPATCH: &str = "livekit.AgentDispatchService";

impl Service {
    pub(super) async fn pass_on(&self, call: Call<'_>) -> Result<Vec<u8>, TwirpError> {
        match (call.service, call.method) {
            (EGRESS, "StartRoomCompositeEgress") => {
                self.pass::<RoomCompositeEgressRequest, EgressInfo>(call, |it| &it.room_name)
                    .await
            }
            (EGRESS, "StopEgress") => {
                self.pass::<StopEgressRequest, EgressInfo>(call, |_| "")
                    .await
            }
            (EGRESS, "ListEgress") => {
                self.pass::<ListEgressRequest, ListEgressResponse>(call, |it| &it.room_name)
                    .await
            }
            (EGRESS, other) => Err(unsupported(&format!(
                "{other}; StartRoomCompositeEgress records a room as a file"
            ))),
            (DISPATCH, "CreateDispatch") => {
                self.pass::<CreateAgentDispatchRequest, AgentDispatch>(call, |it| &it.room)
                    .await
            }
            (DISPATCH, "DeleteDispatch") => {
                self.pass::<DeleteAgentDispatchRequest, AgentDispatch>(call, |it| &it.room)
                    .await
            }
            (DISPATCH, "ListDispatch") => {
                self.pass::<ListAgentDispatchRequest, ListAgentDispatchResponse>(call, |it| {
                    &it.room
                })
                .await
            }
            (service, method) => Err(unsupported(&format!(
                "the method {method} of the service {service}"
            ))),
        }
    }

    async fn pass<Request, Response>(
        &self,
        call: Call<'_>,
        room: fn(&Request) -> &str,
    ) -> Result<Vec<u8>, TwirpError>
    where
        Request: Message + Default + DeserializeOwned,
        Response: Message + Default + Serialize,
    {
        let request: Request = call.request()?;
        let request = RoomServiceRequest {
            body: request.encode_to_vec().into(),
            ..about(room(&request))
        };
        let body = self.ask_controller(call, request).await?.body;
        let body = body.unwrap_or_default();
        call.response(&Response::decode(body).map_err(|why| TwirpError::new("internal", why))?)
    }
}
