//! What interrupted one viewer: the paths of its streams while it watched, its connection, and its player.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_api::{Cause, Evidence, Level, MemberQuality};
use longspan_telemetry::{Player, STALL_MS, Session};

use super::{
    Finding, Media,
    describe::{Describe, name},
    index::{Index, Pair, Seen, is_near, overlap_ms, rows},
    main_finding,
    outage::{Outage, SEAM_MS, outages},
};

/// A player freezes at most this long after the cause, in ms: HLS has the longest buffer.
const BUFFER_MS: u64 = 15_000;
/// Reports that overlap by more than this, in ms, have the same counts.
const REPEATED_MS: i64 = 2_000;
/// If half of a stream's viewers at an edge are slow together, and at least so many, it is not their own fault.
const CROWD: u32 = 3;
/// What an edge writes to a TCP connection that has stopped before that blocks. The kernel checks its limit of unsent bytes
/// only when a segment of 32 to 64 KiB is full.
const SOCKET_BYTES: u64 = 48 * 1024;
/// The time that this takes is an estimate, so at most this much of it counts, in ms.
const MAX_BUFFERED_MS: u64 = 3_000;
/// A client is back this long after its edge at the latest, in ms.
const RECONNECT_MS: u64 = 5_000;

pub(super) struct Viewer<'a> {
    pub quality: MemberQuality,
    /// How long it lacked audio, and video, of the stream that lacked most.
    pub lacked_ms: [u64; 2],
    pub findings: Vec<Finding>,
    /// The edges and streams that it watched.
    pub feeds: BTreeSet<Pair<'a>>,
}

impl<'a> Viewer<'a> {
    /// `paths`: the findings of each edge and stream.
    pub fn new(
        index: &Index<'a>,
        paths: &BTreeMap<Pair<'a>, Vec<Finding>>,
        member: &'a str,
    ) -> Viewer<'a> {
        let (sessions, players) = (rows(&index.sessions, member), rows(&index.players, member));
        let key = |it: &Seen<'a, Session>| (it.node, &*it.body().stream);
        let feeds: BTreeSet<Pair> = sessions.iter().map(key).collect();
        let streams = feeds
            .iter()
            .map(|it| it.1)
            .chain(players.iter().map(|it| &*it.body().stream));
        let (mut findings, mut interrupted_ms, mut lacked_ms) = (Vec::new(), 0, [0_u64; 2]);
        for stream in streams.collect::<BTreeSet<_>>() {
            let sessions: Vec<_> = sessions.iter().filter(|it| it.stream == stream).collect();
            let mut own = Vec::new();
            for feed in feeds.iter().filter(|it| it.1 == stream) {
                let was_there = |finding: &&Finding| {
                    let mut there = sessions.iter().filter(|it| it.node == feed.0);
                    there.any(|it| is_near(&it.span, &finding.span, 1))
                };
                own.extend(
                    paths
                        .get(feed)
                        .into_iter()
                        .flatten()
                        .filter(was_there)
                        .map(|finding| while_watching(finding, &sessions)),
                );
            }
            let connections: Vec<_> = sessions
                .iter()
                .filter_map(|it| connection(index, it, &sessions, &own))
                .collect();
            own.extend(connections);
            for (edge, _) in feeds.iter().filter(|it| it.1 == stream) {
                let outages = outages(index, edge);
                own.extend((outages.iter()).filter_map(|outage| restart(index, outage, &sessions)));
            }
            let frozen = freezes(players, stream);
            let frozen_ms = frozen.iter().map(|it| u64::from(it.stalled_ms)).sum();
            let unexplained: Vec<_> = frozen
                .iter()
                .filter_map(|it| freeze(index, it, &mut own))
                .collect();
            own.extend(unexplained);
            interrupted_ms += own.iter().map(|it| it.lost_ms).sum::<u64>().max(frozen_ms);
            for (at, longest_ms) in lacked_ms.iter_mut().enumerate() {
                let mut arrivals = (feeds.iter().filter(|it| it.1 == stream))
                    .flat_map(|feed| rows(&index.feeds, *feed))
                    .map(|feed| feed.playtimes().map(|times| times != [0; 3]));
                let is_absent =
                    arrivals.clone().any(|has| has[1 - at]) && !arrivals.any(|has| has[at]);
                if !is_absent {
                    let track_ms: u64 = own.iter().map(|finding| finding.lacked_ms()[at]).sum();
                    *longest_ms = track_ms.max(*longest_ms);
                }
            }
            lacked_ms[1] = lacked_ms[1].max(frozen_ms);
            findings.extend(own);
        }
        let main = main_finding(&findings);
        let distinct = |all: BTreeSet<&str>| all.into_iter().map(str::to_owned).collect();
        let quality = MemberQuality {
            member: member.to_owned(),
            edges: distinct(feeds.iter().map(|it| it.0).collect()),
            protocols: distinct(sessions.iter().map(|it| &*it.protocol).collect()),
            watched_ms: sessions.iter().map(|it| it.span.end - it.span.start).sum(),
            interrupted_ms,
            ended: sessions
                .last()
                .map(|it| it.end.clone())
                .filter(|it| !it.is_empty()),
            cause: main.as_ref().map_or(Cause::None, |it| it.cause.clone()),
            culprit: main.and_then(|it| it.culprit),
        };
        Viewer {
            quality,
            lacked_ms,
            findings,
            feeds,
        }
    }
}

/// Limits a finding of the path to the time for which a viewer was there, if it came or left during its span.
fn while_watching(finding: &Finding, sessions: &[&Seen<Session>]) -> Finding {
    let spans = || sessions.iter().map(|session| &session.span);
    let came_ms = spans().map(|span| span.start).min().unwrap_or(0);
    let left_ms = spans().map(|span| span.end).max().unwrap_or(0);
    let time = finding.stalled.as_ref().unwrap_or(&finding.span);
    let there = came_ms.max(time.start)..left_ms.min(time.end);
    // One who left during the interruption may have done so because of it.
    let before = (sessions.iter()).rfind(|session| session.span.start <= time.start);
    let has_left = before.is_some_and(|session| {
        session.span.end + SEAM_MS < time.start && (session.is_cut || session.end == "closed")
    });
    let is_open = |span: &&Range<u64>| span.end > time.start;
    let there = match spans().filter(is_open).map(|span| span.start).min() {
        Some(back_ms) if has_left => back_ms..there.end,
        _ => there,
    };
    let mut own = finding.clone();
    if there != *time {
        own.lost_ms = own.lost_ms.min(overlap_ms(&there, time));
    }
    own
}

/// For how long a viewer's connection had been stalled before its edge noticed that, in ms.
fn buffered_ms(session: &Seen<Session>, sessions: &[&Seen<Session>], path: &[Finding]) -> u64 {
    let stall = session.time_before(session.first_stall_ms, session.last_stall_ms);
    let Some(stall) = stall.filter(|_| session.stalls > 0) else {
        return 0;
    };
    let own = (sessions.iter()).filter(|it| (it.node, it.id) == (session.node, session.id));
    let bytes: u64 = own.clone().map(|it| it.sent_bytes).sum();
    let watched_ms: u64 = own.clone().map(|it| it.span.end - it.span.start).sum();
    let filling_ms = (SOCKET_BYTES * watched_ms).checked_div(bytes).unwrap_or(0);
    // The buffer was not empty while she was slow, and a burst fills it at her start and after a stall of the stream.
    let slow = own.clone().filter(|it| it.is_slow() || it.is_behind());
    let stalls = path.iter().filter_map(|finding| finding.stalled.as_ref());
    let full_ms = (slow.map(|it| it.span.end))
        .chain(own.map(|it| it.span.start).min())
        .chain(stalls.map(|time| time.end))
        .filter(|at_ms| *at_ms <= stall.start)
        .max();
    (filling_ms.min(MAX_BUFFERED_MS)).min(stall.start - full_ms.unwrap_or(stall.start))
}

/// By how much a viewer fell behind in one record, in ms. A player that reads at its own pace stays behind after a stall of
/// the stream, which does not count.
fn fallen_behind(session: &Seen<Session>, sessions: &[&Seen<Session>], path: &[Finding]) -> u64 {
    let is_before = |other: &&&Seen<Session>| {
        (other.node, other.id) == (session.node, session.id) && other.span.end < session.span.end
    };
    if !session.is_behind() {
        return 0;
    }
    let before = sessions
        .iter()
        .rfind(is_before)
        .filter(|before| before.is_behind());
    let grown_ms = (session.behind_ms).saturating_sub(before.map_or(0, |before| before.behind_ms));
    let stalls = path
        .iter()
        .filter(|finding| is_near(&finding.span, &session.span, SEAM_MS as i64));
    let earlier = stalls.filter(|finding| finding.span.start + SEAM_MS < session.span.end);
    u64::from(grown_ms).saturating_sub(earlier.map(|finding| finding.lost_ms).sum())
}

/// `None` if the connection worked, or only seemed slow because its edge did not run.
fn connection<'a>(
    index: &Index<'a>,
    session: &Seen<'a, Session>,
    sessions: &[&Seen<'a, Session>],
    path: &[Finding],
) -> Option<Finding> {
    let behind_ms = fallen_behind(session, sessions, path);
    let is_now = |span: &Range<u64>| span.contains(&session.span.end.saturating_sub(1));
    let is_overload = |it: &Finding| {
        matches!(it.cause, Cause::Overload | Cause::Stopped) && it.lost_ms > 0 && is_now(&it.span)
    };
    let lost_ms = match session.level() {
        _ if session.is_cut => return None,
        Level::Failed if !path.iter().any(is_overload) => {
            let stalled_ms = u64::from(session.stalled_ms) + buffered_ms(session, sessions, path);
            stalled_ms.max(behind_ms).max(STALL_MS)
        }
        Level::Degraded if behind_ms > STALL_MS => behind_ms,
        Level::Degraded => 0,
        _ => return None,
    };
    let (who, edge) = (name(&session.member), session.node);
    let mut finding = Finding {
        cause: Cause::Viewer,
        culprit: Some(session.member.clone()),
        span: session.span.clone(),
        lost_ms,
        stalled: None,
        // A viewer that is too slow loses its video first.
        media: match session.dropped_frames > 0 && session.stalled_ms == 0 && behind_ms == 0 {
            true => Media::Video,
            false => Media::Both,
        },
        phrase: format!("the connection between {who} and {edge} did not keep up"),
        evidence: vec![session.evidence()],
    };
    let mut feeds = rows(&index.feeds, (edge, &*session.body().stream)).iter();
    if let Some(feed) = feeds.find(|it| is_now(&it.span)) {
        finding.evidence.push(feed.evidence());
        let (slow, all) = (feed.slow_viewers, feed.viewers);
        if slow >= CROWD && slow >= all.div_ceil(2) {
            (finding.cause, finding.culprit) = (Cause::Overload, Some(edge.to_owned()));
            finding.phrase = format!(
                "{edge} could not send fast enough to {slow} of {all} viewers (its uplink, or a network that they share)"
            );
        }
    }
    Some(finding)
}

/// Finds that a viewer was disconnected because her edge stopped running. `sessions`: all of hers of one stream.
fn restart<'a>(
    index: &Index<'a>,
    outage: &Outage<'_, 'a>,
    sessions: &[&Seen<'a, Session>],
) -> Option<Finding> {
    let (edge, recorded_ms) = (outage.last.node, outage.last.span.end);
    // A request for a stream that is not there yet is refused.
    let playing = || sessions.iter().filter(|it| it.end != "unknown_stream");
    // An edge that is shut down ends its sessions itself.
    let was_shut_down = outage.time.start <= recorded_ms + 2 * SEAM_MS;
    let last = playing()
        .filter(|it| it.node == edge && it.span.end.abs_diff(recorded_ms) <= SEAM_MS)
        .filter(|it| it.end.is_empty() || was_shut_down)
        .max_by_key(|it| it.end.is_empty());
    let first = || {
        playing()
            .next()
            .filter(|it| has_reconnected(index, outage, it))
    };
    let session = last.or_else(first)?;
    let from_ms = match last {
        Some(last) if !last.end.is_empty() => last.span.end,
        _ => outage.time.start,
    };
    let later = playing().filter(|it| it.span.end > from_ms.max(recorded_ms + SEAM_MS));
    let later: Vec<_> = later.copied().collect();
    let published = rows(&index.publishers, &*session.body().stream).last();
    let to_ms = resumed_ms(&later).unwrap_or_else(|| {
        let ended = published.filter(|it| !it.end.is_empty());
        (outage.time.end).min(ended.map_or(u64::MAX, |it| it.span.end))
    });
    (to_ms > from_ms).then(|| Finding {
        cause: Cause::Failover,
        culprit: Some(edge.to_owned()),
        span: from_ms..to_ms,
        lost_ms: to_ms - from_ms,
        stalled: None,
        media: Media::Both,
        phrase: format!(
            "{}, which disconnected {}",
            outage.phrase(),
            name(&session.member)
        ),
        evidence: (outage.evidence().chain([session.evidence()])).collect(),
    })
}

/// When the earliest of these sessions got its first frame. An edge that has just started admits a viewer before it has the stream.
fn resumed_ms(sessions: &[&Seen<Session>]) -> Option<u64> {
    let first = sessions.iter().min_by_key(|session| session.span.start)?;
    let own = (sessions.iter()).filter(|row| (row.node, row.id) == (first.node, first.id));
    let waited_ms = own.map(|row| row.first_frame_ms).find(|ms| *ms > 0);
    Some(first.span.start + u64::from(waited_ms.unwrap_or(0)))
}

/// Whether a viewer's first record follows a session that her edge had not recorded yet: she came right after its restart,
/// and before its stop it had got the room's media for viewers of whom it has no record.
fn has_reconnected<'a>(index: &Index<'a>, outage: &Outage, first: &Seen<'a, Session>) -> bool {
    let unrecorded = outage.last.span.end..outage.time.start;
    let had_media = rows(&index.traffic, first.node).iter().any(|sent| {
        sent.bytes > sent.message_bytes
            && sent.span.end <= outage.time.end
            && overlap_ms(&sent.span, &unrecorded) > SEAM_MS
    });
    let had_viewers = rows(&index.feeds, (first.node, &*first.body().stream))
        .iter()
        .any(|feed| feed.frames > 0 && feed.span.end.abs_diff(unrecorded.start) <= SEAM_MS);
    let soon = outage.time.end..outage.time.end + RECONNECT_MS;
    first.node == outage.last.node && soon.contains(&first.span.start) && had_media && !had_viewers
}

/// The reports of freezes. A player that got no response repeats a report's counts in its next one, which replaces it.
fn freezes<'t, 'a>(reports: &'t [Seen<'a, Player>], stream: &str) -> Vec<&'t Seen<'a, Player>> {
    let mut frozen: Vec<&Seen<Player>> = Vec::new();
    for it in reports
        .iter()
        .filter(|it| it.stream == stream && it.stalled_ms > 0)
    {
        frozen.pop_if(|last| {
            last.stalled_ms <= it.stalled_ms && is_near(&last.span, &it.span, -REPEATED_MS)
        });
        frozen.push(it);
    }
    frozen
}

/// Adds a freeze to what was found shortly before it. Otherwise it is the viewer's, if the stream reached the edge.
fn freeze<'a>(
    index: &Index<'a>,
    player: &Seen<'a, Player>,
    findings: &mut [Finding],
) -> Option<Finding> {
    let before = player.span.start.saturating_sub(BUFFER_MS)..player.span.end;
    let (seen, lost_ms): (Evidence, u64) = (player.evidence(), player.stalled_ms.into());
    let near = findings
        .iter_mut()
        .filter(|it| is_near(&it.span, &before, 1));
    // A short stall without a cause does not explain a long freeze.
    let near = near.filter(|it| it.cause != Cause::Unknown || it.lost_ms * 3 >= lost_ms);
    let likeliest = near.max_by_key(|it| {
        let is_during = is_near(&it.span, &player.span, 1);
        // Packet loss shows that her connection failed, but not for how long.
        let is_own = it.cause == Cause::Viewer && it.lost_ms > 0 && is_during;
        let is_long = it.lost_ms * 3 >= lost_ms;
        (is_long, is_own && !is_long, it.lost_ms, is_during)
    });
    let mut feeds = rows(&index.feeds, (player.node, &*player.body().stream)).iter();
    let feed = feeds.rfind(|it| is_near(&it.span, &player.span, 0) && it.frames > 0);
    let (who, edge) = (name(&player.member), player.node);
    let (cause, culprit, phrase) = match likeliest {
        Some(it) if it.lost_ms > 0 || player.moves == 0 => {
            // Only the player knows for how long.
            if it.lost_ms <= STALL_MS {
                it.lost_ms = lost_ms.max(it.lost_ms);
            }
            it.evidence.push(seen);
            return None;
        }
        _ if player.moves > 0 => (
            Cause::Failover,
            None,
            format!("{who}'s player lost its edge and moved to {edge}"),
        ),
        _ if feed.is_some() => {
            let phrase = format!(
                "the stream reached {edge} in time, so it was {who}'s own connection or device"
            );
            (Cause::Viewer, Some(player.member.clone()), phrase)
        }
        _ => (
            Cause::Unknown,
            None,
            format!("{who}'s player froze, and no record shows why"),
        ),
    };
    Some(Finding {
        cause,
        culprit,
        span: player.span.clone(),
        lost_ms,
        stalled: None,
        // Only WebRTC plays its audio while the video is frozen.
        media: match player.transport == "webrtc" && player.moves == 0 {
            true => Media::Video,
            false => Media::Both,
        },
        phrase,
        evidence: [seen].into_iter().chain(feed.map(Seen::evidence)).collect(),
    })
}
