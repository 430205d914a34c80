//! What one class leads to.

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_proto::ids::Tenant;
use longspan_store::archive::Query;

use super::{absence, attended, class::Visitor};
use crate::{Error, Services};

impl Services {
    /// A class of this tenant or of any, with its recordings and usage.
    pub async fn class(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
    ) -> Result<api::ClassDetails, Error> {
        /// More than a class has in practice.
        const RECORDINGS: usize = 100;
        let class = self.classes.find(id, tenant).await?;
        let during = Query {
            from_ms: Some(class.began_ms() + 1),
            to_ms: class.end.as_ref().map(|end| end.at_ms),
            ..Query::of(None, Some(&class.name()))
        };
        let end = class.end.clone().unwrap_or_default();
        let mut recordings = (self.recordings.list(during, None, RECORDINGS).await?).recordings;
        let time = class.began_ms()..class.end.as_ref().map_or(u64::MAX, |end| end.at_ms);
        // That of the next class may begin just before its end.
        recordings.retain(|it| {
            let own = it.started_ms..it.ended_ms.unwrap_or(time.end.max(unix_ms()));
            own.is_empty() || attended::is_of(&own, &time)
        });
        Ok(api::ClassDetails {
            class: class.view(&self.classes.retention().await?),
            recordings,
            missing_attendance: absence::view(&end.unreported),
            missing_usage: absence::view(&end.unmeasured),
            usage: end.usage,
            nodes: end.nodes.into_iter().collect(),
        })
    }

    /// One page of the `log` messages of a class, while its room's log has them.
    pub async fn class_messages(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        after: u64,
        limit: usize,
    ) -> Result<api::RoomMessages, Error> {
        /// A room's log outlasts its last use by this time, in ms.
        const KEPT_MS: u64 = 3_600_000;
        /// More classes than a room has while it retains a message.
        const LATER: usize = 10_000;
        let class = self.classes.find(id, tenant).await?;
        let ended_ms = class.end.as_ref().map_or(u64::MAX, |end| end.at_ms);
        // Users at an edge that is cut off can write until that learns of the end.
        let later = Query {
            first: class.id(),
            ..Query::of(None, Some(&class.name()))
        };
        let later = self
            .classes
            .all
            .list(later, LATER, |it| it.started_ms > class.started_ms)
            .await?;
        let next_ms = later.last().map_or(u64::MAX, |(_, next)| next.began_ms());
        let time = Some((class.began_ms(), ended_ms.max(next_ms - 1)));
        let mut page = self
            .logs
            .messages(&class.name(), time, after, limit)
            .await?;
        // The application has prepared those for the next class.
        page.messages
            .retain(|it| it.at_ms <= ended_ms || !it.from.is_empty());
        if after == 0 && page.messages.is_empty() && unix_ms().saturating_sub(ended_ms) > KEPT_MS {
            return Err(Error::Refused(format!(
                "class {id} ended more than an hour ago, and its room has none of its messages"
            )));
        }
        Ok(page)
    }

    /// Everybody's time in a class of this tenant, or of any.
    pub async fn class_attendance(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
    ) -> Result<api::Attendance, Error> {
        let class = self.classes.find(id, tenant).await?;
        let (visitors, missing) = match &class.end {
            Some(end) if !class.is_confined => (
                self.classes.stored_attendance(&class, end.lists).await?,
                end.unreported.clone(),
            ),
            end => {
                let (register, now_ms) =
                    (self.classes.register(&self.logs, &class).await?, unix_ms());
                let missing = match end {
                    Some(end) => end.unreported.clone(),
                    None => register.absent(&self.classes.witnesses(&class, &register).await?),
                };
                (register.visitors(now_ms), missing)
            }
        };
        let participants = visitors.into_iter().map(Visitor::view).collect();
        Ok(api::Attendance {
            participants,
            missing: absence::view(&missing),
        })
    }
}
