//! Two controllers with different key files over one store, and the stored form of the platform's records.

use std::{collections::BTreeMap, fs, path::Path};

use longspan_api::ApiRole;
use longspan_proto::ids::{RoomName, Tenant};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::{Limits, driver::{Candidate, Driver}};
use longspan_store::{Txn, embedded::Embedded};

const SECRET: &str = "the-admin-token-of-all-controllers";

async fn store(dir: &Path) -> Arc<dyn Store> {
    Arc::new(Embedded::open(&dir.join("store")).await.unwrap())
}

/// Returns when it knows who leads.
async fn start(
    id: &str,
    store: &Arc<dyn Store>,
    key_file: Option<PathBuf>,
) -> (Platform, DropGuard) {
    let id: NodeId = id.parse().unwrap();
    let candidate = Candidate {
        id: id.clone(),
        url: format!("http://{id}"),
        http: None,
        machine: None,
    };
    let (driver, mut handle) = Driver::new(candidate, Limits::default(), store.clone());
    let stop = CancellationToken::new();
    tokio::spawn(driver.run(false, stop.clone()));
    let is_known = |it: &Leadership| !matches!(it, Leadership::Unknown(_));
    handle.leadership.wait_for(is_known).await.unwrap();
    let platform = Platform {
        vault: Vault::new(id.clone(), [SECRET.as_bytes()]),
        outbound: Outbound::new(Default::default()),
        keys: Default::default(),
        month: Default::default(),
        jobs: Default::default(),
        recordings: Default::default(),
        restreams: Default::default(),
        webhook_errors: Default::default(),
        id,
        handle,
        key_file,
    };
    (platform, stop.drop_guard())
}

fn author() -> Author {
    Author {
        owner: "test".into(),
        reason: String::new(),
    }
}

async fn file_for_edges(platform: &Platform) -> BTreeMap<String, String> {
    toml::from_str(&platform.key_file_for_joining().await.unwrap()).unwrap()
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
    let (leader, _a) = start("a", &store, file("a", [("north", "n"), ("both", "1")])).await;
    let (follower, _b) = start("b", &store, file("b", [("south", "s"), ("both", "2")])).await;
    file_for_edges(&follower).await;
    let ids = async || {
        file_for_edges(&leader)
            .await
            .into_keys()
            .collect::<Vec<_>>()
    };
    assert_eq!(ids().await, ["both", "north", "south"]);
    let keys = leader.signing_keys(None).await.unwrap();
    assert!(
        keys[0].warnings[1].contains("different secrets"),
        "{keys:?}"
    );
    assert_eq!(
        (keys[2].files.clone(), keys[2].warnings.len()),
        (vec!["b".to_owned()], 1)
    );

    let default = Tenant::default_tenant();
    leader
        .bind_key("south", &default, false, &author())
        .await
        .unwrap();
    leader.revoke_key("north", None, &author()).await.unwrap();
    assert_eq!(ids().await, ["both"]);
    assert!(
        leader
            .bind_key("north", &default, false, &author())
            .await
            .is_err()
    );
    // An older edge would keep its keys if the file were empty.
    leader.revoke_key("both", None, &author()).await.unwrap();
    assert_eq!(ids().await, ["_unused"]);
    let stored = store.read("/", None).await.unwrap().entries;
    assert!(stored.iter().all(|it| !it.value.contains(&"s".repeat(32))));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_version_1_open() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let fixture: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(include_str!("fixture-v1.json")).unwrap();
    let writes = fixture
        .iter()
        .map(|(key, it)| records::put(key, it.to_string()))
        .collect();
    store
        .commit(Txn {
            compares: Vec::new(),
            writes,
        })
        .await
        .unwrap();
    let (platform, _running) = start("other", &store, None).await;

    let tenant = &platform.tenants().await.unwrap()[1];
    assert_eq!(
        (&*tenant.tenant, tenant.quotas.viewers),
        ("north", Some(300))
    );
    assert_eq!(tenant.policy.as_ref().unwrap().retention.messages, Some(50));
    let keys = platform.signing_keys(None).await.unwrap();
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
    assert_eq!(file_for_edges(&platform).await["unbound"], "u".repeat(32));
    let leased = &platform.spending().await.unwrap().nets[0];
    assert_eq!(
        [leased.price, leased.committed_mbps, leased.budget],
        [0.96, 50.0, 4000.0].map(Some)
    );
    platform.publish_keys().await.unwrap();
    assert_eq!(platform.api_tokens().await.unwrap()[0].role, ApiRole::App);
    let room = RoomName {
        tenant: "north".parse().unwrap(),
        room: "math".parse().unwrap(),
    };
    let control = platform
        .inspect(move |state| state.room_control(&room))
        .await
        .unwrap();
    let cdns = platform.inspect(|state| state.cdns(None)).await.unwrap();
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
