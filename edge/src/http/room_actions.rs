//! The operations of `/api/v1/rooms/ROOM/…` that an edge serves itself: moderation always, and the others while no
//! controller answers.

use std::time::Duration;

use axum::{
    Json,
    extract::Query,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use longspan_api::{
    self as api, BanRequest, EndRequest, PageQuery, ParticipantRequest, PermissionsRequest,
    TenantQuery,
    moderation::{
        self, CLOSED_FOR, MAX_IDENTITY, STOPPED_FOR, YEAR, check_identity, seconds, within,
    },
};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::Permissions,
    ids::{Generation, Stream},
    version::CURRENT,
};
use longspan_recording::RecordError;
use longspan_room::{Request as Moderation, restriction};
use longspan_rooms::{Room, moderation::ModerationError, roster::Target, survey::Question};
use serde::de::DeserializeOwned;

use super::error::ApiError;
use crate::shared::Shared;

/// The sizes of a page of participants, as at the controller.
const DEFAULT_PAGE: usize = 100;
const LARGEST_PAGE: usize = 1_000;

/// An authorized request of a room's administrator.
pub(super) struct Request<'a> {
    pub shared: &'a Shared,
    pub room: &'a Room,
    pub actor: &'a str,
    pub method: &'a Method,
    /// The decoded path after the room's name.
    pub operation: &'a str,
    pub uri: &'a Uri,
    pub body: &'a [u8],
}

fn bad(why: impl ToString) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "bad_request", why.to_string())
}

fn refused(why: String) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "refused", why)
}

fn unavailable(why: String) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", why)
}

impl Request<'_> {
    /// Whom it moderates, and whether it takes something from them.
    pub fn target(&self) -> Option<(Target, bool)> {
        let (kind, name, verb) = self.parts();
        let forbids =
            |it: PermissionsRequest| [it.audio, it.video, it.messages].contains(&Some(false));
        let restricts = match verb {
            "unban" => false,
            "permissions" => self.body().is_ok_and(forbids),
            _ => true,
        };
        let target = match kind {
            _ if self.method == Method::GET || name.is_empty() => return None,
            "participants" => Target::Identity(name.to_owned()),
            "streams" => Target::Stream(name.to_owned()),
            _ => return None,
        };
        Some((target, restricts))
    }

    /// Whether it becomes a room action, also while there is a controller.
    pub fn is_moderation(&self) -> bool {
        self.method == Method::POST
            && match self.parts() {
                // The previous release has no action for it.
                ("participants", _, "unban") => {
                    self.shared.rooms.node.backbone_version() >= CURRENT
                }
                ("participants", _, "remove" | "ban" | "permissions")
                | ("streams", _, "stop")
                | ("end", "", "") => true,
                _ => false,
            }
    }

    /// The kind of object, its name and the verb. An identity may contain a slash.
    fn parts(&self) -> (&str, &str, &str) {
        let (kind, rest) = self
            .operation
            .split_once('/')
            .unwrap_or((self.operation, ""));
        let (name, verb) = rest.rsplit_once('/').unwrap_or(("", rest));
        (kind, name, verb)
    }

    /// `None`: the operation needs a controller.
    pub async fn serve(&self) -> Result<Option<Response>, ApiError> {
        let (TenantQuery { tenant }, own) = (self.query()?, &self.room.name().tenant);
        if let Some(named) = tenant.filter(|named| named != own.as_str()) {
            let why = format!("this token is for the tenant {own}, not for {named}");
            return Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", why));
        }
        let (kind, name, verb) = self.parts();
        let response = match (self.method.as_str(), kind, name, verb) {
            ("GET", "", "", "") => Json(self.view().await).into_response(),
            ("GET", "participants", "", "") => Json(self.participants().await?).into_response(),
            ("POST", "participants", _, "remove" | "ban" | "unban" | "permissions")
                if self.is_moderation() =>
            {
                self.restrict(name, verb).await?
            }
            ("POST", "streams", _, "stop") => {
                let (stream, (time, reason)) =
                    (Stream::new(name).map_err(bad)?, self.ending(STOPPED_FOR)?);
                self.act(Moderation::Stop(stream, time), reason).await?
            }
            ("POST", "end", "", "") => {
                let (time, reason) = self.ending(CLOSED_FOR)?;
                self.act(Moderation::End(time), reason).await?
            }
            ("POST", "recordings", "", "start" | "stop") => {
                Json(self.record(verb).await?).into_response()
            }
            _ => return Ok(None),
        };
        Ok(Some(response))
    }

    async fn restrict(&self, identity: &str, verb: &str) -> Result<Response, ApiError> {
        check_identity(identity).map_err(bad)?;
        let identity = identity.to_owned();
        let (moderation, reason) = match verb {
            "remove" => (
                Moderation::Remove(identity),
                self.body::<ParticipantRequest>()?.reason,
            ),
            "unban" => (
                Moderation::Unban(identity),
                self.body::<ParticipantRequest>()?.reason,
            ),
            "ban" => {
                let BanRequest { ttl_s, reason, .. } = self.body()?;
                let time = seconds("ttl_s", ttl_s, Duration::from_secs(1), YEAR).map_err(bad)?;
                (Moderation::Ban(identity, time), reason)
            }
            _ => {
                let PermissionsRequest {
                    audio,
                    video,
                    messages,
                    reset,
                } = self.body()?;
                let new = Permissions {
                    audio,
                    video,
                    messages,
                };
                if new == Permissions::default() && !reset {
                    return Err(bad(
                        "nothing to change: set audio, video, messages or reset",
                    ));
                }
                (Moderation::Permit(identity, new, reset), None)
            }
        };
        self.act(moderation, reason).await
    }

    async fn record(&self, verb: &str) -> Result<api::Recording, ApiError> {
        let (api::RecordingRequest { .. }, recorder) = (self.body()?, &self.shared.recorder);
        let recording = match verb {
            "start" => recorder.start_recording(self.room, self.actor).await,
            _ => recorder.stop_recording(self.room, self.actor).await,
        };
        recording.map_err(|error| match error {
            RecordError::Refused(why) => refused(why),
            RecordError::Unavailable(why) => unavailable(why),
        })
    }

    fn ending(&self, default: Duration) -> Result<(Duration, Option<String>), ApiError> {
        let body: EndRequest = self.body()?;
        let time = (body.closed_for_s).map(|it| seconds("closed_for_s", it, Duration::ZERO, YEAR));
        Ok((time.unwrap_or(Ok(default)).map_err(bad)?, body.reason))
    }

    async fn act(
        &self,
        moderation: Moderation,
        reason: Option<String>,
    ) -> Result<Response, ApiError> {
        let reason = moderation::reason(&reason.unwrap_or_default()).map_err(bad)?;
        let applied = (self.shared.rooms).moderate(self.room, self.actor, moderation, &reason);
        let applied = applied.await.map_err(|error| match error {
            ModerationError::Refused(why) => refused(why),
            ModerationError::Unavailable(why) => unavailable(why),
        });
        Ok(Json(applied?).into_response())
    }

    async fn participants(&self) -> Result<api::Participants, ApiError> {
        let PageQuery { after, limit } = self.query()?;
        let limit =
            within("limit", limit.unwrap_or(DEFAULT_PAGE), 1..=LARGEST_PAGE).map_err(bad)?;
        let after = after.unwrap_or_default();
        within("the length of after", after.len(), 0..=MAX_IDENTITY).map_err(bad)?;
        let question = Question {
            after,
            limit: limit as u32 + 1,
            ..Question::default()
        };
        let (answers, unreached) = self.shared.rooms.survey(self.room, &question).await;
        let state = self.room.state().borrow().clone().unwrap_or_default();
        let permissions = |identity: &str| {
            let own = (state.control.as_ref())
                .and_then(|it| restriction::find(it, identity)?.permissions);
            own.unwrap_or_default().into()
        };
        let pages = answers
            .into_iter()
            .map(|(edge, it)| (edge, it.participants));
        Ok(api::Participants::merge(
            pages,
            limit,
            permissions,
            unreached,
        ))
    }

    /// What only a controller knows is empty or 0.
    async fn view(&self) -> api::Room {
        let question = Question {
            limit: LARGEST_PAGE as u32,
            ..Question::default()
        };
        let (answers, unreached) = self.shared.rooms.survey(self.room, &question).await;
        let state = self.room.state().borrow().clone().unwrap_or_default();
        let streams = state.streams.iter().filter_map(|it| {
            let mut all = answers.iter().flat_map(|(_, answer)| &answer.participants);
            let publisher = all.find(|user| user.streams.contains(&it.stream));
            Some(api::RoomStream {
                stream: it.stream.parse().ok()?,
                origin: it.origin.parse().ok()?,
                generation: Generation(it.generation).to_string(),
                hls_base: it.hls_base,
                identity: publisher
                    .map(|user| user.identity.clone())
                    .unwrap_or_default(),
                claimed_ms: it.claimed_ms,
            })
        });
        let edges = answers.iter().map(|(edge, it)| api::RoomEdge {
            edge: edge.clone(),
            since_ms: 0,
            viewers: it.viewers,
            members: it.members,
            paths: Vec::new(),
        });
        let control = state.control.clone().unwrap_or_default();
        let closed = unix_ms() < control.closed_until_ms;
        api::Room {
            room: self.room.name().room.to_string(),
            tenant: self.room.name().tenant.to_string(),
            streams: streams.collect(),
            edges: edges.collect(),
            settings: api::RoomSettings {
                closed,
                ended_ms: Some(control.ended_ms).filter(|ms| *ms > 0),
                closed_until_ms: closed.then_some(control.closed_until_ms),
                metadata: Some(control.metadata).filter(|it| !it.is_empty()),
                max_participants: Some(control.max_participants).filter(|it| *it > 0),
                starts_ms: Some(control.starts_ms).filter(|ms| *ms > 0),
                p2p: control.p2p,
                ..Default::default()
            },
            unreached,
            ..Default::default()
        }
    }

    fn query<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        Ok(Query::try_from_uri(self.uri)
            .map_err(|why| bad(why.body_text()))?
            .0)
    }

    /// An empty body counts as `{}`.
    fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let json: &[u8] = if self.body.is_empty() {
            b"{}"
        } else {
            self.body
        };
        serde_json::from_slice(json).map_err(|why| bad(format!("invalid request body: {why}")))
    }
}
