//! Network traffic of a lesson without faults: fast failover must not be bought by sending everything twice.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use longspan_command::Outcome;
use longspan_proto::ids::{NodeId, Region};
use rand::Rng;
use serde_json::{Value, json};

use super::{lesson::PAYLOAD_BPS, timeline, trial::start_lesson};
use crate::{report::round, testbed::Testbed};

/// Length of the measurements without and with a lesson.
const MEASURE: Duration = Duration::from_secs(5);
/// Wait before the second measurement, until the links know what they carry.
const WARM_UP: Duration = Duration::from_secs(3);

/// Bytes per second on each link between regions.
type Rates = BTreeMap<(Region, Region), f64>;

/// Measures a lesson between the two regions with the longest path.
pub async fn measure(testbed: &Testbed, rng: &mut impl Rng) -> Outcome<Value> {
    // A track that changes its path is received over both paths for a while.
    testbed.wait_settled().await;
    let paths = testbed.best_paths().into_iter();
    let longest = paths.max_by_key(|(_, path)| path.len());
    let pair = longest.map_or((0, 1), |(pair, _)| pair);
    let before = rates(testbed).await;
    let lesson = start_lesson(testbed, pair, rng, Duration::ZERO).await?;
    let began = Instant::now();
    tokio::time::sleep(WARM_UP).await;
    let after = rates(testbed).await;
    let hops = hops(testbed, &lesson.path());
    let mut figures = figures(&before, &after, &hops);
    // A path change without a fault: the figures are wrong then, as the traffic took more than this path.
    let moved = lesson.last_path_change().is_some_and(|since| since > began);
    figures["moved"] = moved.into();
    if moved {
        for step in timeline::failovers_since(testbed, lesson.stream(), began).await {
            eprintln!("    {step}");
        }
    }
    Ok(figures)
}

/// The links between regions on a path, in order.
fn hops(testbed: &Testbed, path: &[NodeId]) -> Vec<(Region, Region)> {
    let region = |node: &NodeId| Some(testbed.site_of(node)?.area.region.clone());
    let pairs = path.windows(2);
    pairs
        .filter_map(|pair| Some((region(&pair[0])?, region(&pair[1])?)))
        .filter(|(from, to)| from != to)
        .collect()
}

async fn rates(testbed: &Testbed) -> Rates {
    let (began, before) = (Instant::now(), testbed.link_bytes());
    tokio::time::sleep(MEASURE).await;
    let (seconds, after) = (began.elapsed().as_secs_f64(), testbed.link_bytes());
    let rate = |(link, bytes): (&(Region, Region), &u64)| {
        let before = before.get(link).copied().unwrap_or_default();
        (link.clone(), (bytes - before) as f64 / seconds)
    };
    after.iter().map(rate).collect()
}

fn figures(before: &Rates, after: &Rates, hops: &[(Region, Region)]) -> Value {
    let added = |link: &(Region, Region)| {
        let rate = |rates: &Rates| rates.get(link).copied().unwrap_or_default();
        rate(after) - rate(before)
    };
    let all: f64 = after.keys().map(added).sum();
    let back = |(from, to): &(Region, Region)| (to.clone(), from.clone());
    let path: f64 = hops.iter().map(|hop| added(hop) + added(&back(hop))).sum();
    let media = PAYLOAD_BPS / 8.0 * hops.len() as f64;
    json!({
        // The traffic that the lesson added on all links, divided by that on the links of its path.
        "bytes_ratio": round(all / path, 3),
        // The same, divided by the payload of the frames on each link of the path.
        "bytes_over_payload": round(all / media, 3),
        "hops": hops.len(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_traffic_counts_on_all_links() {
        let region = |name: &str| name.parse::<Region>().expect("a region");
        let link = |from: &str, to: &str| (region(from), region(to));
        let bytes = PAYLOAD_BPS / 8.0;
        let idle = 100.0;
        let before = Rates::from([(link("a", "b"), idle), (link("b", "a"), idle)]);
        let after = Rates::from([
            (link("a", "b"), idle + bytes * 1.08),
            (link("b", "a"), idle + bytes * 0.02),
            (link("c", "b"), bytes * 0.055),
        ]);
        let figures = figures(&before, &after, &[link("a", "b")]);
        assert_eq!(figures["bytes_ratio"], 1.05);
        assert_eq!(figures["bytes_over_payload"], 1.155);
    }
}
