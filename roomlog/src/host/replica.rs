//! One group of this relay: handles requests, and the outputs of the [`RaftMember`].

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use longspan_clock::unix_ms;
use longspan_proto::{
    control::{GroupStatus, LimitUse, journal_change::Change},
    ids::{Generation, RoomName, SessionId},
    time::Time,
    wire::{
        envelope::{Class, Envelope},
        room::Answer,
        transfer::LogId,
    },
};
use longspan_relay::node::{Handle, count_lost_packet};
use metrics::counter;
use tokio::sync::{oneshot, watch};

use super::{
    super::{
        Refusal, Snapshot,
        group::{DiskWrite, Input, LeaderInfo, MemberId, Output, Packet, RaftMember, RequestError},
        journal::session_id,
        policy::Policies,
        room::check_format,
        room_transfer::TransferManager,
        rules,
        shares::Shares,
        state_machine::{Command, RoomLocation, StateMachine},
        tracks::RoomTracks,
    },
    Incarnation,
    edge_heartbeats::EdgeHeartbeats,
    group_record::GroupRecord,
    handle::{CommandResult, HostHandle, HostRequest, LeaderStatus, RoomStatus},
    transfer_calls::TransferCalls,
};

/// The token of proposals whose result is not needed.
const NO_REPLY: u64 = 0;

enum PendingReply {
    Command(oneshot::Sender<CommandResult>),
    Read(RoomName, oneshot::Sender<Result<Snapshot, RequestError>>),
}

/// This relay's membership in a group.
pub(super) struct Replica {
    pub incarnation: Incarnation,
    node: Handle,
    record: GroupRecord,
    id: MemberId,
    previous_id: Option<MemberId>,
    /// `None` if the member has halted.
    pub(super) member: Option<RaftMember>,
    /// Why it has halted.
    pub(super) halt_reason: String,
    pub(super) transfers: TransferManager,
    pub(super) transfer_calls: TransferCalls,
    /// What the transfer manager saw last: the number of changes, and whether this member leads.
    pub(super) last_transfer_changes: Option<(u64, bool)>,
    pub(super) policies: Policies,
    last_token: u64,
    pending: HashMap<u64, PendingReply>,
    pub(super) leader_status: watch::Sender<LeaderStatus>,
    pub(super) status_changed: bool,
    /// The tracks of the rooms that this relay serves as the leader.
    pub(super) tracks: RoomTracks,
    /// The rooms that calls have used since this relay leads.
    pub(super) rooms: HashMap<RoomName, watch::Sender<RoomStatus>>,
    /// Numbers of acknowledged ephemeral messages, which are not in the log: a range for each session. The log has to skip
    /// them before the session's next message, or it would wait for them. At the latest this happens in
    /// [`Replica::remove_idle_rooms`].
    skipped: BTreeMap<(RoomName, SessionId), (u64, u64)>,
    /// Session and number of the message that was published last.
    last_published: Option<(SessionId, u64)>,
    heartbeats: EdgeHeartbeats,
    shares: Shares,
}

impl Replica {
    /// A replica whose member has not started.
    pub fn new(
        record: GroupRecord,
        id: MemberId,
        previous_id: Option<MemberId>,
        incarnation: Incarnation,
        (node, host): (Handle, Arc<HostHandle>),
    ) -> Replica {
        let log = LogId {
            group: record.id,
            era: record.era,
        };
        Replica {
            transfers: TransferManager::new(log),
            transfer_calls: TransferCalls::new(node.clone(), host, record.id, incarnation),
            last_transfer_changes: None,
            policies: Policies::default(),
            incarnation,
            record,
            id,
            previous_id,
            member: None,
            halt_reason: String::new(),
            last_token: NO_REPLY,
            pending: HashMap::new(),
            leader_status: watch::Sender::new(LeaderStatus {
                is_leader: false,
                generation: Generation::default(),
                leader: None,
            }),
            status_changed: true,
            tracks: RoomTracks::new(node.clone()),
            node,
            rooms: HashMap::new(),
            skipped: BTreeMap::new(),
            last_published: None,
            heartbeats: EdgeHeartbeats::default(),
            shares: Shares::default(),
        }
    }

    pub fn start(&mut self, member: RaftMember) {
        let leader_info = member.leader_info();
        self.member = Some(member);
        self.set_leader(leader_info);
    }

    pub fn record(&self) -> &GroupRecord {
        &self.record
    }

    pub fn id(&self) -> MemberId {
        self.id
    }

    pub fn previous_id(&self) -> Option<MemberId> {
        self.previous_id
    }

    /// Takes over a newer record.
    pub fn set_record(&mut self, record: GroupRecord) {
        self.record = record;
        if let Some(leader_info) = self.member.as_ref().map(RaftMember::leader_info) {
            self.set_leader(leader_info);
        }
    }

    /// Whether the group's status changed since the last call.
    pub fn take_status_changed(&mut self) -> bool {
        std::mem::take(&mut self.status_changed)
    }

    pub fn poll_timeout(&self) -> Option<Time> {
        let member = self.member.as_ref()?.poll_timeout();
        let transfers = self.transfers.poll_timeout();
        Some(transfers.map_or(member, |transfers| transfers.min(member)))
    }

    pub fn handle_timeout(&mut self, now: Time) {
        if let Some(member) = &mut self.member {
            member.handle_timeout(now);
        }
    }

    pub fn handle(&mut self, now: Time, input: Input) {
        if let Some(member) = &mut self.member {
            member.handle(now, input);
        }
    }

    /// Handles the member's outputs until there are none. Returns what to write to the disk.
    pub fn process_outputs(&mut self, now: Time) -> Vec<DiskWrite> {
        let mut writes = Vec::new();
        loop {
            while let Some(output) = self.member.as_mut().and_then(RaftMember::poll_output) {
                match output {
                    Output::Write(write) => writes.push(write),
                    output => self.handle_output(now, output),
                }
            }
            if !self.refresh_transfers(now) {
                return writes;
            }
        }
    }

    fn handle_output(&mut self, now: Time, output: Output) {
        match output {
            Output::Send(packet) => self.send(&packet),
            Output::Completed { token, result } => self.completed(token, result),
            Output::ReadReady { token } => self.read(token),
            Output::Published(message) => self.published(now, &message),
            Output::RoomRemoved(room) => {
                self.tracks.remove(&room);
                self.rooms.remove(&room);
            }
            // Only followers install snapshots, and they have no tracks.
            Output::SnapshotInstalled => {}
            Output::LeaderChanged(leader_info) => self.set_leader(leader_info),
            Output::Halted { why } => {
                tracing::error!(
                    group = self.record.id,
                    member = self.id.0,
                    why,
                    "placement group member halted"
                );
                self.halt(why);
            }
            // Handled by the caller.
            Output::Write(_) => {}
        }
    }

    fn send(&self, packet: &Packet) {
        match self.record.node(packet.to) {
            Some(node) => self.node.send_packet(node, packet.encode()),
            None => count_lost_packet("unreachable"),
        }
    }

    /// Publishes who leads. A new generation ends everything that belongs to the one before.
    fn set_leader(&mut self, info: LeaderInfo) {
        let is_leader = info.leader == Some(self.id);
        let other = info.leader.filter(|_| !is_leader);
        let status = LeaderStatus {
            is_leader,
            generation: info.generation,
            leader: other.and_then(|leader| self.record.node(leader).cloned()),
        };
        let before = self.leader_status.borrow().clone();
        if before == status {
            return;
        }
        if (before.is_leader, before.generation) != (is_leader, info.generation) {
            self.tracks.clear();
            self.rooms.clear();
            self.skipped.clear();
            self.heartbeats = EdgeHeartbeats::default();
        }
        if before.is_leader != is_leader {
            tracing::info!(
                group = self.record.id,
                generation = %info.generation,
                leads = is_leader,
                "placement group leader changed"
            );
        }
        self.leader_status.send_replace(status);
        self.status_changed = true;
    }

    /// Stops the member, if it runs.
    pub fn halt(&mut self, why: String) {
        if self.member.take().is_none() {
            return;
        }
        counter!("longspan_log_halted_total").increment(1);
        self.set_halted(why);
        self.transfer_calls.clear();
        let generation = self.leader_status.borrow().generation;
        self.set_leader(LeaderInfo {
            leader: None,
            generation,
        });
        self.pending.clear();
    }

    /// Sets the reason that is reported for a member that does not run.
    pub fn set_halted(&mut self, why: String) {
        self.halt_reason = why;
    }

    fn leads_under(&self, generation: Generation) -> bool {
        let status = self.leader_status.borrow();
        status.is_leader && status.generation == generation
    }

    pub fn handle_request(&mut self, now: Time, request: HostRequest) {
        const NOT_LEADER: RequestError = RequestError::NotLeader { leader: None };
        // Where a reply cannot be sent, the caller is gone.
        match request {
            HostRequest::OpenRoom { room, reply, .. } => {
                let _ = reply.send(self.open_room(now, room));
            }
            HostRequest::OpenGroup { reply, .. } => {
                let _ = reply.send(self.open_group());
            }
            HostRequest::Inspect { read, .. } => {
                if let Some(member) = self.member.as_ref().filter(|m| m.is_ready_leader()) {
                    read(member.state_machine());
                }
            }
            HostRequest::GetTransferStatus {
                room,
                transfer_id,
                reply,
                ..
            } => {
                if let Some(state_machine) = self.state_machine() {
                    let _ = reply.send(state_machine.transfer_status(&room, transfer_id));
                }
            }
            HostRequest::TransferEvent {
                incarnation, input, ..
            } => {
                if incarnation == self.incarnation {
                    self.handle_transfer_input(now, input);
                }
            }
            HostRequest::Propose {
                generation,
                command,
                reply,
                ..
            } => match self.leads_under(generation) {
                true => self.propose(now, command, reply),
                false => drop(reply.send(Err(NOT_LEADER))),
            },
            HostRequest::Heartbeat {
                generation,
                room,
                session,
                reply,
                ..
            } => {
                let answer = match self.leads_under(generation) {
                    true => Ok(Some(self.heartbeat(now, room, session))),
                    false => Err(NOT_LEADER),
                };
                let _ = reply.send(answer);
            }
            HostRequest::ReadRoom {
                generation,
                room,
                reply,
                ..
            } => {
                if !self.leads_under(generation) {
                    let _ = reply.send(Err(NOT_LEADER));
                    return;
                }
                let token = self.next_token();
                self.pending.insert(token, PendingReply::Read(room, reply));
                self.handle(now, Input::Read { token });
            }
        }
    }

    pub(super) fn state_machine(&self) -> Option<&StateMachine> {
        self.member.as_ref().map(RaftMember::state_machine)
    }

    fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    fn propose(&mut self, now: Time, command: Command, reply: oneshot::Sender<CommandResult>) {
        let session = match &command {
            Command::Publish(message) if message.class == Class::Ephemeral => {
                let answer = match self.room_status(&message.room) {
                    RoomStatus::Open => Ok(Some(self.publish_ephemeral(now, message.clone()))),
                    RoomStatus::Transferring => Err(RequestError::RoomClosed),
                };
                let _ = reply.send(answer);
                return;
            }
            Command::Publish(message) => Some((message.room.clone(), message.session)),
            Command::QueryHeld { room, session } | Command::Skip { room, session, .. } => {
                Some((room.clone(), *session))
            }
            Command::SetRoster { room, roster } => {
                self.heartbeats.received(now, room.clone(), roster.session);
                None
            }
            Command::Journal { room, change } => {
                if let Some(Change::Report(report)) = &change.change {
                    let session = session_id(&report.session);
                    self.heartbeats.received(now, room.clone(), session);
                }
                None
            }
            _ => None,
        };
        if let Some(session) = session
            && let Some(range) = self.skipped.remove(&session)
        {
            self.propose_skip(now, session, range);
        }
        let token = self.next_token();
        self.pending.insert(token, PendingReply::Command(reply));
        self.propose_with_token(now, token, command);
    }

    /// Proposes a command whose result is not needed.
    pub(super) fn propose_internal(&mut self, now: Time, command: Command) {
        self.propose_with_token(now, NO_REPLY, command);
    }

    fn propose_with_token(&mut self, now: Time, token: u64, command: Command) {
        let state_machine = self.member.as_ref().map(RaftMember::state_machine);
        if let Some(Err(refusal)) = state_machine.map(|state| self.shares.admit(state, &command)) {
            return self.completed(token, Ok(Some(refusal)));
        }
        let backbone = || self.node.backbone_version();
        let command = match state_machine {
            Some(state) => rules::choose(state, &self.shares, backbone, command),
            None => command,
        };
        let input = Input::Propose {
            token,
            command,
            wall_ms: unix_ms(),
        };
        self.handle(now, input);
    }

    fn propose_skip(
        &mut self,
        now: Time,
        (room, session): (RoomName, SessionId),
        (first, last): (u64, u64),
    ) {
        let skip = Command::Skip {
            room,
            session,
            first,
            last,
        };
        self.propose_internal(now, skip);
    }

    /// Tells the log the numbers of a room's ephemeral messages, before the room is closed.
    pub(super) fn propose_skips_of(&mut self, now: Time, room: &RoomName) {
        let sessions = self.skipped.keys().filter(|(name, _)| name == room);
        let sessions: Vec<(RoomName, SessionId)> = sessions.cloned().collect();
        for session in sessions {
            if let Some(range) = self.skipped.remove(&session) {
                self.propose_skip(now, session, range);
            }
        }
    }

    fn heartbeat(&mut self, now: Time, room: RoomName, session: SessionId) -> Answer {
        let known = self.state_machine().and_then(|state| state.room(&room));
        let version = known.map_or(0, |known| known.roster_version(session));
        // The session is that of a roster or of events.
        let journal = self.state_machine().and_then(|state| state.journal(&room));
        let version = version.max(journal.map_or(0, |journal| journal.held(session)));
        self.heartbeats.received(now, room, session);
        Answer::RosterHeld { session, version }
    }

    /// Removes the members of lost edges, and updates the summaries of rooms with many members. Returns whether anything
    /// was proposed.
    pub fn expire_edges(&mut self, now: Time) -> bool {
        let Some(member) = self.member.as_ref().filter(|m| m.is_ready_leader()) else {
            return false;
        };
        let due = self.heartbeats.due(now, member.state_machine());
        let any = !due.is_empty();
        for command in due {
            self.propose_internal(now, command);
        }
        any
    }

    /// Counts what the tenants hold, also at a follower, which may lead next. Returns whether anything was proposed.
    pub fn enforce_shares(&mut self, now: Time) -> bool {
        let Some(member) = &self.member else {
            return false;
        };
        let tenancy = self.node.pools().tenancy();
        self.shares = Shares::count(member.state_machine(), tenancy);
        let due = match member.is_ready_leader() {
            true => self.shares.shed(member.state_machine()),
            false => Vec::new(),
        };
        let any = !due.is_empty();
        for command in due {
            self.propose_internal(now, command);
        }
        any
    }

    /// The use of the group's limits, if this relay leads it.
    pub fn limits(&self) -> Option<[LimitUse; 3]> {
        let leader = self.member.as_ref().filter(|member| member.is_leader())?;
        Some(self.shares.report(leader.state_machine()))
    }

    /// Publishes a message that is not in the log, and acknowledges it at once.
    fn publish_ephemeral(&mut self, now: Time, mut message: Envelope) -> Answer {
        let (session, n) = (message.session, message.n);
        let acked = Answer::Acked { session, n, seq: 0 };
        if let Err(refusal) = check_format(&message) {
            return refusal.answer(session, n);
        }
        let state_machine = self.state_machine();
        let known = state_machine.and_then(|state| state.room(&message.room));
        let held = known.map_or(0, |room| room.peek_held(session));
        let log_time = state_machine.map_or(0, StateMachine::time);
        let key = (message.room.clone(), session);
        let skipped = self.skipped.get(&key).copied();
        if n <= held || skipped.is_some_and(|(_, last)| n <= last) {
            return match n {
                0 => Refusal::WentBack { n, held }.answer(session, n),
                // A duplicate.
                _ => acked,
            };
        }
        match skipped {
            Some((first, last)) if last + 1 == n => {
                self.skipped.insert(key, (first, n));
            }
            skipped => {
                if let Some(range) = skipped {
                    self.propose_skip(now, key.clone(), range);
                }
                self.skipped.insert(key, (n, n));
            }
        }
        message.at = log_time.max(unix_ms());
        message.seq = 0;
        message.revision = 0;
        counter!("longspan_log_messages_total", "class" => message.class.name()).increment(1);
        self.tracks.publish(&message.room, now, &message);
        acked
    }

    fn completed(&mut self, token: u64, result: CommandResult) {
        if let Ok(Some(Answer::Acked { session, n, .. })) = result
            && self.last_published != Some((session, n))
        {
            counter!("longspan_log_duplicates_total").increment(1);
        }
        match self.pending.remove(&token) {
            Some(PendingReply::Command(reply)) => drop(reply.send(result)),
            Some(PendingReply::Read(_, reply)) => {
                let error = result.err().unwrap_or(RequestError::OutcomeUnknown);
                let _ = reply.send(Err(error));
            }
            None => {}
        }
    }

    fn read(&mut self, token: u64) {
        let Some(PendingReply::Read(room, reply)) = self.pending.remove(&token) else {
            return;
        };
        let state_machine = self.state_machine();
        let location = state_machine.map(|state_machine| state_machine.location(&room));
        let result = match location {
            Some(RoomLocation::Transferred(_)) => Err(RequestError::RoomClosed),
            _ => {
                let room = state_machine.and_then(|state_machine| state_machine.room(&room));
                Ok(room.map_or_else(Snapshot::default, |room| room.snapshot()))
            }
        };
        let _ = reply.send(result);
    }

    fn published(&mut self, now: Time, message: &Envelope) {
        self.last_published = Some((message.session, message.n));
        if self.leader_status.borrow().is_leader {
            counter!("longspan_log_messages_total", "class" => message.class.name()).increment(1);
            self.tracks.publish(&message.room, now, message);
        }
    }

    /// Whether the group's log has removed this member.
    pub fn is_removed(&self) -> bool {
        self.member.as_ref().is_some_and(|member| {
            let (voters, learners) = member.members();
            !voters.is_empty()
                && !member.is_changing_voters()
                && !voters.contains(&self.id)
                && !learners.contains(&self.id)
        })
    }

    /// Removes rooms that were not used for `idle` and expired journals, and tells the log the numbers of ephemeral messages.
    pub fn remove_idle_rooms(&mut self, now: Time, idle: Duration) {
        let Some(member) = self.member.as_ref().filter(|m| m.is_ready_leader()) else {
            return;
        };
        let idle_ms = u64::try_from(idle.as_millis()).unwrap_or(u64::MAX);
        let limit = unix_ms().saturating_sub(idle_ms);
        let has_calls = |room| {
            let status = self.rooms.get(room);
            status.is_some_and(|status| status.receiver_count() > 0)
        };
        let idle_rooms: Vec<Command> = member
            .state_machine()
            .last_used()
            .filter(|(room, last_used)| *last_used < limit && !has_calls(room))
            .map(|(room, last_used)| Command::RemoveIdle {
                room: room.clone(),
                unused_since: last_used,
            })
            .collect();
        let journals = member.state_machine().journals();
        let expired = journals.filter(|(_, journal)| journal.is_due(unix_ms()));
        let expire = |room| Command::journal(room, Change::Expire(Default::default()));
        let expired: Vec<Command> = expired.map(|(room, _)| expire(room.clone())).collect();
        // A room that has had calls but no message has no log, whose removal would end its tracks.
        let (state, tracks) = (member.state_machine(), &mut self.tracks);
        self.rooms.retain(|room, status| {
            let is_stored = state.room(room).is_some() || state.journal(room).is_some();
            let is_kept = is_stored || status.receiver_count() > 0;
            if !is_kept {
                tracks.remove(room);
            }
            is_kept
        });
        for command in idle_rooms.into_iter().chain(expired) {
            self.propose_internal(now, command);
        }
        for (session, range) in std::mem::take(&mut self.skipped) {
            self.propose_skip(now, session, range);
        }
    }

    /// The rooms whose messages or events this member has.
    pub fn stored_rooms(&self) -> impl Iterator<Item = &RoomName> {
        self.member
            .iter()
            .map(RaftMember::state_machine)
            .flat_map(|state| {
                let journals = state.journals().map(|(room, _)| room);
                state.rooms().map(|(room, _)| room).chain(journals)
            })
    }

    /// The group's status for the controllers.
    pub fn status(&self) -> GroupStatus {
        let mut status = GroupStatus {
            id: self.record.id,
            number: self.id.0,
            halted: self.halt_reason.clone(),
            most: self.max_retention(),
            ..GroupStatus::default()
        };
        if let Some(member) = &self.member {
            let leader_info = member.leader_info();
            // Voters that are being removed count until the change is complete.
            let (voters, (_, learners)) = (member.joint_voters(), member.members());
            status.leader = leader_info.leader.map_or(0, |leader| leader.0);
            status.generation = leader_info.generation.0;
            status.voters = voters.into_iter().map(|member| member.0).collect();
            status.learners = learners.into_iter().map(|member| member.0).collect();
            status.applied = member.applied_index();
            status.rooms = u32::try_from(member.state_machine().len()).unwrap_or(u32::MAX);
        }
        status
    }
}
