//! Reads route tables and link measurements from the `/debug/state` of all relays.

use std::collections::BTreeMap;

use longspan_command::{Failure, Outcome};
use longspan_proto::ids::NodeId;
use longspan_topology::{
    cost::{self, Terms},
    graph::Metrics,
};
use serde_json::{Value, json};

use super::comparison::{Pair, PathNodes};
use crate::{report::round, testbed::Testbed};

/// Requests to a relay before it counts as dead.
const ATTEMPTS: u32 = 5;

/// Route tables and measurements of all relays, numbered like `Testbed::sites`.
#[derive(Debug, Default)]
pub struct Measured {
    /// By (subscriber, publisher): the path from the subscriber to the publisher.
    tables: BTreeMap<(usize, usize), PathNodes>,
    /// By (sender, receiver).
    links: BTreeMap<(usize, usize), Terms>,
}

impl Measured {
    /// Reads the state of every relay.
    pub async fn read(testbed: &Testbed) -> Outcome<Measured> {
        let relays: Vec<&NodeId> = testbed
            .sites
            .iter()
            .map(|site| &site.area.relay.id)
            .collect();
        let index_of = |node: &str| relays.iter().position(|relay| relay.as_str() == node);
        let mut measured = Measured::default();
        for (relay, site) in testbed.sites.iter().enumerate() {
            let mut state = None;
            for _ in 0..ATTEMPTS {
                state = site.debug().await;
                if state.is_some() {
                    break;
                }
            }
            let Some(state) = state else {
                return Err(Failure::failed(format!(
                    "{} is not responding",
                    relays[relay]
                )));
            };
            measured.add_state(relay, &state["state"], &index_of);
        }
        Ok(measured)
    }

    /// Adds the `/debug/state` of one relay.
    fn add_state(
        &mut self,
        relay: usize,
        state: &Value,
        index_of: &impl Fn(&str) -> Option<usize>,
    ) {
        let paths = state["table"]["paths"].as_object().into_iter().flatten();
        for (origin, paths) in paths {
            let Some(origin) = index_of(origin) else {
                continue;
            };
            let paths = paths.as_array().into_iter().flatten();
            let primary = paths.min_by_key(|path| path["cost_us"].as_u64());
            let nodes = primary.and_then(|path| path["nodes"].as_array());
            let hops = nodes.into_iter().flatten();
            let hops: Option<PathNodes> = hops.map(|node| index_of(node.as_str()?)).collect();
            if let Some(hops) = hops.filter(|hops| !hops.is_empty()) {
                let path = std::iter::once(relay).chain(hops).collect();
                self.tables.insert((relay, origin), path);
            }
        }
        for peer in state["peers"].as_array().into_iter().flatten() {
            let from = peer["node"].as_str().and_then(index_of);
            if let (Some(from), Some(metrics)) = (from, metrics(peer)) {
                self.links.insert((from, relay), cost::terms(&metrics));
            }
        }
    }

    /// The paths by (publisher, subscriber) in the direction of the frames, which is opposite to the tables.
    pub fn paths(&self) -> BTreeMap<(usize, usize), PathNodes> {
        let tables = self.tables.iter();
        tables
            .map(|((relay, origin), path)| {
                ((*origin, *relay), path.iter().rev().copied().collect())
            })
            .collect()
    }

    /// The paths by (subscriber, publisher), as subscriptions and calls take them.
    pub fn paths_towards_origin(&self) -> BTreeMap<(usize, usize), PathNodes> {
        self.tables.clone()
    }

    /// How much more the path in use costs than the fastest path, by the current measurements, for each part of
    /// the cost. Clock offsets cancel, as both paths have the same ends.
    ///
    /// A negative sum means that the path in use is better according to the measurements. A small positive sum is
    /// below the gain that a path change needs.
    pub fn extra_cost(&self, pair: &Pair) -> Value {
        let Some(path) = &pair.path else {
            return Value::Null;
        };
        let (Some(chosen), Some(best)) = (self.sum(path), self.sum(&pair.optimum_path)) else {
            return Value::Null;
        };
        let ms = |us: i64| round(us as f64 / 1_000.0, 2);
        json!({
            "raw_delay": ms(chosen.raw_delay - best.raw_delay),
            "jitter": ms(chosen.jitter - best.jitter),
            "repair": ms(chosen.repair - best.repair),
            "hops": ms(chosen.hop - best.hop),
            "sum": ms(chosen.total() - best.total()),
        })
    }

    fn sum(&self, path: &[usize]) -> Option<Terms> {
        let links = path.windows(2);
        let links = links.map(|link| self.links.get(&(link[0], link[1])).copied());
        Some(Terms::along(links.collect::<Option<Vec<Terms>>>()?))
    }
}

fn metrics(peer: &Value) -> Option<Metrics> {
    Some(Metrics {
        raw_delay_us: peer["raw_delay_us"].as_i64()?,
        rtt_us: peer["rtt_us"].as_u64()?,
        jitter_p95_us: peer["jitter_p95_us"].as_u64()?,
        loss: peer["loss"].as_f64()?,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn index_of(name: &str) -> Option<usize> {
        ["a", "b", "c"].iter().position(|known| *known == name)
    }

    fn peer(node: &str, raw_delay_us: i64) -> Value {
        json!({ "node": node, "raw_delay_us": raw_delay_us, "rtt_us": 20_000, "jitter_p95_us": 500, "loss": 0.0 })
    }

    #[test]
    fn frames_take_the_paths_of_tables_in_reverse() {
        let mut measured = Measured::default();
        let state = json!({ "table": { "paths": {
            "c": [{ "nodes": ["c"], "cost_us": 90 }, { "nodes": ["b", "c"], "cost_us": 40 }],
            "b": [{ "nodes": ["b"], "cost_us": 20 }, { "nodes": ["x", "b"], "cost_us": 10 }],
        }}});
        measured.add_state(0, &state, &index_of);
        // The best path to b contains an unknown node and is ignored.
        assert_eq!(measured.paths(), [((2, 0), vec![2, 1, 0])].into());
        assert_eq!(
            measured.paths_towards_origin(),
            [((0, 2), vec![0, 1, 2])].into()
        );
    }

    #[test]
    fn clock_offsets_cancel() {
        let mut measured = Measured::default();
        // b's clock is 1 s ahead of a's, c's 5 s.
        measured.add_state(1, &json!({ "peers": [peer("a", 1_010_000)] }), &index_of);
        let of_c = json!({ "peers": [peer("a", 5_050_000), peer("b", 4_010_000)] });
        measured.add_state(2, &of_c, &index_of);
        let pair = Pair {
            from: 0,
            to: 2,
            direct: Duration::ZERO,
            path: Some(vec![0, 2]),
            overlay: None,
            optimum_path: vec![0, 1, 2],
            optimum: Duration::ZERO,
        };
        let extra_cost = measured.extra_cost(&pair);
        assert_eq!(extra_cost["raw_delay"], 30.0);
        // Two of 0.5 ms in quadrature are 0.7 ms.
        assert_eq!(extra_cost["jitter"], -0.21);
        assert_eq!(extra_cost["hops"], -0.5);
        assert_eq!(extra_cost["sum"], 29.29);
    }
}
