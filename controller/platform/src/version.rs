//! Stores the backbone's version: raises it when the state says so, and keeps an operator's hold.

use std::time::Duration;

use longspan_api::{BackboneVersion, VersionHold};
use longspan_clock::unix_ms;
use longspan_core::state::{
    query::{self, RiseTimer},
    version::Record,
};
use longspan_proto::version::CURRENT;
use longspan_store::{Author, Collection, Resource, Transaction};

use crate::{Error, context::Context};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// See the [module](self).
pub struct Versions {
    cx: Context,
    record: Collection<Record>,
}

impl Versions {
    pub(crate) fn new(cx: &Context) -> Versions {
        Versions {
            cx: cx.clone(),
            record: cx.leader.collection(),
        }
    }

    /// The version, and what holds it back.
    pub async fn get(&self) -> Result<BackboneVersion, Error> {
        self.cx.backbone.inspect(query::view_version).await
    }

    /// Keeps the version from rising. An earlier hold stays as it is.
    pub async fn hold(&self, author: &Author) -> Result<BackboneVersion, Error> {
        self.change(|tx, record| {
            if record.hold.is_none() {
                record.hold = Some(VersionHold {
                    owner: author.owner.clone(),
                    reason: author.reason.clone(),
                    since_ms: unix_ms(),
                });
                tx.audit(author, Record::KIND, record.version, "held");
            }
        })
        .await?;
        self.get().await
    }

    /// Removes the hold, and raises the version if nothing else holds it back.
    pub async fn release(&self, author: &Author) -> Result<BackboneVersion, Error> {
        let can_rise = self.cx.backbone.inspect(query::can_version_rise).await?;
        self.change(|tx, record| {
            if record.hold.take().is_some() {
                tx.audit(author, Record::KIND, record.version, "released");
            }
            if can_rise {
                raise(tx, record, author);
            }
        })
        .await?;
        self.get().await
    }

    /// Runs while this controller leads.
    pub(crate) async fn run(&self) {
        let mut timer = RiseTimer::default();
        loop {
            if let Err(why) = self.check(&mut timer).await {
                tracing::debug!(%why, "cannot store the backbone's version");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn check(&self, timer: &mut RiseTimer) -> Result<(), Error> {
        let mut next = *timer;
        let inspected = self.cx.backbone.inspect(move |state| {
            let is_due = next.is_due(state);
            (next, is_due, query::is_version_unstored(state))
        });
        let (next, is_due, is_unstored) = inspected.await?;
        *timer = next;
        if !is_due && !is_unstored {
            return Ok(());
        }
        let author = self.cx.author("all nodes and controllers are upgraded");
        self.change(|tx, record| {
            if is_due {
                raise(tx, record, &author);
            }
        })
        .await
    }

    /// Edits the stored record, or the one in force if the store has none or a lower one.
    async fn change(&self, edit: impl Fn(&mut Transaction, &mut Record)) -> Result<(), Error> {
        let in_force = self.cx.backbone.inspect(query::version_record).await?;
        let changed = self.cx.change_state(|tx| {
            let stored = self.record.get(tx, &())?;
            let current = stored
                .clone()
                .filter(|stored| stored.version >= in_force.version);
            let mut record = current.unwrap_or_else(|| in_force.clone());
            edit(tx, &mut record);
            if record != stored.unwrap_or_default() {
                self.record.put(tx, &(), &record)?;
            }
            Ok(())
        });
        changed.await
    }
}

/// Raises the version unless it is held.
fn raise(tx: &mut Transaction, record: &mut Record, author: &Author) {
    if record.hold.is_none() && record.version < CURRENT {
        record.version = CURRENT;
        tx.audit(author, Record::KIND, CURRENT, "raised");
    }
}
