//! `/classroom/ROOM`: the classroom page, the same for every room; and hls.js, which it loads when it needs it.

use axum::{
    extract::{Path, rejection::PathRejection},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use longspan_proto::ids::Room;

use super::ApiError;
use crate::gzip::SharedText;

/// As `web/build.mjs` tells it to the page. Another version has another path, so browsers may keep it.
pub(super) const HLS_JS_PATH: &str = "/scripts/hls-1.7.5.js";

static HLS_JS: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/hls-1.7.5.js"
    ))),
    content_type: "text/javascript; charset=utf-8",
    caching: "public, max-age=31536000, immutable",
};

static PAGE: File = File {
    content: SharedText::new(Bytes::from_static(include_bytes!(
        "../../../web/dist/index.html"
    ))),
    content_type: "text/html; charset=utf-8",
    caching: "no-cache",
};

pub(super) async fn classroom(
    path: Result<Path<String>, PathRejection>,
    request: HeaderMap,
) -> Result<Response, ApiError> {
    let Path(room) = path?;
    Room::new(&room)?;
    Ok(PAGE.answer(&request))
}

pub(super) async fn hls_js(request: HeaderMap) -> Response {
    HLS_JS.answer(&request)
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
