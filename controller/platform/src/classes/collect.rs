//! Makes classes of the journals' events. Like a webhook, it has a cursor in each journal, which it commits after the
//! classes. So a leader that dies in between stores the same classes again.

use std::time::Duration;

use longspan_clock::unix_ms;
use longspan_core::state::{State, key::GroupId, query};
use longspan_proto::{
    control::{JournalPage, group_query::Request},
    ids::RoomName,
};
use longspan_store::{MAX_VALUE, Transaction};
use tokio::time::sleep;

use super::{
    Classes,
    class::{Attendance, Class, End, class_id},
    register::{self, Register, Witnesses},
};
use crate::{Error, events::RoomLogs, metering::split_within};

/// The name of its cursor. No webhook has such an ID.
pub(crate) const CURSOR: &str = "(classes)";

/// The visitors of one list as JSON, in bytes; and the lists in one transaction, below etcd's 1.5 MB.
const LIST_BYTES: usize = MAX_VALUE - 1_024;
const LISTS: usize = 16;

/// How often running classes without users are compared with their journals.
const LOST_CHECK: Duration = Duration::from_secs(300);

/// The classes in a journal's events after `after`, and the number of the last event.
async fn registers(
    logs: &RoomLogs,
    group: GroupId,
    room: &RoomName,
    mut after: u64,
) -> Result<(Vec<Register>, u64), Error> {
    let mut events = Vec::new();
    loop {
        let page = JournalPage {
            after,
            after_identity: None,
            limit: u32::MAX,
        };
        let reply = logs
            .query_group(group, Some(room), Request::Journal(page))
            .await?;
        let moved = || Error::Unavailable(format!("room {room} has just been moved"));
        events.extend(reply.journal.ok_or_else(moved)?.events);
        after = events.last().map_or(after, |last| last.seq);
        if !reply.has_more {
            let mut registers = register::registers_of(events);
            registers.retain(|register| register.class_ms > 0);
            return Ok((registers, after));
        }
    }
}

impl Classes {
    /// Runs while this controller leads.
    pub(crate) async fn run(&self, logs: &RoomLogs) {
        tokio::join!(
            self.apply_retention(),
            self.settle(logs),
            self.end_lost(logs)
        );
    }

    /// The [`registers`] of a journal, without what its group has still to erase.
    pub(super) async fn registers(
        &self,
        logs: &RoomLogs,
        group: GroupId,
        room: &RoomName,
        after: u64,
    ) -> Result<(Vec<Register>, u64), Error> {
        let pending = self.erasures.pending(room)?;
        // The event before them may end a class to which some of their visits belong.
        let (mut found, mut last_seq) =
            registers(logs, group, room, after.saturating_sub(1)).await?;
        if let [first, later @ ..] = &found[..]
            && let Some(end) = first.end.as_ref().filter(|_| !first.is_complete)
            && later.iter().any(|it| it.begins_by(end.at_ms))
        {
            (found, last_seq) = registers(logs, group, room, 0).await?;
        }
        found.retain(|it| it.last_seq.max(it.amended_seq) > after && !it.is_void());
        let last_seq = last_seq.max(after);
        for scope in pending {
            let is_covered = |register: &Register| register.class_ms < scope.before_ms;
            match &scope.identity {
                Some(identity) => (found.iter_mut().filter(|register| is_covered(register)))
                    .for_each(|register| register.erase(identity, scope.before_ms)),
                None => found.retain(|register| !is_covered(register)),
            }
        }
        Ok((found, last_seq))
    }

    /// The register of a class whose events the journal still has.
    pub(super) async fn register(&self, logs: &RoomLogs, class: &Class) -> Result<Register, Error> {
        let room = &class.name();
        let gone = || {
            Error::Refused(format!(
                "the attendance of class {} was not stored, and the events of room {room} have expired",
                class.id()
            ))
        };
        // Just after the room's end, this waits for the last leaves.
        logs.attendance(room).await.map_err(|why| match why {
            Error::NotFound(_) => gone(),
            why => why,
        })?;
        for (group, _) in logs.journals(room, JournalPage::default()).await? {
            let (found, _) = self
                .registers(logs, group, room, class.first_seq - 1)
                .await?;
            if let Some(mut own) = found
                .into_iter()
                .find(|own| own.class_ms == class.started_ms)
            {
                if !own.is_complete {
                    own.complete(logs.attendees(room).await?);
                }
                return Ok(own);
            }
        }
        Err(gone())
    }

    /// Stores the classes that have started or ended after the cursor. Returns the new cursor.
    pub(crate) async fn collect(
        &self,
        logs: &RoomLogs,
        group: GroupId,
        room: &RoomName,
        cursor: u64,
    ) -> Result<u64, Error> {
        let running: Vec<Class> = (self.all.read().await?.find(&room.to_string()))
            .filter(|(_, class)| class.end.is_none())
            .map(|(_, class)| Class::clone(class))
            .collect();
        let after = running
            .iter()
            .map(|class| class.first_seq - 1)
            .fold(cursor, u64::min);
        let (mut found, mut last_seq) = self.registers(logs, group, room, after).await?;
        // A leader of an earlier release has passed the start.
        if found
            .first()
            .is_some_and(|first| !first.is_complete && first.first_seq <= after + 1)
        {
            (found, last_seq) = self.registers(logs, group, room, 0).await?;
        }
        let is_confined = self.is_confined(group, room).await?;
        for mut register in found {
            let known = running
                .iter()
                .find(|class| class.started_ms == register.class_ms);
            let is_old = register
                .end
                .as_ref()
                .is_some_and(|end| end.seq.max(register.amended_seq) <= cursor);
            if (is_old && known.is_none()) || (register.end.is_none() && known.is_some()) {
                continue;
            } else if register.end.is_some() && !register.is_complete {
                register.complete(logs.attendees(room).await?);
            }
            if known.is_none()
                && register.end.as_ref().is_some_and(|end| end.seq <= cursor)
                && let Some(stored) = self
                    .all
                    .find(&class_id(room, register.class_ms), "")
                    .await?
            {
                self.store(logs, Class::clone(&stored), register).await?;
                continue;
            }
            let class = Class {
                tenant: room.tenant.clone(),
                room: room.room.clone(),
                started_ms: register.class_ms,
                first_seq: register.first_seq,
                is_confined: is_confined || known.is_some_and(|class| class.is_confined),
                booking: self.booking_of(room, register.class_ms).await?,
                end: None,
            };
            self.store(logs, class, register).await?;
        }
        Ok(last_seq)
    }

    /// Whether a room's residency excludes the store or the database, or the operator has not said where they are.
    async fn is_confined(&self, group: GroupId, room: &RoomName) -> Result<bool, Error> {
        let name = room.clone();
        let allowed = self
            .cx
            .backbone
            .inspect(move |state| query::journal_countries(state, &name, group))
            .await?;
        let setting = self.cx.archive.setting().read().await?;
        let stated = setting
            .get(&())
            .map_or(&[][..], |setting| &setting.countries);
        Ok(allowed.is_some_and(|allowed| {
            stated.is_empty() || !stated.iter().all(|country| allowed.contains(country))
        }))
    }

    /// What is known of the edges of a class.
    pub(super) async fn witnesses(
        &self,
        class: &Class,
        register: &Register,
    ) -> Result<Witnesses, Error> {
        let now_ms = unix_ms();
        let time = register.class_ms..register.end.as_ref().map_or(now_ms, |end| end.at_ms);
        let (room, edges) = (class.name(), register.edges());
        let known = move |state: &State| Witnesses::of(state, &room, &edges, time, now_ms);
        self.cx.backbone.inspect(known).await
    }

    /// The class is committed with the last of its attendance. If it has an end already, only late visits change it.
    pub(super) async fn store(
        &self,
        logs: &RoomLogs,
        mut class: Class,
        register: Register,
    ) -> Result<(), Error> {
        let (id, mut lists) = (class_id(&class.name(), class.started_ms), Vec::new());
        let (known, is_amended) = (class.end.clone(), register.is_amended());
        let witnesses = self.witnesses(&class, &register).await?;
        if let Some((mut end, visitors)) = register.finish(&witnesses) {
            if known.is_none() {
                let (confirmed, own) = self
                    .ask_edges(logs, &class, &end, &witnesses.presence)
                    .await?;
                // Late visits may have come meanwhile, which a later round stores.
                if own.is_none() {
                    end.confirm(&confirmed);
                }
            }
            let stored = visitors.into_iter().filter(|_| !class.is_confined);
            for (number, list) in split_within(stored, LIST_BYTES).into_iter().enumerate() {
                let list = Attendance {
                    tenant: class.tenant.clone(),
                    room: class.room.clone(),
                    started_ms: class.started_ms,
                    ended_ms: end.at_ms,
                    visitors: list,
                };
                lists.push((Attendance::id(&id, number), list));
            }
            end.lists = lists.len();
            class.end = Some(end);
        }
        let save = |tx: &mut Transaction, lists: &[(String, Attendance)]| {
            lists
                .iter()
                .try_for_each(|(id, list)| self.attendance.save(tx, id, list))
        };
        let mut chunks = lists.chunks(LISTS);
        let last = chunks.next_back().unwrap_or_default();
        for chunk in chunks {
            self.cx.change(|tx| Ok(save(tx, chunk)?)).await?;
        }
        let stored = self.cx.change(|tx| {
            let before = self.all.get(tx, &id)?;
            // It may have moved to the database.
            let before = before.map_or_else(|| known.clone(), |before| before.end);
            let mut class = class.clone();
            // One that was taken for lost is corrected.
            match (before.filter(|end| end.reason != LOST), &mut class.end) {
                (None, _) => {}
                (Some(mut before), Some(new)) if is_amended => {
                    before.amend(new);
                    *new = before;
                }
                _ => return Ok(()),
            }
            save(tx, last)?;
            Ok(self.all.save(tx, &id, &class)?)
        });
        stored.await
    }

    /// Ends the classes whose journal is gone, until it is dropped.
    async fn end_lost(&self, logs: &RoomLogs) {
        loop {
            sleep(LOST_CHECK).await;
            for class in self.live().await.unwrap_or_default() {
                if let Err(why) = self.end_if_lost(logs, &class).await {
                    tracing::debug!(room = %class.name(), %why, "cannot check a running class");
                }
            }
        }
    }

    async fn end_if_lost(&self, logs: &RoomLogs, class: &Class) -> Result<(), Error> {
        let (room, id) = (class.name(), class.id());
        let name = room.clone();
        let is_used = move |state: &State| {
            let activity = query::room_activity(state, &name);
            activity.has_sessions || activity.is_uncertain
        };
        let is_newest = self.running(&room).is_some_and(|it| it.id() == id);
        if class.end.is_some() || (is_newest && self.cx.backbone.inspect(is_used).await?) {
            return Ok(());
        }
        let page = JournalPage {
            after: class.first_seq - 1,
            after_identity: None,
            limit: 1,
        };
        let journals = match logs.journals(&room, page).await {
            Err(Error::NotFound(_)) => Vec::new(),
            journals => journals?,
        };
        for (group, reply) in journals {
            let events = reply.journal.unwrap_or_default().events;
            if events
                .iter()
                .any(|event| event.class_ms == class.started_ms)
            {
                // A leader of an earlier release may have passed its end.
                let collected = self.collect(logs, group, &room, class.first_seq - 1).await;
                return collected.map(drop);
            }
        }
        tracing::warn!(%room, class = id, "the events of a class were lost");
        let ended = self.cx.change(|tx| {
            let Some(mut class) = self.all.get(tx, &id)? else {
                return Ok(());
            };
            class.end.get_or_insert(End {
                at_ms: unix_ms().max(class.started_ms),
                reason: LOST.into(),
                ..End::default()
            });
            Ok(self.all.save(tx, &id, &class)?)
        });
        ended.await
    }
}

/// Why a class ends whose journal is gone.
const LOST: &str = "lost";
