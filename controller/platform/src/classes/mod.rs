//! Classes: each use of a room, with its attendance and usage. They are [history](longspan_store::archive).
//!
//! * `class`: what is stored; [`register`]: adds up attendance.
//! * `collect`: makes classes of the journals' events; `details`, `search`: answer requests; `attended`: who was in which.
//! * `settle`: waits for the nodes that have served a class; `absence`: which are missing; `usage`: adds their traffic.
//! * `assess`: finds how a class went; `report`: what is stored of that.

mod absence;
mod assess;
pub(crate) mod attended;
pub mod class;
mod collect;
mod details;
pub mod register;
mod report;
mod search;
mod settle;
mod usage;
mod visits;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use longspan_api::{self as api, Page};
use longspan_clock::unix_ms;
use longspan_proto::ids::{NodeId, RoomName, Tenant};
use longspan_store::{
    Author, Collection, Resource,
    archive::{Historic, Query, Retention, Shelf, time_id},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) use self::class::class_id;
pub(crate) use self::collect::CURSOR;
use self::{
    class::{Attendance, Class, IMPAIRED, LIVE, Label, PREFIX, Visitor},
    report::Report,
};
use crate::{
    Error,
    bookings::booking::{self, Booking},
    context::Context,
    erasures::Erasures,
    rooms::Rooms,
    tenants::Tenants,
    webhooks::Webhooks,
};

/// How long classes are kept by default, in ms: a school year and the holidays after it.
const KEEP_MS: u64 = 400 * 24 * 3_600_000;
// limit: impaired classes in one list | connection | The list is refused
const MAX_IMPAIRED: usize = 20_000;
/// How often retention is applied.
const SWEEP: Duration = Duration::from_secs(60);

/// A tenant's own retention of classes, in ms; 0: for ever.
#[derive(Clone, Serialize, Deserialize)]
struct Keep {
    keep_ms: u64,
}

impl Resource for Keep {
    const KIND: &str = "class retention";
    const KEYS: &[&str] = &["class-history/retention/{}"];
    type Id = Tenant;

    fn tenant(&self, tenant: &Tenant) -> Option<Tenant> {
        Some(tenant.clone())
    }
}

/// See the [module](self).
#[derive(Clone)]
pub struct Classes {
    cx: Context,
    tenants: Tenants,
    erasures: Erasures,
    all: Shelf<Class>,
    attendance: Shelf<Attendance>,
    reports: Shelf<Report>,
    webhooks: Webhooks,
    keep: Collection<Keep>,
    bookings: Collection<Booking>,
}

impl Classes {
    pub(crate) fn new(
        cx: &Context,
        tenants: &Tenants,
        erasures: &Erasures,
        rooms: &Rooms,
        webhooks: &Webhooks,
    ) -> Classes {
        Classes {
            cx: cx.clone(),
            tenants: tenants.clone(),
            erasures: erasures.clone(),
            all: cx.archive.shelf(),
            attendance: cx.archive.shelf(),
            reports: cx.archive.shelf(),
            webhooks: webhooks.clone(),
            keep: cx.leader.collection(),
            bookings: rooms.tables.bookings.clone(),
        }
    }

    /// One page of the classes of a scope that started within a period, the newest first.
    pub async fn list(
        &self,
        scope: Query,
        (from_ms, to_ms): (Option<u64>, Option<u64>),
        after: Option<&str>,
        limit: usize,
    ) -> Result<api::Classes, Error> {
        let [first, below] =
            [from_ms, to_ms].map(|at_ms| at_ms.map(|at_ms| time_id(PREFIX, at_ms)));
        let after = match after {
            Some(id) => Some(
                self.booked(id, &scope.tenant)
                    .await?
                    .map_or(id.into(), |it| it.id()),
            ),
            None => None,
        };
        let query = Query {
            first: first.unwrap_or_default(),
            ..scope.below(below.as_deref()).below(after.as_deref())
        };
        let found = self.all.list(query, limit + 1, |_| true).await?;
        let oldest_ms = found.get(limit).map(|(_, it)| it.started_ms).or(from_ms);
        let missing = self.missing_parts(oldest_ms).await?;
        let Page { items, next } = Page::new(found, limit, false, |(id, _)| id.clone());
        let retention = self.retention().await?;
        let classes = items
            .iter()
            .map(|(_, class)| class.view(&retention))
            .collect();
        Ok(api::Classes {
            classes,
            next,
            missing,
        })
    }

    async fn missing_parts(&self, from_ms: Option<u64>) -> Result<Vec<api::MissingRecords>, Error> {
        let missing = self.all.missing_parts(from_ms.unwrap_or(0)).await?;
        let view = |(controller, _): (NodeId, _)| api::MissingRecords {
            node: controller.to_string(),
            reason: "it has not handed over its file of old classes".into(),
        };
        let lost = self.all.lost_part(from_ms.unwrap_or(0)).await?;
        let lost = lost.map(|controller| api::MissingRecords {
            node: controller.to_string(),
            reason: "its file of old classes was lost".into(),
        });
        Ok(missing.into_iter().map(view).chain(lost).collect())
    }

    /// One page of the impaired classes of a scope that started within a period, the worst first.
    pub async fn list_impaired(
        &self,
        scope: Query,
        (from_ms, to_ms): (Option<u64>, Option<u64>),
        after: Option<&str>,
        limit: usize,
    ) -> Result<api::Classes, Error> {
        let [first, below] =
            [from_ms, to_ms].map(|at_ms| at_ms.map(|at_ms| time_id(PREFIX, at_ms)));
        let query = Query {
            first: first.unwrap_or_default(),
            action: IMPAIRED.into(),
            ..scope.below(below.as_deref())
        };
        let mut found = self.all.list(query, MAX_IMPAIRED + 1, |_| true).await?;
        if found.len() > MAX_IMPAIRED {
            let why = format!(
                "more than {MAX_IMPAIRED} classes were impaired in that time; request a shorter one"
            );
            return Err(Error::Refused(why));
        }
        let mean_s = |class: &Class| class.quality().map_or(0.0, |it| it.mean_interrupted_s);
        found.sort_by(|a, b| mean_s(&b.1).total_cmp(&mean_s(&a.1)));
        if let Some(after) = after {
            let at = found.iter().position(|(_, it)| it.label().id == after);
            let unlisted = || Error::Invalid("after must be a class of this list".into());
            found.drain(..=at.ok_or_else(unlisted)?);
        }
        let Page { items, next } = Page::new(found, limit, false, |(_, it)| it.label().id);
        let retention = self.retention().await?;
        let classes = items.iter().map(|(_, it)| it.view(&retention)).collect();
        let missing = self.missing_parts(from_ms).await?;
        Ok(api::Classes {
            classes,
            next,
            missing,
        })
    }

    /// How a class of this tenant, or of any, went.
    pub async fn report(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
    ) -> Result<api::ClassReport, Error> {
        let class = self.find(id, tenant).await?;
        let Some(report) = self.reports.find(&class.id(), &class.tenant).await? else {
            let why = match &class.end {
                None => "it is running; room why explains its last minutes",
                Some(end) if end.usage.is_none() => "that comes half a minute after its end",
                Some(end) if end.quality.is_none() => "it ended before the backbone kept any",
                Some(end) => {
                    require_parts(&self.reports, end.at_ms).await?;
                    "it was deleted when the store reached its limit of history"
                }
            };
            return Err(Error::Refused(format!("class {id} has no report: {why}")));
        };
        Ok(api::ClassReport {
            class: class.view(&self.retention().await?),
            participants: report.participants.clone(),
            missing: report.missing.clone(),
        })
    }

    /// The nodes that have served the finished classes of this time, in a tenant or a room.
    pub async fn nodes(
        &self,
        scope: Query,
        from_ms: u64,
        to_ms: u64,
    ) -> Result<BTreeSet<String>, Error> {
        /// The classes that are read at once.
        const PAGE: usize = 1_000;
        let (from_ms, to_ms, mut nodes) = (Some(from_ms), Some(to_ms), BTreeSet::new());
        let mut during = Query {
            from_ms,
            to_ms,
            ..scope
        };
        loop {
            let found = self.all.list(during.clone(), PAGE, |_| true).await?;
            let ends = found.iter().filter_map(|(_, class)| class.end.as_ref());
            nodes.extend(ends.flat_map(|end| &end.nodes).cloned());
            let Some((last, _)) = found.get(PAGE - 1) else {
                return Ok(nodes);
            };
            during = during.below(Some(last));
        }
    }

    /// Calls `visit` with each identity in the stored attendance of a scope.
    pub(crate) async fn visit_identities(
        &self,
        mut scope: Query,
        mut visit: impl FnMut(&str),
    ) -> Result<(), Error> {
        /// The lists that are read at once.
        const PAGE: usize = 100;
        loop {
            let lists = self.attendance.list(scope.clone(), PAGE, |_| true).await?;
            for visitor in lists.iter().flat_map(|(_, list)| &list.visitors) {
                visit(&visitor.0);
            }
            let Some((last, _)) = lists.get(PAGE - 1) else {
                return Ok(());
            };
            scope = scope.below(Some(last));
        }
    }

    /// A class of this tenant, or of any.
    async fn find(&self, id: &str, tenant: Option<&Tenant>) -> Result<Arc<Class>, Error> {
        let tenant = tenant.map_or("", |tenant| tenant);
        let found = match self.all.find(id, tenant).await {
            Ok(Some(class)) => Some(class),
            // A booked class that is in the store needs no database.
            other => match self.booked(id, tenant).await? {
                None => other?,
                booked => booked,
            },
        };
        if found.is_none() && self.bookings.read().await?.get(&id.to_owned()).is_none() {
            require_parts(&self.all, 0).await?;
        }
        found.ok_or_else(|| Error::NotFound(format!("class {}", id.escape_debug())))
    }

    /// The class of the booking with this ID.
    async fn booked(&self, id: &str, tenant: &str) -> Result<Option<Arc<Class>>, Error> {
        let room = self
            .bookings
            .read()
            .await?
            .get(&id.to_owned())
            .map(|it| it.name());
        let room = room.filter(|it| tenant.is_empty() || *it.tenant == *tenant);
        let query = Query {
            label: id.to_owned(),
            ..Query::of(tenant.parse().ok().as_ref(), room.as_ref())
        };
        let is_booked = |class: &Class| class.booking.as_ref().is_some_and(|it| it.id == id);
        Ok(self
            .all
            .list(query, 1, is_booked)
            .await?
            .pop()
            .map(|(_, class)| class))
    }

    /// The booking of the class that the events of a room name by `class_ms`.
    pub(crate) async fn booking_of(
        &self,
        room: &RoomName,
        class_ms: u64,
    ) -> Result<Option<Label>, Error> {
        drop(self.bookings.read().await?);
        let label = self.booking_at(room, class_ms);
        if label.is_some() || class_ms == 0 || unix_ms() < class_ms + booking::KEPT_MS {
            return Ok(label);
        }
        let stored = self.all.find(&class_id(room, class_ms), "").await?;
        Ok(stored.and_then(|class| class.booking.clone()))
    }

    /// The booking that was open in a room at this time, within the last week.
    pub(crate) fn booking_at(&self, room: &RoomName, at_ms: u64) -> Option<Label> {
        let all = self.bookings.view().ok()?;
        let own = all.find(&room.to_string()).map(|(_, it)| it);
        Some(booking::at(own, at_ms)?.label.clone())
    }

    /// The ID and start of the first booking of a room that starts after this time, within the last week.
    pub(crate) fn booking_after(&self, room: &RoomName, at_ms: u64) -> Option<(String, u64)> {
        let all = self.bookings.view().ok()?;
        let later = all.find(&room.to_string()).filter(|(_, it)| {
            it.starts_ms > at_ms && it.end.is_none_or(|end| end.at_ms > it.starts_ms)
        });
        let (id, first) = later.min_by_key(|(_, it)| it.starts_ms)?;
        Some((id.clone(), first.starts_ms))
    }

    /// A room's newest class. One in the database is omitted while that does not answer.
    pub(crate) async fn newest(&self, room: &RoomName) -> Result<Option<Arc<Class>>, Error> {
        let stored =
            (self.all.read().await?.find(&room.to_string()).next_back()).map(|(_, it)| it.clone());
        if stored.is_some() {
            return Ok(stored);
        }
        let archived = self
            .all
            .list(Query::of(None, Some(room)), 1, |_| true)
            .await;
        Ok(archived.unwrap_or_default().pop().map(|(_, class)| class))
    }

    /// The class that is running in a room, as far as that is known yet.
    pub(crate) fn running(&self, room: &RoomName) -> Option<Arc<Class>> {
        let all = self.all.view().ok()?;
        let (_, newest) = all.find(&room.to_string()).next_back()?;
        newest.end.is_none().then(|| newest.clone())
    }

    /// Whether the class that was running in a room at this time is known to have ended.
    pub(crate) fn has_ended(&self, room: &RoomName, at_ms: u64) -> bool {
        let contains = |class: &Class| {
            class
                .end
                .as_ref()
                .is_some_and(|end| (class.began_ms()..=end.at_ms).contains(&at_ms))
        };
        (self.all.view()).is_ok_and(|all| {
            all.find(&room.to_string())
                .any(|(_, class)| contains(class))
        })
    }

    async fn stored_attendance(&self, class: &Class, lists: usize) -> Result<Vec<Visitor>, Error> {
        let id = class.id();
        let query = Query {
            first: Attendance::id(&id, 0),
            below: Attendance::id(&id, lists),
            ..Query::of(None, Some(&class.name()))
        };
        let found = self.attendance.list(query, lists + 1, |_| true).await?;
        if found.len() < lists {
            require_parts(&self.attendance, class.started_ms).await?;
            return Err(Error::Refused(format!(
                "the attendance of class {id} was deleted when the store reached its limit of history"
            )));
        }
        let lists = found.into_iter().rev();
        Ok(lists.flat_map(|(_, list)| list.visitors.clone()).collect())
    }

    async fn retention(&self) -> Result<Retention, Error> {
        let keep = self.keep.read().await?;
        let own = keep
            .all()
            .map(|(tenant, keep)| ((tenant.to_string(), String::new()), keep.keep_ms));
        Ok(Retention {
            rules: own.chain([(Default::default(), KEEP_MS)]).collect(),
            prefix: PREFIX,
        })
    }

    /// How long a tenant's classes are kept.
    pub async fn retention_of(&self, tenant: &Tenant) -> Result<api::ClassRetention, Error> {
        self.tenants.get(tenant).await?;
        let keep_ms = self
            .keep
            .read()
            .await?
            .get(tenant)
            .map_or(KEEP_MS, |keep| keep.keep_ms);
        Ok(api::ClassRetention {
            tenant: tenant.to_string(),
            keep_s: keep_ms as f64 / 1e3,
        })
    }

    /// Sets that, also for existing classes.
    pub async fn set_retention(
        &self,
        tenant: &Tenant,
        keep: Duration,
        author: &Author,
    ) -> Result<api::ClassRetention, Error> {
        let keep_ms = keep.as_nanos().div_ceil(1_000_000) as u64;
        let set = self.cx.change(|tx| {
            self.tenants.require(tx, tenant)?;
            tx.audit(
                author,
                Keep::KIND,
                tenant,
                &format!("set to {} s", keep.as_secs()),
            );
            Ok(self.keep.put(tx, tenant, &Keep { keep_ms })?)
        });
        set.await?;
        self.retention_of(tenant).await
    }

    /// Applies the retention until it is dropped.
    async fn apply_retention(&self) {
        loop {
            sleep(SWEEP).await;
            if let Err(why) = self.delete_expired().await {
                tracing::debug!(%why, "cannot delete expired classes");
            }
        }
    }

    async fn delete_expired(&self) -> Result<(), Error> {
        let (retention, now_ms) = (self.retention().await?, self.cx.retention_ms().await?);
        // Neither waits for the other's database.
        let classes = self.all.delete_expired(&retention, now_ms).await;
        let attendance = self.attendance.delete_expired(&retention, now_ms).await;
        let reports = self.reports.delete_expired(&retention, now_ms).await;
        Ok(classes.and(attendance).and(reports)?)
    }

    /// The classes that are running or wait for nodes, the oldest first.
    async fn live(&self) -> Result<Vec<Arc<Class>>, Error> {
        Ok(self
            .all
            .read()
            .await?
            .find(LIVE)
            .map(|(_, class)| class.clone())
            .collect())
    }
}

/// Fails if what was not found may be in another controller's file.
async fn require_parts<R: Historic>(shelf: &Shelf<R>, from_ms: u64) -> Result<(), Error> {
    match shelf.missing_parts(from_ms).await?.first() {
        Some((controller, _)) => Err(Error::Unavailable(format!(
            "the {} may be in the file of {controller}, which has not handed that over yet",
            R::KIND
        ))),
        None => Ok(()),
    }
}
