//! Sends users of an edge that goes away or is full to another one.

use std::sync::Arc;

use axum::{
    extract::{FromRequestParts, Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::Next,
    response::Response,
};
use longspan_access::redirect::is_redirect_credential;

use super::{
    caller::Caller,
    error::{ApiError, Elsewhere, Full},
    target::{REDIRECTED, Target, url},
};
use crate::shared::Shared;

/// Turns a refusal into a redirect, which players follow by themselves. An edge that goes away does not redirect a
/// request with the token in a header: its client gets all alternatives, and chooses.
pub(super) async fn to_other_edge(
    State(shared): State<Option<Arc<Shared>>>,
    target: Result<Target, ApiError>,
    request: Request,
    next: Next,
) -> Response {
    let (Some(shared), Ok(target)) = (shared, target) else {
        return next.run(request).await;
    };
    let (mut parts, body) = request.into_parts();
    let Ok(caller) = Caller::from_request_parts(&mut parts, &shared).await;
    let mut response = next.run(Request::from_parts(parts, body)).await;
    let is_full = response.extensions().get::<Full>().is_some();
    let elsewhere = response.extensions().get().cloned();
    let location = match elsewhere.filter(|_| !caller.has_authorization()) {
        // The credential of a redirect is valid only here.
        Some(_) if caller.token().is_some_and(is_redirect_credential) => {
            steered(&target, &caller, None).await
        }
        Some(Elsewhere(edge)) => Some(url(&edge, &target.path, caller.query())),
        None if is_full && !caller.pairs().any(|pair| pair == REDIRECTED) => {
            steered(&target, &caller, Some(REDIRECTED)).await
        }
        None => None,
    };
    if let Some(location) = location.and_then(|it| HeaderValue::try_from(it).ok()) {
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response.headers_mut().remove(header::RETRY_AFTER);
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// The target's URL at the best other edge, if one has room.
async fn steered(target: &Target, caller: &Caller, parameter: Option<&str>) -> Option<String> {
    let choice = caller.steer(target.action.clone()).await.ok()?;
    Some(target.at(choice.send(true, target.is_hls)?, caller, parameter))
}
