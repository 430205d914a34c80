//! Follows problems over time: gives each its ID and start, adds up its classes, and says what history has to store.

use std::collections::BTreeMap;

use longspan_api::{FaultyLink, Problem, ProblemCause as Cause, Severity};
use longspan_proto::hash::{FNV_OFFSET, fnv1a};
use longspan_store::archive::time_id;

use super::{Classes, Finding, MAX_NAMED, links::MAX_LINKS};

/// A problem that returns within this time is the same one. All times are in ms.
const RETURN_MS: u64 = 60_000;
/// A problem stays critical for at least this long if it lasts, so that Prometheus sees it.
const CRITICAL_MS: u64 = 30_000;
/// A problem is stored after this time, and then at most this often.
const STORE_MS: u64 = 15_000;

/// The present problems, and those that have just ended.
#[derive(Debug, Default)]
pub struct Tracker {
    entries: BTreeMap<String, Entry>,
    now_ms: u64,
}

#[derive(Debug)]
struct Entry {
    /// None while it is absent, or not listed yet.
    current: Option<Problem>,
    /// What history gets. None if it has never been listed.
    worst: Option<Problem>,
    classes: Classes,
    /// Since when it has been found without a break, and when it was found last.
    found: (Option<u64>, u64),
    critical_until: u64,
    stored: Option<Problem>,
    next_store: u64,
}

impl Tracker {
    /// What the IDs of problems begin with.
    pub const PREFIX: &str = "pr-";

    /// Continues a problem that an earlier leader has stored. It ends unless it is found again.
    pub fn restore(&mut self, now_ms: u64, key: String, problem: Problem) {
        let entry = self
            .entries
            .entry(key)
            .or_insert_with(|| Entry::new(now_ms));
        entry
            .classes
            .extend(problem.rooms.iter().map(|room| (room.clone(), 0)));
        (entry.worst, entry.stored) = (Some(problem.clone()), Some(problem));
    }

    /// Takes all that is found now.
    pub fn update(&mut self, now_ms: u64, findings: Vec<Finding>) {
        self.now_ms = now_ms;
        let mut findings = BTreeMap::from_iter(findings.into_iter().map(|it| (it.key.clone(), it)));
        let wider = findings
            .values()
            .filter(|it| matches!(it.problem.cause, Cause::NodeDown | Cause::Partition));
        let lost = Vec::from_iter(wider.flat_map(|it| it.problem.nodes.clone()));
        self.entries.retain(|key, entry| {
            if findings.contains_key(key) {
                return true;
            }
            entry.found.0 = None;
            // The links of a node fail first, and the nodes of a region one by one.
            let is_symptom = |it: Problem| {
                it.cause != Cause::Partition && it.nodes.iter().any(|id| lost.contains(id))
            };
            let is_dropped = entry.current.take().is_some_and(is_symptom) && entry.stored.is_none();
            !is_dropped && entry.worst.as_ref().is_some_and(is_history)
        });
        while let Some((key, finding)) = findings.pop_first() {
            self.entries
                .entry(key)
                .or_insert_with(|| Entry::new(now_ms))
                .update(now_ms, finding);
        }
    }

    /// The present problems, the worst first.
    pub fn list(&self) -> Vec<Problem> {
        let mut all = Vec::from_iter(self.entries.values().filter_map(|it| it.current.clone()));
        all.sort_by_key(|it| {
            (
                it.severity.rank(),
                std::cmp::Reverse(it.people),
                it.since_ms,
            )
        });
        all
    }

    /// The present and the just ended problems as history has them, with their keys.
    pub fn records(&self) -> impl Iterator<Item = (&String, Problem)> {
        self.entries.iter().filter_map(|(key, entry)| {
            let worst = entry.worst.clone().filter(is_history)?;
            let ended_ms = entry.found.0.is_none().then_some(entry.found.1);
            Some((key, Problem { ended_ms, ..worst }))
        })
    }

    /// The records that have to be stored now.
    pub fn unstored(&self) -> Vec<(String, Problem)> {
        let due = self.records().filter(|(key, record)| {
            let entry = &self.entries[*key];
            let essence = |it: &Problem| (it.severity.rank(), it.classes, it.ended_ms.is_some());
            let is_changed = entry.stored.as_ref().map(essence) != Some(essence(record));
            self.is_over(record) || (is_changed && entry.next_store <= self.now_ms)
        });
        due.map(|(key, record)| (key.clone(), record)).collect()
    }

    /// One of those has been stored.
    pub fn stored(&mut self, key: &str, record: Problem) {
        let is_over = self.is_over(&record);
        match self.entries.get_mut(key) {
            Some(entry) if is_over && entry.found.0.is_none() => drop(self.entries.remove(key)),
            Some(entry) => {
                (entry.stored, entry.next_store) = (Some(record), self.now_ms + STORE_MS)
            }
            None => {}
        }
    }

    fn is_over(&self, record: &Problem) -> bool {
        record
            .ended_ms
            .is_some_and(|ended_ms| ended_ms + RETURN_MS <= self.now_ms)
    }
}

/// The audit log has operators' changes and new leaders.
fn is_history(problem: &Problem) -> bool {
    problem.severity != Severity::Info
        || !matches!(
            problem.cause,
            Cause::Maintenance | Cause::Controller | Cause::Unchecked
        )
}

impl Entry {
    fn new(now_ms: u64) -> Entry {
        Entry {
            current: None,
            worst: None,
            classes: Classes::new(),
            found: (None, now_ms),
            critical_until: 0,
            stored: None,
            next_store: now_ms + STORE_MS,
        }
    }

    fn update(
        &mut self,
        now_ms: u64,
        Finding {
            key,
            mut problem,
            classes,
            delay_ms,
        }: Finding,
    ) {
        let found_ms = self.found.0.unwrap_or(now_ms);
        self.found = (Some(found_ms), now_ms);
        if self.worst.is_none() && now_ms < found_ms + delay_ms {
            return;
        }
        for (room, people) in classes {
            let most = self.classes.entry(room).or_default();
            *most = people.max(*most);
        }
        let was_critical =
            (self.current.as_ref()).is_some_and(|it| it.severity == Severity::Critical);
        if problem.severity == Severity::Critical && !was_critical {
            self.critical_until = now_ms + CRITICAL_MS;
        } else if now_ms < self.critical_until && !self.classes.is_empty() {
            problem.severity = Severity::Critical;
        }
        // A node that took classes with it is not just restarting.
        let has_hurt = problem.cause == Cause::NodeDown && !self.classes.is_empty();
        if has_hurt && problem.severity == Severity::Info {
            problem.severity = Severity::Warning;
        }
        let since_ms = Some(problem.since_ms)
            .filter(|ms| *ms > 0)
            .unwrap_or(found_ms);
        let id = format!(
            "{}-{:04x}",
            time_id(Tracker::PREFIX, since_ms),
            fnv1a(FNV_OFFSET, key.bytes()) as u16
        );
        let first = Problem {
            id,
            since_ms,
            ..problem.clone()
        };
        let worst = self.worst.get_or_insert(first);
        problem = Problem {
            id: worst.id.clone(),
            since_ms: worst.since_ms,
            classes: worst.classes.max(self.classes.len()),
            people: worst.people.max(self.classes.values().sum()),
            rooms: self.classes.keys().take(MAX_NAMED).cloned().collect(),
            is_last_known: worst.is_last_known || problem.is_last_known,
            ..problem
        };
        let mut links = std::mem::take(&mut worst.links);
        problem
            .links
            .iter()
            .for_each(|link| add_figures(&mut links, link));
        let is_cut = problem.cause == Cause::LinkDown;
        if is_cut || problem.severity.rank() < worst.severity.rank() {
            let severity =
                std::cmp::min_by_key(&problem.severity, &worst.severity, |it| it.rank()).clone();
            *worst = Problem {
                severity,
                ..problem.clone()
            };
        }
        (worst.classes, worst.people, worst.links) = (problem.classes, problem.people, links);
        worst.rooms.clone_from(&problem.rooms);
        self.current = Some(problem);
    }
}

/// Keeps the worst figures of each link.
fn add_figures(all: &mut Vec<FaultyLink>, link: &FaultyLink) {
    let is_same =
        |it: &FaultyLink| (&it.from, &it.to, &it.net) == (&link.from, &link.to, &link.net);
    let of = |a: Option<f64>, b: Option<f64>, worse: fn(f64, f64) -> f64| {
        a.into_iter().chain(b).reduce(worse)
    };
    if let Some(known) = all.iter_mut().find(|it| is_same(it)) {
        // The loss of a link that was down only counts the outage.
        known.loss = if known.is_down {
            known.loss
        } else {
            of(known.loss, link.loss, f64::max)
        };
        known.is_down |= link.is_down;
        known.rtt_ms = of(known.rtt_ms, link.rtt_ms, f64::max);
        known.estimated_mbps = of(known.estimated_mbps, link.estimated_mbps, f64::min);
    } else if all.len() < MAX_LINKS {
        all.push(link.clone());
    }
}
