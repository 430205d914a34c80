//! The leader of a room's log: how it is called, and what is subscribed to there.

use std::time::Duration;

use longspan_proto::{
    ids::{Generation, NodeId, RoomName, Stream, Track, TrackId},
    wire::{
        Start,
        call::{Open, Status, Verb},
        room::{Leadership, StatePart},
        ticket::Terms,
        transfer::{TransferSource, TransferTarget},
    },
};
use longspan_relay::node::{Call, CallError, Handle, RoomView, Subscription};
use longspan_roomlog::{Snapshot, position};

use super::view::LogId;

/// Time limit for each part of a room's state. All of it may take longer on a slow path.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for a relay of the placement group to say whether it leads, before the next one is
/// asked: three of the longest round trips on Earth. A longer path, as over a satellite, gets three of
/// its own, up to [`STATE_TIMEOUT`].
const LEAD_TIMEOUT: Duration = Duration::from_secs(1);

/// Messages in a state, keys and history together: more than a leader holds by default.
const MAX_STATE: usize = 32 << 10;

/// An ephemeral message older than this is dropped on the way.
const EPHEMERAL_BUDGET: Duration = Duration::from_secs(2);

/// The relay that orders a room's messages, and the generation under which it does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leader {
    pub node: NodeId,
    pub generation: Generation,
    /// The placement group that it leads.
    pub group: u64,
    /// Set if the room was moved to that group.
    pub source: Option<TransferSource>,
}

/// Why a leader, or a relay that might be one, cannot be used now.
#[derive(Debug, thiserror::Error)]
pub(super) enum LeaderError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("protocol error from the leader: {0}")]
    Protocol(String),
    #[error("another member is the group's leader: {0:?}")]
    NotLeading(Option<NodeId>),
    #[error("the room has moved to group {}", .0.group)]
    Moved(TransferTarget),
    #[error("the track {track} ended: {why}")]
    TrackEnded { track: &'static str, why: String },
}

/// The placement group that keeps the room's log; none if the room has none yet.
fn group_of(view: &mut RoomView) -> Option<u64> {
    let group = view.borrow_and_update().as_deref().map(|state| state.group);
    group.filter(|group| *group != 0)
}

/// Waits until the placement group that keeps the room's log is known. Waits forever if no
/// controller reports it.
pub(super) async fn group(view: &mut RoomView) -> u64 {
    loop {
        if let Some(group) = group_of(view) {
            return group;
        }
        if view.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns once the room is in another group than `known`, or its messages are confined to other
/// countries than now. A call keeps its path, so it must be opened again then.
pub(super) fn group_changed(known: u64, view: &mut RoomView) -> impl Future<Output = ()> {
    let countries = |view: &RoomView| {
        let terms = Terms::read(&view.borrow().as_ref()?.messages_ticket).ok()?;
        terms.binds_all.then_some(terms.residency)
    };
    let before = countries(view);
    async move {
        while group_of(view).is_none_or(|group| group == known) && countries(view) == before {
            if view.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The relays of the room's placement group, the most likely leader first.
pub(super) fn group_members(view: &RoomView) -> Vec<NodeId> {
    let state = view.borrow();
    let names = state.iter().flat_map(|state| &state.members);
    names
        .filter_map(|name| {
            NodeId::new(name)
                .inspect_err(
                    |error| tracing::warn!(%error, "a placement group member has an invalid name"),
                )
                .ok()
        })
        .collect()
}

impl Leader {
    /// Calls a relay of a placement group. Succeeds if it is the leader.
    pub async fn call(
        handle: &Handle,
        room: &RoomName,
        verb: Verb,
        node: NodeId,
        group: u64,
    ) -> Result<(Call, Leader), LeaderError> {
        let mut leader = Leader {
            node,
            generation: Generation::default(),
            group,
            source: None,
        };
        let call = async {
            let mut call = handle.call(&leader.node, leader.open(room, verb)).await?;
            let first = call.recv().await?;
            Ok::<_, CallError>((call, first))
        };
        let round_trip = handle.round_trip(&leader.node).unwrap_or_default();
        let limit = (3 * round_trip).clamp(LEAD_TIMEOUT, STATE_TIMEOUT);
        let called = tokio::time::timeout(limit, call).await;
        let (call, first) = match called.map_err(|_| LeaderError::Timeout(limit))? {
            Ok(called) => called,
            Err(CallError::Refused {
                status: Status::Elsewhere,
                message,
                ..
            }) => return Err(LeaderError::NotLeading(NodeId::new(&message).ok())),
            Err(error) => return Err(error.into()),
        };
        let first = first.ok_or_else(|| LeaderError::Protocol("it sent no generation".into()))?;
        match Leadership::decode(first).map_err(|e| LeaderError::Protocol(e.to_string()))? {
            Some(Leadership::Leading { generation, source }) => {
                (leader.generation, leader.source) = (generation, source);
            }
            Some(Leadership::NotLeading { node }) => return Err(LeaderError::NotLeading(node)),
            Some(Leadership::Transferred(moved)) => return Err(LeaderError::Moved(moved)),
            None => {
                return Err(LeaderError::Protocol(
                    "its first message is not a generation".into(),
                ));
            }
        }
        Ok((call, leader))
    }

    fn open(&self, room: &RoomName, verb: Verb) -> Open {
        Open {
            verb,
            path: Vec::new(),
            crossed: Vec::new(),
            room: room.clone(),
            generation: self.generation,
            ticket: bytes::Bytes::new(),
            group: self.group,
        }
    }

    /// Identifies the log; a `seq` means nothing in another one. A room that moves keeps its log.
    pub fn log_id(&self) -> LogId {
        match self.source {
            Some(TransferSource { log, .. }) => LogId {
                group: log.group,
                era: log.era,
            },
            None => LogId {
                group: self.group,
                era: self.generation.era(),
            },
        }
    }

    /// The room's state and newest messages, and the log they are from.
    pub async fn fetch_state(
        &self,
        handle: &Handle,
        room: &RoomName,
    ) -> Result<(LogId, Snapshot), LeaderError> {
        let node = self.node.clone();
        let (call, leader) = Leader::call(handle, room, Verb::State, node, self.group).await?;
        let log = leader.log_id();
        Ok((log, read_state(call).await?))
    }

    /// Subscribes to the room's ordered messages after `seq`.
    pub fn subscribe_log(&self, handle: &Handle, room: &RoomName, seq: u64) -> Subscription {
        handle.subscribe(
            self.track(room, Track::log()),
            self.node.clone(),
            Start::At(position(seq + 1)),
            Duration::ZERO,
        )
    }

    /// Subscribes to the room's ephemeral messages, from now on.
    pub fn subscribe_ephemeral(&self, handle: &Handle, room: &RoomName) -> Subscription {
        handle.subscribe(
            self.track(room, Track::ephemeral()),
            self.node.clone(),
            Start::Latest,
            EPHEMERAL_BUDGET,
        )
    }

    fn track(&self, room: &RoomName, track: Track) -> TrackId {
        TrackId {
            room: room.clone(),
            stream: Stream::room(),
            track: match self.source {
                Some(source) => track.since_transfer(source.transfer_id),
                None => track,
            },
            generation: self.generation,
        }
    }
}

async fn read_state(mut call: Call) -> Result<Snapshot, LeaderError> {
    let invalid = |e: longspan_proto::wire::Error| LeaderError::Protocol(e.to_string());
    let mut snapshot = Snapshot::default();
    loop {
        let body = tokio::time::timeout(STATE_TIMEOUT, call.recv())
            .await
            .map_err(|_| LeaderError::Timeout(STATE_TIMEOUT))??
            .ok_or_else(|| LeaderError::Protocol("the snapshot is truncated".into()))?;
        match Leadership::decode(body.clone()).map_err(invalid)? {
            Some(Leadership::NotLeading { node }) => return Err(LeaderError::NotLeading(node)),
            Some(Leadership::Transferred(moved)) => return Err(LeaderError::Moved(moved)),
            _ => {}
        }
        match StatePart::decode(body).map_err(invalid)? {
            StatePart::Begin { seq, at } => (snapshot.seq, snapshot.at) = (seq, at),
            StatePart::Keys(keys) => snapshot.keys.extend(keys),
            StatePart::History(history) => snapshot.history.extend(history),
            StatePart::Class(start) => snapshot.class = Some(start),
            StatePart::Chat(chat) => snapshot.chat.extend(chat),
            StatePart::End => break,
        }
        let messages = snapshot.keys.len() + snapshot.history.len() + snapshot.chat.len();
        if messages > MAX_STATE {
            return Err(LeaderError::Protocol(format!(
                "the snapshot has {messages} messages; the limit is {MAX_STATE}"
            )));
        }
    }
    let is_contiguous = snapshot
        .history
        .windows(2)
        .all(|pair| pair[0].seq + 1 == pair[1].seq);
    let reaches_seq = snapshot
        .history
        .last()
        .is_none_or(|m| m.seq == snapshot.seq);
    if !is_contiguous || !reaches_seq {
        return Err(LeaderError::Protocol(
            "the snapshot's history has a gap".into(),
        ));
    }
    Ok(snapshot)
}
