//! All routes, and the OpenAPI document that is generated from them.

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, Request},
    http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, Uri, Version, header},
    middleware::{from_fn, from_fn_with_state, map_response, map_response_with_state},
    response::Response,
    routing::{connect, get},
};
use longspan_webrtc::MAX_OFFER;
use tower_http::compression::CompressionLayer;
use utoipa::{
    OpenApi,
    openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme},
};
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{
    bundle, cdn, check, cors, decks, error::ApiError, go, health, hls, live, livekit, messages,
    p2p, page, playback, redirect, replay, room, room_admin, webrtc,
};
use crate::shared::Shared;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Longspan edge API",
        description = "What players, browsers and applications request from an edge. Send a token as \
            `Authorization: Bearer` or `?token=`; an open edge requires none. A draining edge redirects media \
            requests to another edge with 307, unless the token is in a header. A full edge redirects \
            them once.",
    ),
    components(schemas(ApiError)),
    security(("bearer" = []), ("query" = []), ()),
)]
struct Document;

/// Without `shared` they serve only to generate the document.
fn routes(shared: Option<Arc<Shared>>) -> OpenApiRouter<Arc<Shared>> {
    let gzip = CompressionLayer::new().compress_when(is_text);
    let hls = OpenApiRouter::new()
        .routes(routes!(cdn::lease))
        .routes(routes!(hls::file))
        .routes(routes!(hls::rendition));
    let webrtc = OpenApiRouter::new()
        .routes(routes!(webrtc::publish, webrtc::check_whip))
        .routes(routes!(webrtc::play, webrtc::check_whep))
        .routes(routes!(
            webrtc::show_whip,
            webrtc::change_whip,
            webrtc::end_whip
        ))
        .routes(routes!(
            webrtc::show_whep,
            webrtc::change_whep,
            webrtc::end_whep
        ))
        // The handlers have a lower limit, and name it.
        .layer(DefaultBodyLimit::max(2 * MAX_OFFER));
    let bundle = OpenApiRouter::new()
        .routes(routes!(bundle::open))
        .routes(routes!(
            bundle::show,
            bundle::update,
            bundle::restart,
            bundle::end
        ))
        .layer(DefaultBodyLimit::max(2 * MAX_OFFER));
    let admin = OpenApiRouter::new()
        .routes(routes!(room_admin::forward))
        .route("/api/v1/rooms/{room}", get(room_admin::forward))
        .route(
            "/api/v1/rooms/{room}/{*operation}",
            get(room_admin::forward),
        )
        .layer(DefaultBodyLimit::max(room_admin::MAX_BODY));
    let go = OpenApiRouter::new()
        .routes(routes!(go::live))
        .routes(routes!(go::hls))
        .routes(routes!(go::whip, go::check_go_whip))
        .routes(routes!(go::whep, go::check_go_whep))
        .routes(routes!(go::classroom))
        .routes(routes!(go::edges))
        .routes(routes!(health::ping))
        .layer(DefaultBodyLimit::max(2 * MAX_OFFER));
    let playback = OpenApiRouter::new()
        .routes(routes!(playback::report, playback::probe))
        .layer(DefaultBodyLimit::max(playback::MAX_BODY));
    let check = OpenApiRouter::new()
        .routes(routes!(check::ports))
        .routes(routes!(check::download))
        .routes(routes!(check::upload))
        .routes(routes!(check::session))
        .routes(routes!(check::socket))
        .route("/check/{room}/socket", connect(check::socket))
        .layer(DefaultBodyLimit::max(2 * MAX_OFFER));
    let livekit = OpenApiRouter::new()
        .routes(routes!(livekit::connect))
        .routes(routes!(livekit::connect_v1))
        .route("/rtc", connect(livekit::connect))
        .route("/rtc/v1", connect(livekit::connect))
        .routes(routes!(livekit::validate))
        .route("/rtc/v1/validate", get(livekit::validate))
        .routes(routes!(livekit::regions))
        .routes(routes!(livekit::worker))
        .routes(routes!(livekit::twirp))
        .layer(DefaultBodyLimit::max(livekit::MAX_BODY));
    let elsewhere = || from_fn_with_state(shared.clone(), redirect::to_other_edge);
    OpenApiRouter::with_openapi(Document::openapi())
        .merge(hls.layer(elsewhere()))
        .merge(bundle)
        .routes(routes!(cdn::file))
        .routes(routes!(room::show))
        .routes(routes!(room::edges))
        .routes(routes!(replay::list))
        .routes(routes!(replay::share))
        .routes(routes!(replay::export))
        .routes(routes!(decks::list, decks::add))
        .routes(routes!(decks::delete))
        .routes(routes!(decks::page))
        .routes(routes!(replay::file))
        .routes(routes!(page::classroom))
        .routes(routes!(page::check))
        .routes(routes!(page::classroom_js))
        .routes(routes!(page::hls_js))
        .routes(routes!(page::p2p_js))
        .routes(routes!(page::pdf_js))
        .routes(routes!(document))
        .route_layer(gzip)
        .merge(webrtc.routes(routes!(live::file)).layer(elsewhere()))
        .merge(go)
        .routes(routes!(health::check))
        .merge(admin)
        .merge(playback)
        .merge(check)
        .merge(livekit)
        .routes(routes!(room::events))
        .routes(routes!(messages::open))
        // Over HTTP/2 a WebSocket begins with CONNECT (RFC 8441).
        .route("/rooms/{room}/messages", connect(messages::open))
        .routes(routes!(p2p::open))
        .route("/p2p/{room}/{stream}", connect(p2p::open))
}

pub(crate) fn router(shared: Arc<Shared>) -> Router {
    Router::from(routes(Some(shared.clone())).with_state(shared.clone()))
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_method)
        .layer(from_fn(cors::allow_any_origin))
        .layer(map_response(challenge))
        .layer(map_response_with_state(shared, health::close_when_leaving))
}

/// Every 401 must name an authentication scheme (RFC 9110 §15.5.2).
async fn challenge(mut response: Response) -> Response {
    if response.status() == StatusCode::UNAUTHORIZED {
        let bearer = HeaderValue::from_static("Bearer realm=\"longspan\"");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, bearer);
    }
    response
}

/// The OpenAPI document of an edge's HTTP routes.
pub fn openapi() -> utoipa::openapi::OpenApi {
    let mut document = routes(None).into_openapi();
    let components = document.components.get_or_insert_default();
    let query = ApiKey::Query(ApiKeyValue::new("token"));
    components.add_security_scheme(
        "bearer",
        SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)),
    );
    components.add_security_scheme("query", SecurityScheme::ApiKey(query));
    document
}

/// Get this document
#[utoipa::path(get, path = "/openapi.json", operation_id = "get_openapi", tag = "edge", security(()),
    responses((status = OK, description = "The OpenAPI document", body = Object)))]
async fn document() -> Json<utoipa::openapi::OpenApi> {
    Json(openapi())
}

/// Whether to compress a response: media is compressed already.
fn is_text(_: StatusCode, _: Version, headers: &HeaderMap, _: &Extensions) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    content_type.is_some_and(|it| {
        it.starts_with("text/")
            || it.ends_with("/json")
            || it.ends_with("/jsonl")
            || it.ends_with("mpegurl")
    })
}

async fn unknown_path(request: Request) -> Result<(), ApiError> {
    // LiveKit's browser SDK checks with this whether it is online again.
    if request.method() == Method::HEAD && request.uri().path() == "/" {
        return Ok(());
    }
    let message = format!(
        "no route matches {:?}; see /live/ROOM/STREAM.flv, /hls/ROOM/STREAM/index.m3u8, /whip/ROOM/STREAM, \
         /whep/ROOM/STREAM, /rooms/ROOM, /classroom/ROOM, or /openapi.json for all routes",
        request.uri().path()
    );
    Err(ApiError::new(
        StatusCode::NOT_FOUND,
        "unknown_path",
        message,
    ))
}

async fn unknown_method(method: Method, uri: Uri) -> ApiError {
    let allowed = match webrtc::accept_post(uri.path()) {
        Some(_) => "POST to publish or watch, and PATCH or DELETE on the session's URL",
        None => "GET, HEAD or OPTIONS",
    };
    let message = format!("the method {method} is not allowed here; use {allowed}");
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "unknown_method", message)
}
