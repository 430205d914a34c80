//! The embedded store on a faulty disk, which is simulated below redb.

use std::{
    io,
    ops::Bound,
    sync::{
        Condvar, Mutex,
        atomic::{AtomicI32, AtomicU32, Ordering},
    },
};

use longspan_tests::{TIMEOUT, eventually, within};
use redb::{BackendError, Builder, StorageBackend, backends::FileBackend};

use super::*;
use crate::{Event, Write};

const ENOSPC: i32 = 28;
const EIO: i32 = 5;

/// The faults of a disk.
#[derive(Debug, Default)]
struct Faults {
    /// The `errno` of failing writes; 0: none fail.
    error: AtomicI32,
    /// The number of writes and flushes that succeed before.
    spared: AtomicU32,
    /// Flushes hang.
    hangs: Mutex<bool>,
    goes_on: Condvar,
}

impl Faults {
    fn fail(&self, error: i32, spared: u32) {
        self.spared.store(spared, Ordering::SeqCst);
        self.error.store(error, Ordering::SeqCst);
    }

    fn mend(&self) {
        self.error.store(0, Ordering::SeqCst);
    }

    fn hang(&self, hangs: bool) {
        *self.hangs.lock().unwrap() = hangs;
        self.goes_on.notify_all();
    }

    fn check(&self) -> io::Result<()> {
        let error = self.error.load(Ordering::SeqCst);
        let spare = |n: u32| n.checked_sub(1);
        let (order, load) = (Ordering::SeqCst, Ordering::SeqCst);
        if error == 0 || self.spared.try_update(order, load, spare).is_ok() {
            return Ok(());
        }
        Err(io::Error::from_raw_os_error(error))
    }
}

#[derive(Debug)]
struct Faulty(FileBackend, Arc<Faults>);

type Range = Bound<u64>;

impl StorageBackend for Faulty {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        let hangs = self.1.hangs.lock().unwrap();
        drop(self.1.goes_on.wait_while(hangs, |hangs| *hangs).unwrap());
        self.1.check()?;
        self.0.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.1.check()?;
        self.0.write(offset, data)
    }
    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }
    fn try_lock_range(&self, start: Range, end: Range) -> Result<bool, BackendError> {
        self.0.try_lock_range(start, end)
    }
    fn try_lock_shared_range(&self, start: Range, end: Range) -> Result<bool, BackendError> {
        self.0.try_lock_shared_range(start, end)
    }
    fn lock_range(&self, start: Range, end: Range) -> Result<(), BackendError> {
        self.0.lock_range(start, end)
    }
    fn lock_shared_range(&self, start: Range, end: Range) -> Result<(), BackendError> {
        self.0.lock_shared_range(start, end)
    }
    fn unlock_range(&self, start: Range, end: Range) -> Result<(), BackendError> {
        self.0.unlock_range(start, end)
    }
    fn query_lock_range(&self, start: Range, end: Range) -> Result<bool, BackendError> {
        self.0.query_lock_range(start, end)
    }
}

async fn on(path: &Path, faults: &Arc<Faults>, timeout: Duration) -> Result<Embedded, String> {
    let faults = faults.clone();
    let backend: Backend = Arc::new(move |file| {
        let disk = Faulty(FileBackend::new(file), faults.clone());
        Builder::new().create_with_backend(disk)
    });
    Embedded::open_on(path, timeout, backend).await
}

fn put(key: &str, lease: Option<LeaseId>) -> Txn {
    let put = Write::Put {
        key: key.into(),
        value: "{}".into(),
        lease,
    };
    Txn {
        compares: vec![],
        writes: vec![put],
    }
}

/// Reads everything, once the store answers.
async fn read(store: &Embedded) -> Snapshot {
    within("a snapshot", async {
        loop {
            match store.read("", None).await {
                Ok(snapshot) => return snapshot,
                Err(why) => assert!(matches!(why, Error::Unavailable(_)), "{why}"),
            }
            tokio::task::yield_now().await;
        }
    })
    .await
}

fn keys(snapshot: &Snapshot) -> Vec<&str> {
    snapshot.entries.iter().map(|e| &*e.key).collect()
}

/// Opens the file again once the task of a dropped store has closed it.
async fn reopen(path: &Path) -> Embedded {
    within("the file is closed", async {
        loop {
            match Embedded::open(path).await {
                Ok(store) => return store,
                Err(why) => assert!(why.contains("another process"), "{why}"),
            }
            tokio::task::yield_now().await;
        }
    })
    .await
}

#[tokio::test]
async fn restart_keeps_keys_history_revision_and_leases() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.redb");
    let store = Embedded::open(&path).await.unwrap();
    store.grant(9, Duration::from_secs(60)).await.unwrap();
    let first = store.commit(put("a", None)).await.unwrap();
    let second = store.commit(put("b", Some(9))).await.unwrap();
    let before = store.read("", None).await.unwrap();
    drop(store);

    let store = reopen(&path).await;
    assert_eq!(store.read("", None).await.unwrap(), before);
    assert_eq!(
        store.read("", Some(first)).await.unwrap().entries.len(),
        1,
        "the past is there too"
    );
    let mut watch = store.watch("", first);
    assert_eq!(watch.next().await.unwrap().revision, first);
    assert_eq!(watch.next().await.unwrap().revision, second);
    store.revoke(9).await.unwrap();
    assert_eq!(
        watch.next().await.unwrap().events,
        [Event::Delete("b".into())]
    );
    assert_eq!(store.commit(put("c", None)).await.unwrap(), second + 2);
}

/// A file as earlier releases have written it in format 1.
#[tokio::test]
async fn file_of_format_1_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.redb");
    let entry = r#"{"key":"a","value":"{}","revision":7,"lease":9}"#;
    let change = format!(r#"{{"revision":7,"key":"a","before":null,"after":{entry}}}"#);
    let db = redb::Database::create(&path).unwrap();
    let txn = db.begin_write().unwrap();
    {
        let entries = redb::TableDefinition::<&str, &[u8]>::new("entries");
        let history = redb::TableDefinition::<(u64, u32), &[u8]>::new("history");
        let leases = redb::TableDefinition::<i64, u64>::new("leases");
        let meta = redb::TableDefinition::<&str, u64>::new("meta");
        let mut entries = txn.open_table(entries).unwrap();
        entries.insert("a", entry.as_bytes()).unwrap();
        let mut history = txn.open_table(history).unwrap();
        history.insert((7, 0), change.as_bytes()).unwrap();
        txn.open_table(leases).unwrap().insert(9, 60_000).unwrap();
        let mut meta = txn.open_table(meta).unwrap();
        for (name, value) in [("format", 1), ("revision", 7), ("oldest", 3)] {
            meta.insert(name, value).unwrap();
        }
    }
    txn.commit().unwrap();
    drop(db);
    let store = Embedded::open(&path).await.unwrap();
    let all = store.read("", None).await.unwrap();
    assert_eq!((keys(&all), all.revision), (vec!["a"], 7));
    assert_eq!(store.read("", Some(6)).await.unwrap().entries, []);
    let oldest = Err(Error::Compacted { oldest: 3 });
    assert_eq!(store.read("", Some(2)).await, oldest);
    store.keep_alive(9).await.expect("the lease is there");
}

#[tokio::test]
async fn second_process_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.redb");
    let _store = Embedded::open(&path).await.unwrap();
    let why = Embedded::open(&path).await.err().expect("refused");
    assert!(why.contains("store.redb") && why.contains("open"), "{why}");
}

#[tokio::test]
async fn full_disk_is_named_and_unwritten_changes_are_dropped() {
    let folder = tempfile::tempdir().unwrap();
    let (path, faults) = (folder.path().join("store.redb"), Arc::default());
    let store = on(&path, &faults, TIMEOUT).await.unwrap();
    store.grant(9, Duration::from_secs(60)).await.unwrap();
    let first = store.commit(put("a", Some(9))).await.unwrap();
    let mut watch = store.watch("", first + 1);

    faults.fail(ENOSPC, 0);
    let refused = [
        store.commit(put("b", None)).await,
        // Reads fail too: it is not known yet whether "b" exists.
        store.read("", None).await.map(|all| all.revision),
        store.keep_alive(9).await.map(|()| 0),
        store.commit(put("c", None)).await,
    ];
    for result in refused {
        let Err(Error::Unavailable(why)) = result else {
            panic!("{result:?}")
        };
        let named = ["store.redb", "No space left", "free up disk space"];
        assert!(named.iter().all(|word| why.contains(word)), "{why}");
    }

    faults.mend();
    assert_eq!(keys(&read(&store).await), ["a"]);
    store.keep_alive(9).await.expect("leases are there still");
    let next = store.commit(put("d", None)).await.unwrap();
    let result = within("a change", watch.next()).await.unwrap();
    assert_eq!((result.revision, result.events.len()), (next, 1));
}

#[tokio::test]
async fn memory_and_disk_agree_after_any_failed_write() {
    // Each commit consists of some writes and two flushes. If the last flush fails, everything is on the disk.
    let mut outcomes = [0, 0, 0];
    for spared in 0..64 {
        let folder = tempfile::tempdir().unwrap();
        let (path, faults) = (folder.path().join("store.redb"), Arc::default());
        let store = on(&path, &faults, TIMEOUT).await.unwrap();
        let first = store.commit(put("a", None)).await.unwrap();
        let mut watch = store.watch("", first + 1);
        faults.fail(EIO, spared);
        let result = store.commit(put("b", None)).await;
        faults.mend();
        let now = read(&store).await;
        match (&result, keys(&now)[..] == ["a", "b"]) {
            (Ok(_), true) => outcomes[0] += 1,
            (Err(Error::Unavailable(_)), true) => outcomes[1] += 1,
            (Err(Error::Unavailable(_)), false) => outcomes[2] += 1,
            _ => panic!("{spared}: {result:?}, {now:?}"),
        }
        let last = store.commit(put("z", None)).await.unwrap();
        let mut seen = vec!["a".to_owned()];
        while seen.last().is_none_or(|key| key != "z") {
            let batch = within("a change", watch.next()).await.unwrap();
            for event in batch.events {
                let Event::Put(entry) = event else {
                    panic!("{event:?}")
                };
                seen.push(entry.key.to_string());
            }
        }
        let all = read(&store).await;
        assert_eq!(
            (keys(&all), all.revision),
            (seen.iter().map(|k| &**k).collect(), last)
        );
        drop(store);
        assert_eq!(read(&reopen(&path).await).await, all, "{spared}");
        if outcomes[0] > 0 {
            break;
        }
    }
    assert!(outcomes.iter().all(|n| *n > 0), "{outcomes:?}");
}

#[tokio::test]
async fn start_on_a_full_disk_waits_for_space() {
    let folder = tempfile::tempdir().unwrap();
    let (path, faults) = (folder.path().join("store.redb"), Arc::default());
    let store = on(&path, &faults, TIMEOUT).await.unwrap();
    store.commit(put("a", None)).await.unwrap();
    drop(store);
    drop(reopen(&path).await);

    faults.fail(ENOSPC, 0);
    let store = within("the file is closed", async {
        loop {
            match on(&path, &faults, TIMEOUT).await {
                Ok(store) => return store,
                Err(why) => assert!(why.contains("another process"), "{why}"),
            }
        }
    })
    .await;
    let result = store.commit(put("b", None)).await;
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
    faults.mend();
    assert_eq!(keys(&read(&store).await), ["a"]);
}

#[tokio::test]
async fn hanging_write_times_out_and_counts_when_it_ends() {
    let folder = tempfile::tempdir().unwrap();
    let (path, faults) = (folder.path().join("store.redb"), Arc::default());
    let timeout = Duration::from_millis(300);
    let store = on(&path, &faults, timeout).await.unwrap();
    let ttl = Duration::from_millis(900);
    store.grant(9, ttl).await.unwrap();
    store.commit(put("a", Some(9))).await.unwrap();
    faults.hang(true);
    let begun = Instant::now();
    for result in [
        store.commit(put("b", None)).await,
        store.commit(put("c", None)).await,
    ] {
        let Err(Error::Unavailable(why)) = result else {
            panic!("{result:?}")
        };
        assert!(why.contains("store.redb") && why.contains("300ms"), "{why}");
    }
    tokio::time::sleep_until(begun + 2 * ttl).await;
    faults.hang(false);
    assert_eq!(keys(&read(&store).await), ["a", "b"], "no lease has ended");
}

#[tokio::test]
async fn removed_file_is_restored_and_a_replaced_one_is_used() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.redb");
    let store = Embedded::open(&path).await.unwrap();
    store.commit(put("a", None)).await.unwrap();
    std::fs::remove_file(&path).unwrap();
    let result = store.commit(put("b", None)).await;
    let Err(Error::Unavailable(why)) = result else {
        panic!("{result:?}")
    };
    assert!(
        why.contains("store.redb") && why.contains("removed"),
        "{why}"
    );
    assert_eq!(keys(&read(&store).await), ["a"]);
    store.commit(put("c", None)).await.unwrap();
    drop(store);

    // The same where the path is a symbolic link.
    let real = folder.path().join("real.redb");
    std::fs::rename(&path, &real).unwrap();
    std::os::unix::fs::symlink("real.redb", &path).unwrap();
    let store = reopen(&path).await;
    std::fs::remove_file(&real).unwrap();
    let result = store.commit(put("d", None)).await;
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
    assert_eq!(keys(&read(&store).await), ["a", "c"]);
    assert!(path.is_symlink() && real.is_file());

    // An operator restores a backup.
    let backup = folder.path().join("backup.redb");
    let other = Embedded::open(&backup).await.unwrap();
    other.commit(put("of the backup", None)).await.unwrap();
    drop(other);
    std::fs::rename(&backup, &path).unwrap();
    // It is noticed even if nothing is written.
    eventually("the backup is read", async || {
        keys(&read(&store).await) == ["of the backup"]
    })
    .await;
}

#[tokio::test]
async fn other_requests_are_served_between_pages_of_a_read() {
    let folder = tempfile::tempdir().unwrap();
    let store = Embedded::open(&folder.path().join("store.redb")).await;
    let store = store.unwrap();
    store.grant(9, Duration::from_secs(60)).await.unwrap();
    for chunk in 0..50 {
        let write = |n| {
            put(&format!("{:05}", chunk * 100 + n), None)
                .writes
                .remove(0)
        };
        let (compares, writes) = (vec![], (0..100).map(write).collect());
        store.commit(Txn { compares, writes }).await.unwrap();
    }
    let mut reading = store.read("", None);
    let kept = tokio::select! {
        biased;
        all = &mut reading => panic!("{} keys were read first", all.unwrap().entries.len()),
        kept = store.keep_alive(9) => kept,
    };
    assert_eq!(kept, Ok(()));
    // Writes between two pages belong to a later revision and are not read.
    store.commit(put("04999x", None)).await.unwrap();
    let all = reading.await.unwrap();
    assert_eq!(all.entries.len(), 5_000);
    assert!(all.entries.is_sorted_by(|a, b| a.key < b.key));
}
