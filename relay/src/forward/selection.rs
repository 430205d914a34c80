//! Path selection: from which neighbour a track is requested next, and whether it leaves its upstream. Pure: the state of
//! the track's upstreams and the candidate paths go in, a decision comes out.
//!
//! Without an upstream, or with a failing one, the track is requested from the best neighbour that has not refused
//! ([`Rank`]). With a sound one it follows the route table, unless links have come to cost more than the table knows.

use std::time::Duration;

use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::hysteresis;

use super::{
    FailoverCause, PeerKey,
    upstreams::{Upstream, Upstreams},
};

/// How long a move waits for the first frame of an upstream after its confirmation: nothing may be sent on the track now (a
/// catalog).
pub(super) const SILENT_FOR: Duration = Duration::from_millis(500);

/// If another path costs so much less, in µs, the present one counts as failed, and a track leaves it within the hold time.
/// Several times what bursts of loss and jitter add to a sound link.
pub(super) const FAILING_US: u64 = 50_000;

/// A path along which a track may come.
#[derive(Debug)]
pub(super) struct Candidate {
    /// A connected neighbour first, the track's origin last.
    pub(super) path: Vec<NodeId>,
    /// The best connection to the neighbour.
    pub(super) peer: PeerKey,
    /// Its cost in the route table, in µs; none: it is not in the table.
    pub(super) table_us: Option<u64>,
    /// What the link from the neighbour costs more than the table knows, in µs.
    pub(super) extra_us: u64,
    /// Half the round trip to the neighbour, in µs, if that certainly has the track.
    pub(super) holder_us: Option<u64>,
    /// The neighbour is suspected, or will close.
    pub(super) is_unhealthy: bool,
    /// It crosses a full link.
    pub(super) is_full: bool,
    /// An operator has cordoned the link from the neighbour.
    pub(super) is_cordoned: bool,
    /// The neighbour gets the track from here. Only set while there is no upstream.
    pub(super) is_downstream: bool,
}

impl Candidate {
    pub(super) fn neighbour(&self) -> &NodeId {
        &self.path[0]
    }

    /// Whether the link from the neighbour has become much slower than the route table knows.
    pub(super) fn is_degraded(&self) -> bool {
        self.extra_us >= FAILING_US
    }

    /// Its cost now, in µs.
    fn cost_us(&self) -> Option<u64> {
        Some(self.table_us?.saturating_add(self.extra_us))
    }
}

/// What speaks against requesting a track along a path, in order of importance. Among equal paths the first candidate wins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The neighbour may not answer.
    is_unhealthy: bool,
    /// It leads over the failing upstream. Either that node has failed or only the link to it, so this counts from the second
    /// request on.
    is_over_active: bool,
    /// The neighbour gets the track from here, so it would refuse.
    is_downstream: bool,
    is_cordoned: bool,
    is_full: bool,
    /// The expected delay until the track arrives, in µs. It counts if receivers have lost the track. A new track takes the
    /// path that its subscriber has chosen.
    delay_us: u64,
}

/// What a track does about [branches](super::branches).
#[derive(Debug)]
pub(super) enum Branch {
    /// It moves to this neighbour, if that has it.
    Ask(Candidate),
    /// It stays on a branch, or follows the route table, and may ask again later.
    Wait {
        is_on_branch: bool,
        until: Option<Time>,
    },
}

/// What to do with a track that has an upstream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Stay,
    /// Decide again then.
    CheckAt(Time),
    /// Request it along this better path. The cause, if the present path has become worse.
    Migrate(Vec<NodeId>, Option<FailoverCause>),
    /// Request it along this path, as the upstream is failing.
    Recover(Vec<NodeId>),
}

/// Everything that the choice depends on.
pub(super) struct Selection<'a> {
    pub(super) now: Time,
    pub(super) upstreams: &'a Upstreams,
    /// The best first, by the route table and the subscribers.
    pub(super) candidates: Vec<Candidate>,
    pub(super) branch: Branch,
    /// The longest path that leaves room for the nodes behind this one.
    pub(super) max_nodes: usize,
    /// The active upstream's neighbour is suspected, or will close.
    pub(super) is_unhealthy: bool,
    /// The track has confirmed receivers.
    pub(super) has_receivers: bool,
    /// The time until a track that is not on the best path is checked again.
    pub(super) hold: Duration,
}

impl Selection<'_> {
    /// Whether a track stays with its upstream.
    pub(super) fn decide(&self) -> Decision {
        let Some(active) = &self.upstreams.active else {
            return Decision::Stay;
        };
        if self.is_unhealthy || self.upstreams.failover.lost_by.is_some() {
            return self
                .next_request()
                .map_or(Decision::Stay, Decision::Recover);
        }
        let (is_on_branch, ask_at) = match &self.branch {
            Branch::Ask(branch) => return self.migrate(active, &branch.path, None, 0),
            Branch::Wait {
                is_on_branch,
                until,
            } => (*is_on_branch, *until),
        };
        let is_shed = self.upstreams.shed_from(self.now) == Some(active.peer);
        let decision = match is_on_branch && !is_shed {
            true => Decision::Stay,
            false => self.better_path(active),
        };
        match (decision, ask_at) {
            (Decision::Stay, Some(at)) => Decision::CheckAt(at),
            (Decision::CheckAt(check), Some(at)) => Decision::CheckAt(check.min(at)),
            (decision, _) => decision,
        }
    }

    /// The path for the next request while there is no sound upstream; none: every neighbour has been asked.
    pub(super) fn next_request(&self) -> Option<Vec<NodeId>> {
        let upstreams = self.upstreams;
        let is_first = upstreams.requests.is_empty();
        // A suspected neighbour is better than none.
        let may_be_unhealthy = upstreams.active.is_none() && is_first;
        let open = self.candidates.iter().filter(|candidate| {
            (may_be_unhealthy || !candidate.is_unhealthy)
                && upstreams.iter().all(|asked| asked.peer != candidate.peer)
                && !upstreams.has_refused(candidate.neighbour(), candidate.peer)
                && upstreams.avoids_lost_node(&candidate.path)
        });
        let rank = |candidate: &&Candidate| Rank {
            is_unhealthy: candidate.is_unhealthy,
            is_over_active: !is_first && upstreams.is_over_active(&candidate.path),
            is_downstream: candidate.is_downstream,
            is_cordoned: candidate.is_cordoned,
            is_full: candidate.is_full,
            delay_us: match self.has_receivers {
                true => candidate
                    .holder_us
                    .or(candidate.table_us)
                    .unwrap_or(u64::MAX),
                false => 0,
            },
        };
        open.min_by_key(rank).map(|best| best.path.clone())
    }

    /// Whether there is a path that is better than that of a sound upstream.
    fn better_path(&self, active: &Upstream) -> Decision {
        let (now, upstreams) = (self.now, self.upstreams);
        let is_other = |candidate: &Candidate| candidate.peer != active.peer;
        let shed_from = upstreams.shed_from(now);
        let is_open = |candidate: &&Candidate| {
            !candidate.is_unhealthy
                && candidate.path.len() <= self.max_nodes
                && !upstreams.has_refused(candidate.neighbour(), candidate.peer)
                && shed_from != Some(candidate.peer)
                && !(is_other(candidate) && candidate.is_full)
        };
        let open: Vec<&Candidate> = self.candidates.iter().filter(is_open).collect();
        // A track that has left a full link ignores the table: the second best path would be another one with every table.
        let follows_table = shed_from.is_none_or(|peer| peer == active.peer);
        let by_table = open.first().copied().filter(|_| follows_table);
        // If links have come to cost more than the table knows, costs decide instead of the table's order.
        let is_leaving = shed_from == Some(active.peer) && upstreams.is_overloaded;
        let (best, cause, gain_us) = match self.cheaper_path(active, &open) {
            _ if is_leaving => (by_table, Some(FailoverCause::Degraded), FAILING_US),
            Some((best, gain_us)) => (Some(best), Some(FailoverCause::Degraded), gain_us),
            None => (by_table, None, 0),
        };
        let Some(Candidate { path, .. }) = best.filter(|best| is_other(best)) else {
            // The reason why the track is not on the table's best path may end without an event.
            let best = self
                .candidates
                .iter()
                .find(|candidate| candidate.table_us.is_some());
            return match best.is_some_and(is_other) {
                true => Decision::CheckAt(now + self.hold),
                false => Decision::Stay,
            };
        };
        self.migrate(active, path, cause, gain_us)
    }

    /// Moves to a path as soon as the track may.
    fn migrate(
        &self,
        active: &Upstream,
        path: &[NodeId],
        cause: Option<FailoverCause>,
        gain_us: u64,
    ) -> Decision {
        let (now, upstreams) = (self.now, self.upstreams);
        // Until the upstream has delivered something, the start for another one is unknown.
        let begins = active
            .confirmed_at
            .filter(|_| !active.fed)
            .map(|at| at + SILENT_FOR);
        let hold_until = upstreams
            .migration
            .hold_until
            .filter(|_| gain_us < FAILING_US);
        match begins.max(hold_until) {
            Some(until) if until > now => Decision::CheckAt(until),
            _ => Decision::Migrate(path.to_vec(), cause),
        }
    }

    /// The path with the lowest cost now, and its gain over the present one in µs; the present one if the gain is too small.
    /// None if no link costs more than the table knows.
    fn cheaper_path<'a>(
        &self,
        active: &Upstream,
        open: &[&'a Candidate],
    ) -> Option<(&'a Candidate, u64)> {
        if open.iter().all(|candidate| candidate.extra_us == 0) {
            return None;
        }
        let priced = open
            .iter()
            .filter_map(|candidate| Some((candidate.cost_us()?, *candidate)));
        let (best_us, best) = priced.clone().min_by_key(|(cost_us, _)| *cost_us)?;
        let of_active = priced.filter(|(_, candidate)| *candidate.neighbour() == active.node);
        let (present_us, present) = of_active.min_by_key(|(cost_us, _)| *cost_us)?;
        let verdict =
            hysteresis::judge(Some(present_us), best_us, Time::ZERO, None, Duration::ZERO);
        Some(match verdict.moves() {
            true => (best, present_us - best_us),
            false => (present, 0),
        })
    }
}
