//! One room with many members on several edges: latency and CPU time of its messages, and how fast members join.
//!
//! * `members`: joins all members, inside this process, and publishes for them.
//! * `connection`, `frames`: a minimal WebSocket client.
//! * `reader_threads`, `receiver`: read the connections and count the messages in `counters`.
//! * `receive_time`: when data reached the machine, according to the kernel.
//! * `low_priority`: threads that leave the cores to the nodes.
//! * `chart`: figures by room size as SVG.

#[cfg(feature = "plots")]
mod chart;
mod connection;
pub mod counters;
mod frames;
pub mod low_priority;
pub mod members;
mod reader_threads;
mod receive_time;
mod receiver;

use std::{path::PathBuf, time::Duration};

use longspan_command::{Failure, Outcome, Role};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};

use self::{counters::Counters, members::Members};
use crate::{
    disk, floor,
    loopback::{Config, Loopback},
    report,
    usage::Usage,
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of room members, each with its own WebSocket; comma-separated values run one room of each size
    #[arg(long, value_delimiter = ',', default_value = "100", value_parser = clap::value_parser!(u32).range(1..=50_000))]
    members: Vec<u32>,
    /// With several room sizes, plot the results at the first rate to this file
    #[arg(long)]
    svg: Option<PathBuf>,
    /// Messages per second, broadcast to all members; comma-separated values run in order
    #[arg(long, value_delimiter = ',', default_value = "20", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: Vec<u32>,
    /// Duration of each rate, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Number of edges to spread the members over
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=20))]
    edges: u32,
    /// Message body size, in bytes
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(32..=16_000))]
    size: u32,
    /// Joins per second
    #[arg(long, default_value_t = 1_000.0)]
    joins: f64,
    /// Size of the room state before members join, in bytes
    #[arg(long, default_value_t = 16 << 10, value_parser = clap::value_parser!(u32).range(0..=3 << 20))]
    state: u32,
    /// Number of times to kill (SIGKILL) and restart the leader of the room's log, afterwards, at the first rate
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    leader_kills: u32,
    /// Directory for node data; use /dev/shm to exclude disk syncs (default: a temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Random seed for the members' sessions
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

const ROOM: &str = "bench-log";
/// Bytes of a value in a large state. A body may have 16 KB.
const MAX_VALUE: usize = 16_000;
/// Bytes of a value in a small state.
const SMALL_VALUE: usize = 1_000;
/// States with more bytes than this have large values.
const SMALL_STATE: u32 = 128 << 10;
/// Bytes of the time stamp in a body, with its JSON syntax.
const STAMP_BYTES: u32 = 20;
/// Open files of a process in addition to the sockets of its members.
const SPARE_FILES: u64 = 512;
/// The comparison with plain TCP writes uses at most this many sockets, for this many seconds.
const FLOOR_RUN: (u32, u64) = (1_000, 3);
/// Number of disk writes in the comparison.
const DISK_SYNCS: u32 = 100;
/// Seconds between two kills of a leader, and how long it is down.
const KILL_EVERY: u64 = 6;
const DOWN_TIME: Duration = Duration::from_millis(1_500);
/// Wait after joining, until its work is done, before CPU time is measured.
const SETTLE: Duration = Duration::from_secs(1);

pub async fn run(args: &Args) -> Outcome<Value> {
    if args.svg.is_some() && !cfg!(feature = "plots") {
        return Err(crate::missing_feature("--svg", "plots"));
    }
    if !(args.joins > 0.0 && args.joins <= 100_000.0) {
        let joins = args.joins;
        return Err(Failure::usage(format!(
            "--joins {joins}: must be greater than 0 and at most 100000 per second"
        )));
    }
    let most = args.members.iter().max().copied().unwrap_or_default();
    allow_files(u64::from(most) + SPARE_FILES)?;
    let mut sizes = Vec::new();
    for members in &args.members {
        sizes.push(run_size(args, *members).await?);
    }
    #[cfg(feature = "plots")]
    if let Some(file) = &args.svg {
        let title = "A room's messages, by its members";
        let text = chart::svg(title, &chart_figures(&sizes));
        crate::svg::write(file, &text)?;
    }
    let all = match <[Value; 1]>::try_from(sizes) {
        Ok([one]) => one,
        Err(sizes) => json!({ "sizes": sizes }),
    };
    Ok(report::report(args.seed, all))
}

/// The figures of the chart, by room size.
#[cfg(feature = "plots")]
fn chart_figures(sizes: &[Value]) -> Vec<chart::Figure> {
    let figure = |name, of: fn(&Value) -> &Value, unit: f64| chart::Figure {
        name,
        points: sizes
            .iter()
            .filter_map(|size| {
                let first = size["rates"].get(0).unwrap_or(size);
                let value = [of(first), of(size)].into_iter().find_map(Value::as_f64)?;
                Some((size["members"].as_f64()?, report::round(value / unit, 1)))
            })
            .collect(),
    };
    vec![
        figure("delivery p99, ms", |it| &it["delivery_ms"]["p99"], 1.0),
        figure("edge CPU a delivery, µs", |it| &it["us_per_delivery"], 1.0),
        figure(
            "edge memory a member, KiB",
            |it| &it["rss_bytes_per_member"],
            1_024.0,
        ),
    ]
}

/// Runs a room with `members` members.
async fn run_size(args: &Args, members: u32) -> Outcome<Value> {
    let mut rng = ChaCha8Rng::seed_from_u64(args.seed);
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let config = Config {
        edges: args.edges as usize,
        dir: Some(&dir),
        ..Config::default()
    };
    let backbone = Loopback::start(config).await?;
    let filler = args.size.saturating_sub(STAMP_BYTES) as usize;
    let mut session = || rng.random::<u128>();
    let edges = &backbone.edges;
    // One member publishes the state of the room before the others join.
    let (teacher, _) = Members::join(edges, ROOM, filler, (1, 1.0), &mut session).await?;
    if args.state > 0 {
        let value = if args.state > SMALL_STATE {
            MAX_VALUE
        } else {
            SMALL_VALUE
        };
        teacher.fill_state(args.state as usize, value).await?;
    }
    drop(teacher);
    let empty = backbone.usage(Role::Edge)?;
    eprintln!("joining {members} members at {}/s", args.joins);
    let joining = (members, args.joins);
    let (room, joined) = Members::join(edges, ROOM, filler, joining, &mut session).await?;
    eprintln!("all members joined after {:.1?}", joined.took);
    tokio::time::sleep(SETTLE).await;
    let full = backbone.usage(Role::Edge)?;
    let mut rates = Vec::new();
    for rate in &args.rate {
        eprintln!("{rate} messages/s for {} s", args.seconds);
        let before = CpuTime::of(&backbone)?;
        let (sent, counters) = room.publish_all(*rate, args.seconds).await?;
        let cpu = CpuTime::of(&backbone)?.since(&before);
        let figures = figures((args.seconds, members), *rate, sent, &counters, &cpu);
        eprintln!("{figures}");
        rates.push(figures);
    }
    let kills = match args.leader_kills {
        0 => Value::Null,
        kills => kill_leaders(args.rate[0], kills, &backbone, &room).await?,
    };
    drop(room);
    backbone.nodes.stop().await?;
    drop(backbone);
    let subscribers = members.min(FLOOR_RUN.0);
    let size = args.size;
    let floor =
        tokio::task::spawn_blocking(move || floor::us_per_write(subscribers, size, FLOOR_RUN.1));
    let floor = floor.await.map_err(Failure::failed)??;
    let syncing = tokio::task::spawn_blocking(move || disk::sync(&dir, size as usize, DISK_SYNCS));
    let sync = syncing.await.map_err(Failure::failed)?;
    let sync = sync.map_err(Failure::failed)?;
    for figures in &mut rates {
        let us = figures["us_per_delivery"].as_f64().unwrap_or_default();
        figures["us_per_delivery_by_floor"] = report::round(us / floor, 2).into();
    }
    let member_memory = full.rss_bytes.saturating_sub(empty.rss_bytes);
    let joins_per_s = f64::from(members) / joined.took.as_secs_f64();
    let mut all = json!({
        "members": members,
        "edges": args.edges,
        "size_bytes": args.size,
        "state_bytes": args.state,
        "joins_per_s": report::round(joins_per_s, 1),
        "snapshot_ms": joined.counters.join.json(),
        "rss_bytes_per_member": member_memory / u64::from(members),
        "rss_bytes_edges": full.rss_bytes,
        "floor_tcp_us_per_write": report::round(floor, 2),
        "disk_sync_ms": sync.json(),
    });
    let figures = match <[Value; 1]>::try_from(rates) {
        Ok([one]) => one,
        Err(rates) => json!({ "rates": rates }),
    };
    all = report::merge(all, figures);
    if !kills.is_null() {
        all["leader_kills"] = kills;
    }
    Ok(all)
}

/// Kills the leader repeatedly while members publish. Measures the time from each kill to the first ack of a
/// message that was due after it.
async fn kill_leaders(
    rate: u32,
    kills: u32,
    backbone: &Loopback,
    room: &Members,
) -> Outcome<Value> {
    let killing = async {
        let mut ticks = tokio::time::interval(Duration::from_secs(KILL_EVERY));
        let mut killed = Vec::new();
        for _ in 0..kills {
            ticks.tick().await;
            let Some(leader) = backbone.log_leader().await else {
                return Err(Failure::failed("the room's log has no leader"));
            };
            // Members also publish for a moment before the first kill.
            tokio::time::sleep(DOWN_TIME).await;
            killed.push(room.now_us());
            backbone.nodes.kill(&leader).await?;
            tokio::time::sleep(DOWN_TIME).await;
            backbone.nodes.restart(&leader).await?;
        }
        Ok(killed)
    };
    let publishing = room.publish_all(rate, KILL_EVERY * u64::from(kills));
    let (killed, published) = tokio::join!(killing, publishing);
    let (killed, (sent, counters)) = (killed?, published?);
    let mut again = report::Distribution::new();
    for at in &killed {
        let after = counters.acks.iter().filter(|(due, _)| due >= at);
        if let Some(first) = after.map(|(_, acked)| *acked).min() {
            again.record_us(first - at);
        }
    }
    let acked = counters.ack_count();
    Ok(json!({
        "killed": killed.len(),
        "publishing_again_ms": again.json(),
        "sent": sent,
        "acked": acked,
        "refused": counters.errors,
        "connections_lost": counters.disconnects,
        "gaps": counters.gaps,
        "duplicates": counters.duplicates,
        "skipped": counters.skipped,
        "missing": (acked * room.count() as u64).saturating_sub(counters.delivered),
        "ack_ms": counters.ack.json(),
    }))
}

/// CPU time in µs.
#[derive(Debug, Clone, Copy)]
struct CpuTime {
    edges: u64,
    relays: u64,
    /// Of this process, which has all members.
    members: u64,
}

impl CpuTime {
    fn of(backbone: &Loopback) -> Outcome<CpuTime> {
        Ok(CpuTime {
            edges: backbone.usage(Role::Edge)?.cpu_us,
            relays: backbone.usage(Role::Relay)?.cpu_us,
            members: Usage::own().cpu_us,
        })
    }

    fn since(&self, before: &CpuTime) -> CpuTime {
        CpuTime {
            edges: self.edges - before.edges,
            relays: self.relays - before.relays,
            members: self.members - before.members,
        }
    }
}

fn figures(
    (seconds, members): (u64, u32),
    rate: u32,
    sent: u64,
    counters: &Counters,
    cpu: &CpuTime,
) -> Value {
    let per = |cpu_us: u64, count: u64| report::round(cpu_us as f64 / count.max(1) as f64, 2);
    let acked = counters.ack_count();
    let due = acked * u64::from(members);
    json!({
        "rate_per_s": rate,
        "acked_per_s": report::round(acked as f64 / seconds as f64, 1),
        "sent": sent,
        "acked": acked,
        "refused": counters.errors,
        "connections_lost": counters.disconnects,
        "ack_ms": counters.ack.json(),
        "delivery_ms": counters.delivery.json(),
        // Until the message is in the socket: the members wait for cores that the edges use.
        "arrival_ms": counters.arrival.json(),
        "gaps": counters.gaps,
        "duplicates": counters.duplicates,
        "skipped": counters.skipped,
        "missing": due.saturating_sub(counters.delivered),
        "us_per_delivery": per(cpu.edges, counters.delivered),
        "relays_us_per_message": per(cpu.relays, acked),
        // The members use CPU time that the edges cannot have.
        "generator_us_per_delivery": per(cpu.members, counters.delivered),
    })
}

/// Raises the limit of open files for this process and its children.
fn allow_files(wanted: u64) -> Outcome {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    let maximum = limit.maximum.map(|maximum| maximum.max(wanted));
    let raised = Rlimit {
        current: Some(wanted),
        maximum,
    };
    setrlimit(Resource::Nofile, raised).map_err(|error| {
        let hard = limit
            .maximum
            .map_or("none".to_owned(), |hard| hard.to_string());
        Failure::failed(format!(
            "this many members require {wanted} open files in one process; the limit is {hard} (ulimit -Hn) and \
             cannot be raised: {error}"
        ))
    })
}
