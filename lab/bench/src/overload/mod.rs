//! Twice the load that a node can carry, with its overload protection and without.
//!
//! A teacher's edge, a relay and a viewers' edge are in a row, and one of the last two has little CPU. An edge's load is
//! FLV viewers of one lesson, and a relay's is lessons with one viewer each. A chat runs over both.

mod cpu_limit;

use std::time::Duration;

use longspan_command::{Failure, Outcome, open_files};
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use self::cpu_limit::CpuLimit;
use crate::{
    audience::Audience,
    loopback::{Config, Loopback},
    report,
    room_log::members::Members,
    rtmp_publisher::Publisher,
    viewers::{Protocol, Server},
};

/// Goodput counts the frames that arrive within this time.
const ON_TIME: Duration = Duration::from_millis(250);
/// Each step of the search for the peak has this much more load.
const STEP: f64 = 1.25;
/// How long a step's new viewers join and catch up, and for how many seconds it is measured then.
const STEP_SETTLE: Duration = Duration::from_millis(1_500);
const STEP_SECONDS: u64 = 2;
/// The search ends when less than this share of the load arrives on time.
const MIN_ON_TIME: f64 = 0.8;
const UNPROTECTED: [(&str, &str); 1] = [("overload.cpu_percent", "0")];
const CHAT_MEMBERS: u32 = 6;
const CHAT_PER_S: u32 = 10;
const CHAT_BYTES: usize = 100;

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// The node that runs out of CPU
    #[arg(long, value_enum, default_value = "edge")]
    node: Node,
    /// Its CPU quota, in cores; without the permission to create a cgroup it gets one core
    #[arg(long, default_value_t = 0.2)]
    cores: f64,
    /// Bitrate of each lesson, in kbit/s
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(100..=50_000))]
    kbps: u32,
    /// Number of viewers (edge) or lessons (relay) at the node's peak (default: search for it)
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    peak: Option<u32>,
    /// Time from the start of the overload to the measurement, in seconds; the load rises in its first quarter
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=600))]
    settle: u64,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Node {
    Edge,
    Relay,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    if !(0.05..=1_024.0).contains(&args.cores) {
        let cores = args.cores;
        return Err(Failure::usage(format!(
            "--cores {cores}: must be between 0.05 and 1024"
        )));
    }
    open_files::raise();
    let (peak, unprotected) = Trial::run(args, &UNPROTECTED, async |trial| {
        let peak = trial.find_peak().await?;
        let overloaded = trial.overload(&peak).await?;
        Ok((peak, overloaded))
    })
    .await?;
    let protected = Trial::run(args, &[], async |trial| trial.overload(&peak).await).await?;
    Ok(report::report(
        0,
        json!({ "peak": peak.figures, "unprotected": unprotected, "protected": protected }),
    ))
}

/// What one load has resulted in.
struct Measurement {
    /// Viewers or lessons.
    load: usize,
    goodput_mbps: f64,
    figures: Value,
}

/// A backbone with its load.
struct Trial<'a> {
    args: &'a Args,
    backbone: &'a Loopback,
    /// The confined node.
    node: &'static str,
    cores: f64,
    chat: Members,
    publishers: JoinSet<Outcome>,
    audience: Audience,
}

impl Trial<'_> {
    /// Runs `work` on a new backbone, whose nodes have `settings` in their configuration.
    async fn run<T>(
        args: &Args,
        settings: &[(&str, &str)],
        work: impl AsyncFnOnce(&mut Trial<'_>) -> Outcome<T>,
    ) -> Outcome<T> {
        let config = Config {
            relays: 1,
            edges: 2,
            settings,
            ..Config::default()
        };
        let backbone = Loopback::start(config).await?;
        let joining = (CHAT_MEMBERS, 100.0);
        let chat = Members::join(
            &backbone.edges[1..],
            "chat",
            CHAT_BYTES,
            joining,
            rand::random,
        );
        let (chat, _) = chat.await?;
        let node = match args.node {
            Node::Edge => "edge-2",
            Node::Relay => "relay-1",
        };
        let limit = CpuLimit::apply(backbone.nodes.find(node)?.pid, args.cores)?;
        let mut trial = Trial {
            args,
            backbone: &backbone,
            node,
            cores: limit.cores,
            chat,
            publishers: JoinSet::new(),
            audience: Audience::new(Protocol::Flv, ON_TIME),
        };
        let outcome = work(&mut trial).await;
        drop((trial, limit));
        // A node that is too far behind to stop in time is killed, and the figures stay valid.
        let _ = backbone.nodes.stop().await;
        outcome
    }

    /// Raises the load in steps until frames are late. Returns the step with the highest goodput.
    async fn find_peak(&mut self) -> Outcome<Measurement> {
        let first = match self.args.node {
            Node::Edge => 500.0,
            Node::Relay => 50.0,
        };
        let first = (first * self.cores).ceil() as usize;
        let mut load = self.args.peak.map_or(first, |it| it as usize);
        let mut best: Option<Measurement> = None;
        loop {
            self.raise(load, STEP_SETTLE / 2).await?;
            // The first step also waits for the lesson's first key frame.
            sleep(STEP_SETTLE / if best.is_some() { 2 } else { 1 }).await;
            let step = self.measure(STEP_SECONDS).await?;
            eprintln!("{load}: goodput {:.1} Mbit/s", step.goodput_mbps);
            let is_late = step.goodput_mbps < MIN_ON_TIME * self.offered_mbps();
            let higher = best.filter(|it| it.goodput_mbps > step.goodput_mbps);
            let higher = higher.unwrap_or(step);
            if is_late || self.args.peak.is_some() {
                return Ok(higher);
            }
            best = Some(higher);
            load = (load as f64 * STEP).ceil() as usize;
        }
    }

    /// Offers twice the peak's load.
    async fn overload(&mut self, peak: &Measurement) -> Outcome<Value> {
        eprintln!("offering {}", 2 * peak.load);
        let settle = Duration::from_secs(self.args.settle);
        self.raise(2 * peak.load, settle / 4).await?;
        sleep(settle * 3 / 4).await;
        let settling = self.audience.take();
        let mut measured = self.measure(self.args.seconds).await?;
        let percent = 100.0 * measured.goodput_mbps / peak.goodput_mbps;
        measured.figures["goodput_percent_of_peak"] = report::round(percent, 1).into();
        measured.figures["disconnected_while_settling"] = settling.disconnected.into();
        Ok(measured.figures)
    }

    /// Adds viewers evenly over `time`, for a relay each with its lesson, until there are `load`.
    async fn raise(&mut self, load: usize, time: Duration) -> Outcome {
        let (began, before) = (Instant::now(), self.audience.count());
        for n in before..load {
            sleep_until(began + time.mul_f64((n - before) as f64 / (load - before) as f64)).await;
            let lesson = if self.args.node == Node::Relay { n } else { 0 };
            let stream = format!("class-{lesson}/teacher");
            if lesson == n {
                let mut publisher = Publisher::start(&self.backbone.rtmp[0], &stream).await?;
                publisher.pad_to(f64::from(self.args.kbps) * 1e3)?;
                publisher.stamp_audio();
                self.publishers
                    .spawn(async move { publisher.publish(|| {}).await });
            }
            self.audience
                .add(Server::plain(&self.backbone.edges[1]), stream);
        }
        Ok(())
    }

    fn offered_mbps(&self) -> f64 {
        self.audience.count() as f64 * f64::from(self.args.kbps) / 1e3
    }

    async fn measure(&mut self, seconds: u64) -> Outcome<Measurement> {
        let usage = || self.backbone.node_usage(self.node);
        let media = async {
            let (before, began) = (usage()?, Instant::now());
            self.audience.take();
            sleep(Duration::from_secs(seconds)).await;
            let took = began.elapsed().as_secs_f64();
            Ok::<_, Failure>((self.audience.take(), before, usage()?, took))
        };
        let (media, chat) = tokio::join!(media, self.chat.publish_all(CHAT_PER_S, seconds));
        let ((counts, before, after, took), (sent, chat)) = (media?, chat?);
        if let Some(Ok(Err(why))) = self.publishers.try_join_next() {
            return Err(why);
        }
        let mbps = |bytes: u64| bytes as f64 * 8.0 / 1e6 / took;
        let cpu = (after.cpu_us - before.cpu_us) as f64 / 1e6 / took / self.cores;
        let (load, goodput_mbps) = (self.audience.count(), mbps(counts.on_time_bytes));
        let figures = json!({
            "load": load,
            "cores": self.cores,
            "goodput_mbps": report::round(goodput_mbps, 1),
            "throughput_mbps": report::round(mbps(counts.bytes), 1),
            "audio_ms": counts.audio.json(),
            "video_ms": counts.video.json(),
            "message_ms": chat.arrival.json(),
            "lost_messages": (sent * u64::from(CHAT_MEMBERS)).saturating_sub(chat.delivered),
            "refused": counts.refused.values().sum::<u64>(),
            "disconnected": counts.disconnected,
            "cpu_percent": report::round(100.0 * cpu, 0),
            "rss_bytes": after.rss_bytes,
            "rss_growth_bytes": after.rss_bytes.saturating_sub(before.rss_bytes),
        });
        Ok(Measurement {
            load,
            goodput_mbps,
            figures,
        })
    }
}
