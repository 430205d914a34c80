//! How long each of the edges' directories can be relied on. Pure.

use std::collections::BTreeMap;

use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{control::StoredRecording, ids::NodeId};

use crate::jobs::{
    Absent,
    placement::{Edge, Edges},
};

/// The edges that another one is told to read from.
const HOLDERS: usize = 3;

/// The prospects of a directory, the worst first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Life {
    /// No edge has it: its edge was removed, or has another disk.
    #[default]
    Gone,
    /// Its edge has been silent for a day.
    Overdue,
    /// Its edge is drained or ephemeral.
    Leaving,
    /// Its edge may be away for a while.
    Lasting,
}

/// What is known of one directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Place {
    life: Life,
    /// The edges with it that respond.
    present: usize,
    /// One of them takes new work.
    is_free: bool,
}

/// All directories at one time.
pub struct Places<'a> {
    /// All edges.
    pub edges: &'a Edges,
    /// The time, Unix ms.
    pub now_ms: u64,
    absent: &'a Absent,
    all: BTreeMap<&'a str, Place>,
}

impl<'a> Places<'a> {
    /// `known`: the stored directories of edges, which counts for those that have not reported.
    pub fn new(
        edges: &'a Edges,
        known: impl Iterator<Item = (&'a NodeId, &'a str)>,
        absent: &'a Absent,
        now_ms: u64,
    ) -> Places<'a> {
        let reported = edges.iter().map(|(id, edge)| (id, edge.directory()));
        let is_silent = |id: &NodeId| edges.get(id).is_none_or(|it| it.directory().is_empty());
        let mut all = BTreeMap::<_, Place>::new();
        for (id, directory) in reported.chain(known.filter(|(id, _)| is_silent(id))) {
            let edge = edges.get(id).filter(|_| !is_silent(id));
            let present = edge.filter(|it| it.is_present());
            let life = match present {
                None if absent.overdue.contains(id) => Life::Overdue,
                _ if absent.drained.contains(id) => Life::Leaving,
                _ if edge.is_some_and(|it| it.info.is_ephemeral) => Life::Leaving,
                _ => Life::Lasting,
            };
            let place = all.entry(directory).or_default();
            place.life = life.max(place.life);
            place.present += usize::from(present.is_some());
            place.is_free |= present.is_some_and(|it| it.info.is_free);
        }
        all.remove("");
        Places {
            edges,
            now_ms,
            absent,
            all,
        }
    }

    fn get(&self, directory: &str) -> Place {
        self.all.get(directory).copied().unwrap_or_default()
    }

    /// See [`Life`].
    pub fn life(&self, directory: &str) -> Life {
        self.get(directory).life
    }

    /// Whether an edge with it responds.
    pub fn is_present(&self, directory: &str) -> bool {
        self.get(directory).present > 0
    }

    /// Whether it also stays.
    pub fn is_safe(&self, directory: &str) -> bool {
        self.is_present(directory) && self.life(directory) == Life::Lasting
    }

    /// Whether several edges have it, and one of them stays.
    pub fn is_shared(&self, directory: &str) -> bool {
        self.get(directory).present > 1 && self.is_safe(directory)
    }

    /// Whether all nodes carry objects between edges.
    pub fn may_copy(&self) -> bool {
        self.absent.is_upgraded
    }

    /// Whether nothing is lost with `edge`, because another one has one of these directories. For a drained edge, another
    /// drained one does not count.
    pub fn has_other(&self, directories: &[&str], edge: &NodeId) -> bool {
        let drained = &self.absent.drained;
        self.edges.iter().any(|(id, other)| {
            id != edge
                && other.is_present()
                && directories.contains(&other.directory())
                && !(drained.contains(edge) && drained.contains(id))
                && (!other.info.is_ephemeral || self.get(other.directory()).present > 1)
        })
    }

    /// Whether an edge within the residency can read one of these directories.
    pub fn has_source(&self, directories: &[&str], room: &RoomActivity) -> bool {
        !holders(self.edges, directories, room, None).is_empty()
    }

    /// Everything that decides about copies. It is compared with an earlier one.
    pub fn summary(&self) -> Vec<(String, Place)> {
        let all = self.all.iter().filter(|_| self.may_copy());
        all.map(|(id, place)| ((*id).to_owned(), *place)).collect()
    }
}

/// What tells `reader` to read a recording or deck from other edges. None if none has one of these directories.
pub fn remote(
    place: StoredRecording,
    directories: &[&str],
    room: &RoomActivity,
    edges: &Edges,
    reader: &NodeId,
) -> Option<StoredRecording> {
    let holders = holders(edges, directories, room, edges.get(reader));
    (!holders.is_empty()).then(|| StoredRecording {
        holders,
        residency: room.countries.iter().cloned().collect(),
        ..place
    })
}

/// Some edges within the residency that respond and have one of these directories, the nearest first.
fn holders(
    edges: &Edges,
    directories: &[&str],
    room: &RoomActivity,
    near: Option<&Edge>,
) -> Vec<String> {
    let mut able = Vec::from_iter(edges.values().filter(|edge| {
        edge.is_present()
            && room.allows(&edge.info.country)
            && directories.contains(&edge.directory())
    }));
    able.sort_by_key(|Edge { info, .. }| {
        let distance = |near: &Edge| {
            (
                near.info.region != info.region,
                near.info.country != info.country,
            )
        };
        (near.map(distance), !info.is_free)
    });
    able.iter()
        .take(HOLDERS)
        .map(|it| it.info.id.to_string())
        .collect()
}
