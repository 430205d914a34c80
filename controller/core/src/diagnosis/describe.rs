//! What one record shows, as a level and in words.

use longspan_api::{Evidence, Level};
use longspan_telemetry::{Failover, Feed, Link, Node, Player, Session};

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

impl Describe for Session {
    fn level(&self) -> Level {
        level(
            self.is_slow(),
            self.loss >= Some(USER_LOSS) || self.rtt_ms >= Some(USER_RTT_MS),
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

impl Describe for Feed {
    fn level(&self) -> Level {
        level(self.stalled_ms > 0, self.dropped_groups > 0)
    }

    fn text(&self) -> String {
        let figures = list([
            Some(format!("frames up to {} ms old", self.age_ms)),
            unless_zero(self.stalled_ms, |it| {
                format!("nothing arrived for {}", seconds(it))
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
            Some(loss(link.loss)),
            Some(format!("round trip {:.0} ms", link.rtt_ms)),
        ]),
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

impl Describe for Node {
    fn level(&self) -> Level {
        level(self.stalled_ms > 0, self.cpu_percent >= BUSY_PERCENT)
    }

    fn text(&self) -> String {
        format!(
            "CPU at {} %, tasks waited up to {} ms",
            self.cpu_percent, self.lag_ms
        )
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
