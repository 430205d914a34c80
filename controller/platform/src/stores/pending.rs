//! The recordings and decks that are about to get another copy. An edge that is retired waits for those.

use std::{collections::BTreeSet, sync::Arc};

use longspan_core::state::query;

use super::Stores;
use crate::{Error, jobs::Work, recordings::copying::Copied};

impl Stores {
    /// The IDs of those for which a copy is being written, or will be after their next step.
    pub(crate) async fn pending_copies<C: Copied>(
        &self,
        held: Vec<(String, Arc<C>)>,
    ) -> Result<BTreeSet<String>, Error> {
        let with_rooms = self.cx.backbone.inspect(move |state| {
            let with_room = |(id, work): (String, Arc<C>)| {
                let room = query::room_activity(state, &Work::room(&*work));
                (id, work, room)
            };
            Vec::from_iter(held.into_iter().map(with_room))
        });
        let held = with_rooms.await?;
        self.with_places(move |places| {
            let mut pending = BTreeSet::new();
            for (id, work, room) in held {
                let mut next = C::clone(&work);
                next.advance_copies(&room, places);
                if work.copies().is_being_written() || next.copies().is_being_written() {
                    pending.insert(id);
                }
            }
            pending
        })
        .await
    }
}
