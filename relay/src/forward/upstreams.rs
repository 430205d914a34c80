//! The state of a track's subscriptions to neighbours: the active one, and requests for others.
//!
//! | state | `active` | `requests` | goes on to |
//! |---|---|---|---|
//! | searching | none | [`Purpose::Search`] | active, with the first neighbour that confirms; the next round when all refuse |
//! | active | yes | none | each of the following |
//! | migrating | yes | [`Purpose::Migrate`] | active, when the new upstream delivers or refuses; recovering, when the active one fails |
//! | recovering | failing | [`Purpose::Recover`] | active, with the first that delivers; searching, when the active one is lost |
//! | backfilling | yes | [`Purpose::Backfill`] | active, when newcomers have what they lacked |

use std::{slice, time::Duration};

use longspan_proto::{
    ids::{NodeId, Position},
    time::Time,
    wire::{EndReason, Start},
};

use super::{FailoverCause, PeerKey, StreamKey, failover::AttemptLog};

/// How many neighbours are asked for one track at once. Each may fetch the track in vain.
const MAX_REQUESTS: usize = 3;

/// The time after which another neighbour is asked beside one that has not answered: the interval of probes. Many false
/// suspicions are over by then.
pub(super) const PARALLEL_AFTER: Duration = Duration::from_millis(25);

/// The pause after the first refusal of a branch, and the longest one; it doubles. The relays of a class subscribe within seconds.
const BRANCH_PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

#[derive(Debug, Default)]
pub(super) struct Upstreams {
    /// Confirmed: the track comes from there.
    pub(super) active: Option<Upstream>,
    pub(super) requests: Requests,
    /// The nodes that the track crosses, this node last, as sent to receivers. Kept during a search.
    pub(super) chain: Vec<NodeId>,
    pub(super) search: Search,
    pub(super) migration: Migration,
    pub(super) failover: FailoverState,
    pub(super) branch_search: BranchSearch,
    /// Neighbours that refused or did not answer, with the connection if another one may do. Cleared when all have been
    /// asked, or when there is a new upstream.
    pub(super) refused: Vec<(NodeId, Option<PeerKey>)>,
    /// The connection whose link is full and that the track leaves for this reason, and until when it does not return.
    pub(super) shed: Option<(PeerKey, Time)>,
    /// That link is not merely full: it cannot carry its tracks.
    pub(super) is_overloaded: bool,
}

/// A subscription to a neighbour.
#[derive(Debug)]
pub(super) struct Upstream {
    pub(super) peer: PeerKey,
    pub(super) node: NodeId,
    /// Our number for it.
    pub(super) sub: u64,
    pub(super) start: Start,
    /// It was only asked whether it has the track anyway ([`branches`](super::branches)).
    pub(super) is_branch: bool,
    pub(super) asked_at: Time,
    /// When its answer should have come.
    pub(super) overdue: Time,
    /// Until confirmed, when it is given up. Then, when it takes over even if it has not delivered anything.
    pub(super) deadline: Option<Time>,
    pub(super) confirmed_at: Option<Time>,
    /// The nodes that the track crosses, the neighbour last; empty until confirmed.
    pub(super) chain: Vec<NodeId>,
    /// The first position that it will send, if announced.
    pub(super) first: Option<Position>,
    /// It has begun to serve: it opened a group, or announced a dropped one.
    pub(super) fed: bool,
    /// When its last frame arrived.
    pub(super) last_frame: Option<Time>,
    /// Payload bytes, counted while a link to this node is full.
    pub(super) bytes: u64,
    /// How many streams it has opened so far.
    pub(super) opened: u64,
    /// It sent frames that are held already: a backfill has reached those of the active upstream.
    pub(super) overlaps: bool,
    /// Its open groups.
    pub(super) streams: Vec<StreamKey>,
}

/// Why a track is requested.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The track has no upstream: the first neighbour that confirms becomes it.
    #[default]
    Search,
    /// There is a better path: the neighbour replaces the active upstream as soon as it delivers.
    Migrate,
    /// The active upstream is failing: the first neighbour that delivers replaces it, unless it recovers before.
    Recover,
    /// New receivers lack frames from before this node subscribed ([`backfill`](super::backfill)).
    Backfill,
}

/// Subscriptions beside the active one, all for the same purpose, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Requests {
    upstreams: Vec<Upstream>,
    /// Meaningless if there are none.
    purpose: Purpose,
    /// When no other neighbour could be asked beside these.
    none_left: Option<Time>,
}

/// The search for an upstream.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// When it began.
    pub(super) since: Option<Time>,
    /// In how many rounds every neighbour has refused.
    pub(super) rounds: u32,
    /// When the next round begins.
    pub(super) next: Option<Time>,
    /// Why the last neighbour refused.
    pub(super) reason: Option<EndReason>,
}

/// Which neighbour a track asks next whether it has the track anyway, and when.
#[derive(Debug, Default)]
pub(super) struct BranchSearch {
    pub(super) refusals: u32,
    pub(super) next: Time,
}

/// When and how a track moves to another upstream.
#[derive(Debug, Default)]
pub(super) struct Migration {
    /// In which queue the track waits.
    pub(super) queued: Option<Purpose>,
    /// It leaves a degraded link.
    pub(super) urgent: bool,
    /// How often a move has failed since the last route table.
    pub(super) attempts: u32,
    /// When the next attempt or check is due.
    pub(super) next: Option<Time>,
    /// Until when the track stays, unless its upstream fails.
    pub(super) hold_until: Option<Time>,
}

/// The replacement of a failing upstream.
#[derive(Debug, Default)]
pub(super) struct FailoverState {
    /// Why the upstream is failing, and since when; none: it is sound.
    pub(super) cause: Option<(FailoverCause, Time)>,
    pub(super) log: AttemptLog,
    /// STALLED was sent.
    pub(super) announced: bool,
    pub(super) lost_by: Option<LostBy>,
}

/// A node on a track's path that has lost the track.
#[derive(Debug)]
pub(super) enum LostBy {
    /// The upstream itself; it looks for another path ([`stalled`](super::stalled)).
    Upstream(NodeId),
    /// A node that asks for the track here ([`path_reversal`](super::path_reversal)).
    Above(NodeId),
}

impl Upstream {
    pub(super) fn is_confirmed(&self) -> bool {
        !self.chain.is_empty()
    }

    pub(super) fn is(&self, peer: PeerKey, sub: u64) -> bool {
        self.peer == peer && self.sub == sub
    }
}

impl Purpose {
    /// Whether an upstream that was asked for this replaces the active one.
    pub(super) fn replaces(self) -> bool {
        matches!(self, Purpose::Migrate | Purpose::Recover)
    }
}

impl Requests {
    pub(super) fn iter(&self) -> slice::Iter<'_, Upstream> {
        self.upstreams.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.upstreams.is_empty()
    }

    /// None if there are no requests.
    pub(super) fn purpose(&self) -> Option<Purpose> {
        (!self.is_empty()).then_some(self.purpose)
    }

    pub(super) fn push(&mut self, upstream: Upstream, purpose: Purpose) {
        self.upstreams.push(upstream);
        self.purpose = purpose;
    }

    /// Changes the purpose of present requests.
    pub(super) fn set_purpose(&mut self, purpose: Purpose) {
        self.purpose = purpose;
    }

    /// See [`Upstream::overlaps`].
    pub(super) fn set_overlapping(&mut self) {
        for upstream in &mut self.upstreams {
            upstream.overlaps = true;
        }
    }

    pub(super) fn set_none_left(&mut self, now: Time) {
        self.none_left = Some(now);
    }

    pub(super) fn remove(&mut self, peer: PeerKey, sub: u64) -> Option<Upstream> {
        let at = self.upstreams.iter().position(|u| u.is(peer, sub))?;
        Some(self.upstreams.remove(at))
    }

    pub(super) fn clear(&mut self) -> Vec<Upstream> {
        std::mem::take(self).upstreams
    }
}

impl BranchSearch {
    pub(super) fn refused(&mut self, now: Time) {
        self.next = now + (BRANCH_PAUSE.0 * 2u32.pow(self.refusals.min(8))).min(BRANCH_PAUSE.1);
        self.refusals = self.refusals.wrapping_add(1);
    }
}

impl Migration {
    /// Paths may have changed: the next check is due now. The pause after a failed move stays.
    pub(super) fn look_now(&mut self) {
        if self.attempts == 0 {
            self.next = None;
        }
    }

    /// Forgets failed attempts.
    pub(super) fn start_over(&mut self) {
        self.attempts = 0;
        self.next = None;
    }
}

impl Upstreams {
    /// The active one and those that were asked.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Upstream> {
        self.active.iter().chain(self.requests.iter())
    }

    pub(super) fn get_mut(&mut self, peer: PeerKey, sub: u64) -> Option<&mut Upstream> {
        let mut upstreams = self.active.iter_mut().chain(&mut self.requests.upstreams);
        upstreams.find(|upstream| upstream.is(peer, sub))
    }

    pub(super) fn is_active(&self, peer: PeerKey, sub: u64) -> bool {
        self.active
            .as_ref()
            .is_some_and(|upstream| upstream.is(peer, sub))
    }

    /// The purpose of a request; none for the active upstream.
    pub(super) fn purpose_of(&self, peer: PeerKey, sub: u64) -> Option<Purpose> {
        let mut requests = self.requests.iter();
        let is_request = requests.any(|upstream| upstream.is(peer, sub));
        self.requests.purpose().filter(|_| is_request)
    }

    /// Whether the track comes from this connection.
    pub(super) fn is_from(&self, peer: PeerKey) -> bool {
        self.active
            .as_ref()
            .is_some_and(|upstream| upstream.peer == peer)
    }

    /// Whether the active upstream has announced that it has lost the track.
    pub(super) fn is_stalled(&self) -> bool {
        matches!(self.failover.lost_by, Some(LostBy::Upstream(_)))
    }

    /// Whether a path does not lead over a node that has lost the track.
    pub(super) fn avoids_lost_node(&self, path: &[NodeId]) -> bool {
        match &self.failover.lost_by {
            None => true,
            Some(LostBy::Above(node)) => !path.contains(node),
            // Only neighbours that have the track help: others would have to search for it, as the upstream does.
            Some(LostBy::Upstream(node)) => {
                !path.contains(node) && path.first().is_some_and(|next| self.chain.contains(next))
            }
        }
    }

    /// Whether a path leads over the active upstream's node.
    pub(super) fn is_over_active(&self, path: &[NodeId]) -> bool {
        self.active
            .as_ref()
            .is_some_and(|active| path.contains(&active.node))
    }

    /// A neighbour has refused the track, or failed to answer. `reason`: none if the connection was lost.
    pub(super) fn refuse(&mut self, upstream: Upstream, reason: Option<EndReason>) {
        self.failover.log.refused(&upstream.node, reason);
        let is_of_link = matches!(reason, None | Some(EndReason::OverCapacity));
        self.refused
            .push((upstream.node, is_of_link.then_some(upstream.peer)));
        if self.active.is_none() {
            self.search.reason = reason.or(self.search.reason);
        }
    }

    pub(super) fn has_refused(&self, node: &NodeId, peer: PeerKey) -> bool {
        let mut refused = self.refused.iter();
        refused.any(|(by, over)| by == node && over.is_none_or(|over| over == peer))
    }

    /// There is an upstream, or none is needed.
    pub(super) fn end_search(&mut self) {
        self.search = Search::default();
        self.refused.clear();
    }

    /// The connection whose full link the track avoids now.
    pub(super) fn shed_from(&self, now: Time) -> Option<PeerKey> {
        let shed = self.shed.filter(|(_, until)| now < *until);
        shed.map(|(peer, _)| peer)
    }

    /// When one more neighbour is asked beside those that have not answered.
    pub(super) fn next_request(&self) -> Option<Time> {
        let Requests {
            upstreams,
            purpose,
            none_left,
        } = &self.requests;
        let last = upstreams.last()?;
        let is_urgent = matches!(purpose, Purpose::Search | Purpose::Recover);
        if !is_urgent
            || upstreams.len() >= MAX_REQUESTS
            || upstreams.iter().any(Upstream::is_confirmed)
        {
            return None;
        }
        let due = match self.chain.is_empty() {
            // A new track can wait: thousands may be requested when a lesson begins.
            true => last.overdue,
            false => last.asked_at + PARALLEL_AFTER,
        };
        Some(none_left.map_or(due, |at| due.max(at + PARALLEL_AFTER)))
    }

    /// When something is due.
    pub(super) fn due(&self) -> Option<Time> {
        let requests = self.requests.iter().map(|upstream| upstream.deadline);
        let others = [self.next_request(), self.search.next, self.migration.next];
        requests.chain(others).flatten().min()
    }
}
