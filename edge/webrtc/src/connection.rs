//! Controls a session and its streams from other tasks than its worker.

use longspan_streams::metrics::Meter;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::{
    budget::View,
    notices::StreamId,
    offer::Direction,
    routes::SessionId,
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
            Direction::Both => self.connection.detach(self.id).await,
            Direction::In | Direction::Out => self.connection.close().await,
        }
    }

    /// Completes when the stream has left the session, or that has ended.
    pub(crate) async fn ended(&self) {
        self.ended.cancelled().await;
    }
}
