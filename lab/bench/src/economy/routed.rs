//! The product's policy: its loss estimate at the sending relay, and its router. Lost packets are drawn once a second.

use std::time::Duration;

use longspan_proto::{
    ids::{Net, NodeId, Region},
    time::Time,
    wire::Role,
};
use longspan_relay::congestion::{current_loss::CurrentLoss, health::Counts};
use longspan_routing::{Capacities, Condition, Member, Now, Overrides, Report, Router, Tariff};
use longspan_topology::{
    delivery::Loss,
    graph::{Link, Metrics},
    policy::{Class, Media, Mode, Traffic},
    routes::Extra,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    day::{INTERNET, LINE, Policy},
    scenario::{
        BURST, INTERNET_BPS, INTERNET_PRICE, INTERNET_RTT, LINE_BPS, LINE_LOSS, LINE_PRICE,
        LINE_RTT, Moment,
    },
};

const PACKET_BITS: f64 = 8.0 * 1_100.0;
/// Probes a second on a link that is lossy or in use, and on a clean backup.
const PROBES: (f64, f64) = (40.0, 5.0);
const WATCHED_LOSS: f64 = 0.005;

pub struct Routed {
    router: Router,
    now: Time,
    /// The sender abroad, and the receiver.
    relays: [Member; 2],
    nets: [Net; 2],
    senders: [Sender; 2],
    /// By [`Traffic::index`].
    takes_line: [bool; Traffic::ALL.len()],
    rng: ChaCha8Rng,
}

/// What the sender knows of its link on one net.
#[derive(Default)]
struct Sender {
    counts: Counts,
    estimate: CurrentLoss,
    loss: Option<Loss>,
    /// A policer that the load has run into.
    bottleneck_bps: Option<u64>,
}

impl Routed {
    pub fn new(seed: u64) -> Routed {
        let relays = ["abroad", "china"].map(|name| Member {
            id: NodeId::new(name).expect("a slug"),
            role: Role::Relay,
            has_session: true,
            country: None,
            best: None,
            is_derived: false,
            region: Region::new(name).expect("a slug"),
            lat: 0.0,
            lon: 0.0,
        });
        let nets = [Net::internet(), Net::new("leased").expect("a slug")];
        let mut router = Router::new(1, Duration::ZERO);
        let capacities = Capacities::read(
            Some(INTERNET_BPS / 1e6),
            &[format!("net leased = {}", LINE_BPS / 1e6)],
        );
        router.set_capacities(capacities.expect("valid rules"));
        for mode in [Mode::Lecture, Mode::Broadcast] {
            let class = Class {
                mode,
                ..Class::default()
            };
            router
                .set_class(Time::ZERO, mode as u8, &class)
                .expect("below the limit");
        }
        let tariffs = [INTERNET_PRICE, LINE_PRICE].map(|price| Tariff {
            price: Some((price * 1e6) as u32),
            ..Tariff::default()
        });
        let overrides = Overrides {
            tariffs: nets.iter().cloned().zip(tariffs).collect(),
            regions: relays
                .iter()
                .map(|it| (it.id.clone(), it.region.clone()))
                .collect(),
            ..Overrides::default()
        };
        router.set_overrides(Time::ZERO, overrides);
        Routed {
            router,
            now: Time::ZERO,
            relays,
            nets,
            senders: Default::default(),
            takes_line: Default::default(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// What a relay reports of one net. `bps`: the load towards the receiver.
    fn report(&self, to: usize, net: usize, moment: &Moment, bps: f64) -> Report {
        let (rtt, sender) = (
            [INTERNET_RTT, LINE_RTT][net].as_micros() as u64,
            &self.senders[net],
        );
        let metrics = Metrics {
            raw_delay_us: rtt as i64 / 2,
            rtt_us: rtt,
            jitter_p95_us: 0,
            loss: sender.loss.map_or(0.0, |it| it.share),
        };
        let condition = match to {
            0 => Condition {
                sent_loss: sender.loss,
                ..Condition::default()
            },
            _ => Condition {
                estimated_bps: sender.bottleneck_bps,
                overloaded: sender.bottleneck_bps.is_some(),
                ..Condition::default()
            },
        };
        Report {
            from: self.relays[1 - to].id.clone(),
            link: Link {
                net: self.nets[net].clone(),
                up: moment.limits_bps[net] > 0.0,
                metrics,
            },
            rate_bps: if to == 1 { bps as u64 } else { 0 },
            sends: None,
            condition,
        }
    }

    fn read_table(&mut self) {
        let [sender, receiver] = &self.relays;
        for traffic in Traffic::ALL {
            let class = match traffic.media {
                Media::Video => traffic.mode as u8,
                Media::Audio => Extra::Audio.of(traffic.mode as u8),
            };
            let table = self.router.table(&receiver.id);
            let paths = table
                .as_ref()
                .and_then(|it| it.paths_of_class(class)?.get(&sender.id));
            self.takes_line[traffic.index()] =
                paths.is_some_and(|it| it[0].hops[0].net == self.nets[LINE]);
        }
    }
}

impl Policy for Routed {
    fn nets(&self, traffic: Traffic) -> &'static [usize] {
        match self.takes_line[traffic.index()] {
            true => &[LINE, INTERNET],
            false => &[INTERNET, LINE],
        }
    }

    fn observe(&mut self, moment: &Moment, bps: [f64; 2]) {
        self.now = self.now + Duration::from_secs(1);
        for (net, loss) in [(INTERNET, moment.internet_loss), (LINE, LINE_LOSS)] {
            let (sender, limit_bps) = (&mut self.senders[net], moment.limits_bps[net]);
            if limit_bps > 0.0 {
                sender.send(self.now, bps[net], loss, &mut self.rng);
                let is_policed = net == INTERNET && limit_bps < INTERNET_BPS;
                let is_found = sender.bottleneck_bps.is_some() || bps[net] > 0.8 * limit_bps;
                sender.bottleneck_bps = (is_policed && is_found).then_some(limit_bps as u64);
            }
        }
        for to in [0, 1] {
            let reports = [INTERNET, LINE].map(|net| self.report(to, net, moment, bps[net]));
            self.router.report(self.now, &self.relays[to].id, &reports);
        }
        if self.router.due().is_some_and(|due| due <= self.now) {
            let now = Now {
                time: self.now,
                unix_ms: 0,
            };
            self.router.recompute(now, &self.relays);
            self.read_table();
        }
    }
}

impl Sender {
    fn send(&mut self, now: Time, bps: f64, loss: f64, rng: &mut ChaCha8Rng) {
        let is_watched = self.loss.is_some_and(|it| it.share >= WATCHED_LOSS);
        let packets = bps / PACKET_BITS + if is_watched { PROBES.0 } else { PROBES.1 };
        let mut unit = || 1.0 - rng.random::<f64>();
        // Bursts begin at exponential distances, and have geometric lengths.
        let mut left = packets * loss / BURST + unit().ln();
        while left > 0.0 {
            self.counts.gaps += 1.0;
            self.counts.lost += (unit().ln() / (1.0 - 1.0 / BURST).ln()).floor() + 1.0;
            left += unit().ln();
        }
        self.counts.packets += packets;
        self.loss = Some(self.estimate.update(now, self.counts));
    }
}
