//! What becomes of an event: a line in the log, metrics, an entry in the feed, and maybe an audit record.

use longspan_api::Event;
use longspan_clock::unix_ms;
use longspan_platform::feed::Feed;

/// Logs and counts an event, and sends it to those who follow the feed.
pub fn publish(feed: &Feed, event: &Event) {
    log(event);
    count(event);
    feed.send(unix_ms(), event);
}

/// Whether the audit log gets an event that no transaction carries. The record of a change is part of its transaction.
pub fn is_audited_observation(event: &Event) -> bool {
    matches!(
        event,
        Event::Leading { .. }
            | Event::EraRaised { .. }
            | Event::NodeRefused { .. }
            | Event::GroupsRestored { .. }
            | Event::GroupsRefused { .. }
            | Event::DiskRefused { .. }
    )
}

fn count(event: &Event) {
    match event {
        Event::TableRefused { .. } => {
            metrics::counter!("longspan_config_nacks_total").increment(1);
        }
        Event::GroupsRefused { groups, .. } => {
            metrics::counter!("longspan_rejected_total", "reason" => "group")
                .increment(*groups as u64);
        }
        Event::DiskRefused { .. } => {
            metrics::counter!("longspan_rejected_total", "reason" => "disk").increment(1);
        }
        Event::RoomMoved { .. } => {
            metrics::counter!("longspan_room_moves_total", "result" => "moved").increment(1);
        }
        Event::RoomMoveFailed { .. } => {
            metrics::counter!("longspan_room_moves_total", "result" => "failed").increment(1);
        }
        Event::RouteSwitched(_) => {
            metrics::counter!("longspan_route_switches_total").increment(1);
        }
        _ => {}
    }
}

fn log(event: &Event) {
    let text = serde_json::to_string(event).unwrap_or_default();
    match event {
        Event::TableRefused { .. }
        | Event::EraRaised { .. }
        | Event::GroupsRestored { .. }
        | Event::GroupsRefused { .. }
        | Event::RoomMoveFailed { .. }
        | Event::NodeRevoked { .. }
        | Event::NodeRefused { .. }
        | Event::NodeNameInUse { .. }
        | Event::DiskRefused { .. } => {
            tracing::warn!(event = %text, "control plane");
        }
        // A lost store is logged with its reason where it is noticed.
        Event::StoreLost | Event::TablesPushed { .. } => {
            tracing::debug!(event = %text, "control plane")
        }
        _ => tracing::info!(event = %text, "control plane"),
    }
}
