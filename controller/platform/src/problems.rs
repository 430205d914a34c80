//! Keeps the [list of problems](longspan_core::problems) up to date, shows it as metrics, and stores its history.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::BoxFuture;
use longspan_api::{Problem, ProblemCause, Severity};
use longspan_clock::unix_ms;
use longspan_core::{
    problems::{Tracker, Upkeep, find},
    state::query,
};
use longspan_proto::version::CURRENT;
use longspan_store::{
    BULK, Resource,
    archive::{Columns, Historic, Pool, Query, Retention, Shelf, Stage},
};
use metrics::{describe_gauge, gauge};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{Error, context::Context, problem_webhook::ProblemWebhook};

/// How often the list is computed, and how often expired history is deleted.
const INTERVAL: Duration = Duration::from_secs(2);
const SWEEP: Duration = Duration::from_secs(3_600);
// limit: time for which an ended problem is kept | backbone: none | It is deleted
const KEPT: Duration = Duration::from_secs(90 * 86_400);
/// Beyond so many series the metrics name no further objects.
const MAX_SERIES: usize = 1_000;

const PROBLEMS: Pool = Pool {
    name: "ended problems",
    limit: 2_000,
    outbox: 10_000,
    counts_bytes: false,
};

#[derive(Clone, Serialize, Deserialize)]
struct Record {
    /// By this the next leader recognizes it.
    key: String,
    problem: Problem,
}

impl Resource for Record {
    const KIND: &str = "problem";
    const KEYS: &[&str] = &["problems/{}"];
    type Id = String;

    fn indexes(&self, id: &String) -> Vec<String> {
        self.labels(id)
    }
}

impl Historic for Record {
    const POOLS: &[Pool] = &[PROBLEMS];

    fn columns(&self, id: &String) -> Columns {
        columns(id, &self.problem)
    }

    fn stage(&self) -> Stage {
        match self.problem.ended_ms {
            Some(_) => Stage::Finished,
            None => Stage::Live,
        }
    }
}

fn columns(id: &str, problem: &Problem) -> Columns {
    Columns {
        id: id.to_owned(),
        from_ms: problem.since_ms,
        to_ms: problem.ended_ms.unwrap_or(u64::MAX),
        label: problem.cause.to_string(),
        ..Columns::default()
    }
}

/// See the [module](self).
pub struct Problems {
    /// The operator's webhook.
    pub webhook: ProblemWebhook,
    cx: Context,
    records: Shelf<Record>,
    upkeep: Mutex<Option<Upkeep>>,
    /// Held during a computation, so that no older one overtakes it.
    tracker: tokio::sync::Mutex<Tracker>,
}

impl Problems {
    pub(crate) fn new(cx: &Context) -> Problems {
        Problems {
            webhook: ProblemWebhook::new(cx),
            cx: cx.clone(),
            records: cx.archive.shelf(),
            upkeep: Mutex::default(),
            tracker: Default::default(),
        }
    }

    /// The list as it was computed last, the worst first.
    pub async fn list(&self) -> Result<Vec<Problem>, Error> {
        if self.upkeep.lock().is_none() {
            return self.update().await;
        }
        Ok(self.tracker.lock().await.list())
    }

    pub(crate) fn set_upkeep(&self, upkeep: Upkeep) {
        *self.upkeep.lock() = Some(upkeep);
    }

    /// Computes the list.
    pub async fn update(&self) -> Result<Vec<Problem>, Error> {
        let mut tracker = self.tracker.lock().await;
        let facts = self.cx.backbone.inspect(query::view_facts).await?;
        tracker.update(facts.now_ms, find(&facts, self.upkeep.lock().as_ref()));
        (self.webhook).update(facts.now_ms, tracker.records().map(|(_, it)| it));
        Ok(tracker.list())
    }

    /// Present and ended problems that match and are `wanted`, the newest first.
    pub async fn history(
        &self,
        query: Query,
        limit: usize,
        wanted: impl Fn(&Problem) -> bool,
    ) -> Result<Vec<Problem>, Error> {
        let recent = Vec::from_iter(self.tracker.lock().await.records().map(|(_, it)| it));
        let is_older =
            |it: &Record| wanted(&it.problem) && recent.iter().all(|new| new.id != it.problem.id);
        let stored = self.records.list(query.clone(), limit, is_older).await?;
        let recent = recent
            .into_iter()
            .filter(|it| wanted(it) && query.matches(&columns(&it.id, it)));
        let mut all =
            Vec::from_iter(recent.chain(stored.into_iter().map(|(_, it)| it.problem.clone())));
        all.sort_by(|a, b| b.id.cmp(&a.id));
        all.truncate(limit);
        Ok(all)
    }

    /// Runs while this controller leads. A store that hangs holds up only the history.
    pub(crate) fn run(&self) -> BoxFuture<'_, ()> {
        let computing = async {
            let mut gauges = Gauges::new();
            loop {
                if let Ok(all) = self.update().await {
                    gauges.set(&all);
                }
                sleep(INTERVAL).await;
            }
        };
        let storing = async {
            while self.restore().await.is_err() {
                sleep(INTERVAL).await;
            }
            loop {
                sleep(INTERVAL).await;
                if let Err(why) = self.store().await {
                    tracing::debug!(%why, "cannot store the history of problems");
                }
            }
        };
        let sweeping = async {
            let retention = Retention {
                rules: [(Default::default(), KEPT.as_millis() as u64)].into(),
                prefix: Tracker::PREFIX,
            };
            loop {
                sleep(SWEEP).await;
                if let Ok(now_ms) = self.cx.retention_ms().await
                    && let Err(why) = self.records.delete_expired(&retention, now_ms).await
                {
                    tracing::debug!(%why, "cannot delete expired problems");
                }
            }
        };
        Box::pin(async {
            tokio::join!(computing, storing, sweeping, self.webhook.run());
        })
    }

    async fn restore(&self) -> Result<(), Error> {
        let stored = Vec::from_iter(self.records.read().await?.all().map(|(_, it)| it.clone()));
        let mut tracker = self.tracker.lock().await;
        for record in stored.iter().filter(|it| it.problem.ended_ms.is_none()) {
            tracker.restore(unix_ms(), record.key.clone(), record.problem.clone());
        }
        Ok(())
    }

    async fn store(&self) -> Result<(), Error> {
        let due = self.tracker.lock().await.unstored();
        if due.is_empty() || self.cx.backbone.inspect(query::backbone_version).await? < CURRENT {
            return Ok(());
        }
        for some in due.chunks(BULK) {
            let records = Vec::from_iter(
                some.iter()
                    .cloned()
                    .map(|(key, problem)| Record { key, problem }),
            );
            let save = |tx: &mut _| {
                Ok(records
                    .iter()
                    .try_for_each(|it| self.records.save(tx, &it.problem.id, it))?)
            };
            self.cx.change(save).await?;
            let mut tracker = self.tracker.lock().await;
            records
                .into_iter()
                .for_each(|it| tracker.stored(&it.key, it.problem));
        }
        Ok(())
    }
}

/// Problems and their classes by severity, cause and object. The gauges return to 0 when this is dropped.
struct Gauges(BTreeMap<[String; 3], [usize; 2]>);

impl Gauges {
    fn new() -> Gauges {
        describe_gauge!(
            "longspan_problems",
            "The leader's problems, by severity and cause; those of links and nodes also by their object, unless they are notes."
        );
        describe_gauge!(
            "longspan_problem_classes",
            "The classes that those problems have hurt."
        );
        Gauges(BTreeMap::new())
    }

    fn set(&mut self, problems: &[Problem]) {
        self.0.values_mut().for_each(|counts| *counts = [0; 2]);
        for it in problems {
            // Other objects name tenants' resources.
            let is_of_network = !it.nodes.is_empty() && it.cause != ProblemCause::Limit;
            let mut labels = [
                it.severity.to_string(),
                it.cause.to_string(),
                it.object.clone(),
            ];
            let has_room = self.0.len() < MAX_SERIES || self.0.contains_key(&labels);
            if !is_of_network || it.severity == Severity::Info || !has_room {
                labels[2].clear();
            }
            let [count, classes] = self.0.entry(labels).or_default();
            (*count, *classes) = (*count + 1, *classes + it.classes);
        }
        for (labels, [count, classes]) in &self.0 {
            let [severity, cause, object] = labels.clone();
            let labels = [("severity", severity), ("cause", cause), ("object", object)];
            gauge!("longspan_problems", &labels).set(*count as f64);
            gauge!("longspan_problem_classes", &labels).set(*classes as f64);
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.set(&[]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_version_1_is_read() {
        let record: Record = longspan_store::decode(include_str!("problems-v1.json")).unwrap();
        let row = record.columns(&record.problem.id);
        assert_eq!(
            (record.stage(), row.to_ms - row.from_ms),
            (Stage::Finished, 90_000)
        );
        assert_eq!(
            (&*record.problem.rooms[0], record.problem.links[0].loss),
            ("north/math", Some(0.14))
        );
    }
}
