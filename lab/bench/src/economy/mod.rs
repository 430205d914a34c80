//! `longspan bench economy`: what routing by quality and price saves on a school day, and what it costs in stalls.
//!
//! * `scenario`: the day. `samples`: one lesson by packet. `day`: all rooms by rate.
//! * `routed`: the product's policy. `hindsight`: the best one. `plot`: the result as SVG.

mod day;
mod hindsight;
mod plot;
mod routed;
mod samples;
mod scenario;

use std::path::PathBuf;

use longspan_command::{Format, Outcome};
use serde_json::{Value, json};

use self::{
    day::{Fixed, INTERNET, LINE},
    routed::Routed,
    samples::Samples,
};
use crate::report::{self, round};

/// The keys in the report, and the names for people.
const POLICIES: [(&str, &str); 5] = [
    ("internet", "internet only"),
    ("internet_fec", "internet with FEC"),
    ("premium", "premium only"),
    ("longspan", "Longspan"),
    ("hindsight", "best with hindsight"),
];

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// The first random seed for the day, and the one for packets
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of days, each with its own seed; the report has medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=100))]
    seeds: u64,
    /// Seconds of one lesson that are simulated by packet for each loss ratio
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(10..=7_200))]
    sample_seconds: u64,
    /// Write a plot of cost against stalls to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// The outcomes of a day, in the order of [`POLICIES`].
type Day = [day::Outcome; POLICIES.len()];

pub fn run(args: &Args) -> Outcome<Value> {
    eprintln!(
        "simulating {} s of packets for each loss ratio",
        args.sample_seconds
    );
    let samples = Samples::simulate(args.sample_seconds, args.seed);
    let seeds = (0..args.seeds).map(|it| args.seed.wrapping_add(it));
    let days: Vec<Day> = seeds.map(|seed| simulate(seed, &samples)).collect();
    if let Some(file) = &args.svg {
        let points = |at: usize| {
            days.iter()
                .map(|it| (it[at].cost, stalls_per_hour(&it[at])))
                .collect()
        };
        let policies: Vec<_> = POLICIES
            .iter()
            .enumerate()
            .map(|(at, it)| (it.1, points(at)))
            .collect();
        crate::svg::write(file, &plot::svg(&policies))?;
    }
    let mut report = figures(&days);
    report["days"] = days.chunks(1).map(figures).collect();
    Ok(report::report(args.seed, report))
}

pub fn print(report: &Value, format: Format) -> Outcome {
    let rows = POLICIES.map(|(key, name)| json!({ "name": name, "is": report["policies"][key] }));
    let columns = [
        ("POLICY", "/name"),
        ("COST, USD", "/is/cost"),
        ("STALLS PER HOUR", "/is/stalls_per_hour"),
        ("AUDIO ON TIME, %", "/is/audio_on_time_percent"),
        ("MOVES PER HOUR", "/is/moves_per_hour"),
    ];
    report::print_with_table(report, format, &rows, &columns, &["policies", "days"])
}

fn simulate(seed: u64, samples: &Samples) -> Day {
    let day = scenario::day(seed);
    let routed = day::run(&day, samples, true, &mut Routed::new(seed));
    [
        day::run(&day, samples, false, &mut Fixed(&[INTERNET])),
        day::run(&day, samples, true, &mut Fixed(&[INTERNET])),
        day::run(&day, samples, true, &mut Fixed(&[LINE])),
        routed,
        hindsight::run(&day, samples, &routed),
    ]
}

fn stalls_per_hour(it: &day::Outcome) -> f64 {
    3_600.0 * it.stalls / it.room_s
}

/// The medians of these days. Stalls and moves are per room.
fn figures(days: &[Day]) -> Value {
    let median = |figure: &dyn Fn(&Day) -> f64, digits| {
        let mut values: Vec<f64> = days.iter().map(figure).collect();
        values.sort_by(f64::total_cmp);
        round(
            (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0,
            digits,
        )
    };
    let policies = POLICIES.iter().enumerate().map(|(at, (key, _))| {
        let figures = json!({
            "cost": median(&|it| it[at].cost, 2),
            "stalls_per_hour": median(&|it| stalls_per_hour(&it[at]), 1),
            "audio_on_time_percent": median(&|it| 100.0 * (1.0 - it[at].late_audio_s / it[at].room_s), 3),
            "moves_per_hour": median(&|it| 3_600.0 * it[at].moves / it[at].room_s, 1),
        });
        (key.to_string(), figures)
    });
    json!({
        "policies": Value::Object(policies.collect()),
        "stalls_against_internet": median(&|[internet, _, _, ours, _]| ours.stalls / internet.stalls, 3),
        "stalls_against_internet_fec": median(&|[_, fec, _, ours, _]| ours.stalls / fec.stalls, 3),
        "cost_against_premium": median(&|[_, _, premium, ours, _]| ours.cost / premium.cost, 3),
        "cost_against_hindsight": median(&|[.., ours, best]| ours.cost / best.cost, 3),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routing_buys_the_line_only_where_it_helps() {
        let [internet, fec, premium, ours, best] = simulate(1, &Samples::simulate(15, 1));
        assert!(
            ours.stalls < internet.stalls / 10.0 && ours.stalls < fec.stalls / 2.0,
            "{ours:?}, {fec:?}"
        );
        assert!(
            fec.cost < best.cost && best.cost < ours.cost && ours.cost < 0.7 * premium.cost,
            "{ours:?}"
        );
        assert!(
            best.stalls <= ours.stalls && best.late_audio_s <= ours.late_audio_s,
            "{best:?}"
        );
        assert!(3_600.0 * ours.moves / ours.room_s < 10.0, "{ours:?}");
    }
}
