//! The interface of a running node for the process around it.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use longspan_proto::{
    control::{GroupStatus, Groups, MoveStatus, Moves, RoomState, StreamKeyReply, UserKeys},
    ids::{Generation, NodeId, RoomName, Stream, TrackId},
    time::Time,
    wire::{Role, Start, call::Open, call::Verb, transfer::TransferTarget},
};
use longspan_topology::link::LinkUse;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{
    Call, CallError, Claim, ClaimError, Clock, Directory, Fixed, IncomingCall, Publisher,
    RoomWatch, Subscription, count_lost_packet, media::Subscribe,
};
use crate::{calls, forward::FailoverCause, shared::Shared, tls};

/// A running node. Cheap to clone, and harmless when the node has ended.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<Shared>,
}

impl Handle {
    pub(crate) fn new(shared: Arc<Shared>) -> Handle {
        Handle { shared }
    }

    /// The node's name.
    pub fn id(&self) -> &NodeId {
        &self.shared.config.node
    }

    /// The address of its QUIC socket, with the actual port if 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.shared.endpoint.address
    }

    /// Whether the node can do its work; else why not, as text for `/readyz`.
    pub fn ready(&self) -> Result<(), String> {
        let shared = &self.shared;
        if shared.stop.is_cancelled() {
            return Err("shutting down".into());
        }
        if *shared.name_in_use.borrow()
            && let Err(why) = shared.control.state()
        {
            return Err(why);
        }
        // Connections that are open go on with a certificate that has ended.
        if shared.peers.all().is_empty()
            && let Some(why) = self.certificate_fault()
        {
            return Err(why);
        }
        // Edges are not called.
        if shared.config.role == Role::Relay {
            let own_address = shared.control.own_address.check();
            own_address.map_err(|why| why.to_string())?;
        }
        let knows_nobody = shared.directory.borrow().nodes.is_empty();
        if knows_nobody && let Err(why) = shared.control.state() {
            return Err(format!(
                "no controller is reachable and no saved state exists: {why}"
            ));
        }
        if let Some(why) = shared.room_log.get().and_then(|log| log.failure()) {
            return Err(why);
        }
        if shared.config.role == Role::Edge && shared.attached().is_empty() {
            let why = shared.control.state().err();
            let why = why.map_or_else(String::new, |why| format!("; {why}"));
            return Err(format!("not attached to any relay{why}"));
        }
        Ok(())
    }

    /// What will keep the node from its work if nobody acts, though it may do it still.
    pub fn warning(&self) -> Option<String> {
        self.certificate_fault().or_else(|| {
            let certificate = &self.shared.endpoint.certificate;
            let hours = certificate.remaining().as_secs() / 3_600;
            let is_late = certificate.late() <= unix_time();
            is_late
                .then(|| format!("the certificate expires in {hours} h and has not been renewed"))
        })
    }

    /// Why nobody accepts the certificate any more.
    fn certificate_fault(&self) -> Option<String> {
        let in_time = self.shared.endpoint.certificate.check_time(unix_time());
        let why = in_time.err()?;
        Some(self.shared.config.tls.unusable(&why).to_string())
    }

    /// Reads the files of this node's certificate again. Connections that are open go on; an error keeps the old one.
    pub fn reload_certificate(&self) -> Result<(), tls::Error> {
        let config = &self.shared.config;
        tls::reload(&config.tls, &config.node, &self.shared.endpoint.certificate)
            .map_err(|error| config.tls.locate(error))
    }

    /// Makes this node the origin of a track until the publisher is dropped.
    pub fn publish(&self, track: TrackId) -> Publisher {
        Publisher::new(self.shared.engine.clone(), track)
    }

    /// Subscribes to a track that is published at `origin`, until the subscription is dropped. Nodes may drop frames
    /// older than `budget`; zero: any age is good.
    pub fn subscribe(
        &self,
        track: TrackId,
        origin: NodeId,
        start: Start,
        budget: Duration,
    ) -> Subscription {
        self.subscribe_with(track, origin, start, budget, Bytes::new())
    }

    /// The same with the controller's ticket for the stream, which says over which paths the track may go.
    pub fn subscribe_with(
        &self,
        track: TrackId,
        origin: NodeId,
        start: Start,
        budget: Duration,
        ticket: Bytes,
    ) -> Subscription {
        let ticket = self.shared.rooms.ticket(&track.room, ticket);
        let input = Subscribe {
            origin,
            start,
            budget_ms: budget.as_millis().try_into().unwrap_or(u32::MAX),
            ticket,
        };
        Subscription::new(self.shared.engine.clone(), track, input)
    }

    /// Calls a node over the best path that works, and waits until it accepts. `open.path`, `open.crossed` and the room's ticket
    /// are set here.
    pub async fn call(&self, to: &NodeId, mut open: Open) -> Result<Call, CallError> {
        let me = self.id();
        if to == me {
            return self.shared.served.call_self(me, open).await;
        }
        open.ticket = self.shared.rooms.ticket(&open.room, open.ticket);
        let paths = self.shared.derived_routes.borrow().paths_to(me, to);
        calls::dial::open(&self.shared, to, open, paths).await
    }

    /// Serves calls of a verb from now on. At most [`super::Limits::waiting_calls`] wait; further ones are answered
    /// `busy`. It replaces an earlier server of the same verb.
    pub fn serve(&self, verb: Verb) -> mpsc::Receiver<IncomingCall> {
        self.shared.served.serve(verb)
    }

    /// All nodes, as the controller last sent them.
    pub fn directory(&self) -> watch::Receiver<Arc<Directory>> {
        self.shared.directory.subscribe()
    }

    /// The controllers' URLs: those of the configuration, then others that a controller named.
    pub fn controllers(&self) -> Vec<String> {
        self.shared.control.controllers.all()
    }

    /// The keys of users' tokens, whenever a controller sends them; for an edge.
    pub fn user_keys(&self) -> watch::Receiver<Option<UserKeys>> {
        self.shared.user_keys.subscribe()
    }

    /// The paths to a node, best first. Each has the nodes after this one.
    pub fn paths(&self, to: &NodeId) -> Vec<Vec<NodeId>> {
        self.shared.derived_routes.borrow().paths_to(self.id(), to)
    }

    /// For an edge: the relays it is connected to, best first.
    pub fn attached(&self) -> Vec<NodeId> {
        self.shared.attached()
    }

    /// Watches a room until the watch is dropped.
    pub fn watch_room(&self, room: RoomName) -> RoomWatch {
        RoomWatch::new(self.shared.rooms.clone(), room)
    }

    /// Claims a stream for the publisher `identity` (empty: anonymous) at this node.
    pub async fn claim(
        &self,
        room: &RoomName,
        stream: &Stream,
        identity: &str,
    ) -> Result<Claim, ClaimError> {
        let control = &self.shared.control;
        control.claim(self.id(), room, stream, identity).await
    }

    /// Asks the controllers what a stream key opens; [`ClaimError::Refused`]: nothing.
    pub async fn check_stream_key(&self, key: &str) -> Result<StreamKeyReply, ClaimError> {
        self.shared.control.check_stream_key(self.id(), key).await
    }

    /// Releases a stream of this generation or an older one. If that fails, the claim ends with this node's lease.
    pub async fn release(
        &self,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Result<(), ClaimError> {
        self.shared.control.release(room, stream, generation).await
    }

    /// Replaces directory and table of a node without controllers (see [`super::Config::fixed`]). Later subscriptions
    /// and calls use them.
    pub fn set_world(&self, world: Fixed) {
        self.shared
            .directory
            .send_replace(Arc::new(world.directory));
        self.shared.routes.send_replace(Arc::new(world.routes));
        self.shared.update_routes();
    }

    /// Sets the state of a watched room on a node without controllers (see [`super::Config::fixed`]). An older
    /// revision is ignored.
    pub fn set_room(&self, room: RoomState) {
        self.shared.rooms.update(room);
    }

    /// Sets the placement groups of a node without controllers (see [`super::Config::fixed`]).
    pub fn set_groups(&self, groups: Groups) {
        if let Some(log) = self.shared.room_log.get() {
            log.set_groups(groups);
        }
    }

    /// Sets the rooms that are to leave this node's placement groups, on a node without controllers (see
    /// [`super::Config::fixed`]).
    pub fn set_moves(&self, moves: Moves) {
        if let Some(log) = self.shared.room_log.get() {
            log.set_moves(moves);
        }
    }

    /// The progress of those transfers.
    pub fn moves(&self) -> Vec<MoveStatus> {
        let log = self.shared.room_log.get();
        log.map_or_else(Vec::new, |log| log.status().moves)
    }

    /// The group that kept a room's log announced its transfer. It is used until the controllers send this transfer
    /// or a later one, so an edge goes on without them.
    pub fn room_moved(&self, room: &RoomName, moved: &TransferTarget) {
        self.shared.rooms.moved(room, moved);
    }

    /// The id of the file with this node's room logs; 0: it keeps none.
    pub fn disk(&self) -> u64 {
        self.shared.room_log.get().map_or(0, |log| log.disk())
    }

    /// The placement groups this node is a member of.
    pub fn groups(&self) -> Vec<GroupStatus> {
        let log = self.shared.room_log.get();
        log.map_or_else(Vec::new, |log| log.status().groups)
    }

    /// Sends a packet of the room log to the neighbour that hosts its receiver, or loses it.
    pub fn send_packet(&self, to: &NodeId, packet: Bytes) {
        match self.shared.peers.get(to) {
            Some(peer) => peer.packets.push(packet),
            None => count_lost_packet("unreachable"),
        }
    }

    /// The clock of all tasks of this node.
    pub fn clock(&self) -> Clock {
        self.shared.engine.clock()
    }

    /// Cancelled when the node closes its connections. Cancelling it from here has no effect on the node.
    pub fn stopping(&self) -> CancellationToken {
        self.shared.stop.child_token()
    }

    /// The node's state for `/debug`: peers, tracks, table.
    pub fn debug(&self) -> Value {
        let shared = &self.shared;
        let now = shared.engine.clock().now();
        let peers: Vec<Value> = shared
            .peers
            .all()
            .into_iter()
            .map(|peer| {
                let measured = peer.link.measured();
                let quic = peer.conn.stats();
                let path = quic.path;
                let (mode, why) = peer.repair.lock().explain();
                let repair = peer.repair.lock().stats();
                json!({
                    "node": peer.node,
                    "role": format!("{:?}", peer.role).to_lowercase(),
                    "region": peer.region,
                    "boot": format!("{:016x}", peer.boot.0),
                    "address": peer.conn.remote_address().to_string(),
                    "dialed": peer.dialed,
                    "leaving": peer.is_leaving(),
                    "up_seconds": now.saturating_since(peer.since).as_secs(),
                    "life": format!("{:?}", measured.life).to_lowercase(),
                    "need": need_name(peer.need(now)),
                    "rtt_us": measured.metrics.map(|m| m.rtt_us),
                    "raw_delay_us": measured.metrics.map(|m| m.raw_delay_us),
                    "jitter_p95_us": measured.metrics.map(|m| m.jitter_p95_us),
                    "loss": measured.metrics.map(|m| m.loss),
                    "beyond_table_us": peer.link.extra_cost_us(),
                    "capacity_bps": peer.capacity.load(Ordering::Relaxed),
                    "delivery": {
                        "mode": mode.as_str(),
                        "why": why,
                        "fragment_bytes": repair.record_bytes,
                        "parity_bytes": repair.repair_bytes,
                        "restored": repair.restored,
                        "copies_received": repair.copies,
                        "early_stream_bytes": peer.repair.pieces.early_bytes(),
                    },
                    "quic": {
                        "rtt_us": path.rtt.as_micros() as u64,
                        "congestion_window": path.cwnd,
                        "lost_packets": path.lost_packets,
                        "lost_bytes": path.lost_bytes,
                        "sent_packets": path.sent_packets,
                        "sent_bytes": quic.udp_tx.bytes,
                        "mtu": path.current_mtu,
                    },
                })
            })
            .collect();
        let tracks: Vec<Value> = shared
            .engine
            .view(|core| core.tracks())
            .into_iter()
            .map(|track| {
                json!({
                    "track": track.track.to_string(),
                    "chain": track.chain,
                    "moving_to": track.moving_to,
                    "receivers": track.receivers,
                    "bytes": track.bytes,
                    "groups": track.groups,
                    "last": track.last.map(|p| json!({"group": p.group, "frame": p.frame})),
                    // Frames `first` to `end`, without `end`.
                    "held": track.held.iter().map(|held| json!({
                        "group": held.group, "first": held.first, "end": held.end, "open": held.open,
                    })).collect::<Vec<_>>(),
                })
            })
            .collect();
        let failovers: Vec<Value> = shared
            .engine
            .view(|core| core.failovers().cloned().collect::<Vec<_>>())
            .into_iter()
            .map(|failover| {
                let ms = |us: u128| us as f64 / 1_000.0;
                let refused: Vec<String> = failover
                    .refused
                    .iter()
                    .map(|(node, reason)| match reason {
                        Some(reason) => format!("{node}: {reason:?}"),
                        None => format!("{node}: no response"),
                    })
                    .collect();
                let after = |at: Time| ms(at.saturating_since(failover.since).as_micros());
                json!({
                    "track": failover.track.to_string(),
                    "trouble": failover.failover_cause.map(FailoverCause::as_str),
                    "to": failover.to,
                    "asked": failover.asked.iter().map(|path| path.iter().map(NodeId::as_str).collect::<Vec<_>>()).collect::<Vec<_>>(),
                    "refused": refused,
                    "ago_ms": ms(now.saturating_since(failover.since).as_micros()),
                    "asked_after_ms": after(failover.asked_at),
                    "confirmed_after_ms": failover.confirmed_at.map(after),
                    "taken_after_ms": after(failover.taken_at),
                })
            })
            .collect();
        let routes = shared.derived_routes.borrow().clone();
        let paths: serde_json::Map<String, Value> = routes
            .paths
            .iter()
            .map(|(to, paths)| {
                let paths: Vec<Value> = paths
                    .iter()
                    .map(|path| {
                        let nodes: Vec<&NodeId> = path.hops.iter().map(|hop| &hop.node).collect();
                        json!({"nodes": nodes, "cost_us": path.cost_us})
                    })
                    .collect();
                (to.to_string(), Value::from(paths))
            })
            .collect();
        let version = routes.version;
        json!({
            "node": self.id(),
            "ready": self.ready().err(),
            "controller": shared.control.state().err(),
            "peers": peers,
            "tracks": tracks,
            "failovers": failovers,
            "rooms": shared.rooms.len(),
            "groups": self.groups().iter().map(group).collect::<Vec<_>>(),
            "table": {
                "version": {"era": version.era, "election": version.election, "n": version.n},
                "neighbours": routes.neighbours,
                "paths": paths,
            },
            "stats": format!("{:?}", shared.engine.view(|core| core.stats())),
        })
    }
}

fn unix_time() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

fn group(status: &GroupStatus) -> Value {
    let generation = Generation(status.generation);
    json!({
        "group": status.id,
        "member": status.number,
        "leader": status.leader,
        "generation": generation.to_string(),
        "voters": status.voters,
        "learners": status.learners,
        "applied": status.applied,
        "rooms": status.rooms,
        "halted": status.halted,
    })
}

/// The name of a link's need in `/debug`.
fn need_name(need: LinkUse) -> &'static str {
    match need {
        LinkUse::Active | LinkUse::Sending | LinkUse::Receiving => "carrying",
        LinkUse::Backup => "backup",
        LinkUse::Idle => "idle",
    }
}
