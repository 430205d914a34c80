//! A change and its audit record both exist or neither does, wherever the leader dies or is deposed.
//!
//! Each change of [`script`] runs once for every fault at every one of its commits, on a copy of the store. The script
//! must cover every kind of resource that the services have, and every `POST` route.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::control::{Role, nodes_client::NodesClient};
use longspan_store::{Compare, Entry, ROOT, Txn};
use longspan_tests::{TIMEOUT, eventually, within};
use rcgen::KeyPair;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::transport::Identity;

use super::{
    enrolment::{DAY, World},
    faulty_store::{Fault, FaultyStore},
    node::{self, Node},
};

/// Kinds that only the controller itself changes, without an audit record.
const UNAUDITED_KINDS: &[&str] = &[
    "history file",
    "vault",
    "key file",
    "usage",
    "event history",
    "problem",
    "prepared room",
    "generation floor",
    "class",
    "attendance",
    "class report",
    "usage of a day",
    "recording directory",
    "retention clock",
    "tombstone",
];

/// Routes that the script leaves out, and why.
const OTHER_ROUTES: [(&str, &str); 18] = [
    (
        "/store/accept",
        "it needs a lost store; it is one transaction, like a revocation",
    ),
    (
        "/groups/{group}/recover",
        "it needs a lost quorum; it is one transaction, like a revocation",
    ),
    ("/database", "it takes the audit records out of the store"),
    ("/database/remove", "it needs a database"),
    ("/webhooks/{id}/test", "it stores nothing"),
    ("/webhooks/{id}/redeliver", "it stores nothing"),
    (
        "/webhooks/{id}/enable",
        "it changes only a webhook that its receiver has disabled",
    ),
    ("/rooms/{room}/messages", "it writes to the room log"),
    ("/rooms/{room}/state", "it writes to the room log"),
    (
        "/rooms/{room}/participants/{identity}/permissions",
        "it is not audited",
    ),
    (
        "/recordings/{id}/verify",
        "it needs a finished recording; it is one transaction, like a removal",
    ),
    (
        "/recordings/{id}/move",
        "it needs a finished recording; it is one transaction, like a removal",
    ),
    (
        "/recordings/{id}/export",
        "it needs an edge that transcodes; it is one transaction, like a removal",
    ),
    (
        "/decks/{id}/move",
        "it needs slides, which only an edge adds; it is one transaction",
    ),
    (
        "/decks/{id}/remove",
        "it needs slides, which only an edge adds; it is one transaction",
    ),
    ("/recordings/scan", "it needs an edge with a store"),
    ("/recordings/{id}/link", "it only writes an audit record"),
    (
        "/rooms/{room}/move",
        "it needs two placement groups; `state::tests::moves` checks its transaction",
    ),
];

/// Stands for a machine that joins with the last join token.
const ENROL: &str = "enrol";

/// Paths with their bodies. `$` is the ID of what was created last.
#[rustfmt::skip]
fn script() -> Vec<(&'static str, Value)> {
    let north = |mut body: Value| {
        body["tenant"] = "north".into();
        body
    };
    let why = |mut body: Value| {
        body["reason"] = "test".into();
        body
    };
    let route = why(json!({"from": "bj-relay-1", "to": "hk-relay-1"}));
    let store = north(json!({"name": "s3", "endpoint": "http://127.0.0.1:1", "bucket": "b", "country": "HK", "access_key": "a", "secret_key": "s"}));
    let created = [
        ("/api-tokens", north(json!({"name": "backend", "role": "app"})), "/api-tokens/backend/revoke", json!({})),
        ("/keys", north(json!({})), "/keys/$/revoke", json!({})),
        ("/stream-keys", north(json!({"room": "math", "stream": "teacher", "identity": "ann"})), "/stream-keys/$/revoke", json!({})),
        ("/join-tokens", north(json!({"role": "edge", "region": "ap-east-1"})), "/join-tokens/$/revoke", json!({})),
        ("/webhooks", north(json!({"url": "http://127.0.0.1:1/"})), "/webhooks/$/remove", json!({})),
        ("/auth-webhooks", json!({"url": "http://127.0.0.1:1/"}), "/auth-webhooks/remove", json!({})),
        ("/problem-webhook", json!({"url": "http://127.0.0.1:1/"}), "/problem-webhook/remove", json!({})),
        ("/cdns", north(json!({"url": "http://127.0.0.1:1"})), "/cdns/remove", north(json!({}))),
        ("/tariffs/internet", json!({"price": 0.1}), "/tariffs/internet/remove", json!({})),
        ("/recording-stores", store, "/recording-stores/s3/remove", json!({})),
        ("/recording-policies", north(json!({"keep_s": 3600})), "/recording-policies", north(json!({"reset": true}))),
        ("/restreams", north(json!({"room": "math", "stream": "teacher", "url": "rtmp://127.0.0.1:1/live", "key": "k", "permanent": true})), "/restreams/$/remove", json!({})),
        ("/bookings", north(json!({"room": "law", "starts_ms": longspan_clock::unix_ms() + 86_400_000})), "/bookings/$/cancel", json!({})),
        ("/rooms/math/participants/bob/ban?tenant=north", json!({"ttl_s": 3600}), "/rooms/math/participants/bob/unban?tenant=north", json!({})),
    ];
    let mut script = vec![
        ("/tenants", north(json!({}))),
        ("/tenants/north", json!({"quotas": {"viewers": 9}, "policy": {"mode": "lecture", "force": true}})),
        ("/rooms", north(json!({"room": "math"}))),
        ("/keys/from-file/bind", json!({"all_tenants": true})),
        ("/keys/from-file/bind", north(json!({}))),
        ("/keys/from-file/settings", json!({"server_api": true})),
        ("/class-retention", north(json!({"keep_s": 3600}))),
    ];
    // Each is created again, for the removal of the tenant.
    for (create, body, remove, removal) in created {
        script.extend([(create, body.clone()), (remove, removal), (create, body)]);
        if create == "/webhooks" {
            script.push(("/webhooks/$/undelivered/redeliver", json!({})));
        } else if create == "/bookings" {
            script.push(("/bookings/$", json!({"title": "Contracts"})));
            script.push(("/shares", json!({"class": "$"})));
            script.push(("/shares/$/revoke", json!({})));
            script.push(("/bookings", north(json!({"room": "logic"}))));
            script.push(("/bookings/$/end", json!({})));
        }
    }
    script.extend([
        ("/rooms/math/policy?tenant=north", why(json!({"messages": 10}))),
        ("/rooms/math/participants/eve/remove?tenant=north", json!({})),
        ("/rooms/math/streams/screen/stop?tenant=north", json!({})),
        ("/rooms/math/recordings/start?tenant=north", json!({})),
        ("/rooms/math/recordings/stop?tenant=north", json!({})),
        ("/recordings/$/remove", json!({})),
        ("/rooms/math/end?tenant=north", json!({})),
        ("/participants/erase", north(json!({"identity": "eve"}))),
        ("/rooms/music/remove?tenant=north", json!({})),
        ("/rooms", north(json!({"room": "art"}))),
        ("/rooms/art/recordings/start?tenant=north", json!({})),
        ("/tenants/north/remove", json!({"force": true})),
        ("/version/hold", why(json!({}))),
        ("/version/release", json!({})),
        ("/routes/pin", route.clone()),
        ("/routes/unpin", route),
        ("/links/bj-relay-1/hk-relay-1/cordon", why(json!({}))),
        ("/links/bj-relay-1/hk-relay-1/uncordon", why(json!({}))),
        ("/links/bj-relay-1/hk-relay-1/cost", why(json!({"added_ms": 5}))),
        ("/links/bj-relay-1/hk-relay-1/price", why(json!({"price": 1}))),
        ("/nodes/hk-relay-1/cordon", why(json!({}))),
        ("/nodes/hk-relay-1/uncordon", why(json!({}))),
        ("/nodes/hk-relay-1/drain", why(json!({"force": true}))),
        ("/nodes/hk-relay-1/undrain", why(json!({}))),
        ("/join-tokens", json!({"role": "relay", "region": "ap-east-1"})),
        (ENROL, json!({})),
        ("/nodes/ap-east-1-relay-1/revoke", why(json!({}))),
        ("/nodes/ap-east-1-relay-1/unrevoke", why(json!({}))),
        ("/nodes/ap-east-1-relay-1/remove", why(json!({}))),
    ]);
    script
}

/// Whether requests change this key, and not the controller and its nodes by themselves.
fn is_requested(key: &str) -> bool {
    let own = [
        "audit/",
        "controllers/",
        "election",
        "history/",
        "known/",
        "nodes/",
        "platform/history-erasures/",
        "platform/keys/files/",
        "platform/retention-clock",
        "platform/settings",
        "platform/tombstones/",
        "platform/vault",
        "problems/",
        "recordings/directories/",
        "usage/",
    ];
    let key = &key[ROOT.len()..];
    key != "era" && !own.iter().any(|prefix| key.starts_with(prefix))
}

/// The leader also commits the progress of erasures and recordings, and the indicator of a room whose recording it has read.
/// A request that does so has a step at its audit record.
fn is_step(txn: &Txn) -> bool {
    let mut keys = txn.writes.iter().map(|write| write.key());
    let has_recording = (txn.compares.iter()).any(|read| matches!(read, Compare::Revision(key, _) | Compare::Absent(key) if key.contains("/recordings/all/")));
    keys.any(|key| {
        let is_progress = key.contains("/recordings/all/")
            || key.contains("/erasures/")
            || (has_recording && key.ends_with("/control"));
        key.contains("/audit/") || (is_requested(key) && !is_progress)
    })
}

/// What requests have made of the store, and the number of their audit records.
fn essence(entries: &[Entry]) -> (BTreeMap<&str, Value>, usize) {
    let requested = entries.iter().filter(|entry| is_requested(&entry.key));
    let values = requested.map(|entry| {
        let mut value: Value = serde_json::from_str(&entry.value).unwrap();
        if let Some(control) = value
            .as_object_mut()
            .filter(|_| entry.key.ends_with("/control"))
        {
            control.remove("recording");
            control.remove("is_recording_interrupted");
        }
        match entry.key.contains("/recordings/all/") {
            true => (&*entry.key, json!([value["ended_ms"], value["deleted_ms"]])),
            false if entry.key.contains("/erasures/") => (&*entry.key, Value::Null),
            false => (&*entry.key, value),
        }
    });
    let is_audit =
        |entry: &&Entry| entry.key.contains("/audit/") && !entry.value.contains("\"leading\"");
    (values.collect(), entries.iter().filter(is_audit).count())
}

/// Returns whether the store has changed.
fn assert_atomic(before: &[Entry], after: &[Entry], case: &str) -> bool {
    let (before, after) = (essence(before), essence(after));
    let (is_changed, is_audited) = (before.0 != after.0, before.1 < after.1);
    assert_eq!(
        is_changed, is_audited,
        "{case}: changed and audited; {before:#?} became {after:#?}"
    );
    is_changed
}

/// A leader on a copy of the store.
struct Trial {
    store: Arc<FaultyStore>,
    world: World,
    _nodes: JoinSet<()>,
}

impl Trial {
    async fn start(entries: &[Entry], key_file: &std::path::Path, path: &str) -> Trial {
        let store = FaultyStore::new(entries, is_step).await;
        let world = World::on(Some(store.clone()), |config| {
            config.enrolment.as_mut().unwrap().user_keys = Some(key_file.into());
            config.shared.outbound_allow = Some(vec!["127.0.0.1".into()]);
            // No busy machine ends them.
            (config.limits.election_ttl, config.limits.lease_ttl) = (DAY, DAY);
        });
        let (world, mut nodes) = (world.await, JoinSet::new());
        let audits = entries
            .iter()
            .filter(|entry| entry.key.contains("/audit/"))
            .count();
        let is_leading = |audit: &Value| audit.as_array().unwrap().len() > audits;
        world
            .controller
            .until("/api/v1/audit?limit=1000", is_leading)
            .await;
        world
            .controller
            .until("/api/v1/keys", |keys| keys != &json!([]))
            .await;
        // The leader of a new backbone stores these by itself.
        for own in ["platform/version", "platform/tenants/default/tenant"] {
            let is_stored = async || {
                let entries = store.contents().await;
                entries
                    .iter()
                    .any(|entry| entry.key.ends_with(own))
                    .then_some(())
            };
            eventually(own, is_stored).await;
        }
        if ["/routes/", "/links/", "/nodes/hk", "/recordings/start"]
            .iter()
            .any(|part| path.contains(part))
        {
            join_nodes(&world, &mut nodes).await;
        }
        Trial {
            store,
            world,
            _nodes: nodes,
        }
    }

    /// The error is the refusal.
    async fn request(&self, path: &str, body: &Value, last: &Value) -> Result<Value, Value> {
        if path == ENROL {
            let (token, key) = (
                last["token"].as_str().unwrap(),
                KeyPair::generate().unwrap(),
            );
            let reply = self.world.enrol(token, &key, "").await;
            return reply
                .map(|_| json!({}))
                .map_err(|why| why.to_string().into());
        }
        let id = last["id"].as_str().unwrap_or_default();
        let (path, body) = (path.replace('$', id), body.to_string().replace('$', id));
        match self
            .world
            .controller
            .post(&format!("/api/v1{path}"), body.parse::<Value>().unwrap())
            .await
        {
            (200, reply) => Ok(reply),
            (_, refusal) => Err(refusal),
        }
    }
}

/// Two relays with a link, and an edge that accepts jobs.
async fn join_nodes(world: &World, running: &mut JoinSet<()>) {
    let mut nodes = Vec::new();
    for (id, role, peer) in [
        ("bj-relay-1", Role::Relay, "hk-relay-1"),
        ("hk-relay-1", Role::Relay, "bj-relay-1"),
        ("hk-edge-1", Role::Edge, "hk-relay-1"),
    ] {
        let pair = world
            .authority
            .issue(&[id.into()], None, std::time::SystemTime::now(), DAY)
            .unwrap();
        let channel = world
            .channel(Some(Identity::from_pem(pair.certificate, pair.key)))
            .await;
        let mut info = node::info(id, role, 1);
        if role == Role::Edge {
            info.attached = vec![peer.into()];
        }
        let node = Node::join_by(NodesClient::new(channel), info, 0, 0, None)
            .await
            .unwrap();
        nodes.push((node, role, peer));
    }
    for (mut node, role, peer) in nodes {
        if role == Role::Relay {
            node.links(&[(peer, 10)]).await;
        }
        running.spawn(async move { while node.next().await.is_ok() {} });
    }
    world
        .controller
        .until("/api/v1/links", |links| links[1].is_object())
        .await;
}

/// Whether a path is an instance of a route of the OpenAPI document.
fn matches(route: &str, path: &str) -> bool {
    let (route, path) = (route.split('/'), path.split('?').next().unwrap().split('/'));
    route.clone().count() == path.clone().count()
        && route
            .zip(path)
            .all(|(part, own)| part == own || part.starts_with('{'))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_and_its_audit_record_both_exist_or_neither_does() {
    let key_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key_file, format!("from-file = \"{}\"", "s".repeat(32))).unwrap();
    let (mut entries, mut last, mut audited, mut faults) = (Vec::new(), json!({}), Vec::new(), 0);
    for (path, body) in script() {
        let mut outcomes = Vec::new();
        let plans = (0..).flat_map(|step| {
            [Fault::KilledBefore, Fault::KilledAfter, Fault::Deposed].map(|fault| (fault, step))
        });
        for (fault, step) in plans {
            let case = format!("{path}, {fault:?} at commit {step}");
            let trial = Trial::start(&entries, key_file.path(), path).await;
            let (before, mut at_fault) = (
                trial.store.contents().await,
                trial.store.at_fault.subscribe(),
            );
            *trial.store.plan.lock() = Some((fault, step));
            let is_killed = async { at_fault.wait_for(Option::is_some).await.is_ok() };
            let reply = tokio::select! {
                reply = trial.request(path, &body, &last) => reply,
                _ = is_killed, if fault != Fault::Deposed => Err("killed".into()),
            };
            let after = trial.store.contents().await;
            let Some(at_fault) = trial.store.at_fault.borrow().clone() else {
                // It has fewer commits, so it has run without a fault.
                assert!(assert_atomic(&before, &after, &case), "{case}: {reply:?}");
                let reply = reply.unwrap_or_else(|why| panic!("{case}: {why}"));
                (entries, last) = (after, if reply["id"].is_string() { reply } else { last });
                audited.append(&mut trial.store.audited.lock());
                break;
            };
            assert!(reply.is_err(), "{case} reports success");
            assert_atomic(&before, &at_fault, &case);
            let is_changed = assert_atomic(&at_fault, &after, &case);
            assert_eq!(is_changed, fault == Fault::KilledAfter, "{case}");
            outcomes.push(after);
            faults += 1;
        }
        assert!(!outcomes.is_empty(), "{path} has no commit");
        if path == "/tenants/north/remove" {
            assert_recordings_end_first(&outcomes);
            assert_removal_resumes(&outcomes, &entries, key_file.path()).await;
        }
    }
    println!("{} changes, {faults} faults", script().len());

    let trial = Trial::start(&entries, key_file.path(), "").await;
    let services = trial.world.controller.handle.services().unwrap();
    let mut kinds = services.leader().kinds_of(&audited);
    // Their routes are among the others. Nodes deliver room actions, whose faults are in `actions`.
    kinds.retain(|(kind, _)| !["database", "database mark", "deck", "room action"].contains(kind));
    // Only edges cause it, in one transaction with its recording.
    kinds.retain(|(kind, _)| *kind != "recording receipt");
    // Only a failing receiver causes it.
    kinds.retain(|(kind, _)| *kind != "undelivered events");
    // Only an upgrade causes it, in one transaction with a tenant.
    kinds.retain(|(kind, _)| *kind != "migration of tenants");
    for (kind, is_covered) in kinds {
        assert_ne!(
            is_covered,
            UNAUDITED_KINDS.contains(&kind),
            "the script must change the kind {kind}"
        );
    }
    let document = trial.world.controller.get("/api/v1/openapi.json").await;
    for (route, operations) in document["paths"].as_object().unwrap() {
        let route = route.trim_start_matches("/api/v1");
        let is_covered = script().iter().any(|(path, _)| matches(route, path));
        let is_listed = OTHER_ROUTES.iter().any(|(other, _)| *other == route);
        assert!(
            operations["post"].is_null() || is_covered != is_listed,
            "the script must call {route}"
        );
    }
}

/// At no step of a removal does a recording run without its room's control, which the leader would write again.
fn assert_recordings_end_first(steps: &[Vec<Entry>]) {
    let mut checked = 0;
    for (step, entries) in steps.iter().enumerate() {
        let recordings = entries
            .iter()
            .filter(|entry| entry.key.contains("/recordings/all/"));
        for entry in recordings {
            let recording: Value = serde_json::from_str(&entry.value).unwrap();
            if recording["tenant"] == "north" && recording["ended_ms"].as_u64().unwrap_or(0) == 0 {
                let room = recording["room"].as_str().unwrap();
                let control = format!("/north/rooms/{room}/control");
                let has_control = entries.iter().any(|entry| entry.key.ends_with(&control));
                assert!(
                    has_control,
                    "step {step}: {room} is recorded without its control"
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 0, "the script must leave a recording running");
}

/// The next leader completes an interrupted removal, and only the tenant's work in progress is left.
async fn assert_removal_resumes(
    interrupted: &[Vec<Entry>],
    complete: &[Entry],
    key_file: &std::path::Path,
) {
    // The IDs of erasures are random.
    let without_id = |key: &str| key.split("/erasures/").next().unwrap().to_owned();
    let keys = |entries: &[Entry]| Vec::from_iter(essence(entries).0.into_keys().map(without_id));
    for entries in interrupted.iter().step_by(3) {
        let trial = Trial::start(entries, key_file, "").await;
        let reply = trial
            .request("/tenants/north/remove", &json!({"force": true}), &json!({}))
            .await;
        assert_eq!(
            keys(&trial.store.contents().await),
            keys(complete),
            "{reply:?}"
        );
    }
    let owned = complete.iter().filter(|entry| is_requested(&entry.key));
    for entry in owned.filter(|entry| entry.key.contains("north") || entry.value.contains("north"))
    {
        let value: Value = serde_json::from_str(&entry.value).unwrap();
        let is_leaving = value["deleted_ms"].as_u64() > Some(0)
            || value["is_retired"] == true
            || entry.key.contains("/erasures/")
            || value["material"] == "revoked";
        assert!(is_leaving, "{entry:?} is left");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_api_token_is_accepted_while_the_loop_is_busy() {
    let controller = super::Running::embedded().await;
    let token = json!({"name": "backend", "role": "admin"});
    let (_, created) = controller.post("/api/v1/api-tokens", token).await;
    let ((blocked, is_blocked), (release, released)) = (
        tokio::sync::oneshot::channel(),
        std::sync::mpsc::channel::<()>(),
    );
    let handle = controller.handle.clone();
    tokio::spawn(async move {
        let block = move |_: &_| blocked.send(()).map(|()| released.recv_timeout(TIMEOUT));
        handle.inspect(block).await
    });
    within("it blocks", is_blocked).await.unwrap();
    let (status, body) = controller
        .get_as("/api/v1/api-tokens", created["token"].as_str())
        .await;
    assert_eq!(status, 200, "{body}");
    release.send(()).unwrap();
}
