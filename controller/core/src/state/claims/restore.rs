//! Restores the resources of published streams, and deletes those of ended ones.

use longspan_proto::{
    control::Proposal,
    ids::{NodeId, RoomName, Stream},
};
use longspan_store::{Compare, Entry, Txn, Write};

use super::generations::last_issued;
use crate::state::{
    ClaimsMut, StoreCall, calls::Purpose, key::Key, resource, rooms::PublishedStream,
};

impl ClaimsMut<'_> {
    /// Writes again the resources of streams that a node publishes and the store has lost. Each keeps its
    /// generation; it fails if a later one was granted.
    pub fn restore_streams(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get(id) else {
            return;
        };
        let lease = node.lease;
        let mut lost = Vec::new();
        for (name, stream) in self.rooms.held_by(id) {
            let key = Key::Stream(name.clone(), stream.clone());
            let is_free = !self.claims.is_busy(&name, &stream);
            if is_free && !self.store.mirror().contains_key(&key) {
                lost.push((name, stream));
            }
        }
        for (name, stream) in lost {
            let published = self.rooms.published(&name, &stream);
            if published.is_some_and(|published| published.session == lease) {
                let key = Key::Generation(name.clone(), stream.clone()).to_string();
                self.claims.occupy(&name, &stream);
                self.cx.call(
                    Purpose::RestoreStream(name, stream, Vec::new()),
                    StoreCall::Read(key),
                );
            }
        }
    }

    /// The last generation of a stream that is being restored was read. False: the stream has been replaced.
    pub fn commit_restoration(
        &mut self,
        name: &RoomName,
        stream: &Stream,
        last: Option<&Entry>,
    ) -> bool {
        let Some(txn) = self.restoration(name, stream, last) else {
            return false;
        };
        let purpose = Purpose::RestoreStream(name.clone(), stream.clone(), txn.writes.clone());
        self.cx.call(purpose, StoreCall::Commit(txn));
        true
    }

    /// The commit that restores a stream, given its last generation in the store. None: the stream has been replaced.
    fn restoration(&self, name: &RoomName, stream: &Stream, last: Option<&Entry>) -> Option<Txn> {
        let PublishedStream { resource, session } = self.rooms.get(name)?.streams.get(stream)?;
        let (generation, hls_base) = (resource.generation, resource.hls_base);
        let issued = longspan_store::encode(&resource.issued());
        let is_last = last.is_some_and(|last| *last.value == *issued);
        let key = Key::Generation(name.clone(), stream.clone()).to_string();
        let (unchanged, last) = last_issued(key.clone(), last).ok()?;
        let exceeds =
            |last: Option<resource::Issued>| last.is_none_or(|last| last.generation < generation);
        let proposal = Proposal {
            generation: generation.0,
            hls_base,
            ..Proposal::default()
        };
        // The claim was granted in memory, or is among the changes that the store has lost.
        let is_lost = match self.is_possible(&proposal) {
            true => exceeds(last),
            false => {
                generation.era() < self.store.era().max(self.store.wanted_era())
                    && exceeds(last.or_else(|| self.generation_floor()))
            }
        };
        let mut writes = Vec::from_iter(is_lost.then_some(Write::Put {
            key,
            value: issued,
            lease: None,
        }));
        let key = Key::Stream(name.clone(), stream.clone()).to_string();
        let compares = vec![unchanged, Compare::Absent(key.clone())];
        writes.push(Write::Put {
            key,
            value: longspan_store::encode(resource),
            lease: Some(*session),
        });
        (is_last || is_lost).then(|| self.store.fenced(compares, writes))
    }

    /// Deletes the resource of a stream that is no longer published.
    pub fn delete_stream_resource(&mut self, name: &RoomName, stream: &Stream) {
        let key = Key::Stream(name.clone(), stream.clone());
        let Some(resource) = self.store.decoded::<resource::Stream>(&key) else {
            return;
        };
        let generation = resource.generation;
        if !self.store.is_up() {
            self.claims
                .mark_uncertain(name.clone(), stream.clone(), generation);
            return;
        }
        self.claims.clear_uncertain(name, stream);
        let writes = vec![Write::Delete(key.to_string())];
        let txn = self.store.fenced(vec![self.store.unchanged(&key)], writes);
        let purpose = Purpose::DeleteStream(name.clone(), stream.clone(), generation);
        self.cx.call(purpose, StoreCall::Commit(txn));
    }
}
