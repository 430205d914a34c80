//! Everybody in a room, as LiveKit's clients see it: one participant for each identity. Pure.

use std::{collections::BTreeMap, sync::Arc};

use livekit_protocol::{
    ParticipantInfo, ParticipantPermission, TrackInfo, TrackSource, TrackType,
    participant_info::{Kind, State},
};
use longspan_access::auth::Denied;
use longspan_media::VideoCodec;
use longspan_proto::livekit::sid;
use longspan_rooms::{Published, roster::Member};

use crate::{LIVEKIT, wire::Record};

/// By identity.
pub(crate) type Participants = BTreeMap<String, Arc<Record>>;

impl Record {
    pub fn is_hidden(&self) -> bool {
        self.info.permission.as_ref().is_some_and(|it| it.hidden)
    }

    /// Whether it uses another protocol, and has no session of this one.
    pub fn has_other_protocol(&self) -> bool {
        self.info.kind() == Kind::Ingress
    }

    /// Whether it replaces another session of its identity.
    pub fn is_newer_than(&self, other: &ParticipantInfo) -> bool {
        !self.has_other_protocol()
            && (self.info.joined_at_ms, &self.info.sid) > (other.joined_at_ms, &other.sid)
    }
}

/// The newest session of each identity, with the tracks that it also publishes by other protocols.
pub(crate) fn merge<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Participants {
    let (others, sessions): (Vec<_>, Vec<_>) = records.partition(|it| it.has_other_protocol());
    let mut view = Participants::new();
    for record in sessions.into_iter().chain(others) {
        let known = view
            .entry(record.info.identity.clone())
            .or_insert_with(|| record.clone());
        if record.is_newer_than(&known.info) {
            *known = record.clone();
        } else if record.has_other_protocol() {
            let is_new =
                |track: &&TrackInfo| known.info.tracks.iter().all(|it| it.stream != track.stream);
            let new = Vec::from_iter(record.info.tracks.iter().filter(is_new).cloned());
            if !new.is_empty() {
                let info = &mut Arc::make_mut(known).info;
                info.tracks.extend(new);
                info.is_publisher = true;
            }
        }
    }
    view
}

/// Fails if `limit` sessions began before this one, without agents; 0: no limit. The controller's counts of other edges lag.
pub(crate) fn check_limit(
    view: &Participants,
    own: &ParticipantInfo,
    limit: u32,
) -> Result<(), Denied> {
    let others = view
        .values()
        .filter(|it| it.info.identity != own.identity && !it.is_newer_than(own));
    let users = others.filter(|it| !matches!(it.info.kind(), Kind::Agent | Kind::Ingress));
    match limit > 0 && users.count() >= limit as usize {
        true => Err(Denied::RoomFull { limit }),
        false => Ok(()),
    }
}

/// The members and publishers that use other protocols. An anonymous publisher has the name of its stream.
pub(crate) fn others<'a>(
    members: impl Iterator<Item = Member<'a>>,
    published: &'a [Published],
    region: &str,
) -> Vec<Record> {
    let describe = |identity: &str, name: &str, joined_ms: u64| ParticipantInfo {
        sid: sid("PA", identity),
        identity: identity.to_owned(),
        name: name.to_owned(),
        state: State::Active.into(),
        // Any other kind would replace a session of the same identity.
        kind: Kind::Ingress.into(),
        joined_at: (joined_ms / 1_000) as i64,
        joined_at_ms: joined_ms as i64,
        permission: Some(ParticipantPermission {
            can_publish: true,
            ..ParticipantPermission::default()
        }),
        region: region.to_owned(),
        ..ParticipantInfo::default()
    };
    let members = members.filter(|it| it.protocol != LIVEKIT.name);
    let mut all = BTreeMap::from_iter(
        members.map(|it| (it.identity, describe(it.identity, it.name, it.joined_ms))),
    );
    for it in published.iter().filter(|it| it.protocol != LIVEKIT.name) {
        let identity = if it.identity.is_empty() {
            it.stream.as_str()
        } else {
            &it.identity
        };
        let info = all
            .entry(identity)
            .or_insert_with(|| describe(identity, &it.name, it.started_ms));
        info.is_publisher = true;
        // During a takeover a stream is published twice.
        if info.tracks.iter().all(|track| *track.stream != *it.stream) {
            info.tracks.extend(tracks(it));
        }
    }
    let record = |info| Record {
        info,
        ..Record::default()
    };
    all.into_values().map(record).collect()
}

fn tracks(published: &Published) -> impl Iterator<Item = TrackInfo> {
    let track = |kind: TrackType, sources: [TrackSource; 2], mime_type: &str| TrackInfo {
        sid: sid(
            "TR",
            &format!("{} {}", published.stream, kind.as_str_name()),
        ),
        r#type: kind.into(),
        name: published.stream.to_string(),
        stream: published.stream.to_string(),
        source: sources[usize::from(published.is_screen)].into(),
        mime_type: mime_type.to_owned(),
        ..TrackInfo::default()
    };
    let sources = [TrackSource::Microphone, TrackSource::ScreenShareAudio];
    let audio = published
        .has_audio
        .then(|| track(TrackType::Audio, sources, "audio/opus"));
    let video = published.video.map(|(codec, width, height)| {
        let mime_type = if codec == VideoCodec::Vp8 {
            "video/VP8"
        } else {
            "video/H264"
        };
        let video = track(
            TrackType::Video,
            [TrackSource::Camera, TrackSource::ScreenShare],
            mime_type,
        );
        TrackInfo {
            width,
            height,
            ..video
        }
    });
    audio.into_iter().chain(video)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A session with an audio and a video track, `TR_a` and `TR_v` before its ID.
    pub(crate) fn session(identity: &str, sid: &str, joined_at_ms: i64) -> Arc<Record> {
        let track = |kind: TrackType, letter| TrackInfo {
            sid: format!("TR_{letter}{sid}"),
            r#type: kind.into(),
            stream: identity.into(),
            ..TrackInfo::default()
        };
        let info = ParticipantInfo {
            identity: identity.into(),
            sid: sid.into(),
            joined_at_ms,
            tracks: vec![track(TrackType::Audio, 'a'), track(TrackType::Video, 'v')],
            ..ParticipantInfo::default()
        };
        Arc::new(Record {
            info,
            ..Record::default()
        })
    }

    #[test]
    fn an_identity_is_its_newest_session_with_the_streams_of_its_encoder() {
        let published = |stream: &str, identity: &str, protocol| Published {
            stream: stream.parse().unwrap(),
            identity: identity.into(),
            name: String::new(),
            protocol,
            started_ms: 9,
            has_audio: true,
            video: None,
            is_screen: false,
        };
        let all = [
            published("obs", "anna", "rtmp"),
            published("anna", "anna", "livekit"),
            published("demo", "", "rtmp"),
        ];
        let members =
            [("anna", "ws"), ("ben", "ws"), ("left", "livekit")].map(|(identity, protocol)| {
                Member {
                    identity,
                    name: "",
                    protocol,
                    joined_ms: 9,
                }
            });
        let mut records = Vec::from_iter(
            others(members.into_iter(), &all, "")
                .into_iter()
                .map(Arc::new),
        );
        records.extend([session("anna", "2", 2), session("anna", "1", 1)]);
        let view = merge(records.iter());
        assert_eq!(Vec::from_iter(view.keys()), ["anna", "ben", "demo"]);
        assert!(!view["ben"].info.is_publisher);
        let anna = &view["anna"].info;
        assert_eq!(anna.sid, "2");
        assert_eq!(
            Vec::from_iter(anna.tracks.iter().map(|it| &it.stream)),
            ["anna", "anna", "obs"]
        );
    }
}
