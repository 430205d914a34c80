//! Finds the cause of each class that an edge reports as impaired.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{ImpairedStream, Node, ProblemCause as Cause, Severity};

use super::{
    Facts, Finding,
    links::{Ends, Fault, MAX_LINKS, Pair, figures},
    nodes::Nodes,
};

/// So much late or lost playing time in a report is the backbone's fault. A stream that only stalls may have a slow publisher.
const LATE_MS: u32 = 500;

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
            .filter_map(|it| worst_hop(&hops, it))
            .find(|(fault, _)| *fault == Fault::Down);
        let faulty = late().filter_map(|it| worst_hop(&hops, it)).min();
        let avoided = cuts
            .iter()
            .find(|cut| late().any(|it| avoids(&nodes.regions, it, cut)));
        let cut = down.map(|(_, ends)| ends).or(avoided.copied());
        if let Some(&at) = lost {
            nodes.findings[at].hurt(room, people);
        } else if let Some(pair) = cut
            .or(faulty.map(|(_, ends)| ends))
            .and_then(|ends| pairs.get_mut(&ends))
        {
            pair.finding.hurt(room, people);
            let on_detour = late()
                .filter_map(|it| worst_hop(&hops, it))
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
    for (cut, detour) in detours {
        add_detour(pairs, cut, detour);
    }
    unexplained.into_values().collect()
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

fn worst_hop<'a>(hops: &Hops<'a>, stream: &'a ImpairedStream) -> Option<(Fault, Ends<'a>)> {
    let crossed = stream.path.array_windows();
    crossed
        .filter_map(|[from, to]| hops.get(&(from.as_str(), to.as_str())).copied())
        .min()
}

/// Whether it gets from one region of a cut to the other through a third one.
fn avoids(regions: &BTreeMap<&str, &str>, stream: &ImpairedStream, ([a, b], _): &Ends) -> bool {
    let mut crossed = Vec::from_iter(stream.path.iter().filter_map(|id| regions.get(id.as_str())));
    crossed.dedup();
    let [a, b] = [a, b].map(|end| crossed.iter().position(|it| *it == end));
    a.zip(b).is_some_and(|(a, b)| a.abs_diff(b) > 1)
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
