//! The stored form of history, which is also that of the values in the database.

use std::{collections::BTreeMap, sync::Arc};

use longspan_clock::unix_ms;
use longspan_store::{
    ROOT, Resource, Store, Txn, Write,
    archive::{Part, Setting},
    decode,
    embedded::Embedded,
    encode,
};
use longspan_tests::eventually;
use serde_json::{Value, json};

use super::Running;

const CLASS: &str = "/api/v1/classes/cls-1a2bf62ebe40bbe29f20301";

async fn start(dir: &std::path::Path) -> Running {
    start_with(dir, Vec::new()).await
}

async fn start_with(dir: &std::path::Path, more: Vec<Write>) -> Running {
    let store: Arc<dyn Store> = Arc::new(Embedded::open(&dir.join("store")).await.unwrap());
    let stored: BTreeMap<String, Value> =
        serde_json::from_str(include_str!("history-v1.json")).unwrap();
    let writes = stored
        .iter()
        .map(|(key, value)| Write::put(format!("{ROOT}{key}"), value.to_string()));
    let (compares, writes) = (Vec::new(), writes.chain(more).collect());
    store.commit(Txn { compares, writes }).await.unwrap();
    Running::on(Some(store), |_| {}).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_version_1_opens() {
    let dir = tempfile::tempdir().unwrap();
    let controller = start(dir.path()).await;
    let details = controller.get(CLASS).await;
    let class = &details["class"];
    assert_eq!(
        json!([
            class["participant_minutes"],
            class["expires_ms"],
            details["usage"]["cost"],
            details["recordings"][0]["bytes"]
        ]),
        json!([1.5, null, 0.25, 900])
    );
    let anna = json!({"identity": "anna", "name": "安娜", "first_joined_ms": 1_798_507_260_900_u64,
                      "last_left_ms": 1_798_507_320_900_u64, "joins": 1, "duration_s": 60.0});
    assert_eq!(
        controller.get(&format!("{CLASS}/attendance")).await["participants"],
        json!([anna])
    );
    assert_eq!(
        controller.get("/api/v1/audit?tenant=north").await[0]["action"],
        "key.revoked"
    );
    assert_eq!(controller.get("/api/v1/database").await["state"], "none");
    let setting = r#"{"v":1,"sealed_url":"AAAA","address":"postgres://longspan@db:5432/longspan","ca":null,
        "countries":["CN"],"backbone":"0123","is_returning":false,"changed_ms":1798507260000}"#;
    assert_eq!(decode::<Setting>(setting).unwrap().countries, ["CN"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crowded_backbone_deletes_the_recording_policies_of_rooms_that_are_over() {
    let dir = tempfile::tempdir().unwrap();
    let controller = start(dir.path()).await;
    assert_eq!(
        controller
            .post("/api/v1/rooms", json!({"room": "music"}))
            .await
            .0,
        200
    );
    let rooms = async || {
        let policies = controller.get("/api/v1/recording-policies").await;
        json!(Vec::from_iter(
            policies
                .as_array()
                .unwrap()
                .iter()
                .map(|policy| &policy["room"])
        ))
    };
    let recordings = &controller.handle.services().unwrap().recordings;
    for (crowded, left) in [
        (4, json!([null, "art", "math", "music"])),
        (3, json!([null, "art", "music"])),
        (0, json!([null, "music"])),
    ] {
        recordings
            .retire_policies(crowded, unix_ms())
            .await
            .unwrap();
        assert_eq!(rooms().await, left);
        // The tenant's retention would delete it.
        assert_eq!(
            controller.get(CLASS).await["recordings"][0]["expires_ms"],
            Value::Null
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_repeated_when_a_restore_has_brought_the_identity_back() {
    let [dir, restored_dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let controller = start(dir.path()).await;
    let erase = json!({"identity": "anna"});
    let (status, reply) = controller.post("/api/v1/participants/erase", erase).await;
    assert_eq!(status, 200, "{reply}");
    let read = async |controller: &Running, prefix: &str| {
        let prefix = format!("{ROOT}{prefix}");
        let read = controller.handle.store.read(&prefix, None).await;
        read.unwrap().entries
    };
    let mut kept = read(&controller, "platform/tombstones/").await;
    kept.extend(read(&controller, "platform/vault").await);
    let kept = kept
        .iter()
        .map(|entry| Write::put(entry.key.to_string(), entry.value.to_string()));

    // The history of the fixture has the identity again, and the mark is that of a restored database.
    let mark = json!({"v": 1, "written_ms": 1, "lost": [1, 2]}).to_string();
    let mark = Write::put(format!("{ROOT}platform/database-mark"), mark);
    let restored = start_with(restored_dir.path(), kept.chain([mark]).collect()).await;
    eventually("the identity is erased again", async || {
        let lists = read(&restored, "class-history/attendance/").await;
        !lists[0].value.contains("anna")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_given_up_only_by_an_accepted_removal_and_with_an_audit_record() {
    let dir = tempfile::tempdir().unwrap();
    let key = Part::key(&"controller-9".parse().unwrap());
    let part = Write::put(key.clone(), encode(&Part::default()));
    let controller = start_with(dir.path(), vec![part]).await;
    for (reason, is_accepted) in [("", false), ("its disk is lost", true)] {
        let body = json!({"reason": reason, "force": true});
        let (status, reply) = controller
            .post("/api/v1/nodes/controller-9/remove", body)
            .await;
        assert_eq!(status == 200, is_accepted, "{reply}");
        let part = controller.handle.store.get(&key).await.unwrap();
        assert_eq!(part.is_none(), is_accepted);
        let audit = controller.get("/api/v1/audit").await.to_string();
        assert_eq!(audit.contains("controller-9"), is_accepted, "{audit}");
    }
}
