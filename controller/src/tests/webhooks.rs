//! The stored form of webhooks' URLs.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Router, extract::RawQuery, http::StatusCode, routing::post};
use longspan_store::{Store, Txn, Write, embedded::Embedded};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{Running, enrolment::DAY, platform::SECRET};

const KEY: &str = "/longspan/v1/platform/tenants/default/webhooks";
const LIST: &str = "/api/v1/webhooks";

async fn put(store: &dyn Store, key: &str, value: &Value) {
    let txn = Txn {
        compares: Vec::new(),
        writes: vec![Write::put(key.into(), value.to_string())],
    };
    store.commit(txn).await.unwrap();
}

async fn stored(store: &dyn Store) -> Value {
    serde_json::from_str(&store.get(KEY).await.unwrap().unwrap().value).unwrap()
}

async fn start(store: &Arc<dyn Store>, encryption_key: &str) -> Running {
    let running = Running::on(Some(store.clone()), |config| {
        config.encryption_key = Some(encryption_key.into());
        config.limits.election_ttl = DAY;
        config.shared.outbound_allow = Some(vec!["127.0.0.1".into()]);
    });
    running.await
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_are_encrypted_also_those_that_were_stored_as_plain_text() {
    let dir = tempfile::tempdir().unwrap();
    let store: Arc<dyn Store> = Arc::new(Embedded::open(&dir.path().join("store")).await.unwrap());
    let running = start(&store, SECRET).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hush?key=hush", listener.local_addr().unwrap());
    let receive = async |RawQuery(query): RawQuery| match query.as_deref() {
        Some("key=hush") => StatusCode::NO_CONTENT,
        _ => StatusCode::FORBIDDEN,
    };
    tokio::spawn(axum::serve(listener, Router::new().route("/hush", post(receive))).into_future());
    let test = async |webhook: &Value| {
        let path = format!("{LIST}/{}/test", webhook["id"].as_str().unwrap());
        running.post(&path, json!({})).await.1
    };
    let (_, first) = running.post(LIST, json!({"url": url})).await;
    let mut plain = stored(&*store).await;
    assert_eq!(plain["v"], 3);
    assert_eq!(running.get(LIST).await[0]["url"], url);
    assert_eq!(test(&first).await["status"], 204);

    let (_, failing) = running
        .post(LIST, json!({"url": "http://127.0.0.1:1/hush?key=hush"}))
        .await;
    let mut texts = vec![test(&failing).await["error"].as_str().unwrap().to_owned()];
    for invalid in [
        "ftp://127.0.0.1/hush",
        "http://a:hush@127.0.0.1/",
        "http://127.0.0.1/hush hush",
    ] {
        let (status, refusal) = running.post(LIST, json!({"url": invalid})).await;
        assert_eq!(status, 400, "{refusal}");
        texts.push(refusal.to_string());
    }
    let entries = store.read("/", None).await.unwrap().entries;
    texts.extend(entries.iter().map(|entry| entry.value.to_string()));
    for text in texts {
        assert!(
            !text.contains("/hush") && !text.contains(":hush") && !text.contains("=hush"),
            "{text}"
        );
    }

    running.stop().await;
    plain["v"] = 1.into();
    let webhook = plain["webhooks"][0].as_object_mut().unwrap();
    webhook.remove("sealed_url").unwrap();
    webhook.insert("url".into(), url.clone().into());
    put(&*store, KEY, &plain).await;
    let running = start(&store, SECRET).await;
    let is_audited = |audit: &Value| audit.to_string().contains("\"encrypted\"");
    running.until("/api/v1/audit", is_audited).await;
    assert!(!stored(&*store).await.to_string().contains("/hush"));
    assert_eq!(running.get(LIST).await[0]["url"], url);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_of_version_2_opens_and_without_its_key_can_be_removed() {
    check_fixture(include_str!("webhooks-v2.json"), Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_of_version_3_keeps_its_livekit_key() {
    check_fixture(include_str!("webhooks-v3.json"), json!("school-1")).await;
}

async fn check_fixture(text: &str, livekit_key: Value) {
    let fixture: BTreeMap<String, Value> = serde_json::from_str(text).unwrap();
    for (encryption_key, url) in [
        (SECRET, "https://school.example/hooks/hush?key=hush"),
        ("another-key-than-that-of-the-fixture", ""),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let store: Arc<dyn Store> =
            Arc::new(Embedded::open(&dir.path().join("store")).await.unwrap());
        for (key, value) in &fixture {
            put(&*store, key, value).await;
        }
        let running = start(&store, encryption_key).await;
        let listed = &running.get(LIST).await[0];
        assert_eq!(listed["url"], url);
        assert_eq!(listed["livekit_key"], livekit_key);
        assert_eq!(listed["error"].is_string(), url.is_empty(), "{listed}");
        let (status, _) = running
            .post(&format!("{LIST}/wh-1/remove"), json!({}))
            .await;
        assert_eq!((status, running.get(LIST).await), (200, json!([])));
    }
}
