//! Descriptions of the controller's metrics.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use longspan_tls::Certificate;
use metrics::{Unit, describe_counter, describe_gauge, gauge};

/// How often the certificate is looked at.
const CERTIFICATE_EVERY: Duration = Duration::from_secs(10);

/// Shows how long the controller's own certificate lasts, until dropped.
pub async fn show_certificate(own: Arc<Certificate>) {
    loop {
        if let Ok(now) = SystemTime::UNIX_EPOCH.elapsed() {
            let left = own.ends().as_secs_f64() - now.as_secs_f64();
            gauge!("longspan_cert_expiry_seconds").set(left);
        }
        tokio::time::sleep(CERTIFICATE_EVERY).await;
    }
}

/// Sets what only a leader knows to 0, so that sums over all controllers are right.
pub fn follow() {
    gauge!("longspan_leader").set(0.0);
    gauge!("longspan_store_up").set(0.0);
    gauge!("longspan_store_loss_unaccepted").set(0.0);
    for role in ["relay", "edge"] {
        gauge!("longspan_nodes", "role" => role).set(0.0);
    }
    gauge!("longspan_rooms").set(0.0);
    gauge!("longspan_streams").set(0.0);
    gauge!("longspan_placement_groups").set(0.0);
    gauge!("longspan_placement_groups_reduced").set(0.0);
    gauge!("longspan_placement_groups_stopped").set(0.0);
}

/// Describes every metric of this crate. To be called before the first is set.
pub fn describe() {
    describe_gauge!(
        "longspan_leader",
        "1 if this controller is the leader, otherwise 0."
    );
    describe_gauge!(
        "longspan_store_loss_unaccepted",
        "1 on the leader while the store has lost changes and no operator has accepted that, otherwise 0."
    );
    describe_gauge!(
        "longspan_store_up",
        "1 if this controller is the leader and its store is reachable, otherwise 0."
    );
    describe_gauge!(
        "longspan_cert_expiry_seconds",
        Unit::Seconds,
        "Time until the certificate in tls.cert expires; negative once it has expired."
    );
    describe_gauge!(
        "longspan_nodes",
        Unit::Count,
        "Nodes with a live lease, by role."
    );
    describe_gauge!(
        "longspan_rooms",
        Unit::Count,
        "Rooms that the leader holds in memory."
    );
    describe_gauge!(
        "longspan_streams",
        Unit::Count,
        "Streams that are claimed by a publisher."
    );
    describe_gauge!(
        "longspan_placement_groups",
        Unit::Count,
        "Placement groups that replicate room logs."
    );
    describe_gauge!(
        "longspan_placement_groups_reduced",
        Unit::Count,
        "Placement groups with reduced redundancy: fewer than three voting members are available."
    );
    describe_gauge!(
        "longspan_placement_groups_stopped",
        Unit::Count,
        "Placement groups without a leader; their rooms accept no messages."
    );
    describe_counter!(
        "longspan_room_moves_total",
        Unit::Count,
        "Finished room moves between placement groups, by result."
    );
    describe_counter!(
        "longspan_webhook_events_total",
        Unit::Count,
        "Room events for webhooks, by result: delivered, retried, kept (for a redelivery) or dropped."
    );
    describe_gauge!(
        "longspan_route_epoch",
        "Version of the latest route tables within the current leader's term."
    );
    describe_counter!(
        "longspan_route_switches_total",
        Unit::Count,
        "Primary path changes."
    );
    describe_counter!(
        "longspan_config_nacks_total",
        Unit::Count,
        "Route tables rejected by nodes."
    );
    describe_counter!(
        "longspan_claims_total",
        Unit::Count,
        "Stream claims, by result."
    );
    describe_counter!(
        "longspan_rejected_total",
        Unit::Count,
        "Rejected requests and messages, by reason."
    );
}
