//! Sessions end when the key of their token is revoked.

use futures_util::{FutureExt, future::join_all};
use http_body_util::BodyExt;
use longspan_edge::Limits;
use longspan_proto::control::{Keyring, UserKey, to_node::Message, user_key::Material};
use longspan_tests::{http::Request, within};
use serde_json::json;

use super::{
    backbone::{Backbone, auth_config},
    client::{SECRET, claims, get_once_there, get_until, publish, sign, token},
    rtmp::Client,
};

fn signed_by(key: &str) -> String {
    let mut claims = claims("anna");
    claims["iss"] = json!(key);
    sign(&claims)
}

/// Returns when the edge uses these keys. The last one must be new.
async fn send_keys(edge: &Backbone, ids: &[&str]) {
    let key = |id: &&str| UserKey {
        id: (*id).into(),
        tenant: "default".into(),
        material: Some(Material::Secret(SECRET.into())),
        ..UserKey::default()
    };
    edge.controller.send(Message::Keyring(Keyring {
        keys: ids.iter().map(key).collect(),
        ..Keyring::default()
    }));
    let newest = signed_by(ids.last().unwrap());
    get_once_there(edge, &format!("/rooms/math?token={newest}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_and_publishers_leave_when_their_key_is_revoked() {
    let edge = Backbone::with(false, Limits::default()).await;
    send_keys(&edge, &["leaked"]).await;
    let (teacher, thief) = (token("ms-li", json!({})), signed_by("leaked"));
    let _teacher = publish(&edge.rtmp(&format!("math/teacher?token={teacher}")));
    let playlist = |token| format!("/hls/math/teacher/index.m3u8?token={token}");
    get_once_there(&edge, &playlist(&thief)).await;
    let paths = [
        "/live/math/teacher.flv",
        "/live/math/teacher.mp4",
        "/rooms/math/events",
    ];
    let open = async |path| {
        let response = Request::new("GET", &edge.http(path))
            .bearer(Some(&thief))
            .open();
        let response = response.await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body()
    };
    let bodies = join_all(
        join_all(paths.map(open))
            .await
            .into_iter()
            .map(BodyExt::collect),
    );
    let mut publisher = Client::publish(&edge, "live", &format!("math/anna?token={thief}")).await;
    assert_eq!(publisher.status().await.0, "NetStream.Publish.Start");

    send_keys(&edge, &["next"]).await;
    let (_, why) = publisher.status().await;
    assert!(why.contains("its key was revoked"), "{why}");
    within("the responses end", bodies).await;
    get_until(&edge, &playlist(&thief), |it| it.status == 401).await;
    get_once_there(&edge, &playlist(&teacher)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_only_when_its_own_key_is_gone() {
    let edge = Backbone::with(false, Limits::default()).await;
    let permit = edge.admit(&signed_by("school"), None).await.unwrap();
    let mut ended = permit.ended().boxed();
    send_keys(&edge, &["first"]).await;
    send_keys(&edge, &["second"]).await;
    assert_eq!((&mut ended).now_or_never(), None);

    let mut auth = auth_config(false);
    auth.jwt_keys
        .insert("school".to_owned(), SECRET.to_uppercase());
    edge.edge.change_auth(&auth, None).unwrap();
    assert_eq!(within("it ends", ended).await.slug(), "token_invalid");
}
