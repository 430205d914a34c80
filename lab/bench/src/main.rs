//! `longspan-bench`: performance measured from outside on real processes, and programs in emulated networks (`lab`).
//!
//! Each bench prints one object (`-o table|json`) with its command line, the seed and the machine. docs/benchmarks.md has
//! the latest results. The modules are named after the benches, apart from these:
//!
//! * `testbed`: a whole backbone in an emulated network.
//! * `loopback`: the same on loopback. Both are a `longspan_command::local::backbone` of the `binary` under test, with
//!   `etcd` if they need one.
//! * `relay_chain`, `node_spec`, `node_process`: relays in a row without a controller.
//! * `embedded_edge`: an edge inside this process. `runtime`: threads for its tasks. `wait`: polling.
//! * `load`: publishes `frames` and measures what arrives; `webrtc` does both for browsers' protocol, and
//!   `rtmp_publisher` publishes as an encoder does.
//! * `viewers`: light RTMP, FLV and HLS viewers; `viewer_fanout` measures them at an edge or a `peer_server`.
//! * `member_socket`: the WebSocket of a member of a room.
//! * `report`, `usage`, `cost`: figures, CPU time and memory.
//! * `assertion`: the option `--assert`.

mod assertion;
mod binary;
mod border;
mod class;
mod control;
mod cost;
mod edge_lost;
mod embedded_edge;
mod etcd;
mod failover;
mod fanout;
mod frames;
mod history;
mod lab;
mod load;
mod loopback;
mod member_socket;
mod node_process;
mod node_spec;
mod peer_server;
mod relay_chain;
mod report;
mod rtmp_publisher;
mod runtime;
mod testbed;
mod usage;
mod viewer_fanout;
mod viewers;
mod wait;
mod webrtc;

use std::{
    path::PathBuf,
    process::{ExitCode, exit},
};

use clap::{Parser, Subcommand};
use longspan_command::{Context, Failure, Outcome, block_on, output, signals::Signals};
use longspan_lab::tun::space;
use longspan_proto::ids::Region;
use serde_json::Value;

use self::{assertion::Assertion, usage::Usage};

/// Benchmarks of Longspan on this machine, and emulated networks for any program
#[derive(Debug, Parser)]
#[command(name = "longspan-bench", version, max_term_width = 100)]
// No command uses the operator API of an existing backbone.
#[command(mut_arg("controller", |arg| arg.hide(true)))]
#[command(mut_arg("ca_file", |arg| arg.hide(true)))]
#[command(mut_arg("token_file", |arg| arg.hide(true)))]
struct Cli {
    /// The binary that runs controllers, relays and edges [default: longspan, beside this program]
    #[arg(long, global = true, value_name = "FILE", env = "LONGSPAN_BIN")]
    binary: Option<PathBuf>,
    /// Exit with 1 unless a figure in the report meets this condition, such as latency_ms.p99<=250 (also >= and =;
    /// repeatable)
    #[arg(long = "assert", global = true, value_name = "FIGURE<=NUMBER")]
    assertions: Vec<Assertion>,
    #[command(flatten)]
    context: Context,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    #[command(flatten)]
    Bench(Box<Bench>),
    /// Run programs on the hosts of an emulated network
    #[command(subcommand)]
    Lab(Box<lab::Verb>),
    /// Run a relay for a benchmark
    #[command(hide = true)]
    Node {
        /// Specification file
        #[arg(long)]
        spec: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
enum Bench {
    /// Measure fan-out through one relay or edge: CPU per delivered frame, latency, memory
    Fanout(fanout::Args),
    /// Measure classes with cameras and microphones over WebRTC: classes per core, memory, latency, backbone traffic
    Meeting(webrtc::meeting::Args),
    /// Measure how long a viewer or publisher takes to resume at another edge when its edge fails
    EdgeLost(edge_lost::Args),
    /// Measure the media gap when a link or relay on the path fails
    Failover(failover::Args),
    /// Check a room's messages for loss, duplicates and reordering under repeated faults
    History(history::Args),
    /// Compare delivery modes over a lossy link: on-time frames and bandwidth overhead
    Border(border::Args),
    /// Measure a large class with video and chat across three regions while a relay is killed
    Class(class::Args),
    /// Measure controllers and etcd under thousands of nodes and rooms: publisher latency, failover, memory
    Control(control::Args),
    /// Run the viewers for `class`
    #[command(hide = true)]
    ClassViewers {
        #[command(flatten)]
        students: class::Students,
        /// HTTP addresses of the edges
        #[arg(required = true)]
        edges: Vec<String>,
    },
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let outcome = match &cli.verb {
        Verb::Bench(bench) => run(bench, &cli),
        Verb::Lab(verb) => lab::run(verb, &cli.context),
        Verb::Node { spec } => block_on(node_spec::run(spec)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("longspan-bench: {failure}");
            failure.exit_code()
        }
    }
}

/// Runs a bench until it ends or a signal arrives. Its processes and folders are dropped in both cases.
fn run(bench: &Bench, cli: &Cli) -> Outcome {
    if Usage::of(std::process::id()).is_none() {
        return Err(Failure::failed("cannot measure: /proc is not available"));
    }
    binary::choose(cli.binary.as_deref());
    report::start();
    match bench {
        // The simulation starts no process and never yields, so signals keep their default action.
        Bench::Failover(args) if args.sim => return cli.print(&failover::sim::run(args)?),
        // A process can enter namespaces only before it has threads.
        Bench::Failover(_) | Bench::EdgeLost(_) | Bench::History(_)
            if !space::is_inner() && !space::inside() =>
        {
            exit(lab::enter_namespaces()?.into())
        }
        _ => {}
    }
    block_on(async {
        let mut signals = Signals::at_terminal(false)?;
        tokio::select! {
            outcome = measure(bench, cli) => outcome,
            () = signals.stop() => Err(Failure::failed("interrupted before completion")),
        }
    })
}

async fn measure(bench: &Bench, cli: &Cli) -> Outcome {
    let mut verdict = Ok(());
    let report = match bench {
        Bench::Fanout(args) => fanout::run(args).await?,
        Bench::Meeting(args) => webrtc::meeting::run(args).await?,
        Bench::EdgeLost(args) => edge_lost::run(args).await?,
        Bench::Failover(args) => failover::run(args).await?,
        Bench::History(args) => {
            let report;
            (report, verdict) = history::run(args).await?;
            report
        }
        Bench::Border(args) => border::run(args).await?,
        Bench::Class(args) => class::run(args).await?,
        Bench::Control(args) => control::run(args).await?,
        Bench::ClassViewers { students, edges } => students.watch(edges).await?,
    };
    verdict.and(cli.print(&report))
}

impl Cli {
    /// Prints the report, and then checks `--assert`.
    fn print(&self, report: &Value) -> Outcome {
        output::object(self.context.format, report)?;
        assertion::check(&self.assertions, report)
    }
}

/// For names in the code, which are valid.
fn regions(names: &[&str]) -> Vec<Region> {
    let region = |name: &&str| Region::new(name).expect("a name");
    names.iter().map(region).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
