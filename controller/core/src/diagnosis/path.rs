//! What interrupted a stream between its publisher and an edge.
//!
//! One fault leaves traces in many records: a frozen edge sees its links go down, and a silent publisher stalls every
//! path. So each of the stream's records gets one explanation, the first of: an edge at either end, the publisher, a
//! failover, a relay, a link. What began after that record is not its cause.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_api::{Cause, Evidence, Level};
use longspan_telemetry::{Failover, Feed, Link, Node, STALL_MS, Session};

use super::{
    Finding, Media,
    describe::{Describe, gap_ms, is_full, is_noticed, is_stopped, link_state, name, seconds},
    index::{Index, Pair, Seen, hops, is_near, overlap_ms, rows},
    outage::outages,
};

/// How long a stream may take to recover from a fault, and how much nodes' clocks may differ, in ms.
const AFTERMATH_MS: i64 = 5_000;
/// Spans of different nodes that overlap by less than this are consecutive ones, in ms.
const SKEW_MS: i64 = 1_000;
/// Frames are late if they are this much older than usual, in ms.
const LATE_MS: u32 = 400;
/// A link is degraded if its round trip is this much longer than usual, in ms.
const SLOWER_MS: f32 = 50.0;
/// A link that was declared down has not failed if its round trip grew by this much, or it was back within this time.
const DELAY_JUMP_MS: f32 = 200.0;
const BRIEFLY_DOWN_MS: u32 = 1_000;

/// An encoder also closes its stream when it fails. If that lasts longer than this, in ms, it has taken a break.
const BREAK_MS: u64 = 30_000;

/// The findings by edge and stream.
pub(super) fn all_findings<'a>(index: &Index<'a>) -> BTreeMap<Pair<'a>, Vec<Finding>> {
    let keys = index.feeds.keys();
    keys.map(|key| (*key, findings(index, *key))).collect()
}

fn findings<'a>(index: &Index<'a>, key: Pair<'a>) -> Vec<Finding> {
    let feeds = rows(&index.feeds, key);
    let ages = feeds.iter().filter(|it| it.age_ms > 0).map(|it| it.age_ms);
    let usual_age_ms = ages.min().unwrap_or(0);
    let mut all = publisher_ends(index, key.1);
    let mut stall = LastStall::default();
    for (at, feed) in feeds.iter().enumerate() {
        let tracks_ms = interruptions_ms(feed, usual_age_ms, &stall);
        stall = stall.after(feed);
        let paths = feeds[at.saturating_sub(1)..=at]
            .iter()
            .map(|it| &it.body().path[..]);
        let span = Span {
            index,
            feed,
            paths: paths.collect(),
            lost_ms: tracks_ms[0].max(tracks_ms[1]),
            tracks_ms,
        };
        let findings = span.explain();
        // A sender needs seconds to find that its link is full, so an interruption that continues is explained late.
        let link =
            (findings.first()).filter(|first| first.cause == Cause::Link && first.lost_ms > 0);
        let mut before = all
            .iter_mut()
            .rev()
            .take_while(|before| before.span.end + STALL_MS > feed.span.start);
        if let Some(link) = link
            && let Some(before) = before.find(|before| before.cause == Cause::Unknown)
        {
            (before.cause, before.culprit) = (Cause::Link, link.culprit.clone());
            before.phrase.clone_from(&link.phrase);
        }
        all.extend(findings);
    }
    all
}

/// How long audio, and video, was interrupted or late in one record.
fn interruptions_ms(feed: &Seen<Feed>, usual_age_ms: u32, stall: &LastStall) -> [u64; 2] {
    let expected_ms = usual_age_ms.saturating_add(stall.waited_ms);
    let delay_ms = Some(feed.age_ms.saturating_sub(expected_ms)).filter(|ms| *ms > LATE_MS);
    let playtimes = feed.playtimes();
    // The age is the highest of both tracks, so it counts for both unless only one has missed the deadline.
    let is_any_late = playtimes.iter().any(|[_, late_ms, _]| *late_ms > 0);
    [0_usize, 1].map(|track| {
        let [_, late_ms, lost_ms] = playtimes[track];
        let delay_ms = delay_ms.filter(|_| late_ms > 0 || !is_any_late);
        // Stored records of early releases count only groups.
        let dropped_ms = if feed.dropped_groups > 0 && playtimes == [[0; 3]; 2] {
            STALL_MS
        } else {
            u64::from(lost_ms.saturating_sub(stall.undropped_ms[track]))
                .min(feed.span.end - feed.span.start)
        };
        u64::from(feed.stalled_ms.max(delay_ms.unwrap_or(0))).max(dropped_ms)
    })
}

/// The stall before a record. Its frames arrive old or count as dropped only when it is over, which is no further interruption.
#[derive(Default)]
struct LastStall {
    waited_ms: u32,
    /// The part for which no dropped frames have been counted yet, of audio and of video.
    undropped_ms: [u32; 2],
}

impl LastStall {
    fn after(self, feed: &Seen<Feed>) -> LastStall {
        let continues = u64::from(feed.first_stall_ms) + STALL_MS > feed.span.end - feed.span.start;
        let before = if continues { self } else { Self::default() };
        let undropped_ms = |track: usize| {
            let [_, _, lost_ms] = feed.playtimes()[track];
            let stalled_ms = before.undropped_ms[track].saturating_add(feed.stalled_ms);
            stalled_ms.saturating_sub(lost_ms)
        };
        LastStall {
            waited_ms: before.waited_ms.saturating_add(feed.stalled_ms),
            undropped_ms: match i64::from(feed.last_stall_ms) < AFTERMATH_MS {
                true => [0, 1].map(undropped_ms),
                false => [0; 2],
            },
        }
    }
}

/// A publisher that left interrupted the stream until the next one came.
fn publisher_ends<'a>(index: &Index<'a>, stream: &'a str) -> Vec<Finding> {
    let all = rows(&index.publishers, stream);
    let ended = all.iter().filter(|it| !it.end.is_empty()).map(|last| {
        let later = all.iter().filter(|it| it.span.end > last.span.end);
        let back_ms = later
            .map(|it| it.span.start)
            .min()
            .unwrap_or(0)
            .max(last.span.end);
        let away_ms = back_ms - last.span.end;
        let may_have_failed = last.protocol.starts_with("rtmp") && !stream.ends_with("screen");
        let is_break = last.end == "closed" && (away_ms > BREAK_MS || !may_have_failed);
        Finding {
            cause: Cause::Publisher,
            culprit: Some(last.member.clone()),
            span: last.span.end..back_ms,
            lost_ms: if is_break { 0 } else { away_ms },
            stalled: None,
            media: Media::Both,
            phrase: format!(
                "the publisher, {}, was disconnected ({})",
                name(&last.member),
                last.end
            ),
            evidence: vec![last.evidence()],
        }
    });
    ended.collect()
}

/// A publisher's gap without the part that its previous record has. A single track's gap is noticed later than a stall, so
/// its start may be recorded again.
fn new_gap_ms(all: &[Seen<Session>], row: &Seen<Session>) -> u32 {
    let before = all[..all.partition_point(|other| other.span.end < row.span.end)]
        .iter()
        .rfind(|other| (other.node, other.id) == (row.node, row.id));
    let repeated_ms = before
        .filter(|before| before.last_stall_ms == 0 && row.stalled_ms > 0)
        .map_or(0, |before| {
            let track_ms = before.audio_stalled_ms.max(before.video_stalled_ms);
            before.stalled_ms.saturating_sub(track_ms)
        });
    gap_ms(row).saturating_sub(repeated_ms).max(row.stalled_ms)
}

/// One record of the stream's arrival.
struct Span<'i, 'a> {
    index: &'i Index<'a>,
    feed: &'i Seen<'a, Feed>,
    /// At its start and at its end.
    paths: Vec<&'a [String]>,
    /// How long the stream was interrupted or late.
    lost_ms: u64,
    /// The same for audio, and for video.
    tracks_ms: [u64; 2],
}

impl<'i, 'a> Span<'i, 'a> {
    fn explain(&self) -> Vec<Finding> {
        let origins = self
            .paths
            .iter()
            .filter_map(|it| it.first())
            .map(String::as_str);
        let edges = origins.clone().chain([self.feed.node]);
        let cause = (self.outage(origins))
            .or_else(|| self.overload(edges))
            .or_else(|| self.publisher())
            .or_else(|| self.failover())
            .or_else(|| self.overload(self.nodes()).filter(|_| self.lost_ms > 0))
            .or_else(|| self.bad_link())
            .or_else(|| self.busy_node())
            .or_else(|| self.unknown());
        cause.into_iter().chain(self.suspects()).collect()
    }

    /// Whether a record of this span may hold the cause. Of the next interval's, only a clock's error precedes the effect.
    fn is_near(&self, span: &Range<u64>) -> bool {
        let slack_ms = if self.lost_ms > 0 {
            AFTERMATH_MS
        } else {
            -SKEW_MS
        };
        let skew_ms = SKEW_MS.unsigned_abs().min((span.end - span.start) / 2);
        is_near(span, &self.feed.span, slack_ms) && span.start + skew_ms < self.feed.span.end
    }

    fn nodes(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let nodes = self.paths.iter().copied().flatten().map(String::as_str);
        nodes.collect::<BTreeSet<_>>().into_iter()
    }

    fn finding(
        &self,
        cause: Cause,
        culprit: &str,
        lost_ms: u64,
        phrase: String,
        seen: Evidence,
    ) -> Finding {
        let own = (self.lost_ms > 0).then(|| self.feed.evidence());
        Finding {
            cause,
            culprit: Some(culprit.to_owned()),
            span: self.feed.span.clone(),
            lost_ms,
            stalled: self.stalled(lost_ms),
            media: self.media(lost_ms),
            phrase,
            evidence: [seen].into_iter().chain(own).collect(),
        }
    }

    /// When an interruption of this length was, if the stream's stalls account for most of it.
    fn stalled(&self, lost_ms: u64) -> Option<Range<u64>> {
        let time = self
            .feed
            .time_before(self.feed.first_stall_ms, self.feed.last_stall_ms);
        time.filter(|_| 2 * u64::from(self.feed.stalled_ms) >= lost_ms)
    }

    /// What an interruption of this length concerned. The part that the stream's record does not show concerned both tracks.
    fn media(&self, lost_ms: u64) -> Media {
        if self.tracks_ms[0] == self.tracks_ms[1] {
            return Media::Both;
        }
        let unrecorded_ms = lost_ms.saturating_sub(self.lost_ms);
        Media::Each(self.tracks_ms.map(|track_ms| track_ms + unrecorded_ms))
    }

    /// The interruption by a fault of `fault_ms` in a record of `span`. In the fault's aftermath only the stream's counts.
    fn lost_by(&self, span: &Range<u64>, fault_ms: u32) -> u64 {
        match is_near(span, &self.feed.span, -SKEW_MS) {
            true => self
                .lost_ms
                .max(u64::from(fault_ms).min(self.feed.span.end - self.feed.span.start)),
            false => self.lost_ms,
        }
    }

    fn loads(
        &self,
        nodes: impl Iterator<Item = &'a str>,
        level: Level,
    ) -> Option<&'i Seen<'a, Node>> {
        let loads = nodes.flat_map(|it| rows(&self.index.nodes, it));
        let loads = loads.filter(|it| self.is_near(&it.span) && it.level() == level);
        loads.max_by_key(|it| it.lag_ms)
    }

    fn overloaded(&self, load: &Seen<Node>, lost_ms: u64) -> Finding {
        let (node, text) = (load.node, load.text());
        let (cause, phrase) = match is_stopped(load) {
            true => (
                Cause::Stopped,
                format!("{node} was stopped, or its machine was paused or busy ({text})"),
            ),
            false => (Cause::Overload, format!("{node} was overloaded ({text})")),
        };
        self.finding(cause, node, lost_ms, phrase, load.evidence())
    }

    /// The links from a publisher's edge go down with it, and are not to blame.
    fn outage(&self, origins: impl Iterator<Item = &'a str>) -> Option<Finding> {
        let lost_ms = Some(self.lost_ms).filter(|ms| *ms > 0)?;
        let mut all = origins.flat_map(|origin| outages(self.index, origin));
        let outage = all.find(|outage| self.is_near(&outage.time))?;
        let (edge, seen) = (outage.last.node, outage.last.evidence());
        let phrase = format!("{}, which disconnected the publisher", outage.phrase());
        let mut finding = self.finding(Cause::Failover, edge, lost_ms, phrase, seen);
        finding.evidence.extend(outage.next.map(Seen::evidence));
        Some(finding)
    }

    /// A node that is short of CPU refuses and ends subscriptions.
    fn busy_node(&self) -> Option<Finding> {
        let load = self.loads(self.nodes(), Level::Degraded)?;
        (self.lost_ms > 0).then(|| self.overloaded(load, self.lost_ms))
    }

    fn overload(&self, nodes: impl Iterator<Item = &'a str>) -> Option<Finding> {
        let load = self.loads(nodes, Level::Failed)?;
        let all = rows(&self.index.nodes, load.node).iter();
        let near = all.filter(|it| self.is_near(&it.span));
        let stalled_ms: u64 = near.map(|it| u64::from(it.stalled_ms)).sum();
        let is_start = (outages(self.index, load.node).iter())
            .any(|outage| outage.next.is_some_and(|next| next.span == load.span));
        // Another node's delay shows in the stream if it matters. So does a slow start, during which an edge has no viewers.
        let lost_ms = match load.node == self.feed.node && !is_start {
            true => self.lost_by(&load.span, load.stalled_ms),
            false => self.lost_ms,
        };
        (self.is_explained_by(stalled_ms) && lost_ms > 0).then(|| self.overloaded(load, lost_ms))
    }

    /// A short fault does not explain a long interruption.
    fn is_explained_by(&self, fault_ms: u64) -> bool {
        fault_ms * 3 >= self.lost_ms
    }

    fn publisher(&self) -> Option<Finding> {
        let all = rows(&self.index.publishers, &*self.feed.body().stream);
        let gap_ms = |row: &Seen<Session>| new_gap_ms(all, row);
        let near: Vec<_> = all
            .iter()
            .filter(|it| self.is_near(&it.span) && gap_ms(it) > 0)
            .collect();
        let worst = near.iter().max_by_key(|it| gap_ms(it))?;
        let stalled_ms: u64 = near.iter().map(|it| u64::from(gap_ms(it))).sum();
        self.is_explained_by(stalled_ms).then(|| {
            let (who, edge) = (name(&worst.member), worst.node);
            let (media, phrase) = if gap_ms(worst) / 2 < worst.stalled_ms {
                let advice = match worst.protocol.starts_with("rtmp") {
                    true => "; WHIP copes better with packet loss than RTMP",
                    false => "",
                };
                let what = format!("too little arrived at {edge} from the publisher, {who}");
                (Media::Both, format!("{what} (uplink or encoder{advice})"))
            } else if worst.video_stalled_ms >= worst.audio_stalled_ms {
                let what = "sent audio but no video (camera or encoder)";
                (Media::Video, format!("the publisher, {who}, {what}"))
            } else {
                let what = "sent video but no audio (microphone or encoder)";
                (Media::Audio, format!("the publisher, {who}, {what}"))
            };
            let lost_ms = near
                .iter()
                .map(|it| self.lost_by(&it.span, gap_ms(it)))
                .max();
            let (lost_ms, seen) = (lost_ms.unwrap_or(0), worst.evidence());
            let finding = self.finding(Cause::Publisher, &worst.member, lost_ms, phrase, seen);
            // Its edge replaces video that has stopped, so the stream's own record may have no stall.
            let times = near
                .iter()
                .filter_map(|it| it.time_before(it.first_stall_ms, it.last_stall_ms))
                .filter(|time| is_near(time, &self.feed.span, 0));
            let times = times
                .chain(finding.stalled.clone())
                .filter(|_| media == Media::Both);
            let stalled = times.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
            let span = &finding.span;
            let stalled = stalled.map(|it| it.start.max(span.start)..it.end.min(span.end));
            Finding {
                media,
                stalled,
                ..finding
            }
        })
    }

    /// The slowest move away from a link of the path, with that link's sender. A move because of a fault further upstream
    /// counts only if there is no other move.
    fn reroute(
        &self,
        is_near: impl Fn(&Range<u64>) -> bool,
    ) -> Option<(&'i Seen<'a, Failover>, &'a str)> {
        let all = rows(&self.index.failovers, &*self.feed.body().stream).iter();
        let near = all.filter(|it| is_near(&it.span));
        let moves = near.filter(|it| !it.cause.is_empty()).filter_map(|it| {
            let mut hops = self.paths.iter().flat_map(|path| hops(path));
            let hop = hops.find(|(from, to)| *to == it.node && *from != it.to);
            let left = || Some(&*self.link_left(it)?.body().from);
            Some((it, hop.map(|(from, _)| from).or_else(left)?))
        });
        moves.max_by_key(|(it, _)| (it.cause != "upstream", it.took_ms))
    }

    /// A link that was down where the stream moved. A stream's first record does not have the path before the move.
    fn link_left(&self, moved: &Seen<'a, Failover>) -> Option<&'i Seen<'a, Link>> {
        let node = self.nodes().find(|it| *it == moved.node)?;
        let links = self.index.links.values().flatten();
        let mut down = links.filter(|it| it.node == node && it.down_ms > 0);
        down.find(|it| it.from != moved.to && is_near(&it.span, &moved.span, AFTERMATH_MS))
    }

    fn failover(&self) -> Option<Finding> {
        let now = self.reroute(|span| match self.lost_ms {
            0 => self.feed.span.contains(&span.end.saturating_sub(1)),
            _ => self.is_near(span),
        });
        // The return to a link that was down belongs to the failover from it.
        let (moved, from) = now.or_else(|| {
            let link = self.worst_link_near(|span| self.is_near(span));
            let link = link.filter(|it| it.down_ms > 0 && self.lost_ms > 0)?;
            self.reroute(|span| is_near(span, &link.span, AFTERMATH_MS))
        })?;
        let link = self.worst_link_near(|span| is_near(span, &moved.span, AFTERMATH_MS));
        let link = link.or_else(|| self.link_left(moved).filter(|it| it.from == from));
        // A move that has waited for a link is in the stream's earlier records too.
        let took_ms = u64::from(moved.took_ms).min(overlap_ms(&moved.span, &self.feed.span));
        let lost_ms = self.lost_ms.max(took_ms).max(1);
        // A path that still delivers is left make before break.
        let has_failed = matches!(&*moved.cause, "silence" | "one_way")
            && link.is_some_and(|link| !self.is_only_degraded(link));
        if !has_failed && self.lost_ms == 0 && !is_noticed(self.feed) {
            return None;
        }
        let stalled = self.loads([from].into_iter(), Level::Failed);
        let mut finding = match link {
            _ if let Some(load) = stalled => self.overloaded(load, lost_ms),
            _ if moved.cause == "leaving" => {
                let phrase = format!("{from} was shut down, and the stream moved to another path");
                self.finding(Cause::Failover, from, lost_ms, phrase, moved.evidence())
            }
            Some(link) if self.is_only_degraded(link) || moved.cause == "degraded" => {
                self.link(link, lost_ms)
            }
            // A link that was only suspected, or another path that is a little better.
            None if self.lost_ms == 0 && moved.cause != "closed" => return None,
            _ => {
                let (from, to) = link.map_or((from, moved.node), |it| (&*it.body().from, it.node));
                let culprit = format!("{from} → {to}");
                let last_ms = |node| rows(&self.index.nodes, node).last().map(|row| row.span.end);
                let is_gone = last_ms(from).unwrap_or(0) + AFTERMATH_MS.unsigned_abs()
                    < last_ms(to).unwrap_or(0);
                let node = if is_gone {
                    format!(" or the node {from}")
                } else {
                    String::new()
                };
                let phrase = format!(
                    "the link {culprit}{node} failed, and the stream failed over to another path"
                );
                let seen = link.map_or_else(|| moved.evidence(), Seen::evidence);
                self.finding(Cause::Failover, &culprit, lost_ms, phrase, seen)
            }
        };
        finding.evidence.push(moved.evidence());
        Some(finding)
    }

    /// Whether a link still carried packets. Probes declare it down for a moment when its delay jumps or most are lost.
    fn is_only_degraded(&self, link: &Seen<'a, Link>) -> bool {
        let all = self.index.links.values().flatten();
        let own =
            all.filter(|it| (it.node, &it.from, &it.net) == (link.node, &link.from, &link.net));
        let (near, usual_ms) = (
            own.clone()
                .filter(|it| is_near(&it.span, &link.span, SKEW_MS)),
            own.map(|it| it.rtt_ms),
        );
        let usual_ms = usual_ms.filter(|it| *it > 0.0).fold(f32::MAX, f32::min);
        let is_slower = near.clone().any(|it| it.rtt_ms - usual_ms >= DELAY_JUMP_MS);
        link.down_ms == 0 || is_slower || near.map(|it| it.down_ms).sum::<u32>() < BRIEFLY_DOWN_MS
    }

    /// A lossy link that the stream crossed in time is not to blame. A full one may have let only the audio through.
    fn bad_link(&self) -> Option<Finding> {
        let link = self.worst_link_near(|span| self.is_near(span))?;
        (self.lost_ms > 0 || is_full(link)).then(|| self.link(link, self.lost_ms))
    }

    /// By how much worse than usual they are: a link that always loses packets has FEC for that.
    fn worst_link_near(&self, is_near: impl Fn(&Range<u64>) -> bool) -> Option<&'i Seen<'a, Link>> {
        let mut worst = None;
        for ends in self.paths.iter().flat_map(|path| hops(path)) {
            let all = rows(&self.index.links, ends);
            for link in all.iter().filter(|it| is_near(&it.span)) {
                let usual = all
                    .iter()
                    .filter(|it| it.net == link.net && it.rtt_ms > 0.0);
                let least = |(rtt, loss): (f32, f32), it: &Seen<Link>| {
                    (rtt.min(it.rtt_ms), loss.min(it.loss))
                };
                let (rtt_ms, loss) = usual.fold((link.rtt_ms, link.loss), least);
                let slower_ms = link.rtt_ms - rtt_ms;
                let score = (
                    link.down_ms,
                    // A queue raises the round trip of both directions, but is a bottleneck for only one.
                    link.capacity_bps > 0,
                    (slower_ms + (2.0 * link.loss - loss) * 1e3) as u32,
                );
                let is_bad = link.level() != Level::Ok || slower_ms >= SLOWER_MS;
                if is_bad && worst.is_none_or(|(highest, _)| score > highest) {
                    worst = Some((score, link));
                }
            }
        }
        worst.map(|(_, link)| link)
    }

    fn link(&self, link: &Seen<Link>, lost_ms: u64) -> Finding {
        let culprit = format!("{} → {}", link.from, link.node);
        let state = if link.down_ms >= BRIEFLY_DOWN_MS {
            "down".into()
        } else {
            format!("degraded ({})", link_state(link))
        };
        let phrase = format!("the link {culprit} on {} was {state}", link.net);
        let mut finding = self.finding(Cause::Link, &culprit, lost_ms, phrase, link.evidence());
        if let Some(cut) = self.bypassed().filter(|_| link.down_ms < BRIEFLY_DOWN_MS) {
            let ends = format!("{} → {}", cut.from, cut.node);
            finding.phrase = format!(
                "the link {ends} was down, and on the detour {}",
                finding.phrase
            );
            finding.culprit = Some(ends);
            finding.evidence.push(cut.evidence());
        }
        finding
    }

    /// A link that was down, and would have made the path shorter.
    fn bypassed(&self) -> Option<&'i Seen<'a, Link>> {
        let path = &self.feed.body().path;
        let shortcuts = path.iter().enumerate().flat_map(|(at, from)| {
            (path.iter().skip(at + 2)).map(move |to| (from.as_str(), to.as_str()))
        });
        let links = shortcuts.flat_map(|ends| rows(&self.index.links, ends));
        let down = links.filter(|it| it.down_ms >= BRIEFLY_DOWN_MS && self.is_near(&it.span));
        down.max_by_key(|it| it.down_ms)
    }

    fn unknown(&self) -> Option<Finding> {
        let (what, for_ms) = [
            ("no audio", self.feed.audio_lost_ms),
            ("no video", self.feed.video_lost_ms),
            ("nothing", self.feed.stalled_ms),
        ]
        .into_iter()
        .max_by_key(|(_, for_ms)| *for_ms)?;
        let stalled = seconds(for_ms);
        (for_ms > 0).then(|| Finding {
            cause: Cause::Unknown,
            culprit: None,
            span: self.feed.span.clone(),
            lost_ms: self.lost_ms,
            stalled: self.stalled(self.lost_ms),
            media: self.media(self.lost_ms),
            phrase: format!(
                "{what} arrived at {} for {stalled}, and no record shows why",
                self.feed.node
            ),
            evidence: vec![self.feed.evidence()],
        })
    }

    /// What is only to blame if a player froze.
    fn suspects(&self) -> impl Iterator<Item = Finding> + use<> {
        let busy = self.loads([self.feed.node].into_iter(), Level::Degraded);
        let mut publishers = rows(&self.index.publishers, &*self.feed.body().stream).iter();
        let lossy = publishers
            .find(|it| self.is_near(&it.span) && gap_ms(it) == 0 && it.level() != Level::Ok);
        let lossy = lossy.map(|it| {
            let who = name(&it.member);
            let phrase = match it.audio_stalled_ms.max(it.video_stalled_ms) {
                0 => format!("the uplink of the publisher, {who}, was degraded"),
                _ => format!(
                    "the camera or microphone of the publisher, {who}, was off or had failed"
                ),
            };
            self.finding(Cause::Publisher, &it.member, 0, phrase, it.evidence())
        });
        busy.map(|it| self.overloaded(it, 0))
            .into_iter()
            .chain(lossy)
    }
}
