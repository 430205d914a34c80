//! The replicated room log: orders the messages of rooms, and stores them on three relays. [`host`] makes a relay take
//! part in it.
//!
//! Pure cores:
//!
//! * [`Room`]: one room: order, sessions, keyed state, retained messages, presence.
//! * [`journal`]: one room's events and attendance.
//! * [`state_machine`]: all rooms of a placement group, changed by the entries of its log.
//! * [`group`]: one member of a placement group, which replicates the log by Raft.
//! * [`room_transfer`]: transfers rooms to other groups.
//! * [`policy`]: applies operators' retention policies.
//! * `shares`: keeps one tenant from taking a group's rooms and memory.
//! * [`disk_retry`]: when to reopen the disk after an error.
//!
//! Drivers:
//!
//! * `host`: runs the relay's members; [`disk`]: stores their logs.
//! * `service`: accepts calls; `calls`: serves those of edges; `incoming_transfers`: those of other groups.
//! * `queries`: answers the controller.
//! * `tracks`: publishes new messages.

mod calls;
pub mod disk;
pub mod disk_retry;
pub mod group;
mod host;
mod incoming_transfers;
pub mod journal;
mod limits;
pub mod policy;
mod queries;
mod refusal;
mod room;
pub mod room_transfer;
mod rules;
mod service;
mod shares;
pub mod state_machine;
mod tracks;

use std::{path::PathBuf, sync::Arc};

use longspan_proto::{ids::Position, wire::Role};
use longspan_relay::node::Node;
use metrics::{Unit, describe_counter, describe_gauge};

use self::{
    disk::{Disk, DiskError},
    host::handle::HostHandle,
};
pub use self::{
    limits::{Limits, Rules},
    refusal::Refusal,
    room::{
        Accepted, Retention, Room, Snapshot, begins_class, is_cleared_stroke, is_placeholder,
        member_of, sheet_of, sheet_to_clear,
    },
};

/// The file in a relay's data directory that stores the room log. A relay without it joins its groups as a new member.
pub const FILE_NAME: &str = "roomlog.redb";

/// The number of messages in each group of the track `log`, fixed by WIRE.md ("Room calls").
pub const MESSAGES_PER_GROUP: u64 = 256;

/// The file of the room log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {}: {source}", path.display())]
pub struct OpenError {
    path: PathBuf,
    source: DiskError,
}

/// Makes a relay host the room log, which runs with the node. Without a data directory the relay belongs to no placement
/// group, and refuses calls to them. Has no effect on an edge.
pub fn host(node: &mut Node) -> Result<(), OpenError> {
    let config = node.config();
    if config.role != Role::Relay {
        return Ok(());
    }
    describe_metrics();
    let host = match &config.data_dir {
        None => None,
        Some(dir) => {
            let path = dir.join(FILE_NAME);
            // The controllers take 0 for a relay without a file.
            match Disk::open(&path, rand::random_range(1..=u64::MAX)) {
                Ok(disk) => Some(Arc::new(HostHandle::new(disk))),
                Err(source) => return Err(OpenError { path, source }),
            }
        }
    };
    node.add_service(service::run(node.handle(), host.clone()));
    if let Some(host) = host {
        node.host(host.clone());
        node.add_service(queries::run(node.handle(), host.clone()));
        node.add_service(host::run(node.handle(), host));
    }
    Ok(())
}

/// The position of message `seq` (from 1) in the track `log`.
pub fn position(seq: u64) -> Position {
    let index = seq.saturating_sub(1);
    Position {
        group: index / MESSAGES_PER_GROUP,
        frame: index % MESSAGES_PER_GROUP,
    }
}

fn describe_metrics() {
    describe_counter!(
        "longspan_log_halted_total",
        Unit::Count,
        "Placement group members on this node that halted after an error."
    );
    describe_gauge!(
        "longspan_log_disk_up",
        Unit::Count,
        "1 if this relay's room log file is writable, otherwise 0."
    );
    describe_counter!(
        "longspan_log_messages_total",
        Unit::Count,
        "Messages sequenced by this node as the leader of a room's group, by class."
    );
    describe_counter!(
        "longspan_log_duplicates_total",
        Unit::Count,
        "Resent messages that were acknowledged with their original sequence number."
    );
}
