//! One node's session.

use std::{net::SocketAddr, sync::Arc};

use longspan_proto::control::{FromNode, Join, ToNode, Welcome, from_node::Message, to_node};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::State;
use crate::within;

/// The controller's end of a session.
pub struct Session {
    /// The address of the node's connection.
    pub from: Option<SocketAddr>,
    /// All that the node sends.
    pub received: Streaming<FromNode>,
    pub(super) sender: mpsc::Sender<Result<ToNode, Status>>,
    pub(super) state: Arc<Mutex<State>>,
}

impl Session {
    /// The next message that is no heartbeat, report or status.
    pub async fn receive(&mut self) -> Message {
        loop {
            match within("a node's message", self.next()).await {
                Some(Message::Heartbeat(_) | Message::Links(_) | Message::Status(_)) => {}
                message => return message.expect("the session is open"),
            }
        }
    }

    /// Sends a message to the node.
    pub async fn send(&self, message: to_node::Message) {
        let message = Some(message);
        let sent = self.sender.send(Ok(ToNode { message })).await;
        sent.expect("the session is open");
    }

    /// Ends the session with an error.
    pub async fn refuse(self, status: Status) {
        let sent = self.sender.send(Err(status)).await;
        sent.expect("the session is open");
    }

    /// Expects the node's join, and welcomes it with a short lease.
    pub async fn welcome(&mut self, session: i64) -> Join {
        let join = match self.receive().await {
            Message::Join(join) => join,
            other => panic!("a join was expected: {other:?}"),
        };
        self.state.lock().node.clone_from(&join.node);
        self.state.lock().session = session;
        let welcome = Welcome {
            session,
            ttl_ms: 600,
            connection: 1,
            ..Welcome::default()
        };
        self.send(to_node::Message::Welcome(welcome)).await;
        join
    }

    /// Responds to the node until the session ends.
    pub(super) async fn serve(mut self) {
        let mut has_watched = false;
        while let Some(message) = self.next().await {
            let mut state = self.state.lock();
            match message {
                Message::Join(join) => {
                    state.sessions.push(self.sender.clone());
                    state.welcome(join.node);
                }
                Message::WatchRoom(watch) => {
                    // An edge admits nobody before it has a keyring. Until now it could use a saved one.
                    if !std::mem::replace(&mut has_watched, true) {
                        let keyring = state.keyring.clone();
                        state.send(to_node::Message::Keyring(keyring));
                    }
                    state.send_room(&watch.room);
                }
                _ => {}
            }
        }
    }

    async fn next(&mut self) -> Option<Message> {
        self.received.message().await.ok()??.message
    }
}
