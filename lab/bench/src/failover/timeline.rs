//! Explains a long gap: what the nodes did during a failover, from their `/debug/state`.

use std::time::Instant;

use longspan_proto::ids::NodeId;
use serde_json::Value;

use crate::testbed::Testbed;

/// The failovers of a stream's tracks since `at`, in order of time, one line each.
pub async fn failovers_since(testbed: &Testbed, stream: &str, at: Instant) -> Vec<String> {
    let mut steps = Vec::new();
    for (state, read_at) in states(testbed).await {
        let elapsed = read_at.saturating_duration_since(at).as_secs_f64() * 1_000.0;
        steps.extend(node_failovers(&state, stream, elapsed));
    }
    steps.sort_by(|a: &(f64, String), b| a.0.total_cmp(&b.0));
    steps.into_iter().map(|(_, step)| step).collect()
}

/// Which groups of a stream's tracks each node has cached. Shows where a missing frame was lost.
pub async fn cached_groups(testbed: &Testbed, stream: &str) -> Vec<String> {
    let states = states(testbed).await.into_iter();
    states
        .flat_map(|(state, _)| node_groups(&state, stream))
        .collect()
}

/// The states of all relays and bench edges, each with the time at which it was read.
async fn states(testbed: &Testbed) -> Vec<(Value, Instant)> {
    let mut states = Vec::new();
    for site in &testbed.sites {
        let relay = site.debug().await.map(|debug| debug["state"].clone());
        let read_at = Instant::now();
        let edge = site.node().ok().map(|node| node.debug());
        states.extend(relay.into_iter().chain(edge).map(|state| (state, read_at)));
    }
    states
}

/// The cached groups in one node's state.
fn node_groups(state: &Value, stream: &str) -> Vec<String> {
    let node = state["node"].as_str().unwrap_or_default();
    let tracks = state["tracks"].as_array().into_iter().flatten();
    let of_stream = tracks.filter_map(|track| {
        let name = track["track"].as_str().filter(|id| id.contains(stream))?;
        let name = name.rsplit('/').next().unwrap_or(name);
        let groups = track["held"]
            .as_array()?
            .iter()
            .map(|group| format!("{}: {} to {}", group["group"], group["first"], group["end"]));
        let groups: Vec<String> = groups.collect();
        Some(format!("{node} has cached {name} {}", groups.join(", ")))
    });
    of_stream.collect()
}

/// What a relay knows when it chooses a path to a publisher: the paths of its route table, and links that became more
/// expensive or went down since.
pub async fn route_costs(testbed: &Testbed, relay: &NodeId, origin: &NodeId) -> String {
    let debug = match testbed.site_of(relay) {
        Some(site) => site.debug().await.unwrap_or_default(),
        None => Value::Null,
    };
    let state = &debug["state"];
    let peers = state["peers"].as_array().into_iter().flatten();
    let changed: Vec<String> = peers
        .filter(|peer| peer["beyond_table_us"].as_u64() > Some(0) || peer["life"] != "up")
        .map(|peer| {
            format!(
                "{} {} +{} µs",
                peer["node"], peer["life"], peer["beyond_table_us"]
            )
        })
        .collect();
    let paths = &state["table"]["paths"][origin.as_str()];
    format!("{relay} has paths {paths}; {}", changed.join(", "))
}

/// The failovers in one node's state that began within the last `elapsed` ms, each with its time after the fault in ms.
fn node_failovers(state: &Value, stream: &str, elapsed: f64) -> Vec<(f64, String)> {
    let node = state["node"].as_str().unwrap_or_default();
    let all = state["failovers"].as_array().into_iter().flatten();
    let of_stream = all.filter_map(|failover| {
        let track = failover["track"].as_str()?;
        let since = elapsed - failover["ago_ms"].as_f64()?;
        if !track.contains(stream) || since < 0.0 {
            return None;
        }
        let after = |what: &str| {
            let ms = failover[what].as_f64().map(|after| since + after);
            ms.map_or("never".to_owned(), |ms| format!("{ms:.0}"))
        };
        let refused = failover["refused"].as_array().into_iter().flatten();
        let refused: String = refused
            .filter_map(|refused| Some(format!("; rejected by {}", refused.as_str()?)))
            .collect();
        let asked = failover["asked"].as_array().into_iter().flatten();
        let path = |path: &Value| {
            let nodes = path.as_array().into_iter().flatten();
            let nodes: Vec<&str> = nodes.filter_map(Value::as_str).collect();
            nodes.join(" ")
        };
        let asked: Vec<String> = asked.map(path).collect();
        let name = track.rsplit('/').next().unwrap_or(track);
        let line = format!(
            "{node}: {name}: {} at {since:.0} ms, requested {}; {} at {}, confirmed at {}, switched at {}{refused}",
            failover["trouble"].as_str().unwrap_or("route table update"),
            asked.join(" or "),
            failover["to"].as_str().unwrap_or_default(),
            after("asked_after_ms"),
            after("confirmed_after_ms"),
            after("taken_after_ms"),
        );
        Some((since, line))
    });
    of_stream.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cached_groups_are_listed_by_track() {
        let group = |group: u64, first: u64| json!({"group": group, "first": first, "end": 50, "open": false});
        let state = json!({ "node": "a", "tracks": [
            { "track": "default/room/s1/audio", "held": [group(2, 0), group(3, 11)] },
            { "track": "default/room/s2/audio", "held": [] },
        ]});
        assert_eq!(
            node_groups(&state, "s1"),
            ["a has cached audio 2: 0 to 50, 3: 11 to 50"]
        );
    }

    #[test]
    fn failover_times_count_from_the_fault() {
        let failover = |track: &str, ago_ms: f64| {
            json!({
                "track": track, "trouble": "silence", "to": "b", "asked": [["c", "o"], ["b", "o"]], "refused": ["c: Loop"], "ago_ms": ago_ms,
                "asked_after_ms": 1.0, "confirmed_after_ms": null, "taken_after_ms": 50.0,
            })
        };
        let state = json!({ "node": "a", "failovers": [
            failover("default/room/s1/video", 900.0),
            failover("default/room/s1/audio", 1_100.0),
            failover("default/room/s2/video", 900.0),
        ]});
        let lines = node_failovers(&state, "s1", 1_000.0);
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert_eq!(
            lines[0].1,
            "a: video: silence at 100 ms, requested c o or b o; b at 101, confirmed at never, switched at 150; rejected by c: Loop"
        );
    }
}
