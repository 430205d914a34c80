//! Offers and answers. A client with one peer connection makes all offers, and is asked for the sections that it needs.
//! With two, the edge makes the offers of the one on which the client receives.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use livekit_protocol::{
    DisconnectReason, MediaSectionsRequirement, SessionDescription, leave_request::Action as Next,
    participant_info::State, signal_response::Message as Response,
};
use longspan_media::Kind;
use longspan_webrtc::{ChangeError, PeerOffer, prefer_codec};

use super::{End, Session};
use crate::sdp::{self, Direction};

/// How long a client takes to apply an answer. It would drop the key frame of a new track before that.
const APPLY: Duration = Duration::from_millis(250);

/// How long a connected client has for the offer or answer that the edge waits for.
const PATIENCE: Duration = Duration::from_secs(20);

const KINDS: [Kind; 2] = [Kind::Audio, Kind::Video];

#[derive(Default)]
pub(super) struct Negotiation {
    pub is_single: bool,
    /// Since when the edge waits for the client.
    waiting: Option<Instant>,
    /// With one connection: whether the client has made an offer, and how many sections of each kind it was asked to have.
    has_offer: bool,
    requested: [usize; 2],
    /// When the client will have applied the last answer.
    pub confirms_at: Option<Instant>,
    /// With two: the last offer of the edge.
    offer: Option<SessionDescription>,
    restarts_ice: bool,
}

impl Negotiation {
    pub fn new(is_single: bool) -> Negotiation {
        Negotiation {
            is_single,
            ..Negotiation::default()
        }
    }
}

fn failed() -> End {
    End::Leave(
        DisconnectReason::StateMismatch,
        Next::Reconnect,
        "invalid_offer",
    )
}

impl Session {
    fn failure(&self, why: &ChangeError) -> End {
        tracing::info!(room = %self.room.name(), %why, "negotiation with a LiveKit client failed");
        failed()
    }

    /// Answers an offer of the client.
    pub(super) async fn answer(&mut self, offer: SessionDescription) -> Result<(), End> {
        let (sections, is_single) = (sdp::sections(&offer.sdp), self.negotiation.is_single);
        self.publications.set_sections(&sections);
        if is_single {
            let receiving = || {
                sections
                    .iter()
                    .filter(|section| section.direction == Direction::Receives)
            };
            self.subscriptions
                .retain_sections(|mid| receiving().any(|section| section.mid == mid));
            self.subscriptions
                .add_sections(receiving().map(|section| (section.mid.clone(), section.kind)));
            self.tell_participants()?;
            self.subscriptions.assign();
        }
        let narrowed = sdp::receiving_only_in(&offer.sdp, |mid| {
            is_single && self.subscriptions.track(mid).is_some()
        });
        let answer = self
            .publisher
            .answer(&sdp::without_audio_probes(&narrowed))
            .await
            .map_err(|why| self.failure(&why))?;
        let answer = prefer_codec(&answer, |section| {
            self.publications.codec(sdp::mid_of(section))
        });
        let answer = sdp::with_dtx(&answer, |mid| self.publications.wants_dtx(mid));
        let answer = match is_single {
            true => self.labelled("answer", &answer, offer.id),
            false => SessionDescription {
                r#type: "answer".to_owned(),
                sdp: answer,
                id: offer.id,
                ..Default::default()
            },
        };
        self.send(Response::Answer(answer));
        if is_single {
            let delay = if self.base.state() == State::Active {
                APPLY
            } else {
                Duration::ZERO
            };
            self.negotiation.confirms_at = Some(Instant::now() + delay);
            (self.negotiation.has_offer, self.negotiation.waiting) = (true, None);
        }
        Ok(())
    }

    /// Takes the client's answer to the edge's offer.
    pub(super) async fn accept(&mut self, answer: SessionDescription) -> Result<(), End> {
        let Negotiation { offer, waiting, .. } = &mut self.negotiation;
        // Older SDKs do not number their answers.
        let is_current = offer
            .as_ref()
            .is_some_and(|offer| [0, offer.id].contains(&answer.id));
        if is_current && waiting.take().is_some() {
            self.subscriber
                .accept_answer(&sdp::without_audio_probes(&answer.sdp))
                .await
                .map_err(|why| self.failure(&why))?;
            self.confirm();
        }
        Ok(())
    }

    pub(super) fn confirm(&mut self) -> bool {
        self.negotiation.confirms_at = None;
        self.subscriptions.confirm();
        true
    }

    /// Begins a negotiation if the client's sections do not fit its subscriptions.
    pub(super) async fn negotiate(&mut self) {
        if self.negotiation.waiting.is_some() || self.socket.is_none() {
            return;
        }
        let counts = KINDS.map(|kind| self.subscriptions.count(kind));
        let missing = [0, 1].map(|at| {
            counts[at]
                .0
                .saturating_sub(counts[at].1.max(self.negotiation.requested[at]))
        });
        let is_needed = missing != [0; 2] || self.subscriptions.can_change();
        if !self.negotiation.is_single {
            if is_needed || self.negotiation.restarts_ice || self.negotiation.offer.is_none() {
                self.offer(missing).await;
            }
        } else if is_needed && self.negotiation.has_offer {
            self.negotiation.requested =
                [0, 1].map(|at| counts[at].0.max(self.negotiation.requested[at]));
            self.negotiation.waiting = Some(Instant::now());
            let [num_audios, num_videos] = missing.map(|count| count as u32);
            self.send(Response::MediaSectionsRequirement(
                MediaSectionsRequirement {
                    num_audios,
                    num_videos,
                },
            ));
        }
    }

    async fn offer(&mut self, missing: [usize; 2]) {
        self.subscriptions.assign();
        let new = Vec::from_iter(
            KINDS
                .into_iter()
                .zip(missing)
                .flat_map(|(kind, count)| vec![kind; count]),
        );
        let wanted = PeerOffer {
            existing: self
                .subscriptions
                .sections()
                .map(|(mid, track)| (mid.to_owned(), track.is_some()))
                .collect(),
            new: new.clone(),
            restarts_ice: std::mem::take(&mut self.negotiation.restarts_ice),
        };
        let Some((offer, mids)) = self.subscriber.offer(wanted).await else {
            return;
        };
        self.subscriptions
            .add_sections(mids.iter().cloned().zip(new));
        self.subscriptions
            .place(|mid| mids.iter().any(|new| new == mid));
        let id = self
            .negotiation
            .offer
            .as_ref()
            .map_or(1, |last| last.id + 1);
        let offer = self.labelled("offer", &offer, id);
        (self.negotiation.offer, self.negotiation.waiting) =
            (Some(offer.clone()), Some(Instant::now()));
        self.send(Response::Offer(offer));
    }

    fn labelled(&self, kind: &str, text: &str, id: u32) -> SessionDescription {
        let used = || {
            self.subscriptions
                .sections()
                .filter_map(|(mid, track)| Some((mid, track?)))
        };
        let ids: HashMap<_, _> = used()
            .map(|(mid, id)| (mid, (id.participant.as_str(), id.track.as_str())))
            .collect();
        SessionDescription {
            r#type: kind.to_owned(),
            sdp: sdp::label(text, |mid| ids.get(mid).copied()),
            id,
            mid_to_track_id: used()
                .map(|(mid, id)| (mid.to_owned(), id.track.clone()))
                .collect(),
        }
    }

    /// The client restarts ICE on the connection on which it makes offers, and the edge on the other.
    pub(super) fn resume_negotiation(&mut self) {
        let negotiation = &mut self.negotiation;
        if negotiation.is_single {
            (negotiation.waiting, negotiation.requested) = (Some(Instant::now()), [0; 2]);
            return;
        }
        negotiation.restarts_ice = true;
        if let Some(unanswered) = negotiation
            .offer
            .clone()
            .filter(|_| negotiation.waiting.is_some())
        {
            negotiation.waiting = Some(Instant::now());
            self.send(Response::Offer(unanswered));
        }
    }

    /// A client that never makes its first offer would hold its seat.
    pub(super) fn check_negotiation(&mut self) -> Result<(), End> {
        let negotiation = &mut self.negotiation;
        if negotiation.is_single && !negotiation.has_offer {
            negotiation.waiting.get_or_insert_with(Instant::now);
        }
        let is_overdue = negotiation
            .waiting
            .is_some_and(|since| since.elapsed() > PATIENCE);
        if is_overdue && self.socket.is_some() {
            Err(failed())
        } else {
            Ok(())
        }
    }
}
