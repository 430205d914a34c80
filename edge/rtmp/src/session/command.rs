//! The commands of NetConnection and NetStream (§7.2).

use longspan_media::flv::amf0::{self, Value};

use super::{
    Connect, Error, Event, Session, State, codecs,
    play::Playing,
    reply::{CAPS_RECONNECT, status},
};
use crate::{Target, target::asks_for_user};

/// The most message streams of a client. Real clients create one.
const MAX_STREAMS: u32 = 8;

impl Session {
    pub(super) fn command(&mut self, stream: u32, payload: &[u8]) -> Result<(), Error> {
        let values = amf0::decode(payload)?;
        let [
            Value::String(name),
            Value::Number(transaction),
            arguments @ ..,
        ] = &values[..]
        else {
            return Err(Error::Command);
        };
        let transaction = *transaction;
        if self.connected.is_none() && name != "connect" {
            return Err(out_of_order(name, "came before connect"));
        }
        // Argument 0 is the command object. It is null except in `connect`.
        let first = arguments.get(1);
        let boolean = |default| match first {
            Some(Value::Boolean(value)) => *value,
            _ => default,
        };
        match name.as_str() {
            "connect" => self.connect(transaction, arguments.first())?,
            "createStream" => {
                if self.streams == MAX_STREAMS {
                    return Err(out_of_order(name, "came more than 8 times"));
                }
                self.streams += 1;
                let stream = Value::Number(f64::from(self.streams));
                self.send_result(transaction, Value::Null, stream);
            }
            "publish" => {
                let target = self.target(name, first)?;
                self.state = State::PublishRequested(stream);
                self.reader.allow_long_messages();
                self.event(Event::Publish(target));
            }
            "play" => {
                let target = self.target(name, first)?;
                let reset = !matches!(arguments.get(4), Some(Value::Boolean(false)));
                self.state = State::PlayRequested(Playing::new(stream, reset));
                self.event(Event::Play(target));
            }
            "closeStream" => self.close_stream(stream),
            "deleteStream" => {
                let deleted = first.and_then(Value::as_number).unwrap_or_default();
                self.close_stream(deleted as u32);
            }
            // 0: a live stream has no length.
            "getStreamLength" => self.send_result(transaction, Value::Null, Value::Number(0.0)),
            "pause" => self.pause(boolean(true)),
            "receiveAudio" => self.receive_audio(boolean(true)),
            "receiveVideo" => self.receive_video(boolean(true)),
            "seek" => self.send_status(
                stream,
                "error",
                "NetStream.Seek.Failed",
                "Cannot seek in a live stream.",
            ),
            // Commands for Flash Media Server, which need no action.
            "releaseStream" | "FCSubscribe" | "FCUnsubscribe" | "_checkbw" => {
                self.confirm(transaction);
            }
            // Flash Media Server calls back after these two, and some encoders wait for that.
            "FCPublish" => {
                self.confirm(transaction);
                self.send_call("onFCPublish", "NetStream.Publish.Start", "Agreed.");
            }
            "FCUnpublish" => {
                self.confirm(transaction);
                self.send_call("onFCUnpublish", "NetStream.Unpublish.Success", "Agreed.");
            }
            // Unexpected responses, and telemetry.
            "_result" | "_error" | "onStatus" | "setBufferLength" => {}
            _ => self.reject_unknown(transaction, name),
        }
        Ok(())
    }

    fn connect(&mut self, transaction: f64, object: Option<&Value>) -> Result<(), Error> {
        if self.connected.is_some() {
            return Err(out_of_order("connect", "came a second time"));
        }
        let text = |name| {
            let member = object.and_then(|o| o.get(name));
            member
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let app = text("app");
        if asks_for_user(&app) {
            self.ask_for_user(transaction);
            return Ok(());
        }
        let number = |name| {
            let member = object.and_then(|o| o.get(name));
            member.and_then(Value::as_number).unwrap_or_default()
        };
        self.connected = Some(Connect {
            app,
            tc_url: text("tcUrl"),
            client: text("flashVer"),
            reconnects: number("capsEx") as u32 & CAPS_RECONNECT != 0,
            enhanced: codecs::is_enhanced(object),
            plays: codecs::playable(object),
        });
        let encoding = number("objectEncoding");
        self.reply_connect(transaction, encoding);
        Ok(())
    }

    /// Refuses the connection in the words after which ffmpeg and librtmp (OBS) connect again with the user name in the
    /// query. Neither ever sends the password, but a digest of it.
    fn ask_for_user(&mut self, transaction: f64) {
        let code = "NetConnection.Connect.Rejected";
        let description = "[ AccessManager.Reject ] : [ code=403 need auth; authmod=adobe ] : ";
        self.send_error(transaction, code, description);
        self.close();
    }

    /// The target of `publish` or `play`, if the command is allowed now.
    fn target(&self, command: &str, key: Option<&Value>) -> Result<Target, Error> {
        if !matches!(self.state, State::Idle) {
            return Err(out_of_order(command, "came while the connection is in use"));
        }
        let Some(connect) = &self.connected else {
            return Err(out_of_order(command, "came before connect"));
        };
        Ok(Target {
            app: connect.app.clone(),
            key: key.and_then(Value::as_str).unwrap_or_default().to_owned(),
            tc_url: connect.tc_url.clone(),
            client: connect.client.clone(),
        })
    }

    /// The client closes a message stream.
    fn close_stream(&mut self, stream: u32) {
        let used = match &self.state {
            State::PublishRequested(used) | State::Publishing(used) => *used,
            State::PlayRequested(playing) | State::Playing(playing) => playing.stream,
            State::Idle | State::Closed => return,
        };
        // Some clients close stream 0 instead of their own.
        if stream == used || stream == 0 {
            self.close();
        }
    }

    fn confirm(&mut self, transaction: f64) {
        if transaction != 0.0 {
            self.send_result(transaction, Value::Null, Value::Undefined);
        }
    }

    fn reject_unknown(&mut self, transaction: f64, name: &str) {
        if transaction == 0.0 {
            return;
        }
        let description = format!("Unknown command {name:?}.");
        self.send_error(transaction, "NetConnection.Call.Failed", &description);
    }

    fn send_error(&mut self, transaction: f64, code: &str, description: &str) {
        let values = [
            Value::string("_error"),
            Value::Number(transaction),
            Value::Null,
            Value::Object(status("error", code, description)),
        ];
        self.send_command(0, &values);
    }
}

fn out_of_order(name: &str, why: &'static str) -> Error {
    Error::Order {
        name: name.to_owned(),
        why,
    }
}
