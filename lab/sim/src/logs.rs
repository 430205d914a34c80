//! Room logs, in place of `roomlog` and `edge/messages`: where the controller places and moves them, and how their
//! tracks travel. Raft is not run. A group is led by its first member that runs, and changes of members and moves
//! succeed at once.

use bytes::Bytes;
use longspan_proto::{
    control,
    ids::{Generation, RoomName, Stream, Track, TrackId},
    wire::{Flags, Frame, Priority, Start, ticket::Terms},
};
use longspan_relay::forward::{Input, LocalEvent, LocalKey, RoomTickets};

use crate::World;

pub(crate) fn room_name(tenant: &str, room: &str) -> RoomName {
    RoomName {
        tenant: tenant.parse().expect("a name"),
        room: room.parse().expect("a name"),
    }
}

impl World {
    pub(crate) fn receive_groups(&mut self, node: usize, received: control::Groups) {
        self.nodes[node].log.groups = received.groups.iter().map(|it| it.id).collect();
        for group in received.groups {
            let known = self.logs.groups.get(&group.id);
            if known.is_none_or(|known| known.revision < group.revision) {
                self.logs.groups.insert(group.id, group);
            }
        }
    }

    pub(crate) fn receive_policies(&mut self, node: usize, received: control::Policies) {
        for policy in received.policies {
            let tickets = RoomTickets {
                media: Bytes::new(),
                messages: policy.ticket,
            };
            self.receive_tickets(node, &room_name(&policy.tenant, &policy.room), tickets);
        }
    }

    /// The members of a group, each with its number.
    fn members(&self, group: u64) -> Vec<(u64, usize)> {
        let members = self
            .logs
            .groups
            .get(&group)
            .into_iter()
            .flat_map(|it| &it.members);
        let node = |name: &str| self.layout.index(&name.parse().expect("a name"));
        members.map(|it| (it.number, node(&it.node))).collect()
    }

    fn leader(&self, group: u64) -> Option<(u64, usize)> {
        self.members(group)
            .into_iter()
            .find(|it| self.runs(it.1) && !self.nodes[it.1].is_hung)
    }

    /// The member of a group that reaches a majority.
    pub(crate) fn quorum_leader(&self, group: u64) -> Option<usize> {
        let members = Vec::from_iter(self.members(group).into_iter().map(|it| it.1));
        let has_majority = |own: &usize| {
            2 * members
                .iter()
                .filter(|other| self.reaches(*own, **other))
                .count()
                > members.len()
        };
        members.iter().copied().find(has_majority)
    }

    /// The relays that store a room's log.
    pub(crate) fn replicas(&self, room: &RoomName) -> Vec<usize> {
        let group = self.logs.rooms.get(room).map_or(0, |it| it.0);
        self.members(group).into_iter().map(|it| it.1).collect()
    }

    /// A room's newest log track, and the relay that publishes it.
    pub(crate) fn log_track(&self, room: &RoomName) -> Option<&(TrackId, usize)> {
        self.logs.tracks.get(room)
    }

    /// Called once a second for each node.
    pub(crate) fn run_logs(&mut self, node: usize, boot: u64) {
        if !self.setup.has_logs || self.nodes[node].boot != boot || !self.runs(node) {
            return;
        }
        if self.layout.is_edge(node) {
            return self.follow_logs(node);
        }
        self.publish_logs(node);
    }

    /// The records on a relay's disk.
    pub(crate) fn held_groups(&self, node: usize) -> Vec<control::PlacementGroup> {
        let own = self.nodes[node]
            .log
            .groups
            .iter()
            .filter(|id| self.members(**id).iter().any(|it| it.1 == node));
        own.map(|id| self.logs.groups[id].clone()).collect()
    }

    /// What a relay reports of its groups and moves.
    pub(crate) fn log_status(&mut self, node: usize) -> control::NodeStatus {
        let moves = self.carry_out_moves(node);
        let status = |id: &u64| {
            let members = self.members(*id);
            Some(control::GroupStatus {
                id: *id,
                number: members.iter().find(|it| it.1 == node)?.0,
                leader: self.leader(*id)?.0,
                generation: Generation::new(1, 1).0,
                voters: members.iter().map(|it| it.0).collect(),
                halted: if self.nodes[node].is_hung {
                    "its disk hangs"
                } else {
                    ""
                }
                .into(),
                ..Default::default()
            })
        };
        let groups = self.nodes[node]
            .log
            .groups
            .iter()
            .filter_map(status)
            .collect();
        control::NodeStatus {
            groups,
            moves,
            ..Default::default()
        }
    }

    fn carry_out_moves(&mut self, node: usize) -> Vec<control::MoveStatus> {
        let moves = self.nodes[node].log.moves.iter();
        let report = |asked: &control::RoomMove| {
            let room = room_name(&asked.tenant, &asked.room);
            let place = self.logs.rooms.entry(room).or_default();
            if place.1 < asked.word {
                *place = (asked.to, asked.word);
            }
            control::MoveStatus {
                tenant: asked.tenant.clone(),
                room: asked.room.clone(),
                word: asked.word,
                from: asked.from,
                stage: control::move_status::Stage::Gone.into(),
                ..Default::default()
            }
        };
        moves.map(report).collect()
    }

    /// Publishes a message in each room that a relay leads, and ends the tracks of the others.
    fn publish_logs(&mut self, node: usize) {
        let leads = |group: u64| self.leader(group).is_some_and(|it| it.1 == node);
        let led = self.logs.rooms.iter().filter(|(_, place)| leads(place.0));
        let led: Vec<RoomName> = led.map(|(room, _)| room.clone()).collect();
        let mut before = std::mem::take(&mut self.nodes[node].log.published);
        for room in led {
            let newest = self.logs.tracks.get(&room).map(|it| &it.0);
            let running = newest.and_then(|track| before.remove_entry(track));
            let (track, group) = running.unwrap_or_else(|| (self.begin_log(node, room), 0));
            self.publish_message(node, &track, group);
            self.nodes[node].log.published.insert(track, group + 1);
        }
        for track in before.into_keys() {
            self.input(node, Input::Unpublish { track });
        }
    }

    fn begin_log(&mut self, node: usize, room: RoomName) -> TrackId {
        self.logs.last_generation += 1;
        let track = TrackId {
            room: room.clone(),
            stream: Stream::room(),
            track: Track::log(),
            generation: Generation::new(1, self.logs.last_generation),
        };
        self.input(
            node,
            Input::Publish {
                track: track.clone(),
            },
        );
        self.apply_tickets(node, &room);
        self.logs.tracks.insert(room, (track.clone(), node));
        track
    }

    fn publish_message(&mut self, node: usize, track: &TrackId, group: u64) {
        let timestamp = self.now.as_micros();
        self.group_published(node, track, group);
        let begin = Input::PublishGroup {
            track: track.clone(),
            group,
            timestamp,
            origin_time: timestamp,
        };
        self.input(node, begin);
        let frame = Frame {
            timestamp,
            flags: Flags {
                key: true,
                ..Flags::default()
            },
            priority: Priority::Realtime,
            payload: Bytes::from_static(b"a message"),
        };
        let track = track.clone();
        self.input(node, Input::PublishFrame { track, frame });
    }

    /// Subscribes to the newest log track of each room that an edge knows, also where it should not.
    fn follow_logs(&mut self, node: usize) {
        let mut before = std::mem::take(&mut self.nodes[node].log.followed);
        let rooms = self.nodes[node]
            .known
            .keys()
            .filter(|_| !self.logs.has_ended);
        let tracks = rooms.filter_map(|room| self.logs.tracks.get(room).cloned());
        for (track, leader) in tracks.collect::<Vec<_>>() {
            let room = track.room.clone();
            if before.get(&room).is_some_and(|it| it.0 == track) {
                self.nodes[node]
                    .log
                    .followed
                    .extend(before.remove_entry(&room));
                continue;
            }
            self.next_local += 1;
            let local = LocalKey(self.next_local);
            let subscribe = Input::Subscribe {
                local,
                track: track.clone(),
                origin: self.layout.name(leader).clone(),
                start: Start::Latest,
                budget_ms: 0,
                ticket: self.messages_ticket(node, &room),
            };
            self.nodes[node].log.followed.insert(room, (track, local));
            self.input(node, subscribe);
        }
        for (_, local) in before.into_values() {
            self.input(node, Input::Unsubscribe { local });
        }
    }

    fn messages_ticket(&self, node: usize, room: &RoomName) -> Bytes {
        let tickets = self.nodes[node].tickets.get(room);
        tickets.map(|it| it.0.messages.clone()).unwrap_or_default()
    }

    /// The nodes that an edge's calls to a room's leader may cross, as in `Handle::call`.
    pub(crate) fn call_nodes(&self, edge: usize, room: &RoomName, leader: usize) -> Vec<usize> {
        let terms = Terms::read(&self.messages_ticket(edge, room)).expect("a ticket");
        let (me, to) = (self.layout.name(edge), self.layout.name(leader));
        let paths = self.nodes[edge].routes.paths_within(&terms, me, to);
        paths
            .iter()
            .flatten()
            .map(|it| self.layout.index(it))
            .collect()
    }

    /// An event of a subscription to a log.
    pub(crate) fn member_receives(&mut self, local: LocalKey, event: &LocalEvent) {
        let found = self.nodes.iter().enumerate().find_map(|(node, state)| {
            let (track, _) = state.log.followed.values().find(|it| it.1 == local)?;
            Some((node, track.clone()))
        });
        let Some((node, track)) = found else {
            return;
        };
        match event {
            LocalEvent::End { .. } => drop(self.nodes[node].log.followed.remove(&track.room)),
            LocalEvent::Frame { .. } if self.policy_in_effect(node, &track).is_some() => {
                self.logs.confined_messages += 1;
            }
            _ => {}
        }
    }

    /// All members leave.
    pub(crate) fn leave_logs(&mut self) {
        self.logs.has_ended = true;
    }
}
