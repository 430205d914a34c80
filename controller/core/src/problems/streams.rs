//! Finds the cause of each class that an edge reports as impaired.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{ImpairedStream, Node, ProblemCause as Cause, Role, Severity};
use longspan_proto::ids::NodeId;

use super::{
    Facts, Finding,
    links::{Ends, Fault, MAX_LINKS, Pair, figures},
    nodes::Nodes,
};

/// So much late or lost playing time in a report is the backbone's fault. A stream that only stalls may have a slow publisher.
const LATE_MS: u32 = 500;
/// What edges report may be so many ms old: a report covers 10 s, and holds until the next.
const REPORT_MS: u64 = 22_000;

/// The faulty links by sender and receiver.
type Hops<'a> = BTreeMap<(&'a str, &'a str), (Fault, Ends<'a>)>;

/// Adds the classes to the findings that explain them. Returns findings for the others.
pub(super) fn blame<'a>(
    facts: &'a Facts,
    nodes: &mut Nodes<'a>,
    pairs: &mut BTreeMap<Ends<'a>, Pair<'a>>,
) -> Vec<Finding> {
    let mut hops = Hops::new();
    for (ends, pair) in pairs.iter() {
        for (fault, link) in &pair.links {
            let worst = hops
                .entry((&link.from, &link.to))
                .or_insert((*fault, *ends));
            *worst = (*fault, *ends).min(*worst);
        }
    }
    let is_cut = |(_, pair): &(&Ends, &Pair)| pair.finding.problem.cause == Cause::LinkDown;
    let cuts = Vec::from_iter(pairs.iter().filter(is_cut).map(|(ends, _)| *ends));
    let repaired = just_repaired(facts, nodes);
    let (mut unexplained, mut detours) = (BTreeMap::<&str, Finding>::new(), BTreeSet::new());
    for (edge, room, streams) in facts.nodes.iter().flat_map(impaired_rooms) {
        let people = streams
            .iter()
            .map(|it| u64::from(it.viewers))
            .max()
            .unwrap_or(0);
        let late = || streams.iter().filter(|it| it.late_ms >= LATE_MS);
        let mut crossed = streams.iter().flat_map(|it| &it.path);
        let lost = crossed.find_map(|id| nodes.lost.get(id.as_str()));
        let down = streams
            .iter()
            .filter_map(|it| worst_hop(&hops, &it.path))
            .find(|(fault, _)| *fault == Fault::Down);
        let faulty = late().filter_map(|it| worst_hop(&hops, &it.path)).min();
        let avoided = cuts
            .iter()
            .find(|cut| late().any(|it| distance(&nodes.regions, it, cut) > Some(1)));
        let cut = down.map(|(_, ends)| ends).or(avoided.copied());
        let crossed_cut =
            |it| (repaired.iter()).any(|ends| distance(&nodes.regions, it, ends).is_some());
        if let Some(&at) = lost {
            nodes.findings[at].hurt(room, people);
        } else if cut.is_none()
            && !faulty.is_some_and(|(_, ends)| repaired.contains(&ends))
            && late().copied().any(crossed_cut)
        {
            // The report is of the time of the cut, whose problem has this class.
        } else if let Some(pair) = cut
            .or(faulty.map(|(_, ends)| ends))
            .and_then(|ends| pairs.get_mut(&ends))
        {
            pair.finding.hurt(room, people);
            let on_detour = late()
                .filter_map(|it| worst_hop(&hops, &it.path))
                .filter(|(fault, _)| *fault != Fault::Down);
            detours.extend(
                on_detour.filter_map(|(_, ends)| Some((cut.filter(|cut| *cut != ends)?, ends))),
            );
        } else if late().next().is_some() {
            let finding = unexplained
                .entry(&edge.info.region)
                .or_insert_with(|| late_in(edge, room));
            finding.hurt(room, people);
        }
    }
    for path in &facts.detours {
        let cut = (path.first().zip(path.last()))
            .and_then(|(from, to)| hops.get(&(from.as_str(), to.as_str())));
        let both = cut
            .zip(worst_hop(&hops, path))
            .filter(|((_, cut), (_, detour))| cut != detour);
        detours.extend(both.map(|((_, cut), (_, detour))| (*cut, detour)));
    }
    for (cut, detour) in detours {
        add_detour(pairs, cut, detour);
    }
    unexplained.into_values().collect()
}

/// The pairs of regions with a link between relays that has come up since edges last reported.
fn just_repaired<'a>(facts: &'a Facts, nodes: &Nodes<'a>) -> BTreeSet<Ends<'a>> {
    let relays = facts.nodes.iter().filter(|it| it.info.role == Role::Relay);
    let relays = BTreeSet::from_iter(relays.map(|it| it.info.id.as_str()));
    let region = |id: &'a NodeId| nodes.regions.get(relays.get(id.as_str())?).copied();
    // To a new leader all links are new.
    let recent = facts.links.iter().filter(|it| {
        it.link.up && facts.now_ms < it.since_ms + REPORT_MS && facts.elected_ms.is_none()
    });
    recent
        .filter_map(|it| {
            Some((
                [region(&it.link.from)?, region(&it.link.to)?],
                it.link.net.as_str(),
            ))
        })
        .collect()
}

/// An edge's impaired streams by room. A stream whose path has changed is there with both paths.
fn impaired_rooms(edge: &Node) -> impl Iterator<Item = (&Node, &str, Vec<&ImpairedStream>)> {
    let mut rooms = BTreeMap::<&str, Vec<_>>::new();
    for stream in edge
        .status
        .iter()
        .filter(|_| edge.up)
        .flat_map(|it| &it.impaired)
    {
        rooms.entry(&stream.room).or_default().push(stream);
    }
    rooms
        .into_iter()
        .map(move |(room, streams)| (edge, room, streams))
}

fn worst_hop<'a>(hops: &Hops<'a>, path: &'a [NodeId]) -> Option<(Fault, Ends<'a>)> {
    let crossed = path.array_windows();
    crossed
        .filter_map(|[from, to]| hops.get(&(from.as_str(), to.as_str())).copied())
        .min()
}

/// The steps between regions that it takes from one end of a cut to the other. With more than one it goes around the cut.
fn distance(
    regions: &BTreeMap<&str, &str>,
    stream: &ImpairedStream,
    ([a, b], _): &Ends,
) -> Option<usize> {
    let mut crossed = Vec::from_iter(stream.path.iter().filter_map(|id| regions.get(id.as_str())));
    crossed.dedup();
    let [a, b] = [a, b].map(|end| crossed.iter().position(|it| *it == end));
    Some(a?.abs_diff(b?))
}

/// Says in the finding of a cut what is wrong with its detour.
fn add_detour<'a>(pairs: &mut BTreeMap<Ends<'a>, Pair<'a>>, cut: Ends<'a>, detour: Ends<'a>) {
    let Some(pair) = pairs.get_mut(&detour) else {
        return;
    };
    pair.is_detour = pair.finding.classes.is_empty();
    let (fault, link) = pair.links[0];
    if let Some(Pair { finding, .. }) = pairs.get_mut(&cut) {
        let problem = &mut finding.problem;
        problem.message += &format!(
            "; on the detour, {} → {} {}",
            link.from,
            link.to,
            fault.describe(link)
        );
        problem.links.truncate(MAX_LINKS - 1);
        problem.links.push(figures(link));
    }
}

fn late_in(edge: &Node, name: &str) -> Finding {
    let (tenant, room) = name.split_once('/').unwrap_or_default();
    let (object, message) = (
        format!("region {}", edge.info.region),
        "streams arrive late or not at all, over links that look well",
    );
    Finding::new(Severity::Critical, Cause::Late, object, message)
        .about([&edge.info.id])
        .next(
            "Diagnose one of its classes",
            format!("room why --tenant={tenant} -- {room}"),
        )
}
