//! Sends each edge its jobs, and keeps their statuses.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use longspan_api::LimitUsage;
use longspan_core::state::{
    Conn,
    jobs::{JobEdge, RoomActivity},
    query,
};
use longspan_proto::{
    control::{Job, Jobs, answer::Reply, job::Task, query::Request},
    ids::{NodeId, RoomName},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::placement::{Edge, Edges, MAX_JOBS};
use crate::{Error, backbone::Backbone};

/// How often an edge is asked: while it has jobs, and without any.
const POLL: Duration = Duration::from_secs(1);
const IDLE_POLL: Duration = Duration::from_secs(10);
/// For this long after its jobs have changed, it is asked as often as possible.
const EAGER: Duration = Duration::from_secs(5);
/// An edge that does not answer for this long is lost. Caches keep 10 s, so its replacement misses nothing.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// The edges of a room can have started a job themselves if one of them was away for this long.
const ALONE_AFTER: Duration = Duration::from_secs(5);
/// Within this time after one edge, the other nodes of its country are back too, and have delivered their actions.
const RETURNING: Duration = Duration::from_secs(15);
/// How often a request looks whether new edges have reported.
const REPORT_CHECK: Duration = Duration::from_millis(50);

/// Clones are the same board.
#[derive(Clone, Default)]
pub struct Board(Arc<Mutex<Contacts>>, Arc<Notify>);

#[derive(Default)]
struct Contacts {
    edges: Edges,
    queries: BTreeMap<NodeId, Queries>,
}

#[derive(Default)]
struct Queries {
    sent: Option<(Conn, Vec<Job>)>,
    changed: Option<Instant>,
    asked: Option<Instant>,
    is_under_way: bool,
    /// Since the last round.
    has_answered: bool,
    /// When it answered for the first time, or again after it was lost.
    back_since: Option<Instant>,
    silent_since: Option<Instant>,
}

impl Board {
    /// Reads what is known of the edges.
    pub fn edges<T>(&self, read: impl FnOnce(&Edges) -> T) -> T {
        read(&self.0.lock().edges)
    }

    /// Waits until every edge has reported or is lost, for at most [`LOST_AFTER`]. An edge that has just joined, or has a new
    /// leader, can serve no request before. A round must not call this.
    pub async fn await_reports(&self, backbone: &Backbone) -> Result<(), Error> {
        let deadline = Instant::now() + LOST_AFTER;
        loop {
            let board = self.clone();
            let is_complete = backbone.inspect(move |state| {
                let edges = &board.0.lock().edges;
                query::job_processes(state).all(|(id, boot)| {
                    let known = edges.get(id).filter(|edge| edge.info.boot == boot);
                    known.is_some_and(|edge| edge.report.is_some() || edge.is_lost)
                })
            });
            if is_complete.await? || Instant::now() >= deadline {
                return Ok(());
            }
            self.wake();
            sleep(REPORT_CHECK).await;
        }
    }

    /// The activity in a room, for a request that then chooses an edge: it waits for the reports of new ones.
    pub async fn settled_activity(
        &self,
        backbone: &Backbone,
        room: &RoomName,
    ) -> Result<RoomActivity, Error> {
        self.await_reports(backbone).await?;
        backbone.activity(room).await
    }

    /// Whether the report of an edge is up to date; with `is_strict`, whether it has come
    /// since the last round. If not, the edge is asked in this one.
    pub fn is_current(&self, id: &NodeId, is_strict: bool) -> bool {
        let Contacts { edges, queries } = &mut *self.0.lock();
        let (Some(edge), Some(queries)) = (edges.get(id), queries.get_mut(id)) else {
            return false;
        };
        let is_current = edge.is_present() && (queries.has_answered || !is_strict);
        queries.asked.take_if(|_| !is_current);
        is_current
    }

    /// Whether an edge has just returned with a stream of this age, for which another edge may have started a job.
    pub fn is_returning(&self, id: &NodeId, age_ms: u64) -> bool {
        let age = Duration::from_millis(age_ms);
        let back_since = self.0.lock().queries.get(id).and_then(|it| it.back_since);
        back_since
            .is_some_and(|since| since.elapsed() < RETURNING.min(age.saturating_sub(ALONE_AFTER)))
    }

    /// Changes what is known, until the edges report again.
    pub fn with_edges<T>(&self, change: impl FnOnce(&mut Edges) -> T) -> T {
        change(&mut self.0.lock().edges)
    }

    /// Takes the edges that exist now, and forgets the others.
    pub fn set_edges(&self, present: Vec<JobEdge>) {
        let Contacts { edges, queries } = &mut *self.0.lock();
        let mut before = std::mem::take(edges);
        for info in present {
            let silent_since = &mut queries.entry(info.id.clone()).or_default().silent_since;
            if info.conn.is_none() {
                silent_since.get_or_insert_with(Instant::now);
            }
            let known = before.remove(&info.id);
            let mut edge = Edge {
                is_lost: silent_since.is_some_and(|it| it.elapsed() >= LOST_AFTER),
                jobs: known
                    .as_ref()
                    .map(|known| known.jobs.clone())
                    .unwrap_or_default(),
                // A new process may have another directory, or none.
                report: known
                    .filter(|it| it.info.boot == info.boot)
                    .and_then(|it| it.report),
                info,
            };
            edge.info.is_free &= !edge.report.as_ref().is_some_and(|it| it.is_leaving);
            edges.insert(edge.info.id.clone(), edge);
        }
        queries.retain(|id, _| edges.contains_key(id));
    }

    /// The use of the limit on jobs: at the fullest edge, and at all that are near it.
    pub fn limits(&self) -> Vec<LimitUsage> {
        let usage = |edge: &Edge| {
            LimitUsage::shared(edge.jobs.report("jobs", MAX_JOBS), Some(&edge.info.id))
        };
        let mut all = self.edges(|edges| Vec::from_iter(edges.values().map(usage)));
        all.sort_by_key(|usage| std::cmp::Reverse(usage.used));
        let near = all.partition_point(|usage| usage.ratio() >= LimitUsage::NEAR);
        all.truncate(near.max(1));
        all
    }

    /// Has the next round begin at once: a request has changed the work.
    pub fn wake(&self) {
        self.1.notify_one();
    }

    /// Waits for [`wake`](Self::wake).
    pub async fn woken(&self) {
        self.1.notified().await;
    }

    /// Takes all jobs. Sends the edges theirs, where those have changed or a status is due. Does not wait for the answers.
    pub fn send(
        &self,
        backbone: &Backbone,
        mut wanted: BTreeMap<NodeId, Vec<Job>>,
        is_new_leader: bool,
    ) {
        let Contacts { edges, queries } = &mut *self.0.lock();
        queries.values_mut().for_each(|it| it.has_answered = false);
        for (id, edge) in edges {
            let jobs = wanted.remove(id).unwrap_or_default();
            edge.jobs = jobs
                .iter()
                .filter_map(tenant)
                .map(|tenant| (tenant, 1))
                .collect();
            let queries = queries.get_mut(id).filter(|it| !it.is_under_way);
            let (Some(conn), Some(queries)) = (edge.info.conn, queries) else {
                continue;
            };
            let is_changed = queries
                .sent
                .as_ref()
                .is_none_or(|it| (it.0, &it.1) != (conn, &jobs));
            let is_eager = queries.changed.is_some_and(|it| it.elapsed() < EAGER);
            let pause = match jobs.is_empty() {
                true if queries.silent_since.is_none() => IDLE_POLL,
                false if is_eager => Duration::ZERO,
                _ => POLL,
            };
            if is_changed {
                queries.changed = Some(Instant::now());
            } else if queries.asked.is_some_and(|it| it.elapsed() < pause) {
                continue;
            }
            queries.sent = Some((conn, jobs.clone()));
            (queries.asked, queries.is_under_way) = (Some(Instant::now()), true);
            queries.silent_since.get_or_insert_with(Instant::now);
            let jobs = Jobs {
                jobs,
                keeps_transcodes: is_new_leader,
                is_ephemeral: edge.info.is_ephemeral,
            };
            tokio::spawn(ask(self.0.clone(), backbone.clone(), id.clone(), jobs));
        }
    }
}

/// Whose slot a job takes.
fn tenant(job: &Job) -> Option<&str> {
    Some(match job.task.as_ref()? {
        Task::Record(of) | Task::Finish(of) | Task::Delete(of) | Task::Export(of) => &of.tenant,
        Task::Transfer(transfer) => &transfer.from.as_ref()?.tenant,
        Task::Restream(restream) => &restream.tenant,
        Task::Witness(_) | Task::Transcode(_) | Task::DeleteDeck(_) => return None,
    })
}

async fn ask(contacts: Arc<Mutex<Contacts>>, backbone: Backbone, id: NodeId, jobs: Jobs) {
    let reply = backbone.query(&id, Request::Jobs(jobs), LOST_AFTER).await;
    let Contacts { edges, queries } = &mut *contacts.lock();
    if let (Some(edge), Some(queries)) = (edges.get_mut(&id), queries.get_mut(&id)) {
        queries.is_under_way = false;
        if let Ok(Reply::Jobs(mut report)) = reply {
            report.jobs.sort_by(|a, b| a.id.cmp(&b.id));
            if !edge.is_present() {
                queries.back_since = Some(Instant::now());
            }
            edge.info.is_free &= !report.is_leaving;
            (edge.report, queries.silent_since) = (Some(report), None);
            queries.has_answered = true;
        }
    }
}
