//! What follows from a session's state: its participant in the meeting, its streams, and the updates to its client.

use std::time::{Duration, Instant};

use livekit_protocol::{
    ConnectionQuality, ConnectionQualityInfo, ConnectionQualityUpdate, DisconnectReason,
    MuteTrackRequest, ParticipantInfo, ParticipantUpdate, Room, RoomUpdate, SpeakerInfo,
    SpeakersChanged, StreamState, StreamStateInfo, StreamStateUpdate, SubscribedCodec,
    SubscribedQualityUpdate, SubscriptionError, SubscriptionPermissionUpdate, SubscriptionResponse,
    TrackInfo, TrackSource, TrackSubscribed, TrackUnpublishedResponse,
    leave_request::Action as Next, request_response::Reason, signal_response::Message as Response,
};
use longspan_media::Kind;
use longspan_proto::{livekit::room_sid, room_title::title_of};

use super::{End, Session};
use crate::{
    announced::{quality_info, quality_of},
    attachments::Report,
    publications::{Track, is_encrypted, kind_of},
    wire::Record,
};

/// A connection is lost after this long without a ping, or after that long without a WebSocket.
const SILENT: Duration = Duration::from_secs(5);
const CLOSED: Duration = Duration::from_secs(1);

impl Session {
    pub(super) async fn settle(&mut self) -> Result<(), End> {
        let (rights, profile) = (self.rights.get(), &self.profile);
        self.may_speak = rights.audio;
        let forbidden = self
            .publications
            .remove(|track| !profile.may_publish(rights, track.source(), kind_of(track)));
        self.tell_unpublished(forbidden);
        // The edge rewrites the headers of H.264, which the encryption authenticates.
        let unsupported = self
            .publications
            .remove(|track| is_encrypted(track) && track.mime_type == "video/H264");
        if !unsupported.is_empty() {
            self.respond(
                0,
                None,
                Err((
                    Reason::UnsupportedType,
                    "end-to-end encryption needs the codec VP8".to_owned(),
                )),
            );
        }
        self.tell_unpublished(unsupported);
        self.tell_participants()?;
        self.tell_room();
        let own = self.audience.is_some().then(|| self.record());
        let others = self.announced.participants();
        let audience_of = |stream: &str| Some(own.as_ref()?.audience_of(stream, others));
        self.attachments
            .publish(self.publications.streams(), audience_of);
        self.attachments.watch(self.subscriptions.streams());
        for (stream, is_encrypted) in self.subscriptions.awaited_voices() {
            self.attachments.prefetch_audio(stream, is_encrypted);
        }
        self.negotiate().await;
        Ok(())
    }

    /// The participant as others see it.
    pub(super) fn record(&mut self) -> Record {
        let tracks = Vec::from_iter(self.publications.published().cloned());
        let is_publisher = !tracks.is_empty();
        let info = ParticipantInfo {
            tracks,
            is_publisher,
            ..self.base.clone()
        };
        Record {
            info: self.profile.describe(self.rights.get(), info),
            audience: self.audience.clone(),
            quality: (is_publisher || self.was_lost).then_some(self.quality.into()),
        }
    }

    pub(super) fn tell_own(&mut self) {
        let record = self.record();
        self.seat.set_record(&record);
        if record.is_hidden() {
            self.listing = None;
        } else if self.listing.is_none() {
            self.listing = (self.service.streams.rooms).list(&self.permit, &self.base.identity);
        }
        if record.info != self.own {
            let participants = vec![self.announced.versioned(record.info.clone())];
            self.own = record.info;
            self.track_events.set(&self.own);
            self.send(Response::Update(ParticipantUpdate { participants }));
            let (own, before) = (&self.own, self.speaking.len());
            self.speaking.retain(|mid| is_voice(own, mid));
            if self.speaking.is_empty() && before > 0 {
                self.seat.set_level(0.0);
            }
        }
    }

    /// Also decides the subscriptions: a client must know a track before it gets its section.
    pub(super) fn tell_participants(&mut self) -> Result<(), End> {
        self.tell_own();
        let view = self.seat.meeting.view.borrow().clone();
        if view
            .get(&self.base.identity)
            .is_some_and(|newest| newest.is_newer_than(&self.base))
        {
            return Err(End::Leave(
                DisconnectReason::DuplicateIdentity,
                Next::Disconnect,
                "duplicate_identity",
            ));
        }
        let meeting = self.seat.meeting.clone();
        let reason_of = |sid: &str| meeting.read(|state| state.reason(sid));
        while let Some(changes) = self.announced.poll(&view, &self.base.identity, reason_of) {
            if !changes.participants.is_empty() {
                self.send(Response::Update(ParticipantUpdate {
                    participants: changes.participants,
                }));
            }
            self.tell_qualities(changes.qualities);
        }
        let permissions = self
            .subscriptions
            .update(self.announced.participants(), &self.own);
        for (tracks, allowed) in [(permissions.allowed, true), (permissions.denied, false)] {
            for id in tracks {
                let update = SubscriptionPermissionUpdate {
                    participant_sid: id.participant,
                    track_sid: id.track,
                    allowed,
                };
                self.send(Response::SubscriptionPermissionUpdate(update));
            }
        }
        Ok(())
    }

    pub(super) fn describe_room(&self) -> Room {
        let (name, state) = (self.room.name(), self.room.state().borrow().clone());
        let control = state.as_ref().and_then(|state| state.control.as_ref());
        let others = self.announced.participants();
        let publishers = others
            .values()
            .filter(|other| other.info.is_publisher)
            .count();
        let joins = others.values().map(|other| other.info.joined_at_ms);
        let creation_time_ms = match self.room_info.creation_time_ms {
            0 => joins.fold(self.base.joined_at_ms, i64::min),
            told => told,
        };
        Room {
            creation_time_ms,
            creation_time: creation_time_ms / 1_000,
            sid: room_sid(&name.tenant, &name.room),
            name: title_of(&name.room),
            empty_timeout: control.map_or(0, |control| control.empty_timeout_s),
            departure_timeout: control.map_or(0, |control| control.departure_timeout_s),
            metadata: self.room.metadata(),
            max_participants: control.map_or(0, |control| control.max_participants),
            active_recording: control.is_some_and(|control| !control.recording.is_empty()),
            num_participants: others.len() as u32 + u32::from(!self.profile.is_hidden),
            num_publishers: publishers as u32 + u32::from(self.own.is_publisher),
            ..Room::default()
        }
    }

    pub(super) fn tell_room(&mut self) {
        let room = self.describe_room();
        if room != self.room_info {
            self.room_info = room.clone();
            self.send(Response::RoomUpdate(RoomUpdate { room: Some(room) }));
        }
    }

    pub(super) fn set_level(&mut self, mid: String, level: f32) {
        if level > 0.0 && is_voice(&self.own, &mid) && !self.profile.is_hidden {
            self.speaking.insert(mid);
            self.seat.set_level(level);
        } else if self.speaking.remove(&mid) && self.speaking.is_empty() {
            self.seat.set_level(0.0);
        }
    }

    /// Returns whether another speaker's video comes first. That changes only when the last one has fallen silent.
    pub(super) fn tell_speakers(&mut self, speakers: &[SpeakerInfo]) -> bool {
        let changes = self.announced.speakers(speakers);
        if !changes.is_empty() {
            self.send(Response::SpeakersChanged(SpeakersChanged {
                speakers: changes,
            }));
        }
        let is_silent = speakers
            .iter()
            .all(|it| it.sid != self.subscriptions.speaker);
        let next = speakers
            .iter()
            .find(|it| is_silent && it.sid != self.base.sid);
        next.inspect(|next| self.subscriptions.speaker.clone_from(&next.sid))
            .is_some()
    }

    /// Returns whether the quality of the client's connection has changed.
    pub(super) fn tell_quality(&mut self) -> bool {
        let is_lost = self.heard.elapsed()
            > if self.socket.is_some() {
                SILENT
            } else {
                CLOSED
            };
        self.was_lost |= is_lost;
        let quality = match is_lost {
            true => ConnectionQuality::Lost,
            false => quality_of(self.losses[0].max(self.losses[1])),
        };
        let is_new = std::mem::replace(&mut self.quality, quality) != quality;
        if is_new {
            self.tell_qualities(vec![quality_info(&self.base.sid, quality)]);
        }
        is_new
    }

    pub(super) fn tell_all_qualities(&mut self) {
        let others = self.announced.participants().values();
        let others = others.filter_map(|it| {
            Some(quality_info(
                &it.info.sid,
                ConnectionQuality::try_from(it.quality?).ok()?,
            ))
        });
        self.tell_qualities(
            others
                .chain([quality_info(&self.base.sid, self.quality)])
                .collect(),
        );
    }

    fn tell_qualities(&mut self, updates: Vec<ConnectionQualityInfo>) {
        if !updates.is_empty() {
            self.send(Response::ConnectionQuality(ConnectionQualityUpdate {
                updates,
            }));
        }
    }

    pub(super) fn tell_paused(&mut self, mid: &str, is_paused: bool) {
        let Some(id) = self.subscriptions.track(mid).cloned() else {
            return;
        };
        let state = if is_paused {
            StreamState::Paused
        } else {
            StreamState::Active
        };
        let info = StreamStateInfo {
            participant_sid: id.participant,
            track_sid: id.track,
            state: state.into(),
        };
        self.send(Response::StreamStateUpdate(StreamStateUpdate {
            stream_states: vec![info],
        }));
    }

    pub(super) fn handle_report(&mut self, report: Report) -> bool {
        match report {
            Report::Unwatched(mid, is_codec) => {
                let error = if is_codec {
                    SubscriptionError::SeCodecUnsupported
                } else {
                    SubscriptionError::SeUnknown
                };
                if let Some(track_sid) = self.subscriptions.track(&mid).map(|id| id.track.clone()) {
                    self.send(Response::SubscriptionResponse(SubscriptionResponse {
                        track_sid,
                        err: error.into(),
                    }));
                }
                false
            }
            Report::Unpublished(stream, why) => {
                self.respond(0, None, Err((Reason::NotAllowed, why)));
                let removed = self
                    .publications
                    .remove(|track| track.stream == stream && !track.mid.is_empty());
                self.tell_unpublished(removed);
                true
            }
        }
    }

    fn tell_unpublished(&mut self, tracks: Vec<String>) {
        for track_sid in tracks {
            self.send(Response::TrackUnpublished(TrackUnpublishedResponse {
                track_sid,
            }));
        }
    }

    /// Tells a publisher which layers anybody watches, at any edge and by any protocol. Returns whether a stream changes.
    pub(super) fn review_demand(&mut self) -> bool {
        if !self.own.is_publisher {
            return false;
        }
        let (here, now) = (self.room.wanted_heights(), Instant::now());
        let (mut messages, mut has_changed) = (Vec::new(), false);
        for track in self.publications.published_mut() {
            let (elsewhere, is_known) = self.seat.meeting.wanted_height(&track.info.stream);
            let height = elsewhere.max(here.get(&track.info.stream).copied());
            if height.is_some() && !std::mem::replace(&mut track.has_subscriber, true) {
                messages.push(Response::TrackSubscribed(TrackSubscribed {
                    track_sid: track.info.sid.clone(),
                }));
            }
            let (layers, before) = (
                track.info.codecs.first().map_or(&[][..], |it| &it.layers),
                track.dynacast.paused(),
            );
            if track.dynacast.update(
                now,
                layers,
                if is_known {
                    height.unwrap_or(0)
                } else {
                    u32::MAX
                },
            ) {
                messages.push(subscribed_qualities(track));
            }
            has_changed |= track.dynacast.paused() != before;
        }
        messages.into_iter().for_each(|message| self.send(message));
        has_changed
    }

    /// After a resume: what the edge has said about the client's tracks.
    pub(super) fn repeat_publications(&mut self) {
        let mut messages = Vec::new();
        for track in self.publications.published_mut() {
            if kind_of(&track.info) == Kind::Video {
                messages.push(subscribed_qualities(track));
            }
            if track.info.muted {
                messages.push(Response::Mute(MuteTrackRequest {
                    sid: track.info.sid.clone(),
                    muted: true,
                }));
            }
        }
        messages.into_iter().for_each(|message| self.send(message));
    }
}

/// Whether this section has the participant's voice. A screen's audio is none.
fn is_voice(own: &ParticipantInfo, mid: &str) -> bool {
    own.tracks.iter().any(|it: &TrackInfo| {
        it.mid == mid && !it.muted && it.source() != TrackSource::ScreenShareAudio
    })
}

#[expect(deprecated, reason = "older SDKs read it")]
fn subscribed_qualities(track: &Track) -> Response {
    let codec = track
        .info
        .mime_type
        .trim_start_matches("video/")
        .to_lowercase();
    Response::SubscribedQualityUpdate(SubscribedQualityUpdate {
        track_sid: track.info.sid.clone(),
        subscribed_qualities: track.dynacast.qualities(),
        subscribed_codecs: vec![SubscribedCodec {
            codec,
            qualities: track.dynacast.qualities(),
        }],
    })
}
