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
    ids::{Generation, NodeId, RoomName, Tenant},
    time::Time,
};

use self::target::NoTarget;
use super::Rooms;
use crate::state::{
    Event, MoveProgress, MoveReport, MoveRequest, MoveStage, MoveStarted, MoveTarget, Output,
    RequestError, RequestId, RoomsMut,
    calls::Initiator,
    context::schedule,
    groups::pool::Pool,
    key::{GroupId, Key},
    resource::{self, LastMove, PendingMove, TransferId},
    store::commit::Change,
};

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
pub(crate) struct Moves {
    under_way: BTreeSet<RoomName>,
    /// Requests that wait for a target, each with its deadline.
    waiting: VecDeque<(RequestId, MoveRequest, Time)>,
    /// Moves that have ended and whose resources do not say so yet.
    ended: BTreeMap<RoomName, EndedMove>,
    /// Pools in which requests have looked for a target, each with the room's tenant.
    targets: Vec<(Pool, Tenant)>,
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

impl Rooms {
    /// A room's resource was written, by this controller or anybody else.
    pub fn stored(&mut self, name: RoomName, stored: resource::Room) {
        let room = self.by_name.entry(name.clone()).or_default();
        room.created_ms = stored.created_ms;
        room.add_countries(&stored.countries);
        room.countries_stored = stored.countries.len();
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

    /// When [`RoomsMut::reconcile_moves`] has something to do.
    pub fn moves_due(&self) -> Option<Time> {
        self.moves.due
    }

    pub fn moves_under_way(&self) -> &BTreeSet<RoomName> {
        &self.moves.under_way
    }

    /// The pools that need their groups for moves, since the last call.
    pub fn take_move_targets(&mut self) -> Vec<(Pool, Tenant)> {
        std::mem::take(&mut self.moves.targets)
    }
}

impl RoomsMut<'_> {
    /// Carries out an operator's request, or lets it wait for a target until `deadline`.
    pub fn request_move(&mut self, id: RequestId, request: MoveRequest, deadline: Option<Time>) {
        let deadline = deadline.unwrap_or(self.cx.now.time + TARGET_TIMEOUT);
        let why = match self.move_target(&request) {
            Ok((from, to)) => return self.start_move(Some(id), request, from, to),
            Err(NoTarget::NotYet(_))
                if self.cx.now.time < deadline && self.rooms.moves.waiting.len() < MAX_WAITING =>
            {
                self.rooms.moves.waiting.push_back((id, request, deadline));
                schedule(&mut self.rooms.moves.due, self.cx.now.time + RETRY);
                return;
            }
            Err(NoTarget::NotYet(why)) => RequestError::Refused(why),
            Err(NoTarget::Never(why)) => why,
        };
        self.cx.output(Output::AnswerMove(id, Err(why)));
    }

    /// Starts to move a room's log to a group within its residency, if that is possible now.
    pub fn move_within_residency(&mut self, room: RoomName, to: GroupId) {
        let request = MoveRequest {
            room,
            to: MoveTarget::Group(to),
            reason: "residency".into(),
            owner: "controller".into(),
        };
        if let Ok((from, to)) = self.move_target(&request) {
            // It counts towards the limit before it is committed.
            self.rooms.moves.under_way.insert(request.room.clone());
            self.start_move(None, request, from, to);
        }
    }

    /// `id`: the operator's request; none: a residency requires the move.
    fn start_move(
        &mut self,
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
        let Some(room) = self.rooms.by_name.get(&name) else {
            return;
        };
        let last = room.last_move.as_ref().map(|last| last.transfer_id);
        let next = last.max(room.moved).map_or(0, |last| last.0 + 1);
        let transfer_id = Generation(self.store.wire_revision().max(next));
        let resource = resource::Room {
            moving: Some(PendingMove {
                transfer_id,
                to,
                reason: reason.clone(),
                owner: owner.clone(),
                since_ms: self.cx.now.unix_ms,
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
        if let Some(room) = self.rooms.by_name.get_mut(&name) {
            room.commit_pending = true;
        }
        let change = Change {
            resources: vec![(
                Key::Room(name.clone()),
                Some(longspan_store::encode(resource)),
            )],
            initiator: Initiator::Move(name, started),
            condition: None,
            event: Some(event),
            audit_actor,
        };
        self.store.commit(self.cx, change);
    }

    /// All resources were read from the store.
    pub fn resume_moves(&mut self) {
        schedule(&mut self.rooms.moves.due, self.cx.now.time + RETRY);
    }

    /// Checks waiting requests again, and commits the ends of moves.
    pub fn reconcile_moves(&mut self) {
        self.rooms.moves.due = None;
        for (id, request, deadline) in std::mem::take(&mut self.rooms.moves.waiting) {
            self.request_move(id, request, Some(deadline));
        }
        let ended: Vec<RoomName> = self.rooms.moves.ended.keys().cloned().collect();
        for name in ended {
            self.end_move(&name);
        }
    }

    /// A relay reports how far a move is.
    pub fn move_reported(&mut self, node: &NodeId, report: MoveReport) {
        let Some(room) = self.rooms.by_name.get(&report.room) else {
            return;
        };
        let moving = room.moving.as_ref();
        let moving = moving.filter(|moving| moving.transfer_id == report.transfer_id);
        let (Some(to), Some(from)) = (moving.map(|moving| moving.to), room.group) else {
            return;
        };
        let moved = room.moved;
        let group = self.groups.resource(from);
        let is_member = group.is_some_and(|group| group.all().any(|m| m.node == *node));
        if !is_member || report.from != from {
            return;
        }
        let leads = self
            .groups
            .leader(self.nodes, from)
            .is_some_and(|(id, _)| id == node);
        let (group, moved, failed) = match report.progress {
            MoveProgress::InProgress(stage) => {
                // Only the leader knows the newest stage.
                if leads && let Some(room) = self.rooms.by_name.get_mut(&report.room) {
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
        self.rooms.moves.ended.insert(report.room.clone(), ended);
        self.end_move(&report.room);
    }

    /// Writes into the room's resource how its move ended.
    fn end_move(&mut self, name: &RoomName) {
        let Some(ended) = self.rooms.moves.ended.get(name).cloned() else {
            return;
        };
        let pending = self.rooms.by_name.get(name).and_then(|room| {
            let moving = room.moving.as_ref()?;
            (moving.transfer_id == ended.transfer_id).then_some((room, moving.to))
        });
        let Some((room, to)) = pending else {
            self.rooms.moves.ended.remove(name);
            return;
        };
        if !self.store.is_up() || room.commit_pending {
            schedule(&mut self.rooms.moves.due, self.cx.now.time + RETRY);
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
                ended_ms: self.cx.now.unix_ms,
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

    /// The store has answered the start or the end of a move. `is_awaited`: by an operator.
    pub fn move_commit_ended(&mut self, name: &RoomName, is_awaited: bool, is_committed: bool) {
        if let Some(room) = self.rooms.by_name.get_mut(name) {
            room.commit_pending = false;
            if room.moving.is_none() {
                self.rooms.moves.under_way.remove(name);
            }
        }
        if !is_awaited {
            if is_committed {
                self.rooms.moves.ended.remove(name);
            }
            // A failed commit is repeated then.
            schedule(&mut self.rooms.moves.due, self.cx.now.time + RETRY);
        }
    }
}
