//! What users notice when their edge fails: a viewer that knows two edges, or all viewers when the publisher
//! reconnects to another edge.
//!
//! Relays, edges and users have hosts of their own in an emulated network (`testbed`). An edge is killed, or all
//! packets to and from its host are dropped.
//!
//! * `edges`: the testbed and its faults.
//! * `viewer`, `publisher`: clients over HTTP-FLV and RTMP.
//! * `playhead`: what a viewer skips after it has switched edges.
//! * `viewer_trials`, `publisher_trials`: the two kinds of runs.

mod edges;
mod playhead;
mod publisher;
mod publisher_trials;
mod viewer;
mod viewer_trials;

use std::time::Duration;

use longspan_command::{Failure, Outcome, output};
use serde_json::{Value, json};

use self::edges::{ACCESS_DELAY, Edges};
use crate::{frames, report};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Fault to inject at the edge
    #[arg(long, value_enum, default_value_t = Fault::Kill)]
    fault: Fault,
    /// Fail the publisher's edge, so that it reconnects to another one (default: fail a viewer's edge)
    #[arg(long)]
    publisher: bool,
    /// Number of trials
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    trials: u32,
    /// Regions, each with a relay, an edge and users 15 ms (one way) from their provider. The stream is published in
    /// the first. The viewer is in the last, and its fallback edge in the one before. With --publisher, the publisher
    /// alternates between the edges of the first two and is watched in the others
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "cn-beijing,cn-guangzhou,hk,sg"
    )]
    regions: Vec<String>,
    /// Network profile applied to all links in addition to their delay
    #[arg(long, default_value = "internet")]
    profile: String,
    /// Start with another viewer already watching at the fallback edge
    #[arg(long, conflicts_with = "publisher")]
    warm: bool,
    /// Timeout after which the publisher tries another edge if its connection stays open, as it does behind a blackhole
    #[arg(long, default_value = "5s", value_parser = output::duration, requires = "publisher")]
    gives_up: Duration,
    /// Random seed for fault timing, packet loss and jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The values of `--fault`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Fault {
    /// Kill its process, which resets its connections
    Kill,
    /// Drop all packets from and to it, without closing connections
    Blackhole,
}

/// The published stream.
const ROOM: &str = "class";
const STREAM: &str = "teacher";
const PATH: &str = "/live/class/teacher.flv";
/// Time limit for each step. After it the run fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The publisher's region and those of two more edges.
const MIN_REGIONS: usize = 3;

/// Runs inside the namespaces of a lab.
pub async fn run(args: &Args) -> Outcome<Value> {
    if args.regions.len() < MIN_REGIONS {
        let named = args.regions.len();
        return Err(Failure::usage(format!(
            "--regions lists {named}; at least {MIN_REGIONS} are required"
        )));
    }
    let edges = Edges::start(args).await?;
    let figures = match args.publisher {
        false => viewer_trials::run(args, &edges).await?,
        true => publisher_trials::run(args, &edges).await?,
    };
    let mut all = json!({
        "fault": match args.fault { Fault::Kill => "kill", Fault::Blackhole => "blackhole" },
        "regions": args.regions,
        "profile": args.profile,
        "access_ms": ACCESS_DELAY.as_millis() as u64,
        "trials": args.trials,
        "lab_faulty": edges.testbed.lab_errors()?,
    });
    all = report::merge(all, figures);
    Ok(report::report(args.seed, all))
}

/// Time from the start of a trial to its fault. Faults are spread over a group of the sample lesson.
fn fault_time(seed: u64, trial: u32) -> Duration {
    Duration::from_secs(1) + frames::offset(seed.wrapping_add(trial.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_spread_over_a_group() {
        let mut moments: Vec<_> = (0..20).map(|trial| fault_time(7, trial)).collect();
        moments.sort();
        assert!(moments[0] >= Duration::from_secs(1));
        assert!(moments[19] < Duration::from_secs(3));
        let widest = moments.windows(2).map(|pair| pair[1] - pair[0]).max();
        assert!(widest < Some(Duration::from_millis(250)), "{widest:?}");
    }
}
