//! The calls of the server API about participants. Each goes to all edges of the room, and fails unless all answer.
//! Without a controller it goes to those that are in reach.

use std::sync::Arc;

use futures_util::future::try_join_all;
use livekit_protocol::{
    DataPacket, MuteRoomTrackRequest, MuteRoomTrackResponse, ParticipantInfo, SendDataRequest,
    UpdateParticipantRequest, UpdateSubscriptionsRequest, UserPacket,
    data_packet::{Kind, Value},
};
use longspan_access::auth::{MAX_IDENTITY, rank_in};
use longspan_proto::{
    control::{Permissions, RoomServiceRequest},
    ids::{NodeId, RoomName},
};
use longspan_room::Request as Moderation;
use longspan_rooms::{Room, moderation::ModerationError, roster::Target, survey::Question};
use longspan_webrtc::MAX_DATA;

use super::{Authorized, Call, TwirpError, about};
use crate::{
    Service, data,
    exchange::{self, Failure},
    participant::rights_of,
    view::{self, Participants},
    wire::{Record, Reply, Request},
};

/// A room, for an authorized call.
pub(super) struct Visit<'a> {
    service: &'a Service,
    /// `None`: it is not in use.
    room: Option<(Arc<Room>, Vec<NodeId>)>,
    /// For the audit log.
    actor: String,
}

fn unavailable(why: impl ToString) -> TwirpError {
    TwirpError::new("unavailable", why)
}

impl From<ModerationError> for TwirpError {
    fn from(error: ModerationError) -> TwirpError {
        match error {
            ModerationError::Refused(why) => TwirpError::new("failed_precondition", why),
            ModerationError::Unavailable(why) => unavailable(why),
        }
    }
}

fn unconfirmed(edge: impl std::fmt::Display) -> TwirpError {
    unavailable(format!(
        "the change is stored, but edge {edge} has not confirmed it"
    ))
}

fn other_protocol(identity: &str) -> TwirpError {
    let why = format!(
        "{identity} uses another protocol; it can only be removed, or have its permission changed"
    );
    TwirpError::new("failed_precondition", why)
}

fn absent(identity: &str) -> TwirpError {
    TwirpError::new("not_found", format!("participant {identity:?} not found"))
}

impl Service {
    /// For a call that changes a participant.
    pub(super) async fn enter_to_moderate(
        &self,
        call: Call<'_>,
        room: &str,
        identity: &str,
    ) -> Result<Visit<'_>, TwirpError> {
        let visit = self.enter(call, room, identity).await?;
        let denied = |why| TwirpError::new("permission_denied", why);
        let rank = rank_in(call.token.unwrap_or_default()).map_err(denied)?;
        if let Some((room, _)) = &visit.room {
            let target = Target::Identity(identity.to_owned());
            let checked = self
                .streams
                .rooms
                .check_rank(room, (&visit.actor, rank), target, true);
            checked.await.map_err(denied)?;
        }
        Ok(visit)
    }

    pub(super) async fn enter(
        &self,
        call: Call<'_>,
        room: &str,
        identity: &str,
    ) -> Result<Visit<'_>, TwirpError> {
        if identity.len() > MAX_IDENTITY {
            return Err(TwirpError::new(
                "invalid_argument",
                format!("an identity has at most {MAX_IDENTITY} bytes"),
            ));
        }
        let request = RoomServiceRequest {
            identity: identity.to_owned(),
            ..about(room)
        };
        let reply = match self.authorize_call(call, request).await? {
            Authorized::ByController(reply) => reply,
            Authorized::Here(room, actor) => {
                let (reached, _) = self.streams.rooms.survey(&room, &Question::default()).await;
                let edges = reached.into_iter().map(|(edge, _)| edge).collect();
                return Ok(Visit {
                    service: self,
                    room: Some((room, edges)),
                    actor,
                });
            }
        };
        let mut visit = Visit {
            service: self,
            room: None,
            actor: match reply.user.is_empty() {
                true => format!("key {}", reply.key),
                false => reply.user,
            },
        };
        if let (Ok(tenant), Ok(room), false) = (
            reply.tenant.parse(),
            longspan_proto::ids::Room::titled(room),
            reply.rooms.is_empty(),
        ) {
            let room = self
                .streams
                .rooms
                .get(&RoomName { tenant, room })
                .map_err(unavailable)?;
            let state = room.known(self.streams.limits.room_wait).await;
            let state =
                state.ok_or_else(|| unavailable("no controller has sent the room's state"))?;
            room.check_residency()
                .map_err(|why| TwirpError::new("failed_precondition", why))?;
            visit.room = Some((room, exchange::edges(&state).collect()));
        }
        Ok(visit)
    }
}

impl Visit<'_> {
    /// The participants with which the edges answer.
    async fn ask(&self, request: Request) -> Result<Participants, TwirpError> {
        let Some((room, edges)) = &self.room else {
            return Ok(Participants::new());
        };
        let asked = edges
            .iter()
            .map(|edge| self.ask_edge(room.name(), edge, request.clone()));
        let mut records = Vec::new();
        for reply in try_join_all(asked).await?.into_iter().flatten() {
            records.push(Arc::new(reply.record.ok_or_else(|| {
                TwirpError::new("failed_precondition", reply.error)
            })?));
        }
        Ok(view::merge(records.iter()))
    }

    async fn ask_edge(
        &self,
        room: &RoomName,
        edge: &NodeId,
        request: Request,
    ) -> Result<Vec<Reply>, TwirpError> {
        let replies = async {
            let (mut call, mut replies) = (
                exchange::call(&self.service.streams.node, room, edge, request).await?,
                Vec::new(),
            );
            while let Some(reply) = exchange::receive(&mut call).await? {
                replies.push(reply);
            }
            Ok::<_, Failure>(replies)
        };
        replies
            .await
            .map_err(|why| unavailable(format!("edge {edge} does not respond: {why}")))
    }

    async fn ask_about(&self, identity: &str, request: Request) -> Result<Record, TwirpError> {
        let record = self.ask(request).await?.remove(identity);
        record
            .map(Arc::unwrap_or_clone)
            .ok_or_else(|| absent(identity))
    }

    /// Hidden ones too.
    pub async fn list(&self) -> Result<Vec<ParticipantInfo>, TwirpError> {
        let all = self.ask(Request::List(String::new())).await?;
        Ok(all
            .into_values()
            .map(|record| Arc::unwrap_or_clone(record).info)
            .collect())
    }

    pub async fn get(&self, identity: &str) -> Result<Record, TwirpError> {
        self.ask_about(identity, Request::List(identity.to_owned()))
            .await
    }

    /// It is removed even if some edge does not answer.
    pub async fn remove(&self, identity: &str) -> Result<(), TwirpError> {
        match self.ask(Request::List(identity.to_owned())).await {
            Ok(found) if !found.contains_key(identity) => Err(absent(identity)),
            _ => self.moderate(identity, None).await,
        }
    }

    pub async fn update(
        &self,
        request: UpdateParticipantRequest,
    ) -> Result<ParticipantInfo, TwirpError> {
        let identity = request.identity.clone();
        let before = self.get(&identity).await?;
        let changes_profile = !(request.name.is_empty()
            && request.metadata.is_empty()
            && request.attributes.is_empty());
        if before.has_other_protocol() && changes_profile {
            return Err(other_protocol(&identity));
        }
        if let Some(rights) = request.permission.as_ref().map(rights_of) {
            let permissions = Permissions {
                audio: Some(rights.audio),
                video: Some(rights.video),
                messages: Some(rights.messages),
            };
            self.moderate(&identity, Some(permissions)).await?;
        }
        match before.has_other_protocol() {
            true => Ok(ParticipantInfo {
                permission: request.permission,
                ..before.info
            }),
            false => Ok(self
                .ask_about(&identity, Request::Change(request))
                .await?
                .info),
        }
    }

    pub async fn subscribe(&self, request: UpdateSubscriptionsRequest) -> Result<(), TwirpError> {
        self.ask_about(&request.identity.clone(), Request::Subscribe(request))
            .await
            .map(drop)
    }

    pub async fn mute(
        &self,
        request: MuteRoomTrackRequest,
    ) -> Result<MuteRoomTrackResponse, TwirpError> {
        let (identity, sid) = (request.identity.clone(), request.track_sid.clone());
        let Some(record) = self.ask(Request::Mute(request)).await?.remove(&identity) else {
            return Err(self
                .get(&identity)
                .await
                .err()
                .unwrap_or_else(|| other_protocol(&identity)));
        };
        let track = record
            .info
            .tracks
            .iter()
            .find(|track| track.sid == sid)
            .cloned();
        let track = track
            .ok_or_else(|| TwirpError::new("not_found", format!("track {sid:?} not found")))?;
        Ok(MuteRoomTrackResponse { track: Some(track) })
    }

    #[expect(deprecated, reason = "older SDKs send it")]
    pub async fn send(&self, request: SendDataRequest) -> Result<(), TwirpError> {
        let is_reliable = request.kind() == Kind::Reliable;
        let packet = DataPacket {
            destination_identities: request.destination_identities,
            value: Some(Value::User(UserPacket {
                payload: request.data,
                topic: request.topic,
                destination_sids: request.destination_sids,
                ..UserPacket::default()
            })),
            ..DataPacket::default()
        };
        let too_long = || {
            TwirpError::new(
                "invalid_argument",
                format!("a data packet has at most {MAX_DATA} bytes"),
            )
        };
        let packet = data::encode(packet, is_reliable).ok_or_else(too_long)?;
        self.room
            .as_ref()
            .ok_or_else(|| TwirpError::new("not_found", "room not found"))?;
        self.ask(Request::Send(packet)).await.map(drop)
    }

    /// Sets an identity's permissions, or without any removes it, as the room's administrator.
    async fn moderate(
        &self,
        identity: &str,
        permissions: Option<Permissions>,
    ) -> Result<(), TwirpError> {
        let (room, edges) = self.room.as_ref().ok_or_else(|| absent(identity))?;
        let (request, reason) = match permissions {
            Some(it) => (Moderation::Permit(identity.to_owned(), it, false), ""),
            None => (
                Moderation::Remove(identity.to_owned()),
                "LiveKit's RemoveParticipant",
            ),
        };
        let applied = self
            .service
            .streams
            .rooms
            .moderate(room, &self.actor, request, reason);
        let mut unreached = applied.await?.unreached.into_iter();
        let missed = unreached.find(|it| edges.iter().any(|edge| edge.as_str() == it.edge));
        missed.map_or(Ok(()), |it| Err(unconfirmed(it.edge)))
    }
}
