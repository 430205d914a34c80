//! One lesson over one long link that loses packets, with each kind of delivery.
//!
//! * `lesson`: what is sent; `link`: over what; `figures`: the report.
//! * `relays`: through our processes; `sim`: in virtual time; `guest`: through another system.

mod figures;
mod guest;
mod lesson;
mod link;
mod relays;
mod sim;

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use longspan_lab::wan::{Loss, Profile};
use longspan_relay::repair::{Config, policy::Mode};
use serde_json::{Value, json};

use self::link::Link;
use crate::report;

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Packet loss in each direction, as a ratio from 0 to 1
    #[arg(long, default_value_t = 0.15)]
    loss: f64,
    /// Mean length of a loss burst, in packets
    #[arg(long, default_value_t = 4.0)]
    burst: f64,
    /// Ramp packet loss up to --loss and back down to zero, once per run
    #[arg(long)]
    ramp: bool,
    /// Use a named network profile instead of --loss, --burst and --ramp
    #[arg(long, conflicts_with_all = ["loss", "burst", "ramp"])]
    profile: Option<String>,
    /// Round-trip time of the link, in ms
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=2_000))]
    rtt: u64,
    /// Latency budget: the maximum age of a frame that counts as on time, in ms
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(50..=10_000))]
    budget: u64,
    /// Measurement duration, in seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=36_000))]
    seconds: u64,
    /// Delivery modes to measure, one run each (default: all)
    #[arg(long, value_enum, value_delimiter = ',')]
    modes: Vec<Delivery>,
    /// Run in virtual time, for long runs; supports only fragments and duplicate
    #[arg(long)]
    sim: bool,
    /// Command that runs another system for comparison, as an extra run (see dev/peers border)
    #[arg(long, value_name = "COMMAND", conflicts_with = "sim")]
    guest: Option<String>,
    /// Send messages over a call, as they travel to the room's leader
    #[arg(long, conflicts_with_all = ["sim", "guest"])]
    by_call: bool,
    /// Random seed for packet loss and jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Delivery {
    /// Let the relays choose
    Auto,
    /// QUIC streams
    Streams,
    /// Fragments with forward error correction (FEC)
    Fragments,
    /// FEC, plus duplicates of audio and messages over a second path (1.5 times the delay, profile internet)
    Duplicate,
}

const SIMULATED: [Delivery; 2] = [Delivery::Fragments, Delivery::Duplicate];

pub async fn run(args: &Args) -> Outcome<Value> {
    let link = Link {
        rtt: Duration::from_millis(args.rtt),
        profile: args.profile()?,
        seed: args.seed,
    };
    let (plan, deadline) = (
        lesson::plan(args.seconds),
        Duration::from_millis(args.budget),
    );
    let mut modes = json!({});
    for delivery in args.modes()? {
        let forced = match delivery {
            Delivery::Auto => None,
            Delivery::Streams => Some(Mode::Streams),
            Delivery::Fragments => Some(Mode::Fragments),
            Delivery::Duplicate => Some(Mode::Duplicate),
        };
        let (name, config) = (
            forced.map_or("auto", Mode::as_str),
            Config { deadline, forced },
        );
        eprintln!("{name}: measuring for {} s", args.seconds);
        let run = match args.sim {
            true => sim::run(&link, config, &plan),
            false => relays::run(&link, config, &plan, args.by_call).await?,
        };
        modes[name] = figures::of(&plan, &run, deadline, args.seconds);
    }
    if let Some(command) = &args.guest {
        eprintln!("guest: measuring for {} s", args.seconds);
        let run = guest::run(command, &link, &plan).await?;
        modes["guest"] = figures::of(&plan, &run, deadline, args.seconds);
    }
    Ok(report::report(
        args.seed,
        json!({ "rtt_ms": args.rtt, "budget_ms": args.budget, "modes": modes }),
    ))
}

impl Args {
    fn profile(&self) -> Outcome<Profile> {
        if let Some(name) = &self.profile {
            return Profile::named(name).map_err(Failure::usage);
        }
        let loss = match self.ramp {
            true => Loss::Ramps {
                peak: self.loss,
                burst: self.burst,
                period_s: self.seconds as f64,
            },
            false => Loss::GilbertElliott {
                mean: self.loss,
                burst: self.burst,
            },
        };
        let profile = Profile {
            loss,
            ..Profile::internet()
        };
        profile.check().map_err(Failure::usage)?;
        Ok(profile)
    }

    fn modes(&self) -> Outcome<&[Delivery]> {
        match (&self.modes[..], self.sim) {
            ([], false) => Ok(clap::ValueEnum::value_variants()),
            ([], true) => Ok(&SIMULATED),
            (modes, true) if modes.iter().any(|it| !SIMULATED.contains(it)) => Err(Failure::usage(
                "--sim does not simulate QUIC streams: --modes accepts only fragments and duplicate",
            )),
            (modes, _) => Ok(modes),
        }
    }
}
