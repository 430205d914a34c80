//! Runs each node's [`Session`]. It replaces `relay/src/control/driver.rs`.

use std::sync::Arc;

use longspan_autonomy::Input;
use longspan_core::parse;
use longspan_proto::{
    control::{self, to_node},
    ids::{Generation, NodeId, RoomName},
    version,
};
use longspan_relay::{
    control::session::{Output, Session},
    forward::RoomTickets,
    node::RoomWatch,
    probe::monitor::REPORT_INTERVAL,
};
use longspan_topology::encoding::decode_version;

use crate::{
    clients::Viewer,
    control_plane::FromNode,
    node::Known,
    world::{Event, Tables, World},
};

impl World {
    pub(crate) fn send_join(&mut self, node: usize) {
        let (placed, state) = (&self.layout.nodes[node], &self.nodes[node]);
        let (role, attached) = match self.layout.is_edge(node) {
            true => (control::Role::Edge, self.attached(node)),
            false => (control::Role::Relay, Vec::new()),
        };
        let info = control::Node {
            id: placed.name.to_string(),
            role: role.into(),
            boot_id: ((node as u64) << 32) | state.boot,
            region: placed.region.to_string(),
            zone: placed.zone.to_string(),
            country: placed.country.clone(),
            latitude: placed.lat,
            longitude: placed.lon,
            quic_addresses: vec![format!("10.{}.{}.1:7443", node / 256, node % 256)],
            version: version::RELEASE.into(),
            attached: attached.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        let mut join = state
            .session
            .as_ref()
            .expect("it has booted")
            .join(control::Join {
                node: Some(info),
                streams: state.streams.values().cloned().collect(),
                carries: self.stats(node).tracks > 0,
                disk: u64::from(self.setup.has_logs) * (node as u64 + 1),
                groups: self.held_groups(node),
                ..Default::default()
            });
        if let Some(hub) = &state.hub {
            hub.core.complete_join(&mut join);
        }
        let (join, fresh) = (
            parse::join(join).expect("a valid join"),
            self.control_plane.new_lease(&mut self.rng),
        );
        self.send_to_controller(node, FromNode::Join(join.into(), fresh));
    }

    pub(crate) fn node_receives(&mut self, node: usize, message: to_node::Message) {
        let now = self.now;
        match message {
            to_node::Message::Welcome(welcome) => {
                self.log(format_args!("{} is welcomed", self.layout.name(node)));
                let link = &mut self.nodes[node].control;
                (link.lease, link.welcomed) = (welcome.session, true);
                let leader =
                    &self.control_plane.controllers[link.controller.expect("it is connected")];
                let round_trip = leader.one_way[node] * 2;
                self.hub_input(node, Input::Store(welcome.store.unwrap_or_default()));
                self.hub_input(node, Input::Session(true));
                self.hub_input(node, Input::RoundTrip(round_trip));
                self.with_session(node, |session, _| session.handle_welcome(now, &welcome));
                self.neighbours_changed(node);
                self.report_status(node);
                self.report_now(node);
                self.session_timeout(node, self.nodes[node].control.conn);
                self.replay_old_table(node);
                self.repeat_releases(node);
            }
            message => {
                if let to_node::Message::Table(table @ control::Table { base: None, .. }) = &message
                {
                    self.nodes[node].last_whole_table = Some(table.clone());
                }
                self.with_session(node, |session, world| {
                    let handled =
                        session.handle(now, message, |other| world.is_linked(node, other));
                    handled.expect("a valid message");
                });
            }
        }
    }

    /// A deposed leader that does not know of the new one sends its table again. Nobody reads the answer.
    fn replay_old_table(&mut self, node: usize) {
        let held = self.nodes[node].table_version;
        let Some(table) = self.nodes[node]
            .last_whole_table
            .clone()
            .filter(|table| table.version.map(decode_version) < held)
        else {
            return;
        };
        self.with_session(node, |session, world| {
            session
                .handle(world.now, to_node::Message::Table(table), |_| false)
                .expect("a valid message");
            while let Some(output) = session.poll_output() {
                if let Output::Table(table) = output {
                    world
                        .checker
                        .table(world.layout.name(node), held, &table, &world.layout);
                }
            }
        });
    }

    pub(crate) fn session_timeout(&mut self, node: usize, conn: u64) {
        let mut due = None;
        if self.nodes[node].control.conn == conn {
            self.with_session(node, |session, world| {
                session.handle_timeout(world.now, |other| world.is_linked(node, other));
                due = Some(session.poll_timeout());
            });
        }
        if let Some(due) = due {
            self.schedule(due, Event::Session(node as u32, conn));
        }
    }

    /// Calls the session if it is open, and carries out its outputs.
    pub(crate) fn with_session(&mut self, node: usize, call: impl FnOnce(&mut Session, &World)) {
        let state = &mut self.nodes[node];
        let Some(mut session) = state.session.take_if(|_| state.control.welcomed) else {
            return;
        };
        call(&mut session, self);
        let outputs = Vec::from_iter(std::iter::from_fn(|| session.poll_output()));
        self.nodes[node].session = Some(session);
        for output in outputs {
            match output {
                Output::Send(message) => {
                    let message = parse::message(
                        control::FromNode {
                            message: Some(*message),
                        },
                        usize::MAX,
                    );
                    self.send_to_controller(
                        node,
                        FromNode::Message(message.expect("a valid message").into()),
                    );
                }
                Output::Directory(_, directory) => {
                    self.nodes[node].directory = directory;
                    self.neighbours_changed(node);
                }
                Output::Table(table) => {
                    let held = self.nodes[node].table_version.replace(table.version);
                    self.checker
                        .table(self.layout.name(node), held, &table, &self.layout);
                    self.nodes[node].table = table;
                    self.table_received(node);
                    self.neighbours_changed(node);
                }
                Output::Apply(message) => match *message {
                    to_node::Message::Room(room) => self.receive_room(node, room),
                    to_node::Message::Snapshot(change) => {
                        self.hub_input(node, Input::Snapshot(change))
                    }
                    to_node::Message::Store(store) => self.hub_input(node, Input::Store(store)),
                    to_node::Message::Groups(groups) => self.receive_groups(node, groups),
                    to_node::Message::Moves(moves) => self.nodes[node].log.moves = moves.moves,
                    to_node::Message::Policies(policies) => self.receive_policies(node, policies),
                    to_node::Message::Query(query) => self.confirm(node, query),
                    // There are no users' keys, signed tickets or shared limits here.
                    _ => {}
                },
                Output::StatusDue => self.report_status(node),
                Output::Warning(..) | Output::SaveStore(_) | Output::SaveSealed(_) => {}
            }
        }
    }

    pub(crate) fn report(&mut self, node: usize, boot: u64) {
        if self.nodes[node].boot == boot && self.alive(node) {
            self.retransmit(node);
            self.keep_calls(node);
            self.report_now(node);
            self.after(REPORT_INTERVAL, Event::Report(node as u32, boot));
        }
    }

    pub(crate) fn report_now(&mut self, node: usize) {
        self.with_session(node, |session, world| {
            session.report_links(world.now, Arc::new(world.link_reports(node)))
        });
    }

    fn report_status(&mut self, node: usize) {
        if self.setup.has_logs {
            let status = self.log_status(node);
            self.with_session(node, |session, world| {
                session.report_status(world.now, || status)
            });
        }
    }

    /// Changes the number of viewers that a stream's room has at an edge.
    pub(crate) fn change_viewers(&mut self, node: usize, stream: usize, more: i32) {
        if self.setup.tables == Tables::Static {
            return;
        }
        let (room, state) = (&self.streams[stream].room, &mut self.nodes[node]);
        let (viewers, watch) = state
            .watches
            .entry(room.clone())
            .or_insert_with(|| (0, RoomWatch::new(state.rooms.clone(), room.clone())));
        *viewers = viewers.saturating_add_signed(more);
        watch.set_counts(*viewers, 0);
        if *viewers == 0 {
            state.watches.remove(room);
            state.known.remove(room);
        } else if !state.known.contains_key(room) {
            // A claim may have kept its state.
            self.room_changed(node, room.clone());
        }
        self.with_session(node, |session, world| session.report_rooms(world.now));
        self.wake_hub(node, self.now);
    }

    fn receive_room(&mut self, node: usize, received: control::RoomState) {
        let room = parse::room("room", &received.tenant, &received.room).expect("a name");
        self.nodes[node].rooms.update(received);
        self.wake_hub(node, self.now);
        self.room_changed(node, room);
    }

    /// Tells an edge's publishers and viewers.
    pub(crate) fn room_changed(&mut self, node: usize, room: RoomName) {
        self.review_users(node);
        let state = &self.nodes[node];
        let Some(received) = state
            .rooms
            .get(&room)
            .filter(|_| state.watches.contains_key(&room))
        else {
            return;
        };
        for stream in received.streams.iter().filter(|_| self.is_autonomous(node)) {
            self.check_shown(node, &room, Generation(stream.generation));
        }
        let (me, streams) = (self.layout.name(node), &received.streams);
        self.log(format_args!("{me} learns of {}: {streams:?}", room.room));
        let state = &mut self.nodes[node];
        let streams = received.streams.iter().map(|s| {
            let origin = NodeId::new(&s.origin).expect("a name");
            Known {
                stream: s.stream.clone(),
                origin,
                generation: Generation(s.generation),
                ticket: s.ticket.clone(),
            }
        });
        let streams: Vec<_> = streams.collect();
        for Known { generation, .. } in &streams {
            let key = (room.clone(), *generation);
            state.known_since.entry(key).or_insert(self.now);
        }
        state.known.insert(room.clone(), streams);
        self.logs.placed(&room, received.group);
        let tickets = RoomTickets {
            media: received.media_ticket.clone(),
            messages: received.messages_ticket.clone(),
        };
        self.receive_tickets(node, &room, tickets);
        for stream in 0..self.streams.len() {
            let state = &self.streams[stream];
            if state.live && state.edge == node && state.room == room {
                self.keep_claim(stream);
            }
        }
        for viewer in 0..self.viewers.len() {
            let Viewer {
                node: at, stream, ..
            } = self.viewers[viewer];
            if at == node && self.streams[stream].room == room {
                self.resubscribe(viewer);
            }
        }
    }
}
