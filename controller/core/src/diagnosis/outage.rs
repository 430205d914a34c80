//! When a node's process did not exist. A node that is killed loses its last records, so its neighbours date that.

use std::ops::Range;

use longspan_api::Evidence;
use longspan_telemetry::{Link, Node};

use super::index::{Index, Seen, is_near, rows};

/// A running node's consecutive records are at most this far apart, in ms.
pub(super) const SEAM_MS: u64 = 500;
/// A node's links are up about this long after its start, in ms.
const LINK_UP_MS: u64 = 500;

/// A gap in a node's records.
pub(super) struct Outage<'i, 'a> {
    /// Its last record before the gap.
    pub last: &'i Seen<'a, Node>,
    /// Its first one after it, unless the records end before that.
    pub next: Option<&'i Seen<'a, Node>>,
    /// From its stop to its start, or to the end of the records.
    pub time: Range<u64>,
}

impl Outage<'_, '_> {
    pub fn phrase(&self) -> String {
        match self.next {
            Some(_) => format!("{} was restarted", self.last.node),
            None => format!("{} stopped running", self.last.node),
        }
    }

    pub fn evidence(&self) -> impl Iterator<Item = Evidence> {
        [self.last].into_iter().chain(self.next).map(Seen::evidence)
    }
}

/// The outages of a node, oldest first. It was running while it could not write its records.
pub(super) fn outages<'i, 'a>(index: &'i Index<'a>, node: &'a str) -> Vec<Outage<'i, 'a>> {
    let loads = rows(&index.nodes, node);
    let gaps = loads.iter().enumerate().filter_map(|(at, last)| {
        let next = loads.get(at + 1);
        if next.is_some_and(|next| next.span.start <= last.span.end + SEAM_MS) {
            return None;
        }
        let seen = nearest_link(index, node);
        let mut later = (seen.iter()).filter(|link| link.span.end > last.span.end + 2 * SEAM_MS);
        let back_ms = match next {
            Some(next) => next.span.start,
            None => later.clone().rfind(|link| is_down(link))?.span.end,
        };
        let unrecorded = last.span.end..back_ms;
        let mut lost = rows(&index.lost, node).iter();
        if lost.any(|lost| is_near(&lost.span, &unrecorded, 0)) {
            return None;
        }
        // It would have written its next record at the end of this one.
        let stopped_ms = later.next().map_or(0, |link| {
            let until_ms = link.span.end.min(back_ms + LINK_UP_MS);
            until_ms.saturating_sub(link.down_ms.into())
        });
        let time = stopped_ms.clamp(unrecorded.start, back_ms)..back_ms;
        Some(Outage { last, next, time })
    });
    gaps.collect()
}

fn is_down(link: &Seen<Link>) -> bool {
    u64::from(link.down_ms) + SEAM_MS >= link.span.end - link.span.start
}

/// The records of the link from a node to its nearest neighbour, which is the first to notice its stop.
fn nearest_link<'i, 'a>(index: &'i Index<'a>, node: &str) -> Vec<&'i Seen<'a, Link>> {
    let own = index.links.iter().filter(|((from, _), _)| *from == node);
    let all = own.flat_map(|(_, links)| links);
    let measured = all.clone().filter(|link| link.rtt_ms > 0.0);
    let nearest = measured.min_by(|a, b| a.rtt_ms.total_cmp(&b.rtt_ms));
    all.filter(|link| nearest.is_some_and(|it| (it.node, &it.net) == (link.node, &link.net)))
        .collect()
}
