//! The driver with a slow or full store.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_platform::backbone::Request;
use longspan_proto::{
    ids::{BootId, Generation, RoomName, Stream},
    wire::Role,
};
use longspan_tests::{TIMEOUT, within};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::{
    Candidate, Driver, Handle, Leadership, Message, Session, election, pushes, renewals::Renewals,
};
use crate::tests::test_etcd;
use longspan_core::{
    limits::Limits,
    state::{Caller, Claim, Join, key::Key, query, resource, version},
};
use longspan_store::{
    Error, LeaseId, Order, Revision, Snapshot, Store, Txn, Watch, Write, embedded::Embedded,
};

/// Of the election. The store's leases live longer, so that a busy machine does not end them.
const TTL: Duration = Duration::from_millis(30);

struct SlowStore {
    inner: Embedded,
    renewals: watch::Sender<u32>,
    /// Leases that were created.
    grants: AtomicU32,
    /// Each read, except those before the election, blocks until there were this many renewals.
    renewals_per_read: u32,
    /// Reads wait while it is locked.
    disk: tokio::sync::Mutex<()>,
    /// Writes of nodes' resources fail, and their times are sent to `refused`.
    full: AtomicBool,
    refused: mpsc::UnboundedSender<Instant>,
    _data: tempfile::TempDir,
}

impl SlowStore {
    async fn new(renewals_per_read: u32) -> (Arc<SlowStore>, mpsc::UnboundedReceiver<Instant>) {
        let data = tempfile::tempdir().unwrap();
        let (refused, refusals) = mpsc::unbounded_channel();
        let store = SlowStore {
            inner: Embedded::open(&data.path().join("store")).await.unwrap(),
            renewals: watch::Sender::new(0),
            grants: AtomicU32::new(0),
            renewals_per_read,
            disk: Default::default(),
            full: AtomicBool::new(false),
            refused,
            _data: data,
        };
        (Arc::new(store), refusals)
    }

    /// Blocks the thread until the election was renewed this often.
    fn compute(&self, times: u32) {
        let due = *self.renewals.borrow() + times;
        let deadline = Instant::now() + TIMEOUT;
        while *self.renewals.borrow() < due {
            assert!(Instant::now() < deadline, "nobody renews the election");
            std::thread::yield_now();
        }
    }

    /// Waits until the election was renewed this often.
    async fn renewed(&self, times: u32) {
        let mut renewals = self.renewals.subscribe();
        let due = *renewals.borrow() + times;
        within("renewals", renewals.wait_for(|n| *n >= due))
            .await
            .unwrap();
    }
}

impl Store for SlowStore {
    fn read<'a>(
        &'a self,
        prefix: &'a str,
        at: Option<Revision>,
    ) -> BoxFuture<'a, Result<Snapshot, Error>> {
        async move {
            if ![Key::Election, version::KEY]
                .map(|key| key.to_string())
                .contains(&prefix.to_owned())
            {
                self.compute(self.renewals_per_read);
            }
            drop(self.disk.lock().await);
            self.inner.read(prefix, at).await
        }
        .boxed()
    }

    fn range<'a>(
        &'a self,
        prefix: &'a str,
        order: Order,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Snapshot, Error>> {
        self.inner.range(prefix, order, after, limit)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, Error>> {
        let of_node = |write: &Write| write.key().contains("/nodes/");
        if self.full.load(Ordering::Relaxed) && txn.writes.iter().any(of_node) {
            let _ = self.refused.send(Instant::now());
            return std::future::ready(Err(Error::Unavailable("it is full".into()))).boxed();
        }
        self.inner.commit(txn)
    }

    fn watch(&self, prefix: &str, from: Revision) -> Watch {
        self.inner.watch(prefix, from)
    }

    fn grant(&self, lease: LeaseId, _: Duration) -> BoxFuture<'_, Result<(), Error>> {
        self.grants.fetch_add(1, Ordering::Relaxed);
        self.inner.grant(lease, Duration::from_secs(600))
    }

    fn keep_alive(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.renewals.send_modify(|n| *n += 1);
        self.inner.keep_alive(lease)
    }

    fn revoke(&self, lease: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.revoke(lease)
    }

    fn compact(&self, before: Revision) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.compact(before)
    }
}

fn candidate() -> Candidate {
    Candidate {
        id: "controller-1".parse().unwrap(),
        url: "http://127.0.0.1:1".into(),
        http: None,
        machine: None,
    }
}

/// A driver that leads.
async fn leading(store: &Arc<SlowStore>, election_ttl: Duration) -> (Handle, CancellationToken) {
    let limits = Limits {
        election_ttl,
        ..Limits::default()
    };
    let (driver, handle) = Driver::new(candidate(), limits, store.clone());
    let shutdown = CancellationToken::new();
    tokio::spawn(driver.run(false, shutdown.clone()));
    let mut leadership = handle.leadership.clone();
    within(
        "a change of the leader",
        leadership.wait_for(|s| *s == Leadership::Own),
    )
    .await
    .unwrap();
    (handle, shutdown)
}

#[tokio::test]
async fn election_is_renewed_while_a_large_store_is_read() {
    let (store, _refused) = SlowStore::new(3).await;
    let (_handle, shutdown) = leading(&store, TTL).await;
    assert_eq!(
        store.grants.load(Ordering::Relaxed),
        1,
        "it keeps its first term"
    );
    shutdown.cancel();
}

#[tokio::test]
async fn election_is_renewed_while_a_read_waits_for_the_disk() {
    let (store, _refused) = SlowStore::new(0).await;
    store.grant(SESSION, TTL).await.unwrap();
    let stall = store.disk.lock().await;
    let mut renewals = Renewals::begin(store.clone(), SESSION, TTL / 3);
    store.renewed(3).await;
    assert!(renewals.next().now_or_never().is_none());
    drop(stall);
    assert_eq!(renewals.next().await.1, Ok(()));
}

/// Rooms in the store when a controller is elected.
fn rooms() -> usize {
    let rooms = std::env::var("LONGSPAN_TEST_ROOMS").ok();
    rooms.map_or(10_000, |rooms| rooms.parse().expect("a number"))
}

/// A controller is elected with many rooms in the store; it must not lose the election.
async fn leads_without_losing_the_election(store: Arc<dyn Store>) {
    let value = longspan_store::encode(&resource::Room {
        created_ms: 1,
        group: None,
        moved: None,
        moving: None,
        last_move: None,
        countries: Vec::new(),
    });
    let put = |n: usize| Write::Put {
        key: Key::Room(RoomName {
            tenant: "default".parse().unwrap(),
            room: format!("room-{n}").parse().unwrap(),
        })
        .to_string(),
        value: value.clone(),
        lease: None,
    };
    let numbers: Vec<usize> = (0..rooms()).collect();
    for together in numbers.chunks(6_400) {
        let commits = together.chunks(100).map(|some| {
            let (compares, writes) = (Vec::new(), some.iter().map(|n| put(*n)).collect());
            store.commit(Txn { compares, writes })
        });
        futures_util::future::try_join_all(commits).await.unwrap();
    }

    let begun = Instant::now();
    let (driver, handle) = Driver::new(candidate(), Limits::default(), store.clone());
    let shutdown = CancellationToken::new();
    let running = tokio::spawn(driver.run(false, shutdown.clone()));
    let mut leadership = handle.leadership.clone();
    let leads = leadership.wait_for(|s| *s == Leadership::Own);
    tokio::time::timeout(7 * TIMEOUT, leads)
        .await
        .unwrap()
        .unwrap();
    let led = begun.elapsed();
    let first = handle.inspect(|state| query::version(state).election).await;
    let answered = begun.elapsed();
    // Longer than the lease's TTL.
    tokio::time::sleep(Limits::default().election_ttl.mul_f64(1.5)).await;
    let now = handle.inspect(|state| query::version(state).election).await;
    println!(
        "{} rooms: it leads after {led:?}, answers after {answered:?}",
        rooms()
    );
    assert!(first.is_some() && now == first, "{first:?}, then {now:?}");
    let key = Key::Election.to_string();
    let stored = store.read(&key, None).await.unwrap().entries;
    assert_eq!(stored.first().map(|entry| entry.revision), first);
    shutdown.cancel();
    within("it stops", running).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn large_embedded_store_does_not_cost_the_election() {
    let data = tempfile::tempdir().unwrap();
    let store = Embedded::open(&data.path().join("store")).await;
    leads_without_losing_the_election(Arc::new(store.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_etcd_does_not_cost_the_election() {
    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    leads_without_losing_the_election(Arc::new(server.store().await)).await;
}

/// The edge's session.
const SESSION: LeaseId = 7;

/// The join of a node without any state.
fn new_node(id: &str, role: Role) -> Join {
    let node = resource::Node {
        id: id.parse().unwrap(),
        role,
        boot: BootId(1),
        region: "hk".parse().unwrap(),
        zone: "a".parse().unwrap(),
        country: String::new(),
        city: String::new(),
        lat: 22.0,
        lon: 114.0,
        quic: Vec::new(),
        nets: Vec::new(),
        http: String::new(),
        rtmp: String::new(),
        admin: String::new(),
        version: longspan_proto::version::RELEASE.into(),
        features: resource::AllFeatures,
        attached: Vec::new(),
        tenant_edge: None,
    };
    Join {
        ttl: Duration::ZERO,
        node,
        session: if role == Role::Edge { SESSION } else { 0 },
        highest: Generation(0),
        revision: 0,
        table: None,
        held: None,
        streams: Vec::new(),
        carries: false,
        sealed: Vec::new(),
        snapshot: 0,
        store: None,
        disk: 0,
        groups: Vec::new(),
        caller: Caller::default(),
    }
}

/// A message that is sent again when it is processed, so that the queue is never empty.
fn endless(messages: mpsc::Sender<Message>) -> Message {
    Message::Platform(Request::Inspect(Box::new(move |_| {
        let again = endless(messages.clone());
        let _ = messages.try_send(again);
    })))
}

#[tokio::test]
async fn election_is_renewed_while_messages_never_end() {
    let (store, _refused) = SlowStore::new(0).await;
    let (handle, shutdown) = leading(&store, TTL).await;
    let sent = handle.messages.send(endless(handle.messages.clone())).await;
    assert!(sent.is_ok());
    store.renewed(5).await;
    shutdown.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_is_renewed_while_the_loop_computes() {
    let (store, _refused) = SlowStore::new(0).await;
    let (handle, shutdown) = leading(&store, TTL).await;
    let began = *store.renewals.borrow();
    let (renewals, deadline) = (store.renewals.subscribe(), Instant::now() + TIMEOUT);
    let (done, computed) = oneshot::channel();
    let compute = Message::Platform(Request::Inspect(Box::new(move |_| {
        while *renewals.borrow() < began + 5 && Instant::now() < deadline {
            std::thread::yield_now();
        }
        let _ = done.send(*renewals.borrow());
    })));
    assert!(handle.messages.send(compute).await.is_ok());
    assert!(within("computed", computed).await.unwrap() >= began + 5);
    shutdown.cancel();
}

#[tokio::test]
async fn store_without_writes_is_retried_with_backoff() {
    let (store, mut refused) = SlowStore::new(0).await;
    let (handle, shutdown) = leading(&store, Duration::from_secs(3)).await;
    let join = async |id, role| {
        let (pushes, queue) = pushes::channel(4_096, Default::default());
        let (close, closed) = oneshot::channel();
        let joined = handle.request(|reply| Message::Join {
            join: Box::new(new_node(id, role)),
            to: Session { pushes, close },
            reply,
        });
        joined.await.expect("it leads").expect("it is welcome");
        (queue, closed)
    };
    let _edge = join("hk-edge", Role::Edge).await;
    let room = RoomName {
        tenant: "default".parse().unwrap(),
        room: "class".parse().unwrap(),
    };
    let mut streams = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        let stream: Stream = name.parse().unwrap();
        let claim = Claim {
            proposal: Default::default(),
            session: SESSION,
            conn: None,
            edge: "hk-edge".parse().unwrap(),
            room: room.clone(),
            stream: stream.clone(),
            identity: "ann".into(),
        };
        let granted = handle.request(|reply| Message::Claim(claim, reply)).await;
        let granted = granted.expect("it leads").expect("nobody holds it");
        streams.push((stream, granted.generation));
    }

    store.full.store(true, Ordering::Relaxed);
    let _relay = join("hk-relay", Role::Relay).await;
    let first = within("a refusal", refused.recv()).await.unwrap();
    let mut last = first;
    for (stream, generation) in streams {
        // Deletions still succeed.
        let released = handle.request(|reply| Message::Release {
            session: SESSION,
            room: room.clone(),
            stream,
            generation,
            reply,
        });
        released.await.expect("it leads");
        last = within("a refusal", refused.recv()).await.unwrap();
    }
    // Half of 100, 200, 400, 800 and 1,600 ms at least: a sleep never ends early.
    assert!(last - first >= Duration::from_millis(1_550));

    store.full.store(false, Ordering::Relaxed);
    let key = Key::Node("hk-relay".parse().unwrap()).to_string();
    wait_for_key(&store, &key).await;
    shutdown.cancel();
}

async fn wait_for_key(store: &SlowStore, prefix: &str) {
    within("the key", async {
        while store.read(prefix, None).await.unwrap().entries.is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn follower_checks_the_leader_again_after_a_compaction() {
    let data = tempfile::tempdir().unwrap();
    let store = Embedded::open(&data.path().join("store")).await.unwrap();
    // More changes than the store's history holds.
    for _ in 0..101 {
        let put = |n| Write::Put {
            key: format!("/{n}"),
            value: String::new(),
            lease: None,
        };
        let (compares, writes) = (Vec::new(), (0..100).map(put).collect());
        store.commit(Txn { compares, writes }).await.unwrap();
    }
    assert_eq!(
        within("the end", election::wait_for_end(&store, 0)).await,
        Ok(())
    );
}
