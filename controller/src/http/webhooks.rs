//! Webhooks and their deliveries.

use axum::Json;
use longspan_api::{
    PageQuery, RedeliveryRequest, TenantFilter, UndeliveredEvents, Webhook, WebhookDelivery,
    WebhookPath, WebhookRequest,
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, Query},
    page::Paging,
};

/// List webhooks
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/webhooks", params(TenantFilter, PageQuery), responses((status = OK, body = Vec<Webhook>)))]
pub async fn list_webhooks(
    app: Call,
    paging: Paging,
    Query(filter): Query<TenantFilter>,
) -> Reply<Vec<Webhook>> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let webhooks = app.services()?.webhooks.list(tenant.as_ref()).await?;
    Ok(Json(paging.cut(webhooks, |webhook| webhook.id.clone())))
}

/// Create a webhook
///
/// Each event of the tenant's rooms is posted to the URL as a `RoomEvent`, signed as Standard Webhooks specifies: at
/// least once, in order per room, and with retries for a day. What still fails is kept for a redelivery. Only this response has the secret.
#[utoipa::path(post, path = "/webhooks", params(TenantFilter), request_body = WebhookRequest,
    responses((status = OK, body = Webhook)))]
pub async fn create_webhook(
    app: Call,
    Query(filter): Query<TenantFilter>,
    Body(body): Body<WebhookRequest>,
) -> Reply<Webhook> {
    app.tenant_filter(filter.tenant.as_deref())?;
    let tenant = app.tenant(body.tenant.or(filter.tenant).as_deref())?;
    let (services, author) = (app.services()?, app.author(None, None)?);
    Ok(Json(
        services
            .webhooks
            .create(&tenant, &body.url, body.livekit_key, &author)
            .await?,
    ))
}

/// Remove a webhook
#[utoipa::path(post, path = "/webhooks/{id}/remove", params(WebhookPath, TenantFilter),
    responses((status = OK, body = Webhook)))]
pub async fn remove_webhook(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
) -> Reply<Webhook> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let (services, author) = (app.services()?, app.author(None, None)?);
    Ok(Json(
        services
            .webhooks
            .remove(tenant.as_ref(), &path.id, &author)
            .await?,
    ))
}

/// Enable a webhook that was disabled by its status 410
#[utoipa::path(post, path = "/webhooks/{id}/enable", params(WebhookPath, TenantFilter),
    responses((status = OK, body = Webhook)))]
pub async fn enable_webhook(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
) -> Reply<Webhook> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let (services, author) = (app.services()?, app.author(None, None)?);
    let enabled = services
        .webhooks
        .set_disabled(tenant.as_ref(), &path.id, false, &author);
    Ok(Json(enabled.await?))
}

/// Send a webhook a test event
///
/// One attempt of up to 5 s. Its result is in `error`.
#[utoipa::path(post, path = "/webhooks/{id}/test", params(WebhookPath, TenantFilter),
    responses((status = OK, body = WebhookDelivery)))]
pub async fn test_webhook(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
) -> Reply<WebhookDelivery> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let webhooks = &app.services()?.webhooks;
    Ok(Json(webhooks.test(tenant.as_ref(), &path.id).await?))
}

/// List a webhook's recent deliveries
///
/// The current leader's last 100 requests, the oldest first. The key for `after` is `id`.
#[utoipa::path(get, path = "/webhooks/{id}/deliveries", params(WebhookPath, TenantFilter, PageQuery),
    responses((status = OK, body = Vec<WebhookDelivery>)))]
pub async fn list_webhook_deliveries(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
    paging: Paging,
) -> Reply<Vec<WebhookDelivery>> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let webhooks = &app.services()?.webhooks;
    let (recent, _) = webhooks.deliveries(tenant.as_ref(), &path.id).await?;
    Ok(Json(paging.cut(recent, |delivery| delivery.id.clone())))
}

/// Send a webhook an event again
///
/// One attempt of up to 5 s, with the event's original ID. Its result is in `error`.
#[utoipa::path(post, path = "/webhooks/{id}/redeliver", params(WebhookPath, TenantFilter),
    request_body = RedeliveryRequest, responses((status = OK, body = WebhookDelivery)))]
pub async fn redeliver_event(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
    Body(body): Body<RedeliveryRequest>,
) -> Reply<WebhookDelivery> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let services = app.services()?;
    let webhooks = &services.webhooks;
    let (recent, tenant) = webhooks.deliveries(tenant.as_ref(), &path.id).await?;
    let mut events = recent.into_iter().map(|delivery| delivery.event);
    let event = match (events.find(|event| event.id == body.event), &body.room) {
        (None, Some(room)) => {
            let room = app.room(room, Some(tenant.as_str()))?;
            services.logs.event(&room, &body.event).await?
        }
        (found, _) => found,
    };
    let event = event.ok_or_else(|| {
        Failure::not_found(
            "event not found; unless it is among the recent deliveries, name the room that has it",
        )
    })?;
    Ok(Json(webhooks.send_once(&tenant, &path.id, &event).await?))
}

/// List the rooms whose events a webhook has not accepted within a day
///
/// They are kept for 30 days. The key for `after` is `room`.
#[utoipa::path(get, path = "/webhooks/{id}/undelivered", params(WebhookPath, TenantFilter, PageQuery),
    responses((status = OK, body = Vec<UndeliveredEvents>)))]
pub async fn list_undelivered_events(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
    paging: Paging,
) -> Reply<Vec<UndeliveredEvents>> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let webhooks = &app.services()?.webhooks;
    let rooms = webhooks.undelivered(tenant.as_ref(), &path.id).await?;
    Ok(Json(paging.cut(rooms, |events| events.room.clone())))
}

/// Send a webhook all its undelivered events again
///
/// They are sent in the background, in order per room, with one attempt each. Those that fail stay undelivered.
#[utoipa::path(post, path = "/webhooks/{id}/undelivered/redeliver", params(WebhookPath, TenantFilter),
    responses((status = OK, body = Vec<UndeliveredEvents>)))]
pub async fn redeliver_undelivered_events(
    app: Call,
    path: Path<WebhookPath>,
    Query(filter): Query<TenantFilter>,
) -> Reply<Vec<UndeliveredEvents>> {
    let tenant = app.tenant_filter(filter.tenant.as_deref())?;
    let (services, author) = (app.services()?, app.author(None, None)?);
    let requested = (services.webhooks).redeliver_all(tenant.as_ref(), &path.id, &author);
    Ok(Json(requested.await?))
}
