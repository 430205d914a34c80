//! Two hosts on one link, without the nodes around them. Side 0 is the sender, and side 1 the receiver.

use std::time::Duration;

use bytes::BytesMut;
use longspan_lab::wan::{Direction, Profile, Reason, Verdict};
use longspan_proto::{time::Time, wire::datagram::Datagram};

use super::{End, IP_AND_UDP, Item, Lane, Quic};
use crate::{impairment::Policer, queue::Queue};

/// The link, and the connections that share it.
pub struct Pair {
    /// The virtual time.
    pub now: Time,
    /// The ends of each connection.
    pub ends: Vec<[End; 2]>,
    /// The packets that each side has sent.
    pub counts: [Counts; 2],
    /// The sender's timers fire this late, as on a machine whose cores are all busy.
    pub timer_delay: Duration,
    quic: Quic,
    seed: u64,
    directions: [Direction; 2],
    policer: Option<Policer>,
    /// Packets, with their connection and the side that receives them.
    in_flight: Queue<(usize, usize, BytesMut)>,
}

/// What one packet has delivered.
pub struct Arrival {
    /// When it arrived.
    pub at: Time,
    /// The index of its connection in [`Pair::ends`].
    pub connection: usize,
    /// The side that received it.
    pub side: usize,
    /// The items that it completed.
    pub items: Vec<(Lane, Item)>,
    /// Its datagrams.
    pub datagrams: Vec<Datagram>,
}

impl Pair {
    /// A link with this delay and profile in both directions, and one connection.
    pub fn new(quic: Quic, one_way: Duration, profile: &Profile, seed: u64) -> Pair {
        let mut pair = Pair {
            now: Time::ZERO,
            ends: Vec::new(),
            counts: Default::default(),
            timer_delay: Duration::ZERO,
            quic,
            seed,
            directions: [seed, !seed].map(|seed| Direction::new(one_way, profile.clone(), seed)),
            policer: None,
            in_flight: Queue::new(),
        };
        pair.connect();
        pair
    }

    /// Adds a connection.
    pub fn connect(&mut self) {
        let seed = self.seed + self.ends.len() as u64;
        let one_way = self.directions[0].one_way();
        self.ends.push(self.quic.connect(self.now, one_way, seed));
    }

    /// The sender's end of the first connection.
    pub fn sender(&mut self) -> &mut End {
        &mut self.ends[0][0]
    }

    /// Changes both directions from now on.
    pub fn change(&mut self, one_way: Duration, profile: &Profile) {
        for direction in &mut self.directions {
            direction.change(one_way, profile.clone());
        }
    }

    /// Polices the sender to a rate in bit/s with a burst in bytes, or no longer.
    pub fn police(&mut self, limit: Option<(f64, f64)>) {
        self.policer = limit.map(|(rate, burst)| Policer::new(self.now, rate, burst));
    }

    /// Sends what was written, and lets time pass.
    pub fn run(&mut self, time: Duration) -> Vec<Arrival> {
        let (until, mut arrivals) = (self.now + time, Vec::new());
        let ends = (0..self.ends.len()).flat_map(|connection| [(connection, 0), (connection, 1)]);
        for (connection, side) in ends.clone() {
            self.transmit(connection, side);
        }
        loop {
            let due = |(connection, side): (usize, usize)| {
                Some((self.ends[connection][side].due?, connection, side))
            };
            let timer = ends
                .clone()
                .filter_map(due)
                .min()
                .filter(|(at, ..)| *at <= until);
            let next = timer.map_or(until, |(at, ..)| at).max(self.now);
            if let Some((at, (connection, side, packet))) = self.in_flight.pop(next) {
                self.now = self.now.max(at);
                arrivals.push(self.receive(connection, side, packet));
                self.transmit(connection, side);
                continue;
            }
            self.now = next;
            let Some((_, connection, side)) = timer else {
                return arrivals;
            };
            self.ends[connection][side].handle_timeout(next);
            self.transmit(connection, side);
        }
    }

    fn receive(&mut self, connection: usize, side: usize, packet: BytesMut) -> Arrival {
        let ends = self.ends[connection].get_disjoint_mut([side, 1 - side]);
        let [receiver, sender] = ends.expect("two sides");
        let (items, datagrams) = receiver.receive(self.now, packet, sender);
        Arrival {
            at: self.now,
            connection,
            side,
            items,
            datagrams,
        }
    }

    fn transmit(&mut self, connection: usize, side: usize) {
        let (end, mut packets) = (&mut self.ends[connection][side], Vec::new());
        let delay = [self.timer_delay, Duration::ZERO][side];
        end.due = end.transmit(self.now, &mut packets).map(|due| due + delay);
        for packet in packets {
            if let Verdict::Deliver(at) = self.send(side, packet.len() + IP_AND_UDP) {
                self.in_flight.push(at, (connection, 1 - side, packet));
            }
        }
    }

    fn send(&mut self, side: usize, bytes: usize) -> Verdict {
        let (direction, counts) = (&mut self.directions[side], &mut self.counts[side]);
        let wait = direction.queueing_delay(self.now);
        let policer = self.policer.as_mut().filter(|_| side == 0);
        let verdict = match policer.is_none_or(|policer| policer.admits(self.now, bytes)) {
            true => direction.send(self.now, bytes),
            false => Verdict::Drop(Reason::QueueFull),
        };
        counts.packets += 1;
        counts.bytes += bytes as u64;
        counts.lost += u64::from(verdict == Verdict::Drop(Reason::Lost));
        match verdict {
            Verdict::Drop(Reason::QueueFull) => counts.dropped += 1,
            _ => counts.waited_us += wait.as_micros() as u64,
        }
        verdict
    }
}

/// What became of the packets in one direction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// All that were sent.
    pub packets: u64,
    /// Their size, with IP and UDP headers.
    pub bytes: u64,
    /// Lost in transit.
    pub lost: u64,
    /// Dropped at the full queue, or by the policer.
    pub dropped: u64,
    /// Sum of what accepted packets waited at the bottleneck, in µs.
    pub waited_us: u64,
}

impl Counts {
    /// The increase since `before`.
    pub fn since(self, before: Counts) -> Counts {
        Counts {
            packets: self.packets - before.packets,
            bytes: self.bytes - before.bytes,
            lost: self.lost - before.lost,
            dropped: self.dropped - before.dropped,
            waited_us: self.waited_us - before.waited_us,
        }
    }

    /// The share of packets that were dropped.
    pub fn dropped_share(self) -> f64 {
        self.dropped as f64 / self.packets.max(1) as f64
    }

    /// The mean wait at the bottleneck.
    pub fn mean_wait_ms(self) -> f64 {
        self.waited_us as f64 / 1_000.0 / (self.packets - self.dropped).max(1) as f64
    }
}
