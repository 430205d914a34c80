//! The tests that every store has to pass. Each case gets its own prefix.

use std::{sync::Arc, time::Duration};

use longspan_tests::within;

use crate::{
    Batch, Compare, Entry, Error, Event, MAX_OPERATIONS, MAX_VALUE, Order, Snapshot, Store, Txn,
    Write, embedded::Embedded, test_etcd,
};

fn put(key: &str, value: &str) -> Write {
    Write::Put {
        key: key.into(),
        value: value.into(),
        lease: None,
    }
}

fn leased(key: &str, lease: i64) -> Write {
    Write::Put {
        key: key.into(),
        value: "leased".into(),
        lease: Some(lease),
    }
}

fn txn(compares: &[Compare], writes: &[Write]) -> Txn {
    Txn {
        compares: compares.into(),
        writes: writes.into(),
    }
}

fn keys(snapshot: &Snapshot) -> Vec<&str> {
    snapshot.entries.iter().map(|e| &*e.key).collect()
}

async fn reads_are_ordered_and_can_be_of_earlier_revisions(s: &dyn Store, p: &str) {
    let [a, b, beside] = [format!("{p}a"), format!("{p}b"), format!("{p}\u{7f}")];
    let outside = format!("{}~", p.trim_end_matches('/'));
    let first = s
        .commit(txn(&[], &[put(&b, "1"), put(&a, "1"), put(&outside, "1")]))
        .await
        .unwrap();
    let second = s.commit(txn(&[], &[put(&a, "2")])).await.unwrap();
    s.commit(txn(&[], &[Write::Delete(b.clone()), put(&beside, "3")]))
        .await
        .unwrap();
    assert!(second > first);
    let now = s.read(p, None).await.unwrap();
    assert_eq!(keys(&now), [&a, &beside]);
    assert_eq!(now.entries[0].revision, second);
    let then = s.read(p, Some(first)).await.unwrap();
    assert_eq!(then.revision, first);
    let values: Vec<&str> = then.entries.iter().map(|e| &*e.value).collect();
    assert_eq!((keys(&then), values), (vec![&*a, &*b], vec!["1", "1"]));
    let ahead = now.revision + 1_000;
    assert_eq!(s.read(p, Some(ahead)).await, Err(Error::Future));
}

async fn ranges_page_in_both_orders_and_get_is_exact(s: &dyn Store, p: &str) {
    let key = |name: &str| format!("{p}{name}");
    let writes = ["j", "k/a", "k/ab", "k/b", "k/c", "l"].map(|name| put(&key(name), name));
    s.commit(txn(&[], &writes)).await.unwrap();
    for (order, after, limit, expected) in [
        (Order::Ascending, None, 2, "k/a k/ab"),
        (Order::Ascending, Some("k/a"), 2, "k/ab k/b"),
        (Order::Ascending, Some("k/bb"), 9, "k/c"),
        (Order::Ascending, Some("a"), 1, "k/a"),
        (Order::Ascending, Some("z"), 9, ""),
        (Order::Descending, None, 3, "k/c k/b k/ab"),
        (Order::Descending, Some("k/b"), usize::MAX, "k/ab k/a"),
        (Order::Descending, Some("z"), 1, "k/c"),
        (Order::Descending, Some("a"), 9, ""),
    ] {
        let (prefix, after) = (key("k/"), after.map(key));
        let range = s.range(&prefix, order, after.as_deref(), limit).await;
        let entries = range.unwrap().entries;
        let values: Vec<&str> = entries.iter().map(|entry| &*entry.value).collect();
        assert_eq!(values.join(" "), expected, "{order:?} after {after:?}");
    }
    assert_eq!(&*s.get(&key("k/a")).await.unwrap().unwrap().value, "k/a");
    assert_eq!(s.get(&key("k/")).await, Ok(None));
}

async fn large_reads_are_whole(s: &dyn Store, p: &str) {
    for chunk in 0..26 {
        let names = (0..100).map(|n| format!("{p}{:05}", chunk * 100 + n));
        let writes: Vec<Write> = names.map(|key| put(&key, "x")).collect();
        s.commit(txn(&[], &writes)).await.unwrap();
    }
    let all = s.read(p, None).await.unwrap();
    assert_eq!(all.entries.len(), 2_600);
    assert!(all.entries.is_sorted_by(|a, b| a.key < b.key));
}

async fn commits_are_atomic(s: &dyn Store, p: &str) {
    let [a, b] = [format!("{p}a"), format!("{p}b")];
    let absent = || Compare::Absent(a.clone());
    let first = s.commit(txn(&[absent()], &[put(&a, "1")])).await.unwrap();
    let refused = [
        absent(),
        Compare::Present(b.clone()),
        Compare::Revision(a.clone(), first - 1),
        Compare::Revision(b.clone(), first),
        Compare::Value(a.clone(), "2".into()),
        Compare::Value(b.clone(), "1".into()),
    ];
    for compare in refused {
        let result = s
            .commit(txn(
                std::slice::from_ref(&compare),
                &[put(&a, "no"), put(&b, "no")],
            ))
            .await;
        assert_eq!(result, Err(Error::Conflict), "{compare:?}");
    }
    let all = [
        Compare::Present(a.clone()),
        Compare::Revision(a.clone(), first),
        Compare::Value(a.clone(), "1".into()),
        Compare::Absent(b.clone()),
    ];
    let second = s.commit(txn(&all, &[put(&b, "yes")])).await.unwrap();
    let now = s.read(p, None).await.unwrap();
    let result: Vec<_> = now
        .entries
        .iter()
        .map(|e| (&*e.value, e.revision))
        .collect();
    assert_eq!(result, [("1", first), ("yes", second)]);
}

async fn commits_without_effect_make_no_revision(s: &dyn Store, p: &str) {
    let key = format!("{p}a");
    let first = s.commit(txn(&[], &[put(&key, "1")])).await.unwrap();
    let delete = Write::Delete(format!("{p}not-there"));
    assert_eq!(s.commit(txn(&[], &[delete])).await, Ok(first));
    let again = s.commit(txn(&[], &[put(&key, "1")])).await.unwrap();
    assert_eq!(again, first + 1, "the same value is a change all the same");
}

async fn one_of_many_concurrent_commits_succeeds(s: &dyn Store, p: &str) {
    let key = format!("{p}a");
    let race = (0..16).map(|n| {
        let put = put(&key, &n.to_string());
        s.commit(txn(&[Compare::Absent(key.clone())], &[put]))
    });
    let result = futures_util::future::join_all(race).await;
    assert_eq!(result.iter().filter(|r| r.is_ok()).count(), 1);
    let lost = result.iter().filter(|r| **r == Err(Error::Conflict));
    assert_eq!(lost.count(), 15);
}

async fn exceeded_limits_are_named(s: &dyn Store, p: &str) {
    let a = format!("{p}a");
    let twice = [put(&a, "1"), Write::Delete(a.clone())];
    let many: Vec<Write> = (0..=MAX_OPERATIONS)
        .map(|n| put(&format!("{p}{n}"), ""))
        .collect();
    let long = [put(&a, &"x".repeat(MAX_VALUE + 1))];
    for writes in [&twice[..], &many, &long] {
        let result = s.commit(txn(&[], writes)).await;
        assert!(matches!(result, Err(Error::Invalid(_))), "{result:?}");
    }
    let most = [put(&a, &"x".repeat(MAX_VALUE))];
    assert!(s.commit(txn(&[], &most)).await.is_ok());
    assert!(
        s.commit(txn(&[], &many[..MAX_OPERATIONS])).await.is_ok(),
        "exactly the limit is fine"
    );
}

async fn watch_delivers_past_and_new_changes_in_order(s: &dyn Store, p: &str) {
    let [a, b] = [format!("{p}a"), format!("{p}b")];
    s.commit(txn(&[], &[put(&a, "0")])).await.unwrap();
    let first = s.commit(txn(&[], &[put(&a, "1")])).await.unwrap();
    let second = s
        .commit(txn(&[], &[put(&b, "1"), Write::Delete(a.clone())]))
        .await
        .unwrap();
    let mut watch = s.watch(p, first);
    let entry = |key: &str, value: &str, revision| Entry {
        key: key.into(),
        value: value.into(),
        revision,
        lease: None,
    };
    let batch = within("a change", watch.next()).await.unwrap();
    let expected = Batch {
        revision: first,
        events: vec![Event::Put(entry(&a, "1", first))],
    };
    assert_eq!(batch, expected);
    let batch = within("a change", watch.next()).await.unwrap();
    assert_eq!(batch.revision, second);
    assert_eq!(batch.events.len(), 2, "one revision is one batch");
    assert!(batch.events.contains(&Event::Put(entry(&b, "1", second))));
    assert!(batch.events.contains(&Event::Delete(Arc::from(&*a))));

    let outside = format!("{}~", p.trim_end_matches('/'));
    s.commit(txn(&[], &[put(&outside, "1")])).await.unwrap();
    let third = s.commit(txn(&[], &[put(&a, "2")])).await.unwrap();
    assert_eq!(
        within("a change", watch.next()).await.unwrap().revision,
        third
    );

    let mut later = s.watch(p, third + 2);
    s.commit(txn(&[], &[put(&a, "3")])).await.unwrap();
    let due = s.commit(txn(&[], &[put(&a, "4")])).await.unwrap();
    let result = within("a change", later.next()).await.unwrap();
    assert_eq!(result.revision, due, "a watch from the future waits for it");
}

async fn keys_are_deleted_with_their_lease(s: &dyn Store, p: &str) {
    let [a, b, c, free] = ["a", "b", "c", "free"].map(|name| format!("{p}{name}"));
    let ended = Err(Error::LeaseNotFound(41));
    assert_eq!(s.keep_alive(41).await, ended);
    assert_eq!(s.revoke(41).await, ended);
    let result = s.commit(txn(&[], &[put(&free, "1"), leased(&a, 41)])).await;
    assert_eq!(result, Err(Error::LeaseNotFound(41)));
    assert_eq!(keys(&s.read(p, None).await.unwrap()), [""; 0]);

    s.grant(41, Duration::from_secs(60)).await.unwrap();
    let again = s.grant(41, Duration::from_secs(60)).await;
    assert_eq!(again, Err(Error::LeaseExists(41)));
    s.keep_alive(41).await.unwrap();
    let writes = [leased(&a, 41), leased(&b, 41), leased(&c, 41)];
    let made = s.commit(txn(&[], &writes)).await.unwrap();
    let now = s.read(p, None).await.unwrap();
    assert!(now.entries.iter().all(|e| e.lease == Some(41)));
    // A put without a lease removes the key from its lease.
    s.commit(txn(&[], &[put(&b, "kept")])).await.unwrap();
    let mut watch = s.watch(p, made + 2);
    s.revoke(41).await.unwrap();
    let batch = within("a change", watch.next()).await.unwrap();
    assert_eq!(batch.events.len(), 2, "its keys go at one revision");
    assert_eq!(keys(&s.read(p, None).await.unwrap()), [&b]);
    assert_eq!(s.keep_alive(41).await, ended);
    s.grant(41, Duration::from_secs(60))
        .await
        .expect("an id is free again once its lease has ended");
    s.revoke(41).await.unwrap();
}

async fn lease_without_renewal_expires(s: &dyn Store, p: &str) {
    let [dies, lives] = [format!("{p}dies"), format!("{p}lives")];
    let ttl = Duration::from_secs(2);
    s.grant(51, ttl).await.unwrap();
    s.grant(52, ttl).await.unwrap();
    let writes = [leased(&dies, 51), leased(&lives, 52)];
    let made = s.commit(txn(&[], &writes)).await.unwrap();
    let mut watch = s.watch(p, made + 1);
    let gone = {
        let mut keep = tokio::time::interval(Duration::from_millis(300));
        within("the lease expires", async {
            loop {
                tokio::select! {
                    batch = watch.next() => break batch.unwrap(),
                    _ = keep.tick() => s.keep_alive(52).await.unwrap(),
                }
            }
        })
        .await
    };
    assert_eq!(gone.events, [Event::Delete(Arc::from(&*dies))]);
    assert_eq!(keys(&s.read(p, None).await.unwrap()), [&lives]);
    assert_eq!(s.keep_alive(51).await, Err(Error::LeaseNotFound(51)));
    s.revoke(52).await.unwrap();
}

async fn the_era_only_rises(s: &dyn Store, _: &str) {
    assert_eq!(crate::era::at_least(s, 0, None).await, Ok(0));
    assert_eq!(crate::era::at_least(s, 3, None).await, Ok(3));
    assert_eq!(crate::era::at_least(s, 1, None).await, Ok(3));
    let fence = Compare::Present("/nobody/leads".into());
    let refused = crate::era::at_least(s, 4, Some(fence)).await;
    assert_eq!(refused, Err(Error::Conflict));
    assert_eq!(crate::era::at_least(s, 0, None).await, Ok(3));
}

async fn compaction_deletes_history_only(s: &dyn Store, p: &str) {
    let key = format!("{p}a");
    s.commit(txn(&[], &[put(&key, "1")])).await.unwrap();
    let now = s.commit(txn(&[], &[put(&key, "2")])).await.unwrap();
    let before = s.read(p, None).await.unwrap();
    s.compact(now).await.unwrap();
    s.compact(now).await.expect("again");
    assert_eq!(s.read(p, None).await.unwrap(), before);
    let mut watch = s.watch(p, now);
    assert_eq!(
        within("a change", watch.next()).await.unwrap().revision,
        now
    );
}

/// Runs all cases one after another, each below its own prefix.
async fn suite(store: &dyn Store) {
    macro_rules! cases {
        ($($case:ident),* $(,)?) => {$(
            $case(store, concat!("/test/", stringify!($case), "/")).await;
        )*};
    }
    cases!(
        reads_are_ordered_and_can_be_of_earlier_revisions,
        large_reads_are_whole,
        ranges_page_in_both_orders_and_get_is_exact,
        commits_are_atomic,
        commits_without_effect_make_no_revision,
        one_of_many_concurrent_commits_succeeds,
        exceeded_limits_are_named,
        watch_delivers_past_and_new_changes_in_order,
        keys_are_deleted_with_their_lease,
        lease_without_renewal_expires,
        the_era_only_rises,
        compaction_deletes_history_only,
    );
}

#[tokio::test]
async fn the_embedded_store_conforms() {
    let folder = tempfile::tempdir().unwrap();
    let store = Embedded::open(&folder.path().join("store.redb")).await;
    suite(&store.unwrap()).await;
}

#[tokio::test]
async fn etcd_conforms() {
    for program in test_etcd::programs() {
        let server = test_etcd::Server::start(&program).await;
        suite(&server.store().await).await;
    }
}

#[tokio::test]
async fn etcd_watch_continues_after_an_outage_and_reports_compaction() {
    for program in test_etcd::programs() {
        let mut server = test_etcd::Server::start(&program).await;
        let store = server.store().await;
        let first = store.commit(txn(&[], &[put("/w/a", "1")])).await.unwrap();
        let mut watch = store.watch("/w/", first);
        assert_eq!(
            within("a change", watch.next()).await.unwrap().revision,
            first
        );
        server.kill();
        let result = store.commit(txn(&[], &[put("/w/a", "2")])).await;
        assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
        let result = store.read("/w/", None).await;
        let Err(Error::Unavailable(why)) = result else {
            panic!("{result:?}")
        };
        let port = server.endpoint();
        assert!(why.contains(&port) && why.contains("refused"), "{why}");
        server.run();
        server.answers().await;
        let second = store.commit(txn(&[], &[put("/w/a", "3")])).await.unwrap();
        assert_eq!(
            within("a change", watch.next()).await.unwrap().revision,
            second
        );

        let mut raw = etcd_client::Client::connect([server.endpoint()], None)
            .await
            .unwrap();
        raw.compact(second as i64, None).await.unwrap();
        let mut late = store.watch("/w/", first);
        let result = within("a change", late.next()).await;
        assert_eq!(result, Err(Error::Compacted { oldest: second }));
        let result = store.read("/w/", Some(first)).await;
        assert!(matches!(result, Err(Error::Compacted { .. })), "{result:?}");
    }
}

#[tokio::test]
async fn hanging_etcd_is_unavailable_after_the_timeout() {
    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let store = server.store().await;
    server.stop();
    let result = within("a commit", store.commit(txn(&[], &[put("/h", "1")]))).await;
    server.signal("CONT");
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
    within("etcd answers", server.answers()).await;
}

#[tokio::test]
async fn endpoints_are_checked_and_dead_ones_skipped() {
    use crate::etcd::{Etcd, EtcdConfig};
    let timeout = Duration::from_secs(2);
    let none = Etcd::open(EtcdConfig::open_to_all(vec![]), timeout)
        .await
        .err();
    assert_eq!(none.as_deref(), Some("no etcd endpoint is configured"));
    let odd = Etcd::open(
        EtcdConfig::open_to_all(vec!["localhost:2379".into()]),
        timeout,
    )
    .await
    .err();
    assert!(odd.expect("refused").contains("\"localhost:2379\""));

    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", dead.local_addr().unwrap());
    drop(dead);
    let both = Etcd::open(
        EtcdConfig::open_to_all(vec![address, server.endpoint()]),
        timeout,
    )
    .await;
    let both = both.unwrap();
    for _ in 0..10 {
        both.read("/", None).await.expect("the other one answers");
    }
}

/// A client of these servers, in this order.
async fn over(servers: &[&test_etcd::Server]) -> crate::etcd::Etcd {
    let endpoints: Vec<String> = servers.iter().map(|s| s.endpoint()).collect();
    let config = crate::etcd::EtcdConfig::open_to_all(endpoints);
    let store = crate::etcd::Etcd::open(config, Duration::from_secs(3)).await;
    store.expect("valid endpoints")
}

#[tokio::test]
async fn calls_succeed_while_one_member_of_three_is_dead() {
    for program in test_etcd::programs() {
        let mut members = test_etcd::Server::cluster(&program, 3).await;
        members[0].kill();
        let store = over(&members.iter().collect::<Vec<_>>()).await;
        // The other members may have to elect a leader first.
        within("a leader", members[1].answers()).await;
        for n in 1..=50 {
            let key = format!("/dead/{n}");
            store.grant(n, Duration::from_secs(60)).await.unwrap();
            let made = store.commit(txn(&[], &[leased(&key, n)])).await.unwrap();
            let mut watch = store.watch(&key, made);
            assert_eq!(
                within("a change", watch.next()).await.unwrap().revision,
                made
            );
            store.keep_alive(n).await.unwrap();
            store.revoke(n).await.unwrap();
        }
    }
}

#[tokio::test]
async fn calls_and_watches_leave_a_member_without_leader() {
    for program in test_etcd::programs() {
        // The first of two members loses the other one and thus the majority. A separate server stands for the
        // majority side of the partition.
        let mut pair = test_etcd::Server::cluster(&program, 2).await;
        let beside = test_etcd::Server::start(&program).await;
        let store = over(&[&pair[0], &beside]).await;
        let first = store.commit(txn(&[], &[put("/cut/a", "1")])).await.unwrap();
        let mut watch = store.watch("/cut/", first);
        assert_eq!(
            within("a change", watch.next()).await.unwrap().revision,
            first
        );
        pair[1].kill();
        let writing = async {
            let mut every = tokio::time::interval(Duration::from_millis(100));
            loop {
                every.tick().await;
                // Calls that reach the first member before it notices this are never answered.
                let _ = store.commit(txn(&[], &[put("/cut/a", "2")])).await;
            }
        };
        let batch = within("a change", async {
            tokio::select! {
                never = writing => never,
                batch = watch.next() => batch.unwrap(),
            }
        });
        assert!(batch.await.revision > first);
        store.read("/cut/", None).await.expect("the one beside");
    }
}

#[tokio::test]
async fn calls_skip_a_hanging_member() {
    let program = &test_etcd::programs()[0];
    let [hangs, answers] = [
        test_etcd::Server::start(program).await,
        test_etcd::Server::start(program).await,
    ];
    let store = over(&[&hangs, &answers]).await;
    store.read("/", None).await.unwrap();
    hangs.stop();
    store.read("/", None).await.expect("there is time left");
    store.commit(txn(&[], &[put("/h", "1")])).await.unwrap();
}

#[tokio::test]
async fn slow_watch_receives_megabytes_at_once() {
    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let store = server.store().await;
    let long = "x".repeat(MAX_VALUE);
    let first = store.commit(txn(&[], &[put("/w/0", &long)])).await.unwrap();
    // 6 MB, above tonic's default limit of 4 MB.
    for n in 1..100 {
        let write = put(&format!("/w/{n}"), &long);
        store.commit(txn(&[], &[write])).await.unwrap();
    }
    let mut watch = store.watch("/w/", first);
    for n in 0..100 {
        assert_eq!(
            within("a change", watch.next()).await.unwrap().revision,
            first + n
        );
    }
    assert_eq!(store.read("/w/", None).await.unwrap().entries.len(), 100);
}

#[tokio::test]
async fn full_etcd_error_says_what_to_do() {
    let program = &test_etcd::programs()[0];
    let quota = ["--quota-backend-bytes", "2000000"];
    let server = test_etcd::Server::start_with(program, &quota).await;
    let store = server.store().await;
    let long = "x".repeat(MAX_VALUE);
    let why = loop {
        match store.commit(txn(&[], &[put("/full", &long)])).await {
            Ok(_) => {}
            Err(why) => break why.to_string(),
        }
    };
    assert!(why.contains("full") && why.contains("defrag"), "{why}");
}
