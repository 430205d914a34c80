//! Deletes the residencies of past classes once their rooms have neither recordings nor slides
//! (docs/decisions/room-policies.md).

use longspan_core::state::query::{self, DueResidency};
use longspan_store::{BULK, archive::Query};

use super::{Recordings, recording::Recording};
use crate::Error;

impl Recordings {
    /// Nothing is deleted while the database, which lists the older recordings, is down.
    pub(super) async fn expire_residencies(&self) -> Result<(), Error> {
        let all = self.cx.backbone.inspect(query::due_residencies).await?;
        for batch in all.chunks(BULK) {
            let mut checked = Vec::new();
            for due in batch {
                checked.push((due.clone(), self.needs_residency(due).await?));
            }
            let planned = (self.cx.backbone)
                .inspect(move |state| query::plan_residency_expiry(state, &checked));
            if let Some(plan) = planned.await? {
                self.cx
                    .change_state(|tx| Ok(self.cx.plans.write(tx, &plan)?))
                    .await?;
            }
        }
        Ok(())
    }

    async fn needs_residency(&self, due: &DueResidency) -> Result<bool, Error> {
        let has_slides = self.decks.has_any(&due.room).await?;
        // Near the limit new classes would be refused. A recording then relies on its own copy of the countries.
        if has_slides || due.is_early {
            return Ok(has_slides);
        }
        let is_stored = |recording: &Recording| recording.progress.deleted_ms == 0;
        let found = (self.all).list(Query::of(None, Some(&due.room)), 1, is_stored);
        Ok(!found.await?.is_empty())
    }
}
