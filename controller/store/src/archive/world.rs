//! An archive over a real store, and a kind of history for its tests.

use futures_util::FutureExt;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;
use crate::{
    ELECTION, Store, audit,
    embedded::Embedded,
    tests::{author, put},
};

/// Long after everything in these tests.
pub const LATER_MS: u64 = 1 << 42;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Lesson {
    pub tenant: String,
    pub room: String,
    pub at_ms: u64,
    pub expires_ms: Option<u64>,
    pub people: Vec<String>,
    pub is_live: bool,
    pub is_gone: bool,
}

impl Lesson {
    pub fn new(tenant: &str, room: &str, at_ms: u64) -> Lesson {
        Lesson {
            tenant: tenant.into(),
            room: room.into(),
            at_ms,
            people: vec!["ann".into(), "\"李\"".into()],
            ..Lesson::default()
        }
    }

    pub fn id(&self) -> String {
        time_id("l-", self.at_ms) + &self.tenant
    }
}

impl Resource for Lesson {
    const KIND: &str = "lesson";
    const KEYS: &[&str] = &["lessons/{}"];
    type Id = String;

    fn indexes(&self, id: &String) -> Vec<String> {
        self.labels(id)
    }
}

impl Historic for Lesson {
    const POOLS: &[Pool] = &[Pool {
        name: "lessons",
        limit: 50,
        outbox: 60,
        counts_bytes: false,
    }];
    const IS_OWNED: bool = true;
    const HAS_IDENTITIES: bool = true;

    fn columns(&self, id: &String) -> Columns {
        Columns {
            id: id.clone(),
            tenant: self.tenant.clone(),
            room: self.room.clone(),
            from_ms: self.at_ms,
            to_ms: self.at_ms + 5,
            expires_ms: self.expires_ms,
            bytes: self.at_ms,
            ..Columns::default()
        }
    }

    fn stage(&self) -> Stage {
        match (self.is_live, self.is_gone) {
            (true, _) => Stage::Live,
            (_, true) => Stage::Gone,
            _ => Stage::Finished,
        }
    }

    fn erased(mut self, erasure: &Erasure) -> Option<Lesson> {
        let erased = erasure.identity.as_ref()?;
        self.people.retain(|person| person != erased);
        Some(self)
    }
}

/// One term.
pub struct World {
    pub store: Arc<dyn Store>,
    pub leader: Leader,
    pub archive: Archive,
    pub lessons: Shelf<Lesson>,
    pub mover: Mover,
    _running: JoinSet<()>,
    pub data: Arc<TempDir>,
}

pub fn connect(setting: &Setting) -> Database {
    Database::new(&setting.sealed_url, &setting.backbone, None).unwrap()
}

impl World {
    pub async fn new() -> World {
        let data = tempfile::tempdir().unwrap();
        let store = Embedded::open(&data.path().join("store")).await.unwrap();
        World::on(Arc::new(store), Arc::new(data), "one").await
    }

    /// The next term, of the controller with this name.
    pub async fn then(&self, controller: &str) -> World {
        World::on(self.store.clone(), self.data.clone(), controller).await
    }

    pub fn file(&self) -> &HistoryFile {
        &self.archive.shared.file
    }

    async fn on(store: Arc<dyn Store>, data: Arc<TempDir>, controller: &str) -> World {
        let file = HistoryFile::new(controller.parse().unwrap(), data.path().join(controller));
        let leader = Leader::new(store.clone(), |_| {});
        let election = put(&*store, ELECTION, "{}").await;
        leader.elected(election, audit::last_number(&*store).await.unwrap());
        let archive = Archive::new(&leader, file, |setting| {
            async move { Ok(connect(&setting)) }.boxed()
        });
        let (lessons, mut running, own) = (archive.shelf(), JoinSet::new(), leader.clone());
        running.spawn(async move { own.run().await });
        leader.limits().await.unwrap();
        World {
            mover: Mover::new(archive.clone(), author()),
            store,
            leader,
            archive,
            lessons,
            _running: running,
            data,
        }
    }

    pub async fn change(&self, plan: impl FnMut(&mut Transaction) -> Result<(), Error>) {
        self.leader.transact(plan).await.unwrap();
    }

    pub async fn save(&self, lessons: &[Lesson]) {
        for lessons in lessons.chunks(90) {
            let save = |tx: &mut _| {
                lessons
                    .iter()
                    .try_for_each(|lesson| self.lessons.save(tx, &lesson.id(), lesson))
            };
            self.change(save).await;
        }
    }

    pub async fn erase(&self, room: Option<&str>, identity: Option<&str>, before_ms: u64) {
        let erasure = Erasure {
            tenant: "a".parse().unwrap(),
            room: room.map(|room| room.parse().unwrap()),
            identity: identity.map(str::to_owned),
            before_ms,
            is_final: false,
        };
        self.change(|tx| self.archive.erase(tx, &format!("{before_ms}"), &erasure))
            .await;
    }

    pub async fn settle(&mut self) {
        while self.mover.round(LATER_MS).await.unwrap() {}
    }

    /// All pages, the oldest first.
    pub async fn listed(&self, mut query: Query, limit: usize) -> Vec<Lesson> {
        let mut all = Vec::new();
        loop {
            let page = self
                .lessons
                .list(query.clone(), limit, |lesson| !lesson.is_gone)
                .await
                .unwrap();
            all.extend(page.iter().map(|(_, lesson)| Lesson::clone(lesson)));
            match page.get(limit - 1) {
                Some((last, _)) => query = query.below(Some(last)),
                None => return all.into_iter().rev().collect(),
            }
        }
    }

    pub async fn all(&self) -> Vec<Lesson> {
        self.listed(Query::default(), 1_000).await
    }

    pub fn stored(&self) -> usize {
        self.lessons.view().unwrap().count(None)
    }

    pub async fn audit(&self, kind: &str, name: &str, action: &str, count: usize) {
        for records in vec![(); count].chunks(90) {
            let add = |tx: &mut Transaction| {
                records
                    .iter()
                    .for_each(|()| tx.audit(&author(), kind, name, action));
                Ok(())
            };
            self.change(add).await;
        }
    }

    pub async fn audited(&self, query: Query) -> Vec<AuditRecord> {
        self.archive
            .audit_records(query, None, 20_000)
            .await
            .unwrap()
    }
}
