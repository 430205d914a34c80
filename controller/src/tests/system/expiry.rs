//! The expiry of residencies. A leader's first sweep comes a minute after its start.

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_ms;
use longspan_store::{BULK, ROOT, Store, Txn, Write, embedded::Embedded};
use longspan_tests::eventually_within;
use serde_json::{Value, json};

use crate::tests::Running;

const SWEEP_DEADLINE: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
async fn the_residency_of_a_past_class_stays_while_its_room_has_recordings_or_slides() {
    let (mut entries, now_ms) = (Vec::new(), unix_ms());
    let mut put = |key: String, value: Value| {
        entries.push(Write::put(format!("{ROOT}{key}"), value.to_string()))
    };
    let policy =
        json!({"v": 1, "word": "0.1", "messages": 5, "reason": "", "owner": "", "since_ms": 1});
    // A backbone with fewer policies deletes none.
    for n in 0..4_100 {
        put(
            format!("tenants/default/rooms/other-{n}/policy"),
            policy.clone(),
        );
    }
    let mut expired = policy;
    expired["ways"] =
        json!({"class": 1, "mode": "interactive", "residency": ["CN"], "scope": "all"});
    (expired["is_with_room"], expired["expiry"]) = (true.into(), json!({"gone_ms": 1}));
    let rooms = ["recorded", "slides", "unused"];
    for room in rooms {
        put(
            format!("tenants/default/rooms/{room}/policy"),
            expired.clone(),
        );
    }
    put(
        "decks/deck-1".into(),
        json!({"v": 2, "id": "deck-1", "tenant": "default", "room": "slides", "title": "", "pages": 1,
        "bytes": 1, "directory": "d", "country": "CN", "created_ms": now_ms, "used_ms": 0, "deleted_ms": 0}),
    );
    put(
        "recordings/all/rec-00000000001abcdef".into(),
        json!({"v": 1, "id": "rec-00000000001abcdef", "tenant": "default",
        "room": "recorded", "started_ms": 1, "ended_ms": 2, "started_by": "policy", "store": "s", "country": "CN"}),
    );
    let data = tempfile::tempdir().unwrap();
    let store: Arc<dyn Store> = Arc::new(Embedded::open(&data.path().join("store")).await.unwrap());
    for writes in entries.chunks(BULK) {
        let (compares, writes) = (Vec::new(), writes.to_vec());
        store.commit(Txn { compares, writes }).await.unwrap();
    }
    let controller = Running::on(Some(store.clone()), |_| ()).await;
    let path = |room| format!("/api/v1/rooms/{room}/policy");
    let unused = format!("{ROOT}tenants/default/rooms/unused/policy");
    let has_expired = async || store.get(&unused).await.unwrap().is_none();
    eventually_within(SWEEP_DEADLINE, "the first sweep", has_expired).await;
    for room in &rooms[..2] {
        let policy = controller.get(&path(room)).await;
        assert_eq!(
            policy["wished"]["ways"]["residency"],
            json!(["CN"]),
            "{room}"
        );
    }
}
