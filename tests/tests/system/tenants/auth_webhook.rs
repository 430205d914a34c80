//! The backbone's authorization webhook.

use axum::{Router, http::StatusCode, routing::post};
use longspan_tests::eventually;
use serde_json::json;
use tokio::net::TcpListener;

use super::{Api, School, Socket};
use crate::kit::backbone::Backbone;

#[tokio::test(flavor = "multi_thread")]
async fn edges_call_the_webhook_of_their_country_or_else_the_backbones() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let application = Router::new()
        .route("/deny", post(async || StatusCode::FORBIDDEN))
        .route("/allow", post(async || StatusCode::NO_CONTENT));
    tokio::spawn(axum::serve(listener, application).into_future());
    let args = ["--no-sample", "--regions", "hk,sg"];
    let backbone = Backbone::start(&args);
    let admin = Api::admin(&backbone);
    let school = School::create(&admin, "north").await;
    let token = school.student("math", "anna");
    let answer = async |backbone: &Backbone, region| {
        Socket::refusal(&backbone.region(region).http, "math", &token).await
    };

    let request = json!({"url": url});
    assert_eq!(school.api.try_post("/auth-webhooks", request).await.0, 403);
    for request in [
        json!({"url": "ftp://127.0.0.1/hush"}),
        json!({"url": url, "country": "default"}),
        json!({"url": url, "timeout_s": 0}),
    ] {
        let (status, refusal) = admin.try_post("/auth-webhooks", request).await;
        assert!(
            status == 400 && !refusal.to_string().contains("hush"),
            "{refusal}"
        );
    }
    backbone.run_line(&format!("auth-webhook set {url}/deny?secret=hush"));
    backbone.run_line(&format!("auth-webhook set {url}/allow --country SG"));
    assert_eq!(answer(&backbone, "hk").await, "webhook_denied");
    assert_eq!(answer(&backbone, "sg").await, "ok");
    let shown = backbone.run_line("auth-webhook ls") + &backbone.run_line("audit ls");
    assert!(
        shown.contains("/deny") && !shown.contains("hush"),
        "{shown}"
    );

    // `up` deletes what its edges have saved, so they are like edges that join later.
    let backbone = backbone.start_again(&args);
    eventually("the denial", async || {
        let answer = answer(&backbone, "hk").await;
        assert_ne!(answer, "ok");
        answer == "webhook_denied"
    })
    .await;
    backbone.run_line("auth-webhook rm --country SG");
    assert_eq!(answer(&backbone, "sg").await, "webhook_denied");
    backbone.run_line("auth-webhook rm");
    assert_eq!(answer(&backbone, "hk").await, "ok");
}
