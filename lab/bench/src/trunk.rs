//! Many lessons over one link: a relay's CPU time per Gbit and per thread, and the frames' latency.

use std::{
    collections::BTreeMap,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_lab::{
    wan::{Loss, Profile},
    world::Everywhere,
};
use longspan_relay::node::{Publisher, Subscription};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{sleep_until, timeout_at},
};

use crate::{
    border::lesson::{self, AUDIO, Arrival, KINDS, MESSAGES, PATIENCE, Planned, VIDEO, WARM_UP},
    frames, load,
    node_spec::{Sizing, Tuning},
    regions,
    relay_chain::{Emulation, RelayChain},
    report::{self, Distribution},
    usage::{self, Usage},
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of lessons, each with 2.5 Mbit/s of video and audio
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    lessons: u32,
    /// Number of relays in a row, each in its own process
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=3))]
    relays: u32,
    /// Forwarding threads of each node
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16))]
    threads: u32,
    /// Emulate the link between the first two relays, with this packet loss as a ratio from 0 to 1
    #[arg(long)]
    loss: Option<f64>,
    /// Round-trip time of the emulated link, in ms
    #[arg(long, default_value_t = 200, requires = "loss", value_parser = clap::value_parser!(u64).range(1..=2_000))]
    rtt: u64,
    /// Measurement duration, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// Random seed for packet loss
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Any different regions would do.
const REGIONS: [&str; 3] = ["sg", "cn-beijing", "hk"];
const LINK_CAPACITY: u64 = 10_000_000_000;

/// A frame of one of the lessons.
pub struct Scheduled {
    pub at: Duration,
    /// Index of the publishers.
    pub track: usize,
    pub planned: Planned,
}

/// What arrived of the measured frames.
#[derive(Default)]
struct Received {
    bytes: u64,
    /// Of video and of audio.
    latency: [Distribution; 2],
}

pub async fn run(args: &Args) -> Outcome<Value> {
    let (relays, profile) = start(args).await?;
    let (origin, viewer) = (relays.origin().await?, relays.viewer().await?);
    let names = (0..args.lessons)
        .flat_map(|n| [VIDEO, AUDIO].map(|kind| format!("{}-{n}", KINDS[kind].name)));
    let tracks: Vec<_> = names.map(|name| load::track(&name)).collect();
    let publishers: Vec<_> = tracks
        .iter()
        .map(|it| origin.handle.publish(it.clone()))
        .collect();
    let mut subscriptions: Vec<_> = tracks
        .into_iter()
        .map(|it| load::subscribe(&viewer.handle, it))
        .collect();
    load::subscribed(&mut subscriptions).await?;
    if let Some(profile) = &profile {
        relays.set_first_link(profile)?;
    }

    let schedule = schedule(args.lessons, args.seconds);
    let end = WARM_UP + Duration::from_secs(args.seconds);
    let first_measured = schedule.partition_point(|frame| frame.at < WARM_UP);
    let measured = (schedule.len() - first_measured) as u64;
    eprintln!(
        "measuring for {} s, after a warm-up of {WARM_UP:?}",
        args.seconds
    );
    let (began, received) = (Instant::now(), Arc::new(Mutex::new(Received::default())));
    let mut receivers = JoinSet::new();
    for (track, subscription) in subscriptions.into_iter().enumerate() {
        receivers.spawn(receive(
            subscription,
            track % 2,
            began,
            first_measured,
            received.clone(),
        ));
    }
    // A thread of its own: Tokio's timers would send the frames of each millisecond together.
    thread::spawn(move || publish(&publishers, &schedule, began));
    let pids = relays.relays.iter().map(|relay| relay.pid);
    let pids: Vec<u32> = pids.chain([std::process::id()]).collect();
    let cpu_us = || Vec::from_iter(pids.iter().copied().map(usage::cpu_us_by_thread));
    sleep_until((began + WARM_UP).into()).await;
    let before = cpu_us();
    sleep_until((began + end).into()).await;
    let after = cpu_us();
    let memory: Vec<_> = pids.iter().map(|pid| Usage::of(*pid)).collect();
    let connections = 1 + viewer.handle.debug()["lanes"]
        .as_array()
        .map_or(0, Vec::len);
    // Each ends with its track.
    let _ = timeout_at((began + end + PATIENCE).into(), receivers.join_all()).await;

    let received = received.lock();
    let gbit = received.bytes as f64 * 8.0 / 1e9;
    let mut processes: Vec<Value> = (before.iter().zip(&after).zip(memory))
        .map(|((before, after), memory)| figures(before, after, memory, gbit))
        .collect();
    let generator = processes.pop();
    let [video, audio] = &received.latency;
    Ok(report::report(
        args.seed,
        json!({
            "mbit_per_s": report::round(gbit * 1e3 / args.seconds as f64, 1),
            "connections": connections,
            "relays": processes,
            // From the publishers' edge to the viewers' edge.
            "latency_ms": { "video": video.json(), "audio": audio.json() },
            "lost": measured.saturating_sub(video.count() + audio.count()),
            // Both edges, which use CPU time that the relays cannot have.
            "generator": generator,
        }),
    ))
}

/// The relays, and the profile that their first link is to get.
async fn start(args: &Args) -> Outcome<(RelayChain, Option<Profile>)> {
    let regions = regions(&REGIONS[..args.relays as usize]);
    let sizing = Sizing {
        threads: args.threads as usize,
        link_capacity: LINK_CAPACITY,
    };
    let (mut emulation, mut profile) = (None, None);
    if let Some(mean) = args.loss {
        if args.relays != 2 {
            return Err(Failure::usage("--loss requires --relays 2"));
        }
        let lossy = Profile {
            loss: Loss::GilbertElliott { mean, burst: 4.0 },
            ..Profile::named("clean").map_err(Failure::failed)?
        };
        lossy.check().map_err(Failure::usage)?;
        profile = Some(lossy);
        emulation = Some(Emulation {
            everywhere: Everywhere::named("clean").map_err(Failure::failed)?,
            seed: args.seed,
            rtt: Some(Duration::from_millis(args.rtt)),
            second_path: None,
        });
    }
    let tuning = Tuning {
        sizing: Some(sizing),
        ..Tuning::default()
    };
    let relays = RelayChain::start(&regions, emulation, tuning).await?;
    Ok((relays, profile))
}

/// The frames of all lessons in the order of their times.
pub fn schedule(lessons: u32, seconds: u64) -> Vec<Scheduled> {
    let mut plan = lesson::plan(seconds);
    plan.retain(|planned| planned.kind != MESSAGES);
    let mut frames = Vec::new();
    for n in 0..lessons {
        frames.extend(plan.iter().map(|planned| Scheduled {
            at: planned.at + frames::offset(n.into()),
            track: 2 * n as usize + planned.kind,
            planned: *planned,
        }));
    }
    frames.retain(|frame| frame.at < WARM_UP + Duration::from_secs(seconds));
    frames.sort_by_key(|frame| frame.at);
    frames
}

fn publish(publishers: &[Publisher], schedule: &[Scheduled], began: Instant) {
    for (number, Scheduled { at, track, planned }) in schedule.iter().enumerate() {
        thread::sleep(at.saturating_sub(began.elapsed()));
        let frame = planned.frame(number, began.elapsed());
        frames::send(&publishers[*track], planned.group, frame);
    }
}

async fn receive(
    mut subscription: Subscription,
    kind: usize,
    began: Instant,
    first_measured: usize,
    received: Arc<Mutex<Received>>,
) {
    while let Some(frame) = load::next_frame(&mut subscription).await {
        let bytes = frame.payload.len() as u64;
        let arrival = Arrival::of(frame.payload, began.elapsed());
        if arrival.number >= first_measured {
            let mut received = received.lock();
            received.bytes += bytes;
            received.latency[kind].record(arrival.took);
        }
    }
}

/// The figures of one process, from the CPU time of its threads.
fn figures(
    before: &BTreeMap<String, u64>,
    after: &BTreeMap<String, u64>,
    memory: Option<Usage>,
    gbit: f64,
) -> Value {
    let used = |(name, us): (&String, &u64)| us.saturating_sub(*before.get(name).unwrap_or(&0));
    let per_gbit = |us: u64| report::round(us as f64 / 1e6 / gbit, 3);
    let forwarding = after
        .iter()
        .filter(|(name, _)| name.starts_with("forward-"));
    json!({
        "cpu_s_per_gbit": per_gbit(after.iter().map(used).sum()),
        "cpu_s_per_gbit_by_thread": Vec::from_iter(forwarding.map(used).map(per_gbit)),
        "rss_bytes": memory.map(|it| it.rss_bytes),
    })
}
