//! The metrics of a node.

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_time;
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge};

use tokio::time::Instant;

use crate::shared::Shared;

/// How often the core's counts are copied.
const INTERVAL: Duration = Duration::from_secs(1);

/// Registers names, units and meanings. May be called repeatedly.
pub(super) fn describe() {
    describe_counter!(
        "longspan_frames_forwarded_total",
        Unit::Count,
        "Frames sent to neighbours, counted once per subscriber."
    );
    describe_counter!(
        "longspan_link_bytes_total",
        Unit::Bytes,
        "Bytes of frames and control messages sent over a link, counted by the sender. The class is realtime \
         (audio, messages), state, video, control, parity (FEC), copy (duplicates on a second path), or padding \
         (capacity tests)."
    );
    describe_counter!(
        "longspan_fragments_restored_total",
        Unit::Count,
        "Fragments lost on a link and recovered by forward error correction (FEC)."
    );
    describe_counter!(
        "longspan_frames_dropped_total",
        Unit::Count,
        "Frames (reason: duplicate, which nobody misses; gap, cache_full; at an edge also late, undecodable, payload, viewer_lag, \
         webrtc_overload) or complete groups for one subscriber (stale, congested, evicted, broken) that were not forwarded."
    );
    describe_counter!(
        "longspan_tracks_shed_total",
        Unit::Count,
        "Tracks moved to another path because their link was at capacity."
    );
    describe_counter!(
        "longspan_rejected_total",
        Unit::Count,
        "Rejected connections, calls, probes and subscriptions, by reason."
    );
    describe_counter!(
        "longspan_control_reconnects_total",
        Unit::Count,
        "Controller sessions moved to a new connection because the old one was unresponsive."
    );
    describe_gauge!(
        "longspan_clock_offset_seconds",
        Unit::Seconds,
        "How far this node's clock is ahead of the leader's, beyond what the round trip explains; negative if it is behind."
    );
    describe_counter!(
        "longspan_config_nacks_total",
        Unit::Count,
        "Route tables rejected by this node."
    );
    describe_gauge!(
        "longspan_link_up",
        Unit::Count,
        "1 if the link to this node is up, otherwise 0."
    );
    describe_gauge!(
        "longspan_link_rtt_seconds",
        Unit::Seconds,
        "Smoothed round-trip time of the link's probes."
    );
    describe_gauge!(
        "longspan_link_jitter_seconds",
        Unit::Seconds,
        "Link jitter: 95th percentile of recent probe delays above the minimum."
    );
    describe_gauge!(
        "longspan_link_loss_ratio",
        Unit::Count,
        "Packet loss of the link in the last 60 s, as a ratio from 0 to 1."
    );
    describe_gauge!(
        "longspan_link_state",
        Unit::Count,
        "1 if the link to this node is in this state, otherwise 0: lossy (2 % packet loss or more), congested (its \
         load exceeds its capacity, or did and it has not passed a test since), policed (the same behind a rate limit)."
    );
    describe_gauge!(
        "longspan_link_capacity_bytes_per_second",
        Unit::Count,
        "Estimated capacity of the link to this node; NaN if no bottleneck was found."
    );
    describe_gauge!(
        "longspan_link_tcp",
        Unit::Count,
        "1 if the link to this node uses TCP because UDP is blocked or policed, otherwise 0."
    );
    describe_gauge!(
        "longspan_subscriptions",
        Unit::Count,
        "Active track subscriptions, from neighbours and local."
    );
    describe_gauge!("longspan_tracks", Unit::Count, "Tracks on this node.");
    describe_gauge!(
        "longspan_cache_bytes",
        Unit::Bytes,
        "Size of the track caches."
    );
    describe_gauge!(
        "longspan_route_epoch",
        Unit::Count,
        "Version of the route table in use, within the current leader's term."
    );
    describe_gauge!(
        "longspan_config_age_seconds",
        Unit::Seconds,
        "Time since a controller last confirmed the route table in use: about 0 during a controller session, \
         rising while the node runs on its last valid table."
    );
    describe_gauge!(
        "longspan_cert_expiry_seconds",
        Unit::Seconds,
        "Time until the certificate in tls.cert expires; negative once it has expired."
    );
    describe_counter!(
        "longspan_log_packets_lost_total",
        Unit::Count,
        "Packets between placement group members dropped at this node, by reason: full, unreachable, refused (by \
         the neighbour), busy, stranger (sender not authorized for that member), stalled."
    );
    describe_counter!(
        "longspan_failovers_total",
        Unit::Count,
        "Tracks that switched upstream without a route table update, by cause: silence, one_way, closed, \
         degraded, leaving."
    );
    describe_histogram!(
        "longspan_failover_detect_seconds",
        Unit::Seconds,
        "How long a link had been silent when it was declared down."
    );
    describe_histogram!(
        "longspan_failover_recover_seconds",
        Unit::Seconds,
        "Time from first suspecting a link until a track arrived over another path."
    );
    describe_gauge!(
        "longspan_snapshot_age_seconds",
        Unit::Seconds,
        "Time since a controller last confirmed this node's snapshot; absent while the node has none."
    );
    describe_gauge!(
        "longspan_snapshot_remaining_seconds",
        Unit::Seconds,
        "For how much longer classes can start without a controller."
    );
    describe_gauge!(
        "longspan_unrecorded_actions",
        Unit::Count,
        "Changes of rooms that were made without a controller and wait at this node."
    );
    describe_gauge!("longspan_peers", Unit::Count, "Connected neighbours.");
    describe_counter!(
        "longspan_disconnects_total",
        Unit::Count,
        "Closed connections, by neighbour and cause: closed (by either end), reset (the neighbour restarted), \
         timeout, broken."
    );
}

/// The age of the route table: the time since a controller last confirmed it.
struct TableAge {
    since: Instant,
    /// The table's age then. One from disk is older than the process.
    age: Duration,
}

impl TableAge {
    fn age(&mut self, now: Instant, is_up_to_date: bool) -> Duration {
        if is_up_to_date {
            (self.since, self.age) = (now, Duration::ZERO);
        }
        self.age + now.duration_since(self.since)
    }
}

/// Copies the core's counts until stopped.
pub(super) async fn keep(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    let mut table_age = TableAge {
        since: Instant::now(),
        age: shared.control.last_good().table_age(),
    };
    loop {
        ticks.tick().await;
        let age = table_age.age(Instant::now(), shared.control.is_up_to_date());
        gauge!("longspan_config_age_seconds").set(age.as_secs_f64());
        let knowledge = shared.autonomy.knowledge();
        if let Some(age) = knowledge.age {
            gauge!("longspan_snapshot_age_seconds").set(age.as_secs_f64());
        }
        gauge!("longspan_snapshot_remaining_seconds").set(knowledge.remaining().as_secs_f64());
        let actions = shared.autonomy.view(|core, _| core.count_unrecorded());
        gauge!("longspan_unrecorded_actions").set(actions as f64);
        let left = shared.endpoint.certificate.ends().as_secs_f64() - unix_time().as_secs_f64();
        gauge!("longspan_cert_expiry_seconds").set(left);
        let stats = shared.engine.view(|core| core.stats());
        gauge!("longspan_subscriptions").set(stats.subscriptions as f64);
        gauge!("longspan_tracks").set(stats.tracks as f64);
        gauge!("longspan_cache_bytes").set(stats.cache_bytes as f64);
        gauge!("longspan_peers").set(stats.peers as f64);
        gauge!("longspan_route_epoch").set(shared.routes.borrow().version.n as f64);
        for (reason, count) in [
            // An unknown stream is one that this node has stopped, because it has the frames or no use for them.
            ("duplicate", stats.frames_duplicate + stats.frames_unknown),
            // Released, so queries for it keep their series.
            ("unknown", 0),
            ("gap", stats.frames_gap),
            ("cache_full", stats.frames_cache_full),
            ("stale", stats.groups_stale),
            ("congested", stats.groups_congested),
            ("evicted", stats.groups_evicted),
            ("broken", stats.groups_broken),
        ] {
            counter!("longspan_frames_dropped_total", "reason" => reason).absolute(count);
        }
        counter!("longspan_tracks_shed_total").absolute(stats.shed);
        for (reason, count) in stats.refused.iter() {
            let reason = format!("subscription_{reason}");
            counter!("longspan_rejected_total", "reason" => reason).absolute(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_ages_while_no_controller_stands_behind_it() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut table_age = TableAge {
            since: start,
            age: Duration::from_secs(3_600),
        };
        let mut age = |seconds, is_up_to_date| table_age.age(at(seconds), is_up_to_date).as_secs();
        assert_eq!(age(5, false), 3_605, "it was found on disk");
        assert_eq!(age(6, true), 0);
        assert_eq!(age(600, true), 0, "nothing changed, and it would be told");
        assert_eq!(age(601, false), 1);
        assert_eq!(age(700, false), 100);
    }
}
