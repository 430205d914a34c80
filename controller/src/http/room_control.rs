//! Creating and ending rooms, and moderating their participants and streams.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    Applied, BanRequest, CreateRoomRequest, EndRequest, Mode, PageQuery, ParticipantPath,
    ParticipantRequest, Participants, ParticipantsQuery, PermissionsRequest, Restriction, Room,
    RoomPath, RoomStream, RoomStreamPath, TenantQuery, Transcoding, moderation::YEAR,
};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::Permissions,
    ids::{RoomName, Stream},
    time::Utc,
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, MAX_IDENTITY, NamedRoom, Path, check_identity, parsed, seconds, within},
    page::Paging,
    rooms::{is_from_app, policy_change, view_room},
};
use longspan_core::state::{PolicyRequest, query};
use longspan_platform::{
    erasures::Start,
    rooms::{CLOSED_FOR, MAX_METADATA, STOPPED_FOR, Settings},
};
use longspan_room::Request;
use longspan_store::Author;

const SECOND: Duration = Duration::from_secs(1);
/// In 2001. A lower start time was given in seconds.
const EARLIEST_START_MS: u64 = 1_000_000_000_000;
/// A room without users is forgotten after an hour.
const MAX_EMPTY: Duration = Duration::from_secs(3_000);

/// Create a room
///
/// Rooms also open by themselves when somebody joins. Creating one gives it settings, or reopens it after its end.
/// For an open room it replaces `metadata`, `max_participants`, `end_when_empty_s`, `home`, `p2p` and `transcoding`. It cancels no booking.
#[utoipa::path(post, path = "/rooms", request_body = CreateRoomRequest, responses((status = OK, body = Room)))]
pub async fn create_room(app: Call, Body(body): Body<CreateRoomRequest>) -> Reply<Room> {
    let room = app.room(&body.room, body.tenant.as_deref())?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let metadata = body.metadata.as_ref().map_or(0, String::len);
    within("the length of metadata", metadata, 0..=MAX_METADATA)?;
    let limit = body
        .max_participants
        .map(|it| within("max_participants", it, 1..=u32::MAX));
    let empty = body
        .end_when_empty_s
        .map(|s| seconds("end_when_empty_s", s, SECOND, MAX_EMPTY));
    let size = (body.expected_participants, body.expected_by_region);
    let duration = ("expected_duration_s", body.expected_duration_s);
    let mut settings = Settings {
        inherits: false,
        expected: super::capacity::expected(&app, size, duration).await?,
        metadata: body.metadata,
        max_participants: limit.transpose()?,
        end_when_empty: empty.transpose()?,
        next_class: None,
        p2p: body.p2p,
        home: body.home.as_deref().map(parsed).transpose()?,
        transcoding: body.transcoding.filter(|it| *it != Transcoding::OnDemand),
    };
    if let Some(Transcoding::Other(other)) = &settings.transcoding {
        return Err(Failure::bad(format!(
            "unknown transcoding {other:?}; expected one of: on_demand, always, off"
        )));
    }
    if let Some(starts_ms) = body.starts_ms {
        check_start(starts_ms)?;
        settings.next_class = Some((starts_ms, app.services()?.present_class(&room).await?));
    } else if settings.expected != Default::default() {
        return Err(Failure::bad(
            "an expected size or duration requires starts_ms",
        ));
    }
    if body.p2p {
        let mode = body.policy.as_ref().and_then(|it| it.mode.as_ref());
        require_broadcast(&app, room.clone(), mode).await?;
    }
    // Checked first, so that an invalid request does not erase the earlier class.
    let mut request = None;
    if let Some(policy) = body.policy {
        let force = policy.force;
        let (retention, paths) = policy_change(policy)?;
        request = Some(PolicyRequest {
            is_from_app: is_from_app(&app, &paths)?,
            room: room.clone(),
            retention: Some(retention),
            paths,
            force,
            reason: author.reason.clone(),
            owner: author.owner.clone(),
            is_with_room: true,
        });
    }
    if let Some(home) = settings.home.clone() {
        let (room, request) = (room.clone(), request.clone());
        app.inspect(move |state| query::check_room_home(state, &room, &home, request.as_ref()))
            .await??;
    }
    // The policy is only checked here: setting it may start a move of the log, which cannot be cleared meanwhile.
    if let Some(request) = request.clone() {
        app.inspect(move |state| query::check_policy_request(state, &request))
            .await??;
    }
    let services = app.services()?;
    let mut unreached = Vec::new();
    match services.prepare_class(&room, body.start_empty).await? {
        Start::Cleared => unreached = services.clear_log(&room).await?,
        Start::Inherits => settings.inherits = true,
        Start::Usual => {}
    }
    if let Some(request) = request {
        services.routing.set_policy(request).await?;
    }
    let applied = services.rooms.create(&room, settings, &author).await?;
    services.logs.await_home(&room).await;
    unreached.retain(|edge| {
        applied
            .unreached
            .iter()
            .all(|other| other.edge != edge.edge)
    });
    unreached.extend(applied.unreached);
    Ok(Json(Room {
        unreached,
        ..view_room(&app, room).await?
    }))
}

/// A start time in the past is accepted, so that a request can be repeated.
pub(super) fn check_start(starts_ms: u64) -> Result<(), Failure> {
    if !(EARLIEST_START_MS..=unix_ms() + YEAR.as_millis() as u64).contains(&starts_ms) {
        return Err(Failure::bad(format!(
            "starts_ms is {starts_ms} ({}); expected Unix milliseconds, at most 366 days ahead",
            Utc(starts_ms)
        )));
    }
    Ok(())
}

/// `requested`: the mode that the room is about to get.
async fn require_broadcast(
    app: &Call,
    room: RoomName,
    requested: Option<&Mode>,
) -> Result<(), Failure> {
    let is_broadcast = match requested {
        Some(mode) => *mode == Mode::Broadcast,
        None => {
            app.inspect(move |state| query::is_broadcast(state, &room))
                .await?
        }
    };
    let refusal =
        || Failure::bad("p2p requires the mode broadcast: it delays viewers by several seconds");
    is_broadcast.then_some(()).ok_or_else(refusal)
}

/// End a room
///
/// Closes all sessions. The room refuses clients until it is created again or `closed_for_s` has passed.
#[utoipa::path(post, path = "/rooms/{room}/end", params(RoomPath, TenantQuery),
    request_body = Option<EndRequest>, responses((status = OK, body = Applied)))]
pub async fn end_room(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(body): Body<EndRequest>,
) -> Reply<Applied> {
    let (closed_for, author) = ending(&app, body, CLOSED_FOR)?;
    view_room(&app, room.clone()).await?;
    Ok(Json(
        app.services()?
            .rooms
            .end(&room, closed_for, &author)
            .await?,
    ))
}

fn ending(app: &Call, body: EndRequest, default: Duration) -> Result<(Duration, Author), Failure> {
    let time = body
        .closed_for_s
        .map(|s| seconds("closed_for_s", s, Duration::ZERO, YEAR));
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok((time.transpose()?.unwrap_or(default), author))
}

/// List a room's streams
///
/// The key for `after` is `stream`.
#[utoipa::path(get, path = "/rooms/{room}/streams", params(RoomPath, TenantQuery, PageQuery),
    responses((status = OK, body = Vec<RoomStream>)))]
pub async fn list_streams(
    app: Call,
    paging: Paging,
    NamedRoom(room): NamedRoom,
) -> Reply<Vec<RoomStream>> {
    let streams = view_room(&app, room).await?.streams;
    Ok(Json(
        paging.cut(streams, |stream| stream.stream.to_string()),
    ))
}

/// Stop a stream
///
/// Disconnects its publisher. Nobody can publish it until `closed_for_s` has passed; 0 lifts an earlier stop.
#[utoipa::path(post, path = "/rooms/{room}/streams/{stream}/stop", params(RoomStreamPath, TenantQuery),
    request_body = Option<EndRequest>, responses((status = OK, body = Applied)))]
pub async fn stop_stream(
    app: Call,
    NamedRoom(room): NamedRoom,
    path: Path<RoomStreamPath>,
    Body(body): Body<EndRequest>,
) -> Reply<Applied> {
    let stream: Stream = parsed(&path.stream)?;
    let (stopped_for, author) = ending(&app, body, STOPPED_FOR)?;
    view_room(&app, room.clone()).await?;
    Ok(Json(
        app.services()?
            .rooms
            .moderate(&room, Request::Stop(stream, stopped_for), &author)
            .await?,
    ))
}

/// List a room's participants
#[utoipa::path(get, path = "/rooms/{room}/participants", params(RoomPath, TenantQuery, ParticipantsQuery),
    responses((status = OK, body = Participants)))]
pub async fn list_participants(
    app: Call,
    NamedRoom(room): NamedRoom,
    paging: Paging,
) -> Reply<Participants> {
    let (limit, after) = (paging.limit()?, paging.after.unwrap_or_default());
    within("the length of after", after.len(), 0..=MAX_IDENTITY)?;
    view_room(&app, room.clone()).await?;
    Ok(Json(
        app.services()?
            .participants
            .page(&room, after, limit)
            .await?,
    ))
}

/// List the identities that are removed or banned, or have permissions of their own
///
/// The key for `after` is `identity`.
#[utoipa::path(get, path = "/rooms/{room}/restrictions", params(RoomPath, TenantQuery, PageQuery),
    responses((status = OK, body = Vec<Restriction>)))]
pub async fn list_restrictions(
    app: Call,
    paging: Paging,
    NamedRoom(room): NamedRoom,
) -> Reply<Vec<Restriction>> {
    let all = app
        .inspect(move |state| query::restrictions(state, &room))
        .await?;
    let all = all.into_iter().map(|it| Restriction {
        identity: it.identity,
        removed_ms: Some(it.removed_ms).filter(|ms| *ms > 0),
        banned_until_ms: Some(it.banned_until_ms).filter(|ms| *ms > 0),
        permissions: it.permissions.unwrap_or_default().into(),
    });
    Ok(Json(paging.cut(all.collect(), |restriction| {
        restriction.identity.clone()
    })))
}

/// Remove a participant
///
/// Closes the identity's sessions, and until an unban refuses its tokens that were issued before (`iat`, or else
/// `nbf`) or have neither claim. A new token is accepted.
#[utoipa::path(post, path = "/rooms/{room}/participants/{identity}/remove", params(ParticipantPath, TenantQuery),
    request_body = Option<ParticipantRequest>, responses((status = OK, body = Applied)))]
pub async fn remove_participant(
    app: Call,
    NamedRoom(room): NamedRoom,
    path: Path<ParticipantPath>,
    Body(body): Body<ParticipantRequest>,
) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    moderate(&app, &room, Request::Remove(path.identity.clone()), author).await
}

/// Ban a participant
///
/// Removes the identity, and also refuses new tokens until `ttl_s` has passed.
#[utoipa::path(post, path = "/rooms/{room}/participants/{identity}/ban", params(ParticipantPath, TenantQuery),
    request_body = BanRequest, responses((status = OK, body = Applied)))]
pub async fn ban_participant(
    app: Call,
    NamedRoom(room): NamedRoom,
    path: Path<ParticipantPath>,
    Body(body): Body<BanRequest>,
) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let ban = Request::Ban(
        path.identity.clone(),
        seconds("ttl_s", body.ttl_s, SECOND, YEAR)?,
    );
    moderate(&app, &room, ban, author).await
}

/// Lift a participant's ban and removal
///
/// All of the identity's tokens are accepted again.
#[utoipa::path(post, path = "/rooms/{room}/participants/{identity}/unban", params(ParticipantPath, TenantQuery),
    request_body = Option<ParticipantRequest>, responses((status = OK, body = Applied)))]
pub async fn unban_participant(
    app: Call,
    NamedRoom(room): NamedRoom,
    path: Path<ParticipantPath>,
    Body(body): Body<ParticipantRequest>,
) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    moderate(&app, &room, Request::Unban(path.identity.clone()), author).await
}

/// Allow or forbid a participant to publish audio, video and messages
///
/// Overrides the identity's tokens, also in open sessions, until the room ends or for 24 hours. A token without
/// `canPublish` may then publish the streams `IDENTITY` and `IDENTITY-screen`.
#[utoipa::path(post, path = "/rooms/{room}/participants/{identity}/permissions", params(ParticipantPath, TenantQuery),
    request_body = PermissionsRequest, responses((status = OK, body = Applied)))]
pub async fn set_permissions(
    app: Call,
    NamedRoom(room): NamedRoom,
    path: Path<ParticipantPath>,
    Body(body): Body<PermissionsRequest>,
) -> Reply<Applied> {
    let permissions = Permissions {
        audio: body.audio,
        video: body.video,
        messages: body.messages,
    };
    if permissions == Permissions::default() && !body.reset {
        return Err(Failure::bad(
            "nothing to change: set audio, video, messages or reset",
        ));
    }
    let permit = Request::Permit(path.identity.clone(), permissions, body.reset);
    moderate(&app, &room, permit, app.author(None, None)?).await
}

async fn moderate(app: &Call, room: &RoomName, request: Request, author: Author) -> Reply<Applied> {
    check_identity(request.identity().unwrap_or_default())?;
    // A misspelt room or a forgotten tenant must not look like a success. A ban may outlast its room.
    if !matches!(request, Request::Unban(_)) {
        view_room(app, room.clone()).await?;
    }
    Ok(Json(
        app.services()?
            .rooms
            .moderate(room, request, &author)
            .await?,
    ))
}
