//! What a client is and may do. Pure.

use std::collections::HashMap;

use livekit_protocol::{ParticipantInfo, ParticipantPermission, TrackSource};
use longspan_access::control::Rights;
use longspan_media::Kind;
use serde::{Deserialize, Serialize};

/// In bytes, as that of a token.
const MAX_NAME: usize = 256;

/// A participant's metadata and attributes together, in bytes. They travel in its refreshed token, and so in a URL.
// limit: bytes of a LiveKit participant's metadata and attributes | connection | The change is refused
const MAX_METADATA: usize = 8 << 10;

const SOURCES: [(TrackSource, Kind); 4] = [
    (TrackSource::Camera, Kind::Video),
    (TrackSource::Microphone, Kind::Audio),
    (TrackSource::ScreenShare, Kind::Video),
    (TrackSource::ScreenShareAudio, Kind::Audio),
];

/// What begins with a token's claims, and can change during a session. What it may publish at all is the room's
/// [`Rights`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Profile {
    pub name: String,
    /// A `ParticipantInfo.Kind`.
    pub kind: i32,
    pub metadata: String,
    pub attributes: HashMap<String, String>,
    pub can_subscribe: bool,
    pub can_update_metadata: bool,
    pub is_hidden: bool,
    /// The only [`TrackSource`]s that it may publish; none: any.
    pub sources: Vec<i32>,
}

impl Profile {
    /// An empty name or metadata changes nothing, and an empty attribute is removed. An error changes nothing.
    pub fn update(
        &mut self,
        name: String,
        metadata: String,
        attributes: HashMap<String, String>,
    ) -> Result<(), String> {
        let mut new = self.clone();
        for (field, value) in [(&mut new.name, name), (&mut new.metadata, metadata)] {
            if !value.is_empty() {
                *field = value;
            }
        }
        new.attributes.extend(attributes);
        new.attributes.retain(|_, value| !value.is_empty());
        let attributes = new
            .attributes
            .iter()
            .map(|(key, value)| key.len() + value.len());
        let size = new.metadata.len() + attributes.sum::<usize>();
        if new.name.len() > MAX_NAME {
            return Err(format!(
                "the name has {} bytes; the limit is {MAX_NAME}",
                new.name.len()
            ));
        } else if size > MAX_METADATA {
            return Err(format!(
                "the metadata and attributes have {size} bytes; the limit is {MAX_METADATA}"
            ));
        }
        *self = new;
        Ok(())
    }

    /// Itself without the metadata and attributes that `first` has too, for a token that holds both. An attribute that was
    /// removed is empty.
    pub fn changes_from(&self, first: &Profile) -> Profile {
        let mut changes = self.clone();
        if self.metadata == first.metadata {
            changes.metadata.clear();
        }
        for (key, value) in &first.attributes {
            if changes.attributes.entry(key.clone()).or_default() == value {
                changes.attributes.remove(key);
            }
        }
        changes
    }

    /// The inverse of [`changes_from`](Profile::changes_from).
    pub fn with_changes(&self, mut changes: Profile) -> Profile {
        if changes.metadata.is_empty() {
            changes.metadata.clone_from(&self.metadata);
        }
        for (key, value) in &self.attributes {
            let changed = changes.attributes.entry(key.clone());
            changed.or_insert_with(|| value.clone());
        }
        changes.attributes.retain(|_, value| !value.is_empty());
        changes
    }

    /// Takes the parts of a permission that the room's rights lack.
    pub fn set_permission(&mut self, permission: &ParticipantPermission) {
        self.can_subscribe = permission.can_subscribe;
        self.can_update_metadata = permission.can_update_metadata;
        self.is_hidden = permission.hidden;
        self.sources.clone_from(&permission.can_publish_sources);
        self.sources.sort_unstable();
        self.sources.dedup();
        self.sources.truncate(SOURCES.len() + 1);
    }

    pub fn may_publish(&self, rights: Rights, source: TrackSource, kind: Kind) -> bool {
        let is_listed = self.sources.is_empty() || self.sources.contains(&source.into());
        is_listed
            && if kind == Kind::Audio {
                rights.audio
            } else {
                rights.video
            }
    }

    /// Completes the description of a participant.
    pub fn describe(&self, rights: Rights, info: ParticipantInfo) -> ParticipantInfo {
        let allowed = SOURCES
            .iter()
            .filter(|(source, kind)| self.may_publish(rights, *source, *kind));
        let allowed: Vec<i32> = allowed.map(|(source, _)| (*source).into()).collect();
        ParticipantInfo {
            name: self.name.clone(),
            kind: self.kind,
            metadata: self.metadata.clone(),
            attributes: self.attributes.clone(),
            permission: Some(ParticipantPermission {
                can_subscribe: self.can_subscribe,
                can_publish: !allowed.is_empty(),
                can_publish_data: rights.messages,
                can_publish_sources: if self.sources.is_empty() && allowed.len() == SOURCES.len() {
                    Vec::new()
                } else {
                    allowed
                },
                hidden: self.is_hidden,
                can_update_metadata: self.can_update_metadata,
                ..ParticipantPermission::default()
            }),
            ..info
        }
    }
}

/// The room's rights that a permission stands for.
pub(crate) fn rights_of(permission: &ParticipantPermission) -> Rights {
    let sources = &permission.can_publish_sources;
    let allows = |kind| {
        let is_listed = |it: &(TrackSource, Kind)| it.1 == kind && sources.contains(&it.0.into());
        permission.can_publish && (sources.is_empty() || SOURCES.iter().any(is_listed))
    };
    Rights {
        audio: allows(Kind::Audio),
        video: allows(Kind::Video),
        messages: permission.can_publish_data,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_merges_attributes_and_one_beyond_the_limit_changes_nothing() {
        let map = |pairs: &[(&str, &str)]| {
            pairs
                .iter()
                .map(|(k, v)| (k.to_string(), v.to_string()))
                .collect()
        };
        let mut profile = Profile::default();
        profile
            .update("Anna".into(), "m".into(), map(&[("a", "1"), ("b", "2")]))
            .unwrap();
        profile
            .update(String::new(), String::new(), map(&[("a", "")]))
            .unwrap();
        assert!(
            profile
                .update("Ben".into(), "x".repeat(MAX_METADATA - 1), map(&[]))
                .is_err()
        );
        assert_eq!((&*profile.name, &*profile.metadata), ("Anna", "m"));
        assert_eq!(profile.attributes, map(&[("b", "2")]));
    }

    #[test]
    fn a_refreshed_token_holds_only_the_changes() {
        let profile = |metadata: &str, attributes: &[(&str, &str)]| Profile {
            metadata: metadata.into(),
            attributes: (attributes.iter().map(|&(k, v)| (k.into(), v.into()))).collect(),
            ..Profile::default()
        };
        let first = profile("long", &[("kept", "1"), ("gone", "2"), ("hand", "down")]);
        let now = profile("long", &[("kept", "1"), ("hand", "up"), ("new", "3")]);
        let changes = now.changes_from(&first);
        let expected = profile("", &[("gone", ""), ("hand", "up"), ("new", "3")]);
        assert_eq!(changes, expected);
        assert_eq!(first.with_changes(changes), now);
    }

    #[test]
    fn a_permission_survives_its_division_into_rights_and_profile() {
        for sources in [
            vec![],
            vec![TrackSource::Microphone.into()],
            vec![1, 3],
            vec![1, 2, 3, 4],
        ] {
            let permission = ParticipantPermission {
                can_publish: true,
                can_publish_sources: sources,
                ..ParticipantPermission::default()
            };
            let mut profile = Profile::default();
            profile.set_permission(&permission);
            let info = profile.describe(rights_of(&permission), ParticipantInfo::default());
            assert_eq!(info.permission, Some(permission));
        }
    }
}
