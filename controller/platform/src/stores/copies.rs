//! Keeps what is in an edge's directory in a second one too (docs/decisions/recording.md). Pure. Times are Unix ms.
//!
//! One directory is the *home* of a recording or deck: its other jobs work there. A copy can take that role.

use std::collections::BTreeSet;

use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Job, JobStatus, job::Task},
    ids::NodeId,
};
use serde::{Deserialize, Serialize};

use super::{
    moves::{GONE_MS, Worker},
    places::{Life, Places},
};
use crate::jobs::placement::{Edge, Edges};

/// A copy leaves this much of a disk to spools and new recordings, in bytes.
// limit: disk space that copies of recordings and decks leave free | node: none | The copy goes to another edge, or waits
const RESERVE: u64 = 2 << 30;
/// Copies that are to be deleted wait for their edges. No further one is made while there are this many.
// limit: copies of one recording or deck, with those that wait for deletion | backbone: none | No further one is made until one is deleted
const MOST: usize = 8;

/// The directories that have a recording or deck, other than its home.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Copies(Vec<Copy>);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Copy {
    directory: String,
    country: String,
    /// The [version](Original::version) that it has; 0: none yet.
    version: u64,
    /// Since when it is to be deleted; 0: it is not.
    unwanted_ms: u64,
    /// The edge that writes or deletes it, and the version that it writes.
    worker: Option<(Worker, u64)>,
    /// While it is written: the countries that its objects may cross; empty: all.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    residency: BTreeSet<String>,
}

/// What is copied.
pub struct Original<'a> {
    /// Its ID.
    pub id: &'a str,
    /// Its home.
    pub directory: &'a mut String,
    /// The country of that.
    pub country: &'a mut String,
    /// It changes with its objects. 0: there is nothing to copy yet.
    pub version: u64,
    /// Its size.
    pub bytes: u64,
    /// It is deleted, or in a bucket.
    pub is_unwanted: bool,
    /// An edge works on its objects.
    pub is_busy: bool,
    /// Work waits for an edge that has its home.
    pub is_awaited: bool,
}

impl Copy {
    fn has(&self, version: u64) -> bool {
        version > 0 && self.version == version && self.unwanted_ms == 0
    }

    fn job_id(&self, id: &str) -> Option<(&NodeId, String)> {
        let (worker, _) = self.worker.as_ref()?;
        let job = format!("{id}/copy/{}/{}", worker.since_ms, self.unwanted_ms);
        Some((&worker.edge, job))
    }

    fn status<'a>(&self, id: &str, edges: &'a Edges) -> Option<&'a JobStatus> {
        let (edge, job) = self.job_id(id)?;
        edges.get(edge)?.status(&job)
    }

    fn give_up(&mut self, now_ms: u64) {
        if self.unwanted_ms == 0 {
            (self.unwanted_ms, self.worker) = (now_ms, None);
        }
    }
}

impl Copies {
    /// Whether there are none, not even one that is to be deleted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an edge has a job for one.
    pub fn has_work(&self) -> bool {
        self.0.iter().any(|it| it.worker.is_some())
    }

    /// Whether an edge has a job to write one.
    pub fn is_being_written(&self) -> bool {
        (self.0.iter()).any(|copy| copy.worker.is_some() && copy.unwanted_ms == 0)
    }

    /// Whether one may have something that this version no longer has.
    pub fn has_other_than(&self, version: u64) -> bool {
        self.0.iter().any(|it| !it.has(version))
    }

    /// The directories that have this version, the home first.
    pub fn directories<'a>(&'a self, home: &'a str, version: u64) -> Vec<&'a str> {
        let current = self.0.iter().filter(|it| it.has(version));
        let current = current.map(|it| it.directory.as_str());
        std::iter::once(home).chain(current).collect()
    }

    /// Takes the steps that are due. Returns whether the home was lost, and an outdated copy has replaced it.
    pub fn advance(&mut self, it: Original, room: &RoomActivity, places: &Places) -> bool {
        let (now_ms, version) = (places.now_ms, it.version);
        self.0.retain_mut(|copy| {
            let status = copy.status(it.id, places.edges);
            if status.is_some_and(|status| status.is_done && status.error.is_empty())
                && let Some((_, written)) = copy.worker.take()
            {
                copy.version = written;
                return copy.unwanted_ms == 0;
            }
            let is_abandoned =
                it.is_unwanted && (1..now_ms.saturating_sub(GONE_MS)).contains(&copy.unwanted_ms);
            places.life(&copy.directory) != Life::Gone && !is_abandoned
        });
        let mut is_outdated = false;
        if it.is_unwanted {
            self.0.iter_mut().for_each(|copy| copy.give_up(now_ms));
        } else if version > 0 && !it.is_busy {
            if let Some(at) = self.next_home(&it, places) {
                let copy = &mut self.0[at];
                std::mem::swap(it.directory, &mut copy.directory);
                std::mem::swap(it.country, &mut copy.country);
                is_outdated = copy.version != version;
                (copy.version, copy.worker) = (version * u64::from(!is_outdated), None);
            }
            self.balance(&it, room, places);
        }
        let sources = self.directories(it.directory, version);
        let may_write = !it.is_busy && !is_outdated && places.has_source(&sources, room);
        for copy in &mut self.0 {
            // After a change of residency it gets nothing new.
            if copy.version != version && !room.allows(&copy.country) {
                copy.give_up(now_ms);
            }
            let is_due = copy.unwanted_ms > 0 || (may_write && copy.version != version);
            let has_it = |edge: &Edge| edge.is_present() && edge.directory() == copy.directory;
            copy.worker.take_if(|(worker, writes)| {
                !is_due || *writes != version || !places.edges.get(&worker.edge).is_some_and(has_it)
            });
            if is_due && copy.worker.is_none() {
                let edge = places.edges.values().find(|edge| has_it(edge));
                copy.worker = edge.map(|edge| (Worker::new(edge, now_ms), version));
            }
            let countries = room.countries.iter().filter(|_| copy.worker.is_some());
            copy.residency = countries.cloned().collect();
        }
        is_outdated
    }

    /// The positions of the current copies whose edges respond and stay.
    fn safe(&self, version: u64, places: &Places) -> Vec<usize> {
        let is_safe = |it: &Copy| it.has(version) && places.is_safe(&it.directory);
        Vec::from_iter((0..self.0.len()).filter(|at| is_safe(&self.0[*at])))
    }

    /// A home that is only away stays, so that a restart of its edge changes no record.
    fn next_home(&self, it: &Original, places: &Places) -> Option<usize> {
        let (safe, life) = (self.safe(it.version, places), places.life(it.directory));
        let is_lost = matches!(life, Life::Overdue | Life::Gone);
        let is_needed = is_lost || (it.is_awaited && !places.is_present(it.directory));
        if !is_needed {
            return (life == Life::Leaving && safe.len() >= 2).then(|| safe[0]);
        }
        let is_usable = |copy: &Copy| {
            let is_whole = copy.has(it.version) || (is_lost && copy.has(copy.version));
            is_whole && places.is_present(&copy.directory)
        };
        let usable = (0..self.0.len()).filter(|at| is_usable(&self.0[*at]));
        usable.max_by_key(|at| (self.0[*at].has(it.version), safe.contains(at)))
    }

    /// Adds a copy if fewer than two last, and gives up the others once two are safe.
    fn balance(&mut self, it: &Original, room: &RoomActivity, places: &Places) {
        let home = it.directory.as_str();
        let second = self.safe(it.version, places).first().copied();
        let second = second.filter(|_| places.is_safe(home));
        for (at, copy) in self.0.iter_mut().enumerate() {
            let is_stuck = copy.version == 0 && !places.is_safe(&copy.directory);
            if is_stuck || second.is_some_and(|second| second != at) {
                copy.give_up(places.now_ms);
            }
        }
        let wanted = self.0.iter().filter(|copy| copy.unwanted_ms == 0);
        let wanted = wanted.map(|copy| copy.directory.as_str()).chain([home]);
        let lasting = Vec::from_iter(wanted.filter(|it| places.life(it) == Life::Lasting));
        let is_enough = lasting.len() >= 2 || places.is_shared(home);
        let has_source = places.has_source(&self.directories(home, it.version), room);
        if is_enough || !has_source || !places.may_copy() || self.0.len() >= MOST {
            return;
        }
        let regions = places
            .edges
            .values()
            .filter(|edge| lasting.contains(&edge.directory()));
        let regions = BTreeSet::from_iter(regions.map(|edge| &edge.info.region));
        let free = |edge: &Edge| edge.report.as_ref().map_or(0, |it| it.directory_free_bytes);
        let able = places.edges.values().filter(|edge| {
            edge.is_present()
                && edge.info.is_free
                && room.allows(&edge.info.country)
                && free(edge) >= it.bytes + RESERVE
                && places.is_safe(edge.directory())
                && edge.directory() != home
                && self.0.iter().all(|copy| copy.directory != edge.directory())
        });
        let best = able.max_by_key(|edge| (!regions.contains(&edge.info.region), free(edge)));
        self.0.extend(best.map(|edge| Copy {
            directory: edge.directory().into(),
            country: edge.info.country.clone(),
            ..Copy::default()
        }));
    }

    /// The jobs that edges should have. `write` makes the task for a copy from its room and its edge, unless no edge can be read.
    pub fn jobs(
        &self,
        id: &str,
        write: impl Fn(&RoomActivity, &NodeId) -> Option<Task>,
        delete: impl Fn() -> Task,
    ) -> Vec<(NodeId, Job)> {
        let job = |copy: &Copy| {
            let (edge, id) = copy.job_id(id)?;
            let room = RoomActivity {
                countries: copy.residency.clone(),
                ..RoomActivity::default()
            };
            let task = Some(match copy.unwanted_ms {
                0 => write(&room, edge)?,
                _ => delete(),
            });
            Some((edge.clone(), Job { id, task }))
        };
        self.0.iter().filter_map(job).collect()
    }

    /// What goes wrong in those jobs, and the copies whose deletion waits.
    pub fn problems(&self, id: &str, edges: &Edges) -> Vec<String> {
        let problem = |copy: &Copy| {
            if copy.unwanted_ms > 0 && copy.worker.is_none() {
                let country = &copy.country;
                return Some(format!(
                    "its copy in {country} is deleted when the edge that has it returns"
                ));
            }
            let why = Some(&copy.status(id, edges)?.error).filter(|why| !why.is_empty())?;
            Some(format!("its copy at {}: {why}", copy.job_id(id)?.0))
        };
        self.0.iter().filter_map(problem).collect()
    }
}

#[cfg(test)]
mod tests;
