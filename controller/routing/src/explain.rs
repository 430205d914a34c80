//! Explains why a path is used: the alternatives with their cost terms, faster paths that a
//! constraint rules out, and recent changes.

use std::collections::BTreeMap;

use longspan_api::{Candidate, Explained, HopNets, Rank, RuledOut, Switch};
use longspan_proto::ids::NodeId;
use longspan_topology::{
    cost::Terms,
    graph::{Tier, Transit},
    paths::{IndexedPath, Relaxed, fastest},
    policy::Class,
};

use super::{
    HOLD, Router,
    link_costs::{link_costs, ms},
    path_forecasts, pins, selection,
    ways::{Way, targets, ways},
};

/// Most path changes in an explanation.
const MAX_MOVES: usize = 16;

impl Router {
    /// The nets of the [`path`](Router::path).
    pub fn path_nets(
        &self,
        class: u8,
        at: &NodeId,
        origin: &NodeId,
        attached: &[NodeId],
    ) -> HopNets {
        let best = candidates(self, class, at, origin, attached)
            .into_iter()
            .next();
        best.as_ref().map(Candidate::nets).unwrap_or_default()
    }

    /// Explains the path from `at` to a stream's origin in the default policy class.
    pub fn explain(&self, at: &NodeId, origin: &NodeId, attached: &[NodeId]) -> Explained {
        self.explain_in(0, at, origin, attached)
    }

    /// The same for any policy class. It names no excluded paths while a computation runs.
    pub fn explain_in(
        &self,
        class: u8,
        at: &NodeId,
        origin: &NodeId,
        attached: &[NodeId],
    ) -> Explained {
        explain(self, class, at, origin, attached)
    }
}

fn explain(
    router: &Router,
    class: u8,
    at: &NodeId,
    origin: &NodeId,
    attached: &[NodeId],
) -> Explained {
    let policy = router.classes.get(class).cloned().unwrap_or_default();
    let mut ruled_out: Vec<RuledOut> = Vec::new();
    let (pins, mut passed_over_pins) = (pins::all(&router.network), Vec::new());
    // The derived paths of an edge are explained by those of its best relay.
    let uplink = router.tables.best_uplink(at);
    let start = uplink.map_or(at, |it| &it.hop.node);
    for relay in targets(origin, attached) {
        for mut found in ruled_out_between(router, class, &policy, start, relay) {
            if let Some(uplink) = uplink {
                found.nodes.insert(0, start.clone());
                found.cost_ms += ms(uplink.cost_us as i64);
            }
            if !ruled_out.contains(&found) {
                ruled_out.push(found);
            }
        }
        let mut starts = [
            Some(at),
            router.network.member(at).and_then(|it| it.best.as_ref()),
        ]
        .into_iter()
        .flatten();
        if let Some(((at, _), nodes)) =
            starts.find_map(|at| pins.get_key_value(&(at.clone(), relay.clone())))
        {
            passed_over_pins.extend(pin_passed_over(router, class, at, relay, nodes));
        }
    }
    let is_between = |s: &&Switch| {
        s.class == class && s.from == *start && (s.to == *origin || attached.contains(&s.to))
    };
    let moves = router
        .switches()
        .rev()
        .filter(is_between)
        .take(MAX_MOVES)
        .cloned();
    Explained {
        from: at.clone(),
        origin: origin.clone(),
        class: policy.to_string(),
        budget_ms: policy.mode.budget().as_millis() as u64,
        attached: attached.to_vec(),
        candidates: candidates(router, class, at, origin, attached),
        forecasts: path_forecasts::of(router, class, at, targets(origin, attached)),
        ruled_out,
        passed_over_pins,
        moves: moves.collect(),
        hold_ms: HOLD.as_millis() as u64,
    }
}

/// The paths in the node's table, best first.
fn candidates(
    router: &Router,
    class: u8,
    at: &NodeId,
    origin: &NodeId,
    attached: &[NodeId],
) -> Vec<Candidate> {
    let mut references = BTreeMap::new();
    let describe = |Way {
                        nodes,
                        relay,
                        attachment_us,
                        path,
                        ..
                    }| {
        let links = path.map_or(Vec::new(), |path| link_costs(&router.network, at, &path));
        let total = Terms::along(links.iter().map(|(_, terms)| *terms));
        let half_trips = links.iter().fold(0.0, |sum, (link, _)| sum + link.delay_ms);
        // The offset between the clocks of both ends is the same on all paths between them.
        let (delay_ms, raw_us) = *references
            .entry(relay)
            .or_insert((half_trips, total.raw_delay));
        let delay_ms = (delay_ms + ms(total.raw_delay - raw_us)).max(0.0);
        let beside_delay = total.jitter + total.repair + total.hop + total.operator;
        Candidate {
            nodes,
            rank: if links.is_empty() {
                Rank::Local
            } else {
                Rank::Primary
            },
            cost_ms: delay_ms + ms(beside_delay + attachment_us as i64),
            delay_ms,
            jitter_ms: ms(total.jitter),
            operator_ms: ms(total.operator),
            standby_ms: ms(attachment_us as i64),
            links: links.into_iter().map(|(link, _)| link).collect(),
            not_taken: None,
        }
    };
    let mut candidates = Vec::from_iter(
        ways(router, class, at, origin, attached)
            .into_iter()
            .map(describe),
    );
    let best = candidates.first().map_or(0.0, |c| c.cost_ms);
    for candidate in candidates.iter_mut().skip(1) {
        // As the costs are shown.
        let more = tenths(candidate.cost_ms) - tenths(best);
        if candidate.rank == Rank::Primary {
            candidate.rank = Rank::Backup;
        }
        candidate.not_taken = Some(match more {
            0.05.. => format!("{more:.1} ms slower"),
            -0.05.. => "no faster".to_owned(),
            _ => format!(
                "{:.1} ms faster, but the primary is pinned, cheaper, or kept until the gain is clear",
                -more
            ),
        });
    }
    candidates
}

fn tenths(ms: f64) -> f64 {
    (ms * 10.0).round() / 10.0
}

/// Faster paths than the present one without each single constraint, and without all of them.
fn ruled_out_between(
    router: &Router,
    number: u8,
    class: &Class,
    at: &NodeId,
    to: &NodeId,
) -> Vec<RuledOut> {
    let graph = &router.network.mesh.graph;
    let selection = router.selection(number);
    let (Some(from), Some(end), Some(selection)) = (graph.number(at), graph.number(to), selection)
    else {
        return Vec::new();
    };
    if end >= graph.relay_count() || from == end {
        return Vec::new();
    }
    let pair = selection.paths.pair(from, end);
    let [taken, _] = selection.entry(graph, from, end).paths;
    let paths = &selection.paths;
    let grade = |path| paths.grade(pair, &paths.quoted(graph, path, from, end), 0);
    let none = Relaxed::default();
    let all = Relaxed {
        residency: true,
        cordons: true,
        draining: true,
        full: true,
    };
    let variants = [
        // The fastest permitted path. A price, a pin or hysteresis may be against it.
        none,
        Relaxed {
            residency: true,
            ..none
        },
        Relaxed {
            cordons: true,
            ..none
        },
        Relaxed {
            draining: true,
            ..none
        },
        Relaxed { full: true, ..none },
        all,
    ];
    let mut found: Vec<RuledOut> = Vec::new();
    for relaxed in variants {
        let Some(path) = fastest(graph, class, relaxed, from, end) else {
            continue;
        };
        let is_faster = taken.is_none_or(|(taken, _)| path.cost_us() < taken.cost_us());
        if !is_faster {
            continue;
        }
        let mut because = obstacles(router, class, from, end, &path);
        if because.is_empty() {
            because.push(match taken {
                Some((taken, _)) if grade(taken).tier < grade(path).tier => {
                    match grade(path).tier {
 Tier::Standby => "it takes a priced link from a standby relay",
 Tier::OverBudget => "it is over budget",
 _ => "most of its frames would be late",
 }.to_owned()
                }
                Some((taken, _)) if grade(taken).lateness_us < grade(path).lateness_us => {
                    "too many of its frames would be late".to_owned()
                }
                Some((taken, _)) if grade(taken).price < grade(path).price => {
                    "it is more expensive, and the selected path is within the latency budget".to_owned()
                }
                Some((taken, _)) => format!(
                    "the gain of {:.1} ms is too small, the last path switch was too recent, or another path is pinned",
                    f64::from(taken.cost_us() - path.cost_us()) / 1_000.0
                ),
                None => "not computed yet".to_owned(),
            });
        }
        let ruled_out = RuledOut {
            nodes: selection::nodes(graph, &path, from, end),
            nets: selection::nets(graph, &path, from, end),
            cost_ms: pair.table_cost_us(&path) as f64 / 1_000.0,
            because,
        };
        if !found.contains(&ruled_out) {
            found.push(ruled_out);
        }
    }
    found
}

/// The constraints that a path violates.
fn obstacles(
    router: &Router,
    class: &Class,
    from: usize,
    to: usize,
    path: &IndexedPath,
) -> Vec<String> {
    let graph = &router.network.mesh.graph;
    let name = |node: usize| &graph.names()[node];
    let mut found = Vec::new();
    let ends = [from, to]
        .into_iter()
        .filter(|node| *node < graph.relay_count());
    let relays = path.relays().iter().map(|relay| usize::from(*relay));
    for node in ends
        .chain(relays.clone())
        .filter(|node| !class.allows(graph.node(*node)))
    {
        let country = graph.node(node).country;
        let place = country.map_or("an unknown country".into(), |country| {
            String::from_utf8_lossy(&country).into_owned()
        });
        found.push(format!(
            "{} is in {place}, and the room's residency is {class}",
            name(node)
        ));
    }
    for node in relays {
        match graph.node(node).transit {
            Transit::Open => {}
            Transit::Draining => found.push(format!("{} is draining", name(node))),
            Transit::Closed => found.push(format!("{} is cordoned", name(node))),
        }
    }
    for (a, b, net) in path.links(from, to) {
        let Some(weight) = graph.weights(a, b).get(net) else {
            continue;
        };
        // Frames come from the end of the step.
        let link = || {
            format!(
                "the link from {} to {} over {}",
                name(b),
                name(a),
                weight.net
            )
        };
        if weight.cordoned {
            found.push(format!("{} is cordoned", link()));
        }
        if weight.overloaded {
            found.push(format!("{} is overloaded", link()));
        } else if weight.full {
            found.push(format!("{} is above 80 % of its capacity", link()));
        }
    }
    found
}

fn pin_passed_over(
    router: &Router,
    class: u8,
    at: &NodeId,
    to: &NodeId,
    nodes: &[NodeId],
) -> Option<String> {
    // Shown in the direction of frames.
    let path = nodes.iter().rev().chain([at]);
    let path = path.map(NodeId::as_str).collect::<Vec<_>>().join(" → ");
    if let Err(why) = pins::check(&router.network, at, nodes) {
        return Some(format!("pinned path {path} is ignored: {why}"));
    }
    let selection = router.selection(class)?;
    let graph = &router.network.mesh.graph;
    let resolved = pins::resolve(&pins::usable(&router.network), graph, &selection.paths);
    let ends = (graph.number(at)?, graph.number(to)?);
    let forbidden = format!("pinned path {path} is ignored: it violates the room's residency");
    (!resolved.contains_key(&ends)).then_some(forbidden)
}
