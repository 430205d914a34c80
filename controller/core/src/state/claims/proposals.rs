//! The generations that edges propose (docs/decisions/autonomy.md).

use longspan_proto::{control::Proposal, ids::Generation, own_stream::is_owner};

use super::Grant;
use crate::state::{Claim, ClaimError, ClaimsMut, nodes::Node, resource};

/// How far an edge's clock may be ahead, in ms. Beyond that the controller chooses the generation.
const MAX_AHEAD_MS: u64 = 24 * 3_600_000;

impl Claim {
    /// Whether its edge reports that the publisher is live whatever the answer.
    pub(super) fn is_settled(&self) -> bool {
        self.proposal.is_settled
    }

    /// Whether this stream resulted from it. A proposal that was too low is recognised by its time.
    pub(super) fn is_granted_as(&self, stream: &resource::Stream) -> bool {
        let (granted, proposal) = (stream.generation.0, self.proposal);
        (&stream.origin, &stream.identity) == (&self.edge, &self.identity)
            && (proposal.generation == granted
                || ((1..granted).contains(&proposal.generation)
                    && proposal.claimed_ms == stream.claimed_ms))
    }
}

impl ClaimsMut<'_> {
    /// The proposal, or in place of an impossible one that of the lowest generation.
    pub fn possible(&self, proposal: Proposal) -> Proposal {
        match self.is_possible(&proposal) {
            true => proposal,
            false => Proposal {
                claimed_ms: self.cx.now.unix_ms,
                ..Proposal::default()
            },
        }
    }

    /// Whether an edge of this backbone can have chosen it. Any other could use up a stream's generations.
    pub(super) fn is_possible(&self, proposal: &Proposal) -> bool {
        let (generation, latest_ms) = (
            Generation(proposal.generation),
            self.cx.now.unix_ms + MAX_AHEAD_MS,
        );
        // The inverse of `Generation::next_at`.
        let chosen_ms = (generation.counter() >> 12) * 1_000 / 16;
        let times_ms = [
            chosen_ms,
            proposal.claimed_ms,
            proposal.hls_base.saturating_mul(1_000),
        ];
        generation.era() <= self.store.era()
            && generation.counter() > 0
            && times_ms.iter().all(|ms| *ms <= latest_ms)
    }

    /// Whether the claim only has to be recorded. A tenant's edge decides none.
    pub(super) fn is_decided(&self, claim: &Claim) -> bool {
        claim.is_settled()
            && self
                .nodes
                .get(&claim.edge)
                .is_some_and(|edge| !edge.is_tenant_edge())
    }

    /// Whether a claim may replace the stream that is live.
    pub(super) fn check_takeover(
        &self,
        claim: &Claim,
        live: &resource::Stream,
    ) -> Result<(), ClaimError> {
        let is_later = claim.is_settled() && claim.proposal.generation <= live.generation.0;
        let may_replace = live.identity == claim.identity
            || is_owner(&claim.stream, &claim.identity)
            || self.is_decided(claim)
            || self.is_abandoned(live);
        if claim.is_granted_as(live) || (may_replace && !is_later) {
            return Ok(());
        }
        Err(ClaimError::Held {
            room: claim.room.clone(),
            stream: claim.stream.clone(),
            origin: live.origin.clone(),
            is_later,
        })
    }

    /// Whether a stream is live only because the store is lost, which would have ended its edge's lease.
    fn is_abandoned(&self, stream: &resource::Stream) -> bool {
        let has_expired = |edge: &Node| {
            let ttl = edge.lease_ttl(self.cx.limits.lease_ttl);
            edge.conn.is_none() && edge.last_seen.max(edge.reported) + ttl <= self.cx.now.time
        };
        self.store.lost_since().is_some() && self.nodes.get(&stream.origin).is_none_or(has_expired)
    }

    /// Another controller may lead while the store is lost, so what this one knows ages like a snapshot.
    pub fn can_grant_in_memory(&self, claim: &Claim) -> bool {
        let is_recent =
            |since| self.cx.now.time.saturating_since(since) < self.cx.limits.snapshot_max_age;
        // Without the store nothing tells by how much the lowest generation has to be raised.
        claim.proposal.generation > 0
            && self.store.lost_since().is_some_and(is_recent)
            && !self.claims.is_busy(&claim.room, &claim.stream)
    }

    /// Decides a claim without the store. When that is back, the replaced resource is deleted and this one is restored.
    pub fn grant_in_memory(&mut self, claim: &Claim) -> Result<Grant, ClaimError> {
        self.check_rules(claim)?;
        let grant = self.choose_generation(claim, None);
        if !grant.is_repeated {
            self.delete_stream_resource(&claim.room, &claim.stream);
        }
        Ok(grant)
    }
}
