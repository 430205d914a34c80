//! Ephemeral edges leave the list, and later free their names.

use std::time::Duration;

use longspan_proto::ids::NodeId;
use serde_json::json;

use super::enrolment::World;
use longspan_platform::enrolment::forget_gone;
use longspan_store::{ELECTION, Leader, ROOT, Txn, Write, embedded::Embedded, encode};

const LIFETIME: Duration = Duration::from_secs(1_000);

struct Members(Leader);

impl Members {
    async fn put(&self, key: &str, value: serde_json::Value) -> u64 {
        let writes = vec![Write::put(format!("{ROOT}{key}"), encode(&value))];
        let compares = Vec::new();
        self.0
            .store()
            .commit(Txn { compares, writes })
            .await
            .unwrap()
    }

    /// A member in its stored format, which later releases must read.
    async fn join(&self, id: &str, is_ephemeral: bool) {
        let mut member = json!({
            "role": "edge", "key": "00", "joined_ms": 1_000,
            "place": {"region": "sg", "country": "SG", "city": "", "lat": 1.0, "lon": 103.0},
        });
        if is_ephemeral {
            member["ephemeral"] = json!({"remove_after_s": 60});
        }
        self.put(&format!("members/{id}"), member).await;
    }

    async fn list(&self, id: &str, down_ms: Option<u64>) {
        let known = json!({
            "id": id, "role": "edge", "boot": "0000000000000001", "region": "sg", "zone": "sg", "country": "SG",
            "city": "", "lat": 1.0, "lon": 103.0, "quic": [], "http": "", "rtmp": "", "admin": "", "version": "",
            "attached": [], "down_ms": down_ms,
        });
        self.put(&format!("known/{id}"), known).await;
    }

    /// The edges that leave the list at this time, and the records that are left.
    async fn sweep(&self, now_ms: u64) -> (String, String) {
        let removed = forget_gone(&self.0, LIFETIME, now_ms, &Default::default())
            .await
            .unwrap();
        let removed: Vec<&str> = removed.iter().map(NodeId::as_str).collect();
        let mut entries = self.0.store().read(ROOT, None).await.unwrap().entries;
        entries.retain(|entry| &*entry.key != ELECTION);
        let keys: Vec<&str> = entries.iter().map(|it| &it.key[ROOT.len()..]).collect();
        (removed.join(" "), keys.join(" "))
    }
}

#[tokio::test]
async fn a_name_is_reserved_until_its_last_certificate_has_expired() {
    let dir = tempfile::tempdir().unwrap();
    let store = Embedded::open(&dir.path().join("store")).await.unwrap();
    let store = Members(Leader::new(std::sync::Arc::new(store), |_| {}));
    store.0.elected(store.put("election", json!({})).await, 0);
    let left = |removed: &str, keys: &str| (removed.to_owned(), keys.to_owned());
    store.join("a", true).await;
    store.list("a", Some(10_000)).await;
    store.put("overrides/nodes/a", json!({})).await;
    let all = "known/a members/a overrides/nodes/a";
    assert_eq!(store.sweep(69_999).await, left("", all));
    assert_eq!(store.sweep(70_000).await, left("a", "members/a"));

    // It was only cut off.
    store.list("a", None).await;
    assert_eq!(store.sweep(5_000_000).await, left("", "known/a members/a"));
    store.list("a", Some(5_000_000)).await;
    assert_eq!(store.sweep(6_000_000).await, left("a", "members/a"));
    assert_eq!(store.sweep(6_999_999).await, left("", "members/a"));
    assert_eq!(store.sweep(7_000_000).await, left("", ""));

    store.join("never-started", true).await;
    store.join("permanent", false).await;
    store.list("permanent", Some(0)).await;
    let permanent = "known/permanent members/permanent";
    assert_eq!(store.sweep(7_000_000).await, left("", permanent));
}

#[tokio::test]
async fn only_edges_can_be_ephemeral() {
    let world = World::new().await;
    for (body, status) in [
        (
            json!({"role": "edge", "region": "sg", "ephemeral": true}),
            200,
        ),
        (
            json!({"role": "relay", "region": "sg", "ephemeral": true}),
            400,
        ),
        (
            json!({"role": "edge", "region": "sg", "remove_after_s": 60}),
            400,
        ),
        (
            json!({"role": "edge", "region": "sg", "ephemeral": true, "remove_after_s": -1}),
            400,
        ),
    ] {
        let answer = world.controller.post("/api/v1/join-tokens", body).await;
        assert_eq!(answer.0, status, "{}", answer.1);
    }
    let tokens = world.controller.get("/api/v1/join-tokens").await;
    assert_eq!(tokens[0]["remove_after_s"], 600);
}
