//! Two controllers with different key files over one store, and the stored form of the platform's resources.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_api::ApiRole;
use longspan_core::state::query;
use longspan_platform::Services;
use longspan_proto::ids::{RoomName, Tenant};
use longspan_store::{Author, BULK, Store, Txn, Write, embedded::Embedded};
use longspan_tests::{eventually, within};
use serde_json::{Value, json};

use super::{
    Running,
    enrolment::DAY,
    faulty_store::{Fault, FaultyStore},
};
use crate::EnrolmentConfig;

pub(super) const SECRET: &str = "the-admin-token-of-all-controllers";

async fn store(dir: &Path) -> Arc<dyn Store> {
    Arc::new(Embedded::open(&dir.join("store")).await.unwrap())
}

/// A store with the platform's fixture, and with further ones.
async fn store_of_version_1(dir: &Path, more: &[&str]) -> Arc<dyn Store> {
    let (store, mut txn) = (store(dir).await, Txn::default());
    for fixture in [include_str!("platform-v1.json")].iter().chain(more) {
        let fixture: BTreeMap<String, Value> = serde_json::from_str(fixture).unwrap();
        let entries = fixture.into_iter();
        (txn.writes).extend(entries.map(|(key, value)| Write::put(key, value.to_string())));
    }
    store.commit(txn).await.unwrap();
    store
}

/// Returns when it knows who leads.
async fn start(id: &str, store: &Arc<dyn Store>, user_keys: Option<PathBuf>) -> Running {
    let running = Running::on(Some(store.clone()), |config| {
        (config.id, config.encryption_key) = (id.parse().unwrap(), Some(SECRET.into()));
        config.limits.election_ttl = DAY;
        config.enrolment = Some(EnrolmentConfig {
            ca_key: None,
            lifetime: DAY,
            user_keys,
            renew_own: false,
        });
    });
    running.await
}

fn author() -> Author {
    Author {
        owner: "test".into(),
        reason: String::new(),
    }
}

async fn file_for_edges(services: &Services) -> BTreeMap<String, String> {
    toml::from_str(&services.keys.file_for_joining().await.unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn edges_get_the_union_of_all_key_files_until_a_key_is_bound_or_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let file = |name: &str, keys: [(&str, &str); 2]| {
        let lines = keys.map(|(id, secret)| format!("{id} = \"{}\"\r\n", secret.repeat(32)));
        fs::write(dir.path().join(name), format!("\u{feff}{}", lines.concat())).unwrap();
        Some(dir.path().join(name))
    };
    let running = start("a", &store, file("a", [("north", "n"), ("both", "1")])).await;
    let leader = running.handle.services().unwrap();
    let _follower = start("b", &store, file("b", [("south", "s"), ("both", "2")])).await;
    let has_both = async {
        while !file_for_edges(&leader).await.contains_key("south") {
            tokio::task::yield_now().await;
        }
    };
    within("both", has_both).await;
    let ids = async || {
        file_for_edges(&leader)
            .await
            .into_keys()
            .collect::<Vec<_>>()
    };
    assert_eq!(ids().await, ["both", "north", "south"]);
    let keys = leader.keys.list(None).await.unwrap();
    assert!(
        keys[0].warnings[0].contains("different secrets"),
        "{keys:?}"
    );
    assert_eq!(
        (keys[2].files.clone(), keys[2].warnings.len()),
        (vec!["b".to_owned()], 0)
    );

    let default = Tenant::default_tenant();
    leader
        .keys
        .bind("south", Some(&default), &author())
        .await
        .unwrap();
    leader.keys.revoke("north", None, &author()).await.unwrap();
    assert_eq!(ids().await, ["both"]);
    assert!(
        leader
            .keys
            .bind("north", Some(&default), &author())
            .await
            .is_err()
    );
    // An edge of release 0.9.0 would keep its keys if the file were empty.
    leader.keys.revoke("both", None, &author()).await.unwrap();
    assert_eq!(ids().await, ["_unused"]);
    let stored = store.read("/", None).await.unwrap().entries;
    assert!(stored.iter().all(|it| !it.value.contains(&"s".repeat(32))));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_waits_until_the_keys_of_a_backbone_with_tenants_are_bound() {
    let dir = tempfile::tempdir().unwrap();
    let store = store_of_version_1(dir.path(), &[]).await;
    let running = start("other", &store, None).await;
    let waits = |version: &Value| version["unbound_keys"] == json!(["unbound"]);
    running.until("/api/v1/version", waits).await;
    let release = async || running.post("/api/v1/version/release", json!({})).await.1;
    assert_eq!(release().await["version"], "0.9");

    let bind = async |id: &str, body| {
        let path = format!("/api/v1/keys/{id}/bind");
        running.post(&path, body).await.0
    };
    let all = json!({"all_tenants": true});
    assert_eq!(bind("unbound", json!({})).await, 400);
    assert_eq!(bind("bound", all.clone()).await, 409);
    assert_eq!(bind("revoked", all.clone()).await, 404);
    assert_eq!(bind("mistyped", all.clone()).await, 404);
    assert_eq!(bind("unbound", all).await, 200);
    let services = running.handle.services().unwrap();
    let file = file_for_edges(&services).await;
    assert!(file.contains_key("unbound"), "for edges of release 0.9.0");
    assert_eq!(release().await["version"], "0.10");

    let tenant = async || running.get("/api/v1/keys").await[4]["tenant"].clone();
    assert_eq!(tenant().await, Value::Null);
    assert_eq!(bind("unbound", json!({"tenant": "north"})).await, 200);
    assert_eq!(tenant().await, "north");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_scope_of_version_1_opens() {
    let dir = tempfile::tempdir().unwrap();
    let store = store_of_version_1(dir.path(), &[include_str!("key-scope-v1.json")]).await;
    let running = start("other", &store, None).await;
    let has_risen = async || {
        let (_, version) = running.post("/api/v1/version/release", json!({})).await;
        version["version"] == "0.10"
    };
    eventually("the version rises", has_risen).await;
    let key = &running.get("/api/v1/keys").await[4];
    assert_eq!(
        (&key["id"], &key["tenant"]),
        (&json!("unbound"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_tenants_key_stays_revoked_if_a_key_file_has_its_id() {
    let dir = tempfile::tempdir().unwrap();
    let (store, file) = (store(dir.path()).await, dir.path().join("keys"));
    let running = start("a", &store, Some(file.clone())).await;
    running
        .post("/api/v1/tenants", json!({"tenant": "north"}))
        .await;
    let (_, key) = running
        .post("/api/v1/keys", json!({"tenant": "north"}))
        .await;
    let mut changes = store.watch(
        "/longspan/v1/platform/keys/ids/",
        store.read("/", None).await.unwrap().revision + 1,
    );
    fs::write(&file, format!("{} = {}", key["id"], key["secret"])).unwrap();
    within("a change", changes.next()).await.unwrap();
    running
        .post("/api/v1/tenants/north/remove", json!({"force": true}))
        .await;
    assert_eq!(running.get("/api/v1/keys").await[0]["kind"], "revoked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_outlasts_the_lease_of_a_leader_that_is_elected_again() {
    let is_step = |txn: &Txn| txn.writes.iter().any(|it| it.key().contains("/north"));
    let store = FaultyStore::new(&[], is_step).await;
    let running = Running::on(Some(store.clone()), |_| {}).await;
    *store.plan.lock() = Some((Fault::LeaseExpired, 0));
    let (status, reply) = running
        .post("/api/v1/tenants", json!({"tenant": "north"}))
        .await;
    assert_eq!(status, 200, "{reply}");
    assert!(store.at_fault.borrow().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_tenant_has_none_of_the_room_policies_of_an_earlier_one() {
    let running = Running::embedded().await;
    let post = async |path: &str, body| {
        let (status, reply) = running.post(&format!("/api/v1{path}"), body).await;
        assert_eq!(status, 200, "{path}: {reply}");
    };
    let policy = json!({"messages": 10, "mode": "lecture", "reason": "exams"});
    post("/tenants", json!({"tenant": "north"})).await;
    post("/rooms/math/policy", policy.clone()).await;
    for room in 0..=BULK {
        let path = format!("/rooms/class-{room}/policy?tenant=north");
        post(&path, policy.clone()).await;
    }
    post("/tenants/north/remove", json!({})).await;
    post("/tenants", json!({"tenant": "north"})).await;
    let policies = running.get("/api/v1/policies").await;
    assert_eq!(policies.as_array().unwrap().len(), 1, "{policies}");
    assert_eq!(policies[0]["tenant"], "default");
    let audit = running.get("/api/v1/audit").await.to_string();
    assert_eq!(audit.matches(r#""room policy""#).count(), 2, "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_name_is_not_free_while_its_residency_confines_a_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let key = "/longspan/v1/tenants/north/rooms/math/policy";
    let orphaned = json!({
        "v": 1, "word": "0.1", "reason": "", "owner": "ann", "since_ms": 1, "is_orphaned": true,
        "ways": {"class": 1, "mode": "lecture", "residency": ["CN"], "scope": "all"},
    });
    let txn = Txn {
        compares: Vec::new(),
        writes: vec![Write::put(key.into(), orphaned.to_string())],
    };
    store.commit(txn).await.unwrap();
    let running = start("a", &store, None).await;
    let create = async |name: &str| {
        running
            .post("/api/v1/tenants", json!({"tenant": name}))
            .await
    };
    let (status, refusal) = create("north").await;
    assert_eq!(status, 409, "{refusal}");
    assert!(refusal.to_string().contains("room math"), "{refusal}");
    assert_eq!(create("south").await.0, 200);
    let reset = json!({"reset": true, "reason": "the contract has ended"});
    running
        .post("/api/v1/rooms/math/policy?tenant=north", reset)
        .await;
    assert_eq!(create("north").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_of_version_1_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = store_of_version_1(dir.path(), &[]).await;
    let running = start("other", &store, None).await;
    let services = running.handle.services().unwrap();

    let tenant = &services.tenants.list().await.unwrap()[1];
    assert_eq!(
        (&*tenant.tenant, tenant.quotas.viewers),
        ("north", Some(300))
    );
    assert_eq!(tenant.policy.as_ref().unwrap().retention.messages, Some(50));
    let keys = services.keys.list(None).await.unwrap();
    let kinds: Vec<_> = keys
        .iter()
        .map(|it| (&*it.id, it.kind.as_str(), it.tenant.as_deref()))
        .collect();
    let north = Some("north");
    assert_eq!(
        kinds,
        [
            ("bound", "secret", north),
            ("public", "public_key", north),
            ("revoked", "revoked", None),
            ("set", "jwks", north),
            ("unbound", "secret", None)
        ]
    );
    assert_eq!(file_for_edges(&services).await["unbound"], "u".repeat(32));
    let leased = &services.metering.spending().await.unwrap().nets[0];
    assert_eq!(
        [leased.price, leased.committed_mbps, leased.budget],
        [0.96, 50.0, 4000.0].map(Some)
    );

    assert_eq!(
        services.api_tokens.list().await.unwrap()[0].role,
        ApiRole::App
    );
    let room = RoomName {
        tenant: "north".parse().unwrap(),
        room: "math".parse().unwrap(),
    };
    let control = running
        .handle
        .inspect(move |state| query::room_control(state, &room))
        .await
        .unwrap();
    let cdns = running
        .handle
        .inspect(|state| query::cdns(state, None))
        .await
        .unwrap();
    let cdns: Vec<_> = cdns.iter().map(|it| (it.url.is_some(), it.above)).collect();
    assert_eq!(cdns, [(true, 100), (false, 0)]);
    assert_eq!(
        (control.max_participants, &*control.metadata),
        (30, "algebra")
    );
    assert_eq!(
        (
            &*control.restrictions[0].identity,
            &*control.stopped[0].stream
        ),
        ("anna", "screen")
    );
}

#[tokio::test]
async fn a_token_beyond_its_rate_limit_is_refused_and_others_are_not() {
    let controller = Running::embedded().await;
    let create = async |name: &str| {
        let body = json!({"name": name, "role": "viewer", "rate_limit": 2});
        controller.post("/api/v1/api-tokens", body).await.1["token"].clone()
    };
    let (greedy, other) = (create("greedy").await, create("other").await);
    let tokens = &controller.handle.services().unwrap().api_tokens;
    let later = Instant::now() + DAY;
    let admitted = |now| (0..99).filter(|_| tokens.admit("greedy", 2, now)).count();
    assert_eq!(admitted(later), 20);
    assert_eq!(admitted(later + Duration::from_secs(1)), 2);
    for (token, expected) in [(greedy, 429), (other, 200)] {
        let (status, body) = controller.get_as("/api/v1/tenants", token.as_str()).await;
        assert_eq!(status, expected, "{body}");
    }
}

#[tokio::test]
async fn the_first_lectures_can_be_created_together() {
    let controller = Running::embedded().await;
    let lecture = |n| json!({"room": format!("r{n}"), "policy": {"mode": "lecture"}});
    let requests = (0..16).map(|n| controller.post("/api/v1/rooms", lecture(n)));
    for (status, body) in futures_util::future::join_all(requests).await {
        assert_eq!(status, 200, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_generations_of_past_streams_are_deleted_below_a_floor() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let prefix = "/longspan/v1/generations/";
    let issued = |room: &str, counter: usize, hls_base: u64| {
        let value = json!({"v": 1, "generation": format!("0.{counter}"), "hls_base": hls_base});
        Write::put(format!("{prefix}default/{room}/teacher"), value.to_string())
    };
    let mut writes = Vec::from_iter((1..=BULK + 1).map(|n| issued(&format!("past-{n}"), n, 1)));
    writes.push(issued("recent", 99, longspan_clock::unix_seconds()));
    writes.push(issued("open", 98, 1));
    let open = "/longspan/v1/tenants/default/rooms/open";
    writes.push(Write::put(
        open.into(),
        r#"{"v": 1, "created_ms": 1}"#.into(),
    ));
    let compares = Vec::new();
    store.commit(Txn { compares, writes }).await.unwrap();
    let _running = start("a", &store, None).await;
    let left = async || store.read(prefix, None).await.unwrap().entries;
    eventually("they are deleted", async || left().await.len() <= 2).await;
    let left = Vec::from_iter(
        left()
            .await
            .iter()
            .map(|entry| entry.key[prefix.len()..].to_owned()),
    );
    assert_eq!(left, ["default/open/teacher", "default/recent/teacher"]);
    let floor = store.get("/longspan/v1/platform/generation-floor").await;
    assert_eq!(
        &*floor.unwrap().unwrap().value,
        r#"{"v":1,"generation":"0.50"}"#
    );
}
