//! What one record shows, as a level and in words.

use longspan_api::{Evidence, Level};
use longspan_telemetry::{Failover, Feed, Link, Node, Player, STALL_MS, Session};

use super::index::Seen;

/// Packet loss that degrades a link, as in `longspan link ls`; and a user's connection.
const LINK_LOSS: f32 = 0.02;
const USER_LOSS: f32 = 0.05;
/// A round trip that degrades a user's connection, in ms.
const USER_RTT_MS: u32 = 500;
/// A node has no reserve from this load on.
const BUSY_PERCENT: u32 = 90;

/// A record's body.
pub(super) trait Describe {
    fn level(&self) -> Level;
    fn text(&self) -> String;
}

impl<T: Describe> Seen<'_, T> {
    pub fn evidence(&self) -> Evidence {
        Evidence {
            from_ms: self.span.start,
            to_ms: self.span.end,
            node: self.node.to_owned(),
            text: self.text(),
        }
    }
}

pub(super) fn seconds(ms: impl Into<u64>) -> String {
    match ms.into() {
        ms @ ..1_000 => format!("{ms} ms"),
        ms => format!("{:.1} s", ms as f64 / 1e3),
    }
}

pub(super) fn name(member: &str) -> &str {
    if member.is_empty() {
        "an anonymous user"
    } else {
        member
    }
}

fn level(has_failed: bool, is_degraded: bool) -> Level {
    match (has_failed, is_degraded) {
        (true, _) => Level::Failed,
        (_, true) => Level::Degraded,
        _ => Level::Ok,
    }
}

fn list<const N: usize>(parts: [Option<String>; N]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn loss(ratio: f32) -> String {
    format!("{:.1} % packet loss", ratio * 100.0)
}

/// `None` for 0.
fn unless_zero(count: u32, text: impl FnOnce(u32) -> String) -> Option<String> {
    (count > 0).then(|| text(count))
}

/// How long a publisher sent nothing, or nothing on one track. A browser also stops a track when its user turns that off.
pub(super) fn gap_ms(publisher: &Session) -> u32 {
    let of_track = publisher.audio_stalled_ms.max(publisher.video_stalled_ms);
    match &*publisher.protocol {
        "whip" => publisher.stalled_ms,
        _ => publisher.stalled_ms.max(of_track),
    }
}

impl Describe for Session {
    fn level(&self) -> Level {
        level(
            self.is_slow() || gap_ms(self) > 0,
            self.audio_stalled_ms.max(self.video_stalled_ms) > 0
                || self.is_behind()
                || self.loss >= Some(USER_LOSS)
                || self.rtt_ms >= Some(USER_RTT_MS),
        )
    }

    fn text(&self) -> String {
        let figures = list([
            Some(format!(
                "{} kB",
                self.sent_bytes.max(self.received_bytes) / 1_000
            )),
            unless_zero(self.frames, |it| format!("{it} video frames")),
            unless_zero(self.stalled_ms, |it| format!("stalled for {}", seconds(it))),
            unless_zero(self.audio_stalled_ms, |ms| {
                format!("no audio for {}", seconds(ms))
            }),
            unless_zero(self.video_stalled_ms, |ms| {
                format!("no video for {}", seconds(ms))
            }),
            self.is_behind()
                .then(|| format!("{} behind", seconds(self.behind_ms))),
            unless_zero(self.dropped_frames, |it| format!("{it} frames dropped")),
            self.loss.map(loss),
            self.rtt_ms.map(|it| format!("round trip {it} ms")),
            (!self.rendition.is_empty()).then(|| format!("rendition {}", self.rendition)),
            (!self.end.is_empty()).then(|| format!("ended ({})", self.end)),
        ]);
        format!(
            "{} session of {} for {}: {figures}",
            self.protocol,
            name(&self.member),
            self.stream
        )
    }
}

impl Describe for Player {
    fn level(&self) -> Level {
        // A tenth of the frames is visible as judder.
        level(
            self.stalled_ms > 0,
            self.moves > 0 || self.dropped_frames > self.frames / 10,
        )
    }

    fn text(&self) -> String {
        let figures = list([
            Some(format!("{} frames shown", self.frames)),
            unless_zero(self.stalled_ms, |it| format!("frozen for {}", seconds(it))),
            unless_zero(self.dropped_frames, |it| format!("{it} frames dropped")),
            unless_zero(self.moves, |_| "moved to another edge".into()),
            self.rtt_ms.map(|it| format!("round trip {it} ms")),
        ]);
        format!(
            "player of {} for {}: {figures}",
            name(&self.member),
            self.stream
        )
    }
}

/// The playing time that did not arrive, of the track that lacks more.
pub(super) fn lost_ms(feed: &Feed) -> u32 {
    feed.audio_lost_ms.max(feed.video_lost_ms)
}

/// Whether any frame was late or missing.
pub(super) fn is_noticed(feed: &Feed) -> bool {
    let mut tracks = feed.playtimes().into_iter();
    feed.dropped_groups > 0 || tracks.any(|[_, late_ms, lost_ms]| late_ms > 0 || lost_ms > 0)
}

impl Describe for Feed {
    fn level(&self) -> Level {
        level(
            self.stalled_ms > 0 || u64::from(lost_ms(self)) > STALL_MS,
            is_noticed(self),
        )
    }

    fn text(&self) -> String {
        let figures = list([
            Some(format!("frames up to {} ms old", self.age_ms)),
            unless_zero(self.stalled_ms, |it| {
                format!("nothing arrived for {}", seconds(it))
            }),
            unless_zero(self.audio_lost_ms, |ms| {
                format!("{} of audio lost", seconds(ms))
            }),
            unless_zero(self.audio_late_ms, |ms| {
                format!("{} of audio late", seconds(ms))
            }),
            unless_zero(self.video_lost_ms, |ms| {
                format!("{} of video lost", seconds(ms))
            }),
            unless_zero(self.video_late_ms, |ms| {
                format!("{} of video late", seconds(ms))
            }),
            unless_zero(self.dropped_groups, |it| format!("{it} groups incomplete")),
            unless_zero(self.slow_viewers, |it| {
                format!("{it} of {} viewers slow", self.viewers)
            }),
        ]);
        format!(
            "stream {} over {}: {figures}",
            self.stream,
            self.path.join(" → ")
        )
    }
}

pub(super) fn is_full(link: &Link) -> bool {
    matches!(&*link.state, "congested" | "policed")
}

/// What is wrong with a link, or its figures.
pub(super) fn link_state(link: &Link) -> String {
    match link.down_ms {
        0 => list([
            is_full(link).then(|| link.state.clone()),
            (link.state == "small_mtu").then(|| "drops large packets".to_owned()),
            Some(loss(link.loss)),
            Some(format!("round trip {:.0} ms", link.rtt_ms)),
        ]),
        down_ms if link.state == "small_mtu" => {
            format!(
                "down for {}, because it drops large packets",
                seconds(down_ms)
            )
        }
        down_ms => format!("down for {}", seconds(down_ms)),
    }
}

impl Describe for Link {
    fn level(&self) -> Level {
        level(
            self.down_ms > 0,
            self.loss >= LINK_LOSS || !matches!(&*self.state, "" | "ok"),
        )
    }

    fn text(&self) -> String {
        format!(
            "link from {} on {}: {}",
            self.from,
            self.net,
            link_state(self)
        )
    }
}

/// Whether its tasks waited because the process did not run, rather than because it was busy.
pub(super) fn is_stopped(node: &Node) -> bool {
    node.stopped_ms > node.stalled_ms / 2
}

impl Describe for Node {
    fn level(&self) -> Level {
        level(self.stalled_ms > 0, self.cpu_percent >= BUSY_PERCENT)
    }

    fn text(&self) -> String {
        match is_stopped(self) {
            true => format!("the process did not run for {}", seconds(self.stopped_ms)),
            false => format!(
                "CPU at {} %, tasks waited up to {} ms",
                self.cpu_percent, self.lag_ms
            ),
        }
    }
}

impl Describe for Failover {
    fn level(&self) -> Level {
        level(false, !self.cause.is_empty())
    }

    fn text(&self) -> String {
        let cause = if self.cause.is_empty() {
            "new route"
        } else {
            &self.cause
        };
        format!(
            "stream {} switched to {} within {} ms ({cause})",
            self.stream, self.to, self.took_ms
        )
    }
}
