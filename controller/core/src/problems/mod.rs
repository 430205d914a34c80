//! The one list of what is wrong with the backbone (docs/operator/problems.md). Pure.
//!
//! [`find`] names each cause once, and gives it the classes that it hurts. [`Tracker`] follows the causes over time, and
//! [`Notices`] says what the operator's webhook is told.
//!
//! * `nodes`: nodes that are down or warn; `partition`: whole regions. `links`: the links between two regions.
//! * `streams`: finds the cause of each stream that edges report as impaired.
//! * `logs`: placement groups. `upkeep`: the controllers and the platform's services.

mod links;
mod logs;
mod nodes;
mod notices;
pub(crate) mod partition;
mod streams;
#[cfg(test)]
mod tests;
mod tracker;
mod upkeep;

use std::collections::BTreeMap;

use longspan_api::{Group, Link, ListedOverride, Node, Problem, ProblemCause, Severity, StoreLoss};
use longspan_proto::ids::NodeId;

pub use self::{notices::Notices, tracker::Tracker, upkeep::Upkeep};

/// The rooms and nodes that a problem names.
const MAX_NAMED: usize = 100;

/// Rooms as `tenant/room`, each with a number of people.
pub type Classes = BTreeMap<String, u64>;

/// What the leader knows of the backbone at one time.
#[derive(Debug, Default)]
pub struct Facts {
    /// That time, Unix ms.
    pub now_ms: u64,
    /// When the leader was elected, as long as nodes may still be looking for it.
    pub elected_ms: Option<u64>,
    /// All nodes, also those that are gone.
    pub nodes: Vec<Node>,
    /// All links.
    pub links: Vec<Link>,
    /// For links that are down: the path that replaces each, from its sender to its receiver.
    pub detours: Vec<Vec<NodeId>>,
    /// All placement groups, each with its running classes if it has no leader.
    pub groups: Vec<(Group, Classes)>,
    /// The overrides in effect.
    pub overrides: Vec<ListedOverride>,
    /// For each edge without a session: the classes that were last known there.
    pub lost_classes: BTreeMap<String, Classes>,
    /// What the store has lost.
    pub store_loss: Option<StoreLoss>,
}

/// A problem at one time.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The same for as long as its cause lasts.
    key: String,
    /// Without ID and classes. `since_ms` is 0 unless its start is known.
    problem: Problem,
    classes: Classes,
    /// It is listed only after it has lasted this long, in ms.
    delay_ms: u64,
}

impl Finding {
    fn new(
        severity: Severity,
        cause: ProblemCause,
        object: impl ToString,
        message: impl ToString,
    ) -> Finding {
        Finding {
            key: format!("{cause} {}", object.to_string()),
            problem: Problem::new(severity, cause, object.to_string(), message.to_string()),
            classes: Classes::new(),
            delay_ms: 0,
        }
    }

    fn since(mut self, since_ms: Option<u64>) -> Finding {
        self.problem.since_ms = since_ms.unwrap_or(0);
        self
    }

    fn about(mut self, nodes: impl IntoIterator<Item = impl ToString>) -> Finding {
        self.problem.nodes =
            Vec::from_iter(nodes.into_iter().take(MAX_NAMED).map(|id| id.to_string()));
        self
    }

    fn response(mut self, response: &str) -> Finding {
        self.problem.response = Some(response.to_owned());
        self
    }

    /// `command` is without the program's name.
    fn next(mut self, step: &str, command: impl std::fmt::Display) -> Finding {
        self.problem.next_step = Some(step.to_owned());
        self.problem.command = Some(format!("longspan {command}"));
        self
    }

    /// It hurts so many more people of a class, which makes it critical at once.
    fn hurt(&mut self, room: &str, people: u64) {
        *self.classes.entry(room.to_owned()).or_default() += people;
        (self.problem.severity, self.delay_ms) = (Severity::Critical, 0);
    }
}

/// All problems at one time. `upkeep` is `None` until it has been checked for the first time.
pub fn find(facts: &Facts, upkeep: Option<&Upkeep>) -> Vec<Finding> {
    let mut nodes = nodes::find(facts);
    let mut pairs = links::find(facts, &nodes);
    let late = streams::blame(facts, &mut nodes, &mut pairs);
    let mut all = logs::find(facts, &nodes);
    all.extend(nodes.findings);
    all.extend(
        pairs
            .into_values()
            .filter(|it| !it.is_detour)
            .map(|it| it.finding),
    );
    all.extend(late);
    all.extend(links::overrides(facts));
    all.extend(upkeep::find(facts, upkeep));
    all
}
