//! One-way delays between regions: over the direct links, over the paths that the controller chose from real
//! measurements, and over the fastest possible paths. Runs real relays in an emulated network (`testbed`).
//!
//! * `measured`: route tables and measurements of the relays.
//! * `comparison`: compares the paths by the configured delays.
//! * `plot`: the distributions as SVG.

mod comparison;
mod measured;
#[cfg(feature = "plots")]
mod plot;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Format, Outcome, output};
use longspan_lab::{
    matrix::{Matrix, Split},
    world::Everywhere,
};
use longspan_proto::ids::Region;
use longspan_topology::paths::MAX_INTERMEDIATES;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::{
    in_lab,
    report::{self, round},
    testbed::{self, EdgePlacement, Testbed, TestbedConfig},
};
use comparison::{
    Delays, MAX_CONVERSATION, MAX_EXTRA, MAX_STRETCH, Pair, PathNodes, ms, quantiles,
};
use measured::Measured;

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of regions, each with a relay, chosen from the matrix by seed
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(3..=15))]
    regions: u32,
    /// Network profile applied to all links in addition to their delay
    #[arg(long, default_value = "internet")]
    profile: String,
    /// Give each direction of a link 0.3 to 0.7 of its round-trip time, chosen by seed, and offset each relay's clock
    /// by up to an hour
    #[arg(long)]
    asymmetric: bool,
    /// Time between all relays connecting and the paths being evaluated
    #[arg(long, default_value = "30s", value_parser = output::duration)]
    settle: Duration,
    /// Write a plot of the delay distributions to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Random seed for regions, one-way delays, clocks, packet loss and jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Time between two comparisons while paths settle.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for the first paths, after all relays are connected.
const PATHS_TIMEOUT: Duration = Duration::from_secs(60);
/// Relays have random clock offsets up to this.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(3_600);

/// Call this before there are threads, as it enters network namespaces.
pub fn run(args: &Args) -> Outcome<Value> {
    if args.svg.is_some() && !cfg!(feature = "plots") {
        return Err(crate::missing_feature("--svg", "plots"));
    }
    in_lab(run_on_testbed(args))
}

/// As a table: the distributions side by side, then the other figures without the list of all pairs.
pub fn print(report: &Value, format: Format) -> Outcome {
    let rows = [
        ("p50", "median, ms"),
        ("p90", "90th percentile, ms"),
        ("max", "maximum, ms"),
        ("over_150_ms", "pairs over 150 ms"),
    ];
    let rows = rows.map(|(key, name)| {
        let of = |which: &str| report["delay_ms"][which][key].clone();
        let (direct, overlay, optimum) = (of("direct"), of("overlay"), of("optimum"));
        json!({ "name": name, "direct": direct, "overlay": overlay, "optimum": optimum })
    });
    let columns = [
        ("ONE-WAY DELAY", "/name"),
        ("DIRECT", "/direct"),
        ("OVERLAY", "/overlay"),
        ("OPTIMUM", "/optimum"),
    ];
    report::print_with_table(report, format, &rows, &columns, &["delay_ms", "all"])
}

async fn run_on_testbed(args: &Args) -> Outcome<Value> {
    let mut rng = ChaCha8Rng::seed_from_u64(args.seed);
    let matrix = Matrix::bundled();
    let everywhere = Everywhere::named(&args.profile).map_err(Failure::usage)?;
    let regions = testbed::choose_regions(&matrix, args.regions, &mut rng);
    let (split, clocks) = match args.asymmetric {
        true => (Split::Drawn { seed: args.seed }, clocks(&regions, &mut rng)),
        false => (Split::Half, BTreeMap::new()),
    };
    let delays = Delays::new(&matrix, split, &regions);
    let testbed = Testbed::start(TestbedConfig {
        matrix,
        split,
        everywhere,
        regions: regions.clone(),
        edges: EdgePlacement::None,
        clocks: clocks.clone(),
        seed: args.seed,
    })
    .await?;
    let connected = Instant::now();
    let expected = regions.len() * (regions.len() - 1);
    testbed
        .until(
            PATHS_TIMEOUT,
            "every relay has a path to every other",
            async || {
                let measured = Measured::read(&testbed).await;
                let known = measured.map_err(|why| why.to_string())?.paths().len();
                match known == expected {
                    true => Ok(()),
                    false => Err(format!("{known} of {expected} paths are known")),
                }
            },
        )
        .await?;
    let mut settling = Vec::new();
    while connected.elapsed() + POLL_INTERVAL < args.settle {
        tokio::time::sleep(POLL_INTERVAL).await;
        let pairs = delays.compare(&Measured::read(&testbed).await?.paths());
        let (after, count_within) = (connected.elapsed(), count_within(&pairs));
        eprintln!(
            "{after:.0?}: {count_within} of {} within tolerance",
            pairs.len()
        );
        settling.push(json!({ "after_s": round(after.as_secs_f64(), 1), "within": count_within }));
    }
    tokio::time::sleep(args.settle.saturating_sub(connected.elapsed())).await;
    let measured = Measured::read(&testbed).await?;
    let pairs = delays.compare(&measured.paths());
    #[cfg(feature = "plots")]
    if let Some(file) = &args.svg {
        write_chart(file, &regions, args.asymmetric, &pairs)?;
    }
    let clocks = clocks.iter().map(|(region, ahead)| (region, ms(*ahead)));
    let mut figures = figures(&delays, &regions, &pairs, &measured);
    let setting = json!({
        "regions": regions,
        "profile": args.profile,
        "asymmetric": args.asymmetric,
        "clocks_ahead_ms": clocks.collect::<BTreeMap<_, _>>(),
        "settle_s": args.settle.as_secs_f64(),
        "settling": settling,
        "store": testbed.store(),
        "lab_faulty": testbed.lab_errors()?,
    });
    figures = report::merge(figures, setting);
    Ok(report::report(args.seed, figures))
}

fn clocks(regions: &[Region], rng: &mut impl Rng) -> BTreeMap<Region, Duration> {
    let mut ahead =
        || Duration::from_micros(rng.random_range(0..=MAX_CLOCK_OFFSET.as_micros() as u64));
    let clocks = regions.iter().map(|region| (region.clone(), ahead()));
    clocks.collect()
}

fn count_within(pairs: &[Pair]) -> usize {
    pairs.iter().filter(|pair| pair.is_within()).count()
}

fn figures(delays: &Delays, regions: &[Region], pairs: &[Pair], measured: &Measured) -> Value {
    let names =
        |path: &PathNodes| -> Vec<&Region> { path.iter().map(|at| &regions[*at]).collect() };
    let distribution = |delay: &dyn Fn(&Pair) -> Option<Duration>| {
        let all = || pairs.iter().filter_map(delay);
        let mut distribution = quantiles(all().map(ms));
        distribution["over_150_ms"] = all().filter(|time| *time > MAX_CONVERSATION).count().into();
        distribution
    };
    let pair_json = |pair: &Pair| {
        json!({
            "from": regions[pair.from],
            "to": regions[pair.to],
            "direct_ms": ms(pair.direct),
            "overlay_ms": pair.overlay.map(ms),
            "overlay": pair.path.as_ref().map(names),
            "optimum_ms": ms(pair.optimum),
            "optimum": names(&pair.optimum_path),
        })
    };
    let missed = |pairs: &[Pair]| -> Vec<Value> {
        let missed = pairs.iter().filter(|pair| !pair.is_within()).map(|pair| {
            let mut missed = pair_json(pair);
            missed["measured_beyond_ms"] = measured.extra_cost(pair);
            missed
        });
        missed.collect()
    };
    let stretched = pairs.iter().filter(|pair| pair.stretch().is_some());
    let worst = stretched.max_by(|a, b| f64::total_cmp(&extra_delay(a), &extra_delay(b)));
    let mut intermediates = [0; MAX_INTERMEDIATES + 1];
    for path in pairs.iter().filter_map(|pair| pair.path.as_ref()) {
        intermediates[path.len() - 2] += 1;
    }
    let directions = delays.directions(pairs);
    let towards_origin = delays.compare(&measured.paths_towards_origin());
    json!({
        "pairs": pairs.len(),
        "within": count_within(pairs),
        "bound": format!("{:.0} % and {} ms", MAX_STRETCH * 100.0, MAX_EXTRA.as_millis()),
        "without_path": pairs.iter().filter(|pair| pair.path.is_none()).count(),
        "worst": worst.map(&pair_json),
        "stretch": quantiles(pairs.iter().filter_map(Pair::stretch)),
        "delay_ms": {
            "direct": distribution(&|pair| Some(pair.direct)),
            "overlay": distribution(&|pair| pair.overlay),
            "optimum": distribution(&|pair| Some(pair.optimum)),
        },
        // Number of pairs by the number of relays between their ends.
        "intermediates": intermediates,
        "directions": {
            "differ": directions.differ,
            "quicker_for_it": directions.faster,
            "needed": directions.needed,
            "needed_and_differ": directions.needed_differ,
        },
        // The same paths, compared in the direction of subscriptions, which is opposite to that of frames:
        "towards_origin": {
            "within": count_within(&towards_origin),
            "missed": missed(&towards_origin),
        },
        "missed": missed(pairs),
        "all": pairs.iter().map(&pair_json).collect::<Vec<_>>(),
    })
}

/// Additional delay of the path in use over the fastest path, in seconds.
fn extra_delay(pair: &Pair) -> f64 {
    let overlay = pair.overlay.unwrap_or_default();
    overlay.as_secs_f64() - pair.optimum.as_secs_f64()
}

#[cfg(feature = "plots")]
fn write_chart(
    file: &std::path::Path,
    regions: &[Region],
    asymmetric: bool,
    pairs: &[Pair],
) -> Outcome {
    use plot::Curve;

    let title = format!(
        "One-way delay between {} regions ({} directed pairs{})",
        regions.len(),
        pairs.len(),
        if asymmetric { ", asymmetric links" } else { "" }
    );
    let values = |delay: &dyn Fn(&Pair) -> Option<Duration>| -> Vec<f64> {
        pairs.iter().filter_map(delay).map(ms).collect()
    };
    let curves = [
        Curve {
            name: "direct",
            colour: "#bc4c00",
            width: 2.0,
            dashes: "",
            values: values(&|pair| Some(pair.direct)),
        },
        Curve {
            name: "overlay",
            colour: "#54aeff",
            width: 4.0,
            dashes: "",
            values: values(&|pair| pair.overlay),
        },
        Curve {
            name: "optimum",
            colour: "#24292f",
            width: 1.2,
            dashes: "4 3",
            values: values(&|pair| Some(pair.optimum)),
        },
    ];
    let text = plot::svg(&title, &curves, ms(MAX_CONVERSATION));
    crate::svg::write(file, &text)
}
