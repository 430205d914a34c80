//! Two ends of an emulated link in virtual time.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use longspan_proto::{ids::BootId, time::Time, wire::probe::Probe};

use super::super::{Event, Input, LinkState, LinkUse, ProbeIntervals, Prober};

/// xorshift64*, so that a run is repeated from its seed.
struct Rng(u64);

impl Rng {
    fn unit(&mut self) -> f64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// An emulated link: its round trip, and its loss by the Gilbert–Elliott model.
#[derive(Clone, Copy)]
pub(super) struct Profile {
    pub(super) rtt_ms: u64,
    /// Share of packets lost.
    pub(super) loss: f64,
    /// Mean length of a burst, in packets.
    pub(super) burst: f64,
}

/// The profile `internet`: 0.3 % lost in bursts of 4, jitter 2 % of the round trip.
pub(super) fn internet(rtt_ms: u64) -> Profile {
    Profile {
        rtt_ms,
        loss: 0.003,
        burst: 4.0,
    }
}

/// One direction of the link.
pub(super) struct Direction {
    pub(super) is_cut: bool,
    /// Within a burst of losses.
    in_burst: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Packet {
    Probe(Probe),
    Media,
}

pub(super) struct World {
    pub(super) now: Time,
    rng: Rng,
    pub(super) profile: Profile,
    pub(super) ends: [Prober; 2],
    /// An end whose process does not run, as after SIGSTOP.
    pub(super) stopped: [bool; 2],
    /// How far each end's clock is ahead of `now`.
    clocks: [Duration; 2],
    pub(super) directions: [Direction; 2],
    /// Time between media packets sent by each end.
    pub(super) media: [Option<Duration>; 2],
    pub(super) next_media: [Time; 2],
    flight: BinaryHeap<Reverse<(Time, u64)>>,
    pub(super) packets: Vec<Option<(usize, Packet)>>,
    received: [u64; 2],
    /// What waits in the socket of a stopped end; none: it is lost.
    pub(super) waiting: Option<Vec<(usize, Packet)>>,
    pub(super) probes: u64,
    pub(super) events: Vec<(Time, usize, Event)>,
}

/// The clocks of the two ends differ by an hour.
pub(super) const OFFSET: [Duration; 2] = [Duration::ZERO, Duration::from_secs(3_600)];

pub(super) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl World {
    pub(super) fn new(seed: u64, profile: Profile) -> World {
        let now = Time::from_micros(1_000_000);
        let boots = [BootId(1), BootId(2)];
        let end = |at: usize| {
            Prober::new(
                now + OFFSET[at],
                boots[at],
                boots[1 - at],
                ProbeIntervals::default(),
            )
        };
        let direction = || Direction {
            is_cut: false,
            in_burst: false,
        };
        World {
            now,
            rng: Rng(seed.wrapping_mul(2).wrapping_add(0x9e37_79b9_7f4a_7c15)),
            profile,
            ends: [end(0), end(1)],
            stopped: [false; 2],
            clocks: OFFSET,
            directions: [direction(), direction()],
            media: [None; 2],
            next_media: [now; 2],
            flight: BinaryHeap::new(),
            packets: Vec::new(),
            received: [0; 2],
            waiting: None,
            probes: 0,
            events: Vec::new(),
        }
    }

    /// Cuts the directions away from end 0 and from end 1, or restores them.
    pub(super) fn cut(&mut self, cut: [bool; 2]) {
        self.directions = cut.map(|is_cut| Direction {
            is_cut,
            in_burst: false,
        });
    }

    pub(super) fn set_use(&mut self, uses: [LinkUse; 2]) {
        for (end, link_use) in uses.into_iter().enumerate() {
            self.input(end, Input::Use(link_use));
        }
    }

    pub(super) fn local(&self, end: usize) -> Time {
        self.now + self.clocks[end]
    }

    /// Pauses an end's virtual machine, which stops its clock, too.
    pub(super) fn pause(&mut self, end: usize, for_: Duration) {
        self.stopped[end] = true;
        self.run(for_);
        self.stopped[end] = false;
        self.clocks[end] -= for_;
    }

    fn arrive(&mut self, to: usize, packet: Packet) {
        if self.stopped[to] {
            if let Some(waiting) = &mut self.waiting {
                waiting.push((to, packet));
            }
            return;
        }
        self.received[to] += 1;
        match packet {
            Packet::Probe(probe) => self.input(to, Input::Probe(probe)),
            Packet::Media => {
                let last = self.local(to);
                self.input(to, Input::Packets(self.received[to], last));
            }
        }
    }

    fn input(&mut self, end: usize, input: Input) {
        let now = self.local(end);
        self.ends[end].handle(now, input).unwrap();
        self.drain(end);
    }

    fn drain(&mut self, end: usize) {
        let now = self.local(end);
        while let Some(event) = self.ends[end].poll_event() {
            self.events.push((self.now, end, event));
        }
        while let Some(probe) = self.ends[end].poll_probe(now) {
            self.probes += 1;
            self.send(end, Packet::Probe(probe));
        }
        while let Some(event) = self.ends[end].poll_event() {
            self.events.push((self.now, end, event));
        }
    }

    fn send(&mut self, end: usize, packet: Packet) {
        let Profile {
            rtt_ms,
            loss,
            burst,
        } = self.profile;
        let leave = 1.0 / burst;
        let enter = leave * loss / (1.0 - loss);
        let direction = &mut self.directions[end];
        let flip = self.rng.unit();
        direction.in_burst = flip
            < if direction.in_burst {
                1.0 - leave
            } else {
                enter
            };
        if direction.in_burst || direction.is_cut {
            return;
        }
        let rtt_us = rtt_ms as f64 * 1_000.0;
        let jitter = -self.rng.unit().max(1e-12).ln() * 0.02 * rtt_us;
        let at = self.now + Duration::from_micros((rtt_us / 2.0 + jitter) as u64);
        self.flight.push(Reverse((at, self.packets.len() as u64)));
        self.packets.push(Some((1 - end, packet)));
    }

    pub(super) fn run(&mut self, for_: Duration) {
        let until = self.now + for_;
        for (to, packet) in self
            .waiting
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
        {
            self.arrive(to, packet);
        }
        loop {
            let arrival = self.flight.peek().map(|Reverse((at, _))| *at);
            let timer = |end: usize| {
                let due = self.ends[end].poll_timeout().filter(|_| !self.stopped[end]);
                due.map(|at| (at - self.clocks[end]).max(self.now))
            };
            let media = |end: usize| self.media[end].map(|_| self.next_media[end]);
            let all = [arrival, timer(0), timer(1), media(0), media(1)];
            let Some(next) = all.into_iter().flatten().min().filter(|at| *at <= until) else {
                self.now = until;
                return;
            };
            self.now = next;
            if arrival == Some(next) {
                let Some(Reverse((_, n))) = self.flight.pop() else {
                    unreachable!()
                };
                if let Some((to, packet)) = self.packets[n as usize].take() {
                    self.arrive(to, packet);
                }
                if self.flight.is_empty() {
                    self.packets.clear();
                }
                continue;
            }
            for end in 0..2 {
                if all[3 + end] == Some(next) {
                    self.next_media[end] = next + self.media[end].unwrap();
                    if !self.stopped[end] {
                        let now = self.local(end);
                        self.ends[end].handle(now, Input::Sent(now)).unwrap();
                        self.send(end, Packet::Media);
                    }
                } else if all[1 + end] == Some(next) {
                    let now = self.local(end);
                    self.ends[end].handle_timeout(now);
                    self.drain(end);
                }
            }
        }
    }

    /// Runs until neither end has suspected the other for a second.
    pub(super) fn settle(&mut self) {
        let is_up = |world: &World| world.ends.iter().all(|end| end.state() == LinkState::Up);
        loop {
            self.events.clear();
            self.run(ms(1_000));
            if self.events.is_empty() && is_up(self) {
                return;
            }
        }
    }

    pub(super) fn first(&self, end: usize, what: impl Fn(&Event) -> bool) -> Option<(Time, Event)> {
        let mut events = self.events.iter();
        let (at, _, event) = events.find(|(_, e, event)| *e == end && what(event))?;
        Some((*at, *event))
    }

    pub(super) fn count(&self, what: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|(_, _, e)| what(e)).count()
    }
}
