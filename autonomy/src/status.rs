//! What a node tells its operator about working without a controller.

use serde::{Deserialize, Serialize};

use super::{context::Context, edge::Edge, registry::Registry};

/// See the [module](super).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutonomyStatus {
    /// The node has a session with a controller.
    pub has_controller: bool,
    /// The time since a controller confirmed its snapshot; `None`: it has never had one.
    pub snapshot_age_s: Option<u64>,
    /// `controller.snapshot_max_age`; 0: classes need a controller to start.
    pub snapshot_max_age_s: u64,
    /// For how much longer classes can start without a controller.
    pub remaining_s: u64,
    /// The store has lost changes, and no operator has accepted that. Until then new classes need a controller.
    pub is_store_unaccepted: bool,
    /// At an edge: the relays whose registries answer.
    pub reached_registries: Vec<String>,
    /// Those that do not.
    pub unreached_registries: Vec<String>,
    /// The rooms that an edge serves, or that are registered with a relay.
    pub rooms: Vec<RoomStatus>,
    /// Published streams that no controller knows yet.
    pub unrecorded_claims: usize,
    /// The same for room actions.
    pub unrecorded_actions: usize,
}

/// One room in an [`AutonomyStatus`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoomStatus {
    /// `TENANT/ROOM`.
    pub room: String,
    /// Its published streams.
    pub streams: Vec<String>,
    /// The edges that serve it.
    pub edges: Vec<String>,
    /// It has a placement group for its messages.
    pub has_log: bool,
}

pub(super) fn status(cx: &Context, edge: &Edge, registry: &Registry) -> AutonomyStatus {
    let served = edge
        .watched
        .states()
        .into_iter()
        .map(|(name, state)| RoomStatus {
            room: name.to_string(),
            streams: state.streams.iter().map(|it| it.stream.clone()).collect(),
            edges: state.edges.clone(),
            has_log: state.group != 0,
        });
    let registered = registry.rooms().iter().map(|(name, all)| RoomStatus {
        room: name.to_string(),
        streams: all
            .values()
            .flat_map(|it| &it.streams)
            .map(|it| it.stream.clone())
            .collect(),
        edges: all.values().map(|it| it.edge.clone()).collect(),
        has_log: cx
            .snapshot
            .settings(name)
            .is_ok_and(|settings| settings.group != 0),
    });
    let mut rooms = Vec::from_iter(served.chain(registered));
    rooms.sort_by(|a, b| a.room.cmp(&b.room));
    let knowledge = cx.knowledge();
    AutonomyStatus {
        has_controller: cx.contact.has_session,
        snapshot_age_s: knowledge.age.map(|age| age.as_secs()),
        snapshot_max_age_s: knowledge.max_age.as_secs(),
        remaining_s: match cx.contact.is_store_doubtful {
            true => 0,
            false => knowledge.remaining().as_secs(),
        },
        is_store_unaccepted: cx.contact.is_store_doubtful,
        reached_registries: edge.reached.iter().map(ToString::to_string).collect(),
        unreached_registries: edge
            .called
            .difference(&edge.reached)
            .map(ToString::to_string)
            .collect(),
        rooms,
        unrecorded_claims: edge.count_unrecorded(),
        unrecorded_actions: cx.actions.unrecorded().count(),
    }
}
