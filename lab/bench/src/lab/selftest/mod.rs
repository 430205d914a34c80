//! `lab selftest`: checks the emulated network against its configuration, with UDP datagrams between two
//! hosts through the kernel and the TUN devices.

mod load;
mod udp;

use std::{process::exit, time::Duration};

use longspan_command::{Context, Failure, Format, Outcome, output};
use longspan_lab::{
    matrix::{Matrix, Split},
    tun::{self, Awake, Lab, Spec, space},
    wan::{Jitter, Loss, Profile, Rate},
    world::{Change, Effect, Everywhere, World},
};
use serde::Serialize;
use serde_json::{Value, json};

use self::udp::{MIN_BYTES, Plan, Stream, overtaken, stream};
use crate::report::quantile;

/// Largest error of the median delay of a direction, in ms.
const MAX_DELAY_ERROR: f64 = 0.5;

/// Largest relative error of the rate of a full bottleneck.
const MAX_RATE_ERROR: f64 = 0.01;

/// Largest error of the mean of random values, in standard deviations: exceeded by chance once in 10⁹ checks.
const SIGMAS: f64 = 6.0;

/// Verify the network emulator against its configuration
///
/// Measures delay, packet loss, bursts, bandwidth, jitter and reordering between two hosts of a temporary lab. Exits
/// with 1 if a result is out of tolerance.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Send fewer packets, with wider statistical tolerances; takes a few seconds
    #[arg(long)]
    short: bool,
    /// Measure the lab's maximum throughput on this machine instead, with increasing load from both ends
    #[arg(long, conflicts_with = "short")]
    load: bool,
}

/// A measured value and its expected one.
#[derive(Debug, Serialize)]
struct Check {
    what: String,
    unit: &'static str,
    set: f64,
    measured: f64,
    tolerance: f64,
    ok: bool,
}

#[derive(Default)]
struct Checks(Vec<Check>);

impl Checks {
    /// A measured NaN fails the check.
    fn near(
        &mut self,
        what: impl Into<String>,
        unit: &'static str,
        set: f64,
        measured: f64,
        tolerance: f64,
    ) {
        self.0.push(Check {
            ok: (measured - set).abs() <= tolerance,
            what: what.into(),
            unit,
            set,
            measured,
            tolerance,
        });
    }

    fn packets(&mut self, what: &str, set: i64, measured: i64) {
        self.near(what, "packets", set as f64, measured as f64, 0.0);
    }
}

/// Runs all checks, or the load test, in a lab.
pub fn run(options: &Options, context: &Context) -> Outcome {
    if !space::is_inner() {
        exit(super::enter_namespaces()?.into());
    }
    let hosts = [("a", "cn-beijing"), ("b", "sg")].map(|(name, region)| {
        Ok(Spec {
            name: name.parse().map_err(Failure::failed)?,
            region: region.parse().map_err(Failure::failed)?,
            zone: None,
            lines: Vec::new(),
        })
    });
    let hosts = hosts.into_iter().collect::<Outcome<Vec<_>>>()?;
    let placed = tun::place(&hosts).map_err(Failure::failed)?;
    let everywhere = Everywhere::Same(Profile::default());
    let world = World::new(&Matrix::bundled(), Split::Half, &everywhere, placed, 1);
    let selftest = Selftest {
        lab: Lab::start(world).map_err(Failure::failed)?,
        scale: if options.short { 1 } else { 4 },
    };
    if options.load {
        return selftest.load(context.format);
    }
    // Not in the load test, which measures CPU time.
    let awake = Awake::keep().map_err(Failure::failed)?;
    let checks = selftest.all()?;
    drop(awake);
    let ok = checks.iter().all(|check| check.ok);
    report(&checks, ok, context.format)?;
    if ok {
        Ok(())
    } else {
        let wrong: Vec<&str> = checks
            .iter()
            .filter(|check| !check.ok)
            .map(|check| check.what.as_str())
            .collect();
        Err(Failure::failed(format!(
            "out of tolerance: {}",
            wrong.join(", ")
        )))
    }
}

struct Selftest {
    lab: Lab,
    /// Multiplies the number of packets.
    scale: usize,
}

impl Selftest {
    fn all(&self) -> Outcome<Vec<Check>> {
        let mut checks = Checks::default();
        self.delays(&mut checks)?;
        self.losses(&mut checks)?;
        self.rate(&mut checks)?;
        self.jitter(&mut checks)?;
        self.order(&mut checks)?;
        self.batches(&mut checks)?;
        self.one_way_blackhole(&mut checks)?;
        let faulty = self.lab.faulty().map_err(Failure::failed)?;
        let lost_by_lab = faulty.overrun + faulty.overflowed;
        checks.packets("dropped by the lab itself", 0, lost_by_lab as i64);
        Ok(checks.0)
    }

    fn load(&self, format: Format) -> Outcome {
        const DELAY_MS: f64 = 20.0;
        self.set("a", "b", Profile::default(), DELAY_MS)?;
        let carried = load::run(&self.lab, "a", "b", DELAY_MS, 3.0)?;
        let rows: Vec<Value> = carried.iter().map(|carried| json!(carried)).collect();
        let columns = [
            ("OFFERED/S", "/offered_per_s"),
            ("SENT/S", "/sent_per_s"),
            ("RECEIVED/S", "/arrived_per_s"),
            ("MBIT/S", "/arrived_mbit_per_s"),
            ("LOST", "/lost"),
            ("LATE P50 MS", "/late_p50_ms"),
            ("LATE P99 MS", "/late_p99_ms"),
            ("CPU CORES", "/cpu_cores"),
        ];
        output::list(format, &rows, &columns)
    }

    /// Different delays in both directions, without jitter.
    fn delays(&self, checks: &mut Checks) -> Outcome {
        let plan = Plan::new(50 * self.scale, Duration::from_millis(10), 200);
        for (there, back) in [(1.0, 3.0), (20.0, 20.0), (119.0, 60.0), (5.0, 222.0)] {
            self.set("a", "b", Profile::default(), there)?;
            self.set("b", "a", Profile::default(), back)?;
            let mut rtt = 0.0;
            for (from, to, set) in [("a", "b", there), ("b", "a", back)] {
                let received = self.stream(from, to, plan, checks)?;
                let delays = received.delays();
                let median = quantile(&delays, 0.5);
                rtt += median;
                checks.near(
                    format!("{from} → {to}, median delay"),
                    "ms",
                    set,
                    median,
                    MAX_DELAY_ERROR,
                );
                let p90 = quantile(&delays, 0.9);
                // This depends more on the machine than on the model, so the tolerance is large.
                checks.near(
                    format!("{from} → {to}, 90th percentile"),
                    "ms",
                    set,
                    p90,
                    20.0 * MAX_DELAY_ERROR,
                );
                let early = delays.iter().filter(|delay| **delay < set).count();
                checks.packets("arrived early", 0, early as i64);
            }
            checks.near("round trip", "ms", there + back, rtt, 2.0 * MAX_DELAY_ERROR);
        }
        Ok(())
    }

    fn losses(&self, checks: &mut Checks) -> Outcome {
        let packets = 5_000 * self.scale;
        let plan = Plan::new(packets, Duration::from_micros(500), MIN_BYTES);
        let bursts = |mean, burst| Loss::GilbertElliott { mean, burst };
        let cases = [
            ("none", Loss::None, 0.0, 1.0),
            (
                "5 % independent",
                Loss::Bernoulli { mean: 0.05 },
                0.05,
                1.0 / 0.95,
            ),
            ("15 % in bursts of 4", bursts(0.15, 4.0), 0.15, 4.0),
            ("40 % in bursts of 10", bursts(0.4, 10.0), 0.4, 10.0),
        ];
        for (name, loss, mean, burst) in cases {
            let profile = Profile {
                loss,
                ..Profile::default()
            };
            self.set("a", "b", profile, 5.0)?;
            let received = self.stream("a", "b", plan, checks)?;
            let (share, run_length) = received.losses();
            let (by, by_burst) = deviations(packets as f64, mean, burst);
            checks.near(format!("loss, {name}"), "share", mean, share, SIGMAS * by);
            if mean > 0.0 {
                let what = format!("burst, {name}");
                checks.near(what, "packets", burst, run_length, SIGMAS * by_burst);
            }
        }
        Ok(())
    }

    fn rate(&self, checks: &mut Checks) -> Outcome {
        for mbit in [2.0, 20.0] {
            let rate = Rate {
                bits_per_s: (mbit * 1e6) as u64,
                queue: Duration::from_millis(100),
            };
            let profile = Profile {
                rate: Some(rate),
                ..Profile::default()
            };
            self.set("a", "b", profile, 5.0)?;
            // 1.5 times the rate of the link.
            let bytes = 1_200;
            let every = Duration::from_secs_f64(bytes as f64 * 8.0 / (mbit * 1.5e6));
            let seconds = 1.0 + self.scale as f64 / 2.0;
            let plan = Plan::new((seconds / every.as_secs_f64()) as usize, every, bytes);
            let received = self.stream("a", "b", plan, checks)?;
            let what = format!("rate, {mbit} Mbit/s");
            checks.near(
                what,
                "Mbit/s",
                mbit,
                received.rate() / 1e6,
                mbit * MAX_RATE_ERROR,
            );
            let delays = received.delays();
            // The delay of the link, the full queue, and the transmission time of the packet.
            let transmission = (bytes + 8) as f64 * 8.0 / (mbit * 1e3);
            let full = quantile(&delays, 0.95);
            let what = format!("delay behind a full queue, {mbit} Mbit/s");
            checks.near(what, "ms", 105.0 + transmission, full, transmission + 2.0);
        }
        Ok(())
    }

    fn jitter(&self, checks: &mut Checks) -> Outcome {
        // 1 % of a round trip of 200 ms; packets ten times as far apart seldom wait for another.
        let profile = Profile {
            jitter: Jitter::Exponential { share_of_rtt: 0.01 },
            ..Profile::default()
        };
        self.set("a", "b", profile, 100.0)?;
        let plan = Plan::new(100 * self.scale, Duration::from_millis(20), 200);
        let received = self.stream("a", "b", plan, checks)?;
        let delays = received.delays();
        let mean = delays.iter().sum::<f64>() / delays.len().max(1) as f64;
        let by = MAX_DELAY_ERROR + SIGMAS * 2.0 / (plan.packets as f64).sqrt();
        checks.near("mean delay with jitter of 2 ms", "ms", 102.0, mean, by);
        Ok(())
    }

    fn order(&self, checks: &mut Checks) -> Outcome {
        let plan = Plan::new(1_000 * self.scale, Duration::from_millis(1), 200);
        for reorder in [false, true] {
            let profile = Profile {
                jitter: Jitter::Exponential { share_of_rtt: 0.05 },
                reorder,
                ..Profile::default()
            };
            self.set("a", "b", profile, 50.0)?;
            let received = self.stream("a", "b", plan, checks)?;
            let overtaken = received.overtaken();
            if reorder {
                // The share that the model predicts, ± a quarter.
                let share = overtaken as f64 / plan.packets as f64;
                let set = self.overtaken_in_the_model(&received)?;
                checks.near("reordered, when configured", "share", set, share, set / 4.0);
            } else {
                checks.packets("overtaken", 0, overtaken as i64);
            }
        }
        Ok(())
    }

    /// Datagrams that are sent in one batch are delayed and lost independently, and none is split or merged.
    fn batches(&self, checks: &mut Checks) -> Outcome {
        let (mean, packets) = (0.1, 1_600 * self.scale);
        let plan = Plan {
            packets,
            every: Duration::from_micros(500),
            bytes: 1_200,
            batch: 16,
        };
        let profile = Profile {
            loss: Loss::Bernoulli { mean },
            ..Profile::default()
        };
        self.set("a", "b", profile, 5.0)?;
        let received = self.stream("a", "b", plan, checks)?;
        let (by, _) = deviations(packets as f64, mean, 1.0 / (1.0 - mean));
        let what = "loss in batches of 16".to_owned();
        checks.near(what, "share", mean, received.losses().0, SIGMAS * by);
        let what = "reordered in batches";
        checks.packets(what, 0, received.overtaken() as i64);
        Ok(())
    }

    /// The share of overtaken packets that the model predicts without a kernel. Uses the real send times, as a
    /// sender that waits for a CPU sends the next packets closer together.
    fn overtaken_in_the_model(&self, received: &Stream) -> Outcome<f64> {
        use longspan_lab::{wan::Verdict, world::EmulatedLink};
        use longspan_proto::{ids::Net, time::Time};
        let world = self.lab.world();
        let who = |name: &str| {
            let (node, placed) = world
                .nodes
                .get_key_value(name)
                .ok_or_else(|| Failure::failed(format!("host {name} not found")))?;
            Ok::<_, Failure>(placed.endpoint(node))
        };
        let mut lane = EmulatedLink::new(&world, who("a")?, who("b")?, Net::internet());
        let sent = received.sent.iter().enumerate();
        let mut arrivals: Vec<(Time, usize)> = sent
            .filter_map(|(n, now)| match lane.send(*now, received.plan.bytes) {
                Verdict::Deliver(at) => Some((at, n)),
                Verdict::Drop(_) => None,
            })
            .collect();
        arrivals.sort();
        let late = overtaken(arrivals.iter().map(|(_, n)| *n));
        Ok(late as f64 / received.sent.len() as f64)
    }

    fn one_way_blackhole(&self, checks: &mut Checks) -> Outcome {
        self.set("a", "b", Profile::default(), 5.0)?;
        self.set("b", "a", Profile::default(), 5.0)?;
        self.lab
            .apply(&Change::cut("a", "b").one_way())
            .map_err(Failure::failed)?;
        let plan = Plan::new(100, Duration::from_millis(1), 200);
        for (from, to, set) in [("a", "b", 0), ("b", "a", 100)] {
            let received = self.stream(from, to, plan, checks)?;
            let what = format!("{from} → {to} while a → b is cut");
            checks.packets(&what, set, received.arrived() as i64);
        }
        Ok(())
    }

    fn set(&self, from: &str, to: &str, profile: Profile, delay: f64) -> Outcome {
        let effect = Effect {
            profile: Some(profile),
            delay_ms: Some(delay),
            ..Effect::default()
        };
        let change = Change::fault(from, to, effect).one_way();
        self.lab.apply(&change).map_err(Failure::failed)
    }

    fn stream(&self, from: &str, to: &str, plan: Plan, checks: &mut Checks) -> Outcome<Stream> {
        let received = stream(&self.lab, from, to, plan)?;
        if received.unexplained() != 0 {
            let what = format!("{from} → {to}, lost but not by the model");
            checks.packets(&what, 0, received.unexplained());
        }
        Ok(received)
    }
}

/// Standard deviations of the loss rate and of the mean burst length for `packets` packets in a two-state Markov
/// chain. Neighbours correlate by 1 − 1/burst − p, where p is the probability of leaving the good state.
fn deviations(packets: f64, mean: f64, burst: f64) -> (f64, f64) {
    if mean == 0.0 {
        return (0.0, 0.0);
    }
    let correlation = 1.0 - 1.0 / burst - mean / (burst * (1.0 - mean));
    let spread = (1.0 + correlation) / (1.0 - correlation);
    let share = (mean * (1.0 - mean) / packets * spread).sqrt();
    // Burst lengths have a geometric distribution. There are about packets · mean / burst bursts.
    let length = burst * (1.0 - 1.0 / burst).sqrt() / (packets * mean / burst).sqrt();
    (share, length)
}

fn report(checks: &[Check], ok: bool, format: Format) -> Outcome {
    let round = |value: f64| (value * 10_000.0).round() / 10_000.0;
    let rows: Vec<Value> = checks
        .iter()
        .map(|check| {
            json!({
                "what": check.what,
                "unit": check.unit,
                "set": round(check.set),
                "measured": round(check.measured),
                "tolerance": round(check.tolerance),
                "ok": check.ok,
            })
        })
        .collect();
    if format == Format::Json {
        return output::json(&json!({ "ok": ok, "checks": rows }));
    }
    output::list(
        format,
        &rows,
        &[
            ("CHECK", "/what"),
            ("UNIT", "/unit"),
            ("EXPECTED", "/set"),
            ("MEASURED", "/measured"),
            ("±", "/tolerance"),
            ("OK", "/ok"),
        ],
    )
}
