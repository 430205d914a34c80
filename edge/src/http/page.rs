//! `/classroom/ROOM` and `/check/ROOM`: the pages, the same for every room; and the scripts that the classroom loads.

use axum::{
    extract::{Path, RawQuery, rejection::PathRejection},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use longspan_http::gzip::SharedText;
use longspan_proto::ids::Room;

use super::error::{ApiError, Errors};

static CLASSROOM_JS: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/classroom.js"
    ))),
    content_type: "text/javascript; charset=utf-8",
    caching: "public, max-age=31536000, immutable",
};

/// The query with which the page requests that script.
const CLASSROOM_QUERY: &str = concat!("v=", include_str!("../../../web/dist/classroom.version"));

static HLS_JS: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/hls-1.7.5.js"
    ))),
    content_type: "text/javascript; charset=utf-8",
    caching: "public, max-age=31536000, immutable",
};

static P2P_JS: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/p2p.js"
    ))),
    content_type: "text/javascript; charset=utf-8",
    caching: "no-cache",
};

static PDF_JS: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/pdf.js"
    ))),
    content_type: "text/javascript; charset=utf-8",
    caching: "no-cache",
};

static PAGE: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/index.html"
    ))),
    content_type: "text/html; charset=utf-8",
    caching: "no-cache",
};

static CHECK: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/check.html"
    ))),
    content_type: "text/html; charset=utf-8",
    caching: "no-cache",
};

/// Get the classroom page
#[utoipa::path(get, path = "/classroom/{room}", operation_id = "get_classroom", tag = "pages", security(()),
    params(("room" = String, Path, description = "Room name")),
    responses((status = OK, description = "The page", body = String, content_type = "text/html"), Errors))]
pub(super) async fn classroom(
    path: Result<Path<String>, PathRejection>,
    request: HeaderMap,
) -> Result<Response, ApiError> {
    let Path(room) = path?;
    Room::new(&room)?;
    Ok(PAGE.answer(&request))
}

/// Get the page for the check before class
#[utoipa::path(get, path = "/check/{room}", operation_id = "get_check", tag = "pages", security(()),
    params(("room" = String, Path, description = "Room name")),
    responses((status = OK, description = "The page", body = String, content_type = "text/html"), Errors))]
pub(super) async fn check(
    path: Result<Path<String>, PathRejection>,
    request: HeaderMap,
) -> Result<Response, ApiError> {
    let Path(room) = path?;
    Room::new(&room)?;
    Ok(CHECK.answer(&request))
}

/// Get the classroom page's main script
#[utoipa::path(get, path = "/scripts/classroom.js", operation_id = "get_classroom_js", tag = "pages", security(()),
    params(("v" = String, Query, description = "The script's version, as this edge's page names it")),
    responses((status = OK, description = "The script", body = String, content_type = "text/javascript"), Errors))]
pub(super) async fn classroom_js(
    RawQuery(query): RawQuery,
    request: HeaderMap,
) -> Result<Response, ApiError> {
    if query.as_deref() != Some(CLASSROOM_QUERY) {
        let message = "this edge has another version of the classroom; reload the page";
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "not_found",
            message.to_owned(),
        ));
    }
    Ok(CLASSROOM_JS.answer(&request))
}

/// Get hls.js, which the classroom page loads
// The path is the one in `web/build.mjs`. It names the version, so browsers may cache the file.
#[utoipa::path(get, path = "/scripts/hls-1.7.5.js", operation_id = "get_hls_js", tag = "pages", security(()),
    responses((status = OK, description = "The script", body = String, content_type = "text/javascript")))]
pub(super) async fn hls_js(request: HeaderMap) -> Response {
    HLS_JS.answer(&request)
}

/// Get the script for P2P delivery, which the classroom page loads
#[utoipa::path(get, path = "/scripts/p2p.js", operation_id = "get_p2p_js", tag = "pages", security(()),
    responses((status = OK, description = "The script", body = String, content_type = "text/javascript")))]
pub(super) async fn p2p_js(request: HeaderMap) -> Response {
    P2P_JS.answer(&request)
}

/// Get the script that renders PDF files, which the classroom page loads
#[utoipa::path(get, path = "/scripts/pdf.js", operation_id = "get_pdf_js", tag = "pages", security(()),
    responses((status = OK, description = "The script", body = String, content_type = "text/javascript")))]
pub(super) async fn pdf_js(request: HeaderMap) -> Response {
    // Its first request compresses it, which takes long enough to delay others.
    let answer = tokio::task::spawn_blocking(move || PDF_JS.answer(&request)).await;
    answer.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

struct File {
    content: SharedText,
    content_type: &'static str,
    caching: &'static str,
}

impl File {
    fn answer(&'static self, request: &HeaderMap) -> Response {
        let headers = [
            (header::CONTENT_TYPE, self.content_type),
            (header::CACHE_CONTROL, self.caching),
        ];
        (headers, self.content.answer(request)).into_response()
    }
}
