//! Plans the transactions that change bookings. Each also rewrites its room's schedule, so two of them for one room conflict. Pure.

use longspan_core::state::{controls::resource::Control, prepared::Prepared};
use longspan_proto::{
    control::{RoomControl, ScheduledClass},
    ids::RoomName,
};
use longspan_room::Request;
use longspan_store::Transaction;

use super::booking::{Booking, End, Timetable};
use crate::{
    Error,
    classes::class::{Label, class_id},
    rooms::tables::{Tables, open},
};

/// The class that a room has had since it was last ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PresentClass {
    /// There was none.
    None,
    /// It may have users, or is in a break.
    Running,
    /// It has ended at this time because it was empty, Unix ms. The room may still have its messages.
    Emptied(u64),
}

impl Tables {
    fn timetable(&self, tx: &mut Transaction, room: &RoomName) -> Result<Timetable, Error> {
        let all = self.bookings.scan(tx)?;
        Ok(Timetable::new(
            all.find(&room.to_string()).map(|(_, it)| it),
        ))
    }

    /// Adds or replaces a booking, and creates its room if necessary.
    pub(super) fn book(
        &self,
        tx: &mut Transaction,
        new: &Booking,
        present: PresentClass,
        force: bool,
        now_ms: u64,
    ) -> Result<(), Error> {
        let room = &new.name();
        let mut control = self.controls.get(tx, room)?.unwrap_or_default();
        open(&mut control, now_ms);
        let mut timetable = self.timetable(tx, room)?;
        if let Some(starts_ms) = control.starts_ms.take().filter(|ms| now_ms < *ms) {
            let earlier = Booking {
                label: Label {
                    id: class_id(room, starts_ms),
                    ..Label::default()
                },
                starts_ms,
                expected: control.expected.clone(),
                is_of_creation: true,
                ..new.clone()
            };
            timetable.put(&earlier)?;
            self.bookings.put(tx, &earlier.label.id, &earlier)?;
        }
        timetable.put(new)?;
        match self.check_preparation(tx, room, &control, &timetable, now_ms) {
            Err(Error::Refused(_)) if force => clear(&mut control, now_ms),
            checked => checked?,
        }
        self.bookings.put(tx, &new.label.id, new)?;
        set_schedule(&mut control, &timetable, present, now_ms);
        Ok(self.controls.put(tx, room, &control)?)
    }

    /// Fails if another class would get what was prepared for the room's next.
    fn check_preparation(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        control: &Control,
        timetable: &Timetable,
        now_ms: u64,
    ) -> Result<(), Error> {
        let (before, after) = (control.schedule.first(), timetable.iter().next());
        let is_prepared = |it: &Prepared| it.created_ms == control.created_ms;
        match before.zip(after) {
            Some((before, after))
                if before.id != after.label.id
                    && now_ms < before.starts_ms
                    && self
                        .prepared
                        .get(tx, room)?
                        .as_ref()
                        .is_some_and(is_prepared) =>
            {
                Err(Error::Refused(format!(
                    "class {} may have been prepared, and would no longer be next; with force, its messages and state are cleared",
                    before.id
                )))
            }
            _ => Ok(()),
        }
    }

    /// Books a class with the creation of its room, or moves the one that an earlier creation has booked.
    pub(crate) fn book_with_room(
        &self,
        tx: &mut Transaction,
        control: &mut Control,
        mut new: Booking,
        present: PresentClass,
        now_ms: u64,
    ) -> Result<(), Error> {
        let (mut timetable, is_running) = (
            self.timetable(tx, &new.name())?,
            present == PresentClass::Running,
        );
        let first = control
            .schedule
            .first()
            .filter(|it| is_running && it.starts_ms <= now_ms);
        let is_replaced = |it: &&Booking| {
            it.starts_ms == new.starts_ms
                || (it.is_of_creation && first.is_none_or(|first| first.id != it.label.id))
        };
        let replaced = timetable.iter().filter(is_replaced);
        let replaced = replaced
            .max_by_key(|it| it.starts_ms == new.starts_ms)
            .cloned();
        match &replaced {
            Some(same) if same.starts_ms == new.starts_ms && !same.is_of_creation => return Ok(()),
            Some(same) if same.starts_ms == new.starts_ms => new.booked_ms = same.booked_ms,
            // The request is about the class that is running.
            _ if is_running && new.starts_ms <= now_ms => return Ok(()),
            _ => {}
        }
        if let Some(replaced) = replaced {
            new.label = replaced.label;
        }
        // One whose time has passed only opens the room.
        if new.ends_ms().is_some_and(|ms| ms <= now_ms) && !is_running {
            timetable.remove(&new.label.id);
            self.bookings.delete(tx, &new.label.id)?;
        } else {
            timetable.put(&new)?;
            self.check_preparation(tx, &new.name(), control, &timetable, now_ms)?;
            self.bookings.put(tx, &new.label.id, &new)?;
        }
        set_schedule(control, &timetable, present, now_ms);
        Ok(())
    }

    /// Deletes a booking that has not begun. If it is the room's next class, so is what was prepared for it.
    pub(super) fn cancel(
        &self,
        tx: &mut Transaction,
        booking: &Booking,
        now_ms: u64,
    ) -> Result<(), Error> {
        let (room, id) = (&booking.name(), &booking.label.id);
        let mut control = self.controls.get(tx, room)?.unwrap_or_default();
        if control.schedule.first().is_some_and(|it| it.id == *id) {
            clear(&mut control, now_ms);
        }
        let mut timetable = self.timetable(tx, room)?;
        timetable.remove(id);
        self.bookings.delete(tx, id)?;
        timetable.update(&mut control.schedule);
        Ok(self.controls.put_beyond_limit(tx, room, &control)?)
    }

    /// Ends the bookings that an action has taken from the schedule `before`, and adds later ones to it.
    pub(crate) fn end_bookings(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        before: &[ScheduledClass],
        state: &mut RoomControl,
        now_ms: u64,
    ) -> Result<(), Error> {
        let count = before.len() - state.schedule.len();
        if count == 0 {
            return Ok(());
        }
        let mut timetable = self.timetable(tx, room)?;
        for ended in before[..count]
            .iter()
            .filter_map(|it| timetable.remove(&it.id))
        {
            let end = Some(End {
                at_ms: state.ended_ms,
                recorded_ms: now_ms,
            });
            let ended = Booking {
                end,
                ..Booking::clone(&ended)
            };
            self.bookings
                .put_beyond_limit(tx, &ended.label.id, &ended)?;
        }
        timetable.update(&mut state.schedule);
        Ok(())
    }
}

/// Ends the preparation of a class that has not started.
fn clear(control: &mut Control, now_ms: u64) {
    let (mut state, after_ms) = (control.state(), control.ended_ms);
    let end = longspan_room::decide(
        &state,
        Request::EndClass { after_ms },
        Default::default(),
        now_ms,
    );
    longspan_room::apply(&mut state, &end);
    control.set_state(state);
}

/// The first booking of a room neither interrupts its present class nor inherits from it.
fn set_schedule(control: &mut Control, timetable: &Timetable, present: PresentClass, now_ms: u64) {
    match present {
        _ if !control.schedule.is_empty() => {}
        PresentClass::Running => control.schedule.push(ScheduledClass::default()),
        PresentClass::Emptied(at_ms) => {
            control.ended_ms = control.ended_ms.max(at_ms);
            control.created_ms = control.created_ms.max(control.ended_ms + 1);
        }
        PresentClass::None => {}
    }
    timetable.update(&mut control.schedule);
    if control.is_before_start(now_ms) {
        control.started_ms = 0;
    }
}
