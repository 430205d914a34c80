//! docs/reference/operator-api.md, from the document that a controller serves.

use crate::{
    kit::backbone::Backbone,
    reference::{check, http},
};

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_api_reference_is_up_to_date() {
    let backbone = Backbone::start(&["--regions", "hk", "--no-sample"]);
    let document = backbone.api("/api/v1/openapi.json").await;
    let page = http::render(&document, "/api/v1/openapi.json");
    check("docs/reference/operator-api.md", &page);
}
