//! The records as lanes, from the publishers to the viewers.

use longspan_api::{Lane, LaneKind, LaneSpan, Level};

use super::{
    describe::{Describe, name},
    index::{Index, Pair, Seen, rows},
};

/// The most lanes before those of viewers.
const MAX_LANES: usize = 100;
/// Healthy spans with a shorter gap are joined, in ms.
const MAX_GAP_MS: u64 = 1_000;

fn spans<'s, 'a: 's, T: Describe + 'a>(
    records: impl IntoIterator<Item = &'s Seen<'a, T>>,
) -> Vec<LaneSpan> {
    let (mut spans, mut healthy) = (Vec::<LaneSpan>::new(), None::<usize>);
    for it in records {
        let (level, text) = (it.level(), it.text());
        let last = healthy.map(|at| &mut spans[at]);
        match last.filter(|last| level == Level::Ok && it.span.start <= last.to_ms + MAX_GAP_MS) {
            Some(last) => (last.to_ms, last.text) = (it.span.end, text),
            None => {
                healthy = (level == Level::Ok).then_some(spans.len());
                let (from_ms, to_ms) = (it.span.start, it.span.end);
                spans.push(LaneSpan {
                    from_ms,
                    to_ms,
                    level,
                    text,
                });
            }
        }
    }
    spans
}

/// The lanes of these edges and streams, and of these members.
pub(super) fn lanes<'a>(index: &Index<'a>, feeds: &[Pair<'a>], members: &[&'a str]) -> Vec<Lane> {
    let mut lanes: Vec<Lane> = Vec::new();
    let mut add = |kind: LaneKind, name: String, spans: &dyn Fn() -> Vec<LaneSpan>| {
        let is_new = !lanes.iter().any(|it| it.kind == kind && it.name == name);
        if is_new
            && (lanes.len() < MAX_LANES || matches!(kind, LaneKind::Viewer | LaneKind::Player))
        {
            let mut spans = spans();
            spans.sort_by_key(|it| it.from_ms);
            lanes.push(Lane { kind, name, spans });
        }
    };
    for (_, stream) in feeds {
        add(LaneKind::Publisher, stream.to_string(), &|| {
            spans(rows(&index.publishers, *stream))
        });
    }
    for feed in feeds {
        let mut paths: Vec<&[String]> = rows(&index.feeds, *feed)
            .iter()
            .map(|it| &it.body().path[..])
            .collect();
        paths.dedup();
        // Hop by hop, so that a detour is drawn between the nodes that it connects.
        let longest = paths.iter().map(|it| it.len()).max().unwrap_or(0);
        let hops = (0..longest).flat_map(|at| paths.iter().map(move |path| (at, *path)));
        let (last, others): (Vec<_>, Vec<_>) = hops
            .filter(|(at, path)| *at < path.len())
            .partition(|(at, path)| at + 1 == path.len());
        let link = |at: usize, path: &'a [String]| Some((&*path[at.checked_sub(1)?], &*path[at]));
        for (at, path) in others.into_iter().chain(last) {
            if let Some((from, to)) = link(at, path) {
                add(LaneKind::Link, format!("{from} → {to}"), &|| {
                    spans(rows(&index.links, (from, to)))
                });
            }
            add(LaneKind::Node, path[at].clone(), &|| {
                let failovers = index.failovers.values().flatten();
                let failovers =
                    failovers.filter(|it| it.node == path[at] && it.level() != Level::Ok);
                [spans(rows(&index.nodes, &*path[at])), spans(failovers)].concat()
            });
        }
        add(
            LaneKind::Stream,
            format!("{} at {}", feed.1, feed.0),
            &|| spans(rows(&index.feeds, *feed)),
        );
    }
    for member in members {
        add(LaneKind::Viewer, name(member).into(), &|| {
            spans(rows(&index.sessions, *member))
        });
        if let Some(reports) = index.players.get(member) {
            add(LaneKind::Player, name(member).into(), &|| spans(reports));
        }
    }
    lanes
}
