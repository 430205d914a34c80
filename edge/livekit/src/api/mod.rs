//! The server API. A controller authorizes and audits each call, and performs those about rooms, Egress and agents.
//! While none answers, the edge authorizes the calls about participants and `DeleteRoom`.

mod participants;
mod passed;
mod twirp;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use livekit_protocol::{
    CreateRoomRequest, DeleteRoomRequest, DeleteRoomResponse, ListParticipantsRequest,
    ListParticipantsResponse, ListRoomsRequest, ListRoomsResponse, RemoveParticipantResponse, Room,
    RoomParticipantIdentity, SendDataResponse, UpdateRoomMetadataRequest,
};
use longspan_access::auth::{Denied, MAX_TOKEN};
use longspan_proto::{
    control::{RoomServiceReply, RoomServiceRequest},
    livekit::room_sid,
    room_title::title_of,
};
use longspan_rooms::controller;
use prost::Message;

use crate::Service;

pub use self::twirp::{Call, TwirpError};

/// Who has authorized a call.
enum Authorized {
    ByController(RoomServiceReply),
    /// With its room and its actor.
    Here(Arc<longspan_rooms::Room>, String),
}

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
        name: title_of(&room.room),
        empty_timeout: room.empty_timeout_s,
        departure_timeout: room.departure_timeout_s,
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
    pub fn call<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Vec<u8>, TwirpError>> {
        Box::pin(async move {
            if call.service != "livekit.RoomService" {
                return self.pass_on(call).await;
            }
            match call.method {
                "CreateRoom" => {
                    let request: CreateRoomRequest = call.request()?;
                    if request.egress.is_some() {
                        return Err(unsupported("automatic Egress; use a recording policy"));
                    }
                    let settings = RoomServiceRequest {
                        body: request.encode_to_vec().into(),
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
                    if let Authorized::Here(room, actor) =
                        self.authorize_call(call, about(&room)).await?
                    {
                        let end = longspan_room::Request::End(Duration::ZERO);
                        (self.streams.rooms)
                            .moderate(&room, &actor, end, "LiveKit's DeleteRoom")
                            .await?;
                    }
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
                    self.enter_to_moderate(call, &room, &identity)
                        .await?
                        .remove(&identity)
                        .await?;
                    call.response(&RemoveParticipantResponse {})
                }
                "UpdateParticipant" => {
                    let request: livekit_protocol::UpdateParticipantRequest = call.request()?;
                    call.response(
                        &self
                            .enter_to_moderate(call, &request.room, &request.identity)
                            .await?
                            .update(request)
                            .await?,
                    )
                }
                "MutePublishedTrack" => {
                    let request: livekit_protocol::MuteRoomTrackRequest = call.request()?;
                    call.response(
                        &self
                            .enter_to_moderate(call, &request.room, &request.identity)
                            .await?
                            .mute(request)
                            .await?,
                    )
                }
                "UpdateSubscriptions" => {
                    let request: livekit_protocol::UpdateSubscriptionsRequest = call.request()?;
                    self.enter_to_moderate(call, &request.room, &request.identity)
                        .await?
                        .subscribe(request)
                        .await?;
                    call.response(&livekit_protocol::UpdateSubscriptionsResponse {})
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
        })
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

    /// For a call about one room that this edge can serve without a controller.
    async fn authorize_call(
        &self,
        call: Call<'_>,
        request: RoomServiceRequest,
    ) -> Result<Authorized, TwirpError> {
        let (node, room) = (&self.streams.node, request.rooms.concat());
        if !controller::acts_at_once(node) {
            match self.ask_controller(call, request).await {
                Err(why) if why.is_unavailable() && controller::may_act(node) => {}
                reply => return reply.map(Authorized::ByController),
            }
        }
        let room = longspan_proto::ids::Room::titled(&room)
            .map_err(|why| TwirpError::new("invalid_argument", why))?;
        let (token, ends) = (call.token.unwrap_or_default(), call.method == "DeleteRoom");
        let denied = match self.streams.rooms.authorize_call(token, &room, ends).await {
            Ok((room, actor)) => return Ok(Authorized::Here(room, actor)),
            // A controller may know it.
            Err(Denied::UnknownKey) => Denied::KeysUnavailable,
            Err(denied) => denied,
        };
        let code = match denied {
            Denied::Invalid(_) => "unauthenticated",
            Denied::Forbidden(_) | Denied::Removed | Denied::Banned { .. } => "permission_denied",
            Denied::Residency { .. } => "failed_precondition",
            _ => "unavailable",
        };
        Err(TwirpError::new(code, denied))
    }

    async fn ask_controller(
        &self,
        call: Call<'_>,
        request: RoomServiceRequest,
    ) -> Result<RoomServiceReply, TwirpError> {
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
