//! Users with identities, whom edges admit and disconnect by the rules of `longspan_access`. It replaces
//! `edge/rooms/src/authorize.rs` and `permit.rs`.

use std::time::Duration;

use longspan_access::{
    auth::Access,
    control::{self, Marks},
};
use longspan_autonomy::rooms::RoomWatch;
use longspan_core::state::version::Record;
use longspan_proto::{ids::RoomName, version::CURRENT};
use longspan_store::Collection;

use crate::{
    records::{Session, User, Visit},
    world::{Event, World},
};

/// How often users, moderations and journals take their next steps.
const TICK: Duration = Duration::from_millis(100);
/// A user who was refused or disconnected returns after this, with a new token.
const RETRY: Duration = Duration::from_secs(4);

impl World {
    /// Returns her number.
    pub(crate) fn add_user(
        &mut self,
        edge: usize,
        stream: usize,
        identity: String,
        is_teacher: bool,
    ) -> usize {
        self.records.users.push(User {
            edge,
            stream,
            identity,
            is_teacher,
            is_wanted: true,
            next_attempt: self.now,
            watch: None,
            session: None,
            visits: Vec::new(),
        });
        self.records.users.len() - 1
    }

    /// Stores the version of a backbone that `init` has made, and begins to tick.
    pub(crate) fn begin_moderation(&mut self) {
        let record = Record {
            version: CURRENT,
            ..Record::default()
        };
        let stored = self.transact(|tx| Collection::detached(&[]).put(tx, &(), &record));
        stored.expect("it has no limit");
        self.tick();
    }

    /// Repeats itself.
    pub(crate) fn tick(&mut self) {
        for edge in self.layout.relays..self.nodes.len() {
            self.review_users(edge);
        }
        self.advance_moderations();
        self.advance_attendance();
        self.after(TICK, Event::Tick);
    }

    /// Admits an edge's users, and ends their sessions.
    pub(crate) fn review_users(&mut self, edge: usize) {
        for user in 0..self.records.users.len() {
            if self.records.users[user].edge != edge {
                continue;
            } else if self.runs(edge) {
                self.review_user(user);
            }
            let paused_ms = (!self.runs(edge)).then(|| self.control_time().unix_ms);
            let last = self.records.users[user].visits.last_mut();
            if let Some(visit) = last.filter(|visit| visit.left_ms.is_none()) {
                visit.paused_ms = paused_ms.map(|ms| visit.paused_ms.unwrap_or(ms));
            }
        }
    }

    fn review_user(&mut self, at: usize) {
        let user = &self.records.users[at];
        let (edge, stream) = (user.edge, &self.streams[user.stream]);
        let (room, published) = (
            stream.room.clone(),
            user.is_teacher.then(|| stream.name.clone()),
        );
        if !user.is_wanted {
            return self.disconnect(at);
        } else if self.now < user.next_attempt {
            return;
        } else if user.watch.is_none() {
            self.records.users[at].watch = Some(self.watch_room(edge, &room));
        }
        let (now, node) = (self.node_time(edge), &mut self.nodes[edge]);
        let (Some(state), Some(hub)) = (node.rooms.get(&room), &mut node.hub) else {
            return;
        };
        let (user, control) = (
            &self.records.users[at],
            state.control.clone().unwrap_or_default(),
        );
        let marks = Marks::new(&control, &user.identity, published.as_ref(), now.unix_ms);
        let check = |access| control::check(&control, access, published.as_ref(), now.unix_ms);
        if let Some(session) = &user.session {
            if check(&session.access)
                .and(session.marks.check(marks))
                .is_err()
            {
                self.disconnect(at);
            }
            return;
        }
        let access = Access {
            issued_ms: now.unix_ms,
            ..Access::without_grants(room.clone(), user.identity.clone(), None)
        };
        match check(&access).is_ok() && hub.core.check_room(now, &room).is_ok() {
            true => self.admit(at, access, marks),
            false => self.disconnect(at),
        }
    }

    fn admit(&mut self, at: usize, access: Access, marks: Marks) {
        let joined_ms = self.control_time().unix_ms;
        let user = &mut self.records.users[at];
        let (edge, stream, is_teacher) = (user.edge, user.stream, user.is_teacher);
        user.visits.push(Visit {
            joined_ms,
            ..Visit::default()
        });
        // The calls below review the edge's users.
        user.next_attempt = self.now + TICK;
        let identity = access.identity.clone();
        self.log(format_args!(
            "{identity} joins {} at {}",
            access.room,
            self.layout.name(edge)
        ));
        self.push_event(edge, &access.room, &identity, false);
        let client = match is_teacher {
            true => {
                let publisher = self.add_publisher(stream, edge, identity);
                self.publish(publisher);
                publisher
            }
            false => self.view(edge, stream, 0),
        };
        let user = &mut self.records.users[at];
        (user.session, user.next_attempt) = (
            Some(Session {
                access,
                marks,
                client,
            }),
            self.now,
        );
    }

    fn disconnect(&mut self, at: usize) {
        let (edge, now_ms) = (self.records.users[at].edge, self.control_time().unix_ms);
        let (has_crashed, user) = (!self.alive(edge), &mut self.records.users[at]);
        let (is_teacher, Some(watch)) = (user.is_teacher, user.watch.take()) else {
            return;
        };
        user.next_attempt = self.now + RETRY;
        if let Some((Session { access, client, .. }, visit)) =
            user.session.take().zip(user.visits.last_mut())
        {
            (visit.left_ms, visit.has_crashed) = (Some(now_ms), has_crashed);
            self.log(format_args!("{} leaves {}", access.identity, access.room));
            match is_teacher {
                true => self.unpublish(client),
                false => self.leave(client),
            }
            if !has_crashed {
                self.push_event(edge, &access.room, &access.identity, true);
            }
        }
        drop(watch);
        self.wake_hub(edge, self.now);
    }

    /// An edge's process has ended.
    pub(crate) fn lose_users(&mut self, edge: usize) {
        // An event is on disk at the first tick after it has waited for a second.
        let saved_ms = self.control_time().unix_ms - 1_000 - TICK.as_millis() as u64;
        for user in 0..self.records.users.len() {
            if self.records.users[user].edge == edge {
                self.disconnect(user);
                for visit in &mut self.records.users[user].visits {
                    visit.has_crashed |= visit.left_ms > Some(saved_ms);
                }
            }
        }
        self.records
            .outboxes
            .retain(|_, outbox| outbox.edge != edge);
        let is_elsewhere = |teacher: &(usize, String)| teacher.0 != edge;
        self.records
            .requests
            .retain(|_, request| request.teacher.as_ref().is_none_or(is_elsewhere));
    }

    /// An edge serves a room while the result exists.
    pub(crate) fn watch_room(&mut self, edge: usize, room: &RoomName) -> RoomWatch {
        self.wake_hub(edge, self.now);
        RoomWatch::new(self.nodes[edge].rooms.clone(), room.clone())
    }

    /// A viewer gets a frame.
    pub(crate) fn user_receives(&mut self, viewer: usize) {
        let is_hers = |user: &User| {
            !user.is_teacher && user.session.as_ref().is_some_and(|it| it.client == viewer)
        };
        if let Some(user) = self.records.users.iter().position(is_hers) {
            self.check_not_banned(user);
            let frame = (
                self.control_time().unix_ms,
                self.layout.index(&self.viewers[viewer].seen.origin),
            );
            let visit = self.records.users[user].visits.last_mut();
            visit.expect("she has a session").frames.push(frame);
        }
    }
}
