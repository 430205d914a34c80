//! The rows of a forwarding node: its load, its links, its failovers and its traffic.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::ids::{RoomName, Stream};
use longspan_relay::{
    forward::{FailoverCause, Sent},
    node::{Handle, Sampler, Wire},
};
use longspan_telemetry::{Body, Failover, Link, Node, Row, Traffic, cores, cpu_seconds};

pub struct Backbone {
    sampler: Sampler,
    node: Node,
    /// At the last row, and at the last sample.
    cpu_time: Duration,
    sampled_cpu_time: Duration,
    sampled_ms: Option<u64>,
    /// By sender and net. `bps` holds bits until the row is taken.
    links: BTreeMap<(String, String), Link>,
    /// The slowest track of each stream, by cause: the return to a link must not replace the failover from it.
    failovers: BTreeMap<(RoomName, Stream, &'static str), Row>,
}

fn cpu_time() -> Duration {
    Duration::from_secs_f64(cpu_seconds())
}

impl Backbone {
    pub fn new(handle: Handle, node: Node) -> Backbone {
        Backbone {
            sampler: Sampler::new(handle),
            node,
            cpu_time: cpu_time(),
            sampled_cpu_time: cpu_time(),
            sampled_ms: None,
            links: BTreeMap::new(),
            failovers: BTreeMap::new(),
        }
    }

    /// `lag`: how late this call is.
    pub fn sample(&mut self, at_ms: u64, lag: Duration) {
        let before = std::mem::replace(&mut self.sampled_cpu_time, cpu_time());
        let used = self.sampled_cpu_time.saturating_sub(before);
        (self.node).sample(lag.as_millis() as u64, used.as_millis() as u64);
        let span_ms = at_ms.saturating_sub(self.sampled_ms.replace(at_ms).unwrap_or(at_ms));
        for report in self.sampler.links().iter() {
            let key = (report.from.clone(), report.net.clone());
            self.links.entry(key).or_default().sample(report, span_ms);
        }
        for it in self.sampler.failovers() {
            let took_ms = it.taken_at.saturating_since(it.since).as_millis() as u64;
            let cause = it.failover_cause.map_or("", FailoverCause::as_str);
            let failover = Failover {
                stream: it.track.stream.to_string(),
                cause: cause.to_owned(),
                to: it.to.to_string(),
                took_ms: took_ms as u32,
            };
            let row = Row::new(
                at_ms,
                took_ms,
                Some(&it.track.room),
                Body::Failover(failover),
            );
            let key = (it.track.room, it.track.stream, cause);
            if self
                .failovers
                .get(&key)
                .is_none_or(|it| it.span_ms < took_ms)
            {
                self.failovers.insert(key, row);
            }
        }
    }

    pub fn take(&mut self, at_ms: u64, span_ms: u64) -> Vec<Row> {
        let before = std::mem::replace(&mut self.cpu_time, cpu_time());
        let cpu_ms = self.cpu_time.saturating_sub(before).as_millis() as f64;
        let node = Node {
            cpu_percent: (cpu_ms * 100.0 / span_ms.max(1) as f64 / cores()) as u32,
            lag_ms: std::mem::take(&mut self.node.lag_ms),
            stalled_ms: std::mem::take(&mut self.node.stalled_ms),
            stopped_ms: std::mem::take(&mut self.node.stopped_ms),
            ..self.node.clone()
        };
        let links = std::mem::take(&mut self.links).into_values();
        let links = links.map(|it| Body::Link(it.finish(span_ms)));
        let own = links.chain([Body::Node(node)]).map(|body| (None, body));
        let (frames, wire) = self.sampler.sent();
        let traffic = traffic(frames, wire).into_iter();
        own.chain(traffic.map(|(room, it)| (room, Body::Traffic(it))))
            .map(|(room, body)| Row::new(at_ms, span_ms, room.as_ref(), body))
            .chain(std::mem::take(&mut self.failovers).into_values())
            .collect()
    }
}

/// Divides what each link sent among its rooms. The rest has no room.
fn traffic(frames: Vec<Sent>, wire: Vec<Wire>) -> Vec<(Option<RoomName>, Traffic)> {
    let mut links: BTreeMap<_, (Traffic, BTreeMap<RoomName, Traffic>)> = BTreeMap::new();
    for it in wire {
        let (rest, _) = links.entry((it.to, it.net)).or_default();
        rest.bytes += it.bytes;
        rest.fec_bytes += it.fec_bytes;
        rest.packets += it.packets;
    }
    for it in frames {
        let is_log = it.track.stream == Stream::room();
        let (_, rooms) = links.entry((it.to, it.net)).or_default();
        let room = rooms.entry(it.track.room).or_default();
        room.bytes += it.bytes;
        room.message_bytes += if is_log { it.bytes } else { 0 };
    }
    let mut all = Vec::new();
    for (link, (mut rest, mut rooms)) in links {
        // Frames and parity are counted when QUIC gets them, and it discards them if their stream or connection ends first.
        let queued: u64 = rooms.values().map(|room| room.bytes).sum();
        let fec = rest.fec_bytes.min(rest.bytes);
        (rest.bytes, rest.fec_bytes) = (rest.bytes - fec, fec);
        let payload = queued.min(rest.bytes);
        let share = |total: u64, bytes: u64| {
            (u128::from(total) * u128::from(bytes) / u128::from(queued.max(1))) as u64
        };
        for room in rooms.values_mut() {
            room.fec_bytes = share(fec, room.bytes);
            room.bytes = share(payload, room.bytes);
            room.message_bytes = share(payload, room.message_bytes);
            rest.fec_bytes -= room.fec_bytes;
            rest.bytes -= room.bytes;
        }
        let rooms = rooms.into_iter().map(|(room, it)| (Some(room), it));
        for (room, it) in rooms.chain((rest.packets > 0).then_some((None, rest))) {
            let (to, net) = (link.0.to_string(), link.1.to_string());
            all.push((room, Traffic { to, net, ..it }));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::{Generation, Net, NodeId, Room, Tenant, Track, TrackId};

    use super::*;

    #[test]
    fn a_link_counts_only_what_it_has_sent() {
        let (to, net) = (NodeId::new("edge").unwrap(), Net::new("internet").unwrap());
        let frames = |room, bytes| Sent {
            track: TrackId {
                room: RoomName {
                    tenant: Tenant::new("school").unwrap(),
                    room: Room::new(room).unwrap(),
                },
                stream: Stream::new("teacher").unwrap(),
                track: Track::new("video").unwrap(),
                generation: Generation(1),
            },
            to: to.clone(),
            net: net.clone(),
            bytes,
        };
        for (bytes, expected) in [
            (500, [(300, 30), (100, 10), (60, 0)]),
            (240, [(150, 30), (50, 10), (0, 0)]),
            (20, [(0, 15), (0, 5), (0, 0)]),
        ] {
            let wire = Wire {
                to: to.clone(),
                net: net.clone(),
                bytes,
                fec_bytes: 40,
                packets: 1,
            };
            let rows = traffic(vec![frames("art", 300), frames("math", 100)], vec![wire]);
            let counted = rows.iter().map(|(_, row)| (row.bytes, row.fec_bytes));
            assert_eq!(Vec::from_iter(counted), expected);
        }
    }
}
