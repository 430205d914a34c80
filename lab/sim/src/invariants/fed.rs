//! [`Invariant::Fed`](super::Invariant::Fed): when a viewer must get frames.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use longspan_lab::wan::{Jitter, Loss, Profile};
use longspan_proto::{ids::RoomName, time::Time};
use longspan_topology::paths::MAX_INTERMEDIATES;

use super::{Invariant, broken};
use crate::{World, clients::FRAME_EVERY, world::Tables};

/// Every viewer gets frames again within this after the last fault: the detection of the failure (1 s at most), the longest
/// pause between two rounds of a search (1 s), an unanswered subscription (750 ms) at each of a few hops, the viewer's own
/// pause before it subscribes again, and a new table (report, computation, a new connection).
pub const FED_WITHIN: Duration = Duration::from_secs(7);
/// A controller that has led for so long is past its grace period (10 s), and its tables have had the time above.
const LED_FOR: Duration = Duration::from_secs(17);
/// Without a controller a node tries the paths of its own table one after the other, and so does each node on them. In
/// time it reaches only the best ones.
const PROMISED_PATHS: usize = 2;
/// The longest time between two frames, where no link is full and a frame is sent each [`FRAME_EVERY`].
pub(super) const MAX_GAP: Duration = Duration::from_millis(1_500);

/// For each node that can be reached from a given one, the node before it on the path.
type Reached = Vec<Option<usize>>;

impl World {
    /// [`Invariant::Fed`] for viewers that can be reached and whose publisher has been there for long enough. `since`: when
    /// the last fault began or ended.
    pub fn check_fed(&self, since: Time) {
        if self.now.saturating_since(since) < FED_WITHIN {
            return;
        }
        let long_ago = |at: Time| self.now.saturating_since(at) >= FED_WITHIN;
        let within = self.max_gap();
        let mut reached = BTreeMap::new();
        for (at, viewer) in self.viewers.iter().enumerate() {
            let stream = &self.streams[viewer.stream];
            let is_due = !viewer.has_left
                && stream.live
                && long_ago(stream.since)
                && long_ago(viewer.since)
                && self.is_promised(viewer.node, stream.edge, viewer.stream, &mut reached);
            if is_due {
                self.check_viewer(at, within);
            }
        }
    }

    /// [`Invariant::Fed`] for all viewers, long after everything was repaired.
    pub fn check_all_fed(&self) {
        let within = self.max_gap();
        for at in 0..self.viewers.len() {
            let viewer = &self.viewers[at];
            let room = &self.streams[viewer.stream].room;
            let has_path = || {
                let to = self.streams[viewer.stream].edge;
                self.reached(viewer.node, Some(room))[to].is_some()
            };
            if !viewer.has_left && (!self.is_restricted(room) || has_path()) {
                self.check_viewer(at, within);
                self.check_drops(at);
            }
        }
    }

    /// [`Invariant::DropsAnnounced`].
    fn check_drops(&self, at: usize) {
        let seen = &self.viewers[at].seen;
        let untold = seen.untold();
        holds!(
            Invariant::DropsAnnounced,
            untold.is_none(),
            "viewer {at} at {} got no notice of group {untold:?}: {seen}",
            self.layout.name(self.viewers[at].node)
        );
    }

    /// The longest time between two frames in this world: full links drop old video.
    fn max_gap(&self) -> Duration {
        if self.is_narrow() {
            MAX_GAP * 4
        } else {
            MAX_GAP
        }
    }

    pub(super) fn check_viewer(&self, at: usize, within: Duration) {
        let viewer = &self.viewers[at];
        let stream = &self.streams[viewer.stream];
        let within = within + stream.every.saturating_sub(FRAME_EVERY);
        let seen = &viewer.seen;
        // A viewer with a budget may get notice of dropped groups instead.
        let last = match viewer.budget_ms {
            0 => seen.last_frame,
            _ => seen.last_event,
        };
        let last = last.filter(|_| seen.track == self.track(viewer.stream));
        // A catalog is sent once.
        let check_viewer = match stream.catalog {
            true => {
                let is_due = self.now.saturating_since(stream.last_sent) >= within;
                !is_due || (last >= Some(stream.last_sent) && seen.dropped.is_empty())
            }
            false => last.is_some_and(|last| self.now.saturating_since(last) < within),
        };
        holds!(
            Invariant::Fed,
            check_viewer,
            "viewer {at} at {} of stream {} at {} has had no frame since {last:?}: {seen}{}",
            self.layout.name(viewer.node),
            viewer.stream,
            self.layout.name(stream.edge),
            self.trace(at)
        );
    }

    /// How far a viewer's track gets along its path, for the failure's message.
    fn trace(&self, viewer: usize) -> String {
        let seen = &self.viewers[viewer].seen;
        let path: Vec<usize> = seen.path.iter().map(|n| self.layout.index(n)).collect();
        let (from, to) = (
            self.viewers[viewer].node,
            self.streams[self.viewers[viewer].stream].edge,
        );
        let paths = self.nodes[from].paths(self.layout.name(from), self.layout.name(to));
        let mut trace = format!("\n  its paths: {paths:?}\n  within reach, backwards:");
        // With the age of connections: a new one may be in no table yet.
        let (mut at, reached) = (to, self.reached(from, None));
        while let Some(next) = reached[at].filter(|next| *next != at) {
            let conn = self.link_of(at, next).and_then(|l| self.links[l].conns[0]);
            let conn = conn.and_then(|id| self.conns[id as usize].as_deref());
            let stands = conn.map(|conn| self.now.saturating_since(conn.halves[0].opened));
            let _ = write!(trace, " {} ({stands:?})", self.layout.name(at));
            at = next;
        }
        for (at, node) in path.iter().enumerate() {
            let core = self.nodes[*node].core.as_ref();
            let track = core.and_then(|core| core.track(&seen.track));
            let last = track.map(|t| (t.last, t.receivers, t.chain.len()));
            let _ = write!(trace, "\n  {}: {last:?}", self.layout.name(*node));
            let Some(next) = path.get(at + 1) else { break };
            let Some(link) = self.link_of(*node, *next) else {
                continue;
            };
            let side = usize::from(self.layout.links[link].b == *node);
            let conn = self.links[link].conns[side];
            let conn = conn.and_then(|id| self.conns[id as usize].as_deref());
            match conn.map(|conn| &conn.pipes[side]) {
                Some(pipe) => drop(write!(trace, " → {pipe}")),
                None => trace.push_str(" → not connected"),
            }
        }
        trace
    }

    /// Whether links lose nothing and delays do not vary. Otherwise a loss may look like a failure, and costs change.
    pub(crate) fn is_steady(&self) -> bool {
        let steady = |profile: &Profile| match profile.jitter {
            Jitter::None => profile.loss == Loss::None,
            Jitter::Uniform { share } => share < 0.01 && profile.loss == Loss::None,
            Jitter::Exponential { .. } => false,
        };
        !self.is_narrow() && self.layout.links.iter().all(|link| steady(&link.profile))
    }

    fn is_narrow(&self) -> bool {
        let rate = |link: &crate::Link| link.profile.rate.map_or(u64::MAX, |r| r.bits_per_s);
        self.layout.links.iter().any(|link| rate(link) < 1_000_000)
    }

    /// Whether a viewer at `from` must get the tracks of `to`. With a controller that has led for long enough: if working
    /// connections over at most three relays lead there. Otherwise: if one of the best paths of its own table works, and it
    /// has known a path and the stream for long enough.
    /// `reached`: results so far, by node.
    fn is_promised(
        &self,
        from: usize,
        to: usize,
        stream: usize,
        reached: &mut BTreeMap<usize, Reached>,
    ) -> bool {
        let room = &self.streams[stream].room;
        match self.setup.tables != Tables::Static && self.has_been_led(LED_FOR) {
            true if self.is_restricted(room) => self.reached(from, Some(room))[to].is_some(),
            true => {
                let reached = reached
                    .entry(from)
                    .or_insert_with(|| self.reached(from, None));
                reached[to].is_some()
            }
            // The paths of its policy class are not checked.
            false if self.is_restricted(room) => false,
            false => {
                let long_ago = |since: Time| self.now.saturating_since(since) >= FED_WITHIN;
                let path_since = self.nodes[from].routed_since.get(&to);
                let had_path = path_since.is_some_and(|since| long_ago(*since));
                let knew = self.knows(from, stream) && long_ago(self.knows_since(from, stream));
                knew && had_path && self.has_working_path(from, to)
            }
        }
    }

    pub(crate) fn runs(&self, node: usize) -> bool {
        self.alive(node) && !self.nodes[node].stopped
    }

    /// The nodes that can be reached over working connections and at most three relays; with a `room` only over nodes that may
    /// carry its tracks.
    fn reached(&self, from: usize, room: Option<&RoomName>) -> Reached {
        let mut reached = vec![None; self.nodes.len()];
        let may = |node: usize| room.is_none_or(|room| self.may_carry(node, room));
        if !self.runs(from) || !may(from) {
            return reached;
        }
        let stands = |link: usize| self.is_up(link, 0) && self.is_up(link, 1);
        reached[from] = Some(from);
        let mut last = vec![from];
        for _ in 0..MAX_INTERMEDIATES + 2 {
            let mut next = Vec::new();
            for a in &last {
                for at in &self.links_of[*a] {
                    let link = &self.layout.links[*at];
                    let b = link.a + link.b - a;
                    let is_new = reached[b].is_none() && may(b);
                    if is_new && self.runs(b) && self.is_open(*at) && stands(*at) {
                        reached[b] = Some(*a);
                        if !self.layout.is_edge(b) {
                            next.push(b);
                        }
                    }
                }
            }
            last = next;
        }
        reached
    }

    /// Whether one of the best paths of a node's own table to an edge works.
    fn has_working_path(&self, from: usize, to: usize) -> bool {
        if !self.runs(from) {
            return false;
        }
        let paths = self.nodes[from].paths(self.layout.name(from), self.layout.name(to));
        paths.iter().take(PROMISED_PATHS).any(|path| {
            let mut at = from;
            path.iter().all(|node| {
                let next = self.layout.index(node);
                let link = self.link_of(at, next);
                at = next;
                let runs = self.alive(next) && !self.nodes[next].stopped;
                runs && link.is_some_and(|l| self.is_open(l))
            })
        })
    }
}
