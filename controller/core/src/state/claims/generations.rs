//! The generations under which streams are granted.

use longspan_proto::ids::Generation;
use longspan_store::{Compare, Entry, Write};

use super::{Grant, Step};
use crate::state::{
    Claim, ClaimError, ClaimsMut, Event, StoreCall,
    calls::Purpose,
    key::{Key, PlatformKey},
    resource,
};

impl Claim {
    /// The event of its success. `took_over`: the edge of the publisher that it replaces.
    pub(crate) fn event(&self, generation: Generation, took_over: Option<String>) -> Event {
        Event::StreamClaimed {
            room: self.room.to_string(),
            stream: self.stream.to_string(),
            origin: self.edge.to_string(),
            generation: generation.to_string(),
            took_over,
        }
    }
}

/// The last generation that the store has, and the condition that no other is granted meanwhile.
pub(super) fn last_issued(
    key: String,
    entry: Option<&Entry>,
) -> Result<(Compare, Option<resource::Issued>), ClaimError> {
    let Some(entry) = entry else {
        return Ok((Compare::Absent(key), None));
    };
    let stored = longspan_store::decode(&entry.value).ok_or_else(|| {
        // Not overwritten: it may be higher than any generation granted here.
        ClaimError::Unavailable(format!("the resource {key} cannot be read by this version"))
    })?;
    Ok((Compare::Revision(key, entry.revision), Some(stored)))
}

impl resource::Stream {
    pub(super) fn issued(&self) -> resource::Issued {
        resource::Issued {
            generation: self.generation,
            hls_base: self.hls_base,
        }
    }
}

impl ClaimsMut<'_> {
    /// The proposed generation if it is high enough, or else the next one. `stored`: the last one in the store.
    pub(super) fn choose_generation(
        &self,
        claim: &Claim,
        stored: Option<resource::Issued>,
    ) -> Grant {
        let live = self
            .rooms
            .published(&claim.room, &claim.stream)
            .map(|live| &live.resource);
        let last = stored.into_iter().chain(live.map(resource::Stream::issued));
        let last = last.max_by_key(|last| last.generation);
        if let Some(live) =
            live.filter(|live| claim.is_granted_as(live) && last == Some(live.issued()))
        {
            return Grant {
                resource: live.clone(),
                is_repeated: true,
            };
        }
        let proposed = resource::Issued {
            generation: Generation(claim.proposal.generation),
            hls_base: claim.proposal.hls_base,
        };
        // Its stream's resource has ended with the edge's lease.
        let is_repeated = live.is_none() && Some(proposed) == last;
        // Other rooms raise the floor while a class runs behind a closed border.
        let last = last.or_else(|| self.generation_floor().filter(|_| !claim.is_settled()));
        let issued =
            match is_repeated || last.map_or(0, |last| last.generation.0) < proposed.generation.0 {
                true => proposed,
                false => self.next_issued(claim, last),
            };
        let resource = resource::Stream {
            origin: claim.edge.clone(),
            generation: issued.generation,
            hls_base: issued.hls_base,
            identity: claim.identity.clone(),
            claimed_ms: claim.proposal.claimed_ms,
            paths: self.policies.path_policy_of(&claim.room),
        };
        Grant {
            resource,
            is_repeated,
        }
    }

    /// Where edges choose generations too, it is ordered against theirs by the time.
    fn next_issued(&self, claim: &Claim, last: Option<resource::Issued>) -> resource::Issued {
        let now_ms = self.cx.now.unix_ms;
        let mut next = self.store.next_issued(last, now_ms / 1_000);
        if claim.proposal.generation > 0 || !self.cx.limits.snapshot_max_age.is_zero() {
            next.generation = next.generation.next_at(now_ms, &claim.edge);
        }
        next
    }

    /// What a stream whose resource was deleted may have had.
    pub(super) fn generation_floor(&self) -> Option<resource::Issued> {
        let key = Key::Platform(PlatformKey::GenerationFloor);
        let resource::GenerationFloor { generation } = self.store.decoded(&key)?;
        Some(resource::Issued {
            generation,
            hls_base: 0,
        })
    }

    /// The second step: commits the next generation.
    pub(super) fn commit_claim(
        &mut self,
        claim: &Claim,
        last: Option<&Entry>,
    ) -> Result<(), ClaimError> {
        let (room, stream) = (claim.room.clone(), claim.stream.clone());
        let published = self.rooms.published(&room, &stream);
        let took_over = published.map(|published| published.resource.origin.to_string());
        let key = Key::Generation(room.clone(), stream.clone()).to_string();
        let (compare, stored) = last_issued(key.clone(), last)?;
        let grant = self.choose_generation(claim, stored);
        let issued = grant.resource.issued();
        let mut writes = Vec::new();
        if stored != Some(issued) {
            writes.push(Write::put(key, longspan_store::encode(&issued)));
        }
        writes.push(Write::Put {
            key: Key::Stream(room.clone(), stream.clone()).to_string(),
            value: longspan_store::encode(&grant.resource),
            lease: Some(claim.session),
        });
        let took_over = took_over.filter(|_| !grant.is_repeated);
        let txn = self.store.fenced(vec![compare], writes.clone());
        // Ordinary claims are too many for the audit log.
        let call = match took_over {
            None => StoreCall::Commit(txn),
            Some(_) => {
                StoreCall::Audited(txn, None, claim.event(issued.generation, took_over).into())
            }
        };
        let name = (room.clone(), stream.clone());
        if let Some(queue) = self.claims.queues.get_mut(&name) {
            queue.step = Step::Committing(grant, writes);
        }
        self.cx.call(Purpose::Claim(room, stream), call);
        Ok(())
    }
}
