//! `longspan capacity`

use std::time::Duration;

use longspan_api::{Capacity, Expected, Redundancy};
use longspan_command::{Context, Format, Outcome, Watch, output, table};
use longspan_proto::ids::Region;

/// Show the edges that each region needs, and the single points of failure
///
/// Counts the present load, the classes with a start time, and one spare edge. Set a region's autoscaling group to EPHEMERAL.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Show only this region's edges
    #[arg(long)]
    region: Option<Region>,
    /// How long before a class its edges are needed: more than a machine takes to start
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = output::duration)]
    lead: Duration,
    /// How far to look ahead
    #[arg(long, value_name = "TIME", default_value = "6h", value_parser = output::duration)]
    ahead: Duration,
    #[command(flatten)]
    watch: Watch,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let api = context.api()?;
    let (lead, ahead) = (options.lead.as_secs_f64(), options.ahead.as_secs_f64());
    let mut path = format!("/capacity?lead_s={lead}&ahead_s={ahead}");
    path.extend(
        options
            .region
            .iter()
            .map(|region| format!("&region={region}")),
    );
    let show = async || {
        let (mut json, redundancy) =
            tokio::try_join!(api.get(&path), api.get("/capacity/redundancy"))?;
        let text = needs(output::decode(&json)?) + &failures(output::decode(&redundancy)?);
        json["redundancy"] = redundancy;
        match context.format {
            Format::Json => output::json(&json),
            Format::Table => output::print(&text),
        }
    };
    options.watch.repeat(show).await
}

/// A room's expected size, for people.
pub fn expected(it: &Expected) -> String {
    let unplaced = it
        .expected_participants
        .map(|count| output::counted(count, "participant"));
    let placed = it
        .expected_by_region
        .iter()
        .map(|(region, count)| format!("{count} in {region}"));
    let duration = it.expected_duration_s.map(|s| {
        format!(
            "for {}",
            humantime::format_duration(Duration::from_secs(s.into()))
        )
    });
    output::join(unplaced.into_iter().chain(placed).chain(duration), ", ")
}

fn needs(Capacity { regions }: Capacity) -> String {
    let mut text = table! { region in &regions;
        "REGION" => region.region,
        "EDGES" => region.edges,
        "NEEDED" => region.needed,
        "EPHEMERAL" => region.ephemeral_needed,
        "REMOVE FIRST" => region.cheapest_to_remove,
        "REASON" => region.reason,
    };
    let changes = regions.iter().flat_map(|it| {
        // Classes that were scheduled one after the other start within milliseconds.
        let seconds = it.forecast.get(1..).unwrap_or_default();
        let seconds = seconds.chunk_by(|a, b| a.from_ms / 1_000 == b.from_ms / 1_000);
        seconds.filter_map(move |periods| Some((&it.region, periods.last()?)))
    });
    if changes.clone().next().is_some() {
        text += "\n";
        text += &table! { (region, period) in changes;
            "REGION" => region,
            "FROM" => output::utc_time(period.from_ms),
            "NEEDED" => period.needed,
            "PRESENT" => period.present,
            "EXPECTED" => period.expected,
            "CLASSES" => period.classes,
        };
    }
    for region in &regions {
        text.extend(
            region
                .warnings
                .iter()
                .map(|warning| format!("\nWarning for {}: {warning}\n", region.region)),
        );
    }
    text
}

fn failures(all: Redundancy) -> String {
    let verdict = match all.carries_classes {
        true if !all.single_points.is_empty() => {
            "No present class depends on these, but later ones may."
        }
        true => "If any one node, zone or link fails, the rest carries the present classes.",
        false => "One failure can stop or degrade present classes.",
    };
    let points = table! { point in &all.single_points;
        "SINGLE POINT OF FAILURE" => format!("{} {}", point.kind, point.name),
        "CLASSES" => point.classes,
        "EFFECT" => point.effects.join("; "),
    };
    match all.single_points.is_empty() {
        true => format!("\n{verdict}\n"),
        false => format!("\n{verdict}\n\n{points}"),
    }
}
