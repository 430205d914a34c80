//! What was published and is not in a recording. Pure.
//!
//! Holes between segments show in their positions. What is missing before the first and after the last one of a
//! generation shows only in its [`Publication`], which comes from the controller and the publisher's edge.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_proto::{control::Publication, ids::Stream};
use serde::{Deserialize, Serialize};

use crate::{
    index::{Index, Messages, Segment},
    timeline::placed,
};

/// How far a key frame may be late without a loss, and how far the last frame of a publisher may be from the first of
/// the one that takes over, in ms.
const JITTER_MS: u64 = 250;
/// How much longer than its media a claim may last: while its publisher connects and disconnects.
pub(crate) const CLAIM_MS: u64 = 3_000;
/// Gaps that are at most this far apart are one.
const JOINED_MS: u64 = 50;
/// A recorder that begins within this time still finds the first messages in the caches.
const CACHED_MS: u64 = 12_000;

pub(crate) const LOST: &str = "lost";
const ENCRYPTED: &str = "encrypted";
const PRIVATE: &str = "private";
const DAMAGED: &str = "damaged";

/// Something that is missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// None: messages, or a slide.
    pub stream: Option<Stream>,
    /// Its beginning on the timeline.
    pub start_ms: u64,
    /// Its end.
    pub end_ms: u64,
    /// `lost`: no recorder stored it. `damaged`: its object is missing or has changed. `encrypted`: it was
    /// end-to-end encrypted. `private`: only certain users could watch it.
    pub reason: String,
    /// The slide that was shown in this time, as `DECK/PAGE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slide: Option<String>,
}

/// A gap's time in ms, and its reason.
type Missing = (Range<u64>, &'static str);

/// The best copy of a segment, and its time on the timeline in ms.
struct Stored<'a> {
    segment: &'a Segment,
    time: Range<u64>,
    /// Its frames are there until this time.
    intact_ms: u64,
    is_cut_short: bool,
}

/// All gaps of a recording that covers `time`, in the order of their beginnings. `has_marks`: it has ended, and its
/// recorders have noted when they followed the messages.
pub fn gaps(index: &Index, time: &Range<u64>, has_marks: bool) -> Vec<Gap> {
    let mut missing = missing_messages(index);
    missing.extend(
        has_marks
            .then(|| unattended(index, time))
            .into_iter()
            .flatten(),
    );
    let mut gaps = joined(None, missing);
    let published = index.published.keys().map(|(stream, _)| stream);
    for stream in BTreeSet::from_iter(index.streams.keys().chain(published)) {
        gaps.extend(joined(Some(stream), missing_media(index, stream, time)));
    }
    gaps.sort_by_key(|gap| gap.start_ms);
    gaps
}

fn joined(stream: Option<&Stream>, mut missing: Vec<Missing>) -> Vec<Gap> {
    missing.sort_by_key(|(time, _)| time.start);
    let mut gaps: Vec<Gap> = Vec::new();
    for (time, reason) in missing {
        let (start_ms, end_ms) = (time.start, time.end.max(time.start + 1));
        match gaps.last_mut() {
            Some(last) if last.reason == reason && start_ms <= last.end_ms + JOINED_MS => {
                last.end_ms = last.end_ms.max(end_ms);
            }
            _ => gaps.push(Gap {
                stream: stream.cloned(),
                start_ms,
                end_ms,
                reason: reason.into(),
                slide: None,
            }),
        }
    }
    gaps
}

impl<'a> Stored<'a> {
    /// `at` is in µs.
    fn new(segment: &'a Segment, at: u64, publication: Option<&Publication>) -> Stored<'a> {
        // A recorder misses video from when it is announced, which may be long before it is sent.
        let is_audio = publication.is_some_and(|it| segment.position.1 < it.audio_groups);
        let lost_after = (segment.lost_after).filter(|after| !(is_audio && *after == 0));
        let end_ms = (at + segment.duration) / 1_000;
        Stored {
            segment,
            time: at / 1_000..end_ms,
            is_cut_short: lost_after.is_some(),
            intact_ms: match lost_after.filter(|_| !segment.damaged) {
                Some(0) if segment.frames[0] == 0 => at / 1_000,
                Some(after) => (at + after) / 1_000 + 1,
                None => end_ms,
            },
        }
    }
}

fn missing_media(index: &Index, stream: &Stream, time: &Range<u64>) -> Vec<Missing> {
    let places = placed(index, stream).into_iter();
    let places = BTreeMap::from_iter(places.map(|(at, segment)| (segment.position, at)));
    let of_stream = (stream.clone(), 0)..=(stream.clone(), u64::MAX);
    let published = index.published.range(of_stream);
    let mut published = BTreeMap::from_iter(published.map(|(key, value)| (key.1, value)));
    let all = Vec::from_iter(index.best(stream).map(|segment| {
        let at = *places.get(&segment.position).unwrap_or(&segment.at);
        Stored::new(segment, at, published.get(&segment.position.0.0).copied())
    }));
    let mut missing = Vec::new();
    for pair in published
        .values()
        .flat_map(|it| it.skipped_ms.as_chunks::<2>().0)
    {
        let skipped = pair[0].max(time.start)..pair[1].min(time.end);
        missing.extend((!skipped.is_empty()).then_some((skipped, LOST)));
    }
    let generations = all.chunk_by(|a, b| a.segment.position.0 == b.segment.position.0);
    let mut generations = generations.peekable();
    while let Some(own) = generations.next() {
        let publication = published.remove(&own[0].segment.position.0.0);
        let head = publication.and_then(|publication| head(&own[0], publication, time));
        let successor_ms = generations.peek().map(|next| next[0].time.start);
        let tail = tail(own, publication, time, successor_ms);
        missing.extend(head.into_iter().chain(tail).map(|time| (time, LOST)));
        let damaged = own.iter().filter(|stored| stored.segment.damaged);
        missing.extend(damaged.map(|stored| (stored.time.clone(), DAMAGED)));
        for (before, after) in own.iter().zip(&own[1..]) {
            let is_cut_short = before.is_cut_short && !before.segment.damaged;
            if is_cut_short || !before.segment.is_followed_by(after.segment.position) {
                missing.push((before.intact_ms..after.time.start, LOST));
            }
        }
    }
    // No recorder has anything of these.
    for publication in published.into_values() {
        let due = publication.start_ms.max(time.start)..end_of(publication, time);
        let has_media = match publication.is_exact {
            true => publication.groups > 0 && !due.is_empty(),
            false => due.end > due.start + CLAIM_MS,
        };
        let reason = if publication.is_encrypted {
            ENCRYPTED
        } else if publication.is_private {
            PRIVATE
        } else {
            LOST
        };
        missing.extend(has_media.then_some((due, reason)));
    }
    missing
}

/// Just after its last frame within the recording.
fn end_of(publication: &Publication, time: &Range<u64>) -> u64 {
    match publication.end_ms {
        0 => time.end,
        end_ms => (end_ms + 1).min(time.end),
    }
}

/// What is missing before a generation's first segment.
fn head(first: &Stored, publication: &Publication, time: &Range<u64>) -> Option<Range<u64>> {
    let (position, missing) = (
        first.segment.position,
        publication.start_ms.max(time.start)..first.time.start,
    );
    let is_late = match publication.start_ms >= time.start {
        true => publication.is_exact || !missing.is_empty(),
        false => missing.end > missing.start + JITTER_MS,
    };
    (is_late && (position.1, position.2) != (0, 0)).then_some(missing)
}

/// What is missing after a generation's last segment, and before the next generation begins at `successor_ms`.
fn tail(
    own: &[Stored],
    publication: Option<&Publication>,
    time: &Range<u64>,
    successor_ms: Option<u64>,
) -> Option<Range<u64>> {
    let last = own.last()?;
    let (group, is_cut_short) = (last.segment.position.1, last.is_cut_short);
    let is_open = is_cut_short || last.segment.continues;
    let end_ms = match publication {
        // If its publisher's edge has failed, nobody knows how much more was published.
        None => is_cut_short.then(|| successor_ms.unwrap_or(last.time.end))?,
        Some(claim) if !claim.is_exact => Some(end_of(claim, time))
            .filter(|end_ms| is_open || *end_ms > last.time.end + CLAIM_MS)?,
        Some(exact) => {
            let pieces = || own.iter().filter(|it| it.segment.position.1 == group);
            let frames = [0, 1].map(|kind| pieces().map(move |it| it.segment.frames[kind]));
            let mut frames = frames
                .into_iter()
                .map(|all| all.map(u64::from).sum::<u64>());
            let has_group = match exact.is_cut {
                true => !is_open,
                false => frames.find(|n| *n > 0).unwrap_or(0) >= exact.frames.into(),
            };
            let has_all = group >= exact.groups || (group + 1 == exact.groups && has_group);
            (!has_all).then(|| end_of(exact, time))?
        }
    };
    match successor_ms {
        // The newer generation has replaced the rest.
        Some(start_ms) if start_ms < last.intact_ms + JITTER_MS => None,
        _ => Some(last.intact_ms..end_ms.min(successor_ms.unwrap_or(u64::MAX))),
    }
}

/// Sequence numbers that no recorder has.
fn missing_messages(index: &Index) -> Vec<Missing> {
    let entries = index.messages.values();
    let mut ranges: Vec<_> = entries.filter_map(|it| Some((it.seqs?, it))).collect();
    ranges.sort_by_key(|(seqs, _)| *seqs);
    let (damaged, intact): (Vec<_>, Vec<_>) = ranges.into_iter().partition(|it| it.1.damaged);
    let (mut missing, mut covered) = (Vec::new(), None::<(u64, u64)>);
    for ((first, last), entry) in &intact {
        if let Some((_, start_ms)) = covered.filter(|it| it.0.saturating_add(1) < *first)
            && start_ms <= entry.to_ms
        {
            missing.push((start_ms..entry.from_ms, LOST));
        }
        covered = covered.max(Some((*last, entry.to_ms)));
    }
    let ends = intact.first().map(|it| it.0.0).zip(covered.map(|it| it.0));
    for ((first, last), entry) in damaged {
        if ends.is_none_or(|(lowest, highest)| first < lowest || last > highest) {
            missing.push((entry.from_ms..entry.to_ms + 1, DAMAGED));
        }
    }
    missing
}

/// The times before the first recorder followed the messages, and after the last one did.
fn unattended(index: &Index, time: &Range<u64>) -> Vec<Missing> {
    let marks = || index.messages.values().filter(|it| it.is_mark());
    let first_ms = marks().next().map_or(time.end, |mark| mark.from_ms);
    let head = (first_ms > time.start + CACHED_MS).then(|| time.start..first_ms.min(time.end));
    let tail = marks().all(|mark| mark.to_ms < time.end).then(|| {
        let media = index.segments().map(|it| (it.at + it.duration) / 1_000);
        let messages = index.messages.values().map(|it: &Messages| it.to_ms);
        let last_ms = media.chain(messages).max().unwrap_or(0);
        last_ms.clamp(time.start, time.end)..time.end
    });
    let both = head.into_iter().chain(tail);
    both.map(|time| (time, LOST)).collect()
}
