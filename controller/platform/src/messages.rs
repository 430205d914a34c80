//! The application's messages to a room or one member, and the room's retained messages.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::{Bytes, BytesMut};
use ciborium::Value as Cbor;
use longspan_api::{MessageSent, Page, RoomMessage, RoomMessages, RoomState};
use longspan_core::state::query;
use longspan_proto::{
    control::{self, GroupReply, HistoryPage, StatePage, answer::Reply, group_query::Request},
    ids::{RoomName, SessionId},
    wire::envelope::{Class, Envelope, MAX_BODY},
};
use serde_json::Value;

use crate::{Error, events::RoomLogs};
use longspan_clock::unix_ms;

/// Where a message goes.
#[derive(Debug, Clone)]
pub enum Destination {
    /// To the room's log.
    Room,
    /// To this key of its state.
    Key(String),
    /// To the members of this name, past the log.
    Member(String),
}

impl RoomLogs {
    /// Sends a message that has no sender, which no member can do.
    pub async fn send_message(
        &self,
        room: &RoomName,
        destination: Destination,
        topic: String,
        body: &Value,
    ) -> Result<MessageSent, Error> {
        let (class, key, recipient) = match destination {
            Destination::Room => (Class::Log, None, None),
            Destination::Key(key) => (Class::State, Some(key), None),
            Destination::Member(name) => (Class::Ephemeral, None, Some(name)),
        };
        let message = Envelope {
            room: room.clone(),
            session: SessionId([0; 16]),
            n: 0,
            class,
            topic,
            key,
            expected: None,
            revision: 0,
            from: String::new(),
            recipient,
            at: unix_ms(),
            seq: 0,
            body: match class == Class::State && body.is_null() {
                true => Bytes::new(),
                false => to_cbor(body)?,
            },
        };
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        if class == Class::Ephemeral {
            return self.send_direct(room, encoded.freeze()).await;
        }
        self.prepare(room).await?;
        let reply = self
            .query_log(room, Request::Publish(encoded.freeze()))
            .await?;
        match reply.ok_or_else(|| no_log(room))? {
            reply if reply.refusal.is_empty() => Ok(MessageSent {
                seq: Some(reply.seq),
                ..MessageSent::default()
            }),
            reply => Err(Error::Refused(reply.refusal)),
        }
    }

    async fn send_direct(&self, room: &RoomName, envelope: Bytes) -> Result<MessageSent, Error> {
        let name = room.clone();
        let edges = self
            .backbone
            .inspect(move |state| query::edges_of(state, &name))
            .await?;
        let request = control::query::Request::Direct(envelope);
        let (replies, applied) = self.backbone.broadcast(edges, request).await;
        let connections = replies.iter().map(|(_, reply)| match reply {
            Reply::Connections(count) => *count,
            _ => 0,
        });
        Ok(MessageSent {
            seq: None,
            connections: Some(connections.fold(0, u32::saturating_add)),
            unreached: applied.unreached,
        })
    }

    /// One page of a room's retained messages. With a time: its `log` messages of that time, also of earlier classes.
    pub async fn messages(
        &self,
        room: &RoomName,
        time: Option<(u64, u64)>,
        after: u64,
        limit: usize,
    ) -> Result<RoomMessages, Error> {
        let (from_ms, to_ms) = time.unwrap_or_default();
        let page = HistoryPage {
            after,
            limit: limit as u32,
            from_ms,
            to_ms,
        };
        let reply = self.query_log(room, Request::History(page));
        let reply = reply.await?.unwrap_or_default();
        let messages = decode(reply.messages);
        let Page {
            items: messages,
            next,
        } = Page::new(messages, limit, reply.has_more, |last| last.seq);
        Ok(RoomMessages { messages, next })
    }

    /// One page of a room's state.
    pub async fn state(
        &self,
        room: &RoomName,
        after: String,
        limit: usize,
    ) -> Result<RoomState, Error> {
        let request = Request::State(StatePage {
            after,
            limit: limit as u32,
        });
        let reply = self.query_log(room, request).await?.unwrap_or_default();
        let key = |last: &RoomMessage| last.key.clone().unwrap_or_default();
        let Page { items: state, next } =
            Page::new(decode(reply.messages), limit, reply.has_more, key);
        Ok(RoomState { state, next })
    }

    /// Sends a request to the room's group. None if it is in none.
    async fn query_log(
        &self,
        room: &RoomName,
        request: Request,
    ) -> Result<Option<GroupReply>, Error> {
        match self.group_of(room).await? {
            Some(group) => self.query_group(group, Some(room), request).await.map(Some),
            None => Ok(None),
        }
    }
}

fn no_log(room: &RoomName) -> Error {
    Error::Refused(format!(
        "room {room} has no message log; create the room first, or wait until a user connects"
    ))
}

fn decode(envelopes: Vec<Bytes>) -> Vec<RoomMessage> {
    let envelopes = envelopes.into_iter().flat_map(Envelope::decode);
    let messages = envelopes.map(|envelope| RoomMessage {
        seq: envelope.seq,
        at_ms: envelope.at,
        from: envelope.from,
        topic: envelope.topic,
        key: envelope.key,
        body: ciborium::from_reader(&envelope.body[..]).map_or(Value::Null, to_json),
    });
    messages.collect()
}

fn to_cbor(body: &Value) -> Result<Bytes, Error> {
    let mut bytes = Vec::new();
    ciborium::into_writer(body, &mut bytes).map_err(|why| Error::Invalid(why.to_string()))?;
    match bytes.len() {
        0..=MAX_BODY => Ok(bytes.into()),
        len => Err(Error::Invalid(format!(
            "body has {len} bytes in CBOR; the limit is {MAX_BODY}"
        ))),
    }
}

/// As edges convert a body for members that use JSON.
fn to_json(value: Cbor) -> Value {
    match value {
        Cbor::Bytes(bytes) => URL_SAFE_NO_PAD.encode(bytes).into(),
        Cbor::Array(items) => items.into_iter().map(to_json).collect(),
        Cbor::Map(entries) => (entries.into_iter())
            .map(|(key, value)| (key.into_text().unwrap_or_default(), to_json(value)))
            .collect(),
        plain => serde_json::to_value(plain).unwrap_or_default(),
    }
}
