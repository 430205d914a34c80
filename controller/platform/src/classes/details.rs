//! What one class leads to.

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_proto::ids::Tenant;
use longspan_store::archive::Query;

use super::{absence, class::Visitor};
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
        Ok(api::ClassDetails {
            class: class.view(&self.classes.retention().await?),
            recordings: self
                .recordings
                .list(during, None, RECORDINGS)
                .await?
                .recordings,
            missing_attendance: absence::view(&end.unreported),
            missing_usage: absence::view(&end.unmeasured),
            usage: end.usage,
            nodes: end.nodes.into_iter().collect(),
        })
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
