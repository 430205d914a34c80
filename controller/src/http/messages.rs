//! A room's messages and state.

use axum::Json;
use longspan_api::{
    MessageRequest, MessageSent, RoomMessages, RoomPath, RoomState, SequenceQuery, StateQuery,
    StateRequest, TenantQuery,
};
use longspan_proto::{
    ids::RoomName,
    wire::{
        envelope::{MAX_KEY, MAX_MEMBER, MAX_TOPIC},
        roster,
    },
};
use serde_json::Value;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, NamedRoom, within},
    page::Paging,
    rooms::view_room,
};
use longspan_platform::messages::Destination;

/// Send a message to a room or to one member
///
/// Members receive it with an empty `from`. A request that is repeated sends it again. In a created room, what is
/// sent before the first join is kept until the class.
#[utoipa::path(post, path = "/rooms/{room}/messages", params(RoomPath, TenantQuery),
    request_body = MessageRequest, responses((status = OK, body = MessageSent)))]
pub async fn send_message(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(message): Body<MessageRequest>,
) -> Reply<MessageSent> {
    if let Some(to) = &message.to {
        within("the length of to", to.len(), 1..=MAX_MEMBER)?;
    }
    let destination = message.to.map_or(Destination::Room, Destination::Member);
    send(&app, room, destination, message.topic, &message.body).await
}

/// List a room's state
#[utoipa::path(get, path = "/rooms/{room}/state", params(RoomPath, TenantQuery, StateQuery),
    responses((status = OK, body = RoomState)))]
pub async fn list_state(app: Call, NamedRoom(room): NamedRoom, paging: Paging) -> Reply<RoomState> {
    let (limit, after) = (paging.limit()?, paging.after.unwrap_or_default());
    within("the length of after", after.len(), 0..=MAX_KEY)?;
    view_room(&app, room.clone()).await?;
    Ok(Json(app.services()?.logs.state(&room, after, limit).await?))
}

/// Set or delete a key of a room's state
///
/// In a created room, what is set before the first join is kept until the class.
#[utoipa::path(post, path = "/rooms/{room}/state", params(RoomPath, TenantQuery),
    request_body = StateRequest, responses((status = OK, body = MessageSent)))]
pub async fn set_state(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(state): Body<StateRequest>,
) -> Reply<MessageSent> {
    within("the length of key", state.key.len(), 1..=MAX_KEY)?;
    if state.key.split('/').next() == Some(roster::TOPIC) {
        return Err(Failure::bad("this key is reserved for presence"));
    }
    send(
        &app,
        room,
        Destination::Key(state.key),
        state.topic,
        &state.body,
    )
    .await
}

async fn send(
    app: &Call,
    room: RoomName,
    destination: Destination,
    topic: String,
    body: &Value,
) -> Reply<MessageSent> {
    within("the length of topic", topic.len(), 1..=MAX_TOPIC)?;
    if topic == roster::TOPIC {
        return Err(Failure::bad("this topic is reserved for presence"));
    }
    view_room(app, room.clone()).await?;
    let services = app.services()?;
    Ok(Json(
        services
            .logs
            .send_message(&room, destination, topic, body)
            .await?,
    ))
}

/// List a room's retained messages
#[utoipa::path(get, path = "/rooms/{room}/messages", params(RoomPath, TenantQuery, SequenceQuery),
    responses((status = OK, body = RoomMessages)))]
pub async fn list_messages(
    app: Call,
    NamedRoom(room): NamedRoom,
    paging: Paging,
) -> Reply<RoomMessages> {
    let (after, limit) = (paging.after_number()?.unwrap_or(0), paging.limit()?);
    view_room(&app, room.clone()).await?;
    Ok(Json(
        app.services()?
            .logs
            .messages(&room, None, after, limit)
            .await?,
    ))
}
