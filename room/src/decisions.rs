//! Merges the decisions about one identity or stream.
//!
//! Each author has one decision about each matter: its newest. A decision replaces those that its author had seen. All
//! others stay in force together, so the result depends neither on the order of arrival nor on repetitions.

use longspan_proto::{
    control::{Decision, StoppedStream},
    hash::{FNV_OFFSET, fnv1a},
};

/// The matters, whose numbers are stored. A ban and a stop have their end as their value.
pub(crate) const REMOVAL: u32 = 0;
pub(crate) const BAN: u32 = 1;
/// Audio, video and messages.
pub(crate) const PERMISSIONS: [u32; 3] = [2, 3, 4];
pub(crate) const STOP: u32 = 5;

/// The values of a permission.
pub(crate) const ALLOWED: u64 = 1;
pub(crate) const UNSET: u64 = 2;
pub(crate) const FORBIDDEN: u64 = 3;

/// A dozen edges can each decide all matters. Beyond that the oldest decision is dropped, a replaced one first.
const MAX_DECISIONS: usize = 64;

/// The operator API has the empty name.
pub(crate) fn author(edge: &str) -> u32 {
    fnv1a(FNV_OFFSET, edge.bytes()) as u32
}

/// Adds a decision whose author had `seen` these.
pub(crate) fn add(all: &mut Vec<Decision>, new: Decision, seen: &[Decision]) {
    let is_replaced = |it: &&Decision| it.matter == new.matter;
    for earlier in seen.iter().take(MAX_DECISIONS).filter(is_replaced) {
        merge(
            all,
            Decision {
                value: 0,
                ..*earlier
            },
        );
    }
    merge(all, new);
}

fn merge(all: &mut Vec<Decision>, new: Decision) {
    let key = |it: &Decision| (it.matter, it.author);
    match all.binary_search_by_key(&key(&new), key) {
        Ok(at) if all[at].at_ms < new.at_ms => all[at] = new,
        Ok(at) if all[at].at_ms == new.at_ms => all[at].value = all[at].value.min(new.value),
        Ok(_) => {}
        Err(at) => all.insert(at, new),
    }
    let least = (0..all.len()).min_by_key(|at| (all[*at].value > 0, all[*at].at_ms));
    if let Some(at) = least.filter(|_| all.len() > MAX_DECISIONS) {
        all.remove(at);
    }
}

/// Those about this matter that nothing has replaced.
pub(crate) fn in_force(all: &[Decision], matter: u32) -> impl Iterator<Item = &Decision> + Clone {
    (all.iter()).filter(move |it| it.matter == matter && it.value > 0)
}

/// The highest of some numbers of decisions, or 0.
pub(crate) fn highest<'a>(
    all: impl IntoIterator<Item = &'a Decision>,
    number: fn(&Decision) -> u64,
) -> u64 {
    all.into_iter().map(number).max().unwrap_or(0)
}

/// A decision that release 0.9.0 has stored or sent only as its result.
pub(crate) fn earlier(matter: u32, at_ms: u64, value: u64) -> Decision {
    let author = author("");
    Decision {
        matter,
        author,
        at_ms,
        value,
    }
}

pub(crate) fn value_of(permission: Option<bool>) -> u64 {
    match permission {
        Some(true) => ALLOWED,
        None => UNSET,
        Some(false) => FORBIDDEN,
    }
}

/// Those of a stop, also if it has only its result.
pub(crate) fn of_stop(stop: &StoppedStream) -> Vec<Decision> {
    match stop.decisions.is_empty() {
        true => vec![earlier(STOP, stop.stopped_ms, stop.until_ms)],
        false => stop.decisions.clone(),
    }
}
