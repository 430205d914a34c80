//! Server-sent events (WHATWG HTML §9.2).

use std::convert::Infallible;

use axum::{
    extract::State,
    response::{
        IntoResponse,
        sse::{self, KeepAlive, Sse},
    },
};
use futures_util::{StreamExt, stream};
use longspan_api::{Event, EventsQuery};
use serde_json::json;
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError::Lagged};

use super::{
    App, Failure,
    input::{Query, within},
};

/// As many as are kept.
const MAX_RECENT: usize = 500;

/// Stream events
///
/// Server-sent events whose data is an `Event` in JSON. Each controller streams only its own events, so connect to
/// the leader.
#[utoipa::path(get, path = "/events", params(EventsQuery),
    responses((status = OK, body = String, content_type = "text/event-stream")))]
pub async fn stream_events(
    app: State<App>,
    Query(query): Query<EventsQuery>,
) -> Result<impl IntoResponse, Failure> {
    let recent = query
        .recent
        .map_or(Ok(0), |count| within("recent", count, 1..=MAX_RECENT))?;
    let (past, new) = app.handle.backbone.events.subscribe(recent);
    let new = BroadcastStream::new(new)
        .map(|event| event.unwrap_or_else(|Lagged(missed)| json!(Event::Lagged { missed }).into()));
    let new = query.follow.unwrap_or(true).then_some(new);
    let events = stream::iter(past)
        .chain(stream::iter(new).flatten())
        .take_until(app.shutdown.clone().cancelled_owned())
        .map(|event| Ok::<_, Infallible>(sse::Event::default().data(event.to_string())));
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}
