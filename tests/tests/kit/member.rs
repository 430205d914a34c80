//! A member of a room, on its WebSocket.

use futures_util::SinkExt;
use longspan_tests::websocket::{self, WebSocket};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{Error, Message};

/// A member's connection.
pub struct Member {
    socket: WebSocket,
    pub welcome: Value,
    /// The newest place.
    pub seq: u64,
}

impl Member {
    /// Joins a room, at the first attempt.
    pub async fn join(http: &str, room: &str, session: &str) -> Member {
        let member = Member::try_join(http, room, session).await;
        member.unwrap_or_else(|| panic!("{http} does not admit a member to {room}"))
    }

    /// Joins a room; None while the edge cannot take members.
    pub async fn try_join(http: &str, room: &str, session: &str) -> Option<Member> {
        let mut member = Member::connect(http, room).await?;
        member
            .send(json!({ "t": "hello", "session": session }))
            .await;
        member.welcome = member.next().await?;
        // An edge announces a welcome that takes long (docs/developer/messages.md).
        while member.welcome["error"] == "unavailable" {
            member.welcome = member.next().await?;
        }
        member.seq = member.welcome["seq"].as_u64().unwrap_or(0);
        (member.welcome["t"] == "welcome").then_some(member)
    }

    /// Goes on at another edge after what was seen; None while the edge cannot take it.
    pub async fn resume(&self, http: &str, room: &str, session: &str) -> Option<Member> {
        let mut member = Member::connect(http, room).await?;
        let resume = json!({ "seq": self.seq, "log": self.welcome["log"] });
        member
            .send(json!({ "t": "hello", "session": session, "resume": resume }))
            .await;
        member.welcome = member.next().await?;
        assert_eq!(member.welcome["seq"], self.seq, "it goes on where it was");
        Some(member)
    }

    /// Connects, and says nothing yet.
    pub async fn connect(http: &str, room: &str) -> Option<Member> {
        let url = format!("{http}/rooms/{room}/messages");
        let protocol = [(websocket::PROTOCOL, "longspan.v1+json")];
        let socket = WebSocket::connect(&url, &protocol).await.ok()?;
        Some(Member {
            socket,
            welcome: Value::Null,
            seq: 0,
        })
    }

    pub async fn send(&mut self, message: Value) {
        self.send_raw(&message.to_string()).await;
    }

    pub async fn send_raw(&mut self, text: &str) {
        self.try_send(Message::text(text))
            .await
            .expect("the edge listens");
    }

    /// Sends anything; the edge may refuse to take it to its end.
    pub async fn try_send(&mut self, message: Message) -> Result<(), Error> {
        self.socket.stream.send(message).await
    }

    /// The next message; None when the edge closed.
    pub async fn next(&mut self) -> Option<Value> {
        self.next_or_close().await.ok()
    }

    /// The next message, or the code with which the edge closed (none: it just went away). Without
    /// what is said of presence; places without a hole include it.
    pub async fn next_or_close(&mut self) -> Result<Value, Option<u16>> {
        loop {
            let message = self.socket.receive().await;
            let message = message.map_err(|close| close.map(|(code, _)| code))?;
            if let Some(message) = self.look(message) {
                return Ok(message);
            }
        }
    }
}

impl Member {
    /// Checks the places of events, and leaves out those of presence.
    pub fn look(&mut self, message: Value) -> Option<Value> {
        let events = match message["t"].as_str() {
            Some("ev") => vec![message],
            Some("evs") => message["evs"].as_array().expect("evs").clone(),
            Some("welcome") => {
                self.seq = message["seq"].as_u64().expect("a place");
                return Some(message);
            }
            Some("gap") => {
                // The state that follows is of this place.
                self.seq = message["to"].as_u64().expect("a place");
                return Some(message);
            }
            _ => return Some(message),
        };
        for seq in events.iter().filter_map(|event| event["seq"].as_u64()) {
            assert_eq!(seq, self.seq + 1, "one total order without holes");
            self.seq = seq;
        }
        let others = events
            .into_iter()
            .filter(|event| event["topic"] != "presence");
        let mut others: Vec<Value> = others.collect();
        match others.len() {
            0 => None,
            1 => others.pop(),
            _ => Some(json!({ "t": "evs", "evs": others })),
        }
    }
}
