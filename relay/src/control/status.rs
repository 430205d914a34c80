//! What a node reports of itself: its load, and the paths of a room's tracks.

use longspan_proto::{
    control::{NodeStatus, Trace, TracedTrack},
    wire::Role,
};

use crate::shared::Shared;

/// Tracks reported of one room at most; a room has a handful of streams of a few tracks each.
const MAX_TRACED: usize = 1_024;

/// The node's load now.
pub(super) fn status(shared: &Shared) -> NodeStatus {
    let stats = shared.engine.view(|core| core.stats());
    let peers = shared.peers.neighbours();
    let room_log = shared.room_log.get();
    let of = room_log.map_or_else(Default::default, |log| log.status());
    let certificate = &shared.endpoint.certificate;
    let count = |role: Role| peers.iter().filter(|peer| peer.role == role).count() as u32;
    NodeStatus {
        subscriptions: stats.subscriptions as u32,
        tracks: stats.tracks as u32,
        relays: count(Role::Relay),
        edges: count(Role::Edge),
        groups: of.groups,
        moves: of.moves,
        policies: of.policies,
        certificate_ends: certificate.ends().as_secs(),
        certificate_late: certificate.late().as_secs(),
        warnings: shared.warnings(),
        load: shared.load.lock().clone(),
        cpu_percent: *shared.cpu_percent.lock(),
        delivery: shared.delivery.lock().clone(),
        own_keys: shared.own_keys.lock().clone(),
        limits: shared.pools.report(),
    }
}

/// The paths of a room's tracks to this node, as the nodes on them have confirmed them.
pub(super) fn traced(shared: &Shared, asked: &Trace) -> Vec<TracedTrack> {
    let tracks = shared.engine.view(|core| core.tracks());
    let of_room = tracks.into_iter().filter(|view| {
        let room = &view.track.room;
        *room.tenant == *asked.tenant && *room.room == *asked.room
    });
    of_room
        .take(MAX_TRACED)
        .map(|view| TracedTrack {
            stream: view.track.stream.to_string(),
            track: view.track.track.to_string(),
            generation: view.track.generation.0,
            chain: view.chain.iter().map(ToString::to_string).collect(),
            receivers: view.receivers as u32,
        })
        .collect()
}
