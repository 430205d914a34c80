//! The authorization webhooks that edges call.

use std::time::Duration;

use axum::Json;
use longspan_api::{Applied, AuthWebhook, AuthWebhookRequest, PageQuery, RemoveAuthWebhookRequest};

use super::{
    Reply,
    auth::Call,
    input::{Body, seconds},
    page::Paging,
    rooms::country,
};

/// A user waits for the response. These are also the bounds and the default of `auth.webhook_timeout_s`.
const MIN_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_TIMEOUT_S: f64 = 2.0;

/// List the authorization webhooks
///
/// The key for `after` is `country`.
#[utoipa::path(get, path = "/auth-webhooks", params(PageQuery), responses((status = OK, body = Vec<AuthWebhook>)))]
pub async fn list_auth_webhooks(app: Call, paging: Paging) -> Reply<Vec<AuthWebhook>> {
    let all = app.services()?.keys.auth_webhooks.list().await?;
    Ok(Json(paging.cut(all, |webhook| {
        webhook.country.clone().unwrap_or_default()
    })))
}

/// Set the authorization webhook of the backbone or of a country
///
/// Edges call it for each new session, also those that join later. An edge's own `auth.webhook` takes precedence, and
/// a tenant's edge does not get the URL.
#[utoipa::path(post, path = "/auth-webhooks", request_body = AuthWebhookRequest, responses((status = OK, body = Applied)))]
pub async fn set_auth_webhook(app: Call, Body(body): Body<AuthWebhookRequest>) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let code = body.country.as_deref();
    code.map(country).transpose()?;
    let timeout_s = body.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S);
    let timeout = seconds("timeout_s", timeout_s, MIN_TIMEOUT, MAX_TIMEOUT)?;
    let keys = &app.services()?.keys;
    let set = (keys.auth_webhooks).set(code, &body.url, timeout, body.allow_unanswered, &author);
    set.await?;
    Ok(Json(keys.distribute().await?))
}

/// Remove the authorization webhook of the backbone or of a country
///
/// A country's edges then call the backbone's.
#[utoipa::path(post, path = "/auth-webhooks/remove", request_body = RemoveAuthWebhookRequest,
    responses((status = OK, body = Applied)))]
pub async fn remove_auth_webhook(
    app: Call,
    Body(body): Body<RemoveAuthWebhookRequest>,
) -> Reply<Applied> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let code = body.country.as_deref();
    code.map(country).transpose()?;
    let keys = &app.services()?.keys;
    keys.auth_webhooks.remove(code, &author).await?;
    Ok(Json(keys.distribute().await?))
}
