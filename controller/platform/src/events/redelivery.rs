//! Sends a webhook the events that were kept for it, once their redelivery is requested.
//!
//! Each event has one attempt, so one that the receiver rejects holds up no other. It stays kept for the next request.

use std::{ops::RangeInclusive, time::Duration};

use futures_util::{FutureExt, StreamExt, future::try_join_all, stream};
use longspan_api::RoomEvent;
use longspan_core::state::query;
use longspan_proto::{
    control::{JournalPage, group_query::Request},
    ids::RoomName,
};
use tokio::time::sleep;

use super::RoomLogs;
use crate::{
    Error,
    webhooks::{Delivery, Sent, Source, Undelivered},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Events per commit: at most this many are sent again after a failover.
const PAGE: u32 = 64;

impl RoomLogs {
    /// The requested redeliveries, for the dispatcher.
    pub(crate) fn redeliveries(&self) -> Source<'_> {
        let delivery = move |((room, webhook), requested_ms): ((RoomName, String), u64)| Delivery {
            webhook: webhook.clone(),
            subject: format!("{room} again"),
            run: self
                .redeliver_until_erased((room, webhook), requested_ms)
                .boxed(),
        };
        let polls = stream::repeat(()).then(move |()| async move {
            sleep(POLL_INTERVAL).await;
            self.webhooks.due_redeliveries().await.unwrap_or_default()
        });
        polls
            .map(move |due| due.into_iter().map(delivery).collect())
            .boxed()
    }

    async fn redeliver_until_erased(
        &self,
        id: (RoomName, String),
        requested_ms: u64,
    ) -> Result<(), Error> {
        tokio::select! {
            biased;
            () = self.webhooks.erased(id.0.clone()) => Ok(()),
            redelivered = self.redeliver(&id, requested_ms) => redelivered,
        }
    }

    async fn redeliver(&self, id: &(RoomName, String), requested_ms: u64) -> Result<(), Error> {
        let ((room, webhook), webhooks) = (id, &self.webhooks);
        let kept = webhooks.undelivered_of(id)?;
        for run in Vec::from_iter(kept.runs()) {
            self.redeliver_run(id, run).await?;
        }
        for event in Vec::from_iter(kept.job_events()) {
            if webhooks.send(room, webhook, &event).await? == Sent::Done {
                let remove = |kept: &mut Undelivered| kept.remove_job_event(&event.id);
                webhooks.update_undelivered(id, remove).await?;
            }
        }
        let finish = |kept: &mut Undelivered| kept.finish(requested_ms);
        webhooks.update_undelivered(id, finish).await
    }

    async fn redeliver_run(
        &self,
        id: &(RoomName, String),
        run: RangeInclusive<u64>,
    ) -> Result<(), Error> {
        let ((room, webhook), (mut next, last)) = (id, run.into_inner());
        while next <= last {
            let mut events = self.kept_events(room, next).await?;
            events.retain(|event| event.seq <= last);
            // Numbers without an event are done too: they were erased or skipped, or gave way in a full journal.
            let end = events.last().map_or(last, |event| event.seq);
            let mut done = Vec::new();
            for event in events {
                if self.webhooks.send(room, webhook, &event).await? == Sent::Failed {
                    done.push(next..=event.seq - 1);
                    next = event.seq + 1;
                }
            }
            done.push(next..=end);
            done.retain(|run| !run.is_empty());
            let remove = |kept: &mut Undelivered| done.iter().for_each(|run| kept.remove_run(run));
            self.webhooks.update_undelivered(id, remove).await?;
            next = end + 1;
        }
        Ok(())
    }

    /// A room's first events from this number on. Unlike its list of events, this fails unless every group answers,
    /// because what is not found is given up.
    async fn kept_events(&self, room: &RoomName, first: u64) -> Result<Vec<RoomEvent>, Error> {
        let page = JournalPage {
            after: first - 1,
            after_identity: None,
            limit: PAGE,
        };
        let groups = self.backbone.inspect(query::group_ids).await?;
        let queries = (groups.into_iter())
            .map(|group| self.query_group(group, Some(room), Request::Journal(page.clone())));
        let replies = try_join_all(Vec::from_iter(queries)).await?;
        let pages = replies
            .into_iter()
            .filter_map(|reply| Some(reply.journal?.events));
        let oldest = pages
            .filter(|events| !events.is_empty())
            .min_by_key(|events| events[0].seq);
        self.payloads(room, oldest.unwrap_or_default()).await
    }
}
