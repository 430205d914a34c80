//! Joins a branch of a track's tree that exists anyway, instead of paying for a second copy over a priced link.
//!
//! The route table names the neighbours that would do. A subscription without a further path is confirmed by a neighbour that
//! has the track, and refused by any other. So a track starts on its path, and then asks these neighbours in turn.

use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::policy::Media;

use super::{
    Forwarder,
    selection::{Branch, Candidate},
    track::Track,
    upstreams::BranchSearch,
};

impl Forwarder {
    pub(super) fn branch(&self, now: Time, track: &Track) -> Branch {
        let (request, upstreams) = (&track.request, &track.upstreams);
        let media = Media::of_track(&track.id.track);
        let neighbours = self
            .routes
            .branches(request.terms.policy, media, &request.origin);
        let candidate = |node: &NodeId| self.candidate(now, track, &[], vec![node.clone()]);
        let mut better: Vec<Candidate> = neighbours.filter_map(candidate).collect();
        let present = better.iter().position(|it| upstreams.is_from(it.peer));
        // A degraded link is left for the table's path.
        let is_on_branch = present.is_some_and(|at| !better[at].is_degraded());
        better.truncate(present.unwrap_or(usize::MAX));
        better.retain(|it| {
            !(it.is_unhealthy
                || it.is_full
                || it.is_degraded()
                || self.serves(track, it.neighbour()))
        });
        let BranchSearch { refusals, next } = upstreams.branch_search;
        match better.len() {
            count @ 1.. if next <= now => {
                Branch::Ask(better.swap_remove(refusals as usize % count))
            }
            count => Branch::Wait {
                is_on_branch,
                until: (count > 0).then_some(next),
            },
        }
    }
}
