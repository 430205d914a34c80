//! Faulty links. Those between two regions on one network are one problem, because they share a carrier's route.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{
    FaultyLink, Link, LinkMetrics, LinkState, OverrideKind, ProblemCause as Cause,
    Severity::{Info, Warning},
    Transport,
    text::{counted, with_net},
};

use super::{Facts, Finding, nodes::Nodes};

/// The links of which a problem has the figures.
pub(super) const MAX_LINKS: usize = 20;
/// A link is listed after this time, in ms, unless it hurts a class. That of a restarting node is back by then.
const DELAY_MS: u64 = 3_000;
/// A round trip is high if it exceeds the usual one by this share, and by this many ms beside the jitter.
const SLOW: (f64, f64) = (0.3, 10.0);
/// Jitter in ms that players notice: they hold little more than this.
const UNSTEADY_MS: f64 = 100.0;

/// Two regions in alphabetical order, and a network.
pub(super) type Ends<'a> = ([&'a str; 2], &'a str);

/// The faulty links between two regions.
pub(super) struct Pair<'a> {
    pub finding: Finding,
    /// The worst first.
    pub links: Vec<(Fault, &'a LinkMetrics)>,
    /// It only hurts streams that avoid a cut, so it is part of that problem.
    pub is_detour: bool,
}

/// What is wrong with a link, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Down,
    Overloaded,
    Lossy,
    Udp,
    Full,
    Slow,
}

impl Fault {
    fn of(link: &LinkMetrics) -> Option<Fault> {
        let jitter_ms = link.jitter_ms.unwrap_or(0.0);
        let is_slow =
            |(rtt, usual): (f64, f64)| rtt > usual + (usual * SLOW.0).max(SLOW.1 + jitter_ms);
        Some(match link.state {
            _ if !link.up => Fault::Down,
            Some(LinkState::Congested | LinkState::Policed) => Fault::Overloaded,
            _ if link.overloaded => Fault::Overloaded,
            Some(LinkState::Lossy) => Fault::Lossy,
            Some(LinkState::SmallMtu) => Fault::Udp,
            _ if link.transport == Some(Transport::Tcp) => Fault::Udp,
            _ if link.full => Fault::Full,
            _ if jitter_ms >= UNSTEADY_MS
                || link.rtt_ms.zip(link.usual_rtt_ms).is_some_and(is_slow) =>
            {
                Fault::Slow
            }
            _ => return None,
        })
    }

    /// Completes the name of the link.
    pub fn describe(self, link: &LinkMetrics) -> String {
        let load = format!(
            "{:.1} of {:.1} Mbit/s",
            link.rate_mbps,
            link.effective_mbps()
        );
        let [rtt, usual, jitter] =
            [link.rtt_ms, link.usual_rtt_ms, link.jitter_ms].map(Option::unwrap_or_default);
        match (self, &link.state) {
            (Fault::Down, Some(LinkState::SmallMtu)) => {
                "is down: it drops large UDP packets; check its MTU and filters".into()
            }
            (Fault::Down, _) => "is down".into(),
            (Fault::Overloaded, Some(LinkState::Policed)) => format!("is policed: {load}"),
            (Fault::Overloaded, _) => format!("is congested: {load}"),
            (Fault::Lossy, _) => format!(
                "loses {:.1} % of its packets",
                100.0 * link.loss.unwrap_or_default()
            ),
            (Fault::Udp, Some(LinkState::SmallMtu)) => {
                "drops large UDP packets; check its MTU and filters".into()
            }
            (Fault::Udp, _) => "uses TCP: UDP is blocked or performs worse".into(),
            (Fault::Full, _) => format!("is near its capacity: {load}"),
            (Fault::Slow, _) => format!(
                "has a round trip of {rtt:.0} ms (usually {usual:.0}) and {jitter:.0} ms of jitter"
            ),
        }
    }
}

pub(super) fn find<'a>(facts: &'a Facts, nodes: &Nodes<'a>) -> BTreeMap<Ends<'a>, Pair<'a>> {
    let mut faulty = BTreeMap::<Ends, Vec<(Fault, &Link)>>::new();
    for whole in facts.links.iter().filter(|it| it.link.neighbours) {
        let link = &whole.link;
        let region = |id: &str| nodes.regions.get(id).filter(|_| !nodes.absent.contains(id));
        if let Some(fault) = Fault::of(link)
            && let Some((&from, &to)) = region(&link.from).zip(region(&link.to))
        {
            let ends = ([from.min(to), from.max(to)], link.net.as_str());
            faulty.entry(ends).or_default().push((fault, whole));
        }
    }
    let pairs = faulty.into_iter().map(|(ends, mut links)| {
        links.sort_by_key(|(fault, it)| {
            (
                is_cordoned(it),
                *fault,
                (-1e6 * it.link.loss.unwrap_or(0.0)) as i64,
            )
        });
        let pair = Pair {
            finding: finding(ends, &links),
            links: Vec::from_iter(links.iter().map(|(fault, it)| (*fault, &it.link))),
            is_detour: false,
        };
        (ends, pair)
    });
    pairs.collect()
}

fn is_cordoned(link: &Link) -> bool {
    (link.overrides.iter()).any(|set| set.effect.kind == OverrideKind::Cordon)
}

/// `links` has at least one.
fn finding(([a, b], net): Ends, links: &[(Fault, &Link)]) -> Finding {
    let (fault, worst) = links[0];
    let LinkMetrics { from, to, .. } = &worst.link;
    let (severity, cause, response) = match fault {
        Fault::Down => (
            Warning,
            Cause::LinkDown,
            "Streams take other paths, where there are any",
        ),
        Fault::Overloaded => (
            Warning,
            Cause::LinkCapacity,
            "Paths leave it, and audio goes before video",
        ),
        Fault::Lossy => (
            Info,
            Cause::LinkLoss,
            "Lost packets are repaired, and streams take a better path if there is one",
        ),
        Fault::Udp => (
            Warning,
            Cause::LinkUdp,
            "It uses TCP, which delays media when packets are lost",
        ),
        Fault::Full => (Warning, Cause::LinkCapacity, "New streams avoid it"),
        Fault::Slow => (
            Info,
            Cause::LinkDelay,
            "Streams take a faster path if there is one",
        ),
    };
    let same = links
        .iter()
        .skip(1)
        .filter(|(other, _)| *other == fault)
        .count();
    let more = (same > 0).then(|| format!(", like {}", counted(same, "other link")));
    let cordoned = if is_cordoned(worst) {
        " (cordoned)"
    } else {
        ""
    };
    let message = format!(
        "{from} → {to}{cordoned} {}{}",
        fault.describe(&worst.link),
        more.unwrap_or_default()
    );
    let (name, ends) = match a == b {
        true => (format!("link within {a}"), format!("{from} {to}")),
        false => (format!("link {a} ↔ {b}"), format!("{a} {b}")),
    };
    let net_option = if net == "internet" {
        String::new()
    } else {
        format!(" --net {net}")
    };
    let (step, command) = match fault {
        _ if is_cordoned(worst) => (
            "Uncordon it when it is well again",
            format!("link show {from} {to}{net_option}"),
        ),
        Fault::Down => (
            "Send its figures to the carrier",
            format!("link show {from} {to}{net_option}"),
        ),
        Fault::Udp => ("On both nodes, check UDP", "netcheck".to_owned()),
        _ => (
            "If classes suffer, see where a cordon would move them",
            format!("link cordon {ends}{net_option} --both --dry-run"),
        ),
    };
    let nodes = BTreeSet::from_iter(
        links
            .iter()
            .flat_map(|(_, it)| [&it.link.from, &it.link.to]),
    );
    let severity = if is_cordoned(worst) { Info } else { severity };
    let mut finding = Finding::new(severity, cause, with_net(&name, net), message)
        .since((fault == Fault::Down).then_some(worst.since_ms))
        .about(nodes)
        .response(response)
        .next(step, command);
    // A cut often begins and ends as loss.
    (finding.key, finding.delay_ms) = (finding.problem.object.clone(), DELAY_MS);
    finding.problem.links = Vec::from_iter(
        links
            .iter()
            .take(MAX_LINKS)
            .map(|(_, it)| figures(&it.link)),
    );
    finding
}

pub(super) fn figures(link: &LinkMetrics) -> FaultyLink {
    FaultyLink {
        from: link.from.to_string(),
        to: link.to.to_string(),
        net: link.net.to_string(),
        is_down: !link.up,
        loss: link.loss,
        rtt_ms: link.rtt_ms,
        usual_rtt_ms: link.usual_rtt_ms,
        estimated_mbps: link.estimated_mbps,
    }
}

/// Notes of the overrides that change paths. Those of nodes are listed with their nodes.
pub(super) fn overrides(facts: &Facts) -> impl Iterator<Item = Finding> {
    facts.overrides.iter().filter_map(|listed| {
        let set = &listed.set;
        let state = match set.effect.kind {
            OverrideKind::Cordon if listed.target.starts_with("link ") => "cordoned".to_owned(),
            OverrideKind::CostAdded | OverrideKind::CostFactor => "changed".to_owned(),
            OverrideKind::Pin => format!(
                "its media is pinned to {}",
                set.effect.pinned_path(&listed.target)?
            ),
            _ => return None,
        };
        let message = format!("{state} ({}: {})", set.owner, set.reason);
        let finding = Finding::new(Info, Cause::Maintenance, &listed.target, message);
        Some(
            finding
                .since(Some(set.since_ms))
                .next("Remove it when it is no longer needed", "override ls"),
        )
    })
}
