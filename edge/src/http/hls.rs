//! `/hls/ROOM/STREAM/…`: playlists, segments and parts.

#![expect(
    unused_qualifications,
    reason = "utoipa qualifies the types in `params`"
)]

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_http::gzip::SharedText;
use longspan_media::hls::{DirectiveError, Directives, Name, SubtitleName, with_subtitles};
use longspan_proto::ids::{Room, Stream, Track};
use longspan_rooms::{Action, Permit, Protocol};
use longspan_streams::{Streams, hls::PlaylistError, subscribe::WatchError};
use utoipa::IntoParams;

use super::{
    caller::{Caller, query_token},
    error::{ApiError, Errors},
};
use crate::shared::Shared;

/// For how many seconds shared caches may answer with the same playlist where the request names no segment: less than
/// the shortest segment lasts.
const PLAYLIST_LIFETIME: u64 = 1;

/// In the query: this edge serves the segments itself, also to a viewer of the room's CDN.
const NO_CDN: &str = "cdn=0";

/// The delivery directives of low-latency HLS (RFC 8216bis §6.2.5).
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only describes what `Directives` parses")]
struct LowLatency {
    /// Wait until the playlist has this media sequence number
    #[param(rename = "_HLS_msn")]
    sequence: Option<u64>,
    /// Wait until it has this part of that segment
    #[param(rename = "_HLS_part")]
    part: Option<u64>,
    /// `YES`: a delta update
    #[param(rename = "_HLS_skip")]
    skip: Option<String>,
    /// `0`: do not redirect segments and parts to the room's CDN
    cdn: Option<String>,
}

/// Get an HLS playlist, segment or part
#[utoipa::path(get, path = "/hls/{room}/{stream}/{file}", operation_id = "get_hls", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
        ("file" = String, Path, description = "`master.m3u8`, `index.m3u8`, or a name from a playlist"),
        LowLatency,
    ),
    responses(
        (status = OK, description = "The playlist, segment or part",
            content((String = "application/vnd.apple.mpegurl"), (Vec<u8> = "video/mp4"))),
        Errors,
    ))]
pub(super) async fn file(
    State(shared): State<Arc<Shared>>,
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

/// Get an HLS playlist, segment or part of a rendition
#[utoipa::path(get, path = "/hls/{room}/{stream}/{track}/{file}", operation_id = "get_hls_rendition", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
        ("track" = String, Path, description = "Rendition name, or `audio` for audio only"),
        ("file" = String, Path, description = "`master.m3u8`, `index.m3u8`, or a name from a playlist"),
        LowLatency,
    ),
    responses(
        (status = OK, description = "The playlist, segment or part",
            content((String = "application/vnd.apple.mpegurl"), (Vec<u8> = "video/mp4"))),
        Errors,
    ))]
pub(super) async fn rendition(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String, String, String)>, PathRejection>,
    method: Method,
    request: HeaderMap,
    caller: Caller,
) -> Result<Response, ApiError> {
    let Path((room, stream, track, file)) = path?;
    let track = Track::new(&track)?;
    let names = [&room, &stream, &file].map(String::as_str);
    answer(&shared, names, Some(track), &method, &request, &caller).await
}

async fn answer(
    shared: &Shared,
    [room, stream, file]: [&str; 3],
    track: Option<Track>,
    method: &Method,
    request: &HeaderMap,
    caller: &Caller,
) -> Result<Response, ApiError> {
    let (streams, stream) = (&shared.streams, Stream::new(stream)?);
    let action = Action::Watch(Room::new(room)?, stream.clone());
    let mut permit = caller.authorize(Protocol::http("hls"), action).await?;
    if matches!(Name::parse(file), Some(Name::Playlist | Name::Multivariant)) {
        streams.admit_hls_viewer(&permit)?;
    }
    if let Some(location) = at_cdn(streams, &permit, track.as_ref(), file, caller) {
        let headers = [
            (header::LOCATION, &*location),
            (header::CACHE_CONTROL, "no-store"),
        ];
        return Ok((StatusCode::TEMPORARY_REDIRECT, headers).into_response());
    }
    let names = (&stream, file);
    let response = serve(shared, &permit, names, track, method, request, caller).await;
    shared.rooms.recheck(&mut permit)?;
    response
}

/// The URL of a segment or part at the CDN, for a player that knows nothing of signed paths. Its playlist stays here.
fn at_cdn(
    streams: &Streams,
    permit: &Permit,
    track: Option<&Track>,
    file: &str,
    caller: &Caller,
) -> Option<String> {
    let is_media = matches!(Name::parse(file)?, Name::Segment { .. } | Name::Part { .. });
    // Players repeat `Authorization` after a redirect, which would show the token to the CDN.
    if !is_media || caller.has_authorization() || caller.pairs().any(|it| it == NO_CDN) {
        return None;
    }
    let directory = track.map_or_else(String::new, |track| format!("{track}/"));
    Some(format!(
        "{}{directory}{file}",
        streams.rooms.cdn_url(permit)?
    ))
}

/// The response with a file of the permitted stream.
pub(super) async fn serve(
    shared: &Shared,
    permit: &Permit,
    (stream, file): (&Stream, &str),
    track: Option<Track>,
    method: &Method,
    request: &HeaderMap,
    caller: &Caller,
) -> Result<Response, ApiError> {
    let streams = &shared.streams;
    if let Some(name) = SubtitleName::parse(file) {
        return Box::pin(subtitles(shared, permit, (stream, name), track, caller)).await;
    }
    let name = Name::parse(file).ok_or_else(|| {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "unknown_file",
            format!("{file:?} is neither index.m3u8, master.m3u8 nor a segment's name"),
        )
    })?;
    let rendition = track.clone();
    let ((encoding, content), caching) = match name {
        Name::Playlist | Name::Multivariant => {
            let (text, caching) = playlist(shared, permit, stream, track, name, caller).await?;
            (text.answer(request), caching)
        }
        name => {
            // An edge that hands its viewers over still has what its last playlist lists.
            let feed = match streams.running_hls(permit, track.clone()) {
                Some(running) => running,
                None => streams.hls(permit, track).await?,
            };
            let content = feed.get(&name).await;
            let content = content.map_err(|error| refusal(error, streams, stream))?;
            let content = content.ok_or_else(|| {
                ApiError::new(
                    StatusCode::NOT_FOUND,
                    "unknown_segment",
                    format!("{file:?} is not available: it has expired or does not exist"),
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
    let meter = streams.rooms.meter(permit)?;
    meter.sent(content.len());
    meter
        .log()
        .set_rendition(rendition.as_ref().map_or("", |it| it.as_str()));
    Ok((headers, encoding, Body::from(content)).into_response())
}

/// A playlist, and for how long caches may keep it.
async fn playlist(
    shared: &Shared,
    permit: &Permit,
    stream: &Stream,
    track: Option<Track>,
    name: Name,
    caller: &Caller,
) -> Result<(Arc<SharedText>, String), ApiError> {
    let (streams, directives) = (&shared.streams, Directives::parse(caller.query())?);
    let (feed, query) = (streams.hls(permit, track).await?, uri_query(caller));
    let wait = streams.limits.first_frame;
    let refusal = |error| match feed.refusal() {
        Some(refusal) => refusal.into(),
        None => refusal(error, streams, stream),
    };
    let (content, lifetime) = if name == Name::Multivariant {
        let bit_rate = |track: &Track| {
            let rendition = streams.running_hls(permit, Some(track.clone()));
            rendition?.bit_rate()
        };
        let captions = shared
            .captions
            .of(streams, &shared.messages, &permit.access.room);
        let (content, captions) = tokio::join!(feed.multivariant(&query, wait, bit_rate), captions);
        let content = content.ok_or_else(|| refusal(PlaylistError::Silent))?;
        let content = with_subtitles(content, &captions?.languages(), &query);
        (Arc::new(SharedText::new(content.into())), 0)
    } else {
        let playlist = feed
            .playlist(directives, &query, wait)
            .await
            .map_err(refusal)?;
        (playlist.text, playlist.lifetime)
    };
    // Its playlist would say that the stream has ended.
    feed.refusal().map_or(Ok(()), Err)?;
    // Alibaba Cloud CDN caches nothing that has `max-age=0`, whatever its `s-maxage`.
    let lifetime = lifetime.max(PLAYLIST_LIFETIME);
    let caching = format!("max-age={PLAYLIST_LIFETIME}, s-maxage={lifetime}");
    Ok((content, caching))
}

/// Players request segments without the playlist's query, so the URIs have to repeat a token from it.
fn uri_query(caller: &Caller) -> String {
    let token = caller.pairs().find(|pair| query_token(pair).is_some());
    let no_cdn = caller.pairs().find(|pair| *pair == NO_CDN);
    Vec::from_iter(token.into_iter().chain(no_cdn)).join("&")
}

/// A playlist or segment of captions.
async fn subtitles(
    shared: &Shared,
    permit: &Permit,
    (stream, SubtitleName { language, segment }): (&Stream, SubtitleName<'_>),
    track: Option<Track>,
    caller: &Caller,
) -> Result<Response, ApiError> {
    let streams = &shared.streams;
    let feed = streams.hls(permit, track).await?;
    let captions = shared
        .captions
        .of(streams, &shared.messages, &permit.access.room)
        .await?;
    let (content_type, text) = match segment {
        Some(segment) => {
            feed.get(&segment)
                .await
                .map_err(|error| refusal(error, streams, stream))?;
            let text = feed.subtitles(&segment, captions.recent(language).iter());
            let why = || {
                ApiError::new(
                    StatusCode::NOT_FOUND,
                    "unknown_segment",
                    format!("{segment} has expired or does not exist"),
                )
            };
            ("text/vtt; charset=utf-8", text.ok_or_else(why)?)
        }
        None => {
            let (directives, query) = (Directives::parse(caller.query())?, uri_query(caller));
            let text = feed
                .subtitle_playlist(language, directives, &query, streams.limits.first_frame)
                .await;
            (
                Name::Playlist.content_type(),
                text.map_err(|error| refusal(error, streams, stream))?,
            )
        }
    };
    streams.rooms.meter(permit)?.sent(text.len());
    let caching = caller
        .token()
        .map_or("public, max-age=1", |_| "private, no-cache");
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, caching),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    Ok((headers, text).into_response())
}

fn refusal(error: PlaylistError, streams: &Arc<Streams>, stream: &Stream) -> ApiError {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let message = error.to_string();
    match error {
        PlaylistError::Silent => ApiError::from(WatchError::Silent {
            stream: stream.to_string(),
            seconds: streams.limits.first_frame.as_secs(),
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
