//! Lessons over links that are degraded but not down, with the QUIC library and congestion control. One question is asked of
//! every run: where the best single path had room for audio or video, how much of it was late?

mod scenario;

use std::{ops::AddAssign, time::Duration};

use longspan_lab::wan::{Direction, Jitter, Loss, Profile, Rate};
use longspan_proto::{
    ids::{Region, Zone},
    time::Time,
    wire::Priority,
};
use longspan_relay::repair::policy::DEADLINE;

pub use scenario::{Fault, Kind, Scenario};

use crate::{
    Layout, Setup, Tables, World,
    impairment::{Cpu, Impairments, Policer},
    quic::Quic,
};

/// The shares of audio and of video that should be on time.
pub const AIMS: [f64; 2] = [0.995, 0.98];

/// Nodes join and measure their links; then the lessons run before the first change.
const SETTLE: Duration = Duration::from_secs(8);
const WARM_UP: Duration = Duration::from_secs(6);
/// Audio and video count from this long after each change.
const GRACE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];
/// The interval of audio and video frames, and how many are a group of each.
const FRAME: Duration = Duration::from_millis(40);
const GROUP: [u64; 2] = [25, 50];
/// A key frame is so many times as large as the others.
const KEY_FACTOR: u64 = 8;
/// The age from which an edge has no use for video, in ms.
const BUDGET_MS: u32 = 4_000;
/// The one-way delay between an edge and its relay.
const NEAR: Duration = Duration::from_micros(500);
/// The burst that a policer allows, in bytes.
const BURST: f64 = 30_000.0;
/// The relays of the publishers' site, of the viewers' site, and of the third one.
const SOURCE: usize = 0;
const SINK: usize = 1;
const THIRD: usize = 2;
/// The link between the first two, and that from the first to the third.
const DIRECT: usize = 0;
const TO_THIRD: usize = 1;

/// Frames for which the network had room.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Share {
    /// All of them.
    pub frames: u64,
    /// Those that reached the viewer's edge within the deadline.
    pub on_time: u64,
}

impl Share {
    /// The share that was on time; 1 without frames.
    pub fn ratio(self) -> f64 {
        if self.frames == 0 {
            1.0
        } else {
            self.on_time as f64 / self.frames as f64
        }
    }
}

impl AddAssign for Share {
    fn add_assign(&mut self, other: Share) {
        self.frames += other.frames;
        self.on_time += other.on_time;
    }
}

/// The result of a scenario. Each pair is for audio and for video.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outcome {
    /// While there was room, without the time after each change.
    pub shares: [Share; 2],
    /// All frames, by the second from the first change.
    pub seconds: Vec<[Share; 2]>,
    /// The share of all that was on time, as the viewers' edges measure it.
    pub measured: [f64; 2],
}

/// Plays a scenario.
pub fn play(scenario: &Scenario, quic: &Quic) -> Outcome {
    let setup = Setup {
        quic: Some(quic.clone()),
        ..Setup::new(scenario.seed, Tables::Controllers(1))
    };
    let mut world = World::new(layout(scenario), setup);
    world.run(SETTLE);
    change(&mut world, scenario, &[], &scenario.phases[0].0);
    begin_lessons(&mut world, scenario);
    world.run(WARM_UP);
    let (began, mut counted) = (world.now, Vec::new());
    measured(&mut world);
    for pair in scenario.phases.windows(2) {
        let (faults, duration) = &pair[1];
        change(&mut world, scenario, &pair[0].0, faults);
        // What is still on its way at the next change is not counted.
        counted.push((
            scenario.room(faults),
            world.now,
            world.now + *duration - DEADLINE,
        ));
        world.run(*duration);
    }
    let mut outcome = Outcome {
        measured: measured(&mut world),
        ..Outcome::default()
    };
    for (room, from, until) in counted {
        for media in (0..2).filter(|media| room[*media]) {
            outcome.shares[media] += on_time(&world, media, from + GRACE[media], until);
        }
    }
    for second in 0..world.now.saturating_since(began + DEADLINE).as_secs() {
        let [from, until] = [second, second + 1].map(|second| began + Duration::from_secs(second));
        (outcome.seconds).push([0, 1].map(|media| on_time(&world, media, from, until)));
    }
    outcome
}

/// Since the last call.
fn measured(world: &mut World) -> [f64; 2] {
    let mut times = [[Duration::ZERO; 2]; 2];
    for viewer in &mut world.viewers {
        let (time, [on_time, all]) = (
            viewer.punctuality.take(world.now),
            &mut times[viewer.stream % 2],
        );
        *on_time += time.on_time;
        *all += time.on_time + time.late + time.lost;
    }
    times.map(|[on_time, all]| on_time.div_duration_f64(all))
}

/// Of the audio (0) or video (1) that was published in this time.
fn on_time(world: &World, media: usize, from: Time, until: Time) -> Share {
    let mut share = Share::default();
    for viewer in world
        .viewers
        .iter()
        .filter(|viewer| viewer.stream % 2 == media)
    {
        let since = world.streams[viewer.stream].since;
        let before = |at: Time| {
            at.saturating_since(since)
                .as_micros()
                .div_ceil(FRAME.as_micros())
        };
        share.frames += before(until).saturating_sub(before(from)) as u64;
        let arrivals = viewer.arrivals.iter();
        let on_time =
            arrivals.filter(|[sent, at]| (from..until).contains(sent) && *at <= *sent + DEADLINE);
        share.on_time += on_time.count() as u64;
    }
    share
}

fn profile(scenario: &Scenario, bits_per_s: u64) -> Profile {
    Profile {
        jitter: Jitter::Exponential { share_of_rtt: 0.01 },
        loss: match scenario.loss > 0.0 {
            true => Loss::GilbertElliott {
                mean: scenario.loss,
                burst: scenario.burst,
            },
            false => Loss::None,
        },
        rate: Some(Rate {
            bits_per_s,
            queue: scenario.queue,
        }),
        ..Profile::default()
    }
}

/// A relay and an edge at each site.
pub(crate) fn layout(scenario: &Scenario) -> Layout {
    let sites = 2 + usize::from(scenario.detour.is_some());
    let mut layout = Layout::plain(sites, sites);
    for (at, node) in layout.nodes.iter_mut().enumerate() {
        let site = format!("site-{}", at % sites);
        node.region = Region::new(&site).expect("a slug");
        node.zone = Zone::new(&site).expect("a slug");
    }
    let wide = profile(scenario, scenario::WIDE);
    layout.link(SOURCE, SINK, [scenario.rtt / 2; 2], wide.clone());
    if let Some(rtt) = scenario.detour {
        layout.link(SOURCE, THIRD, [rtt / 4; 2], wide.clone());
        layout.link(THIRD, SINK, [rtt / 4; 2], wide);
    }
    for site in 0..sites {
        layout.link(site, sites + site, [NEAR; 2], Profile::default());
    }
    layout
}

/// Each lesson is a stream of audio and one of video. They begin within the time of a group.
fn begin_lessons(world: &mut World, scenario: &Scenario) {
    let edge = |world: &World, site| world.layout.relays + site;
    let bytes = |rate: u64, frames: u64| rate * frames * FRAME.as_millis() as u64 / 8_000;
    for (lesson, rate) in scenario.lessons.iter().enumerate() {
        let audio = (Priority::Realtime, bytes(scenario::AUDIO, 1) as usize);
        let delta = bytes(*rate, GROUP[1]) / (GROUP[1] - 1 + KEY_FACTOR);
        let video = [
            (Priority::VideoKey, KEY_FACTOR * delta),
            (Priority::VideoDelta, delta),
        ];
        let video = video.map(|(priority, bytes)| (priority, bytes as usize));
        let site = if scenario.has_third_site && lesson % 3 == 0 {
            THIRD
        } else {
            SINK
        };
        for (shape, frames) in [[audio; 2], video].into_iter().zip(GROUP) {
            let stream = world.add_small_stream(edge(world, SOURCE), FRAME, frames);
            world.streams[stream].shape = Some(shape);
            world.publish(stream);
            world.view(edge(world, site), stream, BUDGET_MS);
        }
        let mean = FRAME.as_micros() as u64 * GROUP[1] / scenario.lessons.len() as u64;
        let pause = Duration::from_micros(world.rng.below(2 * mean));
        world.run_until(world.now + pause);
    }
}

/// Replaces the faults `before`. Those that stay keep their state.
fn change(world: &mut World, scenario: &Scenario, before: &[Fault], faults: &[Fault]) {
    world.log(format_args!("faults: {faults:?}"));
    for fault in before.iter().filter(|fault| !faults.contains(fault)) {
        let impairments = &mut world.links[DIRECT].impairments[0];
        match fault {
            Fault::LargePackets(_) | Fault::PortPair(_) | Fault::Ecmp(_) => {
                *impairments = Impairments::default()
            }
            Fault::Uploads(..) => world
                .uploads
                .iter_mut()
                .for_each(|upload| upload.is_over = true),
            Fault::Uplink(_) => world.nodes[SOURCE].uplink = None,
            Fault::Cpu(_) => world.nodes[SINK].cpu = None,
            Fault::Narrow(_) | Fault::Outage => {}
        }
    }
    let rate = faults.iter().find_map(|fault| match fault {
        Fault::Narrow(rate) | Fault::Uploads(_, rate) => Some(*rate),
        _ => None,
    });
    for (side, rate) in [rate, None].into_iter().enumerate() {
        let profile = match faults.contains(&Fault::Outage) {
            true => Profile::blackhole(),
            false => profile(scenario, rate.unwrap_or(scenario::WIDE)),
        };
        if scenario.has_third_site && scenario.kind == Kind::Narrow {
            world.set_profile(TO_THIRD, side, profile.clone());
        }
        world.set_profile(DIRECT, side, profile);
    }
    let conn = world.links[DIRECT].conns[0].and_then(|id| world.conn(id));
    let port = conn.map_or(0, |conn| conn.port);
    for fault in faults.iter().filter(|fault| !before.contains(fault)) {
        let impairments = &mut world.links[DIRECT].impairments[0];
        match *fault {
            Fault::LargePackets(bytes) => impairments.max_bytes = Some(bytes),
            Fault::PortPair(rate) => {
                let burst = if rate > 0 { BURST } else { 0.0 };
                impairments.policed = Some((port, Policer::new(world.now, rate as f64, burst)));
            }
            Fault::Ecmp(percent) => impairments.lossy = Some((port, percent)),
            Fault::Uploads(flows, _) => (0..flows).for_each(|_| world.start_upload(DIRECT, 0)),
            Fault::Uplink(bits_per_s) => {
                let rate = Some(Rate {
                    bits_per_s,
                    queue: scenario.queue,
                });
                let profile = Profile {
                    rate,
                    ..Profile::default()
                };
                world.nodes[SOURCE].uplink = Some(Direction::new(Duration::ZERO, profile, 0));
            }
            Fault::Cpu(packets_per_s) => {
                world.nodes[SINK].cpu = Some(Cpu::new(packets_per_s));
                world.kill(THIRD);
            }
            Fault::Narrow(_) | Fault::Outage => {}
        }
    }
}
