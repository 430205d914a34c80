//! Who is in a room, from the rosters that edges send (docs/decisions/members.md). Pure.
//!
//! Contract: after [`Presence::set_roster`] or [`Presence::expire_roster`], [`Presence::take_changes`] returns the changes
//! of the room's keyed state. With few members each has a key. With many there is one summary, which
//! [`Presence::update_summary`] renews.

mod encoding;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    ids::SessionId,
    wire::{
        MAX_VARINT,
        envelope::MAX_KEY,
        roster::{MAX_NAMES, Roster, TOPIC},
    },
};

use super::{Refusal, body};

/// With more members than this a room has a summary instead of a key for each member.
pub(super) const MAX_LISTED: usize = 500;
/// With at most this many members the keys return. Lower than [`MAX_LISTED`], so that a room near the limit does not
/// alternate.
const RELIST_BELOW: usize = 400;
/// Most names in a summary.
const MAX_SAMPLE: usize = 20;
/// Most stored names of all edges together. Of a roster that exceeds it only a sample is stored, and the edge sends it
/// again once there is space.
const MAX_STORED_NAMES: usize = 2 * MAX_NAMES;
/// Most edges with members in one room. Further ones are refused.
pub(super) const MAX_EDGES: usize = 256;

/// The members of a room.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Presence {
    edges: BTreeMap<SessionId, EdgeMembers>,
    /// The members that have a key.
    listed: BTreeSet<String>,
    /// The memory that these take, in bytes.
    listed_bytes: usize,
    /// Set while there is a summary instead of keys.
    summary: Option<Summary>,
    /// Joins since the last summary.
    joins: u64,
    /// Leaves since the last summary.
    leaves: u64,
    /// The number of names in `edges`.
    names: usize,
    /// The memory that `edges` takes, in bytes.
    bytes: usize,
}

/// An edge's newest roster.
#[derive(Debug, PartialEq, Eq)]
struct EdgeMembers {
    version: u64,
    /// Whether `names` has all members.
    whole: bool,
    /// Whether the roster had more names than are stored.
    truncated: bool,
    count: u64,
    joins: u64,
    leaves: u64,
    names: Vec<String>,
}

/// The state of the published summary.
#[derive(Debug, PartialEq, Eq)]
struct Summary {
    /// The log's time when it was published, in ms.
    published_at: u64,
    /// Whether the members changed since then.
    stale: bool,
}

/// A change of keyed state. An empty body deletes the key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub key: String,
    pub body: Bytes,
}

impl Presence {
    /// Replaces an edge's roster. An older version than the stored one has no effect.
    pub fn set_roster(&mut self, roster: Roster) -> Result<(), Refusal> {
        let stored = self.edges.get(&roster.session);
        let is_newer_stored = |stored: &EdgeMembers| match stored.truncated {
            true => stored.version > roster.version,
            false => stored.version >= roster.version,
        };
        if stored.is_some_and(is_newer_stored) {
            return Ok(());
        }
        if stored.is_none() && roster.count > 0 && self.edges.len() >= MAX_EDGES {
            return Err(Refusal::Full {
                what: "edges with members",
                limit: MAX_EDGES,
            });
        }
        let (joins, leaves) = stored.map_or((0, 0), |stored| (stored.joins, stored.leaves));
        self.joins = add(self.joins, roster.joins.saturating_sub(joins));
        self.leaves = add(self.leaves, roster.leaves.saturating_sub(leaves));
        self.remove(roster.session);
        if roster.count > 0 {
            self.store(roster);
        }
        self.mark_stale();
        Ok(())
    }

    /// Removes an edge's roster unless it is newer than this version. Returns whether it was removed.
    pub fn expire_roster(&mut self, session: SessionId, version: u64) -> bool {
        let stored = self.edges.get(&session);
        let Some(edge) = stored.filter(|edge| edge.version == version) else {
            return false;
        };
        self.leaves = add(self.leaves, edge.count);
        self.remove(session);
        self.mark_stale();
        true
    }

    fn store(&mut self, roster: Roster) {
        let mut edge = EdgeMembers {
            version: roster.version,
            whole: roster.whole,
            truncated: false,
            count: roster.count,
            joins: roster.joins,
            leaves: roster.leaves,
            names: roster.names,
        };
        if self.names + edge.names.len() > MAX_STORED_NAMES && edge.names.len() > MAX_SAMPLE {
            edge.names.truncate(MAX_SAMPLE);
            edge.truncated = true;
            edge.whole = false;
        }
        self.insert(roster.session, edge);
    }

    fn insert(&mut self, session: SessionId, edge: EdgeMembers) {
        self.names += edge.names.len();
        self.bytes += edge.cost();
        self.edges.insert(session, edge);
    }

    fn remove(&mut self, session: SessionId) {
        if let Some(edge) = self.edges.remove(&session) {
            self.names -= edge.names.len();
            self.bytes -= edge.cost();
        }
    }

    fn mark_stale(&mut self) {
        if let Some(summary) = &mut self.summary {
            summary.stale = true;
        }
    }

    /// The version of an edge's roster that is completely stored; 0 if the edge has to send it again.
    pub fn roster_version(&self, session: SessionId) -> u64 {
        let edge = self.edges.get(&session).filter(|edge| !edge.truncated);
        edge.map_or(0, |edge| edge.version)
    }

    /// The edges and the versions of their rosters.
    pub fn edges(&self) -> impl Iterator<Item = (SessionId, u64)> {
        self.edges.iter().map(|(id, edge)| (*id, edge.version))
    }

    /// Whether there is a summary, and members changed since it was published.
    pub fn is_summary_stale(&self) -> bool {
        self.summary.as_ref().is_some_and(|summary| summary.stale)
    }

    /// The memory that presence takes, in bytes.
    pub fn cost(&self) -> usize {
        self.bytes + self.listed_bytes
    }

    /// The number of members. Someone at two edges counts once, as long as all names are known.
    fn count(&self) -> usize {
        if self.edges.values().all(|edge| edge.whole) {
            return self.all_names().len();
        }
        let sum = self.edges.values().map(|edge| edge.count).fold(0, add);
        usize::try_from(sum).unwrap_or(usize::MAX)
    }

    fn all_names(&self) -> BTreeSet<&String> {
        self.edges.values().flat_map(|edge| &edge.names).collect()
    }

    /// The changes of keyed state since the last call. `at`: the log's time in ms.
    pub fn take_changes(&mut self, at: u64) -> Vec<Change> {
        let limit = match self.summary {
            None => MAX_LISTED,
            Some(_) => RELIST_BELOW,
        };
        let whole = self.edges.values().all(|edge| edge.whole);
        if !whole || self.count() > limit {
            return self.replace_keys_by_summary(at);
        }
        let mut changes = Vec::new();
        if self.summary.take().is_some() {
            changes.push(Change::delete(TOPIC.into()));
        }
        let names: BTreeSet<String> = self.all_names().into_iter().cloned().collect();
        let removed = self.listed.difference(&names).map(|name| key(name));
        changes.extend(removed.map(Change::delete));
        changes.extend(names.difference(&self.listed).map(|name| Change {
            key: key(name),
            body: body::member(name),
        }));
        self.set_listed(names);
        changes
    }

    fn replace_keys_by_summary(&mut self, at: u64) -> Vec<Change> {
        if self.summary.is_some() {
            return Vec::new();
        }
        (self.joins, self.leaves) = (0, 0);
        self.summary = Some(Summary {
            published_at: at,
            stale: true,
        });
        // The summary comes first, so that no reader ever sees an empty room.
        let mut changes: Vec<Change> = self.update_summary(at).into_iter().collect();
        let removed = std::mem::take(&mut self.listed);
        self.listed_bytes = 0;
        changes.extend(removed.iter().map(|name| Change::delete(key(name))));
        changes
    }

    fn set_listed(&mut self, names: BTreeSet<String>) {
        const ENTRY: usize = 64;
        self.listed_bytes = names.iter().map(|name| ENTRY + name.len()).sum();
        self.listed = names;
    }

    /// The new summary, if there is one and it is stale.
    pub fn update_summary(&mut self, at: u64) -> Option<Change> {
        let (count, sample) = (self.count(), self.sample());
        let summary = self.summary.as_mut().filter(|summary| summary.stale)?;
        let elapsed_ms = at.saturating_sub(summary.published_at).max(1_000);
        // Rounded to the nearest integer.
        let per_second =
            |count: u64| count.saturating_mul(1_000).saturating_add(elapsed_ms / 2) / elapsed_ms;
        let body = body::Summary {
            count: count as u64,
            joins: per_second(self.joins),
            leaves: per_second(self.leaves),
            sample,
        };
        *summary = Summary {
            published_at: at,
            stale: false,
        };
        (self.joins, self.leaves) = (0, 0);
        Some(Change {
            key: TOPIC.into(),
            body: body.encode(),
        })
    }

    /// Names of some members, taken from the edges in turn.
    fn sample(&self) -> Vec<String> {
        let mut sample: Vec<String> = Vec::new();
        let longest = self.edges.values().map(|edge| edge.names.len()).max();
        for index in 0..longest.unwrap_or(0).min(MAX_SAMPLE) {
            for name in self.edges.values().filter_map(|edge| edge.names.get(index)) {
                if sample.len() < MAX_SAMPLE && !sample.contains(name) {
                    sample.push(name.clone());
                }
            }
        }
        sample
    }

    /// Appends the encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        encoding::encode(self, out);
    }
}

impl EdgeMembers {
    fn cost(&self) -> usize {
        const FIXED: usize = 128;
        const NAME: usize = 24;
        let names = self.names.iter().map(|name| NAME + name.len());
        FIXED + names.sum::<usize>()
    }
}

impl Change {
    fn delete(key: String) -> Change {
        Change {
            key,
            body: Bytes::new(),
        }
    }
}

/// Adds numbers that edges sent, which may be arbitrary, and keeps the result encodable.
fn add(a: u64, b: u64) -> u64 {
    a.saturating_add(b).min(MAX_VARINT)
}

/// A member's key. A name that is too long is truncated and gets a digest, so that it stays unique.
pub(super) fn key(name: &str) -> String {
    let whole = format!("{TOPIC}/{name}");
    if whole.len() <= MAX_KEY {
        return whole;
    }
    let suffix = format!("~{:016x}", super::sessions::fnv([name.as_bytes()]));
    let end = whole.floor_char_boundary(MAX_KEY - suffix.len());
    format!("{}{suffix}", &whole[..end])
}

#[cfg(test)]
mod tests;
