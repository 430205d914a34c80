//! Reports the links that end here to metrics and the controller.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_proto::{
    control::LinkReport,
    ids::{Net, NodeId},
    wire::LinkCondition,
};
use longspan_topology::link::LinkState;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Measured, monitor::REPORT_INTERVAL};
use crate::{
    congestion::health::LOSSY, neighbours::Protocol, peer::Peer, repair::policy::Mode,
    shared::Shared,
};

/// How often it is checked whether a large change must be reported before [`REPORT_INTERVAL`] is over.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A change of the delay or the round trip by more than this share is reported at once.
const LARGE_SHARE: f64 = 0.2;
/// A smaller change of the delay or the round trip, in µs, is never large.
const MIN_LARGE_US: u64 = 2_000;
/// A change of the loss by more than this is reported at once: retransmissions cost tens of ms on a long link.
const LARGE_LOSS: f64 = 0.03;
/// So is a rise of the loss of sent packets by this beyond [`LARGE_SHARE`]: audio may need another path.
const LARGE_RISE: f64 = 0.005;

/// The state of a link that drops large packets. It is down, or uses TCP.
const SMALL_MTU: &str = "small_mtu";

/// Reports until stopped.
pub(crate) async fn report(shared: Arc<Shared>) {
    let mut checks = interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last: Option<Instant> = None;
    loop {
        checks.tick().await;
        let mut reports = collect(&shared);
        let due = last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
        if due || is_large(&shared.reports.borrow(), &reports) {
            last = Some(Instant::now());
            let links: BTreeSet<_> = reports.iter().map(|r| (&r.from, &r.net)).collect();
            for old in shared.reports.borrow().iter() {
                if !links.contains(&(&old.from, &old.net)) {
                    clear_gauges(&shared, old);
                }
            }
            for report in &mut reports {
                set_gauges(&shared, report);
                add_delivery(&shared, report);
            }
            shared.reports.send_replace(Arc::new(reports));
        }
    }
}

/// A report for each neighbour and shared net, on the transport in use.
fn collect(shared: &Shared) -> Vec<LinkReport> {
    let directory = shared.directory.borrow().clone();
    let mut links: BTreeMap<(NodeId, Net), Option<LinkReport>> = BTreeMap::new();
    for node in shared
        .routes
        .borrow()
        .neighbours
        .iter()
        .filter(|it| **it != shared.config.node)
    {
        let is_shared = |net: &Net| {
            *net == Net::internet() || directory.get(node).is_some_and(|it| it.on(net).is_some())
        };
        for port in shared
            .endpoint
            .ports
            .iter()
            .filter(|port| is_shared(&port.net))
        {
            links.insert(
                (node.clone(), port.net.clone()),
                Some(LinkReport::default()),
            );
        }
    }
    for peer in shared
        .peers
        .all()
        .iter()
        .filter(|peer| !peer.is_standby() && !peer.is_lane())
    {
        links.insert(
            (peer.node.clone(), peer.worker.net.clone()),
            measure(shared, peer),
        );
    }
    let mut drop_large_packets = shared.drop_large_packets.lock();
    drop_large_packets.retain(|(node, _)| directory.get(node).is_some());
    let named = links.into_iter().filter_map(|(link, report)| {
        let mut report = report?;
        if drop_large_packets.contains(&link) {
            SMALL_MTU.clone_into(&mut report.state);
        }
        (report.from, report.net) = (link.0.to_string(), link.1.to_string());
        Some(report)
    });
    named.collect()
}

/// `None` before the first round trip.
fn measure(shared: &Shared, peer: &Peer) -> Option<LinkReport> {
    let Measured { life, metrics } = peer.link.measured();
    let (metrics, state) = (metrics?, *peer.state.lock());
    let status = state.incoming;
    let is_tcp = peer.worker.protocol == Protocol::Tcp;
    let udp = is_tcp.then(|| shared.peers.on(&peer.node, &peer.worker.net, Protocol::Udp));
    let udp = udp.flatten().and_then(|udp| udp.state.lock().incoming);
    let condition = match status.map(|status| status.condition) {
        _ if udp.is_some_and(|udp| udp.uses_fallback) => Some(LinkCondition::Policed),
        // A few probes say little. The cost of the link rests on all of them.
        Some(LinkCondition::Ok)
            if metrics.loss >= LOSSY
                && status.is_some_and(|it| f64::from(it.loss_ppm) >= LOSSY * 1e6) =>
        {
            Some(LinkCondition::Lossy)
        }
        condition => condition,
    };
    // Each lane measures its own part of the link.
    let (mut rate_bps, mut estimated_bps, mut is_estimated) = (0, 0, false);
    for connection in shared.peers.of_link(peer) {
        let rate = connection.received_bps.load(Ordering::Relaxed);
        let estimate = connection.state.lock().incoming.map_or(0, |it| it.estimate);
        rate_bps += rate;
        estimated_bps =
            u64::saturating_add(estimated_bps, if estimate > 0 { estimate } else { rate });
        is_estimated |= estimate > 0;
    }
    Some(LinkReport {
        up: life != LinkState::Down,
        raw_delay_us: metrics.raw_delay_us,
        rtt_us: metrics.rtt_us,
        jitter_p95_us: metrics.jitter_p95_us,
        loss: metrics.loss,
        rate_bps,
        estimated_bps: if is_estimated { estimated_bps } else { 0 },
        state: condition
            .map(LinkCondition::as_str)
            .unwrap_or_default()
            .to_owned(),
        recent_loss: status.map(|status| f64::from(status.loss_ppm) / 1e6),
        transport: peer.worker.protocol.as_str().to_owned(),
        overloaded: status.is_some_and(|status| status.condition.is_overloaded()),
        sent_loss: state.loss.map(|loss| loss.share),
        sent_burst: state.loss.map_or(0.0, |loss| loss.burst),
        ..LinkReport::default()
    })
}

/// Adds how frames are sent to the neighbour.
fn add_delivery(shared: &Shared, report: &mut LinkReport) {
    let peers = NodeId::new(&report.from)
        .map(|node| shared.peers.to(&node))
        .unwrap_or_default();
    if let Some(peer) = peers
        .iter()
        .find(|peer| *peer.worker.net == *report.net && !peer.is_standby())
    {
        let is_policed = peer.state.lock().outgoing.uses_fallback;
        let (mode, why) = match peer.worker.protocol {
            Protocol::Udp if !is_policed => peer.repair.lock().explain(),
            _ => (Mode::Streams, "TCP retransmits lost packets".to_owned()),
        };
        (report.sends_by, report.sends_because) = (mode.as_str().to_owned(), why);
    }
}

fn labels(shared: &Shared, report: &LinkReport) -> [(&'static str, String); 3] {
    [
        ("from", report.from.clone()),
        ("to", shared.config.node.to_string()),
        ("net", report.net.clone()),
    ]
}

/// Clears the gauges of a link to a node that is no neighbour any more.
fn clear_gauges(shared: &Shared, report: &LinkReport) {
    set_state(shared, report, |_| f64::NAN);
    for gauge in [
        "up",
        "rtt_seconds",
        "jitter_seconds",
        "loss_ratio",
        "capacity_bytes_per_second",
        "tcp",
    ] {
        let gauge = format!("longspan_link_{gauge}");
        metrics::gauge!(gauge, &labels(shared, report)).set(f64::NAN);
    }
}

fn set_gauges(shared: &Shared, report: &LinkReport) {
    let labels = labels(shared, report);
    metrics::gauge!("longspan_link_up", &labels).set(f64::from(u8::from(report.up)));
    if report.up {
        let seconds = |us: u64| us as f64 / 1e6;
        metrics::gauge!("longspan_link_rtt_seconds", &labels).set(seconds(report.rtt_us));
        metrics::gauge!("longspan_link_jitter_seconds", &labels).set(seconds(report.jitter_p95_us));
        metrics::gauge!("longspan_link_loss_ratio", &labels)
            .set(report.recent_loss.unwrap_or(report.loss));
    }
    let capacity = (report.estimated_bps > 0).then(|| report.estimated_bps as f64 / 8.0);
    metrics::gauge!("longspan_link_capacity_bytes_per_second", &labels)
        .set(capacity.unwrap_or(f64::NAN));
    metrics::gauge!("longspan_link_tcp", &labels)
        .set(f64::from(report.up && report.transport == "tcp"));
    set_state(shared, report, |it| {
        f64::from(report.up && it == report.state)
    });
}

fn set_state(shared: &Shared, report: &LinkReport, value: impl Fn(&str) -> f64) {
    for state in [
        LinkCondition::Lossy,
        LinkCondition::Congested,
        LinkCondition::Policed,
    ] {
        let mut labels = labels(shared, report).to_vec();
        labels.push(("state", state.as_str().to_owned()));
        metrics::gauge!("longspan_link_state", &labels).set(value(state.as_str()));
    }
}

/// Whether something changed so much that the controller should know at once.
pub(crate) fn is_large(old: &[LinkReport], new: &[LinkReport]) -> bool {
    let differs = |a: u64, b: u64| {
        let by = a.abs_diff(b);
        by > MIN_LARGE_US && by as f64 > LARGE_SHARE * a as f64
    };
    old.len() != new.len()
        || old.iter().zip(new).any(|(a, b)| {
            // The raw delay includes the clocks' offset, so its change is compared with half the round trip.
            let moved = a.raw_delay_us.abs_diff(b.raw_delay_us);
            (&a.from, &a.net, &a.transport) != (&b.from, &b.net, &b.transport)
                || (a.up, a.overloaded) != (b.up, b.overloaded)
                || (a.loss - b.loss).abs() > LARGE_LOSS
                || b.sent_loss > a.sent_loss.map(|it| it * (1.0 + LARGE_SHARE) + LARGE_RISE)
                || differs(a.rtt_us, b.rtt_us)
                || (moved > MIN_LARGE_US && moved as f64 > LARGE_SHARE * (a.rtt_us as f64 / 2.0))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(rtt_us: u64, raw_delay_us: i64, up: bool) -> Vec<LinkReport> {
        vec![LinkReport {
            from: "a".into(),
            net: "internet".into(),
            up,
            raw_delay_us,
            rtt_us,
            ..LinkReport::default()
        }]
    }

    #[test]
    fn a_change_above_a_fifth_is_reported_at_once() {
        let old = link(100_000, -5_000_000, true);
        assert!(!is_large(&old, &link(120_000, -5_000_000, true)));
        assert!(is_large(&old, &link(120_001, -5_000_000, true)));
        assert!(!is_large(&old, &link(100_000, -4_990_000, true)));
        assert!(is_large(&old, &link(100_000, -4_989_999, true)));
        assert!(is_large(&old, &link(100_000, -5_000_000, false)));
        assert!(is_large(&old, &[]));
    }

    #[test]
    fn new_loss_is_reported_at_once() {
        let lossy = |loss| {
            let mut link = link(100_000, 0, true);
            link[0].loss = loss;
            link
        };
        assert!(!is_large(&lossy(0.01), &lossy(0.03)));
        assert!(is_large(&lossy(0.01), &lossy(0.05)));
        assert!(is_large(&lossy(0.15), &lossy(0.01)));
    }

    #[test]
    fn a_change_of_a_millisecond_is_never_large() {
        assert!(!is_large(&link(500, 250, true), &link(1_500, 750, true)));
    }
}
