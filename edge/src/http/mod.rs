//! The edge's HTTP server: live files, HLS, rooms as JSON, the classroom page, and the WebSocket of
//! the rooms' messages.

mod caller;
mod connection;
mod error;
mod hls;
mod live;
mod page;
mod redirect;
mod room;
mod webrtc;
mod write_timeout;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Request, State},
    http::{
        Extensions, HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, Version, header,
    },
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use longspan_proto::ids::{Room, Stream};
use tower_http::compression::CompressionLayer;

pub(crate) use self::{caller::Caller, error::ApiError};
use crate::{
    auth::{Access, Verb},
    listener::Listener,
    shared::{Shared, Visit},
};

/// The most output that hyper buffers for a connection, in bytes, beside one piece of a stream.
/// What a client has not received beyond that stays in the stream's shared buffer.
const WRITE_BUFFER: usize = 64 * 1024;

/// How long connections may take to end when the edge stops, or nothing happens on them.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// All routes. `messages` has those of the rooms' messages.
pub(crate) fn router(shared: Arc<Shared>, messages: Router) -> Router {
    let gzip = CompressionLayer::new().compress_when(is_text);
    let elsewhere = middleware::from_fn(redirect::to_other_edge);
    Router::new()
        .route(
            "/hls/{room}/{stream}/{file}",
            get(hls::file).layer(elsewhere.clone()),
        )
        .route(
            "/hls/{room}/{stream}/{track}/{file}",
            get(hls::rendition).layer(elsewhere.clone()),
        )
        .route("/rooms/{room}", get(room::show))
        .route("/edges", get(room::edges))
        .route("/classroom/{room}", get(page::classroom))
        .route(page::HLS_JS_PATH, get(page::hls_js))
        .route_layer(gzip)
        .route(
            "/live/{room}/{file}",
            get(live::file).layer(elsewhere.clone()),
        )
        .route("/rooms/{room}/events", get(room::events))
        .merge(webrtc::router().layer(elsewhere))
        .with_state(shared)
        .merge(messages)
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_method)
        .layer(middleware::from_fn(cors))
}

/// Whether to compress a response: media is compressed already.
fn is_text(_: StatusCode, _: Version, headers: &HeaderMap, _: &Extensions) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    content_type.is_some_and(|it| {
        it.starts_with("text/") || it.ends_with("/json") || it.ends_with("mpegurl")
    })
}

/// Accepts connections until the edge stops.
pub(crate) async fn serve(shared: Arc<Shared>, listener: Listener, router: Router) {
    while let Some(accepted) = listener.accept(&shared.stop).await {
        let connection = connection::serve(shared.clone(), accepted, router.clone());
        shared.tasks.spawn(connection);
    }
}

/// Allows pages of any origin: access is decided by tokens, not by origins. Answers preflight
/// requests itself.
async fn cors(request: Request, next: Next) -> Response {
    let preflight = request.method() == Method::OPTIONS;
    let accept_post = webrtc::accept_post(request.uri().path()).filter(|_| preflight);
    let mut response = if preflight {
        StatusCode::NO_CONTENT.into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    let any = HeaderValue::from_static("*");
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, any);
    let readable = "Location, ETag, Link, Retry-After, Accept-Patch, Age";
    let readable = HeaderValue::from_static(readable);
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, readable);
    if let Some(types) = accept_post {
        headers.insert(HeaderName::from_static("accept-post"), types);
    }
    if preflight {
        let allowed = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                "GET, HEAD, OPTIONS, POST, PATCH, DELETE",
            ),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                "Authorization, Range, Content-Type, If-Match",
            ),
            (header::ACCESS_CONTROL_MAX_AGE, "86400"),
        ];
        for (name, value) in allowed {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
    response
}

async fn unknown_path(request: Request) -> ApiError {
    ApiError::new(
        StatusCode::NOT_FOUND,
        "unknown_path",
        format!(
            "there is nothing at {:?}; see /live/ROOM/STREAM.flv, /hls/ROOM/STREAM/index.m3u8, \
             /whip/ROOM/STREAM, /whep/ROOM/STREAM, \
             /rooms/ROOM, /rooms/ROOM/events, /rooms/ROOM/messages, /edges and /classroom/ROOM",
            request.uri().path()
        ),
    )
}

async fn unknown_method(method: Method, uri: Uri) -> ApiError {
    let possible = match webrtc::accept_post(uri.path()) {
        Some(_) => "POST to publish or watch, and PATCH and DELETE on the session's URL",
        None => "GET, HEAD and OPTIONS",
    };
    ApiError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "unknown_method",
        format!("{method} is not possible here; {possible} are"),
    )
}

/// Checks whether a caller may watch a stream, or see the state of a room.
async fn admit_viewer(
    shared: &Shared,
    caller: &Caller,
    room: &str,
    stream: Option<&Stream>,
    protocol: &'static str,
) -> Result<Access, ApiError> {
    admit(shared, caller, room, Verb::Watch, stream, protocol).await
}

async fn admit(
    shared: &Shared,
    caller: &Caller,
    room: &str,
    verb: Verb,
    stream: Option<&Stream>,
    protocol: &'static str,
) -> Result<Access, ApiError> {
    let room = Room::new(room)?;
    let visit = Visit {
        verb,
        stream,
        protocol,
        address: caller.address(),
    };
    Ok(shared.admit(caller.token(), &room, visit).await?)
}

fn stream_name(name: &str) -> Result<Stream, ApiError> {
    Ok(Stream::new(name)?)
}

type App = State<Arc<Shared>>;
