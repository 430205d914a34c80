//! One RTMP connection: messages, commands and their replies.

pub(crate) mod acknowledgement;
mod codecs;
mod command;
mod io;
mod play;
mod publish;
mod reply;

use std::collections::VecDeque;

pub use self::io::{Error, Event, Input, Output};
use longspan_media::{Kind, VideoCodec};
use url::{Position, Url};

use self::{acknowledgement::Acknowledgements, play::Playing};
use super::{
    chunk::{self, Message},
    handshake::Handshake,
};

/// The chunk size for sending. All messages but large key frames fit one chunk.
const CHUNK_SIZE: u32 = 60_000;

/// The acknowledgement window of both sides (§5.4.4), until the client sets its own. The usual value of RTMP
/// servers.
pub(crate) const WINDOW: u32 = 2_500_000;

/// The capacity that the empty queue of outputs keeps. A new player's first frames fill it with hundreds.
const KEPT_OUTPUTS: usize = 16;

/// The chunk streams for sending. 2 is reserved for control messages (§5.3.1.1).
pub(crate) mod chunk_stream {
    pub const CONTROL: u32 = 2;
    pub const COMMAND: u32 = 3;
    pub const DATA: u32 = 5;
    pub const AUDIO: u32 = 6;
    pub const VIDEO: u32 = 7;
}

/// Message type ids (§5.4, §7.1).
pub(crate) mod message_type {
    pub const SET_CHUNK_SIZE: u8 = 1;
    pub const ABORT: u8 = 2;
    pub const ACKNOWLEDGEMENT: u8 = 3;
    pub const USER_CONTROL: u8 = 4;
    pub const WINDOW_SIZE: u8 = 5;
    pub const PEER_BANDWIDTH: u8 = 6;
    pub const AUDIO: u8 = 8;
    pub const VIDEO: u8 = 9;
    pub const DATA_AMF3: u8 = 15;
    pub const COMMAND_AMF3: u8 = 17;
    pub const DATA: u8 = 18;
    pub const COMMAND: u8 = 20;
    pub const AGGREGATE: u8 = 22;
}

/// The state of a connection.
#[derive(Debug)]
pub struct Session {
    handshake: Handshake,
    reader: chunk::Reader,
    chunk_size: usize,
    outputs: VecDeque<Output>,
    acknowledgements: Acknowledgements,
    connected: Option<Connect>,
    /// The number of message streams created.
    streams: u32,
    state: State,
}

/// The arguments of `connect`.
#[derive(Debug)]
struct Connect {
    app: String,
    tc_url: String,
    client: String,
    /// It understands `NetConnection.Connect.ReconnectRequest`.
    reconnects: bool,
    /// It knows Enhanced RTMP.
    enhanced: bool,
    /// It can play these beside H.264.
    plays: Vec<VideoCodec>,
}

impl Connect {
    /// The client's `tcUrl` at another server.
    fn tc_url_at(&self, server: &str) -> String {
        let own = Url::parse(&self.tc_url).ok();
        let path = own
            .as_ref()
            .and_then(|url| url[Position::BeforePath..].strip_prefix('/'));
        let path = path.unwrap_or(&self.app);
        format!("{}/{path}", server.trim_end_matches('/'))
    }
}

#[derive(Debug)]
enum State {
    Idle,
    /// The driver has not answered [`Event::Publish`] yet. With the message stream.
    PublishRequested(u32),
    /// The driver has not answered [`Event::Play`] yet.
    PlayRequested(Playing),
    /// With the message stream.
    Publishing(u32),
    Playing(Playing),
    Closed,
}

impl Session {
    /// For a new connection. `nonce` is a random number for the handshake.
    pub fn new(nonce: u64) -> Session {
        Session {
            handshake: Handshake::new(nonce),
            reader: chunk::Reader::default(),
            chunk_size: chunk::DEFAULT_CHUNK_SIZE,
            outputs: VecDeque::new(),
            acknowledgements: Acknowledgements::new(WINDOW),
            connected: None,
            streams: 0,
            state: State::Idle,
        }
    }

    /// Takes an input. After an error call only [`Session::poll_output`], which includes the reason for the
    /// client, and close the connection.
    pub fn handle(&mut self, input: Input) -> Result<(), Error> {
        match input {
            Input::Bytes(bytes) => return self.receive(&bytes),
            Input::Accept => self.accept(),
            Input::Reject { code, description } => self.reject(code, &description),
            Input::Reconnect { server } => self.request_reconnect(&server),
            Input::Metadata(metadata) => self.play_metadata(&metadata),
            Input::Media {
                kind,
                timestamp,
                body,
            } => self.play_media(kind, timestamp, body),
            Input::End => self.play_end(),
        }
        Ok(())
    }

    /// Whether the client continues at another server when it is asked to (Enhanced RTMP v2).
    pub fn can_reconnect(&self) -> bool {
        self.connected.as_ref().is_some_and(|it| it.reconnects)
    }

    /// Whether the client can play video in this codec.
    pub fn plays(&self, codec: VideoCodec) -> bool {
        let connected = self.connected.as_ref();
        codec == VideoCodec::H264 || connected.is_some_and(|it| it.plays.contains(&codec))
    }

    /// The next output.
    pub fn poll_output(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front();
        if output.is_none() {
            self.outputs.shrink_to(KEPT_OUTPUTS);
        }
        output
    }

    fn receive(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if matches!(self.state, State::Closed) {
            return Ok(());
        }
        if self.handshake.is_done() {
            self.acknowledgements.received(bytes.len());
            self.reader.push(bytes);
        } else {
            let (answer, rest) = self.handshake.receive(bytes).map_err(Error::Version)?;
            self.outputs.extend(answer.map(Output::Send));
            self.acknowledgements.received(rest.len());
            self.reader.push(&rest);
        }
        let result = self.handle_messages();
        if let Err(error) = &result {
            // librtmp (OBS) logs the description of this code in every state.
            self.reject("NetStream.Failed", &error.to_string());
        }
        result
    }

    fn handle_messages(&mut self) -> Result<(), Error> {
        while !matches!(self.state, State::Closed)
            && let Some(message) = self.reader.next_message()?
        {
            self.handle_message(message)?;
        }
        if let Some(sequence) = self.acknowledgements.due() {
            self.send_control(message_type::ACKNOWLEDGEMENT, &sequence.to_be_bytes());
        }
        Ok(())
    }

    fn handle_message(&mut self, message: Message) -> Result<(), Error> {
        use message_type::*;
        match message.kind {
            SET_CHUNK_SIZE => self.reader.set_chunk_size(leading_u32(&message)?)?,
            ABORT => self.reader.abort(leading_u32(&message)?),
            WINDOW_SIZE => self.acknowledgements.set_window(leading_u32(&message)?),
            USER_CONTROL => self.user_control(&message)?,
            ACKNOWLEDGEMENT | PEER_BANDWIDTH => {}
            AUDIO => self.media(Kind::Audio, message.timestamp, message.payload),
            VIDEO => self.media(Kind::Video, message.timestamp, message.payload),
            AGGREGATE => self.aggregate(message)?,
            DATA => self.data(&message.payload),
            COMMAND => self.command(message.stream, &message.payload)?,
            // AMF3 messages of real clients are a zero byte and AMF0.
            DATA_AMF3 => self.data(strip_amf3_marker(&message.payload)),
            COMMAND_AMF3 => self.command(message.stream, strip_amf3_marker(&message.payload))?,
            other => self.event(Event::Ignored(Error::MessageType(other))),
        }
        Ok(())
    }

    fn user_control(&mut self, message: &Message) -> Result<(), Error> {
        if let Some(pong) = pong(message)? {
            self.send_control(message_type::USER_CONTROL, &pong);
        }
        Ok(())
    }

    fn accept(&mut self) {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::PublishRequested(stream) => {
                self.reply_publish_start(stream);
                self.state = State::Publishing(stream);
            }
            State::PlayRequested(playing) => {
                self.reply_play_start(&playing);
                self.state = State::Playing(playing);
            }
            other => self.state = other,
        }
    }

    fn reject(&mut self, code: &str, description: &str) {
        let stream = match &self.state {
            State::Closed => return,
            State::Idle => 0,
            State::PublishRequested(stream) | State::Publishing(stream) => *stream,
            State::PlayRequested(playing) | State::Playing(playing) => playing.stream,
        };
        if self.handshake.is_done() {
            self.send_status(stream, "error", code, description);
        }
        self.close();
    }

    fn close(&mut self) {
        if !matches!(self.state, State::Closed) {
            self.state = State::Closed;
            self.event(Event::Closed);
        }
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }
}

/// The answer to a user control message, if it is a ping (§7.1.7).
pub(crate) fn pong(message: &Message) -> Result<Option<Vec<u8>>, Error> {
    const PING_REQUEST: u16 = 6;
    const PING_RESPONSE: u16 = 7;
    let (event, rest) = message
        .payload
        .split_first_chunk()
        .ok_or(too_short(message))?;
    let pong = || [&PING_RESPONSE.to_be_bytes(), &rest[..rest.len().min(4)]].concat();
    Ok((u16::from_be_bytes(*event) == PING_REQUEST).then(pong))
}

pub(crate) fn leading_u32(message: &Message) -> Result<u32, Error> {
    let field = message.payload.first_chunk().ok_or(too_short(message))?;
    Ok(u32::from_be_bytes(*field))
}

fn too_short(message: &Message) -> Error {
    Error::Short {
        kind: message.kind,
        len: message.payload.len(),
    }
}

pub(crate) fn strip_amf3_marker(payload: &[u8]) -> &[u8] {
    payload.strip_prefix(&[0]).unwrap_or(payload)
}

#[cfg(test)]
mod tests;
