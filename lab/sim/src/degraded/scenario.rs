//! Draws a backbone, its lessons and its degradations from a seed, and says what the network has room for.

use std::time::Duration;

use crate::Rng;

/// The rate of a link that is not narrowed, in bit/s.
pub(super) const WIDE: u64 = 100_000_000;
/// The bitrate of a lesson's audio, and that with the headers of one packet for each frame.
pub(super) const AUDIO: u64 = 48_000;
const AUDIO_ON_LINK: u64 = 72_000;
/// A path has room for a bitrate if it carries this multiple of it, for headers, retransmissions and key frames.
const MARGIN: f64 = 1.3;
/// How long a degradation lasts, and how long the lessons are watched after it.
const DEGRADED: Duration = Duration::from_secs(12);
const HEALED: Duration = Duration::from_secs(7);

/// The kinds of scenarios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// [`Fault::LargePackets`]
    LargePackets,
    /// [`Fault::PortPair`]
    PortPair,
    /// [`Fault::Ecmp`]
    Ecmp,
    /// [`Fault::Narrow`]
    Narrow,
    /// [`Fault::Uploads`]
    Uploads,
    /// One [`Fault::Outage`] or several, on a link that is half full.
    Outages,
    /// [`Fault::Uplink`]
    Uplink,
    /// [`Fault::Cpu`]
    Cpu,
    /// One fault, to which a second one is added.
    Mixed,
}

impl Kind {
    /// Successive seeds have them in this order.
    pub const ALL: [Kind; 9] = [
        Kind::LargePackets,
        Kind::PortPair,
        Kind::Ecmp,
        Kind::Narrow,
        Kind::Uploads,
        Kind::Outages,
        Kind::Uplink,
        Kind::Cpu,
        Kind::Mixed,
    ];
}

/// A degradation of the direct link in the lessons' direction, or of a relay. Rates are in bit/s.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Fault {
    /// Packets above so many bytes are dropped.
    LargePackets(usize),
    /// The pair of ports in use is policed to this rate, or blocked with 0.
    PortPair(u64),
    /// The pair of ports in use loses this percentage.
    Ecmp(u64),
    /// The link has this rate.
    Narrow(u64),
    /// So many TCP connections share the link, which has this rate.
    Uploads(u64, u64),
    /// The link loses everything, in both directions.
    Outage,
    /// All links of the sending relay share this rate.
    Uplink(u64),
    /// The receiving relay handles so many packets a second, and the relay that the lessons cross is killed.
    Cpu(u32),
}

/// Lessons from one site to another.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The seed of its world.
    pub seed: u64,
    /// What it is about.
    pub kind: Kind,
    /// The bitrate of each lesson's video.
    pub lessons: Vec<u64>,
    /// The RTT of the direct link.
    pub rtt: Duration,
    /// The RTT over a third relay, if there is one.
    pub detour: Option<Duration>,
    /// A third of the lessons go to an edge of that relay instead. With [`Kind::Narrow`] its link narrows, too.
    pub has_third_site: bool,
    /// The queue of each bottleneck.
    pub queue: Duration,
    /// Links between relays lose this share of their packets at any rate.
    pub loss: f64,
    /// The mean number of packets that they lose in a row.
    pub burst: f64,
    /// What is degraded, for how long, one after another. The first is the state in which the lessons begin.
    pub phases: Vec<(Vec<Fault>, Duration)>,
}

impl Scenario {
    /// 20 lessons of 300 to 1,000 kbit/s.
    pub fn draw(seed: u64) -> Scenario {
        let rng = &mut Rng::new(seed);
        let kind = Kind::ALL[seed as usize % Kind::ALL.len()];
        let rtt = Duration::from_millis(between(rng, 30, 200));
        let longer = rtt + Duration::from_millis(between(rng, 20, 60));
        let mut scenario = Scenario {
            seed,
            kind,
            lessons: Vec::from_iter((0..20).map(|_| between(rng, 250_000, 950_000))),
            rtt,
            detour: rng.percent(50).then_some(longer),
            has_third_site: kind == Kind::Uplink,
            queue: Duration::from_millis(between(rng, 20, 200)),
            loss: if rng.percent(50) { 0.003 } else { 0.0 },
            burst: 4.0,
            phases: Vec::new(),
        };
        let load = scenario.audio() + scenario.video();
        let fault = |rng: &mut Rng, kind| match kind {
            Kind::LargePackets => Fault::LargePackets(between(rng, 600, 1_150) as usize),
            Kind::PortPair if rng.percent(50) => Fault::PortPair(0),
            Kind::PortPair => Fault::PortPair(load * between(rng, 5, 70) / 100),
            Kind::Ecmp => Fault::Ecmp(between(rng, 10, 50)),
            Kind::Uploads => {
                let flows = between(rng, 1, 3);
                Fault::Uploads(flows, load * (flows + 1) * between(rng, 100, 130) / 100)
            }
            Kind::Uplink => Fault::Uplink(load * between(rng, 25, 170) / 100),
            Kind::Cpu => Fault::Cpu((load / 6_000 * between(rng, 130, 200) / 100) as u32),
            _ => Fault::Narrow(load * between(rng, 15, 170) / 100),
        };
        let mut phases = match kind {
            Kind::Outages => {
                let half_full = Fault::Narrow(2 * load);
                let mut phases = vec![(vec![half_full], Duration::ZERO)];
                for _ in 0..between(rng, 1, 3) {
                    let outage = Duration::from_millis(between(rng, 300, 2_000));
                    phases.extend([
                        (vec![half_full, Fault::Outage], outage),
                        (vec![half_full], HEALED),
                    ]);
                }
                phases
            }
            Kind::Mixed => {
                let first = [Kind::Narrow, Kind::Uploads][rng.below(2) as usize];
                let second =
                    [Kind::LargePackets, Kind::PortPair, Kind::Ecmp][rng.below(3) as usize];
                let mut faults = [fault(rng, first), fault(rng, second)];
                faults.swap(0, rng.below(2) as usize);
                vec![
                    (vec![faults[0]], DEGRADED / 2),
                    (faults.into(), DEGRADED / 2),
                ]
            }
            _ => vec![(vec![fault(rng, kind)], DEGRADED)],
        };
        if kind != Kind::Outages {
            phases.insert(0, (Vec::new(), Duration::ZERO));
            phases.push((Vec::new(), HEALED));
        }
        scenario.detour = match kind {
            // The lessons begin on the detour, whose relay is then killed.
            Kind::Cpu => Some(rtt * 2 / 3),
            Kind::LargePackets | Kind::Uplink => Some(longer),
            _ => scenario.detour,
        };
        scenario.phases = phases;
        scenario
    }

    /// A few lessons of 1 Mbit/s over a link with an RTT of 100 ms, and one fault of this kind.
    pub fn small(kind: Kind, seed: u64) -> Scenario {
        let ms = Duration::from_millis;
        let (lessons, queue, usual, fault) = match kind {
            Kind::LargePackets => (2, ms(100), WIDE, Fault::LargePackets(1_000)),
            Kind::PortPair => (2, ms(100), WIDE, Fault::PortPair(seed % 2 * 1_000_000)),
            Kind::Ecmp => (2, ms(100), WIDE, Fault::Ecmp(30)),
            Kind::Uploads => (3, ms(100), 10_000_000, Fault::Uploads(2, 10_000_000)),
            Kind::Outages => (4, ms(50), 9_000_000, Fault::Outage),
            Kind::Uplink => (3, ms(50), WIDE, Fault::Uplink(1_500_000)),
            Kind::Cpu => (4, ms(100), WIDE, Fault::Cpu(1_000)),
            Kind::Narrow | Kind::Mixed => (4, ms(50), 50_000_000, Fault::Narrow(1_000_000)),
        };
        let usual = Fault::Narrow(usual);
        let duration = if fault == Fault::Outage {
            ms(1_000)
        } else {
            DEGRADED
        };
        Scenario {
            seed,
            kind,
            lessons: vec![950_000; lessons],
            rtt: ms(100),
            detour: match kind {
                Kind::LargePackets | Kind::Uplink => Some(ms(140)),
                Kind::Cpu => Some(ms(70)),
                _ => None,
            },
            has_third_site: kind == Kind::Uplink,
            queue,
            loss: 0.0,
            burst: 4.0,
            phases: vec![
                (vec![usual], Duration::ZERO),
                (vec![fault, usual], duration),
                (vec![usual], HEALED),
            ],
        }
    }

    fn audio(&self) -> u64 {
        self.lessons.len() as u64 * AUDIO_ON_LINK
    }

    fn video(&self) -> u64 {
        self.lessons.iter().sum()
    }

    /// Whether the best single path has room for the audio, and for the video beside it.
    pub(super) fn room(&self, faults: &[Fault]) -> [bool; 2] {
        let (mut direct, mut uplink) = (WIDE as f64, WIDE as f64);
        for fault in faults {
            match *fault {
                Fault::LargePackets(_) | Fault::Outage => direct = 0.0,
                Fault::Narrow(rate) => direct = direct.min(rate as f64),
                // Uploads yield to bursts, so a fair share needs no margin.
                Fault::Uploads(flows, rate) => {
                    direct = direct.min(MARGIN * (rate / (flows + 1)) as f64)
                }
                Fault::Uplink(rate) => uplink = rate as f64,
                // Other ports pass, and the processor has time for the lessons.
                Fault::PortPair(_) | Fault::Ecmp(_) | Fault::Cpu(_) => {}
            }
        }
        let best = uplink.min(if self.detour.is_some() {
            WIDE as f64
        } else {
            direct
        });
        [self.audio(), self.audio() + self.video()].map(|needed| MARGIN * needed as f64 <= best)
    }
}

fn between(rng: &mut Rng, low: u64, high: u64) -> u64 {
    low + rng.below(high - low + 1)
}
