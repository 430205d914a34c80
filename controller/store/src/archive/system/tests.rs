//! The archive over a real store and a real PostgreSQL, with the time as an argument.

use longspan_tests::{eventually, postgres::Postgres};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    archive::{world::*, *},
    audit::Number,
};

impl World {
    async fn set(&self, postgres: &Postgres, is_returning: bool) {
        let setting = Setting {
            sealed_url: postgres.url(),
            address: String::new(),
            ca: None,
            countries: Vec::new(),
            backbone: "ours".into(),
            is_returning,
            changed_ms: 1,
        };
        let database = connect(&setting);
        database.prepare().await.unwrap();
        database.claim().await.unwrap();
        self.change(|tx| self.archive.setting().put(tx, &(), &setting))
            .await;
    }
}

fn rows(postgres: &Postgres, condition: &str) -> usize {
    let count = postgres.query(&format!(
        "SELECT count(*) FROM longspan_history WHERE {condition}"
    ));
    count.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_query_gives_the_same_wherever_the_rows_are() {
    let (postgres, mut world) = (Postgres::start(None).await, World::new().await);
    let (mut random, mut model) = (StdRng::seed_from_u64(1), BTreeMap::new());
    let pick =
        |random: &mut StdRng, names: &[&'static str]| names[random.random_range(0..names.len())];
    for step in 0..12 {
        if step == 2 {
            world.set(&postgres, false).await;
        }
        let mut changed = BTreeMap::new();
        for _ in 0..80 {
            let at_ms = random.random_range(100..400);
            let lesson = Lesson {
                is_live: random.random_bool(0.1),
                is_gone: random.random_bool(0.15),
                expires_ms: (at_ms % 7 == 0).then_some(at_ms + 150),
                ..Lesson::new(
                    pick(&mut random, &["a", "b", "c"]),
                    ["x", "y"][at_ms as usize % 2],
                    at_ms,
                )
            };
            changed.insert(lesson.id(), lesson);
        }
        world.save(&Vec::from_iter(changed.values().cloned())).await;
        model.extend(changed);
        if step % 2 == 0 {
            world.settle().await;
        }
        for _ in 0..6 {
            let tenant = pick(&mut random, &["", "a", "b"]);
            let query = Query {
                tenant: tenant.into(),
                room: pick(
                    &mut random,
                    if tenant.is_empty() { &[""] } else { &["", "x"] },
                )
                .into(),
                first: time_id("l-", random.random_range(0..200)),
                from_ms: random.random_bool(0.5).then_some(220),
                to_ms: random.random_bool(0.5).then_some(330),
                ..Query::default()
            };
            let matching = model
                .iter()
                .filter(|(id, lesson)| !lesson.is_gone && query.matches(&lesson.columns(id)));
            let expected = Vec::from_iter(matching.map(|(_, lesson)| lesson.clone()));
            assert_eq!(
                world
                    .listed(query.clone(), random.random_range(5..60))
                    .await,
                expected,
                "{query:?}"
            );
        }
        let own = model
            .values()
            .filter(|lesson| lesson.tenant == "a" && lesson.stage() != Stage::Gone);
        let sizes = world.lessons.sizes(None).await.unwrap();
        assert_eq!(
            sizes[&("a".into(), String::new())],
            own.map(|lesson| lesson.at_ms).sum::<u64>()
        );
    }
    world.settle().await;
    assert_eq!(
        world.stored(),
        model.values().filter(|lesson| lesson.is_live).count()
    );

    let rule = |tenant: &str, room: &str, keep_ms| ((tenant.into(), room.into()), keep_ms);
    let retention = Retention {
        rules: [
            rule("", "", 100),
            rule("a", "", 200),
            rule("a", "x", 0),
            rule("b", "y", 50),
        ]
        .into(),
        prefix: "l-",
    };
    world.lessons.delete_expired(&retention, 420).await.unwrap();
    let before = model.len();
    model.retain(|id, lesson| {
        lesson.is_live
            || retention
                .expiry(&lesson.columns(id))
                .is_none_or(|at_ms| at_ms > 420)
    });
    assert!(model.len() < before && model.len() > before / 4);
    model.retain(|_, lesson| !lesson.is_gone);
    assert_eq!(world.all().await, Vec::from_iter(model.into_values()));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_and_erasures_wait_for_the_database_and_are_hidden_at_once() {
    let (mut postgres, mut world) = (Postgres::start(None).await, World::new().await);
    world.set(&postgres, false).await;
    let many = Vec::from_iter(
        (1..1_200).map(|at_ms| Lesson::new("a", ["x", "y"][at_ms as usize % 2], at_ms)),
    );
    let mut kept = vec![Lesson::new("b", "x", 7)];
    world.save(&[&many[..], &kept].concat()).await;
    world.settle().await;

    postgres.kill();
    world.save(&[Lesson::new("a", "x", 1_300)]).await;
    world.erase(Some("x"), None, 2_000).await;
    world.erase(None, Some("\"李\""), 2_001).await;
    world
        .save(&[Lesson::new("a", "x", 1_400), Lesson::new("a", "x", 3_000)])
        .await;
    assert!(matches!(
        world.mover.round(LATER_MS).await,
        Err(Error::Database(_))
    ));
    let partial = world.lessons.list(Query::default(), 1, |_| true).await;
    assert!(matches!(partial, Err(Error::Database(_))), "{partial:?}");
    assert_eq!(world.stored(), 1);

    postgres.restart().await;
    let other_room = many.into_iter().filter(|lesson| lesson.room == "y");
    kept.extend(other_room.map(|lesson| Lesson {
        people: vec!["ann".into()],
        ..lesson
    }));
    kept.push(Lesson::new("a", "x", 3_000));
    kept.sort_by_key(Lesson::id);
    assert_eq!(world.all().await, kept);
    assert_eq!(
        world
            .lessons
            .find(&Lesson::new("a", "x", 2).id(), "a")
            .await,
        Ok(None)
    );
    // The next leader continues.
    let mut world = world.then("two").await;
    world.settle().await;
    assert_eq!(world.archive.erasures().view().unwrap().count(None), 0);
    assert_eq!((world.all().await, world.stored()), (kept.clone(), 0));
    assert_eq!(rows(&postgres, "true"), kept.len());
    assert_eq!(rows(&postgres, "value LIKE '%李%'"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sizes_of_rooms_leave_out_what_is_being_erased() {
    let (postgres, mut world) = (Postgres::start(None).await, World::new().await);
    world.set(&postgres, false).await;
    let archived = [Lesson::new("a", "x", 1), Lesson::new("b", "x", 2)];
    world.save(&archived).await;
    world.settle().await;
    let stored = [Lesson::new("a", "y", 3), Lesson::new("a", "x", 20)];
    world.save(&stored).await;
    world.erase(None, None, 10).await;
    let rooms = ["a", "b"].map(|tenant| (tenant.to_owned(), "x".to_owned()));
    let sizes = world.lessons.sizes(Some(&rooms[..])).await.unwrap();
    assert_eq!(sizes, BTreeMap::from_iter(rooms.into_iter().zip([20, 2])));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_writes_and_only_to_its_own_history() {
    let (postgres, mut old) = (Postgres::start(None).await, World::new().await);
    old.set(&postgres, false).await;
    old.save(&[Lesson::new("a", "x", 1)]).await;
    let mut new = old.then("two").await;
    assert_eq!(old.mover.round(LATER_MS).await, Err(Error::Deposed));
    assert_eq!(rows(&postgres, "true"), 0);
    for (damage, why) in [
        (
            "UPDATE longspan_meta SET backbone = 'theirs'",
            "this backbone's history",
        ),
        (
            "UPDATE longspan_meta SET backbone = 'ours', version = 99",
            "newer release",
        ),
        ("DROP TABLE longspan_meta", "this backbone's history"),
    ] {
        postgres.query(damage);
        let failure = new.mover.round(LATER_MS).await.unwrap_err();
        assert!(failure.to_string().contains(why), "{failure}");
        assert_eq!(new.stored(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_database_is_reported_and_brings_back_no_removed_tenant() {
    let (postgres, mut world) = (Postgres::start(None).await, World::new().await);
    world.set(&postgres, false).await;
    let (removed, other) = (Lesson::new("a", "x", 1), Lesson::new("b", "x", 2));
    world.save(&[removed, other.clone()]).await;
    world.settle().await;
    postgres.query("CREATE TABLE old_rows AS TABLE longspan_history; CREATE TABLE old_meta AS TABLE longspan_meta");
    world.erase(None, None, 5).await;
    for _ in 0..3 {
        world.settle().await;
    }
    let lost = |world: &World| world.archive.mark().view().unwrap().get(&()).unwrap().lost;
    assert_eq!((rows(&postgres, "true"), lost(&world)), (1, None));

    let mut world = world.then("two").await;
    world.settle().await;
    postgres.query(
        "TRUNCATE longspan_history, longspan_meta;
         INSERT INTO longspan_history TABLE old_rows; INSERT INTO longspan_meta TABLE old_meta",
    );
    assert_eq!(world.all().await, [other]);
    world.settle().await;
    assert_eq!(rows(&postgres, "true"), 1);
    assert!(lost(&world).is_some_and(|(from_ms, to_ms)| from_ms < to_ms));
}

#[tokio::test(flavor = "multi_thread")]
async fn history_returns_to_the_store_if_it_fits() {
    let (postgres, mut world) = (Postgres::start(None).await, World::new().await);
    world.set(&postgres, false).await;
    let lessons = Vec::from_iter((1..=51).map(|at_ms| Lesson::new("a", "x", at_ms)));
    world.save(&lessons).await;
    world.settle().await;
    assert!(matches!(
        world.archive.check_fit().await,
        Err(Error::Limit(_))
    ));
    world.erase(None, None, 1).await;
    world.settle().await;
    assert_eq!(world.archive.check_fit().await, Ok(()));
    world.set(&postgres, true).await;
    world.settle().await;
    assert_eq!(world.archive.setting().view().unwrap().count(None), 0);
    assert_eq!(world.all().await, lessons[1..]);
    assert_eq!(
        (
            rows(&postgres, "true"),
            postgres.query("SELECT backbone FROM longspan_meta")
        ),
        (0, String::new())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_imports_the_file() {
    let (postgres, mut world) = (Postgres::start(None).await, World::new().await);
    let all = Vec::from_iter((1..=1_200).map(|at_ms| Lesson::new("a", "x", at_ms)));
    world.save(&all).await;
    world.archive.trim().await.unwrap();
    world.erase(None, Some("ann"), 5_000).await;
    let expected = world.all().await;
    world.set(&postgres, false).await;
    world.settle().await;
    assert_eq!(rows(&postgres, "kind = 'lesson'"), all.len());
    assert_eq!(rows(&postgres, "value LIKE '%ann%'"), 0);
    assert_eq!((world.all().await, world.file().bytes()), (expected, None));
    assert!(world.store.all::<Part>().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_records_are_filtered_in_the_database_and_outlast_the_store() {
    let (postgres, mut world) = (Postgres::start(None).await, World::new().await);
    world.set(&postgres, false).await;
    world.audit("room", "a/math", "created", 3).await;
    world.audit("key", "k1", "created for b", 2).await;
    world.audit("tenant", "b", "removed", 1).await;
    let all = world.audited(Query::default()).await;
    world.settle().await;
    assert_eq!(rows(&postgres, "true"), 6);
    // The newest also stays: it shows whether the store is restored.
    assert!(
        world
            .store
            .get(&Record::key(&Number(6)))
            .await
            .unwrap()
            .is_some()
    );
    let (first_ms, none) = (all[5].at_ms, Query::default);
    for (query, expected) in [
        (none(), &all[..]),
        (
            Query {
                tenant: "a".into(),
                ..none()
            },
            &all[3..],
        ),
        (
            Query {
                label: "key".into(),
                ..none()
            },
            &all[1..3],
        ),
        (
            Query {
                action: "tenant.removed".into(),
                ..none()
            },
            &all[..1],
        ),
        (
            Query {
                actor: "operator ann".into(),
                from_ms: Some(first_ms),
                ..none()
            },
            &all[..],
        ),
        (
            Query {
                actor: "operator '; --\0".into(),
                ..none()
            },
            &[],
        ),
        (
            Query {
                to_ms: Some(first_ms),
                ..none()
            },
            &[],
        ),
    ] {
        assert_eq!(world.audited(query.clone()).await, expected, "{query:?}");
    }
    assert_eq!(
        world
            .archive
            .audit_records(none(), Some(5), 2)
            .await
            .unwrap(),
        all[2..4]
    );

    let mut empty = World::new().await;
    empty.set(&postgres, false).await;
    empty.settle().await;
    empty.audit("key", "k2", "revoked", 1).await;
    let continued = empty.audited(none()).await;
    assert_eq!((continued[0].seq, &continued[1..]), (Some(7), &all[..]));
    empty
        .archive
        .delete_expired_audit(first_ms + 500 * 24 * 3_600_000)
        .await
        .unwrap();
    assert_eq!(empty.audited(none()).await, continued[..4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_accepts_and_never_answers_is_passed_over() {
    let (postgres, silent) = (
        Postgres::start(None).await,
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let url = postgres
        .url()
        .replacen('@', &format!("@{},", silent.local_addr().unwrap()), 1);
    let database = Database::new(&url, "ours", None).unwrap();
    let is_prepared = async || database.prepare().await.is_ok();
    eventually("the second server", is_prepared).await;
    assert_eq!(rows(&postgres, "true"), 0);
}

#[test]
fn an_empty_cursor_keeps_the_upper_bound() {
    let query = Query::default().below(Some("l-5"));
    assert_eq!(query.below(Some("")).below, "l-5");
}
