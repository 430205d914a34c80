//! `longspan bench`: performance measured from outside on real processes, and `longspan lab`: emulated networks.
//!
//! Each bench prints one object (`-o table|json`) with its command line, the seed and the machine. docs/benchmarks.md has
//! the latest results. The modules are named after the benches, apart from these:
//!
//! * `testbed`: a whole backbone in an emulated network.
//! * `relay_chain`, `node_spec`, `node_process`: relays in a row without a controller.
//! * `load`: publishes frames and measures what arrives; `webrtc` does both for browsers' protocol.
//! * `broadcast`: the server of `floor --quic`, and its load.
//! * `report`, `usage`, `disk`: figures, CPU time and memory, disk writes.
//! * `assertion`: the option `--assert`.

mod assertion;
mod border;
mod broadcast;
mod chain;
mod congestion;
mod disk;
mod edge_lost;
mod failover;
mod fanout;
mod floor;
mod history;
mod join;
pub mod lab;
mod load;
mod node_process;
mod node_spec;
mod overlay;
mod relay_chain;
mod report;
mod room_log;
mod routes;
mod testbed;
mod transcode;
mod usage;
mod webrtc;

use std::{path::PathBuf, process::exit};

use longspan_command::{Context, Failure, Outcome, output, signals::Signals};
use longspan_lab::tun::space;
use serde_json::Value;
use tokio::runtime::Runtime;

use self::{assertion::Assertion, lab::run::enter_namespaces};

/// The options of `longspan bench`.
#[derive(Debug, Clone, clap::Args)]
pub struct Bench {
    /// Exit with 1 unless a figure of the report keeps this, for example full_ms.p99<=250 (also >= and =; may
    /// be given more than once)
    #[arg(long = "assert", global = true, value_name = "FIGURE<=NUMBER")]
    assertions: Vec<Assertion>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Verb {
    /// The least that any forwarder pays here: sealed datagrams, TCP writes, or a plain program on QUIC
    Floor(floor::Args),
    /// One publisher, many receivers, one relay: CPU of a delivered frame, latency, memory
    Fanout(fanout::Args),
    /// What each further relay on the way adds
    Chain(chain::Args),
    /// From subscribing to the newest key frame, at a cold and at a warm edge
    Join(join::Args),
    /// A viewer's or a publisher's edge is lost: how long until it goes on at another
    EdgeLost(edge_lost::Args),
    /// How long a lesson's far end sees nothing when a link or a relay on its way fails
    Failover(failover::Args),
    /// A room's members under faults for minutes: what of their messages is lost, repeated, out of order
    History(history::Args),
    /// Lessons over one long link, under each congestion controller
    Lessons(congestion::Args),
    /// A lesson over one link that loses packets, with each kind of delivery: what is on time, at how many bytes
    Border(border::Args),
    /// One room with many members over several edges: acks, deliveries, joins, CPU and memory
    Log(room_log::Args),
    /// Computing all paths, and those that one link's change touches
    Routes(routes::Args),
    /// Converting a stream's sound between AAC and Opus
    Transcode(transcode::Args),
    /// How long paths between regions take, direct, over the overlay, and at best
    Overlay(overlay::Args),
    /// The server of `floor --quic`
    #[command(hide = true)]
    Broadcast {
        /// What it is told.
        #[arg(long)]
        spec: PathBuf,
    },
    /// A node as a bench starts it
    #[command(hide = true)]
    Node {
        /// What it is told.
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
        Verb::Log(args) => block_on(room_log::run(args))?,
        Verb::Routes(args) => routes::run(args),
        Verb::Transcode(args) => transcode::run(args)?,
        Verb::Overlay(args) => overlay::run(args)?,
        Verb::Broadcast { spec } => return broadcast::serve(spec),
        Verb::Node { spec } => return node_spec::run(spec),
    };
    match &bench.verb {
        Verb::Overlay(_) => overlay::print(&report, context.format)?,
        _ => output::object(context.format, &report)?,
    }
    checked.and_then(|()| assertion::check(&bench.assertions, &report))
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
            () = signals.stop() => Err(Failure::failed("stopped before its end")),
        }
    });
    // Does not wait for blocking tasks, which may take long.
    runtime.shutdown_background();
    outcome
}
