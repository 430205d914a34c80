//! A client that publishes or plays one stream, with the commands of OBS and ffmpeg. Pure.
//!
//! Pass it the server's bytes, and after each call send what [`Client::output`] holds. [`Connection`] does that
//! for tests and benchmarks.

mod connection;

use bytes::{Bytes, BytesMut};
use longspan_media::{
    Kind,
    flv::amf0::{self, Value},
};
use longspan_proto::destination::Destination;

pub use self::connection::Connection;
use crate::{
    chunk::{self, Message},
    handshake::{self, Handshake},
    session::{self, WINDOW, acknowledgement::Acknowledgements, chunk_stream, message_type},
};

/// That of OBS, which every platform accepts.
const CHUNK_SIZE: u32 = 4_096;

/// The transactions whose results matter. Many servers answer the others with an error, or not at all.
const CONNECT: f64 = 1.0;
const CREATE_STREAM: f64 = 4.0;

/// The ends of the status codes of refusals. Not every server gives them the level `error`.
const REFUSALS: [&str; 4] = [".BadName", ".Denied", ".Failed", ".Rejected"];

/// Why the connection cannot continue. No text has a secret of the destination.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server's status code and description.
    #[error("the destination reported: {0}")]
    Refused(String),
    /// Its first byte is not RTMP's version.
    #[error("the destination does not speak RTMP; check the port, and whether it needs rtmps://")]
    NotRtmp,
    /// It violates the protocol.
    #[error("the destination sent invalid RTMP: {0}")]
    Protocol(#[from] session::Error),
}

/// How far the connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Until the server's handshake is complete.
    Handshake,
    /// Until it has accepted the application, and created a message stream.
    Connect,
    /// Until it has accepted the stream key. A player stays in this phase.
    Publish,
    /// It takes media.
    Publishing,
}

/// What the server has sent.
#[derive(Debug)]
pub enum Received {
    /// An `onStatus` or an error.
    Status(Status),
    /// Audio or video, as an FLV tag body.
    Media(Kind, Bytes),
}

/// A status in the server's words, which may quote the stream key.
#[derive(Debug, thiserror::Error)]
#[error("{code}: {description}")]
pub struct Status {
    /// Such as `NetStream.Publish.Start`.
    pub code: String,
    /// A text for the user.
    pub description: String,
    /// The server has refused or ended the stream.
    pub is_refusal: bool,
}

/// The state of a connection.
#[derive(Debug)]
pub struct Client {
    destination: Destination,
    is_player: bool,
    phase: Phase,
    handshake: Handshake,
    reader: chunk::Reader,
    acknowledgements: Acknowledgements,
    /// The message stream that the server has created.
    stream: u32,
    output: BytesMut,
}

impl Client {
    /// A publisher on a new connection. `nonce` is a random number for the handshake.
    pub fn new(destination: Destination, nonce: u64) -> Client {
        Client {
            destination,
            is_player: false,
            phase: Phase::Handshake,
            handshake: Handshake::after_hello(),
            reader: chunk::Reader::default(),
            acknowledgements: Acknowledgements::new(WINDOW),
            stream: 0,
            output: handshake::hello(nonce),
        }
    }

    /// A player on a new connection.
    pub fn player(source: Destination, nonce: u64) -> Client {
        Client {
            is_player: true,
            ..Client::new(source, nonce)
        }
    }

    /// How far it is.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The bytes to send. The caller removes those that it has sent.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// Takes bytes of the server. After an error, close the connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.receive_with(bytes, &mut drop)
    }

    /// Like [`Client::receive`], and passes statuses and media to `received`.
    pub fn receive_with(
        &mut self,
        bytes: &[u8],
        received: &mut dyn FnMut(Received),
    ) -> Result<(), Error> {
        if self.phase == Phase::Handshake {
            let (answer, rest) = self.handshake.receive(bytes).map_err(|_| Error::NotRtmp)?;
            self.output.extend(answer);
            if !self.handshake.is_done() {
                return Ok(());
            }
            self.connect();
            return self.receive_with(&rest, received);
        }
        self.acknowledgements.received(bytes.len());
        self.reader.push(bytes);
        while let Some(message) = self.reader.next_message().map_err(session::Error::from)? {
            match message.kind {
                message_type::AUDIO => received(Received::Media(Kind::Audio, message.payload)),
                message_type::VIDEO => received(Received::Media(Kind::Video, message.payload)),
                message_type::COMMAND => self.handle_command(&message.payload, received)?,
                message_type::COMMAND_AMF3 => {
                    self.handle_command(session::strip_amf3_marker(&message.payload), received)?
                }
                _ => self.handle_control(&message)?,
            }
        }
        if let Some(sequence) = self.acknowledgements.due() {
            self.send_control(message_type::ACKNOWLEDGEMENT, &sequence.to_be_bytes());
        }
        Ok(())
    }

    /// Sends the stream's `onMetaData`.
    pub fn send_metadata(
        &mut self,
        timestamp: u32,
        metadata: &serde_json::Map<String, serde_json::Value>,
    ) {
        let members = Value::EcmaArray(amf0::members_from_json(metadata));
        let values = [
            Value::string("@setDataFrame"),
            Value::string("onMetaData"),
            members,
        ];
        self.send_tag(
            message_type::DATA,
            timestamp,
            amf0::encode(&values).freeze(),
        );
    }

    /// Sends an FLV tag body. `timestamp` is in ms.
    pub fn send_media(&mut self, kind: Kind, timestamp: u32, body: Bytes) {
        let tag_type = match kind {
            Kind::Audio => message_type::AUDIO,
            Kind::Video => message_type::VIDEO,
        };
        self.send_tag(tag_type, timestamp, body);
    }

    /// FLV's tag types are also RTMP's message types.
    fn send_tag(&mut self, tag_type: u8, timestamp: u32, body: Bytes) {
        let chunk_stream = match tag_type {
            message_type::AUDIO => chunk_stream::AUDIO,
            message_type::VIDEO => chunk_stream::VIDEO,
            _ => chunk_stream::DATA,
        };
        self.send(chunk_stream, tag_type, self.stream, timestamp, body);
    }

    /// Tells the server that the stream has ended.
    pub fn unpublish(&mut self) {
        self.call(0, "FCUnpublish", 6.0, &[Value::Null, self.key()]);
        self.call(
            0,
            "deleteStream",
            7.0,
            &[Value::Null, Value::Number(self.stream.into())],
        );
    }

    fn connect(&mut self) {
        self.phase = Phase::Connect;
        self.send_control(message_type::SET_CHUNK_SIZE, &CHUNK_SIZE.to_be_bytes());
        let properties = Value::object([
            ("app", Value::string(&self.destination.app)),
            ("type", Value::string("nonprivate")),
            // Servers recognize an encoder by this prefix.
            ("flashVer", Value::string("FMLE/3.0 (compatible; Longspan)")),
            ("tcUrl", Value::string(self.destination.url())),
        ]);
        self.call(0, "connect", CONNECT, &[properties]);
    }

    fn handle_control(&mut self, message: &Message) -> Result<(), session::Error> {
        use message_type::*;
        match message.kind {
            SET_CHUNK_SIZE => self.reader.set_chunk_size(session::leading_u32(message)?)?,
            ABORT => self.reader.abort(session::leading_u32(message)?),
            WINDOW_SIZE => self
                .acknowledgements
                .set_window(session::leading_u32(message)?),
            USER_CONTROL => {
                if let Some(pong) = session::pong(message)? {
                    self.send_control(USER_CONTROL, &pong);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Servers send commands of their own making, so whatever is not understood is ignored.
    fn handle_command(
        &mut self,
        payload: &[u8],
        received: &mut dyn FnMut(Received),
    ) -> Result<(), Error> {
        let (values, _) = amf0::decode_partly(payload);
        let [
            Value::String(name),
            Value::Number(transaction),
            arguments @ ..,
        ] = &values[..]
        else {
            return Ok(());
        };
        let member = |name| {
            let found = arguments.iter().rev().find_map(|it| it.get(name)?.as_str());
            found.unwrap_or_default()
        };
        let code = member("code");
        let is_refusal = member("level") == "error" || REFUSALS.iter().any(|it| code.ends_with(it));
        let is_optional = *transaction > CONNECT && *transaction < CREATE_STREAM;
        let status = |is_refusal| {
            Received::Status(Status {
                code: code.to_owned(),
                description: member("description").to_owned(),
                is_refusal,
            })
        };
        match (name.as_str(), self.phase) {
            ("_result" | "_error", _) if is_optional => {}
            ("_result" | "_error" | "onStatus", _) if is_refusal || name == "_error" => {
                received(status(true));
                let parts = [code, member("description")]
                    .into_iter()
                    .filter(|it| !it.is_empty());
                let text = parts.collect::<Vec<_>>().join(": ");
                let text = if text.is_empty() {
                    "an error without details"
                } else {
                    &text
                };
                return Err(Error::Refused(self.destination.redact(text)));
            }
            ("_result", Phase::Connect) if *transaction == CONNECT => {
                if !self.is_player {
                    self.call(0, "releaseStream", 2.0, &[Value::Null, self.key()]);
                    self.call(0, "FCPublish", 3.0, &[Value::Null, self.key()]);
                }
                self.call(0, "createStream", CREATE_STREAM, &[Value::Null]);
            }
            ("_result", Phase::Connect) if *transaction == CREATE_STREAM => {
                let stream = arguments.iter().find_map(Value::as_number);
                self.stream = stream.ok_or(session::Error::Command)? as u32;
                self.phase = Phase::Publish;
                let arguments = [Value::Null, self.key(), Value::string("live")];
                match self.is_player {
                    true => self.call(self.stream, "play", 5.0, &arguments[..2]),
                    false => self.call(self.stream, "publish", 5.0, &arguments),
                }
            }
            ("onStatus", phase) => {
                received(status(false));
                if phase == Phase::Publish && code == "NetStream.Publish.Start" {
                    self.phase = Phase::Publishing;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn key(&self) -> Value {
        Value::string(&self.destination.key)
    }

    fn call(&mut self, stream: u32, name: &str, transaction: f64, arguments: &[Value]) {
        let mut payload = amf0::encode(&[Value::string(name), Value::Number(transaction)]);
        arguments.iter().for_each(|it| it.encode(&mut payload));
        self.send(
            chunk_stream::COMMAND,
            message_type::COMMAND,
            stream,
            0,
            payload.freeze(),
        );
    }

    fn send_control(&mut self, kind: u8, payload: &[u8]) {
        self.send(
            chunk_stream::CONTROL,
            kind,
            0,
            0,
            Bytes::copy_from_slice(payload),
        );
    }

    fn send(&mut self, chunk_stream: u32, kind: u8, stream: u32, timestamp: u32, payload: Bytes) {
        let message = Message {
            chunk_stream,
            timestamp,
            kind,
            stream,
            payload,
        };
        chunk::write(&message, CHUNK_SIZE as usize, |part| {
            self.output.extend_from_slice(&part)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, Input, Output, Session};

    const KEY: &str = "lesson?token=0123456789";

    fn client() -> Client {
        Client::new(
            Destination::parse("rtmp://h/live/math", Some(KEY)).unwrap(),
            1,
        )
    }

    /// Passes bytes both ways, one at a time to the client, until both sides are quiet. Returns the server's events.
    fn exchange(client: &mut Client, server: &mut Session) -> Result<Vec<Event>, Error> {
        let mut events = Vec::new();
        loop {
            server
                .handle(Input::Bytes(client.output().split().freeze()))
                .unwrap();
            while let Some(output) = server.poll_output() {
                match output {
                    Output::Send(bytes) => bytes.chunks(1).try_for_each(|it| client.receive(it))?,
                    Output::Event(event) => events.push(event),
                }
            }
            if client.output().is_empty() {
                return Ok(events);
            }
        }
    }

    #[test]
    fn it_publishes_to_the_server_and_unpublishes() {
        let (mut client, mut server) = (client(), Session::new(2));
        let events = exchange(&mut client, &mut server).unwrap();
        assert!(matches!(events[..], [Event::Publish(_)]), "{events:?}");
        assert_eq!(client.phase(), Phase::Publish);
        server.handle(Input::Accept).unwrap();
        exchange(&mut client, &mut server).unwrap();
        assert_eq!(client.phase(), Phase::Publishing);

        // Several chunks, after five hours: each has an extended timestamp.
        let (kind, timestamp, body) = (Kind::Video, 18_000_000, Bytes::from(vec![7; 10_000]));
        client.send_media(kind, timestamp, body.clone());
        client.unpublish();
        let events = exchange(&mut client, &mut server).unwrap();
        assert_eq!(
            events,
            [
                Event::Media {
                    kind,
                    timestamp,
                    body
                },
                Event::Closed
            ]
        );
    }

    #[test]
    fn a_player_requests_to_play() {
        let mut player = Client::player(client().destination, 1);
        let events = exchange(&mut player, &mut Session::new(2)).unwrap();
        assert!(matches!(events[..], [Event::Play(_)]), "{events:?}");
    }

    #[test]
    fn a_refusal_has_the_servers_words_without_the_key() {
        let (mut client, mut server) = (client(), Session::new(2));
        exchange(&mut client, &mut server).unwrap();
        let (code, description) = ("NetStream.Publish.BadName", format!("{KEY} is in use"));
        server.handle(Input::Reject { code, description }).unwrap();
        let expected = Error::Refused("NetStream.Publish.BadName: *** is in use".into());
        assert_eq!(exchange(&mut client, &mut server), Err(expected));
    }

    #[test]
    fn another_protocol_is_not_quoted() {
        assert_eq!(client().receive(b"HTTP/1.1 400"), Err(Error::NotRtmp));
    }
}
