//! Bookings: the classes that are planned in a room (docs/decisions/bookings.md).
//!
//! * [`booking`]: what is stored. `terms`: a request. `plans`: the transactions that change it. `ending`: ends the classes that are over.

pub mod booking;
mod ending;
mod plans;
mod terms;

use std::ops::Range;

use longspan_api::{self as api, Applied, Page};
use longspan_clock::unix_ms;
use longspan_core::state::{controls::resource::Control, query};
use longspan_proto::{
    ids::{RoomName, Tenant},
    time::Utc,
    version::CURRENT,
};
use longspan_store::{Author, Resource, Transaction};

use self::booking::Booking;
pub use self::{plans::PresentClass, terms::Terms};
use crate::{Error, Services, rooms::CLOSED_FOR};

/// A class's title, in bytes.
pub const MAX_TITLE: usize = 200;
/// A class's metadata, in bytes.
pub const MAX_CLASS_METADATA: usize = 1_024;

/// The length of a booking that states none, in seconds.
const DURATION_S: u32 = 3_600;
/// Edges have reported that an end has closed their sessions within this time, in ms.
const REPORTED_MS: u64 = 5_000;

impl Services {
    /// Books a class. It interrupts none that is running.
    pub async fn book(
        &self,
        room: &RoomName,
        terms: &Terms,
        author: &Author,
    ) -> Result<api::Booking, Error> {
        // An edge of the previous release would admit everybody.
        let version = self.cx.backbone.inspect(query::backbone_version).await?;
        (version.require(CURRENT, "a booking")).map_err(|why| Error::Refused(why.to_string()))?;
        self.prepare_class(room, Some(false)).await?;
        let mut new = terms.booking(room, unix_ms())?;
        new.expected.expected_duration_s.get_or_insert(DURATION_S);
        check_end(&new)?;
        let present = self.present_class(room).await?;
        let booked = self.rooms.confirmed(room, |tx| {
            audit(tx, author, &new, "created");
            self.rooms
                .tables
                .book(tx, &new, present, terms.force, unix_ms())
        });
        let applied = booked.await?;
        self.logs.await_home(room).await;
        Ok(view(&new, applied))
    }

    /// Changes a booking of this tenant, or of any.
    pub async fn change_booking(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        terms: &Terms,
        author: &Author,
    ) -> Result<api::Booking, Error> {
        let mut changed = self.find_booking(id, tenant).await?;
        let room = changed.name();
        let applied = self.rooms.confirmed(&room, |tx| {
            changed = self.unended(tx, id)?;
            let is_moved = terms.starts_ms.is_some_and(|ms| ms != changed.starts_ms);
            if is_moved {
                self.check_not_begun(tx, &changed)?;
            }
            terms.apply(&mut changed, unix_ms());
            if is_moved {
                check_end(&changed)?;
            }
            audit(tx, author, &changed, "changed");
            (self.rooms.tables).book(tx, &changed, PresentClass::None, terms.force, unix_ms())
        });
        let applied = applied.await?;
        Ok(view(&changed, applied))
    }

    /// Cancels a booking of this tenant, or of any.
    pub async fn cancel_booking(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<Applied, Error> {
        let room = self.find_booking(id, tenant).await?.name();
        let cancelled = self.rooms.confirmed(&room, |tx| {
            let (booking, now_ms) = (self.unended(tx, id)?, unix_ms());
            self.check_not_begun(tx, &booking)?;
            audit(tx, author, &booking, "cancelled");
            self.rooms.tables.cancel(tx, &booking, now_ms)
        });
        cancelled.await
    }

    /// Ends a booked class of this tenant or of any, unless it has ended.
    pub async fn end_booking(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<Applied, Error> {
        let booking = self.find_booking(id, tenant).await?;
        let applies = |control: &Control| match control.schedule.iter().position(|it| it.id == id) {
            Some(0) if !control.is_before_start(unix_ms()) => Ok(true),
            None if booking.starts_ms <= unix_ms() => Ok(false),
            _ => Err(Error::Refused(format!(
                "class {id} has not started; cancel it instead"
            ))),
        };
        self.rooms
            .end_if(&booking.name(), CLOSED_FOR, author, applies)
            .await
    }

    /// A booking of this tenant, or of any.
    pub async fn booking(&self, id: &str, tenant: Option<&Tenant>) -> Result<api::Booking, Error> {
        Ok(self.find_booking(id, tenant).await?.view(unix_ms()))
    }

    /// One page of the bookings of a room, else of a tenant, else of all, that start within a time and have not ended.
    pub async fn bookings(
        &self,
        (tenant, room): (Option<&Tenant>, Option<&RoomName>),
        starts: Range<u64>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<api::Bookings, Error> {
        let key = |it: &&Booking| format!("{:013}.{}", it.starts_ms, it.label.id);
        let after = after.map(|after| {
            let (starts_ms, id) = after.split_once('.')?;
            Some((starts_ms.parse().ok()?, id))
        });
        let invalid = || Error::Invalid("after must be the value of next".into());
        let after = after.map(|it| it.ok_or_else(invalid)).transpose()?;
        let all = self.rooms.tables.bookings.read().await?;
        let rows = match (room, tenant) {
            (Some(room), _) => all.find(&room.to_string()),
            (None, Some(_)) => all.of_tenant(tenant),
            (None, None) => all.all(),
        };
        let mut found = Vec::from_iter(rows.map(|(_, it)| &**it).filter(|it| {
            it.end.is_none()
                && starts.contains(&it.starts_ms)
                && after < Some((it.starts_ms, it.label.id.as_str()))
        }));
        found.sort_unstable_by_key(|it| (it.starts_ms, &it.label.id));
        let Page { items, next } = Page::new(found, limit, false, key);
        let bookings = items.iter().map(|it| it.view(unix_ms())).collect();
        Ok(api::Bookings { bookings, next })
    }

    /// The class that a room has had since it was last ended.
    pub async fn present_class(&self, room: &RoomName) -> Result<PresentClass, Error> {
        let (control, name) = (
            self.rooms.control(room).await?.unwrap_or_default(),
            room.clone(),
        );
        let activity = (self.cx.backbone).inspect(move |state| query::room_activity(state, &name));
        let (activity, now_ms) = (activity.await?, unix_ms());
        let has_users = (activity.has_sessions || activity.is_unheard)
            && control.closed_until_ms.max(control.ended_ms + REPORTED_MS) < now_ms;
        let newest = self.classes.newest(room).await?;
        Ok(match newest.filter(|it| it.started_ms > control.ended_ms) {
            _ if control.is_before_start(now_ms) => PresentClass::None,
            _ if has_users => PresentClass::Running,
            Some(class) => (class.end.as_ref()).map_or(PresentClass::Running, |end| {
                PresentClass::Emptied(end.at_ms)
            }),
            None => PresentClass::None,
        })
    }

    async fn find_booking(&self, id: &str, tenant: Option<&Tenant>) -> Result<Booking, Error> {
        let all = self.rooms.tables.bookings.read().await?;
        let found = all
            .get(&id.to_owned())
            .filter(|it| tenant.is_none_or(|own| *own == it.tenant));
        found
            .map(|it| Booking::clone(it))
            .ok_or_else(|| not_found(id))
    }

    fn unended(&self, tx: &mut Transaction, id: &str) -> Result<Booking, Error> {
        match self.rooms.tables.bookings.get(tx, &id.to_owned())? {
            Some(booking) if booking.end.is_none() => Ok(booking),
            Some(_) => Err(Error::Refused(format!("class {id} has ended"))),
            None => Err(not_found(id)),
        }
    }

    /// One that is due has not begun while the class before it overruns.
    fn check_not_begun(&self, tx: &mut Transaction, booking: &Booking) -> Result<(), Error> {
        let (room, id) = (booking.name(), &booking.label.id);
        let control = self
            .rooms
            .tables
            .controls
            .get(tx, &room)?
            .unwrap_or_default();
        match control.schedule.first() {
            Some(first) if first.id == *id && first.starts_ms <= unix_ms() => Err(Error::Refused(
                format!("class {id} has started; to end it, end the room {room}"),
            )),
            _ => Ok(()),
        }
    }
}

fn not_found(id: &str) -> Error {
    Error::NotFound(format!("booking {}", id.escape_debug()))
}

fn check_end(booking: &Booking) -> Result<(), Error> {
    match booking.ends_ms().filter(|ms| *ms <= unix_ms()) {
        Some(ms) => Err(Error::Invalid(format!(
            "the class would end in the past, at {}",
            Utc(ms)
        ))),
        None => Ok(()),
    }
}

fn audit(tx: &mut Transaction, author: &Author, booking: &Booking, action: &str) {
    let name = format!("{} of {}", booking.label.id, booking.name());
    tx.audit(author, Booking::KIND, name, action);
}

fn view(booking: &Booking, Applied { unreached }: Applied) -> api::Booking {
    api::Booking {
        unreached,
        ..booking.view(unix_ms())
    }
}
