//! The tracks that a client gets, and the media section of each. Pure.
//!
//! A section is inactive for one negotiation between two tracks, because SDKs notice a track when its section becomes active.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use livekit_protocol::{
    ParticipantInfo, TrackInfo, TrackSource, UpdateTrackSettings, VideoQuality,
};
use longspan_media::Kind;
use longspan_webrtc::{Sections, View};

use crate::{
    publications::{is_encrypted, kind_of},
    view::Participants,
};

/// Muted tracks come last. Otherwise audio comes first, then screens, then what the client has already.
// limit: tracks that a LiveKit client receives | connection | Further ones are not subscribed until one ends
const MAX_TRACKS: usize = 100;

/// Each costs the edge a viewer, and a class has one of every student for every student.
// limit: muted tracks that a LiveKit client receives | connection | Further ones are subscribed when they are unmuted
const MAX_MUTED: usize = 24;

/// Choices and settings for tracks that the client cannot see. Beyond it they are forgotten.
const MAX_UNKNOWN: usize = 1_000;

/// A track of a participant, by their IDs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TrackId {
    pub participant: String,
    pub track: String,
}

#[derive(Debug)]
struct Section {
    mid: String,
    kind: Kind,
    track: Option<TrackId>,
    /// The client has agreed to its track.
    is_live: bool,
    /// It has had encrypted audio. The browser SDK cannot decrypt a second track there.
    is_spent: bool,
}

impl Section {
    fn is_free_for(&self, kind: Kind) -> bool {
        self.kind == kind && self.track.is_none() && !self.is_spent
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    is_automatic: bool,
    /// The client has declined somebody's audio.
    has_declined: bool,
    choices: HashMap<String, bool>,
    settings: HashMap<String, UpdateTrackSettings>,
    wanted: BTreeMap<TrackId, TrackInfo>,
    /// The tracks that their publishers deny to the client.
    denied: BTreeSet<TrackId>,
    /// The streams with an encrypted track.
    encrypted: BTreeSet<String>,
    /// Those that only certain users may watch.
    private: BTreeSet<String>,
    sections: Vec<Section>,
    /// The participant whose video comes first on a narrow link.
    pub speaker: String,
}

/// The tracks that their publishers have just allowed or denied to the client.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Permissions {
    pub allowed: Vec<TrackId>,
    pub denied: Vec<TrackId>,
}

impl Subscriptions {
    pub fn new(is_automatic: bool) -> Subscriptions {
        Subscriptions {
            is_automatic,
            ..Subscriptions::default()
        }
    }

    pub fn choose(&mut self, tracks: impl Iterator<Item = String>, is_wanted: bool) {
        self.choices.extend(
            tracks
                .take(MAX_UNKNOWN)
                .filter(|sid| sid.len() <= 64)
                .map(|sid| (sid, is_wanted)),
        );
    }

    pub fn set(&mut self, mut settings: UpdateTrackSettings) {
        let tracks = std::mem::take(&mut settings.track_sids)
            .into_iter()
            .take(MAX_UNKNOWN);
        self.settings.extend(
            tracks
                .filter(|sid| sid.len() <= 64)
                .map(|sid| (sid, settings.clone())),
        );
    }

    /// Decides which tracks of the participants that it knows the client wants. Returns whose permission has changed.
    pub fn update(&mut self, others: &Participants, own: &ParticipantInfo) -> Permissions {
        let can_subscribe = own.permission.as_ref().is_some_and(|it| it.can_subscribe);
        let (mut known, mut wanted, mut denied) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
        let tracks = others.values().flat_map(|record| &record.info.tracks);
        self.encrypted = tracks
            .filter(|it| is_encrypted(it))
            .map(|it| it.stream.clone())
            .collect();
        let private = others.values().filter(|record| record.is_private());
        self.private = (private.flat_map(|record| &record.info.tracks))
            .map(|it| it.stream.clone())
            .collect();
        for record in others.values() {
            for info in &record.info.tracks {
                known.insert(&info.sid);
                let id = TrackId {
                    participant: record.info.sid.clone(),
                    track: info.sid.clone(),
                };
                if !record.allows(&info.sid, &own.identity, &own.sid) {
                    denied.insert(id);
                } else if can_subscribe
                    && *self.choices.get(&info.sid).unwrap_or(&self.is_automatic)
                {
                    wanted.push((id, info));
                } else {
                    self.has_declined |= can_subscribe && kind_of(info) == Kind::Audio;
                }
            }
        }
        if self.choices.len().max(self.settings.len()) > known.len() + MAX_UNKNOWN {
            self.choices.retain(|sid, _| known.contains(sid));
            self.settings.retain(|sid, _| known.contains(sid));
        }
        wanted.sort_by_key(|(id, info)| {
            let is_camera =
                kind_of(info) == Kind::Video && info.source() != TrackSource::ScreenShare;
            (
                info.muted,
                is_camera,
                kind_of(info) == Kind::Video,
                self.wanted
                    .get(id)
                    .map_or(2, |before| u8::from(before.muted)),
            )
        });
        let unmuted = wanted.partition_point(|(_, info)| !info.muted);
        self.wanted = wanted
            .into_iter()
            .take(MAX_TRACKS.min(unmuted + MAX_MUTED))
            .map(|(id, info)| (id, info.clone()))
            .collect();
        let before = std::mem::replace(&mut self.denied, denied);
        Permissions {
            allowed: before
                .difference(&self.denied)
                .filter(|it| known.contains(&it.track))
                .cloned()
                .collect(),
            denied: self.denied.difference(&before).cloned().collect(),
        }
    }

    /// Whether a negotiation would change anything, without further sections.
    pub fn can_change(&self) -> bool {
        let is_free = |kind| self.sections.iter().any(|it| it.is_free_for(kind));
        let mut used = self
            .sections
            .iter()
            .filter_map(|section| section.track.as_ref());
        used.any(|id| !self.wanted.contains_key(id))
            || self.unplaced().any(|(_, kind)| is_free(kind))
    }

    /// How many sections of a kind the wanted tracks need, and how many there are.
    pub fn count(&self, kind: Kind) -> (usize, usize) {
        let wanted = self.wanted.values().filter(|info| kind_of(info) == kind);
        let spent = self
            .sections
            .iter()
            .filter(|it| it.kind == kind && it.is_spent && it.track.is_none());
        (
            wanted.count() + spent.count(),
            self.sections.iter().filter(|it| it.kind == kind).count(),
        )
    }

    fn unplaced(&self) -> impl Iterator<Item = (&TrackId, Kind)> {
        let has_section =
            |id: &TrackId| self.sections.iter().any(|it| it.track.as_ref() == Some(id));
        self.wanted
            .iter()
            .filter(move |(id, _)| !has_section(id))
            .map(|(id, info)| (id, kind_of(info)))
    }

    /// The streams, and whether each is encrypted, of which only the audio is wanted and has no section yet. None unless
    /// [`MAX_MUTED`] is reached: only then does an unmuted voice need a negotiation.
    pub fn awaited_voices(&self) -> impl Iterator<Item = (&str, bool)> {
        let is_limited = self.wanted.values().filter(|it| it.muted).count() >= MAX_MUTED;
        let is_alone = |info: &TrackInfo| {
            self.wanted
                .values()
                .filter(|it| it.stream == info.stream)
                .count()
                == 1
        };
        let unplaced = is_limited.then(|| self.unplaced()).into_iter().flatten();
        unplaced
            .map(|(id, _)| &self.wanted[id])
            .filter(move |it| kind_of(it) == Kind::Audio && !it.muted && is_alone(it))
            .map(|it| (it.stream.as_str(), self.encrypted.contains(&it.stream)))
    }

    /// Adds the sections that are new.
    pub fn add_sections(&mut self, sections: impl Iterator<Item = (String, Kind)>) {
        for (mid, kind) in sections {
            if self.sections.iter().all(|known| known.mid != mid) {
                self.sections.push(Section {
                    mid,
                    kind,
                    track: None,
                    is_live: false,
                    is_spent: false,
                });
            }
        }
    }

    pub fn retain_sections(&mut self, exists: impl Fn(&str) -> bool) {
        self.sections.retain(|section| exists(&section.mid));
    }

    /// Gives wanted tracks the sections that are free and `is_usable`.
    pub fn place(&mut self, is_usable: impl Fn(&str) -> bool) {
        for (id, kind) in Vec::from_iter(self.unplaced().map(|(id, kind)| (id.clone(), kind))) {
            let is_free = |it: &&mut Section| it.is_free_for(kind) && is_usable(&it.mid);
            if let Some(section) = self.sections.iter_mut().find(is_free) {
                section.is_spent = kind == Kind::Audio && is_encrypted(&self.wanted[&id]);
                (section.track, section.is_live) = (Some(id), false);
            }
        }
    }

    /// Begins a negotiation: places tracks, and then frees the sections of unwanted ones.
    pub fn assign(&mut self) {
        self.place(|_| true);
        for section in &mut self.sections {
            section.track.take_if(|id| !self.wanted.contains_key(id));
        }
    }

    /// The negotiation is complete.
    pub fn confirm(&mut self) {
        self.sections
            .iter_mut()
            .for_each(|section| section.is_live = true);
    }

    /// Each section, and its track.
    pub fn sections(&self) -> impl Iterator<Item = (&str, Option<&TrackId>)> {
        self.sections
            .iter()
            .map(|section| (section.mid.as_str(), section.track.as_ref()))
    }

    pub fn track(&self, mid: &str) -> Option<&TrackId> {
        self.sections().find(|(it, _)| *it == mid)?.1
    }

    /// The streams to send.
    pub fn streams(&self) -> BTreeMap<String, (Sections, View)> {
        let mut streams: BTreeMap<String, (Sections, View)> = BTreeMap::new();
        for section in self.sections.iter().filter(|section| section.is_live) {
            let wanted = section
                .track
                .as_ref()
                .and_then(|id| self.wanted.get_key_value(id));
            let Some((id, info)) = wanted else { continue };
            let settings = self.settings.get(&id.track);
            if section.kind == Kind::Audio && settings.is_some_and(|it| it.disabled) {
                continue;
            }
            let without_video = View {
                height: Some(0),
                ..View::default()
            };
            let (sections, view) = streams
                .entry(info.stream.clone())
                .or_insert((Sections::default(), without_video));
            sections.is_encrypted = self.encrypted.contains(&info.stream);
            sections.is_private = self.private.contains(&info.stream);
            sections.is_chosen = !self.is_automatic || self.has_declined;
            if section.kind == Kind::Audio {
                sections.audio = Some(section.mid.clone());
            } else {
                sections.video = Some(section.mid.clone());
                *view = View {
                    height: height(info, settings),
                    is_screen: info.source() == TrackSource::ScreenShare,
                    is_speaker: id.participant == self.speaker,
                };
            }
        }
        streams
    }
}

/// As [`View::height`].
fn height(track: &TrackInfo, settings: Option<&UpdateTrackSettings>) -> Option<u32> {
    if track.muted || settings.is_some_and(|it| it.disabled) {
        return Some(0);
    }
    let settings = settings?;
    if settings.height > 0 {
        return Some(settings.height);
    }
    let layers = track.codecs.first().map_or(&[][..], |codec| &codec.layers);
    let layer = layers
        .iter()
        .find(|layer| layer.quality == settings.quality);
    match settings.quality() {
        VideoQuality::Low => Some(1),
        VideoQuality::Medium => Some(layer.map_or(track.height / 2, |layer| layer.height).max(1)),
        VideoQuality::High => None,
        VideoQuality::Off => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use livekit_protocol::{ParticipantPermission, SubscriptionPermission, TrackPermission};

    use super::*;
    use crate::view::{merge, tests::session};
    use crate::wire::Record;

    fn update(all: &mut Subscriptions, records: &[Arc<Record>]) -> Permissions {
        let permission = ParticipantPermission {
            can_subscribe: true,
            ..Default::default()
        };
        let own = ParticipantInfo {
            identity: "me".into(),
            sid: "m".into(),
            permission: Some(permission),
            ..Default::default()
        };
        all.update(&merge(records.iter()), &own)
    }

    fn with_sections(is_automatic: bool) -> Subscriptions {
        let mut all = Subscriptions::new(is_automatic);
        all.add_sections([("0".into(), Kind::Audio), ("1".into(), Kind::Video)].into_iter());
        all
    }

    fn negotiate(all: &mut Subscriptions) -> Vec<String> {
        all.assign();
        all.confirm();
        all.sections()
            .map(|(_, id)| id.map_or("-".into(), |id| id.track.clone()))
            .collect()
    }

    #[test]
    fn a_section_rests_for_one_negotiation_between_two_tracks() {
        let mut all = with_sections(true);
        update(&mut all, &[session("anna", "1", 0)]);
        assert_eq!(negotiate(&mut all), ["TR_a1", "TR_v1"]);
        assert!(!all.can_change());
        update(&mut all, &[session("ben", "2", 0)]);
        assert!(all.streams().is_empty());
        assert_eq!(negotiate(&mut all), ["-", "-"]);
        assert!(all.can_change());
        assert_eq!(negotiate(&mut all), ["TR_a2", "TR_v2"]);
    }

    #[test]
    fn encrypted_audio_needs_a_new_section_for_each_track() {
        let mut all = with_sections(true);
        for sid in ["1", "2"] {
            let mut anna = session("anna", sid, 0);
            Arc::make_mut(&mut anna).info.tracks[0].encryption = 1;
            update(&mut all, &[anna]);
            negotiate(&mut all);
        }
        assert_eq!(negotiate(&mut all), ["-", "TR_v2"]);
        assert_eq!((all.count(Kind::Audio), all.can_change()), ((2, 1), false));
    }

    #[test]
    fn choices_and_settings_decide_what_is_sent() {
        let mut all = with_sections(false);
        all.choose(["TR_v1".to_owned()].into_iter(), true);
        all.set(UpdateTrackSettings {
            track_sids: vec!["TR_v1".into()],
            height: 200,
            ..Default::default()
        });
        update(&mut all, &[session("anna", "1", 0)]);
        assert_eq!(negotiate(&mut all), ["-", "TR_v1"]);
        assert_eq!(all.streams()["anna"].1.height, Some(200));
    }

    #[test]
    fn a_publisher_chooses_its_audience() {
        let (mut all, mut anna) = (with_sections(true), session("anna", "1", 0));
        let audio = TrackPermission {
            participant_identity: "me".into(),
            track_sids: vec!["TR_a1".into()],
            ..Default::default()
        };
        Arc::make_mut(&mut anna).audience = Some(SubscriptionPermission {
            all_participants: false,
            track_permissions: vec![audio],
        });
        assert_eq!(update(&mut all, &[anna]).denied[0].track, "TR_v1");
        assert_eq!(negotiate(&mut all), ["TR_a1", "-"]);
        assert_eq!(
            update(&mut all, &[session("anna", "1", 0)]).allowed[0].track,
            "TR_v1"
        );
    }

    #[test]
    fn a_muted_class_leaves_space_for_a_teacher_who_joins_last() {
        let mut class =
            Vec::from_iter((0..100).map(|n| session(&format!("p{n}"), &n.to_string(), 0)));
        for student in &mut class {
            Arc::make_mut(student)
                .info
                .tracks
                .iter_mut()
                .for_each(|it| it.muted = true);
        }
        let mut all = Subscriptions::new(true);
        update(&mut all, &class);
        class.push(session("teacher", "t", 0));
        update(&mut all, &class);
        assert_eq!(
            all.wanted.keys().filter(|id| id.participant == "t").count(),
            2
        );
        assert_eq!(all.wanted.len(), MAX_MUTED + 2);
        Arc::make_mut(&mut class[99]).info.tracks[0].muted = false;
        update(&mut all, &class);
        assert_eq!(Vec::from_iter(all.awaited_voices()), [("p99", false)]);
    }

    #[test]
    fn beyond_the_limit_audio_comes_first() {
        let mut all = Subscriptions::new(true);
        update(
            &mut all,
            &Vec::from_iter((0..70).map(|n| session(&format!("p{n}"), &n.to_string(), 0))),
        );
        assert_eq!(
            [Kind::Audio, Kind::Video].map(|kind| all.count(kind).0),
            [70, 30]
        );
    }
}
