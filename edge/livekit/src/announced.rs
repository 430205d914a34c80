//! What a client has been told about the other participants, so that it gets only changes. Pure.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use livekit_protocol::{
    ConnectionQuality, ConnectionQualityInfo, ParticipantInfo, SpeakerInfo, participant_info::State,
};
use prost::Message;

use crate::{view::Participants, wire::Record};

/// About so many bytes of participants are one message.
const BATCH: usize = 256 << 10;

/// The latest leaves, which a client that resumes may have missed.
const REMEMBERED: usize = 512;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Announced {
    participants: Participants,
    /// Each with its `DisconnectReason`.
    left: VecDeque<(Arc<Record>, i32)>,
    levels: BTreeMap<String, f32>,
    version: u32,
}

/// What a client is to be told.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub participants: Vec<ParticipantInfo>,
    pub qualities: Vec<ConnectionQualityInfo>,
}

impl Announced {
    pub fn participants(&self) -> &Participants {
        &self.participants
    }

    /// SDKs ignore an update with a lower version than the last.
    pub fn versioned(&mut self, info: ParticipantInfo) -> ParticipantInfo {
        self.version += 1;
        ParticipantInfo {
            version: self.version,
            ..info
        }
    }

    /// The next changes for the client with this identity. Call it until it returns `None`.
    pub fn poll(
        &mut self,
        view: &Participants,
        own: &str,
        reason_of: impl Fn(&str) -> Option<i32>,
    ) -> Option<Changes> {
        let is_current = |identity: &String, record: &Record| {
            view.get(identity)
                .is_some_and(|it| it.info.sid == record.info.sid && !it.is_hidden())
        };
        let (mut changes, mut bytes) = (Changes::default(), 0);
        let gone = self.participants.extract_if(.., |identity, record| {
            let is_told = bytes < BATCH && !is_current(identity, record);
            bytes += if is_told {
                record.info.encoded_len()
            } else {
                0
            };
            is_told
        });
        for (_, record) in Vec::from_iter(gone) {
            let reason = reason_of(&record.info.sid).unwrap_or_default();
            changes
                .participants
                .push(self.versioned(left(&record, reason)));
            self.left.push_back((record, reason));
        }
        self.left
            .drain(..self.left.len().saturating_sub(REMEMBERED));
        for (identity, record) in view
            .iter()
            .filter(|(it, record)| *it != own && !record.is_hidden())
        {
            let known = self.participants.get(identity);
            if bytes >= BATCH || known.is_some_and(|known| Arc::ptr_eq(known, record)) {
                continue;
            }
            let known = self.participants.insert(identity.clone(), record.clone());
            if known.as_ref().is_none_or(|known| known.info != record.info) {
                bytes += record.info.encoded_len();
                changes
                    .participants
                    .push(self.versioned(record.info.clone()));
            }
            let quality = record
                .quality
                .filter(|_| known.is_none_or(|it| it.quality != record.quality));
            let quality = quality.and_then(|it| ConnectionQuality::try_from(it).ok());
            changes
                .qualities
                .extend(quality.map(|it| quality_info(&record.info.sid, it)));
        }
        Some(changes).filter(|it| !it.participants.is_empty() || !it.qualities.is_empty())
    }

    /// Everything that a client may have missed before it resumed, in batches.
    pub fn repeat(&self) -> Vec<Vec<ParticipantInfo>> {
        let gone = self.left.iter().filter(|(it, _)| {
            (self.participants.get(&it.info.identity))
                .is_none_or(|present| present.info.sid != it.info.sid)
        });
        let present = self.participants.values().map(|record| record.info.clone());
        let (mut batches, mut bytes) = (Vec::<Vec<_>>::new(), 0);
        for info in gone
            .map(|(record, reason)| left(record, *reason))
            .chain(present)
        {
            let info = ParticipantInfo {
                version: self.version,
                ..info
            };
            bytes += info.encoded_len();
            match batches.last_mut().filter(|_| bytes < BATCH) {
                Some(batch) => batch.push(info),
                None => {
                    bytes = 0;
                    batches.push(vec![info]);
                }
            }
        }
        batches
    }

    /// Everybody who speaks, and those who have stopped; nobody if nothing has changed. Some SDKs take it as a change and
    /// others as the whole list.
    pub fn speakers(&mut self, speakers: &[SpeakerInfo]) -> Vec<SpeakerInfo> {
        let levels = speakers
            .iter()
            .map(|it| (it.sid.clone(), it.level))
            .collect();
        let before = std::mem::replace(&mut self.levels, levels);
        if before == self.levels {
            return Vec::new();
        }
        let stopped = before
            .into_keys()
            .filter(|sid| !self.levels.contains_key(sid));
        let stopped = stopped.map(|sid| SpeakerInfo {
            sid,
            ..SpeakerInfo::default()
        });
        speakers.iter().cloned().chain(stopped).collect()
    }
}

/// Some SDKs apply all of it to their participant before they report the leave.
fn left(record: &Record, disconnect_reason: i32) -> ParticipantInfo {
    ParticipantInfo {
        state: State::Disconnected.into(),
        disconnect_reason,
        tracks: Vec::new(),
        ..record.info.clone()
    }
}

/// The quality of a connection with this packet loss.
pub(crate) fn quality_of(loss: f32) -> ConnectionQuality {
    match loss {
        ..0.03 => ConnectionQuality::Excellent,
        ..0.10 => ConnectionQuality::Good,
        _ => ConnectionQuality::Poor,
    }
}

/// With a mean opinion score that is typical of it.
pub(crate) fn quality_info(sid: &str, quality: ConnectionQuality) -> ConnectionQualityInfo {
    let score = match quality {
        ConnectionQuality::Excellent => 4.5,
        ConnectionQuality::Good => 3.5,
        _ => 2.0,
    };
    ConnectionQualityInfo {
        participant_sid: sid.to_owned(),
        quality: quality.into(),
        score,
    }
}

#[cfg(test)]
mod tests {
    use livekit_protocol::ParticipantPermission;

    use super::*;
    use crate::view::{merge, tests::session};

    fn told(infos: &[ParticipantInfo]) -> Vec<String> {
        let sign = |it: &ParticipantInfo| {
            if it.state() == State::Disconnected {
                '-'
            } else {
                '+'
            }
        };
        infos
            .iter()
            .map(|it| format!("{}{}", sign(it), it.sid))
            .collect()
    }

    #[test]
    fn a_client_learns_each_change_once_and_all_again_after_a_resume() {
        let mut announced = Announced::default();
        let mut poll = |records: &[&Arc<Record>]| {
            let changes = announced.poll(&merge(records.iter().copied()), "me", |_| None);
            told(&changes.unwrap_or_default().participants)
        };
        let (me, anna, ben) = (
            session("me", "m", 0),
            session("anna", "a1", 0),
            session("ben", "b", 0),
        );
        let mut hidden = (*ben).clone();
        hidden.info.permission = Some(ParticipantPermission {
            hidden: true,
            ..Default::default()
        });
        assert_eq!(poll(&[&me, &anna, &ben]), ["+a1", "+b"]);
        assert_eq!(poll(&[&me, &anna, &Arc::new((*ben).clone())]), [""; 0]);
        assert_eq!(
            poll(&[&anna, &session("anna", "a2", 1), &hidden.into()]),
            ["-a1", "-b", "+a2"]
        );
        assert_eq!(told(&announced.repeat()[0]), ["-a1", "-b", "+a2"]);
    }

    #[test]
    fn those_who_leave_keep_their_metadata_and_reason_and_are_told_in_batches() {
        let records = Vec::from_iter((0..100).map(|number| {
            let mut record = session(&number.to_string(), &number.to_string(), 0);
            Arc::make_mut(&mut record).info.metadata = "x".repeat(8_000);
            record
        }));
        let mut announced = Announced::default();
        while announced
            .poll(&merge(records.iter()), "me", |_| None)
            .is_some()
        {}
        let batches =
            std::iter::from_fn(|| announced.poll(&Participants::new(), "me", |_| Some(1)));
        let batches = Vec::from_iter(batches.map(|changes| changes.participants));
        for batches in [batches, announced.repeat()] {
            assert_eq!((batches.len(), batches.concat().len()), (4, 100));
            assert!(
                batches
                    .concat()
                    .iter()
                    .all(|it| (it.metadata.len(), it.disconnect_reason) == (8_000, 1))
            );
        }
    }
}
