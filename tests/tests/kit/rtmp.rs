//! A publisher over RTMP (Adobe's RTMP 1.0): just as much of a client as publishing takes.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use longspan_media::flv::amf0::{self, Value};
use longspan_rtmp::chunk::{self, Message};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    task::JoinHandle,
};

/// Message types (§5.4, §7.1).
const SET_CHUNK_SIZE: u8 = 1;
const COMMAND: u8 = 20;
/// C1, S1, C2, S2 (§5.2.3).
const HANDSHAKE: usize = 1_536;
/// As OBS has it.
const CHUNK: usize = 4_096;
/// The stream that createStream gives at our edges, and everywhere else.
const STREAM: u32 = 1;
/// How long an edge may take to accept a publisher.
const ACCEPT_DEADLINE: Duration = Duration::from_secs(20);

/// A connection that publishes; dropping it breaks it off.
pub struct Publisher {
    write: OwnedWriteHalf,
    chunk: usize,
    /// Takes what the edge says: acknowledgements, which would fill the connection.
    reading: JoinHandle<()>,
}

impl Publisher {
    /// Publishes at `rtmp://HOST:PORT/live/KEY`; the error says what it was told.
    pub async fn connect(url: &str) -> Result<Publisher, String> {
        let accepted = tokio::time::timeout(ACCEPT_DEADLINE, Publisher::negotiate(url)).await;
        accepted.map_err(|_| format!("{url}: not accepted within {ACCEPT_DEADLINE:?}"))?
    }

    pub async fn negotiate(url: &str) -> Result<Publisher, String> {
        let rest = url.strip_prefix("rtmp://").ok_or("not an RTMP address")?;
        let (host, key) = rest.split_once("/live/").ok_or("no application")?;
        let tcp = TcpStream::connect(host).await.map_err(text)?;
        tcp.set_nodelay(true).map_err(text)?;
        let (mut read, mut write) = tcp.into_split();
        let mut hello = vec![0; 1 + HANDSHAKE];
        hello[0] = 3;
        write.write_all(&hello).await.map_err(text)?;
        let mut answer = vec![0; 1 + 2 * HANDSHAKE];
        read.read_exact(&mut answer).await.map_err(text)?;
        write
            .write_all(&answer[1..=HANDSHAKE])
            .await
            .map_err(text)?;

        let mut answers = Answers {
            read,
            reader: chunk::Reader::default(),
        };
        let mut it = Publisher {
            write,
            chunk: chunk::DEFAULT_CHUNK_SIZE,
            reading: tokio::spawn(async {}),
        };
        let size = Bytes::copy_from_slice(&(CHUNK as u32).to_be_bytes());
        it.message(2, SET_CHUNK_SIZE, 0, 0, size).await?;
        it.chunk = CHUNK;
        let app = Value::object([
            ("app", Value::string("live")),
            ("type", Value::string("nonprivate")),
            ("tcUrl", Value::string(format!("rtmp://{host}/live"))),
        ]);
        it.command(0, "connect", 1.0, &[app]).await?;
        answers.until("_result").await?;
        it.command(0, "createStream", 2.0, &[Value::Null]).await?;
        answers.until("_result").await?;
        let publish = [Value::Null, Value::string(key), Value::string("live")];
        it.command(STREAM, "publish", 3.0, &publish).await?;
        answers.until("onStatus").await?;
        it.reading = tokio::spawn(async move {
            let mut bytes = vec![0; 4_096];
            while let Ok(1..) = answers.read.read(&mut bytes).await {}
        });
        Ok(it)
    }

    /// Sends the body of an FLV tag; `kind` is the tag's (8 audio, 9 video, 18 script).
    pub async fn send(&mut self, kind: u8, timestamp: u32, body: Bytes) -> Result<(), String> {
        let chunk_stream = if kind == 9 { 6 } else { 4 };
        self.message(chunk_stream, kind, STREAM, timestamp, body)
            .await
    }

    pub async fn command(
        &mut self,
        stream: u32,
        name: &str,
        number: f64,
        rest: &[Value],
    ) -> Result<(), String> {
        let head = [Value::string(name), Value::Number(number)];
        let values: Vec<Value> = head.into_iter().chain(rest.iter().cloned()).collect();
        let payload = amf0::encode(&values).freeze();
        self.message(3, COMMAND, stream, 0, payload).await
    }

    pub async fn message(
        &mut self,
        chunk_stream: u32,
        kind: u8,
        stream: u32,
        timestamp: u32,
        payload: Bytes,
    ) -> Result<(), String> {
        let message = Message {
            chunk_stream,
            timestamp,
            kind,
            stream,
            payload,
        };
        let mut bytes = BytesMut::new();
        chunk::write(&message, self.chunk, |part| bytes.extend_from_slice(&part));
        self.write.write_all(&bytes).await.map_err(text)
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.reading.abort();
    }
}

/// What the edge answers.
struct Answers {
    read: OwnedReadHalf,
    reader: chunk::Reader,
}

impl Answers {
    /// Reads until the answer `name`; a refusal is an error.
    async fn until(&mut self, name: &str) -> Result<(), String> {
        let mut bytes = BytesMut::with_capacity(16 * 1024);
        loop {
            while let Some(message) = self.reader.next_message().map_err(text)? {
                if message.kind == SET_CHUNK_SIZE
                    && let Some(size) = message.payload.first_chunk()
                {
                    let size = u32::from_be_bytes(*size);
                    self.reader.set_chunk_size(size).map_err(text)?;
                }
                if message.kind != COMMAND {
                    continue;
                }
                let values = amf0::decode(&message.payload).map_err(text)?;
                let said = values.first().and_then(Value::as_str).unwrap_or_default();
                let level = values.get(3).and_then(|info| info.get("level"));
                if said == "_error" || level.and_then(Value::as_str) == Some("error") {
                    return Err(format!("refused: {values:?}"));
                }
                if said == name {
                    return Ok(());
                }
            }
            bytes.clear();
            if self.read.read_buf(&mut bytes).await.map_err(text)? == 0 {
                return Err(format!("the edge left instead of {name}"));
            }
            self.reader.push(&bytes);
        }
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
