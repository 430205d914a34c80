//! `longspan bench lessons`: how late the frames of lessons are on one long link, with each congestion controller.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, BytesMut};
use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome};
use longspan_lab::world::Everywhere;
use longspan_proto::{
    ids::{Region, Track, TrackId},
    wire::{Flags, Frame, Priority},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Publisher, Subscription},
    repair::{self, policy::Mode},
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::{
    load,
    node_spec::Controller,
    relay_chain::{EmulationOptions, ORIGIN, RelayChain},
    report::{self, Distribution},
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of lessons, each 2.5 Mbit/s: 30 fps video with an 80 KB key frame every 2 s, plus audio
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    lessons: u32,
    /// Round-trip time of the link, in ms
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=2_000))]
    rtt: u64,
    /// Network profile applied to the link in addition to its delay
    #[arg(long, default_value = "internet")]
    profile: String,
    /// Measurement duration, in seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Congestion controllers to measure, one run each
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["ours", "cubic", "newreno", "bbr"])]
    congestion: Vec<Controller>,
    /// Random seed for packet loss and jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Video frames per second and per group, and bytes of a key frame.
const FPS: u64 = 30;
const GROUP_FRAMES: u64 = 60;
const KEY_BYTES: usize = 80_000;
/// Audio frames per second (AAC at 48 kHz) and per group, and bytes of each.
const AUDIO_FPS: u64 = 48;
const AUDIO_BYTES: usize = 300;
/// Bytes of each other video frame, so that the sum is 2.5 Mbit/s.
const DELTA_BYTES: usize = (625_000 - KEY_BYTES - 2 * AUDIO_FPS as usize * AUDIO_BYTES) / 59;
/// A frame is late if it takes this much longer than the one-way delay.
const MAX_QUEUEING: Duration = Duration::from_millis(250);
/// Bytes of the send time, in µs since the run began.
const STAMP: usize = 8;
/// Time limit for the first frame of each track, and the wait after it before the measurement.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(20);
const WARM_UP: Duration = Duration::from_secs(2);
/// Frames that arrive later than this after the last one was sent count as lost.
const LATE_FRAME_TIMEOUT: Duration = Duration::from_secs(5);
const VIEWER: &str = "viewer";
/// Any two different regions would do.
const REGIONS: [&str; 2] = ["cn-beijing", "sg"];

pub async fn run(args: &Args) -> Outcome<Value> {
    let everywhere = Everywhere::named(&args.profile).map_err(Failure::usage)?;
    let mut runs = serde_json::Map::new();
    for controller in &args.congestion {
        let name = serde_json::to_value(controller).map_err(Failure::failed)?;
        let name = name.as_str().unwrap_or_default().to_owned();
        eprintln!("{name}: measuring for {} s", args.seconds);
        runs.insert(
            name,
            run_controller(args, everywhere.clone(), *controller).await?,
        );
    }
    Ok(report::report(
        args.seed,
        json!({
            "lessons": args.lessons,
            "rtt_ms": args.rtt,
            "profile": args.profile,
            "offered_mbit_per_s": report::round(f64::from(args.lessons) * 2.5, 1),
            "controllers": runs,
        }),
    ))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Audio,
    Key,
    Delta,
}

impl Kind {
    const ALL: [Kind; 3] = [Kind::Audio, Kind::Key, Kind::Delta];

    fn name(self) -> &'static str {
        match self {
            Kind::Audio => "audio",
            Kind::Key => "video_key",
            Kind::Delta => "video_delta",
        }
    }

    fn of(priority: Priority) -> Kind {
        match priority {
            Priority::VideoKey => Kind::Key,
            Priority::VideoDelta => Kind::Delta,
            _ => Kind::Audio,
        }
    }
}

/// Shared by all publishers and subscribers of a run.
struct Run {
    began: Instant,
    /// Frames that were sent in this range are measured, in µs since the run began.
    from_us: AtomicU64,
    until_us: AtomicU64,
    /// Frames with a higher latency are late.
    late_after_us: u64,
    receive: Mutex<BTreeMap<Kind, KindCounts>>,
}

#[derive(Default)]
struct KindCounts {
    sent: u64,
    delivered: u64,
    late: u64,
    bytes: u64,
    latency: Option<Distribution>,
}

impl Run {
    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn is_measured(&self, sent_us: u64) -> bool {
        let from = self.from_us.load(Ordering::Relaxed);
        (from..self.until_us.load(Ordering::Relaxed)).contains(&sent_us)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Kind, KindCounts>> {
        self.receive.lock()
    }

    /// Counts a frame, and returns its send time. Both happen under the lock: a frame of the measurement must not be counted
    /// after the run has found none outstanding.
    fn send(&self, kind: Kind) -> u64 {
        let mut all = self.lock();
        let at_us = self.now_us();
        if self.is_measured(at_us) {
            all.entry(kind).or_default().sent += 1;
        }
        at_us
    }

    fn receive(&self, frame: Frame) {
        let kind = Kind::of(frame.priority);
        let bytes = frame.payload.len() as u64;
        let mut payload = frame.payload;
        if payload.len() < STAMP {
            return;
        }
        let sent = payload.get_u64();
        if !self.is_measured(sent) {
            return;
        }
        let took = self.now_us().saturating_sub(sent);
        let mut all = self.lock();
        let counts = all.entry(kind).or_default();
        counts.delivered += 1;
        counts.bytes += bytes;
        counts.late += u64::from(took > self.late_after_us);
        counts
            .latency
            .get_or_insert_with(Distribution::new)
            .record_us(took);
    }

    fn outstanding(&self) -> u64 {
        self.lock()
            .values()
            .map(|s| s.sent.saturating_sub(s.delivered))
            .sum()
    }
}

async fn run_controller(
    args: &Args,
    everywhere: Everywhere,
    controller: Controller,
) -> Outcome<Value> {
    let rtt = Duration::from_millis(args.rtt);
    let regions = REGIONS.map(|name| Region::new(name).expect("a name"));
    let edges = [(ORIGIN, 0), (VIEWER, 1)];
    let relays = RelayChain::start(
        &regions,
        Some(EmulationOptions {
            everywhere,
            seed: args.seed,
            edges: &edges,
            rtt: Some(rtt),
            controller,
            // Parity would hide what the controllers do.
            repair: repair::Config {
                forced: Some(Mode::Streams),
                ..repair::Config::default()
            },
            second_path: None,
        }),
    )?;
    let origin = relays.edge(ORIGIN, 0).await?;
    let viewer = relays.edge(VIEWER, 1).await?;
    let run = Arc::new(Run {
        began: Instant::now(),
        from_us: AtomicU64::new(u64::MAX),
        until_us: AtomicU64::new(u64::MAX),
        late_after_us: (rtt / 2 + MAX_QUEUEING).as_micros() as u64,
        receive: Mutex::default(),
    });
    let mut tasks = JoinSet::new();
    let (receiving, mut receiving_count) = watch::channel(0u32);
    let receiving = Arc::new(receiving);
    for lesson in 0..args.lessons {
        // The golden ratio spreads the lessons evenly over the time of a group.
        let share = (f64::from(lesson) * 0.618_033_988_75).fract();
        let start_delay = Duration::from_secs(2).mul_f64(share);
        for kind in [Kind::Audio, Kind::Key] {
            let track = track(lesson, kind);
            let publisher = origin.handle.publish(track.clone());
            tasks.spawn(send(run.clone(), publisher, kind, start_delay));
            let subscription = load::subscribe(&viewer.handle, track);
            tasks.spawn(receive(run.clone(), subscription, receiving.clone()));
        }
    }
    let expected = 2 * args.lessons;
    let all = tokio::time::timeout(
        FIRST_FRAME_TIMEOUT,
        receiving_count.wait_for(|n| *n >= expected),
    )
    .await
    .is_ok();
    if !all {
        return Err(Failure::failed(format!(
            "{} of {expected} tracks delivered a frame within {FIRST_FRAME_TIMEOUT:?}",
            *receiving_count.borrow()
        )));
    }
    tokio::time::sleep(WARM_UP).await;
    relays.link_reports(0);
    let from = run.now_us();
    run.until_us
        .store(from + args.seconds * 1_000_000, Ordering::Relaxed);
    run.from_us.store(from, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(args.seconds)).await;
    let reports = relays.link_reports(0);
    let deadline = Instant::now() + LATE_FRAME_TIMEOUT;
    while run.outstanding() > 0 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    tasks.shutdown().await;
    Ok(json!({
        "frames": frames(&run, args.seconds),
        "link": link(&reports),
    }))
}

fn track(lesson: u32, kind: Kind) -> TrackId {
    let mut track = load::track(&format!("lesson-{lesson}"));
    if kind == Kind::Audio {
        track.track = Track::new("audio").expect("a name");
    }
    track
}

/// Publishes the video or audio of a lesson until the task is aborted.
async fn send(run: Arc<Run>, publisher: Publisher, kind: Kind, start_delay: Duration) {
    tokio::time::sleep(start_delay).await;
    let (fps, group) = match kind {
        Kind::Audio => (AUDIO_FPS, AUDIO_FPS),
        _ => (FPS, GROUP_FRAMES),
    };
    let mut tick = interval(Duration::from_secs(1) / fps as u32);
    // After a delay the missing frames are sent at once: the rate is part of the measurement.
    tick.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for n in 0u64.. {
        tick.tick().await;
        let timestamp = n * 1_000_000 / fps;
        let first = n % group == 0;
        if first {
            publisher.group(n / group, timestamp, unix_micros());
        }
        let (priority, size) = match (kind, first) {
            (Kind::Audio, _) => (Priority::Realtime, AUDIO_BYTES),
            (_, true) => (Priority::VideoKey, KEY_BYTES),
            (_, false) => (Priority::VideoDelta, DELTA_BYTES),
        };
        let mut payload = BytesMut::zeroed(size);
        (&mut payload[..STAMP]).put_u64(run.send(Kind::of(priority)));
        let frame = Frame {
            timestamp,
            flags: Flags {
                key: first,
                ..Flags::default()
            },
            priority,
            payload: payload.freeze(),
        };
        publisher.frame(frame);
    }
}

async fn receive(
    run: Arc<Run>,
    mut subscription: Subscription,
    receiving: Arc<watch::Sender<u32>>,
) {
    let mut first = true;
    while let Some(event) = subscription.next().await {
        if let LocalEvent::Frame { frame, .. } = event {
            if std::mem::take(&mut first) {
                receiving.send_modify(|n| *n += 1);
            }
            run.receive(frame);
        }
    }
}

fn frames(run: &Run, seconds: u64) -> Value {
    let all = run.lock();
    let mut kinds = serde_json::Map::new();
    let (mut bytes, mut sent, mut late) = (0, 0, 0);
    for kind in Kind::ALL {
        let Some(receive) = all.get(&kind) else {
            continue;
        };
        let lost = receive.sent.saturating_sub(receive.delivered);
        (bytes, sent, late) = (
            bytes + receive.bytes,
            sent + receive.sent,
            late + receive.late + lost,
        );
        let share = (receive.late + lost) as f64 / receive.sent.max(1) as f64;
        kinds.insert(
            kind.name().to_owned(),
            json!({
                "latency_ms": receive.latency.as_ref().map(Distribution::json),
                "lost": lost,
                // Frames that were late or lost.
                "late_share": report::round(share, 5),
            }),
        );
    }
    let mut figures = kinds;
    let goodput = bytes as f64 * 8.0 / 1e6 / seconds as f64;
    figures.insert(
        "goodput_mbit_per_s".into(),
        report::round(goodput, 2).into(),
    );
    let share = late as f64 / f64::from(u32::try_from(sent).unwrap_or(u32::MAX)).max(1.0);
    figures.insert("late_share".into(), report::round(share, 5).into());
    Value::Object(figures)
}

/// Statistics of the QUIC connection, from the reports of the sending relay, and of the emulated link.
fn link(reports: &[Value]) -> Value {
    let values_of = |pointer: &str| -> Vec<u64> {
        let of = |line: &Value| line.pointer(pointer).and_then(Value::as_u64);
        reports.iter().filter_map(of).collect()
    };
    let increase_of = |pointer: &str| {
        let values = values_of(pointer);
        values
            .last()
            .zip(values.first())
            .map_or(0, |(last, first)| last - first)
    };
    let peer = |key: &str| format!("/links/relay-2/{key}");
    let sent = increase_of(&peer("sent_bytes"));
    let repeated = increase_of(&peer("lost_bytes"));
    let windows = values_of(&peer("congestion_window"));
    let mut sorted = windows.clone();
    sorted.sort_unstable();
    let at = |share: f64| sorted.get(((sorted.len().max(1) - 1) as f64 * share) as usize);
    // One value per second.
    let over_time: Vec<u64> = windows
        .iter()
        .step_by(10)
        .map(|bytes| bytes / 1_000)
        .collect();
    json!({
        "sent_bytes": sent,
        "sent_packets": increase_of(&peer("sent_packets")),
        // QUIC retransmits what it declares lost.
        "repeated_share": report::round(repeated as f64 / sent.max(1) as f64, 5),
        "lost_packets": increase_of("/emulated/lost"),
        "queue_drops": increase_of("/emulated/queue_full"),
        "window_bytes": { "min": at(0.0), "p50": at(0.5), "max": at(1.0) },
        "window_kb_each_second": over_time,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lesson_is_two_and_a_half_megabit() {
        let group = KEY_BYTES
            + (GROUP_FRAMES as usize - 1) * DELTA_BYTES
            + 2 * AUDIO_FPS as usize * AUDIO_BYTES;
        let bits_per_s = group as f64 * 8.0 / 2.0;
        assert!((bits_per_s / 2.5e6 - 1.0).abs() < 0.001, "{bits_per_s}");
        assert_eq!(GROUP_FRAMES, 2 * FPS);
    }

    #[test]
    fn link_figures_are_differences_of_counters() {
        let line = |n: u64| {
            json!({
                "links": { "relay-2": {
                    "sent_bytes": 1_000 + 100 * n, "lost_bytes": 10 * n, "sent_packets": n,
                    "congestion_window": 5_000 * (n + 1),
                } },
                "emulated": { "lost": n, "queue_full": 0, "overflowed": 0 },
            })
        };
        let link = link(&[line(0), line(1), line(2)]);
        assert_eq!(link["sent_bytes"], 200);
        assert_eq!(link["repeated_share"], 0.1);
        assert_eq!(link["lost_packets"], 2);
        assert_eq!(
            link["window_bytes"],
            json!({ "min": 5_000, "p50": 10_000, "max": 15_000 })
        );
    }
}
