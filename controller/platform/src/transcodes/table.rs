//! Decides which edge transcodes each rendition. Pure: times count from the leader's election.

use std::{collections::BTreeMap, time::Duration};

use longspan_api::Transcoding;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Job, Transcode, TranscodeOffer, TranscodesReply, job::Task},
    ids::{NodeId, RoomName, Stream},
    share::{self, Tally},
};

use crate::jobs::placement::{Edge, Edges};

const NO_TRANSCODER: &str =
    "no edge transcodes; that needs ffmpeg, Landlock, and transcoding.jobs other than 0";

/// An entry whose publisher's edge has not asked for this long is forgotten, once its job has ended.
const FORGOTTEN: Duration = Duration::from_secs(15);
/// A job has failed if no frame has arrived for this long. While its edge is not connected, the shorter time applies.
const SILENCE: Duration = Duration::from_secs(20);
const DISCONNECTED_SILENCE: Duration = Duration::from_millis(500);
/// The pause after the second failure in a row. Each further one doubles it, up to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// A series of failures ends when a job has run for this long, or none has been needed since the pause.
const STABLE: Duration = Duration::from_secs(60);

/// What a publisher's edge says of one rendition.
#[derive(Debug, Clone)]
pub struct Demand {
    /// The stream's room.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// What a job would do. Its track is that of the job that the edge knows.
    pub task: Transcode,
    /// The edge of that job.
    pub edge: Option<NodeId>,
    /// Somebody subscribes to it.
    pub is_needed: bool,
    /// The time since that job's last frame.
    pub silence: Duration,
}

pub(super) struct Facts<'a> {
    pub now: Duration,
    /// Edges may not have reached this leader yet.
    pub is_new_leader: bool,
    /// Makes the names of new jobs differ from those of earlier ones.
    pub seed: u32,
    /// The edge that asks.
    pub origin: &'a NodeId,
    pub rooms: &'a BTreeMap<RoomName, RoomActivity>,
    pub edges: &'a Edges,
}

/// Room, stream, generation and rendition.
type Key = (RoomName, Stream, u64, String);

/// The renditions that have a job or have failed.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<Key, Entry>,
    /// The jobs of each edge, and of all.
    loads: BTreeMap<NodeId, Tally>,
    total: Tally,
}

#[derive(Debug, Default)]
struct Entry {
    job: Option<Assignment>,
    asked: Duration,
    /// In a row.
    failures: u32,
    /// The edge of the last one, the reason, and when to try again.
    failure: Option<(NodeId, String, Duration)>,
}

#[derive(Debug, Clone, PartialEq)]
struct Assignment {
    edge: NodeId,
    task: Transcode,
    since: Duration,
}

impl Assignment {
    fn id(&self) -> String {
        let Transcode {
            tenant,
            room,
            stream,
            generation,
            track,
            ..
        } = &self.task;
        format!("transcode/{tenant}/{room}/{stream}/{generation}/{track}")
    }
}

/// Why a job cannot stay as it is.
#[derive(Debug)]
enum Trouble {
    /// Its edge drains. It moves if another one is able.
    Leaving,
    /// It has ended or must end, through no fault of the stream.
    Over,
    Failed(String),
}

impl Table {
    /// Also returns whether the jobs have changed.
    pub fn offer(&mut self, facts: &Facts, demands: &[Demand]) -> (TranscodesReply, bool) {
        let allowed = Vec::from_iter(facts.edges.values().filter(|edge| slots(edge) > 0));
        let (mut offers, mut is_changed) = (Vec::new(), false);
        for demand in demands {
            let (task, room) = (&demand.task, &facts.rooms[&demand.room]);
            let claim = room.streams.get(&demand.stream);
            if claim
                .is_none_or(|it| (it.generation.0, &it.origin) != (task.generation, facts.origin))
            {
                // Its job ends with its last frame.
                offers.push(unknown());
                continue;
            }
            let key = (
                demand.room.clone(),
                demand.stream.clone(),
                task.generation,
                task.rendition.clone(),
            );
            let mut entry = self.take(&key);
            let before = entry.job.clone();
            offers.push(self.decide(facts, &allowed, demand, &mut entry));
            is_changed |= entry.job != before;
            entry.asked = facts.now;
            self.put(key, entry);
        }
        let is_available = allowed
            .iter()
            .any(|edge| edge.is_present() && refusal(edge).is_none());
        (
            TranscodesReply {
                offers,
                is_available,
            },
            is_changed,
        )
    }

    /// The jobs of all edges. Forgets what nobody asks for any more.
    pub fn jobs(&mut self, now: Duration, edges: &Edges) -> Vec<(NodeId, Job)> {
        let runs = |job: &Assignment| {
            let edge = edges.get(&job.edge).filter(|edge| edge.is_present());
            edge.and_then(|edge| edge.status(&job.id()))
                .is_some_and(|status| !status.is_done)
        };
        let is_over =
            |entry: &Entry| now > entry.asked + FORGOTTEN && !entry.job.as_ref().is_some_and(runs);
        let over = self.entries.iter().filter(|(_, entry)| is_over(entry));
        for key in Vec::from_iter(over.map(|(key, _)| key.clone())) {
            self.take(&key);
        }
        let jobs = self.entries.values().filter_map(|entry| entry.job.as_ref());
        let job = |it: &Assignment| {
            let task = Some(Task::Transcode(it.task.clone()));
            (it.edge.clone(), Job { id: it.id(), task })
        };
        jobs.map(job).collect()
    }

    /// A tenant's jobs.
    pub fn count(&self, tenant: &str) -> usize {
        self.total.of(tenant)
    }

    /// The entry is not in the table, so its own job does not count.
    fn decide(
        &self,
        facts: &Facts,
        allowed: &[&Edge],
        demand: &Demand,
        entry: &mut Entry,
    ) -> TranscodeOffer {
        let room = &facts.rooms[&demand.room];
        let mut offer = TranscodeOffer {
            is_required: room.transcoding == Some(Transcoding::Always),
            is_off: room.transcoding == Some(Transcoding::Off),
            ..TranscodeOffer::default()
        };
        let is_needed = demand.is_needed && !offer.is_off;
        if facts.is_new_leader && entry.job.is_none() && entry.failure.is_none() {
            entry.job = demand.edge.clone().map(|edge| Assignment {
                edge,
                task: demand.task.clone(),
                since: facts.now,
            });
        }
        let (mut job, mut stays) = (entry.job.take().filter(|_| is_needed), false);
        let calm_since =
            (job.as_ref().map(|it| it.since)).or(entry.failure.as_ref().map(|it| it.2));
        if calm_since.is_some_and(|since| facts.now > since + STABLE) {
            (entry.failures, entry.failure) = (0, None);
        }
        if let Some(running) = &job {
            let trouble = trouble(running, facts, demand, room);
            if let Some(trouble @ (Trouble::Over | Trouble::Failed(_))) = &trouble {
                tracing::info!(job = running.id(), edge = %running.edge, ?trouble, "a transcode job has stopped");
            }
            match trouble {
                None => stays = true,
                Some(Trouble::Leaving) => {}
                Some(Trouble::Over) => job = None,
                Some(Trouble::Failed(why)) => {
                    let pause = entry
                        .failures
                        .checked_sub(1)
                        .map(|n| FIRST_PAUSE * (1 << n.min(8)));
                    let until = facts.now + pause.unwrap_or_default().min(LONGEST_PAUSE);
                    entry.failure = Some((running.edge.clone(), why, until));
                    (entry.failures, job) = (entry.failures + 1, None);
                }
            }
        }
        if !stays {
            let leaving = job.as_ref().map(|job| &job.edge);
            match self.choose(facts, allowed, room, entry, leaving) {
                Ok(edge) if is_needed => {
                    let track = format!("{}-{:08x}", demand.task.rendition, facts.seed);
                    let task = Transcode {
                        track,
                        ..demand.task.clone()
                    };
                    let (edge, since) = (edge.info.id.clone(), facts.now);
                    job = Some(Assignment { edge, task, since });
                }
                Err(why) if job.is_none() => match why {
                    Some(why) => offer.refusal = why,
                    None => return unknown(),
                },
                _ => {}
            }
        }
        if let Some(job) = &job {
            (offer.edge, offer.track) = (job.edge.to_string(), job.task.track.clone());
        }
        entry.job = job;
        offer
    }

    /// The error is the refusal; `None` if it is too early to tell.
    fn choose<'a>(
        &self,
        facts: &Facts,
        allowed: &[&'a Edge],
        room: &RoomActivity,
        entry: &Entry,
        leaving: Option<&NodeId>,
    ) -> Result<&'a Edge, Option<String>> {
        if room.transcoding == Some(Transcoding::Off) {
            return Err(Some("transcoding is off in this room".into()));
        }
        if let Some((edge, why, _)) = entry.failure.as_ref().filter(|it| facts.now < it.2) {
            return Err(Some(format!("{edge}: {why}")));
        }
        if let Some(quota) = room
            .transcode_quota
            .filter(|it| self.count(&room.tenant) >= *it as usize)
        {
            return Err(Some(format!(
                "the tenant has reached its quota of {quota} transcodes"
            )));
        }
        let origin = facts.edges.get(facts.origin).map(|edge| &edge.info);
        let failed = entry.failure.as_ref().map(|(edge, ..)| edge);
        let others = allowed.iter().filter(|edge| Some(&edge.info.id) != leaving);
        // The video travels to the job and back.
        let best = others
            .filter(|edge| self.obstacle(edge, room).is_none())
            .min_by_key(|edge| {
                let info = &edge.info;
                let is_near = origin.map(|it| {
                    (
                        it.id == info.id,
                        it.region == info.region,
                        it.country == info.country,
                    )
                });
                let load = self.loads.get(&info.id).map_or(0, Tally::total) * 100 / slots(edge);
                (Some(&info.id) == failed, std::cmp::Reverse(is_near), load)
            });
        best.copied().ok_or_else(|| {
            // Those of the publisher's region first.
            let first = allowed
                .iter()
                .min_by_key(|edge| origin.map(|it| it.region != edge.info.region));
            let why = first
                .and_then(|edge| Some(format!("{}: {}", edge.info.id, self.obstacle(edge, room)?)));
            let why = why.unwrap_or_else(|| NO_TRANSCODER.into());
            let have_reported =
                !facts.edges.is_empty() && facts.edges.values().all(|edge| edge.report.is_some());
            (have_reported || !facts.is_new_leader).then_some(why)
        })
    }

    fn obstacle<'a>(&self, edge: &'a Edge, room: &RoomActivity) -> Option<&'a str> {
        let load = self.loads.get(&edge.info.id);
        let (total, own) = (load.map_or(0, Tally::total), || {
            load.map_or(0, |it| it.of(&room.tenant))
        });
        match refusal(edge) {
            _ if !room.allows(&edge.info.country) => Some("it is outside the room's residency"),
            _ if !edge.is_present() => Some("it does not respond"),
            _ if !edge.info.is_free => Some("it is cordoned, draining or not attached to a relay"),
            Some(why) => Some(why),
            None if share::admits(slots(edge), total, room.has_other_tenants, own) => None,
            None if total >= slots(edge) => {
                Some("it has reached its limit of jobs (transcoding.jobs)")
            }
            None => Some("the tenant has its share of its jobs"),
        }
    }

    fn take(&mut self, key: &Key) -> Entry {
        let entry = self.entries.remove(key).unwrap_or_default();
        if let Some(Assignment { edge, task, .. }) = &entry.job {
            self.total.remove(&task.tenant, 1);
            self.loads
                .entry(edge.clone())
                .or_default()
                .remove(&task.tenant, 1);
            if self.loads[edge].total() == 0 {
                self.loads.remove(edge);
            }
        }
        entry
    }

    fn put(&mut self, key: Key, entry: Entry) {
        if let Some(Assignment { edge, task, .. }) = &entry.job {
            self.total.add(&task.tenant, 1);
            self.loads
                .entry(edge.clone())
                .or_default()
                .add(&task.tenant, 1);
        }
        if entry.job.is_some() || entry.failure.is_some() {
            self.entries.insert(key, entry);
        }
    }
}

fn trouble(
    job: &Assignment,
    facts: &Facts,
    demand: &Demand,
    room: &RoomActivity,
) -> Option<Trouble> {
    let edge = facts.edges.get(&job.edge);
    let is_known = demand.task.track == job.task.track;
    let silence = if is_known {
        demand.silence
    } else {
        Duration::ZERO
    };
    if edge.is_some_and(|edge| !room.allows(&edge.info.country)) {
        return Some(Trouble::Over);
    }
    let Some(edge) = edge.filter(|edge| edge.is_present()) else {
        return (silence > DISCONNECTED_SILENCE).then_some(Trouble::Over);
    };
    match edge.status(&job.id()) {
        Some(status) if !status.error.is_empty() => Some(Trouble::Failed(status.error.clone())),
        Some(status) if status.is_done || slots(edge) == 0 => Some(Trouble::Over),
        _ if silence > SILENCE => Some(Trouble::Failed("its frames do not arrive".into())),
        Some(status) if status.is_failing => Some(Trouble::Leaving),
        _ => None,
    }
}

fn slots(edge: &Edge) -> usize {
    edge.report
        .as_ref()
        .map_or(0, |it| it.transcode_slots as usize)
}

fn refusal(edge: &Edge) -> Option<&str> {
    Some(edge.report.as_ref()?.transcode_refusal.as_str()).filter(|why| !why.is_empty())
}

fn unknown() -> TranscodeOffer {
    TranscodeOffer {
        is_unknown: true,
        ..TranscodeOffer::default()
    }
}

#[cfg(test)]
mod tests;
