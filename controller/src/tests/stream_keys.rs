//! Stream keys: made, listed and revoked by operators, checked for edges.

use longspan_proto::control::{Role, StreamKeyReply, StreamKeyRequest};
use longspan_tests::within;
use serde_json::json;
use tonic::{Code, Status};

use super::{
    Running,
    node::{self, client},
};

const KEYS: &str = "/api/v1/stream-keys";

async fn check(controller: &Running, key: &str) -> Result<StreamKeyReply, Status> {
    let mut nodes = client(&controller.grpc).await;
    let request = StreamKeyRequest {
        edge: "hk-edge-1".into(),
        key: key.into(),
    };
    let checked = within("a reply", nodes.check_stream_key(request)).await;
    checked.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn a_key_opens_one_stream_until_it_is_revoked() {
    let controller = Running::embedded().await;
    let body =
        json!({"room": "math", "stream": "teacher", "identity": "ms-li", "tenant": "school-3"});
    let (status, made) = controller.post(KEYS, body).await;
    assert_eq!(status, 200, "{made}");
    let (id, key) = (made["id"].as_str().unwrap(), made["key"].as_str().unwrap());
    let opens = check(&controller, key).await.unwrap();
    assert_eq!(
        (opens.tenant.as_str(), opens.room.as_str()),
        ("school-3", "math")
    );
    assert_eq!(
        (opens.stream.as_str(), opens.identity.as_str()),
        ("teacher", "ms-li")
    );
    assert_eq!(opens.ends_ms, 0);

    // The id alone, which everybody sees in lists, opens nothing.
    let guessed = format!("lsk-{id}-0000-0000-0000-0000");
    let refused = check(&controller, &guessed).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(
        refused.message().contains("invalid stream key"),
        "{refused}"
    );
    let malformed = check(&controller, "lsk-").await.unwrap_err();
    assert_eq!(malformed.code(), Code::InvalidArgument);

    let listed = controller.get(KEYS).await;
    assert_eq!(
        (&listed[0]["id"], &listed[0]["state"]),
        (&json!(id), &json!("open"))
    );
    assert!(!listed.to_string().contains(&key[11..]), "{listed}");
    let revoke = format!("{KEYS}/{id}/revoke");
    assert_eq!(controller.post(&revoke, json!({})).await.0, 200);
    assert_eq!(controller.post(&revoke, json!({})).await.0, 404);
    let revoked = check(&controller, key).await.unwrap_err();
    assert_eq!(revoked.code(), Code::PermissionDenied);
    let audit = controller
        .until("/api/v1/audit", |audit| {
            audit.to_string().contains("stream_key_revoked")
        })
        .await;
    assert!(audit.to_string().contains("stream_key_made"), "{audit}");
}

#[tokio::test]
async fn what_could_open_nothing_is_refused() {
    let controller = Running::embedded().await;
    let base = json!({"room": "math", "stream": "teacher", "identity": "ms-li"});
    for (field, value, why) in [
        ("room", json!("ma th"), "room"),
        ("stream", json!("@own"), "reserved"),
        ("identity", json!(""), "identity"),
        ("ttl_s", json!(0), "ttl_s"),
        ("colour", json!("red"), "colour"),
    ] {
        let mut body = base.clone();
        body[field] = value;
        let (status, refused) = controller.post(KEYS, body).await;
        assert_eq!(status, 400, "{refused}");
        assert!(
            refused["message"].as_str().unwrap().contains(why),
            "{refused}"
        );
    }
    assert_eq!(controller.get(KEYS).await, json!([]));
    assert_eq!(
        controller
            .post(&format!("{KEYS}/x/revoke"), json!({}))
            .await
            .0,
        400
    );
}

#[tokio::test]
async fn a_change_is_sent_to_relays_before_they_are_asked_to_confirm_it() {
    let controller = Running::embedded().await;
    let info = node::info("hk-relay-1", Role::Relay, 1);
    let mut relay = node::Node::join(&controller.grpc, info, 0).await.unwrap();
    relay
        .until(|relay| !relay.snapshot.is_empty())
        .await
        .unwrap();

    // The relay does not answer in time, which delays the request but does not fail it.
    let body = json!({"room": "math", "stream": "teacher", "identity": "ms-li"});
    let (status, created) = controller.post(KEYS, body).await;
    assert_eq!(status, 200, "{created}");
    relay
        .until(|relay| relay.is_asked_to_confirm)
        .await
        .unwrap();
    assert!(
        relay
            .snapshot
            .contains(&format!("stream-keys/{}", created["id"].as_str().unwrap()))
    );
}
