//! Controls a session and its streams from other tasks than its worker.

use std::time::Instant;

use longspan_rooms::metrics::Meter;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{
    budget::View,
    notices::StreamId,
    offer::Direction,
    outbox::Outbox,
    routes::SessionId,
    session::Session,
    worker::{Attachment, Command, Side},
};

/// An open session.
#[derive(Clone)]
pub(crate) struct Connection {
    id: SessionId,
    worker: mpsc::Sender<Command>,
    direction: Direction,
}

/// One stream of a session.
pub(crate) struct Remote {
    connection: Connection,
    id: StreamId,
    ended: CancellationToken,
}

impl Connection {
    pub(crate) fn new(
        id: SessionId,
        worker: mpsc::Sender<Command>,
        direction: Direction,
    ) -> Connection {
        Connection {
            id,
            worker,
            direction,
        }
    }

    pub(crate) fn is_peer(&self) -> bool {
        self.direction == Direction::Peer
    }

    pub(crate) async fn attach(&self, id: StreamId, side: Side, meter: Meter) -> Remote {
        let ended = CancellationToken::new();
        let attachment = Box::new(Attachment {
            side,
            meter,
            ended: ended.clone().drop_guard(),
        });
        self.send(Command::Attach(self.id, id, attachment)).await;
        let connection = self.clone();
        Remote {
            connection,
            id,
            ended,
        }
    }

    pub(crate) async fn set_view(&self, id: StreamId, view: View) {
        self.send(Command::SetView(self.id, id, view)).await;
    }

    /// Drops the video of a published stream, or takes it again.
    pub(crate) async fn mute_video(&self, id: StreamId, is_muted: bool) {
        self.run(move |session, _, _| {
            if let Some(receiver) = session.receiver(id) {
                receiver.mute_video(is_muted);
            }
        })
        .await;
    }

    /// Has the worker do this to the session, unless that has ended.
    pub(crate) async fn run(
        &self,
        work: impl FnOnce(&mut Session, Instant, &mut Outbox) + Send + 'static,
    ) {
        self.send(Command::Run(self.id, Box::new(work))).await;
    }

    /// The same, and waits for the result.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Session, Instant, &mut Outbox) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.run(|session, now, outbox| drop(reply.send(work(session, now, outbox))))
            .await;
        result.await.ok()
    }

    /// Detaches a stream, or closes the session, where the caller cannot wait.
    pub(crate) fn end_later(&self, stream: Option<StreamId>) {
        let command = stream.map_or(Command::Close(self.id), |it| Command::Detach(self.id, it));
        if let Err(mpsc::error::TrySendError::Full(command)) = self.worker.try_send(command) {
            let connection = self.clone();
            tokio::spawn(async move { connection.send(command).await });
        }
    }

    pub(crate) async fn detach(&self, id: StreamId) {
        self.send(Command::Detach(self.id, id)).await;
    }

    pub(crate) async fn close(&self) {
        self.send(Command::Close(self.id)).await;
    }

    async fn send(&self, command: Command) {
        // A worker ends only with the edge.
        let _ = self.worker.send(command).await;
    }
}

impl Remote {
    pub(crate) fn request_key_frame(&self) {
        let Connection { id, worker, .. } = &self.connection;
        let _ = worker.try_send(Command::NeedKeyFrame(*id, self.id));
    }

    /// A session of WHIP or WHEP ends with its stream.
    pub(crate) async fn close(&self) {
        match self.connection.direction {
            // The client may have given the ID to another stream since.
            _ if self.ended.is_cancelled() => {}
            Direction::Both | Direction::Peer => self.connection.detach(self.id).await,
            Direction::In | Direction::Out => self.connection.close().await,
        }
    }

    /// Completes when the stream has left the session, or that has ended.
    pub(crate) async fn ended(&self) {
        self.ended.cancelled().await;
    }
}
