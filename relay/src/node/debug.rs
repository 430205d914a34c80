//! The state of a running node as JSON.

use std::collections::BTreeMap;

use longspan_proto::{
    control::GroupStatus,
    ids::{Generation, NodeId},
    time::Time,
};
use longspan_topology::link::LinkUse;
use serde_json::{Value, json};

use super::Handle;
use crate::{forward::FailoverCause, peer::Peer};

impl Handle {
    /// The node's state for `/debug`: peers, tracks, table.
    pub fn debug(&self) -> Value {
        let shared = &self.shared;
        let now = shared.engine.clock().now();
        let connections = |is_wanted: fn(&Peer) -> bool| {
            let peers = shared.peers.all().into_iter().filter(|it| is_wanted(it));
            peers.map(|it| connection(&it, now)).collect::<Vec<_>>()
        };
        let peers = shared.peers.all().into_iter();
        let nets: BTreeMap<_, _> = peers.map(|it| (it.key, it.worker.net.clone())).collect();
        let tracks: Vec<Value> = shared
            .engine
            .view(|core| core.tracks())
            .into_iter()
            .map(|track| {
                json!({
                    "track": track.track.to_string(),
                    "chain": track.chain,
                    "net": track.upstream.and_then(|key| nets.get(&key)),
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
            "backbone_version": self.backbone_version(),
            "warnings": self.warnings(),
            "peers": connections(|it| !it.is_standby() && !it.is_lane()),
            "standbys": connections(Peer::is_standby),
            "lanes": connections(Peer::is_lane),
            "tracks": tracks,
            "failovers": failovers,
            "rooms": shared.rooms.count(),
            "autonomy": self.autonomy(),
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

fn connection(peer: &Peer, now: Time) -> Value {
    let state = *peer.state.lock();
    let (window, estimate) = peer
        .flow
        .with(|sender| (sender.window(), sender.estimate()));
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
                "address": peer.shown_address().to_string(),
    "net": peer.worker.net,
    "transport": peer.worker.protocol.as_str(),
                "thread": peer.worker.thread.index,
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
                "capacity_bps": state.capacity,
    "sending": {
        "state": state.outgoing.condition.as_str(),
        "estimated_bps": estimate.capacity,
        "paced_bps": estimate.pace,
        "demand_bps": state.demand,
        "random_loss": estimate.random_loss,
        "testing": estimate.is_testing,
    },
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
                    "congestion_window": if peer.flow.is_paced() { window } else { path.cwnd },
                    "lost_packets": path.lost_packets,
                    "lost_bytes": path.lost_bytes,
                    "sent_packets": path.sent_packets,
                    "sent_bytes": quic.udp_tx.bytes,
                    "mtu": path.current_mtu,
                },
            })
}
