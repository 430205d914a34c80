//! The database for history.

use axum::Json;
use longspan_api::{Database, DatabaseRemoval, DatabaseRequest};

use super::{Reply, auth::Call, input::Body};

/// Get the state of the database for history
#[utoipa::path(get, path = "/database", responses((status = OK, body = Database)))]
pub async fn get_database(app: Call) -> Reply<Database> {
    Ok(Json(app.services()?.database.status().await?))
}

/// Set the database for history
///
/// The leader connects and creates the tables. History moves there once all controllers support it.
#[utoipa::path(post, path = "/database", request_body = DatabaseRequest, responses((status = OK, body = Database)))]
pub async fn set_database(app: Call, Body(body): Body<DatabaseRequest>) -> Reply<Database> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(app.services()?.database.set(&body, &author).await?))
}

/// Move history back to the store
///
/// The state is `returning` until that is done. Audit records stay in the database.
#[utoipa::path(post, path = "/database/remove", request_body = Option<DatabaseRemoval>,
    responses((status = OK, body = Database)))]
pub async fn remove_database(app: Call, Body(body): Body<DatabaseRemoval>) -> Reply<Database> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(
        app.services()?.database.remove(body.force, &author).await?,
    ))
}
