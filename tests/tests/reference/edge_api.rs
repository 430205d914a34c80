//! docs/reference/edge-api.md, from the document that an edge serves.

use super::{check, http};

#[test]
fn the_edge_api_reference_is_up_to_date() {
    let document = serde_json::to_value(longspan_edge::openapi()).expect("JSON");
    check(
        "docs/reference/edge-api.md",
        &http::render(&document, "/openapi.json"),
    );
}
