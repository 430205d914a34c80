//! One link over time: its records in steps, and the events that concern it.

use std::collections::BTreeMap;

use longspan_api::{Event, HopNets, LinkMark, LinkPoint, MarkKind, NodeInfo, Switch};
use longspan_proto::ids::NodeId;
use longspan_telemetry::{INTERVAL, Link};

/// Five minutes each in a day.
const POINTS: u64 = 288;

/// Sums records into points.
pub struct Points {
    /// The time that one point covers.
    pub step_ms: u64,
    /// With the time that its records cover. `mbps` holds kbit until the end.
    points: BTreeMap<u64, (LinkPoint, u64)>,
}

impl Points {
    /// For a history of this length.
    pub fn new(window_ms: u64) -> Points {
        let step_ms = (window_ms / POINTS)
            .max(1)
            .next_multiple_of(INTERVAL.as_millis() as u64);
        let points = BTreeMap::new();
        Points { step_ms, points }
    }

    /// Adds the record of the `span_ms` before `at_ms`.
    pub fn add(&mut self, at_ms: u64, span_ms: u64, link: &Link) {
        let at_ms = at_ms.saturating_sub(span_ms / 2) / self.step_ms * self.step_ms;
        let empty = LinkPoint {
            at_ms,
            rtt_ms: None,
            jitter_ms: 0.0,
            loss: 0.0,
            mbps: 0.0,
            down_ms: 0,
        };
        let (point, covered_ms) = self.points.entry(at_ms).or_insert((empty, 0));
        // Without the digits that a conversion from `f32` adds.
        let rounded = |value: f32| (f64::from(value) * 1e4).round() / 1e4;
        if link.rtt_ms > 0.0 {
            point.rtt_ms = Some(point.rtt_ms.unwrap_or(0.0).max(rounded(link.rtt_ms)));
        }
        point.jitter_ms = point.jitter_ms.max(rounded(link.jitter_ms));
        point.loss = point.loss.max(rounded(link.loss));
        point.mbps += link.bps as f64 * span_ms as f64 / 1e6;
        point.down_ms += u64::from(link.down_ms);
        *covered_ms = covered_ms.saturating_add(span_ms);
    }

    /// Oldest first.
    pub fn finish(self) -> Vec<LinkPoint> {
        let points = self
            .points
            .into_values()
            .map(|(point, covered_ms)| LinkPoint {
                mbps: point.mbps / covered_ms.max(1) as f64,
                ..point
            });
        points.collect()
    }
}

/// One direction of a link.
pub struct Ends<'a> {
    /// The sender.
    pub from: &'a NodeInfo,
    /// The receiver.
    pub to: &'a NodeInfo,
    /// The net.
    pub net: &'a str,
}

impl Ends<'_> {
    /// The mark of an event, if it concerns the link. `change`: the values that an operator set, as text.
    pub fn mark(&self, at_ms: u64, event: &Event, change: Option<&str>) -> Option<LinkMark> {
        let is_own = |from: &str, to: &str, net: &str| {
            (from, to, net) == (&*self.from.id, &*self.to.id, self.net)
        };
        let (kind, text) = match event {
            Event::LinkDown { from, to, net } if is_own(from, to, net) => {
                (MarkKind::Down, "went down".into())
            }
            Event::LinkUp { from, to, net } if is_own(from, to, net) => {
                (MarkKind::Up, "came up".into())
            }
            Event::RouteSwitched(switch) => (MarkKind::Reroute, self.reroute(switch)?),
            Event::OverrideSet {
                target,
                reason,
                owner,
                ..
            }
            | Event::OverrideEnded {
                target,
                reason,
                owner,
                ..
            } if self.is_target(target) => {
                let by = if owner.is_empty() {
                    "expired".into()
                } else {
                    format!("{owner}: {reason}")
                };
                (
                    MarkKind::Change,
                    format!("{target}: {} ({by})", change.unwrap_or("changed")),
                )
            }
            _ => return None,
        };
        Some(LinkMark { at_ms, kind, text })
    }

    fn reroute(&self, switch: &Switch) -> Option<String> {
        // A path lists its nodes from the receiver on.
        let crosses = |path: &[NodeId], nets: &HopNets| {
            let mut hops = [&switch.from].into_iter().chain(path).zip(path);
            let net = nets.get(&*self.from.id).map_or("internet", String::as_str);
            hops.any(|hop| hop == (&self.to.id, &self.from.id)) && net == self.net
        };
        let verb = match (
            crosses(&switch.before, &switch.before_nets),
            crosses(&switch.after, &switch.after_nets),
        ) {
            (true, false) => "left",
            (false, true) => "moved to",
            _ => return None,
        };
        Some(format!(
            "the route from {} to {} {verb} this link: {}",
            switch.to, switch.from, switch.reason
        ))
    }

    /// Whether an override's target, as events name it, includes the link in either direction.
    fn is_target(&self, target: &str) -> bool {
        let is = |scope: &str, node: &NodeInfo| {
            scope == &*node.id || scope.strip_prefix("region:") == Some(&node.region)
        };
        let ends = [self.from, self.to];
        let link = target.split_once("link ").map_or("", |(_, link)| link);
        match (
            target.split_once(' '),
            &link.split(' ').collect::<Vec<_>>()[..],
        ) {
            (Some(("node", id)), _) => ends.iter().any(|it| *it.id == *id),
            (Some(("region", region)), _) => ends.iter().any(|it| it.region == region),
            (_, ["from", from, "to", to, net @ ..]) => {
                let is_between = |a, b| is(from, a) && is(to, b);
                net.last().is_none_or(|it| *it == self.net)
                    && (is_between(self.from, self.to) || is_between(self.to, self.from))
            }
            _ => false,
        }
    }
}
