//! One connection's monitor, shared between the tasks of its connection and the socket.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::{
        self,
        probe::{Key, Probe},
    },
};
use longspan_topology::{
    graph::Metrics,
    link::{Baseline, LinkState, LinkUse},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::monitor::{Monitor, Update};
use crate::congestion::health::Counts;

/// What is known of a link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measured {
    pub life: LinkState,
    /// `None` before the first round trip.
    pub metrics: Option<Metrics>,
}

/// The link under one connection, with the key of its probes.
pub(crate) struct Link {
    key: Key,
    monitor: Mutex<Monitor>,
    /// When a datagram other than a probe last came from the peer's address, in µs.
    last_packet_us: AtomicU64,
    /// When one last left for the peer, in µs.
    last_sent_us: AtomicU64,
    /// [`Link::update`] is due earlier than the driver knows.
    woken: Notify,
    life: watch::Sender<LinkState>,
}

impl Link {
    pub fn new(key: Key, monitor: Monitor, now: Time) -> Link {
        Link {
            key,
            monitor: Mutex::new(monitor),
            last_packet_us: AtomicU64::new(now.as_micros()),
            last_sent_us: AtomicU64::new(now.as_micros()),
            woken: Notify::new(),
            life: watch::Sender::new(LinkState::Up),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock()
    }

    /// A probe arrived from the peer's address.
    pub fn receive_probe(&self, now: Time, datagram: &[u8]) -> Result<(), wire::Error> {
        let probe = Probe::decode(datagram, &self.key)?;
        let what = "probe boot id";
        let received = self.lock().receive(now, probe);
        if received.map_err(|_| wire::Error::Forged { what })? {
            self.wake();
        }
        Ok(())
    }

    /// Another datagram arrived from the peer's address. Only QUIC can tell whether it belongs to the session
    /// ([`Link::update`]).
    pub fn packet_received(&self, now: Time) {
        self.last_packet_us
            .store(now.as_micros(), Ordering::Relaxed);
    }

    /// A datagram other than a probe left for the peer's address.
    pub fn packet_sent(&self, now: Time) {
        self.last_sent_us.store(now.as_micros(), Ordering::Relaxed);
    }

    /// Does what is due. `packets` of the session have arrived since it began.
    pub fn update(&self, now: Time, packets: u64, need: LinkUse) {
        let [last, sent] = self.last_packets();
        self.lock().update(now, packets, last, sent, need);
    }

    /// When [`Link::update`] is due, considering the packets that have left.
    pub fn due(&self, now: Time) -> Option<Time> {
        let [_, sent] = self.last_packets();
        let mut monitor = self.lock();
        monitor.postpone(now, sent);
        monitor.poll_timeout()
    }

    /// When packets last came and left.
    fn last_packets(&self) -> [Time; 2] {
        [&self.last_packet_us, &self.last_sent_us]
            .map(|at| Time::from_micros(at.load(Ordering::Relaxed)))
    }

    /// Makes the driver call [`Link::update`] now.
    pub fn wake(&self) {
        self.woken.notify_one();
    }

    /// Waits for [`Link::wake`].
    pub async fn woken(&self) {
        self.woken.notified().await;
    }

    /// The next probe to send.
    pub fn poll_probe(&self, now: Time) -> Option<Bytes> {
        let probe = self.lock().poll_probe(now)?;
        Some(probe.encode(&self.key))
    }

    /// The next update for the core.
    pub fn poll_update(&self, now: Time) -> Option<Update> {
        let mut monitor = self.lock();
        let update = monitor.poll_update(now)?;
        if let Update::State(_) = update {
            self.life.send_replace(monitor.life());
        }
        Some(update)
    }

    pub fn life(&self) -> LinkState {
        *self.life.borrow()
    }

    pub fn is_down(&self) -> bool {
        self.life() == LinkState::Down
    }

    /// When the newest probe arrived.
    pub fn last_probe(&self) -> Option<Time> {
        self.lock().last_probe()
    }

    /// The fate of this end's probes so far.
    pub fn outgoing_counts(&self) -> Counts {
        self.lock().outgoing_counts()
    }

    /// Waits until the link is down.
    pub async fn down(&self) {
        let mut life = self.life.subscribe();
        if life
            .wait_for(|life| *life == LinkState::Down)
            .await
            .is_err()
        {
            // It never will be.
            std::future::pending::<()>().await;
        }
    }

    /// `None` before the first round trip.
    pub fn baseline(&self) -> Option<Baseline> {
        self.lock().baseline()
    }

    pub fn outgoing_loss(&self) -> f64 {
        self.lock().outgoing_loss()
    }

    pub fn measured(&self) -> Measured {
        let monitor = self.lock();
        Measured {
            life: monitor.life(),
            metrics: monitor.metrics(),
        }
    }

    /// A route table arrived.
    pub fn table_received(&self, now: Time) {
        self.lock().table_received(now);
    }

    /// By how much the link costs more than the table says, in µs.
    pub fn extra_cost_us(&self) -> u64 {
        self.lock().extra_cost_us()
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::BootId;
    use longspan_topology::link::{Event, ProbeIntervals};

    use super::*;

    const A: BootId = BootId(1);
    const B: BootId = BootId(2);

    fn pair() -> (Link, Link) {
        let key = || Key::new(&[9; 32]);
        let link = |me, peer| {
            let monitor = Monitor::new(Time::ZERO, me, peer, ProbeIntervals::default());
            Link::new(key(), monitor, Time::ZERO)
        };
        (link(A, B), link(B, A))
    }

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1_000)
    }

    #[test]
    fn a_round_trip_is_measured_without_what_the_other_side_held() {
        let (a, b) = pair();
        let probe = a.poll_probe(at(0)).unwrap();
        b.receive_probe(at(30), &probe).unwrap();
        let back = b.poll_probe(at(50)).unwrap();
        a.receive_probe(at(80), &back).unwrap();
        assert_eq!(a.baseline().unwrap().rtt_us, 60_000);
    }

    #[test]
    fn a_forged_or_foreign_probe_is_refused() {
        let (a, b) = pair();
        let mut probe = b.poll_probe(at(1)).unwrap().to_vec();
        probe[12] ^= 1;
        assert!(a.receive_probe(at(2), &probe).is_err());
        let own = a.poll_probe(at(1)).unwrap();
        assert!(a.receive_probe(at(2), &own).is_err(), "reflected");
    }

    #[test]
    fn a_packet_counts_from_its_arrival_not_from_when_it_is_noticed() {
        let suspected = |noticed: u64| {
            let (a, _) = pair();
            (0..1_000).find(|ms| {
                if *ms == 540 {
                    a.packet_received(at(*ms));
                }
                let packets = u64::from(*ms >= noticed);
                a.update(at(*ms), packets, LinkUse::Active);
                let update = a.poll_update(at(*ms));
                matches!(update, Some(Update::State(Event::Suspect(_))))
            })
        };
        let at_once = suspected(540);
        assert!(at_once.is_some_and(|ms| ms > 565), "{at_once:?}");
        assert_eq!(suspected(565), at_once);
    }

    /// A driver that sleeps through needless probes must not look like a stopped process, whose round trips do not count.
    #[test]
    fn round_trips_are_measured_while_packets_take_the_place_of_probes() {
        let (a, b) = pair();
        let mut in_flight = std::collections::VecDeque::<(u64, &Link, Bytes)>::new();
        let mut sent = 0;
        for ms in 0..20_000 {
            while let Some((_, to, probe)) = in_flight.pop_front_if(|(due, ..)| *due <= ms) {
                to.receive_probe(at(ms), &probe).unwrap();
            }
            for (end, other) in [(&a, &b), (&b, &a)] {
                end.packet_sent(at(ms));
                end.packet_received(at(ms));
                if end.due(at(ms)) <= Some(at(ms)) {
                    end.update(at(ms), ms, LinkUse::Active);
                    while let Some(probe) = end.poll_probe(at(ms)) {
                        sent += 1;
                        in_flight.push_back((ms + if ms < 5_000 { 10 } else { 15 }, other, probe));
                    }
                }
            }
        }
        assert!(sent < 450, "{sent} probes");
        assert!(a.baseline().unwrap().rtt_us > 29_000, "{:?}", a.baseline());
    }

    #[tokio::test]
    async fn waiting_for_the_end_of_a_link_ends() {
        let (a, _) = pair();
        for ms in (0..3_000).step_by(5) {
            a.update(at(ms), 0, LinkUse::Idle);
            while a.poll_probe(at(ms)).is_some() {}
            while a.poll_update(at(ms)).is_some() {}
        }
        assert!(a.is_down());
        a.down().await;
    }
}
