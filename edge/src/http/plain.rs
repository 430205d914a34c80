//! The routes of the plain listener at an edge that has TLS.

use std::sync::Arc;

use axum::{
    Router,
    http::StatusCode,
    middleware::{from_fn, map_response_with_state},
    routing::get,
};

use super::{cors, error::ApiError, health};
use crate::{listener::TLS_REQUIRED, shared::Shared};

/// For connections that need TLS. A redirect would keep links working that send their tokens unencrypted, so there is none.
pub(crate) fn health_only(shared: Arc<Shared>) -> Router {
    let message = format!(
        "this edge serves users only over TLS; use {}, or set its http.allow_plain",
        shared.http_url
    );
    Router::new()
        .route("/health", get(health::check))
        .route("/go/ping", get(health::ping))
        .fallback(async move || ApiError::new(StatusCode::FORBIDDEN, TLS_REQUIRED, message))
        .with_state(shared.clone())
        .layer(from_fn(cors::allow_any_origin))
        .layer(map_response_with_state(shared, health::close_when_leaving))
}
