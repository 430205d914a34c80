//! `/hls/ROOM/STREAM/…`: playlists, segments and parts.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_proto::ids::{RoomName, Stream, Track};

use super::{ApiError, App, Caller, admit_viewer, stream_name};
use crate::{
    gzip::SharedText,
    hls::{DirectiveError, Directives, Name},
    live::{PlaylistError, WatchError},
    metrics::sent,
    shared::Shared,
};

/// For how many seconds shared caches may answer with the same playlist where the request names no segment: less than
/// the shortest segment lasts.
const PLAYLIST_LIFETIME: u64 = 1;

pub(super) async fn file(
    State(shared): App,
    path: Result<Path<(String, String, String)>, PathRejection>,
    method: Method,
    request: HeaderMap,
    caller: Caller,
) -> Result<Response, ApiError> {
    let Path((room, stream, file)) = path?;
    answer(
        &shared,
        [&room, &stream, &file],
        None,
        &method,
        &request,
        &caller,
    )
    .await
}

/// The same of a rendition in place of the first tracks.
pub(super) async fn rendition(
    State(shared): App,
    path: Result<Path<(String, String, String, String)>, PathRejection>,
    method: Method,
    request: HeaderMap,
    caller: Caller,
) -> Result<Response, ApiError> {
    let Path((room, stream, track, file)) = path?;
    let track = Track::new(&track)?;
    let names = [&room, &stream, &file].map(String::as_str);
    answer(&shared, names, Some(&track), &method, &request, &caller).await
}

async fn answer(
    shared: &Shared,
    [room, stream, file]: [&str; 3],
    track: Option<&Track>,
    method: &Method,
    request: &HeaderMap,
    caller: &Caller,
) -> Result<Response, ApiError> {
    let stream = stream_name(stream)?;
    let access = admit_viewer(shared, caller, room, Some(&stream), "hls").await?;
    let name = Name::parse(file).ok_or_else(|| {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "unknown_file",
            format!("{file:?} is neither index.m3u8, master.m3u8 nor a segment's name"),
        )
    })?;
    let ((encoding, content), caching) = match name {
        Name::Playlist | Name::Multivariant => {
            let (text, caching) =
                playlist(shared, &access.room, &stream, track, name, caller).await?;
            (text.answer(request), caching)
        }
        name => {
            // An edge that hands its viewers over still has what its last playlist lists.
            let feed = match shared.live.running_hls_feed(&access.room, &stream, track) {
                Some(running) => running,
                None => shared.live.hls_feed(&access.room, &stream, track).await?,
            };
            let content = feed.get(&name).await;
            let content = content.map_err(|error| refusal(error, shared, &stream))?;
            let content = content.ok_or_else(|| {
                ApiError::new(
                    StatusCode::NOT_FOUND,
                    "unknown_segment",
                    format!("{file:?} is not held: it is too old, or does not exist"),
                )
            })?;
            // The content of a name never changes.
            (
                (HeaderMap::new(), content),
                "max-age=3600, immutable".to_owned(),
            )
        }
    };
    let caching = match (caller.token(), &name) {
        (None, _) => format!("public, {caching}"),
        // Shared caches must not serve what needed a token.
        (Some(_), Name::Playlist | Name::Multivariant) => "private, no-cache".to_owned(),
        (Some(_), _) => format!("private, {caching}"),
    };
    let headers = [
        (header::CONTENT_TYPE, name.content_type().to_owned()),
        (header::CACHE_CONTROL, caching),
        (header::CONTENT_LENGTH, content.len().to_string()),
    ];
    if *method == Method::HEAD {
        return Ok((headers, encoding, Body::empty()).into_response());
    }
    sent("hls", content.len());
    Ok((headers, encoding, Body::from(content)).into_response())
}

/// A playlist, and for how long caches may keep it.
async fn playlist(
    shared: &Shared,
    room: &RoomName,
    stream: &Stream,
    track: Option<&Track>,
    name: Name,
    caller: &Caller,
) -> Result<(Arc<SharedText>, String), ApiError> {
    let directives = Directives::parse(caller.query())?;
    let feed = shared.live.hls_feed(room, stream, track).await?;
    // Players request segments without the playlist's query, so the URIs have to repeat a token from it.
    let token = caller.query_token();
    let query = token.map_or_else(String::new, |(name, token)| format!("{name}={token}"));
    let wait = shared.limits.first_segment;
    let refusal = |error| refusal(error, shared, stream);
    let (content, lifetime) = if name == Name::Multivariant {
        let bit_rate = |track: &Track| {
            let rendition = shared.live.running_hls_feed(room, stream, Some(track));
            rendition?.bit_rate()
        };
        let content = feed.multivariant(&query, wait, bit_rate).await;
        let content = content.ok_or_else(|| refusal(PlaylistError::Silent))?;
        (Arc::new(SharedText::new(content.into())), 0)
    } else {
        let playlist = feed
            .playlist(directives, &query, wait)
            .await
            .map_err(refusal)?;
        (playlist.text, playlist.lifetime)
    };
    // Players themselves ask each time.
    let lifetime = lifetime.max(PLAYLIST_LIFETIME);
    let caching = format!("max-age=0, s-maxage={lifetime}");
    Ok((content, caching))
}

fn refusal(error: PlaylistError, shared: &Shared, stream: &Stream) -> ApiError {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let message = error.to_string();
    match error {
        PlaylistError::Silent => ApiError::from(WatchError::Silent {
            stream: stream.to_string(),
            seconds: shared.limits.first_segment.as_secs(),
        }),
        PlaylistError::TooFar => ApiError::new(StatusCode::BAD_REQUEST, "too_far_ahead", message),
        PlaylistError::NothingNew { .. } => ApiError::new(unavailable, "nothing_new", message),
        PlaylistError::TooManyWaiting { limit } => {
            ApiError::new(unavailable, "too_many_waiting", message).with_limit(limit)
        }
    }
}

impl From<DirectiveError> for ApiError {
    fn from(error: DirectiveError) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_directive", error.to_string())
    }
}
