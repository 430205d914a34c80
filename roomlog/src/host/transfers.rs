//! Transfers rooms to other groups: the driver of a group's [`TransferManager`].
//!
//! [`TransferManager`]: super::super::room_transfer::TransferManager

use std::collections::BTreeMap;

use longspan_proto::{
    control::{self, move_status},
    ids::{NameError, NodeId, Room, RoomName, Tenant},
    time::Time,
    wire::{
        MAX_VARINT,
        transfer::{MAX_NODES, TransferTarget},
    },
};
use metrics::counter;

use super::{
    super::{
        room_transfer::{Input, Output, Stage},
        state_machine::{Command, RoomLocation},
    },
    handle::RoomStatus,
    replica::Replica,
};

impl Replica {
    /// The target to which a room was transferred.
    pub(super) fn transfer_target(&self, room: &RoomName) -> Option<TransferTarget> {
        match self.state_machine()?.location(room) {
            RoomLocation::Transferred(target) => Some(target.clone()),
            _ => None,
        }
    }

    pub(super) fn room_status(&self, room: &RoomName) -> RoomStatus {
        match self.state_machine().map(|state| state.location(room)) {
            Some(RoomLocation::Served | RoomLocation::Unknown) | None => RoomStatus::Open,
            Some(_) => RoomStatus::Transferring,
        }
    }

    /// Runs the transfer manager if transfers or the leader changed, or if its timeout has passed. Returns whether anything
    /// was proposed.
    pub(super) fn refresh_transfers(&mut self, now: Time) -> bool {
        let Some(member) = &self.member else {
            return false;
        };
        let changes = member.state_machine().transfer_changes();
        let seen = (changes, member.is_ready_leader());
        let is_due = self.transfers.poll_timeout().is_some_and(|due| due <= now);
        if self.last_transfer_changes == Some(seen) && !is_due {
            return false;
        }
        let before = self.last_transfer_changes.replace(seen);
        if before.is_some_and(|(before, _)| before != changes) {
            self.status_changed = true;
            self.update_room_status();
        }
        self.handle_transfer_input(now, Input::Refresh)
    }

    /// Notifies the calls that use a room, or wait for it.
    fn update_room_status(&mut self) {
        let mut rooms = std::mem::take(&mut self.rooms);
        rooms.retain(|room, sender| {
            let status = self.room_status(room);
            sender.send_if_modified(|current| std::mem::replace(current, status) != status);
            // The sender of a closed room is only needed while calls wait for it.
            status == RoomStatus::Open || sender.receiver_count() > 0
        });
        self.rooms = rooms;
    }

    /// Gives the transfer manager an input, and handles its outputs. Returns whether anything was proposed.
    pub(super) fn handle_transfer_input(&mut self, now: Time, input: Input) -> bool {
        let Some(member) = &self.member else {
            return false;
        };
        let (state_machine, is_leader) = (member.state_machine(), member.is_ready_leader());
        self.transfers.handle(now, state_machine, is_leader, input);
        let mut proposed = false;
        while let Some(output) = self.transfers.poll_output() {
            let calls = &mut self.transfer_calls;
            match output {
                Output::Connect {
                    call,
                    room,
                    group,
                    node,
                } => calls.connect(call, room, group, node),
                Output::Send { call, request } => calls.send(call, request),
                Output::Disconnect { call } => calls.disconnect(call),
                Output::Propose(command) => {
                    proposed = true;
                    self.log_transfer(&command);
                    if let Command::Close { room, .. } = &command {
                        self.propose_skips_of(now, &room.clone());
                    }
                    self.propose_internal(now, command);
                }
            }
        }
        proposed
    }

    fn log_transfer(&self, command: &Command) {
        let group = self.record().id;
        match command {
            Command::Close { room, to, .. } => {
                tracing::info!(group, %room, to = to.group, word = to.transfer_id, "room closed for a move");
            }
            Command::Reopen { room, transfer_id } => {
                tracing::warn!(group, %room, word = transfer_id, "room move cancelled");
            }
            Command::Release { room, transfer_id } => {
                tracing::info!(group, %room, word = transfer_id, "room handed over");
            }
            _ => {}
        }
    }

    /// The stages of the desired transfers, for the controllers.
    pub(super) fn move_status(&self) -> Vec<control::MoveStatus> {
        let Some(state_machine) = self.state_machine() else {
            return Vec::new();
        };
        let stages = self.transfers.stages(state_machine);
        let status = |(room, transfer_id, stage): (RoomName, u64, Stage)| {
            let mut status = control::MoveStatus {
                tenant: room.tenant.to_string(),
                room: room.room.to_string(),
                word: transfer_id,
                from: self.record().id,
                ..control::MoveStatus::default()
            };
            let stage = match stage {
                Stage::Waiting => move_status::Stage::Waiting,
                Stage::Closed => move_status::Stage::Closed,
                Stage::Transferred => move_status::Stage::Gone,
                Stage::Cancelled(why) => {
                    status.why = why;
                    move_status::Stage::Back
                }
                Stage::TransferredElsewhere(target) => {
                    (status.group, status.moved) = (target.group, target.transfer_id);
                    move_status::Stage::Elsewhere
                }
            };
            status.set_stage(stage);
            status
        };
        stages.into_iter().map(status).collect()
    }
}

/// The desired transfers by source group. Invalid ones are ignored and counted.
pub(super) fn parse(moves: &control::Moves) -> BTreeMap<u64, Vec<(RoomName, TransferTarget)>> {
    let mut by_group: BTreeMap<u64, Vec<(RoomName, TransferTarget)>> = BTreeMap::new();
    for room_move in &moves.moves {
        match parse_one(room_move) {
            Ok(transfer) => by_group.entry(room_move.from).or_default().push(transfer),
            Err(why) => {
                counter!("longspan_rejected_total", "reason" => "room_move").increment(1);
                tracing::warn!(room_move.room, why, "ignoring invalid room move");
            }
        }
    }
    by_group
}

fn parse_one(room_move: &control::RoomMove) -> Result<(RoomName, TransferTarget), String> {
    let invalid = |error: NameError| error.to_string();
    let (word, to) = (room_move.word, room_move.to);
    if word == 0 || to == 0 || word.max(to) > MAX_VARINT {
        return Err(format!(
            "its number {word} or group {to} is 0 or exceeds {MAX_VARINT}"
        ));
    }
    if room_move.nodes.is_empty() || room_move.nodes.len() > MAX_NODES {
        let count = room_move.nodes.len();
        return Err(format!("{count} nodes; expected 1 to {MAX_NODES}"));
    }
    let room = RoomName {
        tenant: Tenant::new(&room_move.tenant).map_err(invalid)?,
        room: Room::new(&room_move.room).map_err(invalid)?,
    };
    let nodes = room_move.nodes.iter().map(|node| NodeId::new(node));
    let target = TransferTarget {
        transfer_id: word,
        group: to,
        nodes: nodes.collect::<Result<_, _>>().map_err(invalid)?,
    };
    Ok((room, target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_moves_are_ignored() {
        let good = control::RoomMove {
            tenant: "default".into(),
            room: "math".into(),
            word: 7,
            from: 1,
            to: 2,
            nodes: vec!["relay-4".into()],
        };
        let refused = |change: &dyn Fn(&mut control::RoomMove)| {
            let mut room_move = good.clone();
            change(&mut room_move);
            let moves = vec![room_move, good.clone()];
            let transfers = parse(&control::Moves { moves });
            assert!(transfers[&1].iter().any(|(room, _)| *room.room == *"math"));
            transfers[&1].len() == 1
        };
        assert!(refused(&|room_move| room_move.word = 0));
        assert!(refused(&|room_move| room_move.word = u64::MAX));
        assert!(refused(&|room_move| room_move.to = 0));
        assert!(refused(&|room_move| room_move.nodes.clear()));
        assert!(refused(
            &|room_move| room_move.nodes = vec!["relay-4".into(); 17]
        ));
        assert!(refused(
            &|room_move| room_move.nodes[0] = "Not A Name".into()
        ));
        assert!(refused(&|room_move| room_move.tenant = String::new()));
        assert!(!refused(&|_| {}));
    }
}
