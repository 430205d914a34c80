//! Reports the links that end here to metrics and the controller.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_proto::{
    control::LinkReport,
    ids::{Net, NodeId},
};
use longspan_topology::link::LinkState;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Measured, monitor::REPORT_INTERVAL};
use crate::shared::Shared;

/// How often it is checked whether a large change must be reported before [`REPORT_INTERVAL`] is over.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A change of the delay or the round trip by more than this share is reported at once.
const LARGE_SHARE: f64 = 0.2;
/// A smaller change of the delay or the round trip, in µs, is never large.
const MIN_LARGE_US: u64 = 2_000;
/// A change of the loss by more than this is reported at once: retransmissions cost tens of ms on a long link.
const LARGE_LOSS: f64 = 0.03;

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
            let neighbours: BTreeSet<&str> = reports.iter().map(|r| r.from.as_str()).collect();
            for old in shared.reports.borrow().iter() {
                if !neighbours.contains(old.from.as_str()) {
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

fn collect(shared: &Shared) -> Vec<LinkReport> {
    let net = Net::internet();
    let mut reports = Vec::new();
    let mut absent: BTreeSet<NodeId> = shared.routes.borrow().neighbours.iter().cloned().collect();
    absent.remove(&shared.config.node);
    for peer in shared.peers.all() {
        absent.remove(&peer.node);
        let Measured { life, metrics } = peer.link.measured();
        // Nothing is known before the first round trip.
        let Some(metrics) = metrics else { continue };
        reports.push(LinkReport {
            from: peer.node.to_string(),
            net: net.to_string(),
            up: life != LinkState::Down,
            raw_delay_us: metrics.raw_delay_us,
            rtt_us: metrics.rtt_us,
            jitter_p95_us: metrics.jitter_p95_us,
            loss: metrics.loss,
            rate_bps: peer.received_bps.load(Ordering::Relaxed),
            ..LinkReport::default()
        });
    }
    reports.extend(absent.into_iter().map(|node| LinkReport {
        from: node.to_string(),
        net: net.to_string(),
        up: false,
        ..LinkReport::default()
    }));
    reports.sort_by(|a, b| a.from.cmp(&b.from));
    reports
}

/// Adds how frames are sent to the neighbour.
fn add_delivery(shared: &Shared, report: &mut LinkReport) {
    if let Some(peer) = NodeId::new(&report.from)
        .ok()
        .and_then(|node| shared.peers.get(&node))
    {
        let (mode, why) = peer.repair.lock().explain();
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
    for gauge in ["up", "rtt_seconds", "jitter_seconds", "loss_ratio"] {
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
        metrics::gauge!("longspan_link_loss_ratio", &labels).set(report.loss);
    }
}

/// Whether something changed so much that the controller should know at once.
fn is_large(old: &[LinkReport], new: &[LinkReport]) -> bool {
    let differs = |a: u64, b: u64| {
        let by = a.abs_diff(b);
        by > MIN_LARGE_US && by as f64 > LARGE_SHARE * a as f64
    };
    old.len() != new.len()
        || old.iter().zip(new).any(|(a, b)| {
            // The raw delay includes the clocks' offset, so its change is compared with half the round trip.
            let moved = a.raw_delay_us.abs_diff(b.raw_delay_us);
            a.from != b.from
                || a.up != b.up
                || (a.loss - b.loss).abs() > LARGE_LOSS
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
