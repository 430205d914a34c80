//! An application that is asked whether somebody may publish, play or join.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
    routing::post,
};
use longspan_edge::webhook;
use longspan_proto::control::{AuthWebhook, Keyring, to_node::Message};
use longspan_tests::TIMEOUT;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::{
    backbone::Backbone,
    client::{get, publish, token},
    rtmp::Client,
};

/// Its questions.
type Asked = Arc<Mutex<Vec<Value>>>;

/// Answers by identity.
async fn answer(State(asked): State<Asked>, Json(question): Json<Value>) -> Response {
    asked.lock().unwrap().push(question.clone());
    let refusal = Json(json!({ "message": "your fee is not paid" }));
    match question["identity"].as_str().unwrap() {
        "ben" => (StatusCode::FORBIDDEN, refusal).into_response(),
        "broken" => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        "moved" => Redirect::permanent("https://app.example.org/longspan").into_response(),
        "slow" => std::future::pending().await,
        _ => StatusCode::NO_CONTENT.into_response(),
    }
}

pub struct Application {
    asked: Asked,
    url: String,
    _server: AbortOnDropHandle<std::io::Result<()>>,
}

impl Application {
    pub async fn start() -> Application {
        let asked = Asked::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/longspan", listener.local_addr().unwrap());
        let router = Router::new().route("/longspan", post(answer));
        let server = axum::serve(listener, router.with_state(asked.clone()));
        Application {
            asked,
            url,
            _server: AbortOnDropHandle::new(tokio::spawn(server.into_future())),
        }
    }

    pub fn config(&self) -> webhook::Config {
        webhook::Config {
            url: self.url.parse().unwrap(),
            timeout: TIMEOUT,
            allow_unanswered: false,
        }
    }

    /// The message that makes it the backbone's webhook.
    pub fn keyring(&self) -> Message {
        Message::Keyring(Keyring {
            auth_webhook: Some(AuthWebhook {
                url: self.url.clone(),
                timeout_ms: TIMEOUT.as_millis() as u32,
                allow_unanswered: false,
            }),
            ..Keyring::default()
        })
    }

    pub fn asked(&self) -> Vec<Value> {
        self.asked.lock().unwrap().clone()
    }
}

/// The status and the error's slug of a request for the room's state.
async fn visit(edge: &Backbone, identity: &str) -> (u16, Value) {
    let token = token(identity, json!({}));
    let answer = get(edge, &format!("/rooms/math?token={token}")).await;
    (answer.status, answer.json()["error"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backbones_webhook_is_called_unless_the_edge_has_its_own() {
    let (shared, own) = (Application::start().await, Application::start().await);
    let edge = Backbone::on(super::backbone::node_config(), |_| {}).await;
    edge.controller.send(shared.keyring());
    assert_eq!(visit(&edge, "ben").await, (403, json!("webhook_denied")));
    for _ in 0..2 {
        assert_eq!(visit(&edge, "anna").await, (200, Value::Null));
    }
    edge.change_webhook(own.config());
    assert_eq!(visit(&edge, "carl").await, (200, Value::Null));
    assert_eq!((shared.asked().len(), own.asked().len()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_application_allows_and_denies() {
    let application = Application::start().await;
    let edge = Backbone::asking(application.config()).await;
    assert_eq!(visit(&edge, "anna").await, (200, Value::Null));
    // For whoever comes back the answer is known.
    assert_eq!(visit(&edge, "anna").await, (200, Value::Null));
    let joins = json!({
        "action": "join", "tenant": "default", "room": "math", "stream": null,
        "identity": "anna", "protocol": "http", "address": "127.0.0.1",
    });
    assert_eq!(application.asked(), [joins]);

    let key = |identity: &str| format!("math/teacher?token={}", token(identity, json!({})));
    let (code, why) = Client::publish(&edge, "live", &key("ben"))
        .await
        .status()
        .await;
    assert_eq!(code, "NetStream.Publish.Denied");
    assert!(why.ends_with("your fee is not paid"), "{why}");
    let refused = get(
        &edge,
        &format!("/live/math/teacher.flv?token={}", token("ben", json!({}))),
    )
    .await;
    assert_eq!(
        (refused.status, &refused.json()["error"]),
        (403, &json!("webhook_denied"))
    );
    let questions = application.asked();
    let about =
        |at: usize| ["action", "stream", "protocol"].map(|name| questions[at][name].clone());
    assert_eq!(about(1), ["publish", "teacher", "rtmp"]);
    assert_eq!(about(2), ["play", "teacher", "flv"]);
    // Without a valid token nobody asks.
    assert_eq!(get(&edge, "/rooms/math").await.status, 401);
    assert_eq!(application.asked().len(), 3);
    let _publisher = publish(&edge.rtmp(&key("ms-li")));
    super::client::get_once_there(
        &edge,
        &format!(
            "/hls/math/teacher/index.m3u8?token={}",
            token("anna", json!({}))
        ),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_without_an_answer_denies_or_allows_as_configured() {
    let application = Application::start().await;
    let mut config = application.config();
    let edge = Backbone::asking(config.clone()).await;
    let unanswered = (503, json!("webhook_unanswered"));
    assert_eq!(visit(&edge, "broken").await, unanswered);
    config.timeout = Duration::from_millis(50);
    edge.change_webhook(config.clone());
    assert_eq!(visit(&edge, "slow").await, unanswered);
    config.allow_unanswered = true;
    edge.change_webhook(config);
    assert_eq!(visit(&edge, "slow").await, (200, Value::Null));
    assert_eq!(visit(&edge, "broken").await, (200, Value::Null));
    // A redirect is an error in the configuration, which must not admit everybody.
    assert_eq!(visit(&edge, "moved").await, (403, json!("webhook_denied")));
    drop(application);
    assert_eq!(visit(&edge, "anna").await, (200, Value::Null));
}
