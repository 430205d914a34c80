//! `/live/ROOM/STREAM.flv` and `.mp4`: endless files.

use std::{convert::Infallible, pin::pin, sync::Arc};

use axum::{
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderName, Method, StatusCode, Version, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use longspan_access::auth::Denied;
use longspan_proto::ids::{self, Room, Track};
use longspan_rooms::{Action, Protocol, metrics::rejected};
use longspan_streams::{
    Streams,
    muxed::{Format, Video, Viewer},
    rare,
    subscribe::Selection,
};
use longspan_task::silence::timeout;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
};
use crate::shared::Shared;

/// Play a stream as HTTP-FLV or fragmented MP4
#[utoipa::path(get, path = "/live/{room}/{file}", operation_id = "play_live", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("file" = String, Path, description = "`STREAM.flv` or `STREAM.mp4`"),
        ("track" = Option<String>, Query, description = "A rendition to play instead of the first track of its kind"),
        ("audio" = Option<String>, Query, description = "`opus`: the player also decodes Opus in MP4, and gets the \
            publisher's own audio codec. Default: `aac`"),
        ("video" = Option<String>, Query, description = "`auto`: video turns black while the connection is too slow for \
            it, and audio continues. `off`: audio only. Default: `auto`"),
    ),
    responses(
        (status = OK, description = "The stream, until it ends", content((Vec<u8> = "video/x-flv"), (Vec<u8> = "video/mp4"))),
        Errors,
    ))]
pub(super) async fn file(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    method: Method,
    version: Version,
    caller: Caller,
) -> Result<Response, ApiError> {
    let Path((room, file)) = path?;
    let (stream, format, content_type) = split(&file)?;
    let format = with_audio(format, caller.parameter("audio").as_deref())?;
    let video = video(caller.parameter("video").as_deref())?;
    let action = Action::Watch(Room::new(&room)?, ids::Stream::new(stream)?);
    let rendition = caller
        .parameter("track")
        .as_deref()
        .map(Track::new)
        .transpose()?;
    let streams = &shared.streams;
    let permit = caller
        .authorize(Protocol::http(format.name()), action)
        .await?;
    let body = if method == Method::HEAD {
        streams
            .check_published(&Selection::permitted(&permit, None)?)
            .await?;
        // An empty body would set `Content-Length: 0`.
        Body::from_stream(stream::empty::<Result<Bytes, Infallible>>())
    } else {
        // The first frame may take long.
        let viewer = tokio::select! {
            biased;
            denied = permit.ended() => return Err(denied.into()),
            viewer = streams.watch(&permit, rendition, format, video) => viewer?,
        };
        let pieces = pieces(viewer, permit.ended(), streams.clone());
        match version {
            Version::HTTP_2 => pumped(&shared, pieces),
            _ => Body::from_stream(pieces),
        }
    };
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise nginx holds frames back until its buffer is full.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok((headers, body).into_response())
}

fn split(file: &str) -> Result<(&str, Format, &'static str), ApiError> {
    if let Some(stream) = file.strip_suffix(".flv") {
        return Ok((stream, Format::Flv, "video/x-flv"));
    }
    if let Some(stream) = file.strip_suffix(".mp4") {
        return Ok((stream, Format::Mp4, "video/mp4"));
    }
    Err(ApiError::new(
        StatusCode::NOT_FOUND,
        "unknown_format",
        format!("{file:?} has an unsupported extension; live streams are served as .flv and .mp4"),
    ))
}

fn with_audio(format: Format, audio: Option<&str>) -> Result<Format, ApiError> {
    match (format, audio) {
        (_, None | Some("aac")) => Ok(format),
        (Format::Mp4, Some("opus")) => Ok(Format::Mp4WithOpus),
        (_, Some(other)) => Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            "invalid_query",
            format!("audio={other:?} is not supported here; use aac, or opus with .mp4"),
        )),
    }
}

fn video(parameter: Option<&str>) -> Result<Video, ApiError> {
    match parameter {
        None | Some("auto") => Ok(Video::Adaptive),
        Some("off") => Ok(Video::Off),
        Some(other) => Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            "invalid_query",
            format!("video={other:?} is not supported; use auto or off"),
        )),
    }
}

type Piece = Result<Bytes, &'static str>;

/// The stream, until it ends. If the viewer's permit ends or the edge leaves before, the response is aborted, so that the
/// client does not take it for complete.
fn pieces(
    viewer: Viewer,
    ended: impl Future<Output = Denied> + Send + 'static,
    streams: Arc<Streams>,
) -> impl Stream<Item = Piece> + Send + 'static {
    stream::unfold(
        Some((viewer, Box::pin(rare(ended)), streams)),
        |state| async move {
            let (mut viewer, mut ended, streams) = state?;
            let bytes = tokio::select! {
                biased;
                denied = &mut ended => {
                    rejected(denied.slug());
                    return (!matches!(denied, Denied::RoomEnded)).then(|| (Err(denied.slug()), None));
                }
                bytes = viewer.next_bytes() => bytes,
            };
            let Some(bytes) = bytes else {
                // The connection first sends what it has buffered.
                tokio::task::yield_now().await;
                return streams
                    .has_dismissed_viewers()
                    .then_some((Err("going_away"), None));
            };
            viewer.sent(bytes.len());
            Some((Ok(bytes), Some((viewer, ended, streams))))
        },
    )
}

/// The same for HTTP/2, where a client can stop to read one response and continue with others: the connection's write
/// timeout does not notice that, and the response is not asked for more. So a task of its own gives the viewer up.
fn pumped(shared: &Shared, pieces: impl Stream<Item = Piece> + Send + 'static) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    let stall = shared.streams.limits.stall;
    shared.streams.tasks.spawn(async move {
        let mut pieces = pin!(pieces);
        loop {
            let piece = tokio::select! {
                piece = pieces.next() => piece,
                () = sender.closed() => None,
            };
            let Some(piece) = piece else {
                return;
            };
            match timeout(stall, sender.send(piece)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                Err(_) => return rejected("stalled"),
            }
        }
    });
    Body::from_stream(ReceiverStream::new(receiver))
}
