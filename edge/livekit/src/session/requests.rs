//! The requests of a client, and those of the server API about it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use livekit_protocol::{
    AddTrackRequest, DisconnectReason, MuteTrackRequest, Pong, RequestResponse, SignalRequest,
    SubscriptionPermission, TrackPublishedResponse, TrackType, UpdateParticipantMetadata,
    UpdateSubscription,
    participant_info::State,
    request_response::{Reason, Request as Echo},
    signal_request::Message as Request,
    signal_response::Message as Response,
};
use longspan_clock::unix_ms;
use longspan_media::Kind;
use longspan_rooms::metrics::rejected;
use prost::Message;

use super::{End, Session};
use crate::{client::new_sid, meeting::Command, publications::with_codec};

/// A client's requests are read at this pace, after a burst: 5 offers, 10 changes that the whole room is told of, or 200
/// other messages a second, and 1 MB.
const PER_NEGOTIATION: Duration = Duration::from_millis(200);
const PER_CHANGE: Duration = Duration::from_millis(100);
const PER_MESSAGE: Duration = Duration::from_millis(5);
const PER_BYTE: Duration = Duration::from_micros(1);

/// A publisher's list of who may subscribe, in bytes. A longer one allows nobody.
const MAX_AUDIENCE: usize = 64 << 10;

fn cost(request: Option<&Request>) -> Duration {
    match request {
        Some(Request::Offer(_) | Request::Answer(_)) => PER_NEGOTIATION,
        Some(
            Request::AddTrack(_)
            | Request::Mute(_)
            | Request::UpdateMetadata(_)
            | Request::UpdateVideoTrack(_)
            | Request::SubscriptionPermission(_),
        ) => PER_CHANGE,
        _ => PER_MESSAGE,
    }
}

/// How far the end of a client's peer connection may overtake its leave.
const LEAVE_LAG: Duration = Duration::from_millis(500);

impl Session {
    /// Whether the client says within a moment that it leaves. Its other requests are dropped.
    pub(super) async fn is_leaving(&mut self) -> bool {
        let Some(socket) = &mut self.socket else {
            return false;
        };
        let leave = async {
            while let Some(bytes) = socket.receiver.recv().await {
                if let Some(Request::Leave(_)) =
                    SignalRequest::decode(bytes).unwrap_or_default().message
                {
                    return true;
                }
            }
            false
        };
        let leave = self.service.streams.stop.run_until_cancelled(leave);
        tokio::time::timeout(LEAVE_LAG, leave).await == Ok(Some(true))
    }

    /// `None`: the socket has closed.
    #[expect(deprecated, reason = "older SDKs send it")]
    pub(super) async fn handle_request(&mut self, bytes: Option<Bytes>) -> Result<bool, End> {
        let Some(bytes) = bytes else {
            self.lose_socket();
            return if self.base.state() == State::Active {
                Ok(false)
            } else {
                Err(End::Gone(DisconnectReason::SignalClose, "disconnected"))
            };
        };
        self.meter.received(bytes.len());
        let (length, request) = (
            bytes.len() as u32,
            SignalRequest::decode(bytes).map(|it| it.message),
        );
        self.heard = Instant::now();
        self.due = self.due.max(self.heard)
            + PER_BYTE * length
            + cost(request.as_ref().ok().and_then(Option::as_ref));
        let Ok(Some(request)) = request else {
            rejected(if request.is_ok() {
                "livekit_unknown_message"
            } else {
                "livekit_invalid_message"
            });
            return Ok(false);
        };
        let unsupported = |what| {
            Err((
                Reason::UnsupportedType,
                format!("Longspan does not support {what}"),
            ))
        };
        match request {
            Request::Leave(_) => {
                return Err(End::LEFT);
            }
            Request::Offer(offer) => self.answer(offer).await?,
            Request::Answer(answer) => self.accept(answer).await?,
            Request::AddTrack(track) => self.add_track(track),
            Request::Mute(MuteTrackRequest { sid, muted }) => {
                self.publications
                    .get_mut(&sid)
                    .into_iter()
                    .for_each(|track| track.muted = muted);
            }
            Request::UpdateVideoTrack(update) => {
                if let Some(track) = self.publications.get_mut(&update.track_sid) {
                    (track.width, track.height) = (update.width, update.height);
                }
            }
            Request::UpdateMetadata(update) => self.update_metadata(update),
            Request::Subscription(choice) => self.choose(choice),
            Request::SyncState(state) => state
                .subscription
                .into_iter()
                .for_each(|choice| self.choose(choice)),
            Request::TrackSetting(settings) => self.subscriptions.set(settings),
            Request::SubscriptionPermission(audience) => {
                let is_too_long = audience.encoded_len() > MAX_AUDIENCE;
                self.audience = match audience.all_participants {
                    true => None,
                    false => Some(if is_too_long {
                        SubscriptionPermission::default()
                    } else {
                        audience
                    }),
                };
            }
            other => {
                match other {
                    Request::Ping(_) => self.send(Response::Pong(unix_ms() as i64)),
                    Request::PingReq(ping) => {
                        self.send(Response::PongResp(Pong {
                            last_ping_timestamp: ping.timestamp,
                            timestamp: unix_ms() as i64,
                        }));
                    }
                    Request::PublishDataTrackRequest(track) => self.respond(
                        0,
                        Some(Echo::PublishDataTrack(track)),
                        unsupported("data tracks"),
                    ),
                    Request::StoreDataBlobRequest(blob) => {
                        self.respond(blob.request_id, None, unsupported("data blobs"))
                    }
                    Request::GetDataBlobRequest(blob) => {
                        self.respond(blob.request_id, None, unsupported("data blobs"))
                    }
                    // The edge learns a client's addresses from its checks (ICE lite), and its layers from their frames.
                    Request::Trickle(_)
                    | Request::UpdateLayers(_)
                    | Request::UpdateAudioTrack(_) => {}
                    _ => rejected("livekit_unknown_message"),
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn add_track(&mut self, request: AddTrackRequest) {
        let kind = if request.r#type() == TrackType::Video {
            Kind::Video
        } else {
            Kind::Audio
        };
        let added = match self
            .profile
            .may_publish(self.rights.get(), request.source(), kind)
        {
            true => self
                .publications
                .add(&request, new_sid("TR"), Instant::now()),
            false => {
                Err("the token or a moderator does not allow publishing this track".to_owned())
            }
        };
        match added {
            Ok(track) => self.send(Response::TrackPublished(TrackPublishedResponse {
                cid: request.cid,
                track: Some(with_codec(track)),
            })),
            Err(why) => {
                tracing::info!(room = %self.room.name(), why, "a LiveKit client's track is refused");
                self.respond(
                    0,
                    Some(Echo::AddTrack(request)),
                    Err((Reason::NotAllowed, why)),
                );
            }
        }
    }

    fn update_metadata(&mut self, update: UpdateParticipantMetadata) {
        let result = match self.profile.can_update_metadata {
            true => (self
                .profile
                .update(update.name, update.metadata, update.attributes))
            .map_err(|why| (Reason::LimitExceeded, why)),
            false => Err((
                Reason::NotAllowed,
                "the token lacks the grant video.canUpdateOwnMetadata".to_owned(),
            )),
        };
        self.tell_own();
        self.respond(update.request_id, None, result);
    }

    fn choose(&mut self, choice: UpdateSubscription) {
        let by_participant = choice
            .participant_tracks
            .into_iter()
            .flat_map(|it| it.track_sids);
        self.subscriptions.choose(
            choice.track_sids.into_iter().chain(by_participant),
            choice.subscribe,
        );
    }

    pub(super) fn respond(
        &mut self,
        request_id: u32,
        request: Option<Echo>,
        result: Result<(), (Reason, String)>,
    ) {
        let (reason, message) = result
            .inspect_err(|_| rejected("livekit_request"))
            .err()
            .unwrap_or_default();
        self.send(Response::RequestResponse(RequestResponse {
            request_id,
            reason: reason.into(),
            message,
            request,
        }));
    }

    /// Performs a call of the server API.
    pub(super) fn obey(&mut self, command: Command) -> Result<(), String> {
        match command {
            Command::Mute(request) => {
                // The caller finds no such track in the answer.
                let Some(track) = self.publications.get_mut(&request.track_sid) else {
                    return Ok(());
                };
                if track.muted && !request.muted {
                    return Err("only the participant can unmute a track".to_owned());
                }
                track.muted = request.muted;
                self.send(Response::Mute(MuteTrackRequest {
                    sid: request.track_sid,
                    muted: request.muted,
                }));
            }
            Command::Subscribe(request) => self.choose(UpdateSubscription {
                track_sids: request.track_sids,
                subscribe: request.subscribe,
                participant_tracks: request.participant_tracks,
            }),
            Command::Change(request) => {
                self.profile
                    .update(request.name, request.metadata, request.attributes)?;
                request
                    .permission
                    .inspect(|permission| self.profile.set_permission(permission));
                self.refresh_token();
            }
        }
        Ok(())
    }
}
