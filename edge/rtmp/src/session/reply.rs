//! Messages to the client.

use bytes::{BufMut, Bytes, BytesMut};
use longspan_media::flv::amf0::{self, Value};

use super::{CHUNK_SIZE, Output, Session, WINDOW, chunk_stream, codecs, message_type};
use crate::chunk::{self, Message};

impl Session {
    pub(super) fn send(&mut self, message: &Message) {
        let outputs = &mut self.outputs;
        chunk::write(message, self.chunk_size, |part| {
            outputs.push_back(Output::Send(part));
        });
    }

    /// Sends a protocol control message (§5.4): chunk stream 2, message stream 0, timestamp 0.
    pub(super) fn send_control(&mut self, kind: u8, payload: &[u8]) {
        self.send(&Message {
            chunk_stream: chunk_stream::CONTROL,
            timestamp: 0,
            kind,
            stream: 0,
            payload: Bytes::copy_from_slice(payload),
        });
    }

    pub(super) fn send_command(&mut self, stream: u32, values: &[Value]) {
        self.send(&Message {
            chunk_stream: chunk_stream::COMMAND,
            timestamp: 0,
            kind: message_type::COMMAND,
            stream,
            payload: amf0::encode(values).freeze(),
        });
    }

    pub(super) fn send_data(&mut self, stream: u32, values: &[Value]) {
        self.send(&Message {
            chunk_stream: chunk_stream::DATA,
            timestamp: 0,
            kind: message_type::DATA,
            stream,
            payload: amf0::encode(values).freeze(),
        });
    }

    /// Sends `onStatus` (§7.2.2).
    pub(super) fn send_status(&mut self, stream: u32, level: &str, code: &str, description: &str) {
        self.send_command(
            stream,
            &[
                Value::string("onStatus"),
                Value::Number(0.0),
                Value::Null,
                Value::Object(status(level, code, description)),
            ],
        );
    }

    /// Sends the reconnect request of Enhanced RTMP v2. The client chooses the moment, and closes this connection.
    pub(super) fn request_reconnect(&mut self, server: &str) {
        let Some(connect) = self.connected.as_ref().filter(|it| it.reconnects) else {
            return;
        };
        let tc_url = connect.tc_url_at(server);
        let code = "NetConnection.Connect.ReconnectRequest";
        let mut request = status("status", code, "This server is going away.");
        request.push(("tcUrl".to_owned(), Value::string(&tc_url)));
        let name = Value::string("onStatus");
        let values = [
            name,
            Value::Number(0.0),
            Value::Null,
            Value::Object(request),
        ];
        self.send_command(0, &values);
    }

    /// Calls the client's function `name` with a status.
    pub(super) fn send_call(&mut self, name: &str, code: &str, description: &str) {
        let status = Value::Object(status("status", code, description));
        let values = [Value::string(name), Value::Number(0.0), Value::Null, status];
        self.send_command(0, &values);
    }

    pub(super) fn send_result(&mut self, transaction: f64, first: Value, second: Value) {
        let name = Value::string("_result");
        self.send_command(0, &[name, Value::Number(transaction), first, second]);
    }

    /// Answers `connect` (§7.2.1.1), after the window and chunk sizes.
    pub(super) fn reply_connect(&mut self, transaction: f64, object_encoding: f64) {
        const DYNAMIC: u8 = 2;
        self.send_control(message_type::WINDOW_SIZE, &WINDOW.to_be_bytes());
        let mut bandwidth = WINDOW.to_be_bytes().to_vec();
        bandwidth.push(DYNAMIC);
        self.send_control(message_type::PEER_BANDWIDTH, &bandwidth);
        self.send_control(message_type::SET_CHUNK_SIZE, &CHUNK_SIZE.to_be_bytes());
        self.chunk_size = CHUNK_SIZE as usize;
        let enhanced = self.connected.as_ref().is_some_and(|it| it.enhanced);
        let mut caps = if self.can_reconnect() {
            CAPS_RECONNECT
        } else {
            0
        };
        if enhanced {
            caps |= CAPS_MULTITRACK | CAPS_MODIFIERS;
        }
        let mut properties = vec![
            // Clients derive the server's features from these: Flash Media Server 3.5.
            ("fmsVer".to_owned(), Value::string("FMS/3,5,7,7009")),
            ("capabilities".to_owned(), Value::Number(31.0)),
            ("capsEx".to_owned(), Value::Number(f64::from(caps))),
        ];
        if enhanced {
            properties.extend(codecs::announcement());
        }
        let mut status = status(
            "status",
            "NetConnection.Connect.Success",
            "Connection succeeded.",
        );
        status.push(("objectEncoding".to_owned(), Value::Number(object_encoding)));
        self.send_result(
            transaction,
            Value::Object(properties),
            Value::Object(status),
        );
    }

    /// Sends a user control message about a message stream (§7.1.7).
    pub(super) fn stream_event(&mut self, event: u16, stream: u32) {
        let mut payload = BytesMut::with_capacity(6);
        payload.put_u16(event);
        payload.put_u32(stream);
        self.send_control(message_type::USER_CONTROL, &payload);
    }
}

/// In `capsEx` of `connect` and its answer: reconnect requests are understood (Enhanced RTMP v2).
pub(super) const CAPS_RECONNECT: u32 = 1;
/// The same for tags with several tracks, and with modifiers.
const CAPS_MULTITRACK: u32 = 2;
const CAPS_MODIFIERS: u32 = 4;

/// User control event types (§7.1.7).
pub(super) const STREAM_BEGIN: u16 = 0;
pub(super) const STREAM_EOF: u16 = 1;

/// The members of a status message's information object.
pub(super) fn status(level: &str, code: &str, description: &str) -> Vec<(String, Value)> {
    let members = [
        ("level", level),
        ("code", code),
        ("description", description),
    ];
    members
        .map(|(name, text)| (name.to_owned(), Value::string(text)))
        .into()
}
