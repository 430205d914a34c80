//! Recordings that edges have started and stopped without a controller.

use longspan_clock::unix_ms;
use longspan_proto::control::{RoomAction, room_action::Change};
use serde_json::json;

use super::Running;

/// Delivers the start and stop of a recording twice.
async fn deliver(controller: &Running, (tenant, room): (&str, &str), started_ms: u64) {
    let id = format!("rec-{started_ms:011x}abcdef");
    let details = json!({
        "started_ms": started_ms, "since_ms": started_ms, "starter": "anna", "ended_ms": started_ms + 9, "is_stopped": true,
    });
    let changes = [
        Change::StartRecording(id.clone()),
        Change::StopRecording(id),
    ];
    let services = controller.handle.services().unwrap();
    for change in changes.iter().chain(&changes) {
        let action = RoomAction {
            tenant: tenant.into(),
            room: room.into(),
            edge: "hk-edge-1".into(),
            actor: "anna".into(),
            change: Some(change.clone()),
            details: details.to_string(),
            ..RoomAction::default()
        };
        services.recordings.record_action(&action).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recording_from_yesterday_is_stored_and_audited_once_unless_its_room_or_tenant_is_gone() {
    let (controller, started_ms) = (Running::embedded().await, unix_ms() - 24 * 3_600_000);
    for (path, body) in [
        ("rooms", json!({"room": "art"})),
        ("rooms/art/remove", json!({})),
        ("tenants", json!({"tenant": "newer"})),
    ] {
        let (status, reply) = controller.post(&format!("/api/v1/{path}"), body).await;
        assert_eq!(status, 200, "{reply}");
    }
    let rooms = [
        ("default", "math"),
        ("default", "art"),
        ("newer", "math"),
        ("removed", "math"),
    ];
    for (room, at_ms) in rooms.into_iter().zip(started_ms..) {
        deliver(&controller, room, at_ms).await;
    }
    let listed = controller.get("/api/v1/recordings").await;
    let all = listed["recordings"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(all.map(|it| json!([
            it["room"],
            it["started_ms"],
            it["ended_ms"],
            it["started_by"]
        ]))),
        [json!(["math", started_ms, started_ms + 9, "user:anna"])]
    );
    let audit = controller.get("/api/v1/audit").await;
    let records = audit.as_array().unwrap().iter();
    assert_eq!(
        records
            .filter(|it| it.to_string().contains("user:anna"))
            .count(),
        2,
        "{audit}"
    );
}
