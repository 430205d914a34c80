//! Rooms' slides. They are added at an edge, because no media passes a controller.

use axum::Json;
use longspan_api::{Deck, DeckPath, DecksQuery, MoveRecordingRequest, PageQuery, RecordingRequest};

use super::{
    Reply,
    auth::Call,
    input::{Body, Path, Query, parsed},
    page::Paging,
};

/// List decks of slides
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/decks", params(DecksQuery, PageQuery), responses((status = OK, body = Vec<Deck>)))]
pub async fn list_decks(
    app: Call,
    paging: Paging,
    Query(query): Query<DecksQuery>,
) -> Reply<Vec<Deck>> {
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|room| app.room(&room, tenant)).transpose()?;
    let (tenant, services) = (app.tenant_filter(tenant)?, app.services()?);
    let edge = query.only_on.as_deref().map(parsed).transpose()?;
    let mut decks = services
        .decks
        .list(tenant.as_ref(), room.as_ref(), edge.as_ref())
        .await?;
    if let Some(store) = query.store {
        decks.retain(|deck| deck.store.as_deref().unwrap_or_default() == store);
    }
    Ok(Json(paging.cut(decks, |deck| deck.id.clone())))
}

/// Get a deck of slides
#[utoipa::path(get, path = "/decks/{id}", params(DeckPath), responses((status = OK, body = Deck)))]
pub async fn get_deck(app: Call, path: Path<DeckPath>) -> Reply<Deck> {
    let decks = &app.services()?.decks;
    Ok(Json(decks.get(&path.id, app.own_tenant()).await?))
}

/// Move a deck of slides to another store
///
/// It can be shown throughout. `is_moving` is true until its old copy is deleted.
#[utoipa::path(post, path = "/decks/{id}/move", params(DeckPath),
    request_body = MoveRecordingRequest, responses((status = OK, body = Deck)))]
pub async fn move_deck(
    app: Call,
    path: Path<DeckPath>,
    Body(body): Body<MoveRecordingRequest>,
) -> Reply<Deck> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let decks = &app.services()?.decks;
    Ok(Json(decks.move_to(&path.id, &body.store, &author).await?))
}

/// Delete a deck of slides
///
/// Recordings keep the pages that they show.
#[utoipa::path(post, path = "/decks/{id}/remove", params(DeckPath),
    request_body = Option<RecordingRequest>, responses((status = OK, body = Deck)))]
pub async fn remove_deck(
    app: Call,
    path: Path<DeckPath>,
    Body(body): Body<RecordingRequest>,
) -> Reply<Deck> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let services = app.services()?;
    Ok(Json(
        services
            .decks
            .delete(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}
