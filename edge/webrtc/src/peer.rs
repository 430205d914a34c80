//! A session that another protocol signals. Either side makes offers, and it has data channels.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_rooms::Permit;
use longspan_streams::{publish::End, subscribe::Selection};
use parking_lot::Mutex;
use str0m::change::SdpAnswer;
use tokio::sync::{mpsc, watch};

use crate::{
    budget::View,
    channels::Labels,
    connection::Connection,
    notices::StreamId,
    offer::{self, Direction, Line, Lines, OfferError},
    peer_terms::{PeerEvent, PeerOffer, Publishing, Sections},
    server::{ChangeError, OpenError, Server, credentials},
    session::Session,
    worker::{Entry, Owner},
};

/// Events that wait for a peer's owner: twice a client's largest burst of data.
// limit: data packets from a LiveKit client that wait | connection | Its WebRTC session is closed
const MAX_EVENTS: usize = 8_192;

/// A session that another protocol signals, with data channels. Dropping it closes the session.
pub struct Peer {
    server: Arc<Server>,
    connection: Connection,
    name: String,
    lines: Mutex<Vec<Line>>,
    last_stream: AtomicU32,
}

/// Why a peer's stream is not published.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// It has not begun.
    #[error(transparent)]
    Refused(#[from] OpenError),
    /// The edge has ended it.
    #[error(transparent)]
    Ended(#[from] End),
}

/// Removes a stream from its session when it is dropped.
struct Attached<'a>(&'a Connection, StreamId);

impl Drop for Attached<'_> {
    fn drop(&mut self) {
        self.0.end_later(Some(self.1));
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.connection.end_later(None);
    }
}

impl Server {
    /// Opens a session for a user. One that `is_primary` counts among the connecting clients; a second one of the same
    /// client may never be used.
    pub async fn open_peer(
        self: &Arc<Self>,
        permit: &Permit,
        labels: Labels,
        is_primary: bool,
    ) -> Result<(Peer, mpsc::Receiver<PeerEvent>), OpenError> {
        let take = || self.take_connecting(&permit.access);
        let connecting = is_primary.then(take).transpose()?;
        let (now, credentials) = (Instant::now(), credentials());
        let name = credentials.ufrag.clone();
        let rtc = offer::unnegotiated(credentials, &self.candidates, now);
        let (events, received) = mpsc::channel(MAX_EVENTS);
        let meter = self.streams.rooms.meter(permit)?;
        let entry = Entry {
            session: Session::of_peer(rtc, self.candidates.clone(), labels, now),
            connecting,
            owner: Some(Owner { events, meter }),
            guard: Box::new(()),
        };
        let (id, connection) = self.new_connection(Direction::Peer);
        self.start_session(id, name.clone(), entry).await;
        let peer = Peer {
            server: self.clone(),
            connection,
            name,
            lines: Mutex::default(),
            last_stream: AtomicU32::new(0),
        };
        Ok((peer, received))
    }
}

impl Peer {
    /// Identifies it in the credentials for TURN.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Answers an offer of the client.
    pub async fn answer(&self, offer: &str) -> Result<String, ChangeError> {
        let offer = offer::parse_checked(offer::check_peer(offer)?)?;
        let answered =
            (self.connection).ask(|session, now, outbox| session.negotiate(offer, now, outbox));
        let (answer, _) = answered.await.ok_or(ChangeError::Unknown)??;
        *self.lines.lock() = answer.lines;
        Ok(answer.sdp)
    }

    /// Makes an offer, and returns it with the new sections. `None` if nothing changes, or the session has ended.
    pub async fn offer(&self, wanted: PeerOffer) -> Option<(String, Vec<String>)> {
        let offered = self
            .connection
            .ask(move |session, now, _| session.offer(&wanted, now));
        offered.await.flatten()
    }

    /// Takes the answer to the last [offer](Peer::offer).
    pub async fn accept_answer(&self, answer: &str) -> Result<(), ChangeError> {
        let answer =
            SdpAnswer::from_sdp_string(offer::check_peer(answer)?).map_err(offer::invalid)?;
        let accepted = (self.connection)
            .ask(|session, now, outbox| session.accept_answer(answer, now, outbox));
        *self.lines.lock() = accepted.await.ok_or(ChangeError::Unknown)??;
        Ok(())
    }

    /// Sends a message on a data channel. A reliable one waits until its channel is open.
    pub async fn send(&self, data: Bytes, is_reliable: bool) {
        let connection = &self.connection;
        (connection.run(move |session, now, outbox| session.send(data, is_reliable, now, outbox)))
            .await;
    }

    /// Requests a stream from the backbone, while the section for its audio is still negotiated.
    pub fn prefetch_audio(&self, stream: Selection, is_encrypted: bool) {
        self.server.prefetch_audio(stream, is_encrypted);
    }

    /// Sends a stream to the client until that ends, or the future is dropped.
    pub fn watch<'a>(
        &'a self,
        permit: Permit,
        sections: &'a Sections,
        mut view: watch::Receiver<View>,
    ) -> BoxFuture<'a, Result<(), OpenError>> {
        Box::pin(async move {
            let (server, stream, first) =
                (&self.server, self.new_stream(), *view.borrow_and_update());
            let (lines, mut admitted) = (self.lines(sections)?, server.admit_viewer(permit)?);
            admitted.decrypts = sections.is_encrypted;
            admitted.only_loudest &= !sections.is_chosen;
            let mut playing = server
                .start_playing(admitted, &self.connection, stream.1, lines, first)
                .await?;
            loop {
                tokio::select! {
                    _ = &mut playing => return Ok(()),
                    Ok(()) = view.changed() => {}
                }
                let current = *view.borrow_and_update();
                self.connection.set_view(stream.1, current).await;
            }
        })
    }

    /// Publishes a stream of the client until the session ends, or the future is dropped.
    pub fn publish(
        &self,
        permit: Permit,
        mut publishing: watch::Receiver<Publishing>,
    ) -> BoxFuture<'_, Result<(), PublishError>> {
        Box::pin(async move {
            let (stream, first) = (self.new_stream(), publishing.borrow_and_update().clone());
            let (id, lines) = (stream.1, self.lines(&first.sections)?);
            let mut task =
                (self
                    .server
                    .start_publishing(permit, &first, &self.connection, id, lines))
                .await?;
            loop {
                tokio::select! {
                    end = &mut task => return end.ok().flatten().map_or(Ok(()), |end| Err(end.into())),
                    Ok(()) = publishing.changed() => {}
                }
                let current = publishing.borrow_and_update().clone();
                let lines = self.lines(&current.sections)?;
                let set = self.connection.run(move |session, _, _| {
                    session
                        .receiver(id)
                        .into_iter()
                        .for_each(|it| it.set(lines, &current));
                });
                set.await;
            }
        })
    }

    fn new_stream(&self) -> Attached<'_> {
        Attached(
            &self.connection,
            self.last_stream.fetch_add(1, Ordering::Relaxed),
        )
    }

    fn lines(&self, sections: &Sections) -> Result<Lines, OpenError> {
        let lines = self.lines.lock();
        let find = |mid: &Option<String>| {
            let line = mid
                .as_ref()
                .map(|mid| lines.iter().find(|line| *line.mid == **mid));
            line.map(|line| line.copied().ok_or(OfferError::Codecs("supports")))
                .transpose()
        };
        Ok(Lines {
            video: find(&sections.video)?,
            // A client would try to decrypt a packet together with its copies.
            audio: find(&sections.audio)?.map(|line| Line {
                red: line.red.filter(|_| !sections.is_encrypted),
                ..line
            }),
        })
    }
}
