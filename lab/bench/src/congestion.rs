//! `longspan bench lessons`: how late the frames of lessons are on one long link, with each congestion controller.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_lab::world::Everywhere;
use longspan_proto::wire::{Frame, Priority};
use longspan_relay::{
    node::{Publisher, Subscription},
    repair::policy::Mode,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::{
    frames::{self, Shape, Stamp},
    load::{self, FIRST_FRAME_TIMEOUT, LATE_FRAME_TIMEOUT, Started},
    node_spec::{Controller, Tuning},
    regions,
    relay_chain::{Emulation, RelayChain},
    report::{self, Distribution},
    wait,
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

/// AAC at 48 kHz.
const AUDIO: Shape = Shape::uniform("audio", 48, 48, 300);
/// With the audio it has 2.5 Mbit/s.
const VIDEO: Shape = Shape {
    size: (625_000 - 80_000 - 2 * AUDIO.fps * AUDIO.size) / 59,
    ..Shape::video(2_500)
};
/// A frame is late if it takes this much longer than the one-way delay.
const MAX_QUEUEING: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The wait after the first frame of each track, before the measurement.
const WARM_UP: Duration = Duration::from_secs(2);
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

/// The kind of a frame, as the report names it.
fn kind(priority: Priority) -> &'static str {
    match priority {
        Priority::VideoKey => "video_key",
        Priority::VideoDelta => "video_delta",
        _ => "audio",
    }
}

/// Shared by all publishers and subscribers of a run.
struct Run {
    began: Instant,
    /// Frames that were sent in this range are measured.
    measured: OnceLock<Range<Duration>>,
    /// Frames with a higher latency are late.
    late_after: Duration,
    started: Started,
    counts: Mutex<BTreeMap<&'static str, KindCounts>>,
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
    fn is_measured(&self, sent: Duration) -> bool {
        let measured = self.measured.get();
        measured.is_some_and(|range| range.contains(&sent))
    }

    /// Counts a frame, and returns its send time. Both happen under the lock: a frame of the measurement must not be counted
    /// after the run has found none outstanding.
    fn send(&self, priority: Priority) -> Duration {
        let mut all = self.counts.lock();
        // As exact as its stamp.
        let sent = Duration::from_micros(self.began.elapsed().as_micros() as u64);
        if self.is_measured(sent) {
            all.entry(kind(priority)).or_default().sent += 1;
        }
        sent
    }

    fn receive(&self, frame: Frame) {
        let stamp = Stamp::read(&frame.payload);
        let Some(stamp) = stamp.filter(|stamp| self.is_measured(stamp.sent)) else {
            return;
        };
        let took = self.began.elapsed().saturating_sub(stamp.sent);
        let mut all = self.counts.lock();
        let counts = all.entry(kind(frame.priority)).or_default();
        counts.delivered += 1;
        counts.bytes += frame.payload.len() as u64;
        counts.late += u64::from(took > self.late_after);
        counts.latency.get_or_insert_default().record(took);
    }

    fn outstanding(&self) -> u64 {
        self.counts
            .lock()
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
    let emulation = Emulation {
        everywhere,
        seed: args.seed,
        rtt: Some(rtt),
        second_path: None,
    };
    let mut tuning = Tuning {
        controller,
        ..Tuning::default()
    };
    // Parity would hide what the controllers do.
    tuning.repair.forced = Some(Mode::Streams);
    let relays = RelayChain::start(&regions(&REGIONS), Some(emulation), tuning).await?;
    let (origin, viewer) = (relays.origin().await?, relays.viewer().await?);
    let run = Arc::new(Run {
        began: Instant::now(),
        measured: OnceLock::new(),
        late_after: rtt / 2 + MAX_QUEUEING,
        started: Started::default(),
        counts: Mutex::default(),
    });

    let mut tasks = JoinSet::new();
    for lesson in 0..args.lessons.into() {
        for shape in [AUDIO, VIDEO] {
            let track = frames::track("bench", &format!("lesson-{lesson}"), shape.name);
            let publisher = origin.handle.publish(track.clone());
            tasks.spawn(send(run.clone(), publisher, shape, frames::offset(lesson)));
            tasks.spawn(receive(run.clone(), load::subscribe(&viewer.handle, track)));
        }
    }
    let tracks = 2 * args.lessons;
    run.started.wait(tracks, FIRST_FRAME_TIMEOUT).await?;
    tokio::time::sleep(WARM_UP).await;

    let earlier = relays.link_reports().len();
    let (from, duration) = (run.began.elapsed(), Duration::from_secs(args.seconds));
    run.measured.get_or_init(|| from..from + duration);
    tokio::time::sleep(duration).await;
    let reports = relays.link_reports().split_off(earlier);
    let is_complete = async || run.outstanding() == 0;
    wait::until(LATE_FRAME_TIMEOUT, POLL_INTERVAL, is_complete).await;
    tasks.shutdown().await;
    Ok(json!({
        "frames": frames(&run, args.seconds),
        "link": link(&reports),
    }))
}

/// Publishes the video or audio of a lesson until the task is aborted.
async fn send(run: Arc<Run>, publisher: Publisher, shape: Shape, start_delay: Duration) {
    tokio::time::sleep(start_delay).await;
    let sending = |priority| run.send(priority);
    shape.publish(publisher, sending).await;
}

async fn receive(run: Arc<Run>, mut subscription: Subscription) {
    if load::next_frame(&mut subscription).await.is_some() {
        run.started.add();
    }
    while let Some(frame) = load::next_frame(&mut subscription).await {
        run.receive(frame);
    }
}

fn frames(run: &Run, seconds: u64) -> Value {
    let all = run.counts.lock();
    let mut kinds = serde_json::Map::new();
    let (mut bytes, mut sent, mut late) = (0, 0, 0);
    for (&kind, receive) in all.iter() {
        let lost = receive.sent.saturating_sub(receive.delivered);
        (bytes, sent, late) = (
            bytes + receive.bytes,
            sent + receive.sent,
            late + receive.late + lost,
        );
        let share = (receive.late + lost) as f64 / receive.sent.max(1) as f64;
        kinds.insert(
            kind.to_owned(),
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
        let bits_per_s = VIDEO.bits_per_s() + AUDIO.bits_per_s();
        assert!((bits_per_s / 2.5e6 - 1.0).abs() < 0.001, "{bits_per_s}");
        assert_eq!(VIDEO.group, 2 * VIDEO.fps);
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
