//! Chooses the edge for a job. Pure.

use std::collections::BTreeMap;

use longspan_proto::{
    control::{JobStatus, JobStatuses},
    ids::{NodeId, Region},
    share::{self, Tally},
};

use longspan_core::state::jobs::{JobEdge, RoomActivity};

/// An edge with this many jobs gets no more: about a core of recording.
// limit: jobs | node: share | A recording or restream goes to another edge, or waits for one
pub const MAX_JOBS: usize = 200;
/// An edge that serves the room is preferred while it has at most this many jobs more than another.
const NEARNESS: usize = 20;

/// All edges that take jobs.
pub type Edges = BTreeMap<NodeId, Edge>;

/// What is known of an edge.
#[derive(Debug, Clone)]
pub struct Edge {
    /// What the state knows.
    pub info: JobEdge,
    /// It has not answered for some seconds.
    pub is_lost: bool,
    /// The number of its jobs.
    pub jobs: Tally,
    /// Its last answer, with the statuses ordered by ID.
    pub report: Option<JobStatuses>,
}

/// What a job requires.
#[derive(Debug, Clone, Copy)]
pub struct Need<'a> {
    /// The room whose data it handles.
    pub room: &'a RoomActivity,
    /// The directory that it uses, if any. Empty: whichever the edge has.
    pub directory: Option<&'a str>,
    /// It receives data, for which the edge needs room.
    pub spools: bool,
}

impl Edge {
    /// What it last said of a job.
    pub fn status(&self, job: &str) -> Option<&JobStatus> {
        let jobs = &self.report.as_ref()?.jobs;
        jobs.get(jobs.binary_search_by(|it| it.id.as_str().cmp(job)).ok()?)
    }

    /// What identifies its directory; empty without one.
    pub fn directory(&self) -> &str {
        self.report.as_ref().map_or("", |it| &it.directory)
    }

    /// Whether it has reported, and still responds.
    pub fn is_present(&self) -> bool {
        self.report.is_some() && !self.is_lost && self.info.conn.is_some()
    }

    /// Why it cannot do a job now, if it cannot.
    pub fn obstacle(&self, need: Need) -> Option<&str> {
        let report = self.report.as_ref().filter(|_| self.is_present());
        let is_other =
            |it: &str| self.directory().is_empty() || !(it.is_empty() || it == self.directory());
        match report {
            _ if !need.room.allows(&self.info.country) => {
                Some("it is outside the room's residency")
            }
            None => Some("it does not respond"),
            _ if need.directory.is_some_and(is_other) => {
                Some("its recording.directory is another one")
            }
            _ if !need.spools => None,
            _ if !self.info.is_free => Some("it is cordoned, draining or not attached to a relay"),
            Some(report) if !report.refusal.is_empty() => Some(&report.refusal),
            _ => self.lacks_slot(need.room),
        }
    }

    /// Why it takes no further job for this room, if it takes none.
    pub fn lacks_slot(&self, room: &RoomActivity) -> Option<&'static str> {
        let (total, own) = (self.jobs.total(), || self.jobs.of(&room.tenant));
        match share::admits(MAX_JOBS, total, room.has_other_tenants, own) {
            true => None,
            false if total >= MAX_JOBS => Some("it has reached its limit of jobs"),
            false => Some("the tenant has its share of its jobs"),
        }
    }
}

/// The best of the candidates: outside the regions to `avoid`, where the room's data is anyway, and with few jobs.
pub fn choose<'a>(
    candidates: impl IntoIterator<Item = &'a Edge>,
    need: Need,
    avoid: &[Region],
) -> Option<&'a Edge> {
    let able = candidates
        .into_iter()
        .filter(|it| it.obstacle(need).is_none());
    let able = Vec::from_iter(able);
    let mut sharing = BTreeMap::<_, usize>::new();
    for edge in able.iter().filter(|_| need.directory == Some("")) {
        *sharing.entry(edge.directory()).or_default() += 1;
    }
    able.into_iter().min_by_key(|edge| {
        let id = &edge.info.id;
        let distance = [&need.room.origins, &need.room.edges]
            .iter()
            .filter(|it| !it.contains(id))
            .count();
        (
            !edge.info.is_free,
            // Its own directory goes with its machine.
            edge.info.is_ephemeral && sharing.get(edge.directory()) == Some(&1),
            avoid.contains(&edge.info.region),
            edge.jobs.total() + distance * NEARNESS / 2,
        )
    })
}

/// Why no edge can do a job: a few edges for each reason.
pub fn explain(edges: &Edges, need: Need) -> String {
    explain_by(edges, |edge| edge.obstacle(need))
}

/// The same for a job with obstacles of its own.
pub fn explain_by<'a>(edges: &'a Edges, obstacle: impl Fn(&'a Edge) -> Option<&'a str>) -> String {
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, edge) in edges {
        if let Some(why) = obstacle(edge) {
            reasons.entry(why).or_default().push(id);
        }
    }
    let reason = |(why, ids): (&str, Vec<&str>)| match ids.split_at_checked(3) {
        Some((named, more @ [_, ..])) => {
            format!("{} and {} more: {why}", named.join(", "), more.len())
        }
        _ => format!("{}: {why}", ids.join(", ")),
    };
    let reasons: Vec<_> = reasons.into_iter().take(8).map(reason).collect();
    match reasons.is_empty() {
        true => "no edge is connected".into(),
        false => reasons.join("; "),
    }
}

#[cfg(test)]
pub(crate) const TEST_COUNTRIES: [&str; 3] = ["CN", "SG", "DE"];

/// Three edges in each of those countries, which have reported.
#[cfg(test)]
pub(crate) fn test_edges() -> Edges {
    let edge = |n: usize| Edge {
        info: JobEdge {
            boot: longspan_proto::ids::BootId(1),
            id: format!("e{n}").parse().unwrap(),
            region: format!("r{}", n % 6).parse().unwrap(),
            country: TEST_COUNTRIES[n % 3].into(),
            http: String::new(),
            conn: Some(1),
            is_free: true,
            is_ephemeral: false,
        },
        is_lost: false,
        jobs: Default::default(),
        report: Some(JobStatuses::default()),
    };
    (0..9)
        .map(edge)
        .map(|it| (it.info.id.clone(), it))
        .collect()
}
