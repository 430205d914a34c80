//! Cross-origin requests.

use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

use super::webrtc;

/// Allows pages of any origin: access is decided by tokens, not by origins. Answers preflight
/// requests itself.
pub(super) async fn allow_any_origin(request: Request, next: Next) -> Response {
    let preflight = request.method() == Method::OPTIONS;
    let accept_post = webrtc::accept_post(request.uri().path()).filter(|_| preflight);
    let mut response = if preflight {
        StatusCode::NO_CONTENT.into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    let any = HeaderValue::from_static("*");
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, any);
    let readable = "Location, ETag, Link, Retry-After, Accept-Patch, Age, WWW-Authenticate";
    let readable = HeaderValue::from_static(readable);
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, readable);
    if let Some(types) = accept_post {
        headers.insert(HeaderName::from_static("accept-post"), types);
    }
    if preflight {
        let allowed = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                "GET, HEAD, OPTIONS, POST, PUT, PATCH, DELETE",
            ),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                "Authorization, Range, Content-Type, If-Match",
            ),
            (header::ACCESS_CONTROL_MAX_AGE, "86400"),
        ];
        for (name, value) in allowed {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
    response
}
