//! Moves of a room's log to another placement group (docs/decisions/placement-groups.md).
//!
//! The room's resource names the target group. The group that has the log is sent the move, carries it
//! out and decides whether it succeeds; the reports of its members end the move here. So a move goes on
//! while no controller leads, and edges learn from the group itself where a room went.

mod target;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use longspan_proto::{
    control::{self, ToNode, to_node},
    ids::{Generation, NodeId, RoomName},
    time::Time,
};

use self::target::NoTarget;
use super::{
    Event, MoveProgress, MoveReport, MoveRequest, MoveStage, MoveStarted, MoveTarget, Now, Output,
    RequestError, RequestId, State,
    calls::Initiator,
    commit::{Change, refusal},
    key::{GroupId, Key},
    resource::{self, LastMove, PendingMove, TransferId},
};
use longspan_store::Error;

/// How long a request waits for a target group that is being created or elects a leader.
const TARGET_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a waiting request is checked again, or the end of a move is committed again.
const RETRY: Duration = Duration::from_millis(500);
/// Requests that wait for a target. Another is refused.
const MAX_WAITING: usize = 64;
/// Rooms that move at once. Another is refused. A group carries out 64 at once.
// limit: room moves at once | backbone: none | A further move is refused, or waits
const MAX_MOVES: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Moves {
    under_way: BTreeSet<RoomName>,
    /// Requests that wait for a target, each with its deadline.
    waiting: VecDeque<(RequestId, MoveRequest, Time)>,
    /// Moves that have ended and whose resources do not say so yet.
    ended: BTreeMap<RoomName, EndedMove>,
    due: Option<Time>,
}

#[derive(Debug, Clone)]
struct EndedMove {
    transfer_id: TransferId,
    /// The group that has the log now.
    group: GroupId,
    /// The move that brought it there.
    moved: Option<TransferId>,
    failed: Option<String>,
}

impl Moves {
    /// When [`State::reconcile_moves`] has something to do.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    fn schedule(&mut self, at: Time) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

impl State {
    /// Carries out an operator's request, or lets it wait for a target until `deadline`.
    pub(super) fn request_move(
        &mut self,
        now: Now,
        id: RequestId,
        request: MoveRequest,
        deadline: Option<Time>,
    ) {
        let deadline = deadline.unwrap_or(now.time + TARGET_TIMEOUT);
        let why = match self.move_target(now, &request) {
            Ok((from, to)) => return self.start_move(now, Some(id), request, from, to),
            Err(NoTarget::NotYet(_))
                if now.time < deadline && self.moves.waiting.len() < MAX_WAITING =>
            {
                self.moves.waiting.push_back((id, request, deadline));
                self.moves.schedule(now.time + RETRY);
                return;
            }
            Err(NoTarget::NotYet(why)) => RequestError::Refused(why),
            Err(NoTarget::Never(why)) => why,
        };
        self.outputs.push_back(Output::AnswerMove(id, Err(why)));
    }

    /// Starts to move a room's log to a group within its residency, if that is possible now.
    pub(super) fn move_within_residency(&mut self, now: Now, room: RoomName) {
        let Some(to) = self.group_for(now, &room) else {
            return;
        };
        let request = MoveRequest {
            room,
            to: MoveTarget::Group(to),
            reason: "residency".into(),
            owner: "controller".into(),
        };
        if let Ok((from, to)) = self.move_target(now, &request) {
            // It counts towards the limit before it is committed.
            self.moves.under_way.insert(request.room.clone());
            self.start_move(now, None, request, from, to);
        }
    }

    /// `id`: the operator's request; none: a residency requires the move.
    fn start_move(
        &mut self,
        now: Now,
        id: Option<RequestId>,
        request: MoveRequest,
        from: GroupId,
        to: GroupId,
    ) {
        let MoveRequest {
            room: name,
            reason,
            owner,
            ..
        } = request;
        let Some(room) = self.rooms.get(&name) else {
            return;
        };
        let last = room.last_move.as_ref().map(|last| last.transfer_id);
        let next = last.max(room.moved).map_or(0, |last| last.0 + 1);
        let transfer_id = Generation(self.wire_revision().max(next));
        let resource = resource::Room {
            moving: Some(PendingMove {
                transfer_id,
                to,
                reason: reason.clone(),
                owner: owner.clone(),
                since_ms: now.unix_ms,
            }),
            ..room.resource()
        };
        let started = MoveStarted {
            room: name.room.to_string(),
            tenant: name.tenant.to_string(),
            from: from.to_string(),
            to: to.to_string(),
            transfer_id: transfer_id.to_string(),
        };
        let actor = id.map_or_else(|| owner.clone(), |_| format!("operator {owner}"));
        let event = Event::RoomMoveAsked {
            room: name.to_string(),
            from: from.to_string(),
            to: to.to_string(),
            transfer_id: transfer_id.to_string(),
            reason,
            owner,
        };
        self.commit_move(
            name,
            &resource,
            event,
            id.map(|id| (id, started)),
            Some(actor),
        );
    }

    fn commit_move(
        &mut self,
        name: RoomName,
        resource: &resource::Room,
        event: Event,
        started: Option<(RequestId, MoveStarted)>,
        audit_actor: Option<String>,
    ) {
        if let Some(room) = self.rooms.get_mut(&name) {
            room.commit_pending = true;
        }
        self.commit(Change {
            resources: vec![(
                Key::Room(name.clone()),
                Some(longspan_store::encode(resource)),
            )],
            initiator: Initiator::Move(name, started),
            condition: None,
            event: Some(event),
            audit_actor,
        });
    }

    /// `started`: the operator who waits for the start of the move; none: nobody does.
    pub(super) fn move_committed(
        &mut self,
        now: Now,
        name: &RoomName,
        started: Option<(RequestId, MoveStarted)>,
        result: Result<(), Error>,
    ) {
        if let Some(room) = self.rooms.get_mut(name) {
            room.commit_pending = false;
            if room.moving.is_none() {
                self.moves.under_way.remove(name);
            }
        }
        if result.is_ok() {
            if started.is_none() {
                self.moves.ended.remove(name);
            }
            self.notify_room(name);
            self.push_moves();
        }
        match started {
            Some((id, started)) => {
                let answer = result.map(|()| started);
                let answer = answer.map_err(|why| refusal(why, name, "was moved"));
                self.outputs.push_back(Output::AnswerMove(id, answer));
            }
            // A failed commit is repeated then.
            None => self.moves.schedule(now.time + RETRY),
        }
    }

    /// A room's resource was written, by this controller or anybody else.
    pub(super) fn room_stored(&mut self, name: RoomName, stored: resource::Room) {
        let room = self.rooms.entry(name.clone()).or_default();
        room.created_ms = stored.created_ms;
        // A store restored from a backup may not know the last move.
        if stored.moved < room.moved {
            return;
        }
        if stored.group.is_some() {
            room.group = stored.group;
        }
        if room.moving.as_deref() != stored.moving.as_ref() {
            room.stage = MoveStage::default();
        }
        room.moved = stored.moved;
        room.moving = stored.moving.map(Box::new);
        room.last_move = stored.last_move.map(Box::new);
        match room.moving.is_some() {
            true => self.moves.under_way.insert(name),
            false => self.moves.under_way.remove(&name),
        };
    }

    /// All resources were read from the store.
    pub(super) fn resume_moves(&mut self, now: Now) {
        self.moves.schedule(now.time + RETRY);
        self.push_moves();
    }

    /// Checks waiting requests again, and commits the ends of moves.
    pub(super) fn reconcile_moves(&mut self, now: Now) {
        if self.moves.due.is_none_or(|due| due > now.time) {
            return;
        }
        self.moves.due = None;
        for (id, request, deadline) in std::mem::take(&mut self.moves.waiting) {
            self.request_move(now, id, request, Some(deadline));
        }
        let ended: Vec<RoomName> = self.moves.ended.keys().cloned().collect();
        for name in ended {
            self.end_move(now, &name);
        }
        self.push_moves();
    }

    /// Sends each relay the moves out of its groups, if they changed since it was last sent them.
    pub(super) fn push_moves(&mut self) {
        if self.grace.until().is_some() {
            return;
        }
        let mut lists: BTreeMap<NodeId, Vec<control::RoomMove>> = BTreeMap::new();
        for name in &self.moves.under_way {
            let Some(room) = self.rooms.get(name) else {
                continue;
            };
            let (Some(from), Some(moving)) = (room.group, &room.moving) else {
                continue;
            };
            let message = control::RoomMove {
                tenant: name.tenant.to_string(),
                room: name.room.to_string(),
                word: moving.transfer_id.0,
                from: from.0,
                to: moving.to.0,
                nodes: self.member_names(moving.to),
            };
            for member in self
                .group_resource(from)
                .iter()
                .flat_map(|group| group.all())
            {
                let list = lists.entry(member.node.clone()).or_default();
                if !list.contains(&message) {
                    list.push(message.clone());
                }
            }
        }
        for node in self.nodes.values_mut().filter(|node| node.is_relay()) {
            let moves = lists.remove(&node.info.id).unwrap_or_default();
            let moves = control::Moves { moves };
            if let Some(conn) = node.conn.filter(|_| node.moves_sent != moves) {
                node.moves_sent = moves.clone();
                let message = Some(to_node::Message::Moves(moves));
                self.outputs
                    .push_back(Output::Push(conn, ToNode { message }));
            }
        }
    }

    /// A relay reports how far moves are.
    pub(super) fn moves_reported(&mut self, now: Now, node: &NodeId, reports: Vec<MoveReport>) {
        for report in reports {
            self.move_reported(now, node, report);
        }
    }

    fn move_reported(&mut self, now: Now, node: &NodeId, report: MoveReport) {
        let Some(room) = self.rooms.get(&report.room) else {
            return;
        };
        let moving = room.moving.as_ref();
        let moving = moving.filter(|moving| moving.transfer_id == report.transfer_id);
        let (Some(to), Some(from)) = (moving.map(|moving| moving.to), room.group) else {
            return;
        };
        let moved = room.moved;
        let group = self.group_resource(from);
        let is_member = group.is_some_and(|group| group.all().any(|m| m.node == *node));
        if !is_member || report.from != from {
            return;
        }
        let leads = self.group_leader(from).is_some_and(|(id, _)| id == node);
        let (group, moved, failed) = match report.progress {
            MoveProgress::InProgress(stage) => {
                // Only the leader knows the newest stage.
                if leads && let Some(room) = self.rooms.get_mut(&report.room) {
                    room.stage = stage;
                }
                return;
            }
            MoveProgress::Moved => (to, Some(report.transfer_id), None),
            MoveProgress::Aborted(why) if !why.is_empty() => (from, moved, Some(why)),
            // The member that knew the reason is gone.
            MoveProgress::Aborted(_) if leads => {
                let why =
                    "the move was cancelled by a member that is no longer available".to_owned();
                (from, moved, Some(why))
            }
            MoveProgress::Aborted(_) => return,
            MoveProgress::MovedEarlier { group, transfer_id } if Some(transfer_id) > moved => {
                let why =
                    format!("the room had already moved to group {group} (move {transfer_id})");
                (group, Some(transfer_id), Some(why))
            }
            MoveProgress::MovedEarlier { .. } => return,
        };
        let ended = EndedMove {
            transfer_id: report.transfer_id,
            group,
            moved,
            failed,
        };
        self.moves.ended.insert(report.room.clone(), ended);
        self.end_move(now, &report.room);
    }

    /// Writes into the room's resource how its move ended.
    fn end_move(&mut self, now: Now, name: &RoomName) {
        let Some(ended) = self.moves.ended.get(name).cloned() else {
            return;
        };
        let pending = self.rooms.get(name).and_then(|room| {
            let moving = room.moving.as_ref()?;
            (moving.transfer_id == ended.transfer_id).then_some((room, moving.to))
        });
        let Some((room, to)) = pending else {
            self.moves.ended.remove(name);
            return;
        };
        if !self.store_up || room.commit_pending {
            self.moves.schedule(now.time + RETRY);
            return;
        }
        let transfer_id = ended.transfer_id;
        let from = room.group.unwrap_or(ended.group);
        let resource = resource::Room {
            group: Some(ended.group),
            moved: ended.moved,
            moving: None,
            last_move: Some(LastMove {
                transfer_id,
                from,
                to,
                ended_ms: now.unix_ms,
                failed: ended.failed.clone(),
            }),
            ..room.resource()
        };
        let room = name.clone();
        let event = match ended.failed {
            None => Event::RoomMoved {
                room: room.to_string(),
                from: from.to_string(),
                to: to.to_string(),
                transfer_id: transfer_id.to_string(),
            },
            Some(reason) => Event::RoomMoveFailed {
                room: room.to_string(),
                from: from.to_string(),
                to: to.to_string(),
                transfer_id: transfer_id.to_string(),
                reason,
            },
        };
        self.commit_move(name.clone(), &resource, event, None, None);
    }
}
