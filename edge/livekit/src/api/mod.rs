//! The server API, `RoomService`. A controller authorizes and audits each call, and performs those about rooms.

mod participants;
mod twirp;

use livekit_protocol::{
    CreateRoomRequest, DeleteRoomRequest, DeleteRoomResponse, ListParticipantsRequest,
    ListParticipantsResponse, ListRoomsRequest, ListRoomsResponse, RemoveParticipantResponse, Room,
    RoomParticipantIdentity, SendDataResponse, UpdateRoomMetadataRequest,
};
use longspan_access::auth::MAX_TOKEN;
use longspan_proto::{
    control::{RoomServiceReply, RoomServiceRequest},
    livekit::room_sid,
};
use longspan_rooms::controller;

use crate::Service;

pub use self::twirp::{Call, TwirpError};

fn unsupported(what: &str) -> TwirpError {
    TwirpError::new("unimplemented", format!("Longspan does not support {what}"))
}

fn about(room: &str) -> RoomServiceRequest {
    RoomServiceRequest {
        rooms: vec![room.to_owned()],
        ..RoomServiceRequest::default()
    }
}

fn rooms(reply: RoomServiceReply) -> impl Iterator<Item = Room> {
    reply.rooms.into_iter().map(move |room| Room {
        sid: room_sid(&reply.tenant, &room.room),
        name: room.room,
        metadata: room.metadata,
        max_participants: room.max_participants,
        creation_time: (room.created_ms / 1_000) as i64,
        creation_time_ms: room.created_ms as i64,
        num_participants: room.participants,
        num_publishers: room.publishers,
        active_recording: room.is_recorded,
        ..Room::default()
    })
}

impl Service {
    /// Serves a call, and returns its encoded response.
    pub async fn call(&self, call: Call<'_>) -> Result<Vec<u8>, TwirpError> {
        if call.service != "livekit.RoomService" {
            return Err(unsupported(&format!("the service {}", call.service)));
        }
        match call.method {
            "CreateRoom" => {
                let request: CreateRoomRequest = call.request()?;
                if request.egress.is_some() || !request.agents.is_empty() {
                    return Err(unsupported("Egress or agent dispatch"));
                }
                let settings = RoomServiceRequest {
                    metadata: Some(request.metadata).filter(|it| !it.is_empty()),
                    max_participants: Some(request.max_participants).filter(|it| *it > 0),
                    ..about(&request.name)
                };
                self.set_room(call, settings).await
            }
            "UpdateRoomMetadata" => {
                let UpdateRoomMetadataRequest { room, metadata } = call.request()?;
                self.set_room(
                    call,
                    RoomServiceRequest {
                        metadata: Some(metadata),
                        ..about(&room)
                    },
                )
                .await
            }
            "ListRooms" => {
                let ListRoomsRequest { names } = call.request()?;
                let reply = self.ask_controller(
                    call,
                    RoomServiceRequest {
                        rooms: names,
                        ..Default::default()
                    },
                );
                call.response(&ListRoomsResponse {
                    rooms: rooms(reply.await?).collect(),
                })
            }
            "DeleteRoom" => {
                let DeleteRoomRequest { room } = call.request()?;
                self.ask_controller(call, about(&room)).await?;
                call.response(&DeleteRoomResponse {})
            }
            "ListParticipants" => {
                let ListParticipantsRequest { room } = call.request()?;
                let participants = self.enter(call, &room, "").await?.list().await?;
                call.response(&ListParticipantsResponse { participants })
            }
            "GetParticipant" => {
                let RoomParticipantIdentity { room, identity, .. } = call.request()?;
                call.response(
                    &self
                        .enter(call, &room, &identity)
                        .await?
                        .get(&identity)
                        .await?
                        .info,
                )
            }
            "RemoveParticipant" => {
                let RoomParticipantIdentity { room, identity, .. } = call.request()?;
                self.enter(call, &room, &identity)
                    .await?
                    .remove(&identity)
                    .await?;
                call.response(&RemoveParticipantResponse {})
            }
            "UpdateParticipant" => {
                let request: livekit_protocol::UpdateParticipantRequest = call.request()?;
                call.response(
                    &self
                        .enter(call, &request.room, &request.identity)
                        .await?
                        .update(request)
                        .await?,
                )
            }
            "MutePublishedTrack" => {
                let request: livekit_protocol::MuteRoomTrackRequest = call.request()?;
                call.response(
                    &self
                        .enter(call, &request.room, &request.identity)
                        .await?
                        .mute(request)
                        .await?,
                )
            }
            "SendData" => {
                let request: livekit_protocol::SendDataRequest = call.request()?;
                self.enter(call, &request.room, "")
                    .await?
                    .send(request)
                    .await?;
                call.response(&SendDataResponse {})
            }
            other => Err(unsupported(&format!("the method {other}"))),
        }
    }

    async fn set_room(
        &self,
        call: Call<'_>,
        settings: RoomServiceRequest,
    ) -> Result<Vec<u8>, TwirpError> {
        let room = rooms(self.ask_controller(call, settings).await?).next();
        call.response(
            &room.ok_or_else(|| TwirpError::new("not_found", "the room has ended meanwhile"))?,
        )
    }

    async fn ask_controller(
        &self,
        call: Call<'_>,
        request: RoomServiceRequest,
    ) -> Result<RoomServiceReply, TwirpError> {
        self.check_features()
            .map_err(|why| TwirpError::new("unavailable", why))?;
        let token = call
            .token
            .filter(|token| token.len() <= MAX_TOKEN)
            .ok_or_else(|| {
                TwirpError::new(
                    "unauthenticated",
                    format!(
                        "a token of at most {MAX_TOKEN} bytes is required, as Authorization: Bearer"
                    ),
                )
            })?;
        let request = RoomServiceRequest {
            token: token.to_owned(),
            method: call.method.to_owned(),
            ..request
        };
        let reply = controller::room_service(&self.streams.node, request).await;
        match reply.map_err(|why| TwirpError::new("unavailable", why))? {
            reply if reply.error_code.is_empty() => Ok(reply),
            reply => Err(TwirpError::new(&reply.error_code, reply.error)),
        }
    }
}
