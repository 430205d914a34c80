//! How long a viewer receives nothing when a link or a relay on its path fails. Runs real processes in an emulated
//! network (`testbed`), or the simulation.
//!
//! * `trial`: one fault, from a lesson that is ready for it to the recovery.
//! * `location`: where on a path the fault happens.
//! * `lesson`: the published media and what arrives of it. `delays`: how much longer frames take than their path.
//! * `summary`: the results of all trials. `timeline`: explains long gaps.
//! * `chat`: a room's messages on the same backbone.
//! * `drain`: an operator drains a relay that many lessons cross.
//! * `peer_system`: another media backbone under the same faults.
//! * `steady`: network traffic of a lesson without faults.
//! * `sim`: the same faults in the simulated backbone.

mod chat;
mod delays;
mod drain;
mod lesson;
mod location;
mod peer_system;
pub mod sim;
mod steady;
mod summary;
mod timeline;
mod trial;

use std::time::{Duration, Instant};

use longspan_command::{Failure, Outcome};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::{report, testbed::Testbed};
use chat::Chat;
use summary::Summary;

/// After this many failed trials in a row the backbone itself is broken, and the run ends with the results so
/// far.
const MAX_FAILURES_IN_A_ROW: u32 = 5;

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Faults to inject into a link or relay that carries the lesson; comma-separated, run in order on the same
    /// backbone
    #[arg(long, value_enum, value_delimiter = ',', required = true)]
    fault: Vec<FaultOption>,
    /// Number of faults of each kind; each is repaired before the next
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    trials: u32,
    /// Number of regions, each with a relay and an edge, chosen from the matrix by seed
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(4..=15))]
    regions: u32,
    /// Network profile applied to all links in addition to their delay
    #[arg(long, default_value = "internet")]
    profile: String,
    /// Stop the controller and etcd before the first fault
    #[arg(long)]
    without_controller: bool,
    /// Run the simulated backbone in virtual time, using all CPU cores
    #[arg(long)]
    pub sim: bool,
    /// Number of concurrent lessons for --fault drain; other faults use one
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=200))]
    lessons: u32,
    /// Video bitrate per lesson for --fault drain, in kbit/s; other faults use 2500. The default fits two cores
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(100..=20_000))]
    video_kbps: u32,
    /// Command that runs another backbone in the same lab under the same faults (see dev/peers)
    #[arg(long, value_name = "COMMAND")]
    guest: Option<String>,
    /// Random seed for regions, fault locations, packet loss and jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The values of `--fault`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum FaultOption {
    /// Drop all packets on a link in both directions
    Blackhole,
    /// Drop all packets on a link in the direction of the media
    Oneway,
    /// Kill a relay with SIGKILL, then restart it
    Kill,
    /// Pause a relay with SIGSTOP, then resume it
    Stop,
    /// Degrade a link: 80 ms extra delay, 15 % packet loss, 20 Mbit/s
    Brownout,
    /// Drain a relay that many lessons cross, then undrain it
    Drain,
}

impl FaultOption {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// `None` for a drain, which is not a fault.
    fn fault(self) -> Option<Fault> {
        match self {
            FaultOption::Blackhole => Some(Fault::Blackhole),
            FaultOption::Oneway => Some(Fault::Oneway),
            FaultOption::Kill => Some(Fault::Kill),
            FaultOption::Stop => Some(Fault::Stop),
            FaultOption::Brownout => Some(Fault::Brownout),
            FaultOption::Drain => None,
        }
    }
}

/// What fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A link loses everything in both directions
    Blackhole,
    /// A link loses everything in the direction of the lesson
    Oneway,
    /// A relay is killed with SIGKILL, and started again afterwards
    Kill,
    /// A relay is stopped with SIGSTOP, and continued afterwards
    Stop,
    /// A link takes 80 ms more, loses 15 % and carries 20 Mbit/s
    Brownout,
}

/// Runs the trials on real processes, inside the namespaces of a lab.
pub async fn run(args: &Args) -> Outcome<Value> {
    if args.fault.contains(&FaultOption::Drain) && args.without_controller {
        return Err(Failure::usage(
            "--fault drain cannot be used with --without-controller: draining requires a controller",
        ));
    }
    if args.fault.contains(&FaultOption::Drain) && args.guest.is_some() {
        return Err(Failure::usage(
            "--fault drain cannot be used with --guest: only Longspan relays can be drained",
        ));
    }
    let mut rng = ChaCha8Rng::seed_from_u64(args.seed);
    let began = Instant::now();
    let testbed =
        Testbed::with_random_regions(args.regions, &args.profile, args.seed, &mut rng).await?;
    let chat = Chat::start(&testbed, &mut rng).await?;
    eprintln!("testbed ready after {:.1?}", began.elapsed());
    if args.without_controller {
        testbed.stop_control().await?;
        eprintln!("stopped the controller and {}", testbed.store());
    }
    let steady = steady::measure(&testbed, &mut rng).await?;
    eprintln!("steady: {steady}");
    let mut results = serde_json::Map::new();
    for option in &args.fault {
        let figures = match option.fault() {
            Some(fault) => run_trials(args, &testbed, &mut rng, fault).await,
            None => run_drains(args, &testbed, &mut rng).await?,
        };
        results.insert(option.name(), figures);
    }
    let chat = chat.end().await;
    let figures = match args.fault.as_slice() {
        [one] => results.remove(&one.name()).unwrap_or_default(),
        _ => json!({ "faults": results }),
    };
    let names: Vec<String> = args.fault.iter().map(|fault| fault.name()).collect();
    let setting = json!({
        "fault": names.join(","),
        "profile": args.profile,
        "regions": testbed.regions(),
        "store": testbed.store(),
        "without_controller": args.without_controller,
        "steady": steady,
        "seconds": report::round(began.elapsed().as_secs_f64(), 1),
        "lab_faulty": testbed.lab_errors()?,
    });
    let figures = report::merge(figures, report::merge(chat, setting));
    Ok(report::report(args.seed, figures))
}

async fn run_drains(args: &Args, testbed: &Testbed, rng: &mut ChaCha8Rng) -> Outcome<Value> {
    let mut summary = drain::Summary::default();
    for n in 1..=args.trials {
        let load = drain::Load {
            lessons: args.lessons,
            video_kbps: args.video_kbps,
        };
        let line = summary.add(testbed, rng, load).await?;
        eprintln!("{n} of {}: {line}", args.trials);
    }
    Ok(summary.json())
}

/// Runs all trials of one fault. The lesson of the next trial starts while the backbone recovers.
async fn run_trials(args: &Args, testbed: &Testbed, rng: &mut ChaCha8Rng, fault: Fault) -> Value {
    let mut summary = Summary::default();
    let (mut ready, mut failures_in_a_row) = (None, 0);
    let guest = args.guest.as_deref();
    let began = Instant::now();
    for n in 1..=args.trials {
        let lesson = match ready.take() {
            Some(lesson) => Ok(lesson),
            None => trial::prepare(testbed, rng, fault).await,
        };
        let injected = match lesson {
            Ok(lesson) => trial::inject(lesson, testbed, rng, fault, guest).await,
            Err(failure) => Err(failure),
        };
        let result = match injected {
            Ok(injected) if n < args.trials => {
                let next = trial::prepare(testbed, rng, fault);
                let (result, next) = tokio::join!(injected.finish(testbed), next);
                ready = next.ok();
                result
            }
            Ok(injected) => injected.finish(testbed).await,
            Err(failure) => Err(testbed.wait_repaired().await.err().unwrap_or(failure)),
        };
        let left = began.elapsed() * (args.trials - n) / n;
        let line = match result {
            Ok(result) => {
                failures_in_a_row = 0;
                summary.add(&result);
                result.to_string()
            }
            Err(failure) => {
                failures_in_a_row += 1;
                summary.add_failure(&failure);
                format!("failed: {failure}")
            }
        };
        eprintln!("{n} of {}, {} left: {line}", args.trials, minutes(left));
        if failures_in_a_row == MAX_FAILURES_IN_A_ROW {
            eprintln!(
                "{failures_in_a_row} consecutive trials failed: skipping the rest of {fault:?}"
            );
            break;
        }
    }
    eprintln!("{fault:?}: {}", summary.line());
    summary.json(guest)
}

fn minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
