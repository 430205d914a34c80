//! HLS through a CDN: the exchange of a token for signed paths, and `/cdn/…`, where the CDN gets the files.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_clock::unix_seconds;
use longspan_media::hls::Name;
use longspan_proto::ids::{Room, RoomName, Stream, Tenant, Track};
use longspan_rooms::{Action, Protocol, cdn::PathError};
use longspan_streams::subscribe::WatchError;
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    hls,
};
use crate::shared::Shared;

/// Where a viewer gets a stream's HLS files.
#[derive(Serialize, ToSchema)]
struct CdnOffer {
    /// Null: from the edges, with its token.
    #[schema(required)]
    cdn: Option<CdnLease>,
}

/// Signed paths at a CDN, which are the same for all viewers.
#[derive(Serialize, ToSchema)]
struct CdnLease {
    /// The directory with the stream's playlists, ending in a slash. It needs no token.
    url: String,
    /// The directory to use after `next_in_ms`. All viewers switch at once, so that the CDN fetches each file once.
    next_url: String,
    /// When to switch, from now.
    next_in_ms: u64,
    /// When to repeat this request, from now.
    renew_in_ms: u64,
    /// When `next_url` expires, from now.
    expires_in_ms: u64,
}

/// Exchange a token for signed paths at the room's CDN
#[utoipa::path(get, path = "/hls/{room}/{stream}/cdn.json", operation_id = "get_cdn_lease", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
    ),
    responses((status = OK, description = "The paths, if this viewer is to use the CDN", body = CdnOffer), Errors))]
pub(super) async fn lease(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Caller,
) -> Result<Response, ApiError> {
    let (Path((room, stream)), streams) = (path?, &shared.streams);
    let action = Action::Watch(Room::new(&room)?, Stream::new(&stream)?);
    let protocol = Protocol::http("hls");
    let permit = caller.authorize(protocol, action).await?;
    streams.rooms.admission.admit(protocol)?;
    let cdn = streams.rooms.cdn_lease(&permit).map(|it| CdnLease {
        url: it.url,
        next_url: it.next_url,
        next_in_ms: it.next_in_ms,
        renew_in_ms: it.renew_in_ms,
        expires_in_ms: it.expires_in_ms,
    });
    let caching = [(header::CACHE_CONTROL, "no-store")];
    Ok((caching, Json(CdnOffer { cdn })).into_response())
}

/// Get an HLS playlist, segment or part by a signed path
///
/// For CDNs. Shared caches may keep the responses, at most until the path expires.
#[utoipa::path(get, path = "/cdn/{tenant}/{room}/{stream}/{signature}/{*file}", operation_id = "get_cdn_file",
    tag = "media", security(()),
    params(
        ("tenant" = String, Path, description = "Tenant name"),
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
        ("signature" = String, Path, description = "From a URL in `cdn.json`"),
        ("*file" = String, Path, description = "The file's path, as below `/hls/ROOM/STREAM/`"),
    ),
    responses(
        (status = OK, description = "The playlist, segment or part",
            content((String = "application/vnd.apple.mpegurl"), (Vec<u8> = "video/mp4"))),
        Errors,
    ))]
pub(super) async fn file(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<[String; 5]>, PathRejection>,
    method: Method,
    request: HeaderMap,
    caller: Caller,
) -> Result<Response, ApiError> {
    let (Path([tenant, room, stream, signature, file]), streams) = (path?, &shared.streams);
    let (tenant, room) = (Tenant::new(&tenant)?, Room::new(&room)?);
    let stream = Stream::new(&stream)?;
    // Nothing of one request may get into a response that all viewers share.
    let caller = caller.with_directives_only();
    let names = (RoomName { tenant, room }, stream.clone());
    let authorized = streams.rooms.authorize_path(
        names,
        &signature,
        caller.address(),
        streams.limits.room_wait,
    );
    let (permit, expires) = authorized.await?;
    let (track, file) = match file.split_once('/') {
        Some((track, file)) => (Some(Track::new(track)?), file),
        None => (None, &*file),
    };
    // The viewer may have its playlist from an edge that is ahead of this one.
    if let Some((feed, name)) = streams
        .running_hls(&permit, track.clone())
        .zip(Name::parse(file))
    {
        feed.wait_until_made(&name).await;
    }
    let served = hls::serve(
        &shared,
        &permit,
        (&stream, file),
        track,
        &method,
        &request,
        &caller,
    );
    let mut response = served.await?;
    if let Some(caching) = response.headers_mut().get_mut(header::CACHE_CONTROL) {
        // Caches count whole seconds, and may keep a response until the end of the last one.
        *caching = shorten(caching, expires.saturating_sub(unix_seconds() + 1));
    }
    Ok(response)
}

/// A `Cache-Control` whose lifetimes are at most `seconds`.
fn shorten(caching: &HeaderValue, seconds: u64) -> HeaderValue {
    let directives = caching.to_str().unwrap_or_default().split(", ");
    let directives = directives.map(|directive| match directive.split_once('=') {
        Some((name, value)) => format!("{name}={}", seconds.min(value.parse().unwrap_or(0))),
        None => directive.to_owned(),
    });
    let shortened = directives.collect::<Vec<_>>().join(", ");
    HeaderValue::try_from(shortened).unwrap_or(HeaderValue::from_static("no-store"))
}

impl From<PathError> for ApiError {
    fn from(error: PathError) -> ApiError {
        let (status, slug) = match error {
            PathError::Invalid => (StatusCode::FORBIDDEN, "link_invalid"),
            PathError::Expired => (StatusCode::FORBIDDEN, "link_expired"),
            PathError::Disabled => (StatusCode::FORBIDDEN, "cdn_disabled"),
            PathError::NoKey => (StatusCode::SERVICE_UNAVAILABLE, "keys_unavailable"),
            PathError::Denied(denied) => return denied.into(),
            PathError::Unavailable { room } => return WatchError::Unavailable { room }.into(),
            PathError::TooMany(error) => return WatchError::from(error).into(),
        };
        ApiError::new(status, slug, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_lifetime_outlasts_the_path() {
        let shorten = |text| shorten(&HeaderValue::from_static(text), 5);
        assert_eq!(
            shorten("public, max-age=3600, immutable"),
            "public, max-age=5, immutable"
        );
        assert_eq!(
            shorten("public, max-age=1, s-maxage=12"),
            "public, max-age=1, s-maxage=5"
        );
    }
}
