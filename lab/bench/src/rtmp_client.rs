//! A minimal RTMP connection (Adobe, "RTMP 1.0"), for publishers and viewers.

use std::{
    io::{ErrorKind, Read},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use longspan_command::{Failure, Outcome};
use longspan_media::flv::amf0::{self, Value};
use longspan_rtmp::chunk::{self, Message};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::sleep,
};

use crate::viewers::{Server, Socket};

/// Message types (§5.4, §7.1).
const SET_CHUNK_SIZE: u8 = 1;
const COMMAND: u8 = 20;
/// The message stream id that servers return for the first `createStream`.
const MESSAGE_STREAM: u32 = 1;
/// C1, S1, C2, S2 (§5.2.3).
const HANDSHAKE: usize = 1_536;
/// The chunk size of OBS.
const CHUNK: usize = 4_096;
const CLOSED: &str = "the server closed the RTMP connection";

/// A connection to the application `live`, with one message stream.
pub struct Connection {
    socket: Socket,
    reader: chunk::Reader,
    input: BytesMut,
}

impl Connection {
    /// Connects, up to the answer to `createStream`.
    pub async fn open(server: &Server) -> Outcome<Connection> {
        let mut it = Connection {
            socket: server.connect().await?,
            reader: chunk::Reader::default(),
            input: BytesMut::with_capacity(16 * 1024),
        };
        it.handshake().await?;
        let size = Bytes::copy_from_slice(&(CHUNK as u32).to_be_bytes());
        it.write(2, SET_CHUNK_SIZE, 0, 0, size).await?;
        let url = format!("rtmp://{}/live", server.address);
        let app = Value::object([
            ("app", Value::string("live")),
            ("type", Value::string("nonprivate")),
            ("tcUrl", Value::string(url)),
        ]);
        it.command(0, "connect", 1.0, &[app]).await?;
        it.answer("_result").await?;
        it.command(0, "createStream", 2.0, &[Value::Null]).await?;
        it.answer("_result").await?;
        Ok(it)
    }

    /// Requests to publish `ROOM/STREAM`, and waits until the server accepts.
    pub async fn publish(&mut self, key: &str) -> Outcome {
        let arguments = [Value::Null, Value::string(key), Value::string("live")];
        self.command(MESSAGE_STREAM, "publish", 3.0, &arguments)
            .await?;
        self.answer("onStatus").await
    }

    /// Requests to play `ROOM/STREAM`, and waits until the server accepts.
    pub async fn play(&mut self, key: &str) -> Outcome {
        let arguments = [Value::Null, Value::string(key)];
        self.command(MESSAGE_STREAM, "play", 3.0, &arguments)
            .await?;
        self.answer("onStatus").await
    }

    /// Sends audio, video or metadata.
    pub async fn send(&mut self, channel: u32, kind: u8, timestamp: u32, body: Bytes) -> Outcome {
        self.write(channel, kind, MESSAGE_STREAM, timestamp, body)
            .await
    }

    /// The next message. Fails when the server has closed the connection.
    pub async fn next(&mut self) -> Outcome<Message> {
        loop {
            if let Some(message) = next_message(&mut self.reader)? {
                return Ok(message);
            }
            self.input.clear();
            let read = self.socket.read_buf(&mut self.input).await;
            if read.map_err(Failure::failed)? == 0 {
                return Err(Failure::failed(CLOSED));
            }
            self.reader.push(&self.input);
        }
    }

    /// Reads what has arrived once per `interval`, until the server closes the connection. No thread waits on the socket,
    /// so the server's writes wake nobody.
    pub async fn poll_every(
        mut self,
        interval: Duration,
        mut received: impl FnMut(Message),
    ) -> Outcome {
        let Socket::Left(socket) = self.socket else {
            return Err(Failure::usage("--read-every does not support TLS"));
        };
        let mut socket = socket.into_std().map_err(Failure::failed)?;
        self.input.resize(self.input.capacity(), 0);
        loop {
            while let Some(message) = next_message(&mut self.reader)? {
                received(message);
            }
            match socket.read(&mut self.input) {
                Ok(0) => return Err(Failure::failed(CLOSED)),
                Ok(len) => self.reader.push(&self.input[..len]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(interval).await,
                Err(error) => return Err(Failure::failed(error)),
            }
        }
    }

    async fn handshake(&mut self) -> Outcome {
        let mut hello = vec![0; 1 + HANDSHAKE];
        hello[0] = 3;
        self.write_all(&hello).await?;
        let mut answer = vec![0; 1 + 2 * HANDSHAKE];
        let read = self.socket.read_exact(&mut answer).await;
        read.map_err(Failure::failed)?;
        self.write_all(&answer[1..=HANDSHAKE]).await
    }

    async fn command(&mut self, stream: u32, name: &str, n: f64, rest: &[Value]) -> Outcome {
        let head = [Value::string(name), Value::Number(n)];
        let values: Vec<Value> = head.into_iter().chain(rest.iter().cloned()).collect();
        let payload = amf0::encode(&values).freeze();
        self.write(3, COMMAND, stream, 0, payload).await
    }

    /// Reads up to the next command with this name. Fails if the server reports an error.
    async fn answer(&mut self, name: &str) -> Outcome {
        loop {
            let message = self.next().await?;
            if message.kind != COMMAND {
                continue;
            }
            let values = amf0::decode(&message.payload).map_err(Failure::failed)?;
            let command = values.first().and_then(Value::as_str);
            let info = |key| values.get(3)?.get(key)?.as_str();
            if command == Some("_error") || info("level") == Some("error") {
                let [code, why] = ["code", "description"].map(|it| info(it).unwrap_or_default());
                return Err(Failure::failed(format!("received status {code}: {why}")));
            }
            if command == Some(name) {
                return Ok(());
            }
        }
    }

    async fn write(
        &mut self,
        chunk_stream: u32,
        kind: u8,
        stream: u32,
        timestamp: u32,
        payload: Bytes,
    ) -> Outcome {
        let message = Message {
            chunk_stream,
            timestamp,
            kind,
            stream,
            payload,
        };
        let mut bytes = BytesMut::new();
        chunk::write(&message, CHUNK, |part| bytes.extend_from_slice(&part));
        self.write_all(&bytes).await
    }

    async fn write_all(&mut self, bytes: &[u8]) -> Outcome {
        let written = self.socket.write_all(bytes).await;
        written.map_err(Failure::failed)?;
        self.socket.flush().await.map_err(Failure::failed)
    }
}

/// The next complete message. Applies a new chunk size.
fn next_message(reader: &mut chunk::Reader) -> Outcome<Option<Message>> {
    let message = reader.next_message().map_err(Failure::failed)?;
    if let Some(message) = message.as_ref().filter(|it| it.kind == SET_CHUNK_SIZE) {
        let size = message.payload.first_chunk().copied();
        let size = size.map_or(0, u32::from_be_bytes);
        reader.set_chunk_size(size).map_err(Failure::failed)?;
    }
    Ok(message)
}
