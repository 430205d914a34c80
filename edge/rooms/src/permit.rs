//! The result of authorization, which publishing and watching require.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use longspan_access::{
    Verifier,
    auth::{Access, Denied, Verb},
    control::{self, Marks, Rights},
    sources::Media,
};
use longspan_clock::{unix_ms, unix_time};
use longspan_proto::{
    ids::{RoomName, Stream},
    stream_key::StreamKey,
};
use longspan_relay::{node::RoomView, pools::User};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    groups::HeldSeat,
    protocol::Protocol,
    room::{Attendance, Room},
    sessions::SessionLog,
};

/// Allows one user one action. The user is a participant while a clone of it exists.
#[derive(Clone)]
pub struct Permit {
    /// The user's identity, room and grants.
    pub access: Access,
    /// How the user is connected.
    pub protocol: Protocol,
    pub(crate) verb: Verb,
    pub(crate) stream: Option<Stream>,
    /// The key that the user presented. It may be revoked later.
    pub key: Option<StreamKey>,
    /// Knows when the key of its token is revoked.
    pub(crate) verifier: Option<Arc<Verifier>>,
    /// The room whose control applies.
    pub(crate) room: Option<Arc<Room>>,
    /// None: the room's control was not known yet.
    pub(crate) marks: Option<Marks>,
    pub(crate) attendance: Option<Arc<Attendance>>,
    /// For a student, if the stream is a breakout group's.
    pub(crate) seat: Option<Arc<HeldSeat>>,
    /// None: the user is part of the edge.
    pub address: Option<IpAddr>,
    /// Set when its session begins.
    pub(crate) log: Arc<OnceLock<Arc<SessionLog>>>,
    /// Cancelled when an overloaded edge disconnects the viewer.
    pub shed: Arc<CancellationToken>,
    /// The default for other protocols.
    pub meet: Meet,
}

/// What only a LiveKit client's session has.
#[derive(Debug, Clone, Default)]
pub struct Meet {
    /// It continues a session that began then, in Unix seconds. Its token may have expired since, unless
    /// `auth.streams_end` is set and its tenant has no `livekit_refresh`.
    pub began: Option<u64>,
    /// No limit on participants counts it.
    pub is_agent: bool,
    /// What its events have as `RoomEvent.livekit`.
    pub livekit: Bytes,
    /// The only identities that may watch the stream that it publishes. None: everybody may.
    pub audience: Option<watch::Receiver<Vec<String>>>,
    /// The stream that it watches is private, and its session has checked that it belongs to the audience.
    pub is_in_audience: bool,
}

/// Says whether one user is muted now. It is called for each frame.
pub type IsMuted = Box<dyn FnMut() -> bool + Send + Sync>;

/// Follows what a user may publish.
pub struct RightsWatch {
    access: Access,
    source: Media,
    state: Option<RoomView>,
    current: Rights,
    is_muted: Option<IsMuted>,
}

impl RightsWatch {
    /// Also forbids audio while the room's state [mutes](crate::mutes) the user.
    pub fn with_mute(self, is_muted: Option<IsMuted>) -> RightsWatch {
        RightsWatch { is_muted, ..self }
    }

    /// The rights now. Cheap while the room has not changed.
    pub fn get(&mut self) -> Rights {
        if let Some(state) = self
            .state
            .as_mut()
            .filter(|it| it.has_changed().unwrap_or(false))
            && let Some(control) = state
                .borrow_and_update()
                .as_ref()
                .and_then(|it| it.control.as_ref())
        {
            self.current = Rights::new(control, &self.access, self.source);
        }
        let is_muted = self.is_muted.as_mut().is_some_and(|is_muted| is_muted());
        Rights {
            audio: self.current.audio && !is_muted,
            ..self.current
        }
    }
}

impl Permit {
    /// For a publisher or viewer that is part of the edge itself. Never expires.
    pub fn internal(
        protocol: Protocol,
        verb: Verb,
        room: RoomName,
        stream: Stream,
        identity: &str,
    ) -> Permit {
        let access = Access::without_grants(room, identity.to_owned(), None);
        Permit::new(access, protocol, verb, Some(stream))
    }

    pub(crate) fn new(
        access: Access,
        protocol: Protocol,
        verb: Verb,
        stream: Option<Stream>,
    ) -> Permit {
        Permit {
            access,
            protocol,
            verb,
            stream,
            key: None,
            verifier: None,
            room: None,
            marks: None,
            attendance: None,
            seat: None,
            address: None,
            log: Arc::default(),
            shed: Arc::default(),
            meet: Meet::default(),
        }
    }

    /// Whose share of the edge's limits it uses.
    pub fn user(&self) -> Option<User> {
        User::new(&self.access.room, &self.access.identity)
    }

    /// When the room's present class, or its preparation, began, Unix ms; 0: it is the room's first.
    pub fn class_ms(&self) -> u64 {
        self.room.as_ref().map_or(0, |room| {
            room.with_control(|it| match it.starts_ms <= unix_ms() {
                true => it.ended_ms.max(it.starts_ms),
                false => it.ended_ms,
            })
        })
    }

    /// The stream that it allows to publish.
    pub(crate) fn published(&self) -> Option<&Stream> {
        self.stream.as_ref().filter(|_| self.verb == Verb::Publish)
    }

    /// The stream to which it allows `verb`.
    pub fn stream(&self, verb: Verb) -> Result<&Stream, Denied> {
        let stream = self.stream.as_ref().filter(|_| self.verb == verb);
        stream.ok_or_else(|| Denied::Forbidden("it was checked for another action".to_owned()))
    }

    /// What the user may publish, which a moderator can change at any time.
    pub fn rights(&self) -> RightsWatch {
        self.rights_for(Media::ALL)
    }

    /// The same for a stream, of whose source the token allows this.
    pub fn rights_for(&self, source: Media) -> RightsWatch {
        let mut state = self.room.as_ref().map(|room| room.state());
        state.iter_mut().for_each(RoomView::mark_changed);
        RightsWatch {
            current: Rights::new(&Default::default(), &self.access, source),
            source,
            access: self.access.clone(),
            state,
            is_muted: None,
        }
    }

    /// Sets why its session ends, for its last record.
    pub fn set_end(&self, reason: &'static str) {
        self.log.get().inspect(|log| log.set_end(reason));
    }

    /// Completes when the session must end: its token has expired or its key is revoked, the room's control or
    /// residency ends it, or the edge sheds it.
    pub fn ended(&self) -> impl Future<Output = Denied> + Send + use<> {
        let left = self.access.time_left(unix_time());
        let expired = async move {
            sleep(left?).await;
            Some(Denied::Expired)
        };
        let permit = self.clone();
        async move {
            let denied = tokio::select! {
                Some(denied) = expired => denied,
                Some(denied) = permit.revoked() => denied,
                Some(denied) = permit.withdrawn() => denied,
                Some(denied) = HeldSeat::lost(permit.seat.as_deref()) => denied,
                () = permit.shed.cancelled() => Denied::Overloaded,
            };
            permit.set_end(denied.slug());
            denied
        }
    }

    async fn revoked(&self) -> Option<Denied> {
        let (verifier, signer) = (self.verifier.as_ref()?, self.access.signer.as_ref()?);
        Some(verifier.revoked(signer, &self.access.room.tenant).await)
    }

    async fn withdrawn(&self) -> Option<Denied> {
        let room = self.room.as_ref()?;
        let (mut state, mut began) = (room.state(), self.marks);
        loop {
            let current = state.borrow_and_update().clone();
            if let Err(denied) = room.check_residency() {
                return Some(denied);
            }
            if let Some(control) = current.as_ref().and_then(|it| it.control.as_ref()) {
                let marks = Marks::new(control, &self.access.identity, self.published(), unix_ms());
                let checked = control::check(control, &self.access, self.published(), unix_ms());
                let unchanged = began.get_or_insert(marks).check(marks);
                // The end of its class is the reason, although the next one has not started.
                if unchanged == Err(Denied::RoomEnded) {
                    return unchanged.err();
                } else if let Err(denied) = checked.and(unchanged) {
                    return Some(denied);
                }
            }
            state.changed().await.ok()?;
        }
    }
}
