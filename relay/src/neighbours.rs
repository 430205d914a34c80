//! Which neighbours a node connects to, and over which transport and port. Pure.

use std::{collections::BTreeSet, time::Duration};

use longspan_autonomy::directory::NodeInfo;
use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::{LinkCondition, LinkStatus, Role},
};

use crate::quic::limits;

/// What carries the packets of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// The usual transport.
    Udp,
    /// The fallback (WIRE.md, "TCP").
    Tcp,
}

impl Protocol {
    /// For reports and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Udp => "udp",
            Protocol::Tcp => "tcp",
        }
    }
}

/// The UDP connection of a link.
#[derive(Debug, Clone, Copy)]
pub struct UdpState {
    /// It is declared down.
    pub is_down: bool,
    /// When it was last suspected.
    pub suspected: Time,
    /// When it was connected, or recovered from being down.
    pub up_since: Time,
    /// The peer has found that TCP carries much more.
    pub is_policed: bool,
}

/// The TCP connection of a link, if it is not down.
#[derive(Debug, Clone, Copy)]
pub struct TcpState {
    /// When the last probe arrived.
    pub last_probe: Time,
    /// Since when it replaces UDP.
    pub used_since: Option<Time>,
}

/// Whether TCP replaces UDP on a link. A suspicion is not enough: packet loss causes many, and TCP suffers more from it.
pub fn uses_tcp(now: Time, udp: Option<UdpState>, tcp: TcpState) -> bool {
    let Some(udp) = udp else { return true };
    match tcp.used_since {
        _ if udp.is_policed => true,
        // Usually both have failed, and TCP notices later.
        None => udp.is_down && tcp.last_probe > udp.suspected,
        // A firewall may let a few packets of each new connection pass.
        Some(since) => {
            let is_unproven =
                since + limits::UDP_PROOF < udp.up_since && now < udp.up_since + limits::UDP_PROOF;
            udp.is_down || is_unproven
        }
    }
}

/// Which end dials first: an edge always; of two relays the lower name.
pub fn dials(me: (&NodeId, Role), peer: (&NodeId, Role)) -> bool {
    match (me.1, peer.1) {
        (Role::Edge, _) => true,
        (Role::Relay, Role::Edge) => false,
        (Role::Relay, Role::Relay) => me.0 < peer.0,
    }
}

/// When the dialer of a link replaces its connection by one from another port. Carriers police single flows, and ECMP routers
/// choose one of several paths by the ports.
#[derive(Debug, Clone, Default)]
pub struct PortChange {
    pause: Duration,
    next: Time,
    /// Since when the link has been in use and healthy.
    healthy_since: Option<Time>,
    /// So many more ports are tried because of packet loss. A link that was never healthy gets none: all its paths are lossy.
    attempts: u32,
}

impl PortChange {
    /// Whether to do that now. `directions`: what is known of the link. `is_used`: frames cross it, so loss shows at once.
    pub fn is_due(
        &mut self,
        now: Time,
        directions: [Option<LinkStatus>; 2],
        is_used: bool,
    ) -> bool {
        let has = |condition, least_loss_ppm| {
            let mut known = directions.iter().flatten();
            known.any(|status| status.condition == condition && status.loss_ppm >= least_loss_ppm)
        };
        let (first, longest) = limits::PORT_CHANGE;
        let (loss_ppm, attempts) = limits::BAD_PATH;
        if !is_used || has(LinkCondition::Lossy, 0) {
            self.healthy_since = None;
        } else if *self.healthy_since.get_or_insert(now) + first <= now {
            self.attempts = attempts;
        }
        let is_bad_path = self.attempts > 0 && has(LinkCondition::Lossy, loss_ppm);
        let is_due = self.next <= now && (is_bad_path || has(LinkCondition::Policed, 0));
        if is_due {
            self.attempts = self.attempts.saturating_sub(1);
            self.pause = match now < self.next + longest {
                true => (4 * self.pause).clamp(first, longest),
                false => first,
            };
            self.next = now + self.pause;
        }
        is_due
    }
}

/// A relay as an edge sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RelayState {
    /// It is connected and its link is not down.
    pub is_up: bool,
    /// It announced that it will close.
    pub is_leaving: bool,
    /// The last attempt to reach it failed.
    pub is_unreachable: bool,
}

/// The relays an edge keeps connections to: the first `count` of `near` (nearest first), and the same number of
/// those that can be reached. While none of these is up, others that are up stay connected.
pub fn attachments(
    near: &[&NodeInfo],
    count: usize,
    state: impl Fn(&NodeId) -> RelayState,
) -> BTreeSet<NodeId> {
    let relays = by_preference(near);
    let usable = relays.iter().filter(|relay| {
        let state = state(relay);
        !state.is_unreachable && !state.is_leaving
    });
    // The preferred ones are dialed also while farther ones replace them.
    let preferred = relays.iter().take(count);
    let mut wanted: BTreeSet<NodeId> = usable
        .take(count)
        .chain(preferred)
        .map(|r| (*r).clone())
        .collect();
    if !wanted.iter().any(|relay| state(relay).is_up) {
        let up = relays.iter().filter(|relay| state(relay).is_up);
        wanted.extend(up.map(|relay| (*relay).clone()));
    }
    wanted
}

/// The nearest relay, the nearest one in another zone as its standby, then the others.
fn by_preference<'d>(near: &[&'d NodeInfo]) -> Vec<&'d NodeId> {
    let Some((best, others)) = near.split_first() else {
        return Vec::new();
    };
    let is_elsewhere = |relay: &&&NodeInfo| relay.zone != best.zone || relay.region != best.region;
    let standby = others.iter().find(is_elsewhere).copied();
    let rest = others
        .iter()
        .copied()
        .filter(|relay| standby.is_none_or(|standby| standby.id != relay.id));
    let order = [*best].into_iter().chain(standby).chain(rest);
    order.map(|relay| &relay.id).collect()
}

/// The relays that a node is connected to, best first. Those that announced that they will close (`true`) come last,
/// then `near` decides (nearest first).
pub fn attached(
    near: &[&NodeInfo],
    connected: impl Iterator<Item = (NodeId, bool)>,
) -> Vec<NodeId> {
    let rank = |node: &NodeId| near.iter().position(|relay| relay.id == *node);
    let ranked = connected.map(|(node, is_leaving)| {
        let rank = rank(&node).unwrap_or(usize::MAX);
        (is_leaving, rank, node)
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort();
    ranked.into_iter().map(|(.., node)| node).collect()
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::{Region, Zone};

    use super::*;

    #[test]
    fn tcp_replaces_udp_that_is_down_and_yields_once_udp_has_worked_for_a_while() {
        let at = |seconds: u64| Time::from_micros(seconds * 1_000_000);
        let up = UdpState {
            is_down: false,
            suspected: at(10),
            up_since: at(60),
            is_policed: false,
        };
        let down = UdpState {
            is_down: true,
            ..up
        };
        let policed = UdpState {
            is_policed: true,
            ..up
        };
        // Now, UDP, the last probe over TCP, since when TCP is used.
        for (now, udp, last_probe, used_since, expected) in [
            (11, None, 0, None, true),
            (11, Some(up), 11, None, false),
            (11, Some(policed), 11, None, true),
            (11, Some(down), 9, None, false),
            (11, Some(down), 11, None, true),
            (62, Some(up), 62, Some(11), true),
            (63, Some(up), 63, Some(11), false),
            (60, Some(up), 60, Some(59), false),
        ] {
            let tcp = TcpState {
                last_probe: at(last_probe),
                used_since: used_since.map(at),
            };
            assert_eq!(
                uses_tcp(at(now), udp, tcp),
                expected,
                "{now} {udp:?} {tcp:?}"
            );
        }
    }
    use crate::test_nodes::info;

    fn relay(name: &str, region: &str, zone: &str) -> NodeInfo {
        NodeInfo {
            region: Region::new(region).unwrap(),
            zone: Zone::new(zone).unwrap(),
            ..info(name)
        }
    }

    fn order(near: &[NodeInfo]) -> Vec<String> {
        let near: Vec<&NodeInfo> = near.iter().collect();
        let order = by_preference(&near);
        order.into_iter().map(ToString::to_string).collect()
    }

    #[test]
    fn edges_dial_and_of_two_relays_the_lower_name() {
        let (a, b) = (NodeId::new("a").unwrap(), NodeId::new("b").unwrap());
        assert!(dials((&a, Role::Relay), (&b, Role::Relay)));
        assert!(!dials((&b, Role::Relay), (&a, Role::Relay)));
        assert!(dials((&b, Role::Edge), (&a, Role::Relay)));
        assert!(!dials((&a, Role::Relay), (&b, Role::Edge)));
    }

    #[test]
    fn two_other_ports_are_tried_if_a_healthy_link_has_become_lossy() {
        let changes = |healthy_for: u64, loss_ppm| {
            let mut change = PortChange::default();
            let is_due = |second: &u64| {
                let lossy = LinkStatus {
                    condition: LinkCondition::Lossy,
                    loss_ppm,
                    ..LinkStatus::default()
                };
                let now = Time::ZERO + Duration::from_secs(*second);
                change.is_due(now, [(*second >= healthy_for).then_some(lossy), None], true)
            };
            Vec::from_iter((0..1_000).filter(is_due))
        };
        assert_eq!(changes(20, 50_000), [20, 28]);
        assert_eq!(changes(20, 49_999), [0; 0]);
        assert_eq!(changes(5, 150_000), [0; 0]);
    }

    #[test]
    fn the_standby_is_the_nearest_in_another_zone() {
        let near = [
            relay("a", "hk", "hk-1"),
            relay("b", "hk", "hk-1"),
            relay("c", "hk", "hk-2"),
            relay("d", "sg", "sg-1"),
        ];
        assert_eq!(order(&near), ["a", "c", "b", "d"]);
    }

    #[test]
    fn where_all_are_in_one_zone_it_is_the_next_nearest() {
        let near = [relay("a", "hk", "hk-1"), relay("b", "hk", "hk-1")];
        assert_eq!(order(&near), ["a", "b"]);
        assert_eq!(order(&near[..1]), ["a"]);
        assert_eq!(order(&[]), Vec::<String>::new());
    }

    #[test]
    fn another_relay_replaces_one_that_fails_or_leaves_until_it_is_back() {
        let near = ["a", "b", "c", "d"].map(info);
        let near: Vec<&NodeInfo> = near.iter().collect();
        let wanted = |bad: &str, state: RelayState, up: &str| {
            let state = |relay: &NodeId| RelayState {
                is_up: up.contains(relay.as_str()),
                ..if bad.contains(relay.as_str()) {
                    state
                } else {
                    RelayState::default()
                }
            };
            let wanted = attachments(&near, 2, state);
            wanted
                .iter()
                .map(|relay| relay.as_str())
                .collect::<String>()
        };
        let unreachable = RelayState {
            is_unreachable: true,
            ..RelayState::default()
        };
        let leaving = RelayState {
            is_leaving: true,
            ..RelayState::default()
        };
        assert_eq!(wanted("", unreachable, "ab"), "ab");
        assert_eq!(wanted("a", unreachable, "b"), "abc");
        assert_eq!(wanted("a", leaving, "ab"), "abc");
        assert_eq!(
            wanted("", unreachable, "d"),
            "abd",
            "until one of the best is up"
        );
    }

    #[test]
    fn attached_relays_are_sorted_by_distance_and_those_that_leave_come_last() {
        let near = ["c", "a", "b"].map(info);
        let near: Vec<&NodeInfo> = near.iter().collect();
        let connected = ["a", "b", "c", "x"].map(|name| (NodeId::new(name).unwrap(), name == "c"));
        let attached = attached(&near, connected.into_iter());
        let names: Vec<&str> = attached.iter().map(|relay| relay.as_str()).collect();
        assert_eq!(names, ["a", "b", "x", "c"]);
    }
}
