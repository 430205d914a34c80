//! `/rooms/ROOM/decks`: a room's slides.

#![expect(
    unused_qualifications,
    reason = "utoipa qualifies the types in `params`"
)]

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::{Body, Bytes},
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::stream;
use longspan_access::auth::Denied;
use longspan_proto::{control, deck::MAX_BYTES, ids::Room};
use longspan_recording::decks::{DeckError, Format, MAX_IMAGE_BYTES};
use longspan_rooms::{Action, Permit, Protocol};
use multer::{Constraints, Multipart, SizeLimit};
use serde::{Deserialize, Serialize};
use tokio_stream::StreamExt;
use utoipa::{IntoParams, ToSchema};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    lingering::Lingering,
    range::part,
    target::url,
};
use crate::shared::Shared;

const SLIDES: Protocol = Protocol::http("slides");
/// The longest request: a deck, and the headers of its parts.
const LONGEST_BODY: u64 = MAX_BYTES + 1_000_000;
/// An upload that sends nothing for this long has failed.
const STALL: Duration = Duration::from_secs(30);

/// A set of slides.
#[derive(Serialize, ToSchema)]
pub(super) struct Deck {
    /// Its ID.
    id: String,
    /// Its title; may be empty.
    title: String,
    /// The number of its pages.
    pages: u32,
    /// Their size.
    bytes: u64,
    /// When it was added, Unix ms.
    created_ms: u64,
    /// When it is deleted unless it is shown before, Unix ms.
    expires_ms: u64,
}

/// A room's decks.
#[derive(Serialize, ToSchema)]
pub(super) struct Decks {
    /// The oldest first.
    decks: Vec<Deck>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct NewDeck {
    /// Up to 200 characters
    title: Option<String>,
}

impl From<control::Deck> for Deck {
    fn from(deck: control::Deck) -> Deck {
        let control::Deck {
            id,
            title,
            pages,
            bytes,
            created_ms,
            expires_ms,
        } = deck;
        Deck {
            id,
            title,
            pages,
            bytes,
            created_ms,
            expires_ms,
        }
    }
}

async fn teacher(room: &str, caller: &Caller) -> Result<Permit, ApiError> {
    let action = Action::Present(Room::new(room)?);
    Ok(caller.authorize(SLIDES, action).await?)
}

/// List a room's decks of slides
///
/// The token needs `video.roomAdmin`.
#[utoipa::path(get, path = "/rooms/{room}/decks", operation_id = "list_decks", tag = "slides",
    params(("room" = String, Path, description = "Room name")),
    responses((status = OK, description = "The decks", body = Decks), Errors))]
pub(super) async fn list(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<String>, PathRejection>,
    caller: Caller,
) -> Result<impl IntoResponse, ApiError> {
    let permit = teacher(&path?.0, &caller).await?;
    let decks = shared
        .decks
        .list(&permit.access.room)
        .await?
        .into_iter()
        .map(Deck::from)
        .collect();
    Ok((
        [(header::CACHE_CONTROL, "private, no-store")],
        Json(Decks { decks }),
    ))
}

/// Add a deck of slides
///
/// Each part of the body is the next page: a PNG, JPEG or WebP image. The token needs `video.roomAdmin`. An edge that cannot store
/// them redirects with 307.
#[utoipa::path(post, path = "/rooms/{room}/decks", operation_id = "add_deck", tag = "slides",
    params(("room" = String, Path, description = "Room name"), NewDeck),
    request_body(content = Vec<u8>, content_type = "multipart/form-data"),
    responses((status = CREATED, description = "The deck", body = Deck), Errors))]
pub(super) async fn add(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<NewDeck>, QueryRejection>,
    (headers, caller): (HeaderMap, Caller),
    body: Body,
) -> Result<Response, ApiError> {
    let body = Lingering::new(body);
    let Path(room) = path?;
    let permit = teacher(&room, &caller).await?;
    shared.rooms.admission.admit(SLIDES)?;
    let title = query
        .map_err(|why| DeckError::Invalid(why.body_text()))?
        .0
        .title
        .unwrap_or_default();
    let text = |name| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    if text(header::CONTENT_LENGTH)
        .parse()
        .is_ok_and(|length: u64| length > LONGEST_BODY)
    {
        return Err(unreadable(multer::Error::StreamSizeExceeded {
            limit: LONGEST_BODY,
        })
        .into());
    }
    let boundary = multer::parse_boundary(text(header::CONTENT_TYPE)).map_err(unreadable)?;
    let parts = parts(body, boundary);
    let images = Box::pin(stream::try_unfold(parts, next_image));
    let access = &permit.access;
    match shared
        .decks
        .add(&access.room, &access.identity, &title, images)
        .await
    {
        Ok(deck) => Ok((StatusCode::CREATED, Json(Deck::from(deck))).into_response()),
        Err(DeckError::Elsewhere(edge)) => {
            let location = url(
                edge.trim_end_matches('/'),
                &format!("/rooms/{room}/decks"),
                caller.query(),
            );
            Ok((
                [(header::LOCATION, location)],
                ApiError::from(DeckError::Elsewhere(edge)),
            )
                .into_response())
        }
        Err(error) => Err(error.into()),
    }
}

fn parts(body: Lingering, boundary: String) -> Multipart<'static> {
    let chunks = body
        .timeout(STALL)
        .map(|chunk| chunk.map_err(axum::Error::new)?);
    // The parser rejects a body whose end arrives together with its first boundary.
    let chunks = chunks.chain(tokio_stream::once(Ok(Bytes::new())));
    // The parser takes all that has arrived, so it gets one chunk at a time.
    let chunks = chunks.then(async |chunk| {
        tokio::task::yield_now().await;
        chunk
    });
    let limits = SizeLimit::new()
        .whole_stream(LONGEST_BODY)
        .per_field(MAX_IMAGE_BYTES as u64);
    Multipart::with_constraints(chunks, boundary, Constraints::new().size_limit(limits))
}

async fn next_image(
    mut parts: Multipart<'static>,
) -> Result<Option<(Bytes, Multipart<'static>)>, DeckError> {
    match parts.next_field().await.map_err(unreadable)? {
        Some(part) => Ok(Some((part.bytes().await.map_err(unreadable)?, parts))),
        None => Ok(None),
    }
}

fn unreadable(error: multer::Error) -> DeckError {
    match error {
        multer::Error::FieldSizeExceeded { limit, .. } => {
            DeckError::TooLarge(format!("a page has more than {} MB", limit / 1_000_000))
        }
        multer::Error::StreamSizeExceeded { .. } => {
            DeckError::TooLarge(format!("a deck has at most {} MB", MAX_BYTES / 1_000_000))
        }
        multer::Error::StreamReadFailed(why) => {
            DeckError::Invalid(format!("the upload was interrupted: {why}"))
        }
        why => DeckError::Invalid(format!(
            "the body must be multipart/form-data with a file for each page ({why})"
        )),
    }
}

/// Delete a deck of slides
///
/// The token needs `video.roomAdmin`. Recordings keep the pages that they show.
#[utoipa::path(delete, path = "/rooms/{room}/decks/{deck}", operation_id = "delete_deck", tag = "slides",
    params(("room" = String, Path, description = "Room name"), ("deck" = String, Path, description = "The deck's ID")),
    responses((status = OK, description = "The deck", body = Deck), Errors))]
pub(super) async fn delete(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Caller,
) -> Result<Json<Deck>, ApiError> {
    let Path((room, id)) = path?;
    let access = teacher(&room, &caller).await?.access;
    Ok(Json(
        shared
            .decks
            .delete(&access.room, &access.identity, &id)
            .await?
            .into(),
    ))
}

/// Get a slide
///
/// The token must allow watching the room. A student gets only slides that the board has shown. With `Range`, the response is 206 and has that part.
#[utoipa::path(get, path = "/rooms/{room}/decks/{deck}/{page}", operation_id = "get_slide", tag = "slides",
    params(
        ("room" = String, Path, description = "Room name"),
        ("deck" = String, Path, description = "The deck's ID"),
        ("page" = u32, Path, description = "From 1"),
    ),
    responses((status = OK, description = "The image",
        content((Vec<u8> = "image/png"), (Vec<u8> = "image/jpeg"), (Vec<u8> = "image/webp"))), Errors))]
pub(super) async fn page(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String, String)>, PathRejection>,
    (request, caller): (HeaderMap, Caller),
) -> Result<Response, ApiError> {
    let (Path((room, deck, page)), streams) = (path?, &shared.streams);
    let action = Action::GetSlide(Room::new(&room)?);
    let permit = caller.authorize(SLIDES, action).await?;
    let image = shared
        .decks
        .page(&permit.access.room, &format!("{deck}/{page}"), false)
        .await?;
    let (room, slide) = (
        shared.rooms.get(&permit.access.room)?,
        (&*deck, page.parse().unwrap_or(0)),
    );
    if !shared
        .messages
        .allows_slide(room, &permit.access, slide)
        .await
    {
        let why = "a student gets only slides that the board has shown".to_owned();
        return Err(Denied::Forbidden(why).into());
    }
    let format = Format::of(&image)
        .map_err(|why| DeckError::Unavailable(format!("the stored slide {why}")))?;
    let (status, content_range, range) = match part(request.get(header::RANGE), image.len() as u64)
    {
        Ok(part) => part,
        Err(refusal) => return Ok(refusal.into_response()),
    };
    let image = image.slice(range.start as usize..range.end as usize);
    streams
        .rooms
        .count_stored(&permit.access.room, SLIDES.bytes, image.len());
    let headers = [
        (header::CONTENT_TYPE, format.content_type()),
        (header::CACHE_CONTROL, "private, max-age=86400, immutable"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; sandbox",
        ),
    ];
    Ok((status, headers, content_range, image).into_response())
}

impl From<DeckError> for ApiError {
    fn from(error: DeckError) -> ApiError {
        let (status, slug) = match error {
            DeckError::Unknown => (StatusCode::NOT_FOUND, "unknown_slides"),
            DeckError::Invalid(_) => (StatusCode::BAD_REQUEST, "bad_request"),
            DeckError::Image(..) => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "invalid_image"),
            DeckError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "slides_too_large"),
            DeckError::Refused(_) => (StatusCode::CONFLICT, "slides_refused"),
            DeckError::Elsewhere(_) => (StatusCode::TEMPORARY_REDIRECT, "stored_elsewhere"),
            DeckError::Busy(_) => (StatusCode::SERVICE_UNAVAILABLE, "too_many_uploads"),
            DeckError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        ApiError::new(status, slug, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_that_has_arrived_in_one_piece_is_read() {
        let body = "--b\r\nContent-Disposition: form-data; name=page\r\n\r\nimage\r\n--b--\r\n";
        let parts = parts(Lingering::new(body.into()), "b".into());
        let (image, rest) = next_image(parts).await.unwrap().unwrap();
        assert_eq!(image, "image");
        assert!(next_image(rest).await.unwrap().is_none());
    }
}
