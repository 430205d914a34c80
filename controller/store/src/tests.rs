//! Collections and transactions, with a kind of resource that uses every rule.

use std::sync::Arc;

use futures_util::future::join_all;
use longspan_proto::ids::{Room, RoomName, Tenant};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::{embedded::Embedded, *};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Note {
    count: u32,
    expires_ms: Option<u64>,
    #[serde(default)]
    is_over: bool,
}

impl Resource for Note {
    const KIND: &str = "note";
    const KEYS: &[&str] = &["notes/{}/{}/note"];
    const LIMIT: Limit = Limit {
        per_tenant: 120,
        ..Limit::shared(130, "notes", "delete some")
    };
    type Id = RoomName;

    fn tenant(&self, room: &RoomName) -> Option<Tenant> {
        Some(room.tenant.clone())
    }

    fn indexes(&self, _: &RoomName) -> Vec<String> {
        vec![self.count.to_string()]
    }

    fn is_over(&self) -> bool {
        self.is_over
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|at| at <= now_ms)
    }
}

fn room(tenant: &str, n: usize) -> RoomName {
    RoomName {
        tenant: tenant.parse().unwrap(),
        room: format!("r{n}").parse().unwrap(),
    }
}

pub(crate) fn author() -> Author {
    let (owner, reason) = ("ann".into(), String::new());
    Author { owner, reason }
}

pub(crate) async fn put(store: &dyn Store, key: &str, value: &str) -> Revision {
    let (compares, writes) = (Vec::new(), vec![Write::put(key.into(), value.into())]);
    store.commit(Txn { compares, writes }).await.unwrap()
}

struct World {
    leader: Leader,
    notes: Collection<Note>,
    _running: JoinSet<()>,
}

impl World {
    async fn on(store: Arc<dyn Store>) -> World {
        let leader = Leader::new(store.clone(), |_| {});
        let election = put(&*store, ELECTION, "{}").await;
        leader.elected(election, audit::last_number(&*store).await.unwrap());
        let (notes, mut running, own) = (leader.collection(), JoinSet::new(), leader.clone());
        running.spawn(async move { own.run().await });
        World {
            leader,
            notes,
            _running: running,
        }
    }

    async fn embedded() -> (World, tempfile::TempDir) {
        let data = tempfile::tempdir().unwrap();
        let store = Embedded::open(&data.path().join("store")).await.unwrap();
        (World::on(Arc::new(store)).await, data)
    }

    async fn change(&self, room: RoomName, change: fn(&mut Note)) -> Result<(), Error> {
        let changed = self.leader.transact(|tx| {
            let mut note = self.notes.get(tx, &room)?.unwrap_or_default();
            change(&mut note);
            tx.audit(&author(), Note::KIND, &room, "changed");
            self.notes.put(tx, &room, &note)
        });
        changed.await.map(drop)
    }

    async fn audited(&self) -> usize {
        let records = self.leader.store().all::<audit::Record>().await;
        records.unwrap().len()
    }
}

#[tokio::test]
async fn concurrent_changes_are_all_applied_and_a_deposed_leader_writes_nothing() {
    let etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let store: Arc<dyn Store> = Arc::new(etcd.store().await);
    let old = World::on(store.clone()).await;
    let add = async |world: &World| world.change(room("a", 0), |note| note.count += 1).await;
    assert_eq!(join_all((0..8).map(|_| add(&old))).await, vec![Ok(()); 8]);
    let new = World::on(store).await;
    assert_eq!(
        (add(&old).await, add(&new).await),
        (Err(Error::Deposed), Ok(()))
    );
    assert_eq!(new.audited().await, 9);
    let notes = new.notes.view().unwrap();
    assert_eq!(["8", "9"].map(|count| notes.find(count).count()), [0, 1]);
}

#[tokio::test]
async fn concurrent_transactions_cannot_exceed_a_limit() {
    let (world, _data) = World::embedded().await;
    for (tenant, accepted, refusal) in [
        (
            "a",
            120,
            "the limit of 120 notes per tenant is reached; delete some",
        ),
        ("b", 10, "the limit of 130 notes is reached; delete some"),
    ] {
        let results = join_all((0..200).map(|n| world.change(room(tenant, n), |_| {}))).await;
        let refusals: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        assert_eq!(refusals, vec![Error::Limit(refusal.into()); 200 - accepted]);
    }
    let first = world.notes.view().unwrap().all().next().unwrap().0.clone();
    assert_eq!(world.change(first, |note| note.count = 1).await, Ok(()));
    assert_eq!(world.audited().await, 131);
}

#[tokio::test]
async fn what_is_over_uses_up_no_part_of_its_tenants_limit() {
    let (world, _data) = World::embedded().await;
    let set = async |n, change| world.change(room("a", n), change).await.is_ok();
    let end: fn(&mut Note) = |note| note.is_over = true;
    let reopen: fn(&mut Note) = |note| note.is_over = false;
    assert!(
        !join_all((0..120).map(|n| set(n, reopen)))
            .await
            .contains(&false)
    );
    assert!(!set(120, reopen).await);
    assert!(set(0, end).await);
    let limits = world.leader.limits().await.unwrap();
    assert!(
        limits
            .iter()
            .any(|usage| (usage.used, usage.limit) == (119, 120)),
        "{limits:?}"
    );
    assert!(set(120, reopen).await);
    assert!(!set(0, reopen).await, "it would count again");
}

#[tokio::test]
async fn a_store_that_has_lost_a_commit_is_reported_and_read_again() {
    let (world, _data) = World::embedded().await;
    world.change(room("a", 0), |_| {}).await.unwrap();
    let writes = vec![Write::Delete(format!("{ROOT}audit/000000000001"))];
    let restore = Txn {
        writes,
        ..Txn::default()
    };
    world.leader.store().commit(restore).await.unwrap();
    let refused = world.change(room("a", 1), |_| {}).await;
    let why = world.leader.restored().await;
    // The periodic check may have been first.
    assert!(refused.is_ok() || refused == Err(why));
    assert_eq!(world.change(room("a", 1), |_| {}).await, Ok(()));
}

#[tokio::test]
async fn a_value_of_a_newer_version_is_neither_listed_nor_overwritten() {
    let (world, _data) = World::embedded().await;
    let key = Note::key(&room("a", 0));
    let revision = put(world.leader.store(), &key, r#"{"v":2,"count":1}"#).await;
    world.notes.catch_up(revision).await;
    assert_eq!(world.notes.read().await.unwrap().all().count(), 0);
    assert_eq!(
        world.change(room("a", 0), |_| {}).await,
        Err(Error::Unreadable(key))
    );
}

#[tokio::test]
async fn a_removal_takes_only_what_the_tenant_owns_and_audits_each_transaction() {
    let (world, _data) = World::embedded().await;
    let rooms = (0..110).map(|n| room("a", n)).chain([room("a-2", 0)]);
    join_all(rooms.map(|room| world.change(room, |_| {}))).await;
    let (kept, author) = (room("a", 7), author());
    let keys = [Note::key(&kept)];
    world
        .leader
        .remove_owned(&kept.tenant, &keys, &author)
        .await
        .unwrap();
    let left: Vec<_> = world
        .notes
        .view()
        .unwrap()
        .all()
        .map(|(id, _)| id.clone())
        .collect();
    assert_eq!(
        (left, world.audited().await),
        (vec![kept, room("a-2", 0)], 111 + 3)
    );
}

#[tokio::test]
async fn a_sweep_deletes_expired_resources() {
    let (world, _data) = World::embedded().await;
    let expiring = (0..119).map(|n| world.change(room("a", n), |note| note.expires_ms = Some(5)));
    join_all(expiring).await;
    world
        .change(room("a", 119), |note| note.expires_ms = Some(6))
        .await
        .unwrap();
    world.leader.sweep(5).await.unwrap();
    assert_eq!(world.notes.view().unwrap().count(None), 1);
}

#[test]
fn a_key_has_one_id() {
    let patterns = ["policies/{}//", "policies/{}/{}/"];
    let parse = |key: &str| parse_key::<(Tenant, Option<Room>)>(&patterns, &format!("{ROOT}{key}"));
    for key in ["policies/north//", "policies/north/math.7/"] {
        assert_eq!(
            format_key(&patterns, &parse(key).unwrap()),
            format!("{ROOT}{key}")
        );
    }
    for key in [
        "policies/north/",
        "policies/north/math",
        "policies/north/a/b/",
        "policies///",
        "other/north//",
    ] {
        assert_eq!(parse(key), None, "{key}");
    }
}

// greedy: resources
#[tokio::test]
async fn a_tenant_gets_its_guaranteed_share_when_others_have_used_up_the_total() {
    let (world, _data) = World::embedded().await;
    for n in 0..130 {
        world
            .change(room(["a", "b"][n % 2], n), |_| {})
            .await
            .unwrap();
    }
    assert_eq!(world.change(room("c", 0), |_| {}).await, Ok(()));
    for tenant in ["a", "c"] {
        let refused = world.change(room(tenant, 999), |_| {}).await;
        assert!(matches!(refused, Err(Error::Limit(_))), "{refused:?}");
    }
    let limits = world.leader.limits().await.unwrap();
    let used = Vec::from_iter(limits.iter().map(|usage| (usage.used, usage.limit)));
    assert_eq!(used, [(65, 120), (65, 120), (1, 120), (131, 130)]);
}
