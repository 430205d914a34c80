//! History beyond the store's limits, without a database.

use std::{fs, io::Read};

use super::{world::*, *};
use crate::audit;

/// 200 lessons in two rooms each of the tenants `a` and `b`, of which the store keeps 50.
async fn overflowed() -> (World, Vec<Lesson>) {
    let (world, places) = (World::new().await, ["ax", "ay", "bx", "by"].iter().cycle());
    let lesson = |(at_ms, place): (u64, &&str)| Lesson::new(&place[..1], &place[1..], at_ms);
    let all = Vec::from_iter((1..=200).zip(places).map(lesson));
    world.save(&all).await;
    let trimmed = world.archive.trim().await.unwrap();
    assert!(trimmed.dropped.is_empty() && trimmed.failure.is_none());
    assert_eq!(world.stored(), 50);
    (world, all)
}

/// The values in the store and the leader's file, which pending erasures do not mask.
async fn unmasked(world: &World) -> Vec<Lesson> {
    let filed = world.lessons.filed(&Query::default(), 1_000).await.unwrap();
    let mut all = Vec::from_iter(filed.into_iter().flat_map(|(_, it)| it));
    all.extend(world.lessons.view().unwrap().all().map(|it| it.1.clone()));
    all.sort_by_key(|it| it.at_ms);
    all.into_iter().map(Arc::unwrap_or_clone).collect()
}

fn unwritable(world: &World) {
    std::os::unix::fs::symlink("missing/one", world.data.path().join("one")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_have_what_has_left_the_store() {
    let (world, all) = overflowed().await;
    let of = |tenant: &str, room: &str, from_ms| Query {
        tenant: tenant.into(),
        room: room.into(),
        from_ms,
        ..Query::default()
    };
    for query in [of("", "", None), of("b", "", Some(30)), of("a", "y", None)] {
        let is_wanted = |it: &&Lesson| query.matches(&it.columns(&it.id()));
        let expected = Vec::from_iter(all.iter().filter(is_wanted).cloned());
        assert_eq!(world.listed(query.clone(), 7).await, expected);
    }
    let first = all[0].id();
    let found = world.lessons.find(&first, "a").await.unwrap();
    assert_eq!(found.as_deref(), Some(&all[0]));
    assert_eq!(world.lessons.find(&first, "b").await, Ok(None));
    assert_eq!(world.lessons.missing_parts(0).await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_and_erasures_reach_the_file() {
    let (mut world, mut all) = overflowed().await;
    let retention = Retention {
        rules: [(("b".into(), String::new()), 100)].into(),
        prefix: "l-",
    };
    world.lessons.delete_expired(&retention, 145).await.unwrap();
    world.erase(Some("x"), None, 100).await;
    world.erase(None, Some("\"李\""), 1_000).await;
    world.settle().await;
    all.retain(|it| match &*it.tenant {
        "a" => it.room != "x" || it.at_ms > 100,
        _ => it.at_ms > 40,
    });
    let of_a = all.iter_mut().filter(|it| it.tenant == "a");
    of_a.for_each(|it| it.people.truncate(1));
    assert_eq!(unmasked(&world).await, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_names_the_missing_part_and_ends_no_erasure_without_it() {
    let (old, mut all) = overflowed().await;
    let mut new = old.then("two").await;
    let missing = new.lessons.missing_parts(0).await.unwrap();
    assert_eq!(missing, [("one".parse().unwrap(), 156)]);
    assert_eq!(new.lessons.missing_parts(157).await.unwrap(), []);
    new.erase(Some("x"), None, 1_000).await;
    new.settle().await;
    let pending = |world: &World| world.archive.erasures().view().unwrap().count(None);
    assert_eq!(pending(&new), 1);

    // The store's version counts.
    all[1].people.clear();
    new.save(&all[1..2]).await;
    while old.file().hand_over(&*old.store).await.unwrap() {}
    assert_eq!(old.file().bytes(), None);
    all.retain(|it| (&*it.tenant, &*it.room) != ("a", "x"));
    longspan_tests::eventually("the rows have arrived", async || {
        new.all().await == all && new.lessons.missing_parts(0).await == Ok(Vec::new())
    })
    .await;
    new.archive.trim().await.unwrap();
    while new.mover.round(2 * LATER_MS).await.unwrap() {}
    assert_eq!((pending(&new), unmasked(&new).await), (0, all));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_names_its_deleted_file_also_after_it_has_begun_another() {
    let (world, _) = overflowed().await;
    let lost = async |from_ms: u64| world.lessons.lost_part(from_ms).await.unwrap();
    assert_eq!(lost(0).await, None);
    fs::remove_file(world.data.path().join("one")).unwrap();
    let owner: NodeId = "one".parse().unwrap();
    assert_eq!(lost(156).await, Some(owner.clone()));
    let later = Vec::from_iter((201..=300).map(|at_ms| Lesson::new("a", "x", at_ms)));
    world.save(&later).await;
    world.archive.trim().await.unwrap();
    assert!(world.file().bytes().is_some());
    assert_eq!((lost(156).await, lost(157).await), (Some(owner), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_version_1_opens() {
    let (world, all) = overflowed().await;
    let (mut file, packed) = (Vec::new(), include_bytes!("history-v1.redb.gz"));
    let mut unpacked = flate2::read::GzDecoder::new(&packed[..]);
    unpacked.read_to_end(&mut file).unwrap();
    fs::write(world.data.path().join("two"), file).unwrap();
    assert_eq!(world.then("two").await.all().await, all);
}

// greedy: history
#[tokio::test(flavor = "multi_thread")]
async fn without_a_file_the_largest_tenant_loses_its_oldest_history_at_twice_the_limit() {
    let world = World::new().await;
    unwritable(&world);
    let modest = Vec::from_iter((1..=10).map(|at_ms| Lesson::new("a", "x", at_ms)));
    let greedy = Vec::from_iter((11..=200).map(|at_ms| Lesson::new("b", "x", at_ms)));
    world.save(&[&modest[..], &greedy].concat()).await;
    let trimmed = world.archive.trim().await.unwrap();
    assert_eq!(trimmed.dropped, [(Lesson::POOLS[0], 100)]);
    assert!(trimmed.failure.unwrap().contains("No such file"));
    assert_eq!(world.lessons.lost_part(0).await, Ok(None));
    assert_eq!(world.all().await, [&modest[..], &greedy[100..]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn routine_actions_displace_neither_security_records_nor_another_tenants() {
    let world = World::new().await;
    world.audit("API token", "backend", "revoked", 1).await;
    world.audit("room", "a/math", "erased", 1).await;
    world.audit("room", "b/art", "created", 1).await;
    let count = audit::ROUTINE.limit + 5;
    world.audit("room", "a/math", "created", count).await;
    let before = world.audited(Query::default()).await;
    world.archive.trim().await.unwrap();
    let filed = world
        .file()
        .select(Record::KIND, &Query::default(), 100, |_| true)
        .await;
    let numbers = (filed.unwrap().into_iter()).flat_map(|it| Record::number(&it.columns.id));
    assert_eq!(Vec::from_iter(numbers), [9, 8, 7, 6, 5, 4]);
    let since_the_first = Query {
        from_ms: Some(before[count + 2].at_ms),
        ..Query::default()
    };
    assert_eq!(world.audited(since_the_first).await, before);
}
