//! Who may subscribe to a participant's tracks: its `SubscriptionPermission`. Pure.

use livekit_protocol::{SubscriptionPermission, TrackPermission};

use crate::{view::Participants, wire::Record};

/// The identities in a stream's catalog, in bytes. Further ones can watch only with LiveKit's protocol.
const MAX_NAMED: usize = 8 << 10;

impl Record {
    /// `None`: everybody may subscribe.
    fn permissions(&self) -> Option<&[TrackPermission]> {
        let is_limited = |it: &&SubscriptionPermission| !it.all_participants;
        Some(&self.audience.as_ref().filter(is_limited)?.track_permissions)
    }

    /// Whether only certain users may subscribe.
    pub fn is_private(&self) -> bool {
        self.permissions().is_some()
    }

    /// Whether the participant with this identity and ID may subscribe to a track.
    pub fn allows(&self, track: &str, identity: &str, sid: &str) -> bool {
        self.permissions().is_none_or(|all| {
            let is_named = |it: &&TrackPermission| {
                it.participant_identity == identity || it.participant_sid == sid
            };
            all.iter().filter(is_named).any(|it| covers(it, track))
        })
    }

    /// Who may watch one of its streams by another protocol: itself, and those who may subscribe to all its tracks.
    pub fn audience_of(&self, stream: &str, others: &Participants) -> Vec<String> {
        let tracks = || self.info.tracks.iter().filter(|it| it.stream == stream);
        let all = self.permissions().unwrap_or_default().iter();
        let allowed = all.filter(|it| tracks().all(|track| covers(it, &track.sid)));
        let named = allowed.filter_map(|it| {
            let mut others = others.values().map(|other| &other.info);
            Some(match it.participant_identity.is_empty() {
                true => {
                    &others
                        .find(|other| other.sid == it.participant_sid)?
                        .identity
                }
                false => &it.participant_identity,
            })
        });
        let mut bytes = 0;
        let fits = |identity: &&String| {
            bytes += identity.len();
            bytes <= MAX_NAMED
        };
        let all = [&self.info.identity].into_iter().chain(named);
        all.take_while(fits).cloned().collect()
    }
}

fn covers(permission: &TrackPermission, track: &str) -> bool {
    permission.all_tracks || permission.track_sids.iter().any(|sid| sid == track)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{merge, tests::session};

    #[test]
    fn other_protocols_get_a_stream_only_with_all_its_tracks() {
        let (mut anna, ben) = ((*session("anna", "1", 0)).clone(), session("ben", "2", 0));
        let permission = |identity: &str, sid: &str, tracks: &[&str]| TrackPermission {
            participant_identity: identity.into(),
            participant_sid: sid.into(),
            all_tracks: tracks.is_empty(),
            track_sids: tracks.iter().map(|&track| track.into()).collect(),
        };
        anna.audience = Some(SubscriptionPermission {
            all_participants: false,
            track_permissions: vec![
                permission("proctor", "", &[]),
                permission("listener", "", &["TR_a1"]),
                permission("", "2", &["TR_a1", "TR_v1"]),
                permission("", "gone", &[]),
            ],
        });
        let audience = anna.audience_of(&anna.info.tracks[0].stream, &merge([&ben].into_iter()));
        assert_eq!(audience, ["anna", "proctor", "ben"]);
    }
}
