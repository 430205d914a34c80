//! The backbone's version in the store and in the operator API.

use std::sync::Arc;

use longspan_core::state::version::KEY;
use longspan_proto::control::{EnrolRequest, enrolment_client::EnrolmentClient};
use longspan_store::{ROOT, Store, Txn, Write};
use longspan_tests::eventually;
use serde_json::{Value, json};
use tonic::Code;

use super::{Running, StoreConfig, enrolment::World, faulty_store::FaultyStore};

const VERSION: &str = "/api/v1/version";

async fn store_with(key: String, value: Value) -> Arc<FaultyStore> {
    let store = FaultyStore::new(&[], |_| false).await;
    let txn = Txn {
        compares: Vec::new(),
        writes: vec![Write::put(key, value.to_string())],
    };
    store.commit(txn).await.unwrap();
    store
}

/// A store that the previous release has led.
async fn older_store() -> Arc<FaultyStore> {
    let floor = json!({"v": 1, "generation": "0.7"});
    store_with(format!("{ROOT}platform/generation-floor"), floor).await
}

async fn has_key(store: &FaultyStore, suffix: &str) -> bool {
    let entries = store.contents().await;
    entries.iter().any(|entry| entry.key.ends_with(suffix))
}

#[tokio::test(flavor = "multi_thread")]
async fn migrations_wait_for_the_release_of_a_hold() {
    let store = older_store().await;
    let controller = Running::on(Some(store.clone()), |_| ()).await;
    let waiting = json!({"version": "0.9", "target": "0.10", "hold": null, "behind": []});
    assert_eq!(controller.get(VERSION).await, waiting);
    assert!(!has_key(&store, "platform/version").await);

    let hold = async |body| controller.post("/api/v1/version/hold", body).await;
    assert_eq!(hold(json!({})).await.0, 400, "it needs a reason");
    let (_, held) = hold(json!({"reason": "a trial", "owner": "ann"})).await;
    assert_eq!(held["hold"]["owner"], "ann", "{held}");
    assert_eq!(hold(json!({"reason": "another"})).await, (200, held));
    assert!(!has_key(&store, "platform/tenant-defaults").await);

    let (_, released) = controller.post("/api/v1/version/release", json!({})).await;
    let risen = json!({"version": "0.10", "target": "0.10", "hold": null, "behind": []});
    assert_eq!(released, risen);
    let is_migrated = |tenant: &Value| tenant["livekit_refresh"] == true;
    let tenant = controller.until("/api/v1/tenants/default", is_migrated);
    assert_ne!(tenant.await["livekit_chat"], true);
    let audit = controller.get("/api/v1/audit").await.to_string();
    for action in ["held", "released", "raised"] {
        let action = format!("\"action\":\"{action}\"");
        assert_eq!(audit.matches(&action).count(), 1, "{action}: {audit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_role_monitor_waits_for_the_version() {
    let controller = Running::on(Some(older_store().await), |_| ()).await;
    let body = json!({"name": "prometheus", "role": "monitor"});
    let (status, refusal) = controller.post("/api/v1/api-tokens", body).await;
    assert_eq!(status, 409, "{refusal}");
    assert!(refusal.to_string().contains("version 0.10"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_of_the_previous_release_cannot_join_a_new_backbone() {
    let world = World::new().await;
    let mut client = EnrolmentClient::new(world.channel(None).await);
    let refusal = client.enrol(EnrolRequest::default()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert!(refusal.message().contains("needs 0.10"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_below_the_backbone_does_not_lead() {
    let store = store_with(KEY.to_string(), json!({"v": 1, "version": "7.0"})).await;
    let unused = StoreConfig::Embedded { path: "".into() };
    let config = Running::config("controller-1", unused);
    let controller = Running::begin_on(Some(store.clone()), config).await;
    eventually("it gives the reason", async || {
        let why = controller.ready.check().expect_err("it is never ready");
        let is_named = why.contains("the backbone needs 7.0 or newer; upgrade controller-1");
        is_named.then_some(()).ok_or(why)
    })
    .await;
    assert!(!has_key(&store, "/election").await);
}

mod system {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_version_rises_by_itself() {
        let controller = Running::on(Some(older_store().await), |_| ()).await;
        let has_risen = |backbone: &Value| backbone["version"] == "0.10";
        controller.until(VERSION, has_risen).await;
    }
}
