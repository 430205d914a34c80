//! Explains interruptions of playback from the nodes' records. Pure.
//!
//! * `index`: sorts the records by what they describe; `describe`: says what one shows; `outage`: finds when a node was down.
//! * `path`: finds what interrupted a stream on its way to an edge; `viewer`: adds a viewer's own part.
//! * `timeline`: the same records as lanes. [`quality`]: the figures that are kept of a class.
//! * [`link_history`]: one link over time.

mod describe;
mod index;
pub mod link_history;
mod outage;
mod path;
pub mod quality;
#[cfg(test)]
mod tests;
mod timeline;
mod viewer;

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use longspan_api::{Cause, Diagnosis, Evidence};
use longspan_proto::{ids::NodeId, time::Utc};
use longspan_telemetry::Row;

use self::{describe::seconds, index::Index, viewer::Viewer};

/// The most viewers and observations in a diagnosis.
const MAX_MEMBERS: usize = 1_000;
const MAX_EVIDENCE: usize = 40;
/// A room's timeline has lanes for so many of its interrupted viewers.
const MAX_DRAWN: usize = 10;

/// Something that went wrong in one record's span.
#[derive(Debug, Clone)]
struct Finding {
    cause: Cause,
    culprit: Option<String>,
    span: Range<u64>,
    /// How long it interrupted the stream. 0: it need not have been noticed.
    lost_ms: u64,
    /// When that was, if the records say so.
    stalled: Option<Range<u64>>,
    /// What it interrupted.
    media: Media,
    /// Completes "… was interrupted: ".
    phrase: String,
    evidence: Vec<Evidence>,
}

/// The tracks of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Media {
    Both,
    Audio,
    Video,
    /// Audio and video, each for at most its own time in ms.
    Each([u64; 2]),
}

impl Finding {
    /// How long it interrupted audio, and video.
    fn lacked_ms(&self) -> [u64; 2] {
        match self.media {
            Media::Both => [self.lost_ms; 2],
            Media::Audio => [self.lost_ms, 0],
            Media::Video => [0, self.lost_ms],
            Media::Each(tracks_ms) => tracks_ms.map(|track_ms| track_ms.min(self.lost_ms)),
        }
    }
}

/// The longest finding of the culprit that interrupted most, with the span of all of that culprit's.
fn main_finding<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Option<Finding> {
    let mut by_culprit: BTreeMap<_, Vec<&Finding>> = BTreeMap::new();
    for it in findings.into_iter().filter(|it| it.lost_ms > 0) {
        by_culprit
            .entry((it.cause.as_str(), &it.culprit))
            .or_default()
            .push(it);
    }
    let total = |all: &Vec<&Finding>| all.iter().map(|it| it.lost_ms).sum::<u64>();
    let all = by_culprit.into_values().max_by_key(total)?;
    let longest = *all.iter().max_by_key(|it| it.lost_ms)?;
    let starts = all.iter().map(|it| it.span.start);
    Some(Finding {
        span: starts.min()?..all.iter().map(|it| it.span.end).max()?,
        lost_ms: total(&all),
        ..longest.clone()
    })
}

/// Explains the playback of one `member`, or of all, from the records of one room and of the nodes on its paths.
pub fn diagnose(records: &[(NodeId, Row)], window: Range<u64>, member: Option<&str>) -> Diagnosis {
    let index = Index::new(records);
    let paths = path::all_findings(&index);
    let names = index
        .members()
        .filter(|it| member.is_none_or(|member| member == *it));
    let mut viewers: Vec<Viewer> = names.map(|it| Viewer::new(&index, &paths, it)).collect();
    viewers.sort_by_key(|it| Reverse(it.quality.interrupted_ms));
    let findings = || viewers.iter().flat_map(|it| &it.findings);
    let main = main_finding(findings());
    let drawn = viewers
        .iter()
        .filter(|it| member.is_some() || it.quality.cause != Cause::None);
    let drawn: Vec<&str> = drawn
        .take(MAX_DRAWN)
        .map(|it| &*it.quality.member)
        .collect();
    let is_watched = |key: &_| viewers.iter().any(|it| it.feeds.contains(key));
    let feeds: Vec<_> = paths.keys().copied().filter(is_watched).collect();
    Diagnosis {
        from_ms: window.start,
        to_ms: window.end,
        member: member.map(str::to_owned),
        cause: match &main {
            Some(main) => main.cause.clone(),
            None if viewers.is_empty() => Cause::NoRecords,
            None => Cause::None,
        },
        culprit: main.as_ref().and_then(|it| it.culprit.clone()),
        summary: summary(main.as_ref(), &viewers, &window, member),
        evidence: evidence(findings().collect()),
        timeline: timeline::lanes(&index, &feeds, &drawn),
        viewers: viewers.len(),
        members: viewers
            .iter()
            .take(MAX_MEMBERS)
            .map(|it| it.quality.clone())
            .collect(),
        missing: Vec::new(),
    }
}

/// That of the longest findings.
fn evidence(mut findings: Vec<&Finding>) -> Vec<Evidence> {
    findings.sort_by_key(|it| Reverse(it.lost_ms));
    let mut all: Vec<Evidence> = Vec::new();
    for it in findings.iter().flat_map(|it| &it.evidence) {
        if all.len() < MAX_EVIDENCE && !all.contains(it) {
            all.push(it.clone());
        }
    }
    all.sort_by_key(|it| it.to_ms);
    all
}

fn summary(
    main: Option<&Finding>,
    viewers: &[Viewer],
    window: &Range<u64>,
    member: Option<&str>,
) -> String {
    let span = main.map_or(window, |it| &it.span);
    let clock = |ms| Utc(ms).to_string()[11..19].to_owned();
    let when = format!("between {} and {} UTC", clock(span.start), clock(span.end));
    let (all, who) = (viewers.len(), member.unwrap_or("any viewer"));
    match (main, member) {
        (None, _) if all == 0 => {
            format!("No edge has a record of {who} watching this room {when}.")
        }
        (None, _) => format!("Nothing wrong was seen for {who} {when}."),
        (Some(main), Some(member)) => {
            let lost = seconds(main.lost_ms);
            format!(
                "{member}'s video was interrupted for {lost} {when}: {}.",
                main.phrase
            )
        }
        (Some(main), None) => {
            let hit = viewers
                .iter()
                .filter(|it| it.quality.cause != Cause::None)
                .count();
            format!(
                "Video was interrupted for {hit} of {all} viewers, mostly {when}: {}.",
                main.phrase
            )
        }
    }
}
