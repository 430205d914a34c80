//! The path of joins and leaves: the edges' queues, the rooms' journals, and the leader's classes. It replaces the calls and
//! timers of `edge/messages/src/events`, `roomlog/src/host` and `controller/platform/src/{events,classes}`.

use std::{collections::BTreeMap, time::Duration};

use longspan_core::state::{State, controls::resource::Control, query};
use longspan_platform::{
    classes::register::{self, Register, Witnesses},
    events::ending::{Outlook, next_change},
};
use longspan_proto::{
    control::{EdgeSession, RoomEvent, journal_change::Change},
    ids::{Generation, RoomName, SessionId},
    wire::room::{Answer, Request},
};
use longspan_roomlog::journal::{EDGE_TIMEOUT, Journal, Queue, Reporter};
use longspan_store::{Resource, decode};

use crate::{
    World,
    logs::room_name,
    records::{HostedJournal, Outbox},
};

/// The interval of an edge's heartbeats, and of its attempts to reach a journal.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// The leader polls the journals at one of so many ticks.
const POLL_TICKS: u64 = 5;

impl World {
    /// A user joins or leaves.
    pub(crate) fn push_event(&mut self, edge: usize, room: &RoomName, identity: &str, ends: bool) {
        let is_current =
            |it: &Outbox| it.edge == edge && it.watch.room() == room && !it.is_restored;
        if !self.records.outboxes.values().any(is_current) {
            self.next_local += 1;
            let session = SessionId((u128::from(self.next_local) << 64).to_be_bytes());
            let queue = Queue::new(Reporter::new(self.layout.name(edge).clone(), session));
            self.add_outbox(self.next_local, edge, room, queue, false);
        }
        let (now_ms, node) = (self.node_time(edge).unix_ms, &self.nodes[edge]);
        let event = RoomEvent {
            identity: identity.to_owned(),
            at_ms: now_ms,
            ends,
            spares_later: !ends,
            reason: if ends { "left" } else { "" }.into(),
            ended_ms: self.known_end(edge, room),
            ..RoomEvent::default()
        };
        let outbox = self
            .records
            .outboxes
            .values_mut()
            .find(|it| is_current(it))
            .expect("it was added");
        if !outbox.queue.has_report() {
            outbox.next_request = self.now;
        }
        outbox.queue.push(now_ms, event, node.control.welcomed);
    }

    /// When the room was last ended, as far as an edge knows.
    fn known_end(&self, edge: usize, room: &RoomName) -> u64 {
        let state = self.nodes[edge].rooms.get(room);
        state
            .and_then(|it| Some(it.control.as_ref()?.ended_ms))
            .unwrap_or(0)
    }

    /// An edge has started, and finds the files of its earlier process.
    pub(crate) fn restore_events(&mut self, edge: usize) {
        let own = self.records.files.iter().filter(|(_, file)| file.0 == edge);
        for (id, stored) in Vec::from_iter(own.map(|(id, file)| (*id, file.1.clone()))) {
            let room = room_name(&stored.tenant, &stored.room);
            let queue = Queue::restore(self.layout.name(edge).clone(), stored);
            self.add_outbox(id, edge, &room, queue, true);
        }
    }

    fn add_outbox(
        &mut self,
        id: u64,
        edge: usize,
        room: &RoomName,
        queue: Queue,
        is_restored: bool,
    ) {
        let (watch, next_request) = (self.watch_room(edge, room), self.now);
        self.records.outboxes.insert(
            id,
            Outbox {
                edge,
                queue,
                watch,
                is_restored,
                next_request,
            },
        );
    }

    /// Called at each tick.
    pub(crate) fn advance_attendance(&mut self) {
        for (id, mut outbox) in std::mem::take(&mut self.records.outboxes) {
            if self.runs(outbox.edge) {
                self.report_events(&mut outbox);
                self.save_events(id, &mut outbox);
            }
            match outbox.queue.is_finished() {
                true => self.wake_hub(outbox.edge, self.now),
                false => drop(self.records.outboxes.insert(id, outbox)),
            }
        }
        if (self.now.as_micros() / 100_000).is_multiple_of(POLL_TICKS) {
            for room in Vec::from_iter(self.records.journals.keys().cloned()) {
                self.detect_lost_edges(&room);
                self.poll_journal(&room);
            }
        }
    }

    fn report_events(&mut self, outbox: &mut Outbox) {
        if self.now < outbox.next_request {
            return;
        }
        outbox.next_request = self.now + HEARTBEAT;
        let (edge, room) = (outbox.edge, outbox.watch.room());
        let group = self.nodes[edge]
            .rooms
            .get(room)
            .map_or(0, |state| state.group);
        if self
            .quorum_leader(group)
            .is_none_or(|leader| !self.reaches(edge, leader))
        {
            return;
        }
        let (now_ms, edge_ms) = (self.control_time().unix_ms, self.node_time(edge).unix_ms);
        let request = outbox.queue.request(edge_ms, true);
        if outbox.queue.has_report() {
            self.log(format_args!(
                "{} reports {request:?} of {room}",
                self.layout.name(edge)
            ));
        }
        let hosted = self
            .records
            .journals
            .entry(room.clone())
            .or_insert_with(|| HostedJournal {
                journal: Journal::new(now_ms),
                leader: None,
                heard: BTreeMap::new(),
                edges: BTreeMap::new(),
                lost: Vec::new(),
            });
        let answer = match request {
            Request::Events(report) => hosted.journal.apply(now_ms, Change::Report(report)),
            Request::Heartbeat { session } => Some(Answer::RosterHeld {
                session,
                version: hosted.journal.held(session),
            }),
            _ => None,
        };
        let answer = answer.expect("a report or a heartbeat");
        if let Answer::RosterHeld { session, .. } = answer {
            hosted.heard.insert(session, (self.now, true));
            hosted.edges.insert(session, edge);
        }
        outbox.queue.answered(edge_ms, &answer);
        if outbox.queue.has_report() {
            outbox.next_request = self.now;
        }
    }

    fn save_events(
        &mut self,
        id: u64,
        Outbox {
            edge, queue, watch, ..
        }: &mut Outbox,
    ) {
        let now_ms = self.node_time(*edge).unix_ms;
        if queue.is_finished() || (self.nodes[*edge].control.welcomed && !queue.is_at_risk(now_ms))
        {
            queue.lost_file();
            self.records.files.remove(&id);
        } else if let Some(stored) = queue.poll_write(now_ms, watch.room()) {
            self.records.files.insert(id, (*edge, stored));
        }
    }

    fn detect_lost_edges(&mut self, room: &RoomName) {
        let (leader, now_ms) = (
            self.quorum_leader(self.group_of(room)),
            self.control_time().unix_ms,
        );
        let hosted = self.records.journals.get_mut(room).expect("a journal");
        // A new leader counts from its election.
        if std::mem::replace(&mut hosted.leader, leader) != leader || leader.is_none() {
            hosted.heard.clear();
        }
        for (session, held) in Vec::from_iter(hosted.journal.edges()) {
            let (at, was_heard) = *hosted.heard.entry(session).or_insert((self.now, false));
            if at + EDGE_TIMEOUT <= self.now {
                let lost = EdgeSession {
                    id: session.0.to_vec().into(),
                    held,
                    is_undated: !was_heard,
                    ..EdgeSession::default()
                };
                hosted.journal.apply(now_ms, Change::Lost(lost));
                hosted.lost.push((
                    hosted.edges[&session],
                    now_ms - EDGE_TIMEOUT.as_millis() as u64,
                ));
            }
        }
    }

    fn group_of(&self, room: &RoomName) -> u64 {
        self.logs.rooms.get(room).map_or(0, |(group, _)| *group)
    }

    /// The leader merges and ends what is due, stores the classes that have ended, and asks the edges that they wait for.
    fn poll_journal(&mut self, room: &RoomName) {
        let (hosted, now_ms) = (&self.records.journals[room], self.control_time().unix_ms);
        let Some(state) = self.leader_state().filter(|state| {
            hosted
                .leader
                .is_some_and(|relay| self.answers(state, relay))
        }) else {
            return;
        };
        let outlook = Outlook::of(state, Generation(self.group_of(room)));
        let has_unseen_users = !query::with_unseen_users(state, vec![room.clone()]).is_empty();
        let change = next_change(
            &hosted.journal.status(room),
            &self.stored_control(room),
            &outlook,
            has_unseen_users,
            now_ms,
        );
        let presence = query::presence(state);
        let has_reported = |edge: &usize| {
            let mut own = self
                .records
                .outboxes
                .values()
                .filter(|it| it.edge == *edge && it.watch.room() == room);
            presence.get(self.layout.name(*edge).as_str()) == Some(&true)
                && self.answers(state, *edge)
                && own.all(|it| {
                    it.queue.has_reported(
                        self.known_end(*edge, room)
                            .max(query::ended_ms(state, room)),
                    )
                })
        };
        let reported = (self.layout.relays..self.nodes.len()).filter(has_reported);
        let reported = Vec::from_iter(reported.map(|edge| self.layout.name(edge).to_string()));
        if let Some(change) = change {
            self.log(format_args!("the journal of {room}: {change:?}"));
            self.records
                .journals
                .entry(room.clone())
                .and_modify(|it| drop(it.journal.apply(now_ms, change)));
        }
        for register in self.registers(room) {
            let (key, state) = (
                (room.clone(), register.class_ms),
                self.leader_state().expect("it leads"),
            );
            let is_due = !self.records.classes.contains_key(&key) || register.is_amended();
            let Some(ended_ms) = register
                .end
                .as_ref()
                .filter(|_| is_due)
                .map(|end| end.at_ms)
            else {
                continue;
            };
            let witnesses = Witnesses::of(
                state,
                room,
                &register.edges(),
                register.class_ms..ended_ms,
                now_ms,
            );
            let (new, visitors) = register.finish(&witnesses).expect("it has ended");
            if !self.records.classes.contains_key(&key) {
                self.log(format_args!("class {key:?}: {new:?}"));
            }
            let (end, listed) = self
                .records
                .classes
                .entry(key)
                .or_insert((new.clone(), Vec::new()));
            end.amend(&new);
            *listed = visitors;
        }
        if self.records.journals[room]
            .journal
            .status(room)
            .backlog
            .is_none()
        {
            self.confirm_classes(room, &reported);
        }
        self.check_attendance(room);
    }

    fn confirm_classes(&mut self, room: &RoomName, reported: &[String]) {
        let registers = self.registers(room);
        for ((_, class_ms), (end, _)) in self
            .records
            .classes
            .iter_mut()
            .filter(|(key, _)| key.0 == *room)
        {
            let awaited = reported.iter().filter(|edge| end.awaits_attendance(edge));
            let awaited = awaited.cloned().collect();
            end.confirm(&register::confirmations(
                &registers, *class_ms, end, awaited,
            ));
        }
    }

    fn registers(&self, room: &RoomName) -> Vec<Register> {
        let events = self.records.journals[room].journal.events_after(0);
        let mut registers = register::registers_of(events.cloned().collect());
        registers.retain(|it| !it.is_void());
        registers
    }

    /// Whether a node would answer a question of the leader.
    fn answers(&self, state: &State, node: usize) -> bool {
        let conn = query::conn_for_queries(state, self.layout.name(node));
        self.runs(node) && !self.nodes[node].is_cut_off && conn == Ok(self.nodes[node].control.conn)
    }

    pub(crate) fn stored_control(&self, room: &RoomName) -> Control {
        let stored = self.control_plane.engine.read(&Control::key(room), None);
        let entries = stored.expect("the newest revision").entries;
        entries
            .first()
            .and_then(|entry| decode(&entry.value))
            .unwrap_or_default()
    }
}
