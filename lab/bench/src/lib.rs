//! `longspan bench`: performance measured from outside on real processes, and `longspan lab`: emulated networks.
//!
//! Each bench prints one object (`-o table|json`) with its command line, the seed and the machine. docs/benchmarks.md has
//! the latest results. The modules are named after the benches, apart from these:
//!
//! * `testbed`: a whole backbone in an emulated network.
//! * `loopback`: the same on loopback. Both are a `longspan_command::local::backbone`, with `etcd` if they need one;
//!   `fake_clock` sets the date.
//! * `relay_chain`, `node_spec`, `node_process`: relays in a row without a controller.
//! * `embedded_edge`: an edge inside this process. `runtime`: threads for its tasks. `wait`: polling.
//! * `load`: publishes `frames` and measures what arrives; `webrtc` does both for browsers' protocol, and
//!   `rtmp_publisher` publishes as an encoder does.
//! * `viewers`: light RTMP, FLV and HLS viewers; `viewer_fanout` measures them at an edge or a `peer_server`.
//! * `member_socket`: the WebSocket of a member of a room.
//! * `audience`: viewers that retry and stall as players do.
//! * `broadcast`: the server of `floor --quic`, and its load; `plain_trunk`: the same for `--lessons`.
//! * `report`, `usage`, `cost`, `disk`: figures, CPU time and memory, disk writes. `svg`: what plots share.
//! * `assertion`: the option `--assert`.

mod assertion;
mod audience;
mod border;
mod broadcast;
mod chain;
mod class;
mod congestion;
mod control;
mod cost;
mod disk;
mod economy;
mod edge_lost;
mod embedded_edge;
mod etcd;
mod failover;
mod fake_clock;
mod fanout;
mod floor;
mod frames;
mod history;
mod join;
pub mod lab;
mod load;
mod loopback;
mod member_socket;
mod node_process;
mod node_spec;
mod overlay;
mod overload;
#[cfg(feature = "peers")]
mod peer_server;
mod plain_trunk;
mod record;
mod relay_chain;
mod report;
mod room_log;
mod routes;
mod rtmp_publisher;
mod runtime;
mod svg;
mod testbed;
mod transcode;
mod trunk;
mod usage;
mod viewer_fanout;
mod viewers;
mod wait;
mod webrtc;
mod year;

use std::{path::PathBuf, process::exit};

use longspan_command::{Context, Failure, Outcome, output, signals::Signals};
use longspan_lab::tun::space;
use longspan_proto::ids::Region;
use serde_json::Value;
use tokio::runtime::Runtime;

use self::{assertion::Assertion, lab::run::enter_namespaces};

/// The options of `longspan bench`.
#[derive(Debug, Clone, clap::Args)]
pub struct Bench {
    /// Exit with 1 unless a figure in the report meets this condition, such as full_ms.p99<=250 (also >= and =;
    /// repeatable)
    #[arg(long = "assert", global = true, value_name = "FIGURE<=NUMBER")]
    assertions: Vec<Assertion>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Verb {
    /// Measure the baseline cost of forwarding on this machine: encrypted datagrams, TCP writes or plain QUIC
    Floor(floor::Args),
    /// Measure fan-out through one relay or edge: CPU per delivered frame, latency, memory
    Fanout(fanout::Args),
    /// Measure classes with cameras and microphones over WebRTC: classes per core, memory, latency, backbone traffic
    Meeting(webrtc::meeting::Args),
    /// Measure many lessons over one link: CPU per Gbit and per thread, latency, memory
    Trunk(trunk::Args),
    /// Measure the overhead of each additional relay on a path
    Chain(chain::Args),
    /// Measure the time from subscribing to the latest key frame, at a cold and a warm edge
    Join(join::Args),
    /// Measure how long a viewer or publisher takes to resume at another edge when its edge fails
    EdgeLost(edge_lost::Args),
    /// Measure the media gap when a link or relay on the path fails
    Failover(failover::Args),
    /// Check a room's messages for loss, duplicates and reordering under repeated faults
    History(history::Args),
    /// Compare congestion controllers with lessons over one long-distance link
    Lessons(congestion::Args),
    /// Compare delivery modes over a lossy link: on-time frames and bandwidth overhead
    Border(border::Args),
    /// Compare the cost and the stalls of routing policies over a simulated school day
    Economy(economy::Args),
    /// Measure one large room across several edges: acks, deliveries, joins, CPU and memory
    Log(room_log::Args),
    /// Measure a large class with video and chat across three regions while a relay is killed
    Class(class::Args),
    /// Measure goodput and latency at twice the load that a node can carry, with and without overload protection
    Overload(overload::Args),
    /// Measure full route computation and incremental updates after a link change
    Routes(routes::Args),
    /// Measure controllers and etcd under thousands of nodes and rooms: publisher latency, failover, memory
    Control(control::Args),
    /// Measure a school year of classes: size of etcd, memory, failover and the latency of lists as history grows
    Year(year::Args),
    /// Measure the CPU time and memory of an edge that records many streams
    Record(record::Args),
    /// Measure audio transcoding between AAC and Opus
    Transcode(transcode::Args),
    /// Compare latency between regions: direct, over the overlay, and optimal
    Overlay(overlay::Args),
    /// Run the server for `floor --quic`
    #[command(hide = true)]
    Broadcast {
        /// Specification file
        #[arg(long)]
        spec: PathBuf,
    },
    /// Run the viewers for `class`
    #[command(hide = true)]
    ClassViewers {
        #[command(flatten)]
        students: class::Students,
        /// HTTP addresses of the edges
        #[arg(required = true)]
        edges: Vec<String>,
    },
    /// Run a node for a benchmark
    #[command(hide = true)]
    Node {
        /// Specification file
        #[arg(long)]
        spec: PathBuf,
    },
}

/// Runs a bench and prints its report.
pub fn run(bench: &Bench, context: &Context) -> Outcome {
    report::start();
    let mut checked = Ok(());
    let report = match &bench.verb {
        Verb::Floor(args) if args.quic => block_on(floor::quic(args))?,
        Verb::Floor(args) => floor::run(args)?,
        Verb::Fanout(args) => block_on(fanout::run(args))?,
        Verb::Meeting(args) => block_on(webrtc::meeting::run(args))?,
        Verb::Trunk(args) => block_on(trunk::run(args))?,
        Verb::Chain(args) => block_on(chain::run(args))?,
        Verb::Join(args) => block_on(join::run(args))?,
        Verb::EdgeLost(args) => edge_lost::run(args)?,
        Verb::Failover(args) => failover::run(args)?,
        Verb::History(args) => {
            let report;
            (report, checked) = history::run(args)?;
            report
        }
        Verb::Lessons(args) => block_on(congestion::run(args))?,
        Verb::Border(args) => block_on(border::run(args))?,
        Verb::Economy(args) => economy::run(args)?,
        Verb::Log(args) => block_on(room_log::run(args))?,
        Verb::Class(args) => block_on(class::run(args))?,
        Verb::ClassViewers { students, edges } => block_on(students.watch(edges))?,
        Verb::Overload(args) => block_on(overload::run(args))?,
        Verb::Routes(args) => routes::run(args),
        Verb::Control(args) => block_on(control::run(args))?,
        Verb::Year(args) => block_on(year::run(args))?,
        Verb::Record(args) => block_on(record::run(args))?,
        Verb::Transcode(args) => transcode::run(args)?,
        Verb::Overlay(args) => overlay::run(args)?,
        Verb::Broadcast { spec } => return broadcast::serve(spec),
        Verb::Node { spec } => return node_spec::run(spec),
    };
    match &bench.verb {
        Verb::Overlay(_) => overlay::print(&report, context.format)?,
        Verb::Economy(_) => economy::print(&report, context.format)?,
        _ => output::object(context.format, &report)?,
    }
    checked.and_then(|()| assertion::check(&bench.assertions, &report))
}

/// The error for an option that needs a feature which this build lacks.
fn missing_feature(option: &str, feature: &str) -> Failure {
    Failure::failed(format!(
        "{option} is not available in this build; build with: cargo build --release --features {feature}"
    ))
}

/// For names in the code, which are valid.
fn regions(names: &[&str]) -> Vec<Region> {
    let region = |name: &&str| Region::new(name).expect("a name");
    names.iter().map(region).collect()
}

fn block_on(bench: impl Future<Output = Outcome<Value>>) -> Outcome<Value> {
    floor::check_proc()?;
    run_until_signal(bench)
}

/// Runs a bench that needs an emulated network. Call it before there are threads: outside of the namespaces of a
/// lab it starts this program again inside of them, and exits with its exit code.
fn in_lab<T>(bench: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    if !space::is_inner() && !space::inside() {
        exit(enter_namespaces()?.into());
    }
    run_until_signal(bench)
}

/// Runs `bench` until it ends or a signal arrives. Its processes and folders are dropped in both cases.
fn run_until_signal<T>(bench: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let outcome = runtime.block_on(async {
        let mut signals = Signals::at_terminal(false)?;
        tokio::select! {
            outcome = bench => outcome,
            () = signals.stop() => Err(Failure::failed("interrupted before completion")),
        }
    });
    // Does not wait for blocking tasks, which may take long.
    runtime.shutdown_background();
    outcome
}
