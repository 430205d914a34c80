//! How a class went for its participants, as it is stored. Pure. Times are Unix ms.

use longspan_api::{ClassQuality, MissingRecords, ParticipantQuality, RoomEvent, RoomEventType};
use longspan_proto::ids::{Room, RoomName, Tenant};
use longspan_store::{
    MAX_VALUE, Resource,
    archive::{Columns, Erasure, Historic, Pool, Stage},
};
use serde::{Deserialize, Serialize};

use super::class::{Label, class_id};
use crate::{
    jobs::{WORKING, Work},
    metering::split_within,
    webhooks::job_payload,
};

/// Ten days of 5,000 classes with four participants each.
pub const REPORTS: Pool = Pool {
    name: "bytes of classes' reports",
    limit: 64 << 20,
    outbox: 64 << 20,
    counts_bytes: true,
};
// limit: participants in a class's report | room | Those who were interrupted least are omitted
const MAX_PARTICIPANTS: usize = 200;
/// The JSON of its participants, in bytes. The rest of a value is for its other fields.
const PARTICIPANTS_BYTES: usize = MAX_VALUE * 3 / 4;

/// See the [module](self). It has the ID of its class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The room's tenant.
    pub tenant: Tenant,
    /// The room.
    pub room: Room,
    /// What its class is called.
    pub class: Label,
    /// The start of the class.
    pub started_ms: u64,
    /// Its end.
    pub ended_ms: u64,
    /// When its figures last changed.
    pub assessed_ms: u64,
    /// Those of the class.
    pub quality: ClassQuality,
    /// The worst first.
    pub participants: Vec<ParticipantQuality>,
    /// The nodes whose records are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingRecords>,
    /// The IDs of the webhooks that have not got it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<String>,
}

/// The first participants, as many as a report holds.
pub(super) fn first_participants(all: Vec<ParticipantQuality>) -> Vec<ParticipantQuality> {
    let lists = split_within(all.into_iter().take(MAX_PARTICIPANTS), PARTICIPANTS_BYTES);
    lists.into_iter().next().unwrap_or_default()
}

impl Report {
    pub(super) fn id(&self) -> String {
        class_id(&Work::room(self), self.started_ms)
    }
}

impl Resource for Report {
    const KIND: &str = "class report";
    const KEYS: &[&str] = &["class-history/reports/{}"];
    type Id = String;

    fn indexes(&self, id: &String) -> Vec<String> {
        let working = self.waiting.first().map(|_| WORKING.to_owned());
        self.labels(id).into_iter().chain(working).collect()
    }
}

impl Historic for Report {
    const POOLS: &[Pool] = &[REPORTS];
    const IS_OWNED: bool = true;
    const HAS_IDENTITIES: bool = true;

    fn columns(&self, id: &String) -> Columns {
        Columns {
            id: id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            from_ms: self.started_ms,
            to_ms: self.ended_ms,
            ..Columns::default()
        }
    }

    fn stage(&self) -> Stage {
        match self.waiting.is_empty() {
            true => Stage::Finished,
            false => Stage::Live,
        }
    }

    fn weight(&self) -> (usize, usize) {
        /// The usual JSON of a report, and of each participant.
        const REPORT_BYTES: usize = 500;
        const PARTICIPANT_BYTES: usize = 200;
        (
            0,
            REPORT_BYTES + PARTICIPANT_BYTES * self.participants.len(),
        )
    }

    fn erased(mut self, erasure: &Erasure) -> Option<Report> {
        let erased = erasure.identity.as_ref()?;
        self.participants.retain(|it| it.identity != *erased);
        for other in &mut self.participants {
            if other.culprit.as_ref() == Some(erased) {
                (other.culprit, other.explanation) = (None, None);
            }
        }
        Some(self)
    }
}

impl Work for Report {
    fn room(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    fn events(&self) -> Vec<(RoomEvent, &[String])> {
        let id = format!("evt_{}_assessed_{}", self.class.id, self.assessed_ms);
        let mut event = job_payload(
            &Work::room(self),
            id,
            &RoomEventType::ClassAssessed,
            self.assessed_ms,
        );
        let (
            data,
            Label {
                id,
                title,
                metadata,
            },
        ) = (&mut event.data, self.class.clone());
        (data.class, data.class_title, data.class_metadata) = (Some(id), title, metadata);
        data.quality = Some(self.quality.clone());
        data.participants = Some(self.participants.clone());
        vec![(event, &self.waiting)]
    }

    fn delivered(&mut self, event: &RoomEvent, webhook: &str) {
        if event.data.at_ms == self.assessed_ms {
            self.waiting.retain(|waiting| waiting != webhook);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = r#"{"tenant":"north","room":"math","class":{"id":"cls-1"},"started_ms":1,"ended_ms":9,"assessed_ms":30,"quality":{"impaired_participants":1,"without_audio_s":2.5,"without_video_s":4.0,"mean_interrupted_s":4.0,"delay_ms":80,"cause":"publisher","culprit":null,"is_complete":false},"participants":[{"identity":"anna","role":"student","without_audio_s":2.5,"without_video_s":4.0,"delay_ms":80,"cause":"publisher","culprit":"lee","explanation":"the publisher, lee, was disconnected"},{"identity":"lee","role":null,"without_audio_s":0.0,"without_video_s":0.0,"delay_ms":null,"cause":"none","culprit":null,"explanation":null}],"missing":[{"node":"hk-edge-1","reason":"it is down"}],"waiting":["wh-1"]}"#;

    #[test]
    fn version_1_stays_readable_and_an_erasure_leaves_no_name() {
        let report: Report = serde_json::from_str(VERSION_1).unwrap();
        assert_eq!(serde_json::to_string(&report).unwrap(), VERSION_1);
        let erasure = serde_json::json!({"tenant": "north", "identity": "lee", "before_ms": 9});
        let erased = report
            .erased(&serde_json::from_value(erasure).unwrap())
            .unwrap();
        assert_eq!(erased.participants.len(), 1);
        assert!(!serde_json::to_string(&erased).unwrap().contains("lee"));
    }
}
