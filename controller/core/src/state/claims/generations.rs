//! The generations under which streams are granted.

use longspan_proto::ids::Generation;
use longspan_store::{Compare, Entry, Write};

use super::Step;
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

impl ClaimsMut<'_> {
    /// The last generation that was granted, by the store and by memory, and the condition that no other is
    /// granted meanwhile.
    pub(super) fn last_issued(
        &self,
        key: String,
        entry: Option<&Entry>,
        published: Option<resource::Issued>,
    ) -> Result<(Compare, Option<resource::Issued>), ClaimError> {
        let Some(entry) = entry else {
            return Ok((Compare::Absent(key), published.or(self.generation_floor())));
        };
        let stored: resource::Issued = longspan_store::decode(&entry.value).ok_or_else(|| {
            // Not overwritten: it may be higher than any generation granted here.
            ClaimError::Unavailable(format!("the resource {key} cannot be read by this version"))
        })?;
        let last = match published {
            Some(published) if published.generation > stored.generation => published,
            _ => stored,
        };
        Ok((Compare::Revision(key, entry.revision), Some(last)))
    }

    /// What a stream whose resource was deleted may have had.
    fn generation_floor(&self) -> Option<resource::Issued> {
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
        let published = published.map(|p| resource::Issued {
            generation: p.resource.generation,
            hls_base: p.resource.hls_base,
        });
        let key = Key::Generation(room.clone(), stream.clone()).to_string();
        let (compare, last) = self.last_issued(key.clone(), last, published)?;
        let issued = self.store.next_issued(last, self.cx.now.unix_ms / 1_000);
        let resource = resource::Stream {
            origin: claim.edge.clone(),
            generation: issued.generation,
            hls_base: issued.hls_base,
            identity: claim.identity.clone(),
            claimed_ms: self.cx.now.unix_ms,
            paths: self.policies.path_policy_of(&room),
        };
        let writes = vec![
            Write::Put {
                key,
                value: longspan_store::encode(&issued),
                lease: None,
            },
            Write::Put {
                key: Key::Stream(room.clone(), stream.clone()).to_string(),
                value: longspan_store::encode(&resource),
                lease: Some(claim.session),
            },
        ];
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
            queue.step = Step::Committing(resource, writes);
        }
        self.cx.call(Purpose::Claim(room, stream), call);
        Ok(())
    }
}
