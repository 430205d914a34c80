//! Room actions, which nodes deliver late, several times and in any order.

use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::control::{
    ActionsRecorded, Permissions, Restriction, RoomAction, RoomActions, StoppedStream,
    room_action::Change,
};
use longspan_tests::{eventually, within};
use serde_json::{Value, json};

use super::{
    Running,
    faulty_store::{Fault, FaultyStore},
    node::{Node, client},
};

const HOUR_MS: u64 = 3_600_000;

fn action(id: &str, at_ms: u64, change: Change) -> RoomAction {
    RoomAction {
        id: id.into(),
        tenant: "default".into(),
        room: "math".into(),
        at_ms,
        edge: "bj-edge-1".into(),
        actor: "ms-li".into(),
        change: Some(change),
        details: String::new(),
    }
}

fn ban(identity: &str, at_ms: u64) -> RoomAction {
    let restriction = Restriction {
        identity: identity.into(),
        removed_ms: at_ms,
        banned_until_ms: u64::MAX,
        ..Restriction::default()
    };
    action(
        &format!("ban {identity}"),
        at_ms,
        Change::Restrict(restriction),
    )
}

/// A mute, or an unmute at an edge that knew of a mute.
fn set_audio(identity: &str, audio: bool, at_ms: u64, revision: u64) -> RoomAction {
    let restriction = Restriction {
        identity: identity.into(),
        permissions: Some(Permissions {
            audio: Some(audio),
            ..Permissions::default()
        }),
        ..Restriction::default()
    };
    RoomAction {
        details: json!({"revision": revision, "permissions": {"audio": !audio}}).to_string(),
        ..action(
            &format!("{identity} {audio}"),
            at_ms,
            Change::Restrict(restriction),
        )
    }
}

impl Running {
    async fn try_deliver(&self, actions: Vec<RoomAction>) -> bool {
        let (mut nodes, node) = (client(&self.grpc).await, "bj-relay-1".into());
        let reply = nodes.record_actions(RoomActions {
            node,
            actions,
            is_awaited: false,
        });
        within("a reply", reply).await.is_ok()
    }

    async fn await_action(&self, action: RoomAction) -> ActionsRecorded {
        let (mut nodes, node) = (client(&self.grpc).await, "bj-edge-1".into());
        let reply = nodes.record_actions(RoomActions {
            node,
            actions: vec![action],
            is_awaited: true,
        });
        within("a reply", reply).await.unwrap().into_inner()
    }

    /// Also waits until the state has the result, by a change that does.
    async fn deliver(&self, actions: impl Into<Vec<RoomAction>>) {
        assert!(self.try_deliver(actions.into()).await);
        let metadata = format!("{:?}", std::time::Instant::now());
        self.succeed("/rooms", json!({"room": "other", "metadata": metadata}))
            .await;
    }

    async fn succeed(&self, path: &str, body: Value) {
        let (status, reply) = self.post(&format!("/api/v1{path}"), body).await;
        assert_eq!(status, 200, "{reply}");
    }

    async fn restricted(&self) -> Vec<Value> {
        let all = self.get("/api/v1/rooms/math/restrictions").await;
        all.as_array().unwrap().clone()
    }

    /// The values in the store whose keys have this part, and that contain this text.
    async fn count_stored(&self, key: &str, text: &str) -> usize {
        let all = self
            .handle
            .store
            .read(longspan_store::ROOT, None)
            .await
            .unwrap();
        all.entries
            .iter()
            .filter(|it| it.key.contains(key) && it.value.contains(text))
            .count()
    }
}

#[tokio::test]
async fn an_action_counts_once_and_invalid_ones_block_nothing() {
    let (controller, at_ms) = (Running::embedded().await, unix_ms() - HOUR_MS);
    let batch = [
        ban("", at_ms),
        ban("ancient", 1),
        ban("future", u64::MAX),
        RoomAction {
            tenant: "nobody".into(),
            ..ban("eve", at_ms)
        },
        RoomAction {
            change: None,
            ..ban("eve", at_ms)
        },
        ban("bob", at_ms),
    ];
    tokio::join!(
        controller.deliver(batch.clone()),
        controller.deliver(batch.clone())
    );
    let bob = &controller.restricted().await[0];
    assert_eq!(bob["removed_ms"], at_ms);
    assert_eq!(bob["banned_until_ms"], at_ms + 366 * 24 * HOUR_MS);

    controller
        .succeed("/rooms/math/participants/bob/unban", json!({}))
        .await;
    controller.deliver(batch).await;
    assert!(controller.restricted().await.is_empty());
    assert_eq!(controller.count_stored("/audit/", "user:ms-li").await, 1);
    controller
        .succeed("/participants/erase", json!({"identity": "bob"}))
        .await;
    assert_eq!(controller.count_stored("/identities/", "").await, 0);
}

#[tokio::test]
async fn a_room_remembers_only_its_newest_lifted_restrictions() {
    let (controller, at_ms) = (Running::embedded().await, unix_ms() - HOUR_MS);
    controller.deliver([ban("eve", at_ms)]).await;
    let resets = Vec::from_iter((0..1_010).map(|number| {
        let reset = Change::Restrict(Restriction {
            identity: format!("user-{number}-"),
            permissions: Some(Permissions::default()),
            ..Restriction::default()
        });
        action(&number.to_string(), at_ms + number, reset)
    }));
    for some in resets.chunks(50) {
        controller.deliver(some).await;
    }
    let stored = async |text| controller.count_stored("/identities/", text).await;
    assert_eq!(stored("user-").await, 1_000);
    assert_eq!((stored("user-9-").await, stored("user-10-").await), (0, 1));
    assert_eq!(controller.restricted().await[0]["identity"], "eve");
}

#[tokio::test]
async fn a_late_end_does_not_close_a_room_that_was_created_again_while_it_was_open() {
    let controller = Running::embedded().await;
    controller.succeed("/rooms", json!({"room": "math"})).await;
    let at_ms = unix_ms() + 1;
    eventually("a later time", async || unix_ms() > at_ms).await;
    controller.succeed("/rooms", json!({"room": "math"})).await;
    let end = action("end", at_ms, Change::End(at_ms + HOUR_MS));
    // A relay may deliver it before the edge whose teacher waits.
    for _ in 0..2 {
        assert_eq!(controller.await_action(end.clone()).await.refusal, "");
    }
    let room = controller.get("/api/v1/rooms/math").await;
    assert_eq!(
        json!([room["closed"], room["ended_ms"]]),
        json!([false, at_ms])
    );
    assert_eq!(controller.count_stored("/audit/", "user:ms-li").await, 1);
}

#[tokio::test]
async fn a_mute_ends_with_its_class_although_the_next_creation_overtakes_the_end() {
    let controller = Running::embedded().await;
    controller.succeed("/rooms", json!({"room": "math"})).await;
    let at_ms = unix_ms() + 1;
    eventually("a later time", async || unix_ms() > at_ms + 1).await;
    controller.succeed("/rooms", json!({"room": "math"})).await;
    let mute = set_audio("dan", false, at_ms, 0);
    let end = action("end", at_ms + 1, Change::End(at_ms + HOUR_MS));
    controller.deliver([mute.clone(), end]).await;
    assert!(controller.restricted().await.is_empty());
    controller.deliver([mute]).await;
    assert!(controller.restricted().await.is_empty());
}

#[tokio::test]
async fn a_ban_names_an_edge_out_of_contact_that_does_not_serve_its_room() {
    let controller = Running::embedded().await;
    controller.succeed("/rooms", json!({"room": "math"})).await;
    drop(Node::edge(&controller.grpc, "hk-edge-1").await);
    let unreached = async || {
        let path = "/api/v1/rooms/math/participants/eve/ban";
        controller.post(path, json!({"ttl_s": 60})).await.1["unreached"][0]["edge"] == "hk-edge-1"
    };
    eventually("the edge is missed", unreached).await;
    let reply = controller.await_action(ban("bob", unix_ms())).await;
    assert!(reply.is_checked && reply.refusal.is_empty(), "{reply:?}");
    assert_eq!(Vec::from_iter(reply.unreached.keys()), ["hk-edge-1"]);
    let reply = controller
        .await_action(set_audio("ann", false, unix_ms(), 0))
        .await;
    assert!(reply.is_checked && reply.unreached.is_empty(), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_records_an_interrupted_action_once() {
    for fault in [Fault::KilledBefore, Fault::KilledAfter, Fault::Deposed] {
        let is_step = |txn: &longspan_store::Txn| {
            txn.writes
                .iter()
                .any(|it| it.key().contains("/room-actions/"))
        };
        let (store, batch) = (
            FaultyStore::new(&[], is_step).await,
            [ban("bob", unix_ms())],
        );
        let first = Running::on(Some(store.clone()), |_| {}).await;
        *store.plan.lock() = Some((fault, 0));
        let mut at_fault = store.at_fault.subscribe();
        let is_killed = async { at_fault.wait_for(Option::is_some).await.is_ok() };
        tokio::select! {
            is_recorded = first.try_deliver(batch.to_vec()) => assert!(!is_recorded, "{fault:?}"),
            _ = is_killed, if fault != Fault::Deposed => {}
        }
        let mut entries = store.contents().await;
        entries.retain(|it| !it.key.ends_with("/election"));
        let copy = FaultyStore::new(&entries, is_step).await;
        let next = Running::on(Some(copy), |_| {}).await;
        next.deliver(batch).await;
        assert_eq!(next.restricted().await.len(), 1, "{fault:?}");
        assert_eq!(
            next.count_stored("/audit/", "user:ms-li").await,
            1,
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn an_unmute_lifts_only_the_mutes_that_its_edge_knew() {
    let controller = Running::embedded().await;
    controller.succeed("/rooms", json!({"room": "math"})).await;
    let forbid = async |identity: &str, what: &str| {
        let path = format!("/rooms/math/participants/{identity}/permissions");
        controller.succeed(&path, json!({what: false})).await;
    };
    forbid("before", "audio").await;
    let cut = controller
        .handle
        .inspect(query::room_revision)
        .await
        .unwrap();
    forbid("both", "audio").await;
    forbid("chatty", "messages").await;
    let at_ms = unix_ms() - 10;
    let mute = |identity| set_audio(identity, false, at_ms, cut);
    let unmute = |identity| set_audio(identity, true, at_ms + 1, cut);
    controller
        .deliver(["both", "chatty", "local"].map(mute))
        .await;
    controller
        .deliver(["before", "both", "chatty", "local", "reordered"].map(unmute))
        .await;
    controller.deliver([mute("reordered")]).await;
    let all = controller.restricted().await;
    assert_eq!(all.len(), 5);
    for it in all {
        assert_eq!(it["permissions"]["audio"], it["identity"] != "both", "{it}");
    }
}

#[tokio::test]
async fn an_end_or_a_stop_spares_a_later_class() {
    let (controller, old_ms) = (Running::without_autonomy().await, unix_ms() - 1_000);
    let end_and_stop = |room: &str, at_ms: u64| {
        let until_ms = at_ms + HOUR_MS;
        let stop = StoppedStream {
            stream: "screen".into(),
            stopped_ms: at_ms,
            until_ms,
            decisions: Vec::new(),
        };
        [Change::Stop(stop), Change::End(until_ms)].map(|change| RoomAction {
            room: room.into(),
            ..action(&format!("{change:?}"), at_ms, change)
        })
    };
    controller.succeed("/rooms", json!({"room": "math"})).await;
    let edge = Node::edge(&controller.grpc, "hk-edge-1").await;
    edge.claim("art", "teacher", "ann").await.unwrap();
    for (at_ms, is_applied) in [(old_ms, false), (unix_ms(), true)] {
        for room in ["art", "math"] {
            controller.deliver(end_and_stop(room, at_ms)).await;
            let view = controller.get(&format!("/api/v1/rooms/{room}")).await;
            assert_eq!(view["closed"], is_applied, "{view}");
        }
        assert_eq!(
            controller.count_stored("/math/control", "screen").await == 1,
            is_applied
        );
    }
}

#[tokio::test]
async fn what_was_removed_or_erased_does_not_return() {
    let controller = Running::embedded().await;
    controller
        .succeed("/tenants", json!({"tenant": "north"}))
        .await;
    let at_ms = unix_ms();
    let batch = [
        RoomAction {
            tenant: "north".into(),
            ..ban("pupil-1", at_ms)
        },
        RoomAction {
            room: "art".into(),
            ..ban("pupil-2", at_ms)
        },
        ban("pupil-3", at_ms),
    ];
    let deliver = async {
        let listed = async || controller.count_stored("/v1/erasures/", "").await == 3;
        eventually("the erasures are stored", listed).await;
        controller.deliver([]).await;
        controller.deliver(batch).await;
    };
    // It does not answer, so the erasures stay pending.
    let info = super::node::info("bj-edge-1", longspan_proto::control::Role::Edge, 1);
    let _cut_off = Node::join(&controller.grpc, info, 0).await.unwrap();
    let erase = async {
        tokio::join!(
            controller.succeed("/tenants/north/remove", json!({})),
            controller.succeed("/rooms/art/remove", json!({})),
            controller.succeed("/participants/erase", json!({"identity": "pupil-3"})),
        );
        std::future::pending().await
    };
    tokio::select! {
        () = erase => {}
        () = deliver => {}
    }
    assert_eq!(controller.count_stored("/identities/", "").await, 0);
    assert_eq!(controller.count_stored("/audit/", "pupil-").await, 0);
}

#[tokio::test]
async fn a_late_ban_does_not_restore_an_identity_whose_erasure_is_complete_and_no_longer_listed() {
    let (controller, at_ms) = (Running::embedded().await, unix_ms());
    controller.succeed("/rooms", json!({"room": "math"})).await;
    controller
        .succeed("/participants/erase", json!({"identity": "pupil-1"}))
        .await;
    let is_forgotten = async || controller.count_stored("/v1/erasures/", "pupil-1").await == 0;
    eventually("the erasure is complete", is_forgotten).await;
    let store = &controller.handle.store;
    let prefix = format!("{}erasures/", longspan_store::ROOT);
    let listed = store.read(&prefix, None).await.unwrap().entries;
    let writes = vec![longspan_store::Write::Delete(listed[0].key.to_string())];
    let compares = Vec::new();
    store
        .commit(longspan_store::Txn { compares, writes })
        .await
        .unwrap();

    controller
        .deliver([ban("pupil-1", at_ms), ban("pupil-2", at_ms)])
        .await;
    let restricted = controller.restricted().await;
    assert_eq!(
        (restricted.len(), &restricted[0]["identity"]),
        (1, &json!("pupil-2"))
    );
    for key in ["/audit/", "/tombstones/"] {
        assert_eq!(controller.count_stored(key, "pupil-1").await, 0);
    }
}
