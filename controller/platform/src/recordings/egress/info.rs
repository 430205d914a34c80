//! A recording as LiveKit's `EgressInfo`. Pure.

use livekit_protocol::{EgressInfo, EgressStatus, FileInfo, WebhookEvent};
use longspan_api::RoomEventType;
use longspan_proto::{livekit::room_sid, room_title::title_of, text::escape};
use prost::Message;

use crate::recordings::recording::Recording;

/// Precedes the recording's ID.
pub(super) const PREFIX: &str = "EG_";

impl Recording {
    pub(super) fn egress_info(&self) -> Option<EgressInfo> {
        let egress = self.progress.egress.as_deref()?;
        let [started_at, ended_at] =
            [self.started_ms, self.progress.ended_ms].map(|ms| ms as i64 * 1_000_000);
        let (status, size, error) = match &egress.outcome {
            None if ended_at == 0 => (EgressStatus::EgressActive, 0, ""),
            None => (EgressStatus::EgressEnding, 0, ""),
            Some(Ok(bytes)) => (EgressStatus::EgressComplete, *bytes as i64, ""),
            Some(Err(why)) => (EgressStatus::EgressFailed, 0, &**why),
        };
        let path = Vec::from_iter(egress.key.split('/').map(escape)).join("/");
        let location =
            (size > 0 && !egress.url.is_empty()).then(|| format!("{}/{path}", egress.url));
        let details = (size > 0 && !self.is_complete())
            .then(|| format!("it is incomplete; see longspan recording show {}", self.id));
        Some(EgressInfo {
            egress_id: format!("{PREFIX}{}", self.id),
            room_id: room_sid(&self.tenant, &self.room),
            room_name: title_of(&self.room),
            status: status.into(),
            started_at,
            ended_at,
            updated_at: started_at.max(ended_at),
            file_results: vec![FileInfo {
                filename: egress.key.clone(),
                started_at,
                ended_at,
                duration: (ended_at - started_at).max(0),
                size,
                location: location.unwrap_or_default(),
            }],
            error: error.to_owned(),
            details: details.unwrap_or_default(),
            ..EgressInfo::default()
        })
    }

    /// See [`longspan_api::RoomEventData::livekit`].
    pub(in crate::recordings) fn egress_event(&self, kind: &RoomEventType) -> Vec<u8> {
        let (event, status) = match kind {
            RoomEventType::RecordingStarted => ("egress_started", Some(EgressStatus::EgressActive)),
            RoomEventType::RecordingReady => ("egress_updated", Some(EgressStatus::EgressEnding)),
            RoomEventType::RecordingExported | RoomEventType::RecordingExportFailed => {
                ("egress_ended", None)
            }
            _ => return Vec::new(),
        };
        let encode = |info: EgressInfo| {
            let egress_info = Some(EgressInfo {
                status: status.map_or(info.status, Into::into),
                ..info
            });
            WebhookEvent {
                event: event.to_owned(),
                egress_info,
                ..WebhookEvent::default()
            }
            .encode_to_vec()
        };
        self.egress_info().map(encode).unwrap_or_default()
    }
}
