//! A platform's backend and its users: tenants, keys, quotas and room control.

mod auth_webhook;
mod bookings;
pub mod cdn;
mod erasure;
pub mod events;
mod greedy;
mod history;
mod keys;
mod limits;
mod next_class;
mod p2p;
mod problems;
mod replays;
mod scheduling;
mod server_api;
mod soak;
mod why;

use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::{SinkExt, StreamExt, stream::SplitSink};
use http_body_util::BodyExt;
use longspan_tests::{
    eventually, http,
    token::sign_with,
    websocket::{self, WebSocket},
    within,
};
use serde_json::{Value, json};
use tokio::{net::TcpStream, sync::mpsc};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, tungstenite::Message};
use tokio_util::task::AbortOnDropHandle;

use crate::kit::backbone::Backbone;

/// The operator API at a controller, or at an edge, with one token.
#[derive(Clone)]
pub struct Api {
    pub base: String,
    pub token: String,
}

impl Api {
    pub fn admin(backbone: &Backbone) -> Api {
        let text = |name: &str| backbone.info[name].as_str().expect(name).to_owned();
        Api {
            base: text("dashboard").trim_end_matches('/').to_owned(),
            token: text("admin_token"),
        }
    }

    pub async fn try_post(&self, path: &str, body: Value) -> (u16, Value) {
        self.post_to(&format!("/api/v1{path}"), body).await
    }

    /// The same for any path.
    pub async fn post_to(&self, path: &str, body: Value) -> (u16, Value) {
        let request = http::Request::new("POST", &format!("{}{path}", self.base))
            .header("content-type", "application/json")
            .bearer(Some(&self.token));
        let answer = request.body(body).send().await.unwrap();
        (answer.status, answer.json())
    }

    pub async fn post(&self, path: &str, body: Value) -> Value {
        let (status, reply) = self.try_post(path, body).await;
        assert_eq!(status, 200, "{path}: {reply}");
        reply
    }

    pub async fn get(&self, path: &str) -> Value {
        let url = format!("{}/api/v1{path}", self.base);
        let answer = http::get_as(&url, Some(&self.token)).await.unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.json());
        answer.json()
    }
}

/// A tenant's backend.
pub struct School {
    pub api: Api,
    pub key: Value,
}

impl School {
    pub async fn create(admin: &Api, name: &str) -> School {
        admin.post("/tenants", json!({"tenant": name})).await;
        let token = json!({"name": name, "role": "app", "tenant": name});
        let token = admin.post("/api-tokens", token).await["token"]
            .as_str()
            .unwrap()
            .to_owned();
        let api = Api {
            token,
            ..admin.clone()
        };
        let key = api.post("/keys", json!({})).await;
        School { api, key }
    }

    pub fn sign(&self, claims: &Value) -> String {
        sign_with(&self.key, claims)
    }

    pub fn student(&self, room: &str, identity: &str) -> String {
        self.sign(&claims(room, identity))
    }

    pub fn teacher(&self, room: &str, identity: &str) -> String {
        let mut claims = claims(room, identity);
        claims["video"] = json!({"room": room, "roomJoin": true, "roomAdmin": true});
        self.sign(&claims)
    }
}

/// Those of a student.
pub fn claims(room: &str, identity: &str) -> Value {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs_f64();
    json!({"sub": identity, "name": identity.to_uppercase(), "iat": now, "exp": now + 3_600.0,
           "video": {"room": room, "roomJoin": true, "canPublish": false}})
}

/// A room's WebSocket.
#[derive(Debug)]
pub struct Socket {
    sink: SplitSink<WebSocketStream<MaybeTlsStream<TcpStream>>, Message>,
    received: mpsc::UnboundedReceiver<Message>,
    /// Reads all the time, which answers the edge's pings.
    _reader: AbortOnDropHandle<()>,
    sent: u64,
}

impl Socket {
    /// The error is the edge's.
    pub async fn join(edge: &str, room: &str, token: &str) -> Result<Socket, Value> {
        let url = format!("{edge}/rooms/{room}/messages?token={token}");
        let socket = WebSocket::connect(&url, &[]).await;
        let socket = socket.map_err(|error| websocket::refusal(error).json())?;
        let ((sink, mut stream), (sender, received)) =
            (socket.stream.split(), mpsc::unbounded_channel());
        let _reader = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(Ok(message)) = stream.next().await {
                let _ = sender.send(message);
            }
        }));
        let mut socket = Socket {
            sink,
            received,
            _reader,
            sent: 0,
        };
        let session = format!("{:032x}", rand::random::<u128>());
        socket.send(json!({"t": "hello", "session": session})).await;
        loop {
            match socket.next(&["welcome", "err"]).await.unwrap() {
                welcome if welcome["t"] == "welcome" => return Ok(socket),
                // A new placement group is electing its leader, and the welcome follows.
                error if error["error"] == "unavailable" => {}
                // An edge that learns the room's control late refuses on the socket.
                refusal => return Err(refusal),
            }
        }
    }

    /// Joins as soon as the edge accepts the token.
    pub async fn once_admitted(edge: &str, room: &str, token: &str) -> Socket {
        eventually("a join", async || Socket::join(edge, room, token).await).await
    }

    /// The slug with which the edge refuses this token; "ok" if it does not.
    pub async fn refusal(edge: &str, room: &str, token: &str) -> String {
        let refusal = Socket::join(edge, room, token).await.err();
        refusal.map_or("ok".into(), |it| it["error"].as_str().unwrap().to_owned())
    }

    pub async fn send(&mut self, message: Value) {
        self.sink
            .send(Message::text(message.to_string()))
            .await
            .unwrap();
    }

    /// The next message of one of these types; else the reason with which the edge closes.
    pub async fn next(&mut self, types: &[&str]) -> Result<Value, String> {
        loop {
            match within("a message", self.received.recv()).await {
                Some(Message::Text(text)) => {
                    let message: Value = serde_json::from_str(&text).unwrap();
                    if types.iter().any(|it| message["t"] == *it) {
                        return Ok(message);
                    }
                }
                Some(Message::Close(Some(frame))) => return Err(frame.reason.to_string()),
                Some(_) => {}
                None => return Err("the connection broke".into()),
            }
        }
    }

    /// Writes a key of the room's state.
    pub async fn set(&mut self, key: &str, body: Value) {
        self.sent += 1;
        let (n, topic) = (self.sent, key.split('/').next());
        self.send(
            json!({"t": "pub", "n": n, "class": "state", "topic": topic, "key": key, "body": body}),
        )
        .await;
        let answer = self.next(&["ack", "err"]).await.unwrap();
        assert_eq!(answer["t"], "ack", "{answer}");
    }

    /// Whether a chat message is accepted.
    pub async fn chats(&mut self) -> bool {
        self.sent += 1;
        self.send(
            json!({"t": "pub", "n": self.sent, "class": "log", "topic": "chat", "body": "hi"}),
        )
        .await;
        let answer = self.next(&["ack", "err"]).await.unwrap();
        assert!(
            answer["t"] == "ack" || answer["error"] == "forbidden",
            "{answer}"
        );
        answer["t"] == "ack"
    }
}
