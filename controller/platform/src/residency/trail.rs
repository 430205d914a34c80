//! Sums records up to the places of a room's data, and to the times for which records are missing. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{
    DataKind, DataPlace, RecordGap, RequestedPolicy, ResidencyAudit, ResidencyScope, Role,
};
use longspan_proto::ids::RoomName;
use longspan_telemetry::{Body, INTERVAL, Row};

use crate::telemetry::{Coverage, GONE};

/// A node's newest record may be this old: an interval, and another one for writing it and for clocks that differ.
pub const SLACK_MS: u64 = 2 * INTERVAL.as_millis() as u64;
/// Consecutive records of one process meet within this time.
const SEAM_MS: u64 = 500;
/// Gaps that are listed for one node. The last one is extended over further ones.
const MAX_GAPS: usize = 20;
const SILENT: &str = "it has no records: it was not running, or could not write them";

/// A time in Unix ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    pub from_ms: u64,
    pub to_ms: u64,
}

impl Span {
    fn join(self, other: Span) -> Span {
        Span {
            from_ms: self.from_ms.min(other.from_ms),
            to_ms: self.to_ms.max(other.to_ms),
        }
    }
}

/// What is known of one room so far.
pub struct Trail {
    window: Span,
    /// By name and [`DataKind`].
    places: BTreeMap<(String, String), Span>,
    nodes: BTreeMap<String, History>,
}

/// What a node's own records say about it.
#[derive(Default)]
struct History {
    /// A class of the room lists it.
    has_served: bool,
    /// Those that it was configured with.
    countries: BTreeSet<String>,
    /// From its first record to its last.
    recorded: Option<Span>,
    gaps: Vec<(Span, String)>,
}

impl History {
    fn add_gap(&mut self, from_ms: u64, to_ms: u64, reason: impl Into<String>) {
        let (span, is_full) = (Span { from_ms, to_ms }, self.gaps.len() >= MAX_GAPS);
        match self.gaps.last_mut().filter(|_| is_full) {
            Some(last) => *last = (last.0.join(span), "it has several gaps".into()),
            None => self.gaps.push((span, reason.into())),
        }
    }

    /// Adds what is missing before its first record, after its last, and by its answer.
    fn complete(&mut self, coverage: &Coverage, window: Span, active: Option<Span>) {
        if let Some(why) = &coverage.error {
            let why = format!("its records could not be read: {why}");
            return self.add_gap(window.from_ms, window.to_ms, why);
        }
        if coverage.damaged > 0 {
            let why = format!("damaged blocks of records: {}", coverage.damaged);
            self.add_gap(window.from_ms, window.to_ms, why);
        }
        if let Some(since_ms) = coverage.losing_since_ms {
            self.add_gap(since_ms, window.to_ms, "it cannot write records");
        }
        let Span { from_ms, to_ms } = active.unwrap_or(window);
        let first_ms = match active {
            Some(_) => self.recorded.map(|it| it.from_ms),
            None => coverage.oldest_ms,
        };
        // The room's first record may begin up to an interval before its data.
        let first_ms = first_ms.unwrap_or(to_ms);
        if first_ms > from_ms + SLACK_MS / 2 {
            let why = match coverage
                .oldest_ms
                .is_none_or(|oldest_ms| oldest_ms > from_ms)
            {
                true => "its records begin later: older ones have expired, or the node is new",
                false => SILENT,
            };
            self.add_gap(from_ms, first_ms, why);
        }
        if let Some(recorded) = self.recorded.filter(|it| it.to_ms + SLACK_MS < to_ms) {
            self.add_gap(recorded.to_ms, to_ms, SILENT);
        }
    }
}

impl Trail {
    pub fn new(window: Span) -> Trail {
        Trail {
            window,
            places: BTreeMap::new(),
            nodes: BTreeMap::new(),
        }
    }

    /// Takes a record of the room, or of a node itself. Those of one node must come in the order of writing.
    pub fn add(&mut self, node: &str, record: Row) {
        let span = Span {
            from_ms: record.start_ms(),
            to_ms: record.at_ms,
        };
        match record.body {
            Some(Body::Room(_)) => self.add_place(node, None, DataKind::Users, span),
            // The sender's record also counts for a receiver that has lost its own.
            Some(Body::Traffic(it)) if !record.room.is_empty() => {
                for end in [node, &it.to] {
                    if it.bytes > it.message_bytes {
                        self.add_place(end, None, DataKind::Media, span);
                    }
                    if it.message_bytes > 0 {
                        self.add_place(end, None, DataKind::Messages, span);
                    }
                }
            }
            Some(Body::Stored(it)) if it.what == "messages" => {
                self.add_place(node, None, DataKind::Log, span)
            }
            Some(Body::Stored(it)) => self.add_place(node, None, it.what.as_str().into(), span),
            Some(Body::Lost(it)) => {
                let why = format!("records that it could not write: {}", it.records);
                self.history(node).add_gap(span.from_ms, span.to_ms, why);
            }
            Some(Body::Node(it)) => {
                let history = self.history(node);
                history.countries.insert(it.country);
                let before = history.recorded.unwrap_or(span);
                if before.to_ms + SEAM_MS < span.from_ms {
                    history.add_gap(before.to_ms, span.from_ms, SILENT);
                }
                history.recorded = Some(before.join(span));
            }
            _ => {}
        }
    }

    /// Adds data in a place. `country`: that of a place which is no node.
    pub fn add_place(&mut self, name: &str, country: Option<&str>, data: DataKind, span: Span) {
        self.history(name)
            .countries
            .extend(country.map(str::to_owned));
        let known = self.places.entry((name.to_owned(), data.to_string()));
        known.and_modify(|it| *it = it.join(span)).or_insert(span);
    }

    /// Adds a node that has served the room, so that its records count as missing if they cannot be read.
    pub fn add_node(&mut self, node: &str) {
        self.history(node).has_served = true;
    }

    fn history(&mut self, node: &str) -> &mut History {
        self.nodes.entry(node.to_owned()).or_default()
    }

    /// From the room's first data to its last, within the examined time.
    pub fn active(&self) -> Option<Span> {
        let all = self.places.values().copied().reduce(Span::join)?;
        let from_ms = all.from_ms.max(self.window.from_ms);
        Some(Span { from_ms, ..all })
    }

    /// `known`: all nodes that the controller knows.
    pub fn finish(
        mut self,
        room: &RoomName,
        policy: Option<RequestedPolicy>,
        known: &[Coverage],
    ) -> ResidencyAudit {
        let (active, mut window) = (self.active(), self.window);
        let oldest_ms = known
            .iter()
            .filter_map(|it| it.oldest_ms)
            .chain(active.map(|it| it.from_ms))
            .min();
        window.from_ms = window.from_ms.max(oldest_ms.unwrap_or(0));
        for coverage in known {
            let history = self.history(&coverage.node.id);
            history.complete(coverage, window, active);
            if history.countries.is_empty() {
                history.countries.insert(coverage.node.country.clone());
            }
        }
        for (name, history) in &mut self.nodes {
            let is_removed = history.has_served && known.iter().all(|it| *it.node.id != **name);
            if is_removed || history.countries.is_empty() {
                history.add_gap(window.from_ms, window.to_ms, GONE);
            }
            if history.countries.is_empty() {
                history.countries.insert(String::new());
            }
        }
        let edges = known.iter().filter(|it| it.node.role == Role::Edge);
        let places = self.places(
            policy.as_ref(),
            &edges.map(|it| it.node.id.as_str()).collect(),
        );
        let countries: BTreeSet<_> = places.iter().filter_map(|it| it.country.clone()).collect();
        ResidencyAudit {
            room: room.room.to_string(),
            tenant: room.tenant.to_string(),
            from_ms: window.from_ms,
            to_ms: window.to_ms,
            policy,
            countries: countries.into_iter().collect(),
            places,
            missing: self.gaps(),
        }
    }

    /// A node whose country was changed is listed in each.
    fn places(&self, policy: Option<&RequestedPolicy>, edges: &BTreeSet<&str>) -> Vec<DataPlace> {
        let paths = policy.and_then(|it| it.paths.as_ref());
        let mut places = Vec::new();
        for ((name, data), span) in &self.places {
            let data = DataKind::from(data.as_str());
            let is_relayed = data == DataKind::Media && !edges.contains(name.as_str());
            let is_bound = is_relayed || data == DataKind::Recording;
            let binding =
                paths.filter(|it| is_bound || it.residency_scope == Some(ResidencyScope::All));
            let allowed = binding.map_or(&[][..], |it| &it.residency);
            let countries = self
                .nodes
                .get(name)
                .into_iter()
                .flat_map(|it| &it.countries);
            places.extend(countries.map(|country| DataPlace {
                name: name.clone(),
                country: known_country(country),
                data: data.clone(),
                first_ms: span.from_ms,
                last_ms: span.to_ms,
                outside: !allowed.is_empty() && !allowed.contains(country),
            }));
        }
        places.sort_by(|a, b| a.country.cmp(&b.country));
        places
    }

    fn gaps(&self) -> Vec<RecordGap> {
        let gaps = self.nodes.iter().flat_map(|(node, history)| {
            history.gaps.iter().map(move |(span, reason)| RecordGap {
                node: node.clone(),
                country: history.countries.last().and_then(|it| known_country(it)),
                from_ms: span.from_ms,
                to_ms: span.to_ms,
                reason: reason.clone(),
            })
        });
        gaps.collect()
    }
}

fn known_country(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests;
