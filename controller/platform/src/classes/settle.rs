//! Completes the classes that have ended, when the nodes that have served them can answer.

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::control::{JournalPage, ReportedQuery, query::Request};
use longspan_store::BULK;
use longspan_telemetry::INTERVAL;
use tokio::time::sleep;

use super::{
    Classes,
    absence::{Presence, awaited},
    class::{Class, Confirmations, End},
    register::{Register, confirmations},
};
use crate::{Error, events::RoomLogs};

const ROUND: Duration = Duration::from_secs(5);
/// Nodes have written the last row of a class this long after its end, in ms.
const WRITTEN_MS: u64 = 2 * INTERVAL.as_millis() as u64 + 2_000;

impl Classes {
    /// Runs while this controller leads.
    pub(super) async fn settle(&self, logs: &RoomLogs) {
        loop {
            sleep(ROUND).await;
            if let Err(why) = self.settle_all(logs).await {
                tracing::debug!(%why, "cannot complete the classes that have ended");
            }
        }
    }

    async fn settle_all(&self, logs: &RoomLogs) -> Result<(), Error> {
        let presence = self.cx.backbone.inspect(query::presence).await?;
        let is_back = |node: &&String| presence.get(*node) == Some(&true);
        let (mut new, mut repeated, now_ms) = (Vec::new(), Vec::new(), unix_ms());
        for class in self.live().await? {
            let Some(end) = &class.end else { continue };
            if let Err(why) = self.confirm(logs, &class, end, &presence).await {
                tracing::debug!(%why, "cannot confirm a class's attendance");
            }
            if end.usage.is_none() && now_ms.abs_diff(end.at_ms) >= WRITTEN_MS {
                new.push(class);
            } else if awaited(&end.unmeasured).any(|node| is_back(&node)) {
                repeated.push(class);
            }
        }
        for classes in new.chunks(2 * BULK).chain(repeated.chunks(2 * BULK)) {
            self.assess(classes).await?;
            self.measure(classes).await?;
            // A node that has answered only now is not awaited any more.
            let mut incomplete = self.live().await?;
            incomplete.retain(|it| {
                it.quality().is_some_and(|quality| !quality.is_complete)
                    && classes
                        .iter()
                        .any(|own| own.started_ms == it.started_ms && own.name() == it.name())
            });
            self.assess(&incomplete).await?;
        }
        // A node that has joined meanwhile must not be taken for removed.
        self.finish(&self.cx.backbone.inspect(query::presence).await?)
            .await
    }

    /// Stops waiting for the edges that are back, once their late visits are stored.
    async fn confirm(
        &self,
        logs: &RoomLogs,
        class: &Class,
        end: &End,
        presence: &Presence,
    ) -> Result<(), Error> {
        let (confirmed, amended) = self.ask_edges(logs, class, end, presence).await?;
        if confirmed.is_empty() {
            return Ok(());
        } else if let Some(register) = amended {
            self.store(logs, class.clone(), register).await?;
        }
        self.update(&[class.id()], |_, end| end.confirm(&confirmed))
            .await
    }

    /// The [`confirmations`] of the awaited edges. Also the class's register, if it has got late visits.
    pub(super) async fn ask_edges(
        &self,
        logs: &RoomLogs,
        class: &Class,
        end: &End,
        presence: &Presence,
    ) -> Result<(Confirmations, Option<Register>), Error> {
        if awaited(&end.unreported).next().is_none() {
            return Ok(Default::default());
        }
        let (room, name) = (&class.name(), class.name());
        let known = move |state: &_| (query::handed_over(state), query::ended_ms(state, &name));
        let (handed_over, ended_ms) = self.cx.backbone.inspect(known).await?;
        let request = Request::Reported(ReportedQuery {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            ended_ms,
        });
        let back = awaited(&end.unreported).filter(|edge| presence.get(*edge) == Some(&true));
        let asked =
            Vec::from_iter(back.filter_map(|edge| Some((edge.parse().ok()?, request.clone()))));
        let (replies, _) = self.cx.backbone.query_edges(asked).await;
        let mut reported = Vec::from_iter(replies.iter().map(|(edge, _)| edge.to_string()));
        reported.extend(
            awaited(&end.unreported)
                .filter(|it| handed_over.contains(*it))
                .cloned(),
        );
        if reported.is_empty() {
            return Ok(Default::default());
        }
        let mut found = Vec::new();
        for (group, reply) in logs.journals(room, JournalPage::default()).await? {
            let status = reply.journal.and_then(|journal| journal.status);
            if status.is_some_and(|status| status.backlog.is_some()) {
                return Ok(Default::default());
            }
            found.extend(
                self.registers(logs, group, room, class.first_seq - 1)
                    .await?
                    .0,
            );
        }
        let confirmed = confirmations(&found, class.started_ms, end, reported);
        let own = found.into_iter().find(|it| it.class_ms == class.started_ms);
        Ok((confirmed, own.filter(Register::is_amended)))
    }

    /// Stores what follows from removed nodes and from the time.
    async fn finish(&self, presence: &Presence) -> Result<(), Error> {
        let now_ms = unix_ms();
        let changes = |class: &&Arc<Class>| {
            let mut end = class.end.clone();
            end.iter_mut().for_each(|end| end.settle(presence, now_ms));
            end != class.end
        };
        let live = self.live().await?;
        let ids = Vec::from_iter(live.iter().filter(changes).map(|class| class.id()));
        for ids in ids.chunks(2 * BULK) {
            self.update(ids, |_, end| end.settle(presence, now_ms))
                .await?;
        }
        Ok(())
    }

    /// Changes classes that have ended, in one transaction. `change` also gets the position of the ID.
    pub(super) async fn update(
        &self,
        ids: &[String],
        change: impl Fn(usize, &mut End) + Sync,
    ) -> Result<(), Error> {
        let stored = self.cx.change(|tx| {
            for (at, id) in ids.iter().enumerate() {
                if let Some(mut class) = self.all.get(tx, id)?
                    && let Some(end) = &mut class.end
                {
                    change(at, end);
                    self.all.save(tx, id, &class)?;
                }
            }
            Ok(())
        });
        stored.await
    }
}
