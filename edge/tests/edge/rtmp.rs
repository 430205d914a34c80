//! An RTMP client for tests.

use bytes::Bytes;
use longspan_media::flv::amf0::{self, Value};
use longspan_rtmp::chunk::{self, Message};
use longspan_tests::within;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::backbone::Backbone;

/// Message type ids (§5.4, §7.1).
pub const SET_CHUNK_SIZE: u8 = 1;
pub const AUDIO: u8 = 8;
pub const VIDEO: u8 = 9;
pub const DATA: u8 = 18;
pub const COMMAND: u8 = 20;

const CHUNK_SIZE: u32 = 65_536;

pub struct Client {
    tcp: TcpStream,
    reader: chunk::Reader,
    chunk_size: usize,
}

impl Client {
    /// Sends `publish` for `key` without waiting for any response.
    pub async fn publish(edge: &Backbone, app: &str, key: &str) -> Client {
        let mut client = Client {
            tcp: TcpStream::connect(edge.addresses.rtmp).await.unwrap(),
            reader: chunk::Reader::default(),
            chunk_size: chunk::DEFAULT_CHUNK_SIZE,
        };
        let mut handshake = vec![0; 1 + 2 * 1_536];
        handshake[0] = 3;
        client.tcp.write_all(&handshake).await.unwrap();
        client.tcp.read_exact(&mut handshake).await.unwrap();
        let size = CHUNK_SIZE.to_be_bytes();
        client.send(SET_CHUNK_SIZE, 0, &size).await;
        client.chunk_size = CHUNK_SIZE as usize;
        let object = Value::object([("app", Value::string(app))]);
        client.command("connect", 1.0, &[object]).await;
        let name = [Value::Null, Value::string(key)];
        client.command("FCPublish", 2.0, &name).await;
        client.command("createStream", 3.0, &[Value::Null]).await;
        client.command("publish", 4.0, &name).await;
        client
    }

    pub async fn command(&mut self, name: &str, transaction: f64, rest: &[Value]) {
        let mut values = vec![Value::string(name), Value::Number(transaction)];
        values.extend_from_slice(rest);
        self.send(COMMAND, 0, &amf0::encode(&values)).await;
    }

    pub async fn send(&mut self, kind: u8, timestamp: u32, payload: &[u8]) {
        let message = Message {
            chunk_stream: 4,
            timestamp,
            kind,
            stream: 1,
            payload: Bytes::copy_from_slice(payload),
        };
        let mut bytes = Vec::new();
        chunk::write(&message, self.chunk_size, |part| {
            bytes.extend_from_slice(&part)
        });
        self.tcp.write_all(&bytes).await.unwrap();
    }

    /// The code and the description of the next `onStatus`.
    pub async fn status(&mut self) -> (String, String) {
        within("a status", async {
            loop {
                let message = self.next().await;
                if message.kind != COMMAND {
                    continue;
                }
                let values = amf0::decode(&message.payload).unwrap();
                if values[0].as_str() == Some("onStatus") {
                    let text = |name| values[3].get(name).and_then(Value::as_str);
                    let [code, description] = ["code", "description"].map(text);
                    return (code.unwrap().to_owned(), description.unwrap().to_owned());
                }
            }
        })
        .await
    }

    async fn next(&mut self) -> Message {
        loop {
            if let Some(message) = self.reader.next_message().unwrap() {
                if message.kind == SET_CHUNK_SIZE {
                    let size = *message.payload.first_chunk().unwrap();
                    self.reader
                        .set_chunk_size(u32::from_be_bytes(size))
                        .unwrap();
                }
                return message;
            }
            let mut bytes = [0; 4_096];
            let read = self.tcp.read(&mut bytes).await.unwrap();
            assert!(read > 0, "the edge closed the connection");
            self.reader.push(&bytes[..read]);
        }
    }
}
