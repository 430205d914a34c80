//! The controller's part of LiveKit's server API: it authorizes and audits every call, and performs those about rooms,
//! agents and Egress. The edge that received a call performs those about participants.

mod dispatches;
mod settings;

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, dangerous};
use longspan_clock::unix_ms;
use longspan_core::state::{controls::resource::Control, query};
use longspan_proto::{
    control::{ListedRoom, RoomServiceReply, RoomServiceRequest},
    ids::{Room, RoomName, Tenant},
    user_token::{LEEWAY, Role, issued_ms},
};
use longspan_store::{Author, Resource};
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use crate::{Error, Services, erasures::Start};

/// Each call writes an audit record.
// limit: calls per second to LiveKit's server API | tenant | `resource_exhausted` after a burst of ten seconds' worth
const MAX_CALLS: u32 = 50;

/// Keeps a reply below gRPC's limit for a message.
const MAX_LISTED_BYTES: usize = 3 << 20;

/// How much of a token's subject is audited. No participant has a longer identity.
const AUDITED_BYTES: usize = 256;

/// Edges report their counts every second, so for this long a room that has ended may still seem to be in use, in ms.
const COUNT_LAG_MS: u64 = 3_000;

/// A Twirp error code, and its message.
struct Refusal(&'static str, String);

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        let code = match error {
            Error::Invalid(_) => "invalid_argument",
            Error::NotFound(_) => "not_found",
            Error::Refused(_) => "failed_precondition",
            Error::Unavailable(_) => "unavailable",
        };
        Refusal(code, error.to_string())
    }
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    #[serde(default)]
    sub: Value,
    iat: Option<Value>,
    nbf: Option<f64>,
    #[serde(default)]
    video: Grants,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Grants {
    room: Option<String>,
    role: Value,
    room_create: Option<bool>,
    room_list: Option<bool>,
    room_admin: Option<bool>,
    room_record: Option<bool>,
}

impl Grants {
    fn check(&self, request: &RoomServiceRequest) -> Result<(), Refusal> {
        let role = self.role.as_str().and_then(|role| role.parse().ok());
        let is_admin = self.room_admin.or(role.map(Role::teaches));
        let is_for_room = || self.room.is_some() && self.room.as_ref() == request.rooms.first();
        let (name, is_given) = match request.method.as_str() {
            "CreateRoom" | "DeleteRoom" => ("roomCreate", self.room_create),
            "ListRooms" => ("roomList", self.room_list),
            "StartRoomCompositeEgress" | "StopEgress" | "ListEgress" => {
                ("roomRecord", self.room_record)
            }
            _ => (
                "roomAdmin for this room",
                is_admin.filter(|_| is_for_room()),
            ),
        };
        let refusal = || {
            Refusal(
                "permission_denied",
                format!("the token lacks the grant video.{name}"),
            )
        };
        (is_given == Some(true)).then_some(()).ok_or_else(refusal)
    }
}

/// Who makes a call.
struct Caller {
    /// The ID of the token's key.
    key: String,
    tenant: Tenant,
    /// The token's subject. A server's token has none.
    user: String,
    issued_ms: u64,
}

impl Caller {
    fn author(&self, method: &str) -> Author {
        let Caller { key, user, .. } = self;
        let reason = format!("LiveKit's {}", method.escape_debug());
        match user.is_empty() {
            true => Author {
                owner: format!("key:{key}"),
                reason,
            },
            false => Author {
                owner: format!("user:{}", user.escape_debug()),
                reason: format!("{reason}, with the key {key}"),
            },
        }
    }
}

impl Services {
    /// Serves a call. `confined`: the only tenant of the edge that has sent it.
    pub fn room_service<'a>(
        &'a self,
        request: &'a RoomServiceRequest,
        confined: Option<&'a str>,
    ) -> BoxFuture<'a, RoomServiceReply> {
        Box::pin(async move {
            let served = async {
                if request.method == "OpenRoom" {
                    self.open_room(request, confined).await?;
                    return Ok(RoomServiceReply::default());
                }
                let caller = self.authorize_call(request, confined).await?;
                self.check_user(request, &caller).await?;
                let author = caller.author(&request.method);
                let body = self
                    .perform_passed(request, &caller.tenant, &author)
                    .await?;
                Ok(RoomServiceReply {
                    rooms: match body {
                        None => self.perform_call(request, &caller.tenant, &author).await?,
                        Some(_) => Vec::new(),
                    },
                    body: body.map(Into::into),
                    key: caller.key,
                    tenant: caller.tenant.to_string(),
                    user: caller.user,
                    ..RoomServiceReply::default()
                })
            };
            served
                .await
                .unwrap_or_else(|Refusal(code, error)| RoomServiceReply {
                    error_code: code.to_owned(),
                    error,
                    ..RoomServiceReply::default()
                })
        })
    }

    async fn authorize_call(
        &self,
        request: &RoomServiceRequest,
        confined: Option<&str>,
    ) -> Result<Caller, Refusal> {
        let invalid = |why: &dyn std::fmt::Display| {
            Refusal("unauthenticated", format!("the token is not valid: {why}"))
        };
        let unverified = dangerous::insecure_decode_claims::<Claims>(&request.token);
        let claims = unverified.map_err(|why| invalid(&why))?;
        let key = claims.iss;
        let secret = self.keys.secrets().get(&key).await?;
        let secret = secret.filter(|it| confined.is_none_or(|tenant| *it.tenant == *tenant));
        let secret =
            secret.ok_or_else(|| invalid(&"its key (iss) is unknown, or not bound to a tenant"))?;
        let mut validation = Validation::new(Algorithm::HS256);
        (validation.validate_aud, validation.validate_nbf) = (false, true);
        let user = claims.sub.as_str().unwrap_or_default();
        if !user.is_empty() {
            // A user's token expires here when it does at the edges. A server's keeps the default of a minute.
            validation.leeway = LEEWAY;
        }
        let verify = |value: &String| {
            let value = DecodingKey::from_secret(value.as_bytes())?;
            jsonwebtoken::decode::<Claims>(&request.token, &value, &validation).map(drop)
        };
        let verified = secret.values.iter().map(verify).reduce(Result::or);
        verified
            .ok_or_else(|| invalid(&"its key has no secret"))?
            .map_err(|why| invalid(&why))?;
        if !secret.server_api {
            let why = format!(
                "the key may not call the server API; allow it with: longspan key set {key} --server-api"
            );
            return Err(Refusal("permission_denied", why));
        }
        claims.video.check(request)?;
        // No API token's name has a space.
        if !(self.api_tokens).admit(
            &format!("tenant {}", secret.tenant),
            MAX_CALLS,
            Instant::now(),
        ) {
            let why =
                format!("the tenant has exceeded its rate limit of {MAX_CALLS} calls per second");
            return Err(Refusal("resource_exhausted", why));
        }
        let iat = claims.iat.map(|iat| iat.as_f64().unwrap_or_default());
        Ok(Caller {
            key,
            tenant: secret.tenant,
            user: user[..user.floor_char_boundary(AUDITED_BYTES)].to_owned(),
            issued_ms: issued_ms(iat, claims.nbf, unix_ms() / 1_000),
        })
    }

    /// Refuses a user who is banned from the call's room, or was removed from it, as edges do on their own routes.
    async fn check_user(
        &self,
        request: &RoomServiceRequest,
        caller: &Caller,
    ) -> Result<(), Refusal> {
        let room = request
            .rooms
            .first()
            .filter(|_| request.method != "ListRooms");
        let Some(Ok(room)) = room.map(|room| Room::titled(room)) else {
            return Ok(());
        };
        let tenant = caller.tenant.clone();
        let restriction = self
            .rooms
            .restriction(RoomName { tenant, room }, &caller.user);
        let why = match restriction.await? {
            Some(found) if found.banned_until_ms > 0 => "the token's user is banned from this room",
            Some(found) if caller.issued_ms < found.removed_ms => {
                "the token's user was removed from this room, and needs a new token"
            }
            _ => return Ok(()),
        };
        Err(Refusal("permission_denied", why.into()))
    }

    /// The response to a call of `Egress` or `AgentDispatchService`; none for another.
    async fn perform_passed(
        &self,
        request: &RoomServiceRequest,
        tenant: &Tenant,
        author: &Author,
    ) -> Result<Option<Vec<u8>>, Error> {
        let (room, recordings) = (|| room_of(request, tenant), &self.recordings);
        Ok(Some(match request.method.as_str() {
            "StartRoomCompositeEgress" => recordings
                .start_egress(&room()?, body(request)?, author)
                .await?
                .encode_to_vec(),
            "StopEgress" => recordings
                .stop_egress(tenant, body(request)?, author)
                .await?
                .encode_to_vec(),
            "ListEgress" => {
                self.audit_call(tenant, tenant.to_string(), author).await?;
                recordings
                    .list_egress(tenant, body(request)?)
                    .await?
                    .encode_to_vec()
            }
            "CreateDispatch" => self
                .create_dispatch(&room()?, body(request)?, author)
                .await?
                .encode_to_vec(),
            "DeleteDispatch" => self
                .delete_dispatch(&room()?, body(request)?, author)
                .await?
                .encode_to_vec(),
            "ListDispatch" => self
                .list_dispatches(&room()?, body(request)?, author)
                .await?
                .encode_to_vec(),
            _ => return Ok(None),
        }))
    }

    async fn perform_call(
        &self,
        request: &RoomServiceRequest,
        tenant: &Tenant,
        author: &Author,
    ) -> Result<Vec<ListedRoom>, Error> {
        if request.method == "ListRooms" {
            self.audit_call(tenant, tenant.to_string(), author).await?;
            return self.list_rooms(tenant, &request.rooms, COUNT_LAG_MS).await;
        }
        let room = room_of(request, tenant)?;
        let is_known = self.listed_room(&room).await?.is_some();
        match request.method.as_str() {
            "CreateRoom" => {
                if self.prepare_class(&room, None).await? == Start::Cleared {
                    self.clear_log(&room).await?;
                }
                self.set_room(&room, request, author).await?;
            }
            "DeleteRoom" | "UpdateRoomMetadata" if !is_known => {
                return Err(Error::NotFound(format!("room {}", room.room)));
            }
            "DeleteRoom" => drop(self.rooms.end(&room, Duration::ZERO, author).await?),
            "UpdateRoomMetadata" => self.set_room(&room, request, author).await?,
            _ => {
                let subject = match request.identity.as_str() {
                    "" => room.to_string(),
                    identity => format!("{identity} in {room}"),
                };
                self.audit_call(tenant, subject, author).await?;
            }
        }
        Ok(Vec::from_iter(self.listed_room(&room).await?))
    }

    async fn audit_call(
        &self,
        tenant: &Tenant,
        subject: String,
        author: &Author,
    ) -> Result<(), Error> {
        let audited = self.cx.change(|tx| {
            tx.concerns(tenant);
            tx.audit(author, Control::KIND, &subject, "called");
            Ok(())
        });
        audited.await
    }

    async fn list_rooms(
        &self,
        tenant: &Tenant,
        names: &[String],
        hidden_ms: u64,
    ) -> Result<Vec<ListedRoom>, Error> {
        let (own, names) = (tenant.clone(), names.to_vec());
        let views = self
            .cx
            .backbone
            .inspect(move |state| match names.is_empty() {
                true => query::view_rooms_page(state, Some(&own), None, usize::MAX),
                false => {
                    let rooms = names.iter().filter_map(|name| Room::titled(name).ok());
                    let view = |room| {
                        query::view_room(
                            state,
                            &RoomName {
                                tenant: own.clone(),
                                room,
                            },
                        )
                    };
                    rooms.filter_map(view).collect()
                }
            });
        let (mut rooms, mut bytes) = (Vec::new(), 0);
        for view in views.await? {
            let Ok(room) = view.room.parse() else {
                continue;
            };
            let tenant = tenant.clone();
            let control = self.rooms.control(&RoomName { tenant, room }).await?;
            if let Some(room) = listed(view, &control.unwrap_or_default(), hidden_ms) {
                bytes += 64 + room.room.len() + room.metadata.len();
                rooms.push(room);
            }
            if bytes > MAX_LISTED_BYTES {
                return Err(Error::Refused(
                    "the tenant has too many rooms for one response; name those to list".into(),
                ));
            }
        }
        Ok(rooms)
    }

    async fn listed_room(&self, room: &RoomName) -> Result<Option<ListedRoom>, Error> {
        Ok(self
            .list_rooms(
                &room.tenant,
                &[longspan_proto::room_title::title_of(&room.room)],
                0,
            )
            .await?
            .pop())
    }
}

fn room_of(request: &RoomServiceRequest, tenant: &Tenant) -> Result<RoomName, Error> {
    let room = Room::titled(request.rooms.first().map_or("", String::as_str));
    Ok(RoomName {
        tenant: tenant.clone(),
        room: room.map_err(|why| Error::Invalid(why.to_string()))?,
    })
}

fn body<T: Message + Default>(request: &RoomServiceRequest) -> Result<T, Error> {
    T::decode(&request.body[..]).map_err(|why| Error::Invalid(why.to_string()))
}

/// `None` unless the room is created, or is in use and has not ended within `hidden_ms`.
fn listed(view: longspan_api::Room, control: &Control, hidden_ms: u64) -> Option<ListedRoom> {
    let publishers = view.streams.iter().map(|stream| &stream.identity);
    let publishers = std::collections::BTreeSet::from_iter(publishers).len() as u32;
    let has_just_ended = unix_ms() < control.ended_ms + hidden_ms;
    let is_in_use = !view.edges.is_empty() && !has_just_ended && !view.settings.closed;
    (control.is_created() || is_in_use).then(|| ListedRoom {
        participants: publishers.max(view.members() as u32),
        publishers,
        created_ms: view.created_ms,
        max_participants: view.settings.max_participants.unwrap_or(0),
        is_recorded: control.recording.is_some(),
        empty_timeout_s: control.livekit_timeouts().0,
        departure_timeout_s: control.livekit_timeouts().1,
        metadata: view.settings.metadata.unwrap_or_default(),
        room: view.room,
    })
}
